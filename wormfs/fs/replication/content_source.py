"""Makes the content records of a stream: the bytes in which a file differs from its base."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator
from contextlib import AsyncExitStack, aclosing
from itertools import groupby
from typing import NamedTuple

from wormfs.client.filesystem import FileSystem
from wormfs.core.errors import DataLossError
from wormfs.core.model.records import Span
from wormfs.core.pacing import BatchLimit, batches
from wormfs.fs.replication.base_file import BLOCK_BYTES, BaseFile, Runs
from wormfs.fs.replication.snapshot_file import ShortFile, SnapshotFile
from wormfs.fs.replication.stream import DATA_BYTES
from wormfs.rpc.v1 import snapshots_pb2 as pb
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamPlace, StreamRecord

WHOLE_BYTES = 128 << 10
"""Shorter files are sent whole: that costs less than the question what changed in them."""
_MIRRORED_BYTES = 1 << 20
"""A mirror's records are shorter, so that its bandwidth limit holds from second to second."""
_ZEROS = bytes(64 << 10)
"""So many zeros over old bytes are sent as a hole. To punch one takes as long as they need at 100 Mbit/s."""
_SCATTERED_BYTES = 1 << 20
"""Shorter ranges of a file are read together. For a longer one its whole stripes are fetched."""
_SCATTERED = BatchLimit(items=1024, length_bytes=4 << 20)
RangesOf = Callable[[pb.DiffFileRequest], Awaitable[pb.DiffFileReply]]


class _Piece(NamedTuple):
    """Bytes of a file that are read in one step."""

    span: Span
    is_written: bool  # as in ByteRange
    read_until_bytes: int = 0  # the end of the long range that it is a part of


class ContentSource:
    """For the files of one stream. Raises WormError."""

    def __init__(
        self, filesystem: FileSystem, ranges_of: RangesOf, short_file: ShortFile | None, *, is_mirrored: bool
    ) -> None:
        self._fs = filesystem
        self._ranges_of = ranges_of
        self._short_file = short_file
        self._is_mirrored = is_mirrored

    async def records(
        self, change: pb.PathChange, place: StreamPlace, base: int
    ) -> AsyncGenerator[StreamRecord]:
        """From `place` on. `base`: the inode whose bytes the receiver has; 0 if there is none."""
        async with AsyncExitStack() as stack:
            new = SnapshotFile(self._fs, stack, change.new.inode, self._short_file)
            old = BaseFile(SnapshotFile(self._fs, stack, base, self._short_file))
            steps = await stack.enter_async_context(aclosing(self._steps(change, place.offset_bytes, base)))
            async for pieces in steps:
                found = await _read_all(new, change.path, pieces)
                compared = await _compare(old, pieces, found) if base and self._is_mirrored else {}
                for span, data in found.items():
                    runs = compared.get(span, [(0, len(data))])
                    for start, end in _split_at_zeros(data, span.offset_bytes, runs) if base else runs:
                        yield _content_record(change.path, place, span.offset_bytes + start, data[start:end])

    async def _steps(
        self, change: pb.PathChange, start_bytes: int, base: int
    ) -> AsyncGenerator[list[_Piece]]:
        """What may differ from the base: some short ranges at a time, or one part of a long range."""
        request = pb.DiffFileRequest(old_inode=base, new_inode=change.new.inode, offset_bytes=start_bytes)
        size_bytes, step_bytes = change.new.size_bytes, _MIRRORED_BYTES if self._is_mirrored else DATA_BYTES
        # A mirror compares the bytes, so for a short file the question only pays if they may be the same.
        has_new_mtime = self._is_mirrored and change.old.mtime_ns != change.new.mtime_ns
        while True:
            page = pb.DiffFileReply(ranges=[pb.ByteRange(length_bytes=size_bytes)])
            if (base and not has_new_mtime) or size_bytes > WHOLE_BYTES:
                page = await self._ranges_of(request)
            pieces = _pieces(page, start_bytes, step_bytes, min(size_bytes, _SCATTERED_BYTES))
            for is_long, alike in groupby(pieces, lambda each: each.read_until_bytes > 0):
                limit = _SCATTERED._replace(items=1) if is_long else _SCATTERED
                for batch in batches(alike, lambda each: each.span.length_bytes, limit):
                    yield batch
            if not page.next_bytes:
                return
            request.offset_bytes = page.next_bytes


def _pieces(page: pb.DiffFileReply, start_bytes: int, step_bytes: int, long_bytes: int) -> Iterator[_Piece]:
    for each in page.ranges:
        end = each.offset_bytes + each.length_bytes
        until = end if each.length_bytes >= long_bytes else 0
        for offset in range(max(each.offset_bytes, start_bytes), end, step_bytes):
            yield _Piece(Span(offset, min(step_bytes, end - offset)), each.is_written, until)


async def _compare(old: BaseFile, pieces: list[_Piece], found: dict[Span, bytes]) -> dict[Span, Runs]:
    """The result lacks the pieces that are sent whole."""
    span, is_written, until_bytes = pieces[0]
    if until_bytes and not is_written:
        return {span: await old.compare_next(span, found[span], until_bytes)}
    return await old.compare_scattered(
        {each.span: found[each.span] for each in pieces if not each.is_written}
    )


async def _read(file: SnapshotFile, pieces: list[_Piece]) -> dict[Span, bytes]:
    spans = [each.span for each in pieces]
    if pieces[0].read_until_bytes:
        return {spans[0]: await file.read(spans[0], pieces[0].read_until_bytes)}
    return dict(zip(spans, await file.read_scattered(spans), strict=True))


async def _read_all(file: SnapshotFile, path: bytes, pieces: list[_Piece]) -> dict[Span, bytes]:
    try:
        found = await _read(file, pieces)
    except DataLossError as error:
        raise type(error)(f"{path.decode(errors='replace')}: {error.message}") from error
    for span, data in found.items():
        if len(data) < span.length_bytes:
            raise DataLossError(
                f"{path.decode(errors='replace')}: no bytes at {span.offset_bytes + len(data)}"
            )
    return found


def _content_record(path: bytes, place: StreamPlace, offset_bytes: int, data: bytes) -> StreamRecord:
    record = StreamRecord()
    after, content = record.after, record.content
    after.change, after.offset_bytes = place.change, offset_bytes + len(data)
    content.path, content.offset_bytes = path, offset_bytes
    if data == bytes(len(data)):
        content.zero_bytes = len(data)
    else:
        content.data = data
    return record


def _split_at_zeros(
    data: bytes, offset_bytes: int, runs: Iterable[tuple[int, int]]
) -> Iterator[tuple[int, int]]:
    """The same bytes, with the whole blocks of each long sequence of zeros as a run of their own."""
    block = _ZEROS[:BLOCK_BYTES]
    for first, end in runs:
        start = first
        # The search is slow, and most runs have no zeros. Any long sequence covers one of these blocks.
        has_zeros = any(data.startswith(block, at, end) for at in range(first, end, len(_ZEROS) // 2))
        while has_zeros and (hole := data.find(_ZEROS, start, end)) >= 0:
            hole += -(offset_bytes + hole) % BLOCK_BYTES
            if start < hole:
                yield start, hole
            start = hole
            while data.startswith(block, start, end):
                start += BLOCK_BYTES
            yield hole, start
        if start < end:
            yield start, end
