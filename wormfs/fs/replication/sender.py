"""Writes a snapshot, or what changed since an earlier one, as a stream."""

import os
import stat
import tempfile
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from contextlib import aclosing, closing, contextmanager
from functools import partial
from typing import IO, BinaryIO, NamedTuple

import trio

from wormfs.client.calls import Target
from wormfs.client.filesystem import FileSystem, open_filesystem
from wormfs.client.gateway import GrpcConnection
from wormfs.core.errors import NotDirectoryError, NotFoundError, WormError
from wormfs.core.model.inline_xattrs import INLINE_FIELDS
from wormfs.core.model.inode_flags import SEALED
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.core.objects.records import RECORD_XATTR, for_mirror
from wormfs.core.pacing import BatchLimit, batches
from wormfs.fs.replication.changes import changes_between
from wormfs.fs.replication.content_source import WHOLE_BYTES, ContentSource, RangesOf
from wormfs.fs.replication.retention import RetentionSpool
from wormfs.fs.replication.snapshot_file import ShortFile
from wormfs.fs.replication.stream import (
    OWN_XATTR,
    StreamWriter,
    order_of,
    place_in,
    spool_message,
    spooled,
)
from wormfs.rpc import methods
from wormfs.rpc.v1 import snapshots_pb2 as pb
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamChange, StreamHead, StreamPlace, StreamRecord, StreamXattr
from wormfs.system.scratch import Scratch

_AT_ONCE = BatchLimit(items=32, length_bytes=32 * WHOLE_BYTES)
"""So many short files are read at a time: each may need a seek of a disk."""
_FRAMING_BYTES = 32
_SCHEMA = """
CREATE TABLE bases (inode INTEGER PRIMARY KEY, path BLOB, shown INTEGER, stripe_size_bytes INTEGER);
CREATE TABLE first_names (inode INTEGER PRIMARY KEY, path BLOB);
"""


class _Base(NamedTuple):
    """A file in the old snapshot, of which the receiver has the bytes."""

    path: bytes = b""
    inode: int = 0


class SpooledChanges:
    """All that a stream is to say, but the content of files. It waits in temporary files."""

    def __init__(
        self, head: StreamHead, spool: IO[bytes], retention: RetentionSpool, scratch: Scratch
    ) -> None:
        self.head, self.spool, self.retention = head, spool, retention
        self._scratch = scratch
        self.count = 0

    def add(self, change: pb.PathChange) -> None:
        """The next change of the diff. Raises NotDirectoryError, ScratchError, OSError."""
        old = change.old
        if change.stays:
            self._scratch.run(
                "INSERT OR REPLACE INTO first_names VALUES (?, ?)", (change.new.inode, change.path)
            )
            return
        if not change.path and not stat.S_ISDIR(change.new.mode):
            raise NotDirectoryError(f"{os.fsdecode(self.head.path)} must be a directory in these snapshots")
        if stat.S_ISREG(old.mode) and old.size_bytes > (0 if self.head.for_mirror else WHOLE_BYTES):
            row = real_inode(old.inode), change.old_path or change.path, old.inode, old.stripe_size_bytes
            self._scratch.run("INSERT OR REPLACE INTO bases VALUES (?, ?, ?, ?)", row)
        spool_message(self.spool, change)
        self.count += 1

    def base_of(self, change: pb.PathChange) -> _Base:
        """The same file in the old snapshot. For a mirror else the one that it has replaced."""
        query = "SELECT path, shown FROM bases WHERE inode = ? AND stripe_size_bytes = ?"
        for each in (change.new, change.old) if self.head.for_mirror else (change.new,):
            if self.head.HasField("since") and each.inode:
                for found in self._scratch.run(query, (real_inode(each.inode), change.new.stripe_size_bytes)):
                    return _Base(*found)
        return _Base()

    def first_name(self, change: pb.PathChange) -> bytes:
        """Of a file with several names, one that the receiver has by then. Ask in the stream's order."""
        if change.new.nlink <= 1 or stat.S_ISDIR(change.new.mode):
            return change.path
        self._scratch.run("INSERT OR IGNORE INTO first_names VALUES (?, ?)", (change.new.inode, change.path))
        return bytes(
            self._scratch.run("SELECT path FROM first_names WHERE inode = ?", (change.new.inode,))[0][0]
        )


def snapshot_named(gateway: GrpcConnection, name: str, share: str = "") -> pb.Snapshot:
    """The snapshot that a share, or the root, shows under this name. Raises NotFoundError."""
    for owner in dict.fromkeys((share, "")):
        request = pb.ListSnapshotsRequest(share=owner, prefix=name)
        for snapshot in gateway.call(methods.SNAPSHOTS_LIST_SNAPSHOTS, request).snapshots:
            if snapshot.name == name:
                return snapshot
    option = f" --share {share}" if share else ""
    raise NotFoundError(f"there is no snapshot {name!r}: `wormfs snapshot list{option}` shows all")


