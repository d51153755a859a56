"""Makes a directory equal to the snapshot in a stream.

The directory's attribute OWN_XATTR holds a `Receipt`. It moves on only when everything before is durable, so
a receive that was cut off goes on from there.
"""

import json
import os
import posixpath
import stat
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from functools import partial
from typing import BinaryIO, NamedTuple

import trio

from wormfs.client.calls import Target, share_path
from wormfs.client.filesystem import open_filesystem
from wormfs.client.gateway import GrpcConnection
from wormfs.core.errors import (
    ExistsError,
    InvalidError,
    NotEmptyError,
    NotFoundError,
    NoXattrError,
    WormError,
)
from wormfs.core.model.snapshot_inodes import LIST_NAME, is_snapshot_list
from wormfs.core.namespace.snapshots import check_snapshot_name
from wormfs.fs import errors
from wormfs.fs.namespace import is_directory
from wormfs.fs.replication import retention
from wormfs.fs.replication.changes import (
    REPLY_TIMEOUT_S,
    changes_between,
    has_old_content,
    visible_attributes,
)
from wormfs.fs.replication.parallel_files import parallel_files
from wormfs.fs.replication.stream import OWN_XATTR, StreamReader, order_of, token_of
from wormfs.fs.replication.writer import TreeWriter
from wormfs.fs.tree import Tree
from wormfs.rpc import methods
from wormfs.rpc.v1 import filesystem_pb2, snapshots_pb2
from wormfs.rpc.v1.retention_pb2 import Retained, RetentionLock
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamHead, StreamPlace, StreamRecord

Place = tuple[int, int]
"""A StreamPlace, as `order_of` gives it."""
RECEIPT_S = 2.0
"""A receive that is killed repeats at most so much of its work."""


class SnapshotOwner(NamedTuple):
    """What the receiver's snapshots belong to."""

    share: str = ""  # empty: the whole cluster
    top: bytes = b"/"

    def below(self, path: bytes) -> bytes:
        """A path from the root, from `top` on. Raises InvalidError if it is elsewhere."""
        if not (path + b"/").startswith(posixpath.join(self.top, b"")):
            raise InvalidError(f"{errors.shown(path)} is not in the share {self.share}")
        return b"/" + path[len(self.top) :].lstrip(b"/")


_CLUSTER = SnapshotOwner()


@dataclass(slots=True)
class Receipt:
    """Which stream a directory receives, or received last."""

    cluster_id: str  # of the sender, as the next three
    path: str
    since: int  # `taken_ns`, as the next field: a restore of the metadata gives numbers out again
    snapshot: int
    base_name: str  # of the snapshot here that equals `since`
    name: str  # of the snapshot here that is taken at the end
    change: int = 0  # with the next field: a StreamPlace
    offset_bytes: int = 0
    is_taken: bool = False  # the snapshot here was taken, although it may be deleted by now
    share: str = ""  # that the snapshots here belong to; empty: the whole cluster

    def packed(self, **changed: object) -> bytes:
        """As the attribute holds it. Release 0.5.0 can read it unless it has a share."""
        fields = {name: value for name, value in asdict(self).items() if value or name != "share"}
        return json.dumps(fields | changed).encode()

    def is_cut_off(self, snapshot_names: set[str]) -> bool:
        """Whether the receive must go on. The snapshot itself holds a receipt without `is_taken`."""
        return not self.is_taken and self.name not in snapshot_names

    @property
    def token(self) -> str:
        """For `send --resume`."""
        place = StreamPlace(change=self.change, offset_bytes=self.offset_bytes)
        return token_of(self.since, self.snapshot, place)


def snapshot_names(gateway: GrpcConnection, share: str = "") -> set[str]:
    """Of a share, or of this cluster."""
    reply = gateway.call(methods.SNAPSHOTS_LIST_SNAPSHOTS, snapshots_pb2.ListSnapshotsRequest(share=share))
    return {each.name for each in reply.snapshots}


def receipt_of(tree: Tree, path: bytes) -> Receipt | None:
    """What a directory has received last; None if nothing."""
    try:
        return Receipt(**json.loads(tree.run(tree.backend.getxattr, tree.resolve(path).inode, OWN_XATTR)))
    except NotFoundError, NoXattrError, ValueError, TypeError:
        return None


