"""The mounter, which keeps a Kubernetes node's identity and runs `wormfs mount` for the node plug-in.

Processes end with their container, so the mounts need a pod that upgrades leave alone. The plug-in speaks CSI
to it, so their releases may differ. The kernel's mount table is its only memory of mounts.
"""

import fcntl
import logging
import os
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

import trio

from wormfs.client.joining import Joiner, join
from wormfs.core.auth.identities import Kind, check_name
from wormfs.core.errors import (
    ExistsError,
    InvalidError,
    NotFoundError,
    UnavailableError,
    WormError,
)
from wormfs.csi.mount_metrics import mount_pages
from wormfs.csi.node_keys import TOKEN_FIELD, NodeKey, parse_node_id
from wormfs.csi.requests import mount_arguments, mount_point
from wormfs.csi.server import Service
from wormfs.rpc.v1 import csi_pb2 as pb
from wormfs.security.credentials import find_identity, has_identity, use
from wormfs.system.mounts import (
    MountRecord,
    clear_dead_mount,
    find_kernel_mount,
    kernel_mounts,
    mount_state,
    read_record,
)

log = logging.getLogger(__name__)

_FLUSH_S = 60.0
_ERRORS = {kind.exit_code: kind for kind in (InvalidError, UnavailableError)}


class Mounter(Service):
    """The calls of the Node service that need the cluster. The plug-in has checked their fields."""

    def __init__(self, addresses: Sequence[str], config: Path | None, folder: Path, node_name: str) -> None:
        """`config`: a client.yaml for the mounts. `folder`: for the key, the identity and the logs."""
        super().__init__()
        self._addresses = addresses
        self._options = [f"--cluster={','.join(addresses)}", *([f"--config={config}"] if config else [])]
        self._logs = folder / "logs"
        self._logs.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._key = NodeKey(folder / "node.key", node_name)
        self._identity = folder / parse_node_id(self._key.node_id).machine
        self._joining = threading.Lock()
        use(find_identity([self._identity]))  # to renew it, also while the node has no mount

    def node_get_info(self, _: pb.Empty) -> pb.NodeInfo:
        """The node's id."""
        return pb.NodeInfo(node_id=self._key.node_id)

    def node_stage_volume(self, request: pb.StageRequest) -> pb.Empty:
        """Mount the share, unless it is mounted there and alive."""
        volume, point = request.volume_id, mount_point(request.staging_target_path)
        with self._locked_log(volume) as log_file:
            clear_dead_mount(point)
            mounted = find_kernel_mount(point)
            if mounted is None:
                self._join(request.publish_context.get(TOKEN_FIELD, ""))
                options = [
                    f"--share={volume}",
                    f"--log-file={log_file.name}",
                    *mount_arguments(request.volume_capability),
                ]
                self._run(log_file, "mount", str(point), *self._options, *options)
                if reason := mount_state(point).waits_for:  # the kubelet would hang in it, and show no cause
                    self._run(log_file, "umount", str(point))
                    raise UnavailableError(reason)
            elif mounted.share != volume:
                raise ExistsError(f"{point} is a mount of something else than {volume}: unmount it first")
        return pb.Empty()

    def node_unstage_volume(self, request: pb.UnstageRequest) -> pb.Empty:
        """Return when the mount has ended and its data is written: the node loses its access next."""
        volume, point = request.volume_id, mount_point(request.staging_target_path)
        with self._locked_log(volume) as log_file:
            mounted = find_kernel_mount(point)
            if mounted is not None and mounted.share != volume:
                return pb.Empty()
            keeps_log = log_file.tell() > 0
            if mounted is not None or read_record(point) is not None:
                keeps_log = bool(self._run(log_file, "umount", str(point)))  # it may say what was lost
            if not keeps_log:
                os.unlink(log_file.name)
        return pb.Empty()

    def get_mount_metrics(self, _: pb.Empty) -> pb.MountMetrics:
        """The metrics of all mounts."""
        points = {Path(each.log_file).stem: Path(each.point) for each in self._own_mounts()}
        return pb.MountMetrics(pages=mount_pages(points))

    def _own_mounts(self) -> list[MountRecord]:
        records = [read_record(each.point) for each in kernel_mounts()]
        return [each for each in records if each and Path(each.log_file).parent == self._logs]

    def end_mounts(self) -> None:
        """Have the mounts flush and end, before the end of the container kills them."""
        own = self._own_mounts()
        for record in own:
            record.terminate()
        for record in own:
            record.wait_gone(_FLUSH_S)

    def _join(self, encrypted_token: str) -> None:
        with self._joining:
            if not has_identity(self._identity):
                joiner = Joiner(self._key.decrypt(encrypted_token), Kind.CLIENT)
                use(trio.run(join, joiner, self._addresses, self._identity))

    @contextmanager
    def _locked_log(self, volume: str) -> Iterator[BinaryIO]:
        """The log of a volume's mount. Commands inherit the lock, for they outlive a killed mounter."""
        try:
            check_name(volume, "volume")
        except InvalidError as error:
            raise NotFoundError(error.message) from None
        with (self._logs / f"{volume}.log").open("ab") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise UnavailableError(f"{volume} is being mounted or unmounted: repeat the call") from None
            yield file

    def _run(self, lock: BinaryIO, *arguments: str) -> str:
        """Run `wormfs`, which has its own time limits. Raises its error; returns its warnings."""
        with tempfile.TemporaryFile("w+", errors="replace") as output:  # a pipe would break with the mounter
            code = subprocess.Popen(
                [sys.executable, "-P", "-m", "wormfs.cli.main", *arguments],
                # The mounts cannot all have the same port: the plug-in serves their metrics.
                env={**os.environ, "WORMFS_IDENTITY": str(self._identity), "WORMFS_METRICS_LISTEN": ""},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=output,
                pass_fds=(lock.fileno(),),
            ).wait()
            output.seek(0)
            said = "; ".join(line.strip().removeprefix("wormfs: ") for line in output)
        if code:
            raise _ERRORS.get(code, WormError)(f"wormfs {arguments[0]}: {said or 'it was killed'}")
        if said:
            log.warning("%s", said)
        return said
