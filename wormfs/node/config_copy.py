"""This node's copy of the cluster's settings, and the settings that it runs with.

The reply to a heartbeat brings a new copy. The node keeps it in its security folder, because it has the
secrets in clear: alerts must also be sent by a node that starts without a master.
"""

import logging
from collections.abc import Callable
from pathlib import Path

import trio
from google.protobuf.message import DecodeError

from wormfs.core.auth.access import Permission
from wormfs.rpc import methods as m
from wormfs.rpc.registry import Registry, RequestContext
from wormfs.rpc.v1 import config_pb2 as pb
from wormfs.settings.cluster import LOGINS, combine, shown
from wormfs.settings.node import NodeConfig
from wormfs.system.durable import write_file
from wormfs.system.worker import NodeWorker

_FILE = "config"
log = logging.getLogger(__name__)


class ConfigCopy:
    """`current` is replaced by each change: do not keep it over an await."""

    def __init__(self, own: NodeConfig, cluster_id: str | None = None) -> None:
        """Reads the kept copy, and blocks. With a `cluster_id`, a copy of another cluster is ignored."""
        self._own = self.current = own
        self._file = own.security_folder / _FILE if own.security_folder else None
        self._copy = self._saved = _kept(self._file, cluster_id)
        self._saver: NodeWorker | None = None
        self._changed = trio.Event()
        self.report = pb.ConfigReport()
        """For heartbeats."""
        self._combine()

    def register(self, registry: Registry) -> None:
        """Add the handler. Every node has it, in any role."""
        registry.add(m.CONFIG_GET_OIDC_LABEL, self._get_oidc_label, permission=Permission.VIEW)

    async def _get_oidc_label(
        self, _: RequestContext, __: pb.GetOidcLabelRequest, ___: object
    ) -> pb.OidcLabel:
        return pb.OidcLabel(label=self.current.oidc.label if self.current.oidc.issuer else "")

    def take(self, copy: pb.ConfigCopy) -> None:
        """Use the master's settings from now on. A secret that the master cannot decrypt stays as it was."""
        if copy.version == self._copy.version:
            return
        before, now = _texts(self._copy), _texts(copy)
        moved = {each.secret for each in LOGINS if before.get(each.destination) != now.get(each.destination)}
        self._copy = pb.ConfigCopy()
        self._copy.CopyFrom(copy)
        for name in sorted(before.keys() & set(copy.unreadable) - moved):
            self._copy.values.add(name=name, value=before[name])
        self._combine()
        self._changed.set()
        self._changed = trio.Event()
        if self._saver is not None:
            self._saver.wake()

    def _combine(self) -> None:
        found = combine(self._own, _texts(self._copy))
        self.current = found.config
        self.report = pb.ConfigReport(version=self._copy.version, problems=found.problems)
        for name, where in sorted(found.own.items()):
            self.report.overrides.add(name=name, value=shown(name, found.config), source=where)
        for problem in found.problems:
            log.warning("some settings of the cluster are not used here: %s", problem)

    async def follow(self, apply: Callable[[NodeConfig], None]) -> None:
        """Call `apply` now, and after each change; until cancelled."""
        while True:
            changed = self._changed
            apply(self.current)
            await changed.wait()

    async def keep_saved(self) -> None:
        """Write the file after each change, until cancelled."""
        self._saver = NodeWorker(
            "config-copy",
            "saves the cluster's settings for a start without a master",
            log,
            level=logging.WARNING,
            errors=(OSError,),
            failing=f"{self._file} cannot be written",
        )
        await self._saver.run(self._save, at_once=True)

    async def _save(self) -> None:
        copy = self._copy
        if self._file is not None and copy is not self._saved:
            await trio.to_thread.run_sync(_write, self._file, copy, abandon_on_cancel=True)
            self._saved = copy


def _texts(copy: pb.ConfigCopy) -> dict[str, str]:
    return {each.name: each.value for each in copy.values}


def _kept(file: Path | None, cluster_id: str | None) -> pb.ConfigCopy:
    try:
        found = pb.ConfigCopy.FromString(file.read_bytes() if file else b"")
        if cluster_id in (None, found.cluster_id):
            found.version = (
                found.version and "kept"
            )  # the file has no checksum, so the master must replace it
            return found
    except FileNotFoundError:
        pass
    except (OSError, DecodeError) as error:
        log.warning("%s cannot be read; the master has the same: %s", file, error)
    return pb.ConfigCopy()


def _write(file: Path, copy: pb.ConfigCopy) -> None:
    file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_file(file, copy.SerializeToString(), mode=0o600)
