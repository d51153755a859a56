"""Volumes as the cluster keeps them. The driver has no state of its own.

A volume is the directory ROOT/ID, with the policy, the settings, and a record in an extended attribute. The
share is ROOT/ID/files, so no pod can reach the record. The record is written first, and says that the volume
is ready last. Whatever a crash leaves is therefore not ready, and the repeated call removes it.

A snapshot of a volume belongs to its share, and has the record as its note. A deleted volume that still has
snapshots keeps its empty share, under another name and in ROOT/.deleted. Before the feature share-snapshots,
the driver took snapshots of the whole cluster; these have the volume's directory with its record.

A *static* volume is any other share, by its name. The driver only grants it to nodes, and never changes it.
"""

import json
import logging
import posixpath
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, fields, replace
from functools import partial
from typing import Any

from wormfs.client.calls import Target, call_master, present_name, share_path
from wormfs.client.gateway import open_gateway
from wormfs.core.errors import (
    BusyError,
    ExistsError,
    InvalidError,
    NotDirectoryError,
    NotEmptyError,
    NotFoundError,
    NoXattrError,
    RetainedError,
    UnavailableError,
    WormError,
)
from wormfs.core.features import Feature, check_enabled, reported_features
from wormfs.core.model.snapshot_inodes import LIST_NAME
from wormfs.core.namespace.space_settings import CHOICES
from wormfs.core.shares.membership import RETIRED_PREFIX
from wormfs.csi.requests import ID, VOLUME_PARAMETERS, parse_parameters
from wormfs.fs.errors import shown
from wormfs.fs.replication.changes import REPLY_TIMEOUT_S, list_snapshots
from wormfs.fs.replication.local import copy_from_snapshot
from wormfs.fs.tree import Tree, open_tree
from wormfs.rpc import methods as m
from wormfs.rpc.method import Method, Reply
from wormfs.rpc.v1 import job_pb2, shares_pb2, snapshots_pb2, types_pb2

log = logging.getLogger(__name__)

_OF_SHARES = m.CLUSTER_GRANT_SHARE, m.CLUSTER_REVOKE_SHARE, m.CLUSTER_REMOVE_SHARE
_RECORD = b"trusted.wormfs.csi"
_DELETED = b"/.deleted"
_FOR_CLONE = "csi-clone:"
_POLL_S = 0.1
_STALLED_S = 30.0


@dataclass(frozen=True, slots=True)
class VolumeRecord:
    """What a volume was asked for with."""

    capacity_bytes: int
    parameters: dict[str, str]
    source_volume: str = ""
    source_snapshot: str = ""  # of `source_volume`; empty: that volume was cloned as it was
    is_ready: bool = False

    @property
    def settings(self) -> dict[str, Any]:
        """The values of the parameters."""
        return parse_parameters(self.parameters, VOLUME_PARAMETERS)

    @property
    def is_encrypted(self) -> bool:
        """Whether the volume's share is."""
        return bool(self.settings.get("encrypted"))

    @property
    def note(self) -> str:
        """What a copy of a snapshot must know of its volume."""
        return json.dumps({"capacity_bytes": self.capacity_bytes, "encrypted": self.is_encrypted})


