"""The Controller service. Kubernetes repeats each call until it succeeds, so all are idempotent.

Attaching a volume to a node grants the share to the node's identity, which has no other rights.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace

from wormfs.client.calls import Target
from wormfs.core.auth.identities import client_name
from wormfs.core.errors import BusyError, ExistsError, InvalidError, NotFoundError, TooLargeError
from wormfs.csi import requests
from wormfs.csi.node_keys import TOKEN_FIELD, NodeId, is_of_node, parse_node_id
from wormfs.csi.requests import ID, VOLUME_PARAMETERS, check_capabilities, id_of, parse_parameters, require
from wormfs.csi.server import AbortedError, Service
from wormfs.csi.volumes import VolumeRecord, Volumes, open_volumes
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import csi_pb2 as pb
from wormfs.rpc.v1 import enrollment_pb2, shares_pb2, snapshots_pb2

_DEFAULT_BYTES = 1 << 30
_SNAPSHOT_ID = re.compile(rf"csi:{ID.pattern}@({ID.pattern})")
"""The snapshot's own name, and its volume."""
_FROM = "from:"


class Controller(Service):
    """Needs the identity of an administrator."""

    def __init__(self, target: Target, root: bytes) -> None:
        """`root`: the directory of the cluster that holds the volumes."""
        super().__init__()
        self._target = target
        self._root = root

    @contextmanager
    def _open(self, *changed: str) -> Iterator[Volumes]:
        with self.alone_with(*changed), open_volumes(self._target, self._root) as volumes:
            yield volumes
            if changed:
                volumes.sync()

    def controller_get_capabilities(self, _: pb.Empty) -> pb.ControllerCapabilities:
        """All that csi.proto names."""
        kinds = pb.ControllerCapabilities.Type.values()[1:]
        return pb.ControllerCapabilities(capabilities=[{"rpc": {"type": each}} for each in kinds])

    def create_volume(self, request: pb.CreateVolumeRequest) -> pb.VolumeReply:
        """Make a share with a quota: an empty one, or a copy of a volume or a snapshot."""
        require(request, "name", "volume_capabilities")
        check_capabilities(request.volume_capabilities)
        settings = parse_parameters(request.parameters, VOLUME_PARAMETERS)
        volume, accepted = id_of(request.name), requests.capacities(request.capacity_range)
        source = _source_of(request.volume_content_source)
        with self._open(volume) as volumes:
            record = volumes.find(volume)
            if record is None:
                least_bytes = volumes.get(*source).capacity_bytes if source[0] else 0
                size_bytes = request.capacity_range.required_bytes or least_bytes or _DEFAULT_BYTES
                size_bytes = min(size_bytes, accepted[-1])
                if size_bytes < least_bytes:
                    raise TooLargeError(
                        f"the source has a size of {least_bytes} bytes: ask for at least that"
                    )
                record = VolumeRecord(size_bytes, dict(request.parameters), *source)
                volumes.create(volume, record)
        is_same = (record.settings, record.source_volume, record.source_snapshot) == (settings, *source)
        if not is_same or record.capacity_bytes not in accepted:
            raise ExistsError(f"there is a volume {volume} already, with another size, class or source")
        return _volume(volume, record)

    def delete_volume(self, request: pb.VolumeId) -> pb.Empty:
        """Remove the share and its files, unless a node has it. A static volume stays as it is."""
        require(request, "volume_id")
        with self._open(request.volume_id) as volumes:
            share = volumes.shares().get(request.volume_id)
            if share is not None and (users := attached(share)):
                raise BusyError(f"{share.name} is attached to {users[0].identity}: end its pods first")
            volumes.delete(request.volume_id)
        return pb.Empty()

    def controller_expand_volume(self, request: pb.ExpandRequest) -> pb.ExpandReply:
        """Raise the quota. Nodes have nothing to do."""
        require(request, "volume_id", "capacity_range")
        accepted = requests.capacities(request.capacity_range)
        with self._open(request.volume_id) as volumes:
            record = volumes.get(request.volume_id)
            size_bytes = max(record.capacity_bytes, accepted.start)
            if size_bytes not in accepted:
                raise TooLargeError(f"{request.volume_id} has {size_bytes} bytes, and cannot shrink")
            volumes.resize(request.volume_id, replace(record, capacity_bytes=size_bytes))
        return pb.ExpandReply(capacity_bytes=size_bytes)

    def controller_publish_volume(self, request: pb.AttachRequest) -> pb.AttachReply:
        """Let a node mount the volume."""
        require(request, "volume_id", "node_id", "volume_capability")
        check_capabilities([request.volume_capability])
        node, alone = parse_node_id(request.node_id), requests.is_for_one_node(request.volume_capability)
        read_only = request.readonly or requests.only_reads(request.volume_capability)
        with self._open(request.volume_id) as volumes:
            context = attach(volumes, request.volume_id, node, read_only=read_only, alone=alone)
        return pb.AttachReply(publish_context=context)

    def controller_unpublish_volume(self, request: pb.DetachRequest) -> pb.Empty:
        """Take the access away. That also fences a node that still has the volume mounted."""
        require(request, "volume_id")
        try:
            node = parse_node_id(request.node_id) if request.node_id else None
        except NotFoundError:
            return pb.Empty()  # nothing can have been attached to it
        with self._open(request.volume_id) as volumes:
            detach(volumes, request.volume_id, node)
        return pb.Empty()

    def validate_volume_capabilities(self, request: pb.ValidateRequest) -> pb.ValidateReply:
        """Every volume supports every access mode."""
        require(request, "volume_id", "volume_capabilities")
        with self._open() as volumes:
            volumes.usable_share(request.volume_id)
        try:
            check_capabilities(request.volume_capabilities)
        except InvalidError as error:
            return pb.ValidateReply(message=error.message)
        return pb.ValidateReply(confirmed={"volume_capabilities": request.volume_capabilities})

    def list_volumes(self, request: pb.ListVolumesRequest) -> pb.ListVolumesReply:
        """A page of the volumes that are ready."""
        with self._open() as volumes:
            records, token = _page(request, volumes.shares(), volumes.find)
        return pb.ListVolumesReply(entries=[_volume(*each) for each in records.items()], next_token=token)

    def get_capacity(self, _: pb.Empty) -> pb.CapacityReply:
        """The free space. Quotas reserve none of it."""
        with self._open() as volumes:
            return pb.CapacityReply(available_capacity=volumes.free_bytes())

    def create_snapshot(self, request: pb.CreateSnapshotRequest) -> pb.SnapshotReply:
        """Take a snapshot of a volume's share. Its name says which volume it is for."""
        require(request, "name", "source_volume_id")
        parse_parameters(request.parameters, {})
        volume, prefix = request.source_volume_id, f"csi:{id_of(request.name)}@"
        with self._open(volume, prefix) as volumes:
            taken = next(iter(volumes.snapshots(prefix)), None)
            if taken is None:
                volumes.get(volume)
                taken = volumes.take_snapshot(prefix + volume, volume)
            elif taken.name != prefix + volume:
                raise ExistsError(f"the snapshot {taken.name} has this name, and is of another volume")
            return _snapshot(taken, volumes.get(volume, taken.name))

    def delete_snapshot(self, request: pb.SnapshotId) -> pb.Empty:
        """Delete a snapshot that this driver took. Volumes that were made from it stay whole."""
        require(request, "snapshot_id")
        with self._open(request.snapshot_id) as volumes:
            if (volume := _volume_of(request.snapshot_id)) and volumes.find(volume, request.snapshot_id):
                volumes.delete_snapshot(request.snapshot_id)
            volumes.remove_retired()
        return pb.Empty()

    def list_snapshots(self, request: pb.ListSnapshotsRequest) -> pb.ListSnapshotsReply:
        """A page of the snapshots that this driver took."""
        with self._open() as volumes:
            taken = {
                each.name: each
                for each in volumes.snapshots(request.snapshot_id or "csi:")
                if request.snapshot_id in ("", each.name)
                and _volume_of(each.name)
                and request.source_volume_id in ("", _volume_of(each.name))
            }
            records, token = _page(
                request, taken, lambda name: volumes.record_in(_volume_of(name), taken[name])
            )
        entries = [_snapshot(taken[name], record) for name, record in records.items()]
        return pb.ListSnapshotsReply(entries=entries, next_token=token)


