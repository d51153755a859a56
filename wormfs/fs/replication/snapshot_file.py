"""Reads files of snapshots for a stream."""

import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, suppress

from wormfs.client.filesystem import FileSystem, Handle
from wormfs.core.errors import DataLossError
from wormfs.core.model.records import Span
from wormfs.fs.reading import read_fully

ShortFile = Callable[[int], Awaitable[bytes | None]]
"""Gives all bytes of an inode more cheaply than an open would. None: it must be opened."""


class SnapshotFile:
    """A file in a snapshot. It is opened at the first read: often only its attributes have changed.

    Reads raise WormError. Beyond the end of the file they give zeros, or nothing.
    """

    def __init__(
        self, filesystem: FileSystem, stack: AsyncExitStack, inode: int, short_file: ShortFile | None
    ) -> None:
        """`stack` closes it."""
        self._fs = filesystem
        self._stack = stack
        self._inode = inode
        self._short_file = short_file
        self._source: bytes | Handle | None = None

    async def _open(self) -> bytes | Handle:
        if self._source is None and self._short_file is not None:
            self._source = await self._short_file(self._inode)
        if self._source is None:
            self._source = await self._fs.open(self._inode, os.O_RDONLY)
            self._stack.push_async_callback(self._fs.release, self._source)
        return self._source

    async def read(self, span: Span, end_bytes: int) -> bytes:
        """The next part of a range that is read in order, up to `end_bytes`."""
        source = await self._open()
        if isinstance(source, bytes):
            return source[span.offset_bytes : span.end_bytes]
        source.pattern.expect(span.offset_bytes, end_bytes)
        return await read_fully(self._fs, source, *span)

    async def read_scattered(self, spans: Sequence[Span]) -> list[bytes]:
        """Short ranges, in order. Those that were written together are fetched together."""
        if not spans:
            return []
        source = await self._open()
        if isinstance(source, bytes):
            return [source[each.offset_bytes : each.end_bytes] for each in spans]
        state = source.state
        await self._fs.maps.ensure(state, spans[0].offset_bytes // state.stripe_size_bytes)
        with suppress(DataLossError):  # an ordinary read follows repairs, and waits for disks
            if (found := await self._fs.reader.segments.read_scattered(state, spans)) is not None:
                return found
        return [await read_fully(self._fs, source, *each) for each in spans]