def prepare(
    gateway: GrpcConnection,
    tree: Tree,
    head: StreamHead,
    path: bytes,
    name: str,
    compared: Callable[[int], None],
    owner: SnapshotOwner = _CLUSTER,
) -> Receipt:
    """Check that the stream fits the directory, which is made if need be. Returns its receipt."""
    names, shown = snapshot_names(gateway, owner.share), errors.shown(path)
    check_snapshot_name(name)
    sender = head.cluster_id, head.share + os.fsdecode(head.path)
    new = Receipt(*sender, head.since.taken_ns, head.snapshot.taken_ns, "", name, share=owner.share)
    last = receipt_of(tree, path)
    if last is not None and (last.cluster_id, last.path) != sender:
        last = None
    if last is not None and last.share != owner.share:
        option = f"with --share {last.share}" if last.share else "without --share"
        raise InvalidError(f"{shown} has received its last stream {option}: go on so")
    if last is not None and last.is_cut_off(names):
        if (last.since, last.snapshot) != (new.since, new.snapshot):
            raise InvalidError(f"the receive of {last.name} into {shown} was cut off: send that stream again")
        if order_of(head.start) > (last.change, last.offset_bytes):
            raise InvalidError(f"the stream leaves out too much: send it with --resume {last.token}")
        return last
    if name in names:
        raise ExistsError(f"there is a snapshot {name} here already: --name chooses another name")
    if order_of(head.start) > (0, 0):
        raise InvalidError(f"no receive of this stream into {shown} was cut off: send it without --resume")
    if not new.since:
        _make_empty(tree, path)
    elif last is None or last.snapshot != new.since:
        remedy = "send one without --since" if last is None else f"its last one is {last.name}"
        raise InvalidError(f"{shown} does not have the snapshot {head.since.name}: {remedy}")
    else:
        new.base_name = last.name
        if not is_snapshot_list(tree.resolve(listing := posixpath.join(owner.top, LIST_NAME)).inode):
            raise InvalidError(
                f"a real entry {errors.shown(listing)} hides the snapshots here: give it another name"
            )
        _check_unchanged(gateway, tree, last.name, owner, path, compared)
    return new


def _make_empty(tree: Tree, path: bytes) -> None:
    place = tree.locate(path)
    if place.attributes is None:
        tree.make_directory(place.parent, place.name, stat.S_IRWXU)
    elif not is_directory(place.attributes) or tree.page(place.attributes.inode, b"").names:
        raise NotEmptyError(f"{errors.shown(path)} is no empty directory, and the stream is a whole snapshot")


def _check_unchanged(
    gateway: GrpcConnection,
    tree: Tree,
    name: str,
    owner: SnapshotOwner,
    path: bytes,
    compared: Callable[[int], None],
) -> None:
    """Compare attributes and content, not inode numbers: a restore makes new inodes."""
    request = snapshots_pb2.DiffRequest(old=name, path=owner.below(path), share=owner.share)
    option = f" --share {owner.share}" if owner.share else ""
    for change in changes_between(gateway, request, compared):
        is_alike = visible_attributes(change.old) == visible_attributes(change.new)
        if not is_alike or not has_old_content(tree, change):
            raise InvalidError(
                f"{errors.shown(posixpath.join(path, change.path))} was changed since the last receive: "
                f"`wormfs snapshot restore {name} {errors.shown(request.path)}{option}` takes that back"
            )


def _makes_file(record: StreamRecord) -> bool:
    begin = record.begin
    return begin.change.HasField("new") and not begin.link and not stat.S_ISDIR(begin.change.new.mode)