def stream_head(
    gateway: GrpcConnection, path: bytes, name: str, since: str = "", token: str = "", share: str = ""
) -> StreamHead:
    """For `path` in the snapshot `name`. `token`: of a receive that was cut off. Raises WormError.

    `share`: as in DiffRequest.
    """
    head = StreamHead(path=path, snapshot=snapshot_named(gateway, name, share), share=share)
    if since:
        head.since.CopyFrom(snapshot_named(gateway, since, share))
    if token:
        head.start.CopyFrom(place_in(token, head.since.taken_ns, head.snapshot.taken_ns))
    return head


def diff_request(head: StreamHead, *, with_retention: bool) -> pb.DiffRequest:
    """Asks for the changes of a stream."""
    return pb.DiffRequest(
        old=head.since.name,
        new=head.snapshot.name,
        path=head.path,
        share=head.share,
        details=True,
        may_leave_out_xattrs=True,
        retention=with_retention,
        follow_moves=head.for_mirror,
        for_mirror=head.for_mirror,
    )


@contextmanager
def empty_spool(head: StreamHead) -> Iterator[SpooledChanges]:
    """For the changes of a stream. Raises ScratchError, OSError."""
    with (
        tempfile.TemporaryFile() as spool,
        tempfile.TemporaryFile() as locks,
        closing(Scratch(_SCHEMA)) as scratch,
    ):
        yield SpooledChanges(head, spool, RetentionSpool(head, locks), scratch)


@contextmanager
def spool_changes(
    gateway: GrpcConnection,
    head: StreamHead,
    compared: Callable[[int], None] = lambda _: None,
    *,
    with_retention: bool,
) -> Iterator[SpooledChanges]:
    """Compare the head's snapshots. `compared` gets the count of paths so far. Raises WormError."""
    if not with_retention:
        head.snapshot.ClearField("lock")
    with empty_spool(head) as found:
        request = diff_request(head, with_retention=with_retention)
        for change in changes_between(gateway, request, compared, found.retention.add):
            found.add(change)
        yield found


def for_stream(change: pb.PathChange, *, is_mirrored: bool) -> pb.PathChange:
    """A change without what means nothing in another cluster."""
    sent = pb.PathChange()
    sent.CopyFrom(change)
    del sent.xattrs[:]
    sent.xattrs.extend(each for each in change.xattrs if each.name != OWN_XATTR)
    for each in sent.xattrs if is_mirrored else ():
        if each.name == RECORD_XATTR and stat.S_ISREG(change.new.mode):
            each.value = for_mirror(each.value, change.new.change)
    for side in ("old", "new"):
        if sent.HasField(side):
            getattr(sent, side).inode = 0
    return sent


class _Item(NamedTuple):
    """A change, and where its records begin."""

    change: pb.PathChange
    place: StreamPlace
    first_name: bytes

    @property
    def is_short(self) -> bool:
        return self.change.new.size_bytes <= WHOLE_BYTES and not self.change.xattrs_left_out