def _volume_of(snapshot: str) -> str:
    """Empty for a snapshot that the driver did not take."""
    found = _SNAPSHOT_ID.fullmatch(snapshot)
    return found[1] if found else ""


def _source_of(source: pb.ContentSource) -> tuple[str, str]:
    """The volume to copy, and its snapshot; each may be empty."""
    snapshot = source.snapshot.snapshot_id
    volume = source.volume.volume_id or _volume_of(snapshot)
    if source.WhichOneof("type") and not volume:
        raise NotFoundError(f"the source {snapshot!r} is no volume or snapshot of this driver")
    return volume, snapshot


def _page[T](
    request: pb.ListVolumesRequest | pb.ListSnapshotsRequest,
    ids: Iterable[str],
    find: Callable[[str], T | None],
) -> tuple[dict[str, T], str]:
    """What `find` finds for the ids of the requested page, and the token for the next page."""
    token = request.starting_token
    if request.max_entries < 0:
        raise InvalidError("max_entries cannot be negative")
    if token and not token.startswith(_FROM):
        raise AbortedError(f"{token!r} is no next_token of this driver: list from the start")
    page: dict[str, T] = {}
    for each in sorted(ids):
        if _FROM + each >= token and (found := find(each)) is not None:
            if 0 < request.max_entries <= len(page):
                return page, _FROM + each
            page[each] = found
    return page, ""


