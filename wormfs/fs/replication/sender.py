"""Writes a snapshot, or what changed since an earlier one, as a stream."""

import os
import stat
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import IO, BinaryIO

import trio

from wormfs.client.calls import Target
from wormfs.client.filesystem import FileSystem, Handle, open_filesystem
from wormfs.client.gateway import GrpcConnection
from wormfs.core.errors import DataLossError, NotDirectoryError, NotFoundError
from wormfs.core.model.inline_xattrs import INLINE_FIELDS
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.fs.replication.changes import changes_between
from wormfs.fs.replication.retention import RetentionSpool
from wormfs.fs.replication.stream import (
    DATA_BYTES,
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

WHOLE_BYTES = 128 << 10
"""Shorter files are sent whole: that costs less than the question what changed in them."""


@dataclass(slots=True)
class SpooledChanges:
    """All that a stream is to say, but the content of files. The changes wait in a temporary file."""

    head: StreamHead
    spool: IO[bytes]
    retention: RetentionSpool | None = None
    bases: dict[int, tuple[bytes, int]] = field(default_factory=dict)
    """By real inode, the path and the inode of each long file that changed or moved, in the old snapshot."""
    first_names: dict[int, bytes] = field(default_factory=dict)
    """By inode, of files with several names: one that the receiver has."""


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


@contextmanager
def spool_changes(
    gateway: GrpcConnection,
    head: StreamHead,
    compared: Callable[[int], None] = lambda _: None,
    *,
    with_retention: bool,
) -> Iterator[SpooledChanges]:
    """Compare the head's snapshots. `compared` gets the count of paths so far. Raises WormError."""
    request = pb.DiffRequest(
        old=head.since.name, new=head.snapshot.name, path=head.path, details=True, may_leave_out_xattrs=True
    )
    request.share, request.retention = head.share, with_retention
    if not with_retention:
        head.snapshot.ClearField("lock")
    with tempfile.TemporaryFile() as spool, tempfile.TemporaryFile() as locks:
        retention = RetentionSpool(head, locks)
        found = SpooledChanges(head, spool, retention)
        for change in changes_between(gateway, request, compared, retention.add):
            if change.stays:
                found.first_names[change.new.inode] = change.path
                continue
            if not change.path and not stat.S_ISDIR(change.new.mode):
                raise NotDirectoryError(f"{os.fsdecode(head.path)} must be a directory in these snapshots")
            if stat.S_ISREG(change.old.mode) and change.old.size_bytes > WHOLE_BYTES:
                found.bases[real_inode(change.old.inode)] = change.path, change.old.inode
            spool_message(spool, change)
        yield found


def _for_stream(change: pb.PathChange) -> pb.PathChange:
    sent = pb.PathChange()
    sent.CopyFrom(change)
    del sent.xattrs[:]
    sent.xattrs.extend(each for each in change.xattrs if each.name != OWN_XATTR)
    for side in ("old", "new"):
        if sent.HasField(side):
            getattr(sent, side).inode = 0
    return sent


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
        self._waiting = [StreamRecord(head=changes.head)]
        self._waiting_bytes = 0

    async def run(self, target: Target) -> None:
        """Write all of it, from the head's `start` on. Raises WormError, OSError."""
        changes, start = self._changes, self._changes.head.start
        async with open_filesystem(target.addresses, label="snapshot send") as filesystem:
            for number, change in enumerate(map(pb.PathChange.FromString, spooled(changes.spool))):
                first_name = change.path
                if change.new.nlink > 1 and not stat.S_ISDIR(change.new.mode):
                    first_name = changes.first_names.setdefault(change.new.inode, change.path)
                if number >= start.change:
                    place = start if number == start.change else StreamPlace(change=number)
                    await self._send_change(filesystem, change, place, first_name)
            for record in changes.retention.records() if changes.retention else ():
                await self._add(record)
            await self._add(StreamRecord(end=True), flush=True)

    async def _add(self, record: StreamRecord, *, flush: bool = False) -> None:
        """Write in a thread: the session must go on while the receiver is slow."""
        self._waiting.append(record)
        self._waiting_bytes += record.ByteSize()
        if flush or self._waiting_bytes >= WHOLE_BYTES:
            await trio.to_thread.run_sync(self._writer.write, self._waiting)
            self._advance(self._waiting_bytes)
            self._waiting, self._waiting_bytes = [], 0

    async def _send_change(
        self, filesystem: FileSystem, change: pb.PathChange, place: StreamPlace, first_name: bytes
    ) -> None:
        sent, after = _for_stream(change), StreamPlace(change=place.change + 1)
        is_dir = stat.S_ISDIR(change.new.mode or change.old.mode)
        if not change.HasField("new"):
            if change.leaves or not is_dir:  # a directory goes after its entries
                await self._add(StreamRecord(after=after, begin=StreamChange(change=sent)))
        elif first_name != change.path:
            await self._add(StreamRecord(after=after, begin=StreamChange(change=sent, link=first_name)))
        elif is_dir and not change.leaves:
            await self._add(StreamRecord(after=after, begin=StreamChange(change=sent)))
        else:
            base_path, base = self._changes.bases.get(real_inode(change.new.inode), (b"", 0))
            if not is_dir and not place.offset_bytes:
                await self._add(StreamRecord(after=place, begin=StreamChange(change=sent, base=base_path)))
            if stat.S_ISREG(change.new.mode) and change.new.size_bytes:
                handle = await filesystem.open(change.new.inode, os.O_RDONLY)
                try:
                    await self._send_content(filesystem, handle, change, place, base)
                finally:
                    await filesystem.release(handle)
            if change.xattrs_left_out:
                await self._finish_in_pieces(filesystem, change, place)
            else:
                await self._add(StreamRecord(after=after, finish=sent))

    async def _finish_in_pieces(
        self, filesystem: FileSystem, change: pb.PathChange, place: StreamPlace
    ) -> None:
        """For an inode with more extended attributes than a record holds. Each record has its own place."""
        inode, end_bytes = change.new.inode, change.new.size_bytes
        names = [
            name for name in await filesystem.listxattrs(inode) if name not in (OWN_XATTR, *INLINE_FIELDS)
        ]
        places = [StreamPlace(change=place.change, offset_bytes=end_bytes + 1 + n) for n in range(len(names))]
        places.append(StreamPlace(change=place.change + 1))
        await self._add(StreamRecord(after=places[0], finish=_for_stream(change)))
        for name, after in zip(names, places[1:], strict=True):
            if order_of(after) > order_of(place):
                xattr = pb.Xattr(name=name, value=await filesystem.getxattr(inode, name))
                await self._add(StreamRecord(after=after, xattr=StreamXattr(path=change.path, xattr=xattr)))

    async def _send_content(
        self, filesystem: FileSystem, handle: Handle, change: pb.PathChange, place: StreamPlace, base: int
    ) -> None:
        request = pb.DiffFileRequest(old_inode=base, new_inode=handle.inode, offset_bytes=place.offset_bytes)
        while True:
            page = pb.DiffFileReply(ranges=[pb.ByteRange(length_bytes=change.new.size_bytes)])
            if base or change.new.size_bytes > WHOLE_BYTES:
                ask = partial(self._gateway.call, methods.SNAPSHOTS_DIFF_FILE, request)
                page = await trio.to_thread.run_sync(ask)
            for each in page.ranges:
                offset, end = (
                    max(each.offset_bytes, place.offset_bytes),
                    each.offset_bytes + each.length_bytes,
                )
                while offset < end:
                    data = bytes(await filesystem.read(handle, offset, min(end - offset, DATA_BYTES)))
                    if not data:
                        raise DataLossError(f"{os.fsdecode(change.path)}: no bytes at {offset}")
                    record = StreamRecord(
                        after=StreamPlace(change=place.change, offset_bytes=offset + len(data))
                    )
                    record.content.path, record.content.offset_bytes = change.path, offset
                    if data == bytes(len(data)):
                        record.content.zero_bytes = len(data)
                    else:
                        record.content.data = data
                    await self._add(record)
                    offset += len(data)
            if not page.next_bytes:
                return
            request.offset_bytes = page.next_bytes