async def write_all(
    target: Target,
    path: bytes,
    reader: StreamReader,
    receipt: Receipt,
    read_so_far: Callable[[int], None],
    adopt: Callable[[Sequence[Retained]], None] = lambda _: None,
    set_aside: Callable[[bytes], None] | None = None,
) -> None:
    """Apply a stream to the directory at `path`. `read_so_far` gets the bytes read. Raises WormError.

    `adopt` gets the rules and locks, and may block. `set_aside`: as for TreeWriter.
    """
    owner = SnapshotOwner(receipt.share, await trio.to_thread.run_sync(share_path, target, receipt.share))
    async with open_filesystem(target.addresses, label="snapshot receive") as filesystem:
        top = (await filesystem.resolve(path)).attributes.inode
        base = posixpath.join(owner.top, LIST_NAME, receipt.base_name.encode()) + owner.below(path)
        base_inode = (await filesystem.resolve(base)).attributes.inode if receipt.base_name else 0
        writer = TreeWriter(filesystem, top, base_inode, set_aside)

        async def save(done: Place) -> None:
            saved = receipt.packed(change=done[0], offset_bytes=done[1])
            await filesystem.setxattr(top, OWN_XATTR, saved, beyond_limits=True)
            await filesystem.fsync_directory(top)
            receipt.change, receipt.offset_bytes = done

        async def read() -> StreamRecord:
            record = await trio.to_thread.run_sync(reader.read, abandon_on_cancel=True)
            read_so_far(reader.read_bytes)
            return record

        await save(start := (receipt.change, receipt.offset_bytes))
        await writer.remove_superseded()
        await follow_stream(writer, read, start, save, lambda each: trio.to_thread.run_sync(adopt, each))


async def follow_stream(
    writer: TreeWriter,
    read: Callable[[], Awaitable[StreamRecord]],
    start: Place,
    note: Callable[[Place], Awaitable[None]],
    adopt: Callable[[Sequence[Retained]], Awaitable[None]],
) -> None:
    """Follow the records behind the head, from `start` on. Raises WormError.

    `note` stores a place up to which all is durable. `adopt` gets the rules and locks.
    """
    done, saved_s = start, trio.current_time()

    async def save() -> None:
        nonlocal saved_s
        await files.sync()
        await note(done)
        saved_s = trio.current_time()

    async with parallel_files(writer) as files:
        while True:
            try:
                record = await read()
            except WormError:
                with suppress(WormError):  # the stream's error says more
                    await save()
                raise
            if record.end:
                return await save()
            if record.HasField("retention"):
                await save()  # no change of a sealed file could be repeated
                await adopt(record.retention.retained)
                continue
            after = order_of(record.after)
            # The record that makes a file moves the place no further: it repeats until bytes follow.
            if after > start or (after == start and _makes_file(record)):
                if writer.needs_barrier(record):
                    await save()
                await files.follow(record)
                done = after
            if trio.current_time() > saved_s + RECEIPT_S:
                await save()


def finish(
    gateway: GrpcConnection,
    tree: Tree,
    path: bytes,
    receipt: Receipt,
    lock: RetentionLock | None = None,
    *,
    confirmed: bool = False,
) -> None:
    """Take the snapshot that keeps what was received."""
    request = snapshots_pb2.CreateSnapshotRequest(
        name=receipt.name, lock=lock, confirmed=confirmed, share=receipt.share
    )
    gateway.call(methods.SNAPSHOTS_CREATE_SNAPSHOT, request, timeout_s=REPLY_TIMEOUT_S)
    value = receipt.packed(is_taken=True)
    note = filesystem_pb2.SetXattrRequest(inode=tree.resolve(path).inode, name=OWN_XATTR, value=value)
    gateway.call(methods.FILESYSTEM_SET_XATTR, note)


class SnapshotReceiver:
    """Receives one stream. Blocks, and raises WormError."""

    def __init__(self, gateway: GrpcConnection, tree: Tree, source: BinaryIO, *, confirmed: bool) -> None:
        """Reads the stream's `head`, for `prepare`. `confirmed`: it may set locks in compliance mode."""
        self._gateway = gateway
        self._tree = tree
        self._confirmed = confirmed
        self._reader = StreamReader(source)
        self.head = self._reader.read().head
        retention.check_adoptable(gateway, self.head, confirmed=confirmed)

    def receive(
        self, target: Target, path: bytes, receipt: Receipt, read_so_far: Callable[[int], None]
    ) -> None:
        """Apply the stream to a prepared directory, and take the snapshot that keeps what was received.

        `read_so_far` gets the bytes read.
        """
        gateway = self._gateway
        try:
            real = self._tree.locate(path).path
            adopt = partial(retention.adopt, gateway, real, confirmed=self._confirmed)
            set_aside = partial(retention.set_aside, gateway, real)
            trio.run(write_all, target, real, self._reader, receipt, read_so_far, adopt, set_aside)
        except WormError as error:
            remedy = f"go on with `snapshot send --resume {receipt.token}`"
            raise type(error)(f"{error.message}; {remedy}") from error
        finish(
            gateway, self._tree, path, receipt, retention.lock_to_take(self.head), confirmed=self._confirmed
        )