def _volume(volume: str, record: VolumeRecord) -> pb.VolumeReply:
    message = pb.Volume(volume_id=volume, capacity_bytes=record.capacity_bytes)
    if record.source_snapshot:
        message.content_source.snapshot.snapshot_id = record.source_snapshot
    elif record.source_volume:
        message.content_source.volume.volume_id = record.source_volume
    return pb.VolumeReply(volume=message)


def _snapshot(taken: snapshots_pb2.Snapshot, record: VolumeRecord) -> pb.SnapshotReply:
    seconds, nanos = divmod(taken.taken_ns, 10**9)
    message = pb.Snapshot(
        size_bytes=record.capacity_bytes,
        snapshot_id=taken.name,
        source_volume_id=_volume_of(taken.name),
        creation_time={"seconds": seconds, "nanos": nanos},
        ready_to_use=True,
    )
    return pb.SnapshotReply(snapshot=message)


# --- attachments ----------------------------------------------------------------------------------


_TOKEN_VALID_S = 86400


def attached(share: shares_pb2.Share) -> list[shares_pb2.ShareUser]:
    """The grants of Kubernetes nodes."""
    return [user for user in share.users if is_of_node(user.identity)]


def attach(volumes: Volumes, volume: str, node: NodeId, *, read_only: bool, alone: bool) -> dict[str, str]:
    """Returns what the node needs to mount. `alone`: no other node may have the volume.

    Raises NotFoundError, BusyError, ExistsError.
    """
    for user in attached(volumes.usable_share(volume)):
        if user.identity != node.identity and alone:
            raise BusyError(f"{volume} is attached to {user.identity}: several nodes need ReadWriteMany")
        if user.identity == node.identity and user.read_only != read_only:
            how = "read-only" if user.read_only else "writable"
            raise ExistsError(f"{volume} is attached to {node.name} as {how}: detach it first")
    context = {}
    if all(each.identity != node.identity for each in volumes.ask(m.ENROLLMENT_GET_IDENTITIES).certificates):
        token = volumes.ask(
            m.ENROLLMENT_CREATE_TOKEN,
            kind=enrollment_pb2.MACHINE_KIND_CLIENT,
            valid_s=_TOKEN_VALID_S,
            name=node.machine,
            share=volume,
            read_only=read_only,
        )
        context[TOKEN_FIELD] = node.encrypt(token.text)
    user = shares_pb2.ShareUser(identity=node.identity, read_only=read_only)
    volumes.ask(m.CLUSTER_GRANT_SHARE, name=volume, user=user, only=True)
    return context


def detach(volumes: Volumes, volume: str, node: NodeId | None) -> None:
    """Take a volume away from a node, or from all, as far as they have it."""
    share = volumes.named_share(volume)  # one that was moved must not stay granted
    if share is None:
        return

    def is_meant(name: str) -> bool:
        return is_of_node(name) and (node is None or client_name(name) == node.identity)

    for token in volumes.ask(m.ENROLLMENT_LIST_TOKENS).tokens:  # an unused one would grant the share again
        if token.share == share.number and is_meant(token.name) and not (token.used_by or token.revoked):
            volumes.ask(m.ENROLLMENT_REVOKE_TOKEN, number=token.number)
    for user in share.users:
        if is_meant(user.identity):
            volumes.ask(m.CLUSTER_REVOKE_SHARE, name=volume, identity=user.identity)