class Volumes:
    """The volumes below one directory. Methods block, raise WormError, and leave their changes durable."""

    def __init__(self, target: Target, tree: Tree, root: bytes) -> None:
        self._target = target
        self._tree = tree
        self._root = root

    def ask(self, method: Method[Any, Reply], **request: Any) -> Reply:
        """One admin call, with these fields. A share that was renamed is still named by its volume's id."""
        field = "name" if method in _OF_SHARES else "share"
        try:
            return call_master(self._target, method, method.request(**request))
        except NotFoundError:
            if (
                not request.get(field)
                or (name := present_name(self._target, request[field])) == request[field]
            ):
                raise
        return call_master(self._target, method, method.request(**request | {field: name}))

    def _home(self, volume: str, snapshot: str = "") -> bytes:
        above = b"/%s/%s" % (LIST_NAME, snapshot.encode()) if snapshot else b""
        return b"%s%s/%s" % (above, self._root.rstrip(b"/"), volume.encode())

    def _files(self, volume: str, snapshot: str = "") -> bytes:
        return self._home(volume, snapshot) + b"/files"

    # --- looking --------------------------------------------------------------------------------

    def _read(self, volume: str, snapshot: str = "") -> VolumeRecord | None:
        if not ID.fullmatch(volume):
            return None
        try:
            home = self._tree.resolve(self._home(volume, snapshot), follow=False)
            stored = json.loads(self._tree.run(self._tree.backend.getxattr, home.inode, _RECORD))
        except NotFoundError, NoXattrError:
            return None
        return VolumeRecord(**{field.name: stored[field.name] for field in fields(VolumeRecord)})

    def find(self, volume: str, snapshot: str = "") -> VolumeRecord | None:
        """The record of a volume that is ready, or was so in a snapshot."""
        if snapshot:
            return None if (taken := self.snapshot(snapshot)) is None else self.record_in(volume, taken)
        record = self._read(volume)
        return record if record is not None and record.is_ready else None

    def record_in(self, volume: str, taken: snapshots_pb2.Snapshot) -> VolumeRecord | None:
        """As `find`. Of a share's snapshot only the capacity and the encryption are known."""
        if not taken.share:
            record = self._read(volume, taken.name)
            return record if record is not None and record.is_ready else None
        try:
            note = json.loads(taken.note)
            parameters = {"encrypted": "true"} if note["encrypted"] else {}
            return VolumeRecord(int(note["capacity_bytes"]), parameters, is_ready=True)
        except ValueError, KeyError, TypeError:  # somebody else took it
            return None

    def snapshots(self, prefix: str) -> list[snapshots_pb2.Snapshot]:
        """The snapshots of the cluster and of all shares whose names begin so."""
        request = snapshots_pb2.ListSnapshotsRequest(all_shares=True, prefix=prefix)
        listed = list_snapshots(partial(call_master, self._target), request).snapshots
        volumes = {share.name: volume for volume, share in self.shares().items()}
        ours = {"", *volumes, *[each.name for each in self._retired()]}

        def is_ours(taken: snapshots_pb2.Snapshot) -> bool:
            """Another share can have a snapshot of any name."""
            volume, owner = taken.name.partition("@")[2], volumes.get(taken.share, taken.share)
            fits = not volume or owner in ("", volume) or taken.share.startswith(RETIRED_PREFIX)
            return fits and taken.share in ours

        return [each for each in listed if each.name.startswith(prefix) and is_ours(each)]

    def snapshot(self, name: str) -> snapshots_pb2.Snapshot | None:
        """The snapshot with a name that the driver has made up."""
        return next((each for each in self.snapshots(name) if each.name == name), None)

    def get(self, volume: str, snapshot: str = "") -> VolumeRecord:
        """As `find`. Raises NotFoundError; InvalidError for a static volume."""
        if record := self.find(volume, snapshot):
            return record
        if not snapshot and self.static_share(volume) is not None:
            raise InvalidError(
                f"{volume} is a static volume, which the driver does not expand, snapshot or clone: "
                "use `wormfs quota`, `snapshot` or `clone`"
            )
        what = f"snapshot {snapshot!r} of a volume" if snapshot else f"volume {volume!r}"
        raise NotFoundError(f"there is no {what} in {shown(self._root)}")

    def shares(self) -> dict[str, shares_pb2.Share]:
        """The shares of volumes, by id."""
        listed = self.ask(m.CLUSTER_LIST_SHARES).shares
        return {name: each for each in listed for name in _names(each) if each.path == self._files(name)}

    def share(self, volume: str) -> shares_pb2.Share:
        """The share of a volume. Raises NotFoundError."""
        if share := self.shares().get(volume):
            return share
        path = shown(self._files(volume))
        raise NotFoundError(f"the share {volume} was moved or removed: it must be at {path}")

    def named_share(self, name: str) -> shares_pb2.Share | None:
        """The share with this present or former name, whoever made it and wherever it is."""
        return next((each for each in self.ask(m.CLUSTER_LIST_SHARES).shares if name in _names(each)), None)

    def static_share(self, volume: str) -> shares_pb2.Share | None:
        """The share with this name, if the driver did not make it."""
        share, record = self.named_share(volume), self._read(volume)
        if share is None or record is None:
            return share
        # An interrupted CreateVolume may have left a record beside somebody else's share.
        return None if record.is_ready or share.path == self._files(volume) else share

    def usable_share(self, volume: str) -> shares_pb2.Share:
        """The share of a volume that is ready, or of a static one. Raises NotFoundError."""
        if self.find(volume):
            return self.share(volume)
        if share := self.static_share(volume):
            return share
        raise NotFoundError(f"there is no volume or share {volume!r}: `wormfs share list` shows all")

    def free_bytes(self) -> int:
        """The space that is left for all volumes together."""
        try:
            top = self._tree.resolve(self._root)
        except NotFoundError:
            top = self._tree.resolve(b"/")
        return self._tree.run(self._tree.backend.statfs, top.inode).room_bytes

    # --- changing -------------------------------------------------------------------------------

    def _write(self, volume: str, record: VolumeRecord) -> None:
        home = self._tree.resolve(self._home(volume), follow=False)
        self._tree.run(self._tree.backend.setxattr, home.inode, _RECORD, json.dumps(asdict(record)).encode())
        self._tree.sync()

    def _make_directory(self, path: bytes, mode: int) -> bool:
        return self._tree.run(partial(self._tree.namespace.make_directories, path, mode, 0o700))

    def create(self, volume: str, record: VolumeRecord) -> None:
        """Make a volume that `find` does not find."""
        self._remove_unready(volume)
        if not self._make_directory(self._home(volume), 0o700):
            raise ExistsError(f"{shown(self._home(volume))} exists, and is no volume: move it away")
        try:
            self._write(volume, record)
            self._build(volume, record)
        except WormError:
            self._remove_unready(volume)  # Kubernetes never deletes a volume that it did not get
            raise
        self._write(volume, replace(record, is_ready=True))

    def _build(self, volume: str, record: VolumeRecord) -> None:
        settings, home = record.settings, self._home(volume)
        if not settings.keys().isdisjoint(("policy", "class", "cold")):
            self.ask(m.CLUSTER_SET_POLICY, path=home, policy=self._policy(home, settings))
        if space := {name: settings[name] for name in CHOICES if name in settings}:
            self.ask(m.SPACE_SET_SETTINGS, path=home, **space)
        if not record.source_volume:
            self._make_empty(volume, record)
        elif record.source_snapshot:
            self._copy(volume, record, record.source_snapshot)
        else:
            self._copy(
                volume, record, self.take_snapshot(_snapshot_for_clone(volume), record.source_volume).name
            )
            self.delete_snapshot(_snapshot_for_clone(volume))
        if "snapshots" in settings:
            check_enabled(Feature.SHARE_SNAPSHOTS, self.ask(m.CLUSTER_GET_CLUSTER_MAP).features)
            self.ask(m.SNAPSHOTS_SET_LIMIT, share=volume, limit=settings["snapshots"])
        files_max = settings.get("files")
        self.ask(m.QUOTAS_SET_QUOTA, share=volume, bytes_max=record.capacity_bytes, files_max=files_max)

    def _policy(self, home: bytes, settings: Mapping[str, Any]) -> types_pb2.Policy:
        """The inherited policy, with what the parameters change."""
        policy: types_pb2.Policy = self.ask(m.CLUSTER_GET_POLICY, path=home)
        if "class" in settings or "cold" in settings:  # an older master would ignore them
            check_enabled(Feature.TOPOLOGY, self.ask(m.CLUSTER_GET_CLUSTER_MAP).features)
        if "policy" in settings:
            (policy.k, policy.m), policy.codec = settings["policy"], types_pb2.CODEC_UNSPECIFIED
        policy.disk_class = settings.get("class", policy.disk_class)
        if "cold" in settings:
            policy.cold.k, policy.cold.m, policy.cold.disk_class = settings["cold"]
            policy.cold.after_s = round(settings.get("after", 0))
        return policy

    def _make_empty(self, volume: str, record: VolumeRecord) -> None:
        self._make_directory(self._files(volume), 0o777)  # pods run as any user
        self._make_share(volume, record)

    def _make_share(self, volume: str, record: VolumeRecord) -> None:
        path = self._files(volume)
        share = self.ask(m.CLUSTER_CREATE_SHARE, name=volume, path=path, encrypted=record.is_encrypted)
        while share.unmarked_directories:
            if share.problem:
                raise UnavailableError(f"the share {volume} cannot be prepared now: {share.problem}")
            time.sleep(_POLL_S)
            share = self.share(volume)

    def _copy(self, volume: str, record: VolumeRecord, snapshot: str) -> None:
        source, files = record.source_volume, self._files(volume)
        is_encrypted = self.get(source, snapshot).is_encrypted
        share = taken.share if (taken := self.snapshot(snapshot)) else ""
        if is_encrypted or record.is_encrypted:  # each share has its own key
            self._make_empty(volume, record)
            copy_from_snapshot(self._target, snapshot, b"/" if share else self._files(source), files, share)
        else:
            top = b"%s/%s/%s" % (share_path(self._target, share), LIST_NAME, snapshot.encode())
            self._clone(top if share else self._files(source, snapshot), files)
            self._make_share(volume, record)
            self._repack(files)

    def _clone(self, source: bytes, files: bytes) -> None:
        request = snapshots_pb2.CloneRequest(source=source, target=files)
        has_ended = False
        with open_gateway(self._target) as gateway:
            for report in gateway.stream(m.SNAPSHOTS_CLONE, request, timeout_s=REPLY_TIMEOUT_S):
                if report.problems:
                    raise WormError(f"the clone is not complete: {report.problems[0]}")
                has_ended = report.end
        if not has_ended:
            raise UnavailableError(f"the clone {shown(files)} was interrupted: repeat the call")

    def _repack(self, files: bytes) -> None:
        """Wait until a clone's small files have left their source's packs, which its nodes may not read.

        The master also repacks them on demand, but a reader waits only seconds for that. This must do if the
        job stalls, as it does while disks are offline.
        """
        job = self.ask(m.CLUSTER_START_JOB, kind=job_pb2.JOB_KIND_PACK, path=files).job
        moved_s = time.monotonic()
        while job.state == job_pb2.JOB_STATE_RUNNING:
            if job.problem or time.monotonic() > moved_s + _STALLED_S:
                log.warning(
                    "%s is repacked later: %s", shown(files), job.problem or "the job does not advance"
                )
                return
            time.sleep(_POLL_S)
            jobs = {each.job.number: each.job for each in self.ask(m.CLUSTER_LIST_JOBS).jobs}
            before, job = job, jobs.get(job.number, job_pb2.Job())
            moved_s = moved_s if job == before else time.monotonic()

    def resize(self, volume: str, record: VolumeRecord) -> None:
        """Give a volume the capacity of this record."""
        self.ask(m.QUOTAS_SET_QUOTA, path=self._files(volume), bytes_max=record.capacity_bytes)
        self._write(volume, record)

    def delete(self, volume: str) -> None:
        """Remove a volume with its files, if the driver made it. Its snapshots stay."""
        if record := self.find(volume):
            self._write(volume, replace(record, is_ready=False))
        if ID.fullmatch(volume):
            self._remove_unready(volume)

    def _remove_unready(self, volume: str) -> None:
        """Without a record a directory is removed only if it is empty: it may be somebody else's."""
        tree, record = self._tree, self._read(volume)
        if record is None:
            with suppress(NotFoundError, NotEmptyError, NotDirectoryError, BusyError):  # busy: it is a share
                home = tree.entry(self._home(volume))
                tree.run(tree.backend.rmdir, home.parent, home.name)
        elif not record.is_ready:
            if record.source_volume:
                self.delete_snapshot(_snapshot_for_clone(volume))
            if volume in self.shares():
                self.ask(m.CLUSTER_REMOVE_SHARE, name=volume, keep_snapshots=True)
            for share in self._retired():
                if share.path == self._files(volume):
                    self._set_aside(share)
            tree.run(tree.namespace.remove_tree, tree.entry(self._home(volume)))
            self.remove_retired()
        tree.sync()

    def _retired(self) -> list[shares_pb2.Share]:
        listed, root = self.ask(m.CLUSTER_LIST_SHARES).shares, posixpath.join(self._root, b"")
        return [
            each for each in listed if each.name.startswith(RETIRED_PREFIX) and each.path.startswith(root)
        ]

    def _set_aside(self, share: shares_pb2.Share) -> None:
        """Empty a share that stays for its snapshots, and move it out of its volume's directory."""
        tree, deleted = self._tree, self._root.rstrip(b"/") + _DELETED
        top = tree.resolve(share.path).inode
        while names := tree.page(top, b"").names:
            for name in names:
                tree.run(tree.namespace.remove_tree, tree.entry(share.path + b"/" + name))
        self._make_directory(deleted, 0o700)
        place = tree.entry(share.path)
        tree.run(
            tree.backend.rename, place.parent, place.name, tree.resolve(deleted).inode, share.name.encode(), 0
        )

    def remove_retired(self) -> None:
        """Remove what is left of deleted volumes that have no snapshot any more."""
        tree, deleted = self._tree, self._root.rstrip(b"/") + _DELETED
        shares = {each.path: each for each in self._retired()}
        with suppress(NotFoundError):
            above, after = tree.resolve(deleted).inode, b""
            while names := tree.page(above, after).names:
                for after in names:
                    with suppress(NotFoundError, NotEmptyError, BusyError, RetainedError):
                        if share := shares.get(deleted + b"/" + after):
                            if not (self._is_empty(share.path) and self._ends_snapshots(share)):
                                continue
                            self.ask(m.CLUSTER_REMOVE_SHARE, name=share.name)
                        tree.run(tree.backend.rmdir, above, after)

    def _is_empty(self, path: bytes) -> bool:
        return not self._tree.page(self._tree.resolve(path).inode, b"").names

    def _ends_snapshots(self, share: shares_pb2.Share) -> bool:
        """Delete a retired share's snapshots if its schedule has left only empty ones. False: some stay."""
        if not (share.snapshot_count and share.snapshot_schedule):
            return not share.snapshot_count
        listed = self.ask(m.SNAPSHOTS_LIST_SNAPSHOTS, share=share.name).snapshots
        top = b"%s/%s/" % (share.path, LIST_NAME)
        if not all(each.period and self._is_empty(top + each.name.encode()) for each in listed):
            return False
        for each in self.ask(m.SNAPSHOTS_SET_SCHEDULE, share=share.name).snapshots:
            self.ask(m.SNAPSHOTS_DELETE_SNAPSHOT, name=each.name, share=share.name)
        return True

    def _has(self, feature: Feature) -> bool:
        return feature in reported_features(self.ask(m.CLUSTER_GET_CLUSTER_MAP).features)

    def sync(self) -> None:
        """Make durable what an interrupted call has changed."""
        self._tree.sync()

    def take_snapshot(self, name: str, volume: str = "") -> snapshots_pb2.Snapshot:
        """Take a snapshot of a volume; of the whole cluster while an upgrade is not finalized."""
        if not volume or not self._has(Feature.SHARE_SNAPSHOTS):
            return self.ask(m.SNAPSHOTS_CREATE_SNAPSHOT, name=name)
        own = {"share": self.share(volume).name, "note": self.get(volume).note}
        return self.ask(
            m.SNAPSHOTS_CREATE_SNAPSHOT, name=name, beyond_limit=name.startswith(_FOR_CLONE), **own
        )

    def delete_snapshot(self, name: str) -> None:
        """Delete a snapshot, if there is one."""
        with suppress(NotFoundError):
            if taken := self.snapshot(name):
                self.ask(m.SNAPSHOTS_DELETE_SNAPSHOT, name=name, share=taken.share)


def _names(share: shares_pb2.Share) -> tuple[str, ...]:
    return share.name, *share.former_names


def _snapshot_for_clone(volume: str) -> str:
    return _FOR_CLONE + volume


@contextmanager
def open_volumes(target: Target, root: bytes) -> Iterator[Volumes]:
    """Connect for one call. It holds no lease, so a killed controller delays nobody."""
    with open_tree(target) as tree:
        yield Volumes(target, tree, root)