class StreamSource:
    """Makes the records of a stream. Raises WormError, OSError."""

    def __init__(
        self,
        filesystem: FileSystem,
        changes: SpooledChanges,
        ranges_of: RangesOf,
        short_file: ShortFile | None = None,
    ) -> None:
        self._fs = filesystem
        self._changes = changes
        self._is_mirrored = changes.head.for_mirror
        self._content = ContentSource(filesystem, ranges_of, short_file, is_mirrored=self._is_mirrored)

    async def send(self, write: Callable[[list[StreamRecord]], Awaitable[None]]) -> None:
        """Give all records from the head's `start` on to `write`, some at a time."""
        waiting, waiting_bytes = [StreamRecord(head=self._changes.head)], 0

        async def add(record: StreamRecord) -> None:
            nonlocal waiting, waiting_bytes
            waiting.append(record)
            waiting_bytes += _length_of(record)
            if record.end or waiting_bytes >= WHOLE_BYTES:
                await write(waiting)
                waiting, waiting_bytes = [], 0

        for batch in batches(self._items(), lambda each: each.change.ByteSize(), _AT_ONCE):
            ready = await self._read_short(batch)
            for item in batch:
                if item.is_short:
                    for record in ready.pop(item.place.change):
                        await add(record)
                    continue
                async with aclosing(self._records(item)) as records:
                    async for record in records:
                        await add(record)
        for record in self._changes.retention.records():
            await add(record)
        await add(StreamRecord(end=True))

    def _items(self) -> Iterator[_Item]:
        start = self._changes.head.start
        for number, change in enumerate(map(pb.PathChange.FromString, spooled(self._changes.spool))):
            first_name = self._changes.first_name(change)
            if number >= start.change:
                yield _Item(
                    change, start if number == start.change else StreamPlace(change=number), first_name
                )

    async def _read_short(self, batch: list[_Item]) -> dict[int, list[StreamRecord]]:
        ready: dict[int, list[StreamRecord]] = {}
        failures: list[WormError] = []

        async def read(item: _Item) -> None:
            try:
                ready[item.place.change] = [each async for each in self._records(item)]
            except WormError as error:
                failures.append(error)

        async with trio.open_nursery() as nursery:
            for item in batch:
                if item.is_short and item.change.new.size_bytes:
                    nursery.start_soon(read, item)
                elif item.is_short:
                    await read(item)
        if failures:
            raise failures[0]
        return ready

    async def _records(self, item: _Item) -> AsyncGenerator[StreamRecord]:
        change, place, first_name = item
        sent, after = for_stream(change, is_mirrored=self._is_mirrored), StreamPlace(change=place.change + 1)
        is_dir = stat.S_ISDIR(change.new.mode or change.old.mode)
        if not change.HasField("new"):
            if change.leaves or change.moved or not is_dir:  # a directory goes after its entries
                yield StreamRecord(after=after, begin=StreamChange(change=sent))
        elif first_name != change.path:
            yield StreamRecord(after=after, begin=StreamChange(change=sent, link=first_name))
        elif is_dir and not change.leaves:
            yield StreamRecord(after=after, begin=StreamChange(change=sent))
        else:
            base = self._changes.base_of(change) if stat.S_ISREG(change.new.mode) else _Base()
            if not is_dir and not place.offset_bytes:
                in_place = self._is_mirrored and _stays_in_place(change, base)
                yield StreamRecord(
                    after=place, begin=StreamChange(change=sent, base=base.path, in_place=in_place)
                )
            if stat.S_ISREG(change.new.mode) and change.new.size_bytes:
                async with aclosing(self._content.records(change, place, base.inode)) as records:
                    async for record in records:
                        yield record
            if change.xattrs_left_out:
                async with aclosing(self._finish_in_pieces(change, sent, place)) as records:
                    async for record in records:
                        yield record
            else:
                yield StreamRecord(after=after, finish=sent)

    async def _finish_in_pieces(
        self, change: pb.PathChange, sent: pb.PathChange, place: StreamPlace
    ) -> AsyncGenerator[StreamRecord]:
        """For an inode with more extended attributes than a record holds. Each record has its own place."""
        inode, end_bytes = change.new.inode, change.new.size_bytes
        names = [name for name in await self._fs.listxattrs(inode) if name not in (OWN_XATTR, *INLINE_FIELDS)]
        places = [StreamPlace(change=place.change, offset_bytes=end_bytes + 1 + n) for n in range(len(names))]
        places.append(StreamPlace(change=place.change + 1))
        yield StreamRecord(after=places[0], finish=sent)
        for name, after in zip(names, places[1:], strict=True):
            if order_of(after) > order_of(place):
                xattr = pb.Xattr(name=name, value=await self._fs.getxattr(inode, name))
                yield StreamRecord(after=after, xattr=StreamXattr(path=change.path, xattr=xattr))


def _length_of(record: StreamRecord) -> int:
    """Roughly. ByteSize would serialize a record, and so copy its data."""
    if record.HasField("content") and not record.content.zero_bytes:
        data_bytes = record.after.offset_bytes - record.content.offset_bytes
        return _FRAMING_BYTES + len(record.content.path) + data_bytes
    return record.ByteSize()


def _stays_in_place(change: pb.PathChange, base: _Base) -> bool:
    """Whether the receiver can write into the file that it has. One with several names is made anew."""
    old, new = change.old, change.new
    is_same = stat.S_ISREG(new.mode) and real_inode(old.inode) == real_inode(new.inode)
    is_compared = bool(base.inode) or not old.size_bytes
    return is_same and is_compared and old.nlink == new.nlink == 1 and not old.flags & SEALED


class SnapshotSender:
    """Writes the stream to `output`. `advance` gets the length of each piece."""

    def __init__(
        self,
        gateway: GrpcConnection,
        changes: SpooledChanges,
        output: BinaryIO,
        advance: Callable[[int], None] = lambda _: None,
    ) -> None:
        self._gateway = gateway
        self._changes = changes
        self._advance = advance
        self._writer = StreamWriter(output)

    async def run(self, target: Target) -> None:
        """Write all of it, from the head's `start` on. Raises WormError, OSError."""
        ask = partial(self._gateway.call, methods.SNAPSHOTS_DIFF_FILE)
        async with open_filesystem(target.addresses, label="snapshot send") as filesystem:
            await StreamSource(filesystem, self._changes, partial(trio.to_thread.run_sync, ask)).send(
                self._write
            )

    async def _write(self, records: list[StreamRecord]) -> None:
        """In a thread: the session must go on while the receiver is slow."""
        await trio.to_thread.run_sync(self._writer.write, records)
        self._advance(sum([each.ByteSize() for each in records]))
