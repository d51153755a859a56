"""An open file of the library."""

from __future__ import annotations  # else inspect.signature fails on the names for type checkers

import errno
import io
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Self

import trio

from wormfs.core.errors import WormError
from wormfs.core.limits import FILE_SIZE_MAX_BYTES
from wormfs.fs.backend import CLEANUP_S, Backend, Handle
from wormfs.fs.entries import stat_of
from wormfs.fs.errors import os_error
from wormfs.fs.ownership import Owner, owned
from wormfs.fs.replacing import NewFile

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer

READ_STEP_BYTES = 4 << 20
"""Long reads go in aligned steps. With the default policy each is one stripe, which needs no extra copy."""
QuickRead = Callable[[Handle, int, int], bytes | memoryview | None]
"""Reads a range without a task switch, or returns None. It may block the event loop for milliseconds."""
WRITE_STEP_BYTES = 1 << 20
"""Long writes go in steps. An append of up to this length is atomic."""


@contextmanager
def os_errors(path: str | None, other: str | None = None, *, prefers_own: bool = False) -> Iterator[None]:
    """Raise the errors of a block as OSError.

    `prefers_own`: an error that names a file in a tree keeps it.
    """
    try:
        yield
    except WormError as error:
        if prefers_own and error.path is not None:
            path, other = os.fsdecode(error.path), None
        raise os_error(error, path, other) from error


@owned
class AsyncFile:
    """A binary file. Tasks may share `pread` and `pwrite`; the other methods are for one task at a time.

    Written data is visible to every client at once, is committed by `flush` or `aclose`, and is durable
    after `fsync`.
    """

    def __init__(
        self,
        owner: Owner,
        backend: Backend,
        handle: Handle,
        inode: int,
        name: str,
        flags: int,
        closed: Callable[[AsyncFile], None],
    ) -> None:
        self.owner = owner
        self._backend = backend
        self._handle = handle
        self._on_closed = closed
        self.quick_read: QuickRead | None = None
        self.inode = inode
        self.name = name
        self.flags = flags
        self.position = 0
        self.closed = False
        self.owns_handle = True
        self._writes = self._flushed_writes = 0

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    def readable(self) -> bool:
        """Whether the file was opened for reading."""
        return self.flags & os.O_ACCMODE != os.O_WRONLY

    def writable(self) -> bool:
        """Whether the file was opened for writing."""
        return self.flags & os.O_ACCMODE != os.O_RDONLY

    def _check(self, is_allowed: bool = True, offset: int = 0) -> None:
        if self.closed:
            raise ValueError("I/O operation on closed file")
        if not is_allowed:
            raise io.UnsupportedOperation(
                f"{self.name} is not open for {'writing' if self.readable() else 'reading'}"
            )
        if not 0 <= offset <= FILE_SIZE_MAX_BYTES:
            raise OSError(errno.EINVAL, f"an offset is between 0 and {FILE_SIZE_MAX_BYTES}", self.name)

    async def _read_steps(
        self, offset: int, size: int, take: Callable[[bytes | bytearray | memoryview], object]
    ) -> int:
        """Pass each part of a range to `take`, which must copy it. Returns the number of bytes."""
        self._check(self.readable(), offset)
        at, end = offset, offset + size
        with os_errors(self.name):
            while length := min(end - at, READ_STEP_BYTES - at % READ_STEP_BYTES):
                quick = None if self.quick_read is None else self.quick_read(self._handle, at, length)
                data = await self._backend.read(self._handle, at, length) if quick is None else quick
                take(data)
                at += len(data)
                if len(data) < length:
                    break
        return at - offset

    async def pread(self, size: int, offset: int) -> bytes:
        """Up to `size` bytes from an offset, and fewer only at the end. A negative size reads to the end."""
        read = io.BytesIO()
        await self._read_steps(offset, FILE_SIZE_MAX_BYTES if size < 0 else size, read.write)
        return read.getvalue()

    async def read(self, size: int = -1) -> bytes:
        """As `pread`, from the current position."""
        data = await self.pread(size, self.position)
        self.position += len(data)
        return data

    async def readinto(self, buffer: WriteableBuffer) -> int:
        """Fill a buffer from the current position. Returns the number of bytes; fewer only at the end."""
        filled = 0
        with memoryview(buffer) as whole, whole.cast("B") as view:

            def take(data: bytes | bytearray | memoryview) -> None:
                nonlocal filled
                view[filled : filled + len(data)] = data
                filled += len(data)

            self.position += await self._read_steps(self.position, len(view), take)
        return filled

    async def pwrite(self, data: ReadableBuffer, offset: int) -> int:
        """Write all bytes at an offset, or at the end in append mode. Returns their number."""
        self._check(self.writable(), offset)
        with memoryview(data) as whole, whole.cast("B") as view, os_errors(self.name):
            for start in range(0, len(view), WRITE_STEP_BYTES):
                step = view[start : start + WRITE_STEP_BYTES].tobytes()
                await self._backend.write(self._handle, offset + start, step)
                self._writes += 1
            return len(view)

    async def write(self, data: ReadableBuffer) -> int:
        """As `pwrite`, at the current position."""
        count = await self.pwrite(data, self.position)
        self.position = (await self.stat()).st_size if self.flags & os.O_APPEND else self.position + count
        return count

    def tell(self) -> int:
        """The current position."""
        self._check()
        return self.position

    def move(self, offset: int) -> int:
        """Set the position, and return it."""
        self._check(offset=offset)
        self.position = offset
        return offset

    async def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        """As lseek(2), also with SEEK_DATA and SEEK_HOLE."""
        if whence in (os.SEEK_SET, os.SEEK_CUR):
            return self.move(offset + (self.position if whence == os.SEEK_CUR else 0))
        if whence == os.SEEK_END:
            return self.move((await self.stat()).st_size + offset)
        if whence not in (os.SEEK_DATA, os.SEEK_HOLE):
            raise ValueError(f"invalid whence ({whence})")
        self._check(offset=offset)
        with os_errors(self.name):
            return self.move(await self._backend.seek(self._handle, offset, hole=whence == os.SEEK_HOLE))

    async def stat(self) -> os.stat_result:
        """As os.fstat."""
        self._check()
        with os_errors(self.name):
            return stat_of((await self._backend.getattr(self.inode)).attributes)

    async def truncate(self, size: int | None = None) -> int:
        """Cut or extend the file, by default to the current position. Returns the new size."""
        size = self.position if size is None else size
        self._check(self.writable(), size)
        with os_errors(self.name):
            await self._backend.setattr(self.inode, size_bytes=size)
        return size

    @property
    def needs_flush(self) -> bool:
        """Whether the file is open, and was written since the last `flush`."""
        return self._writes != self._flushed_writes and not self.closed

    async def flush(self) -> None:
        """Commit what was written: it outlasts a pause or the end of this process."""
        self._check()
        writes = self._writes
        with os_errors(self.name):
            await self._backend.flush(self._handle)
        self._flushed_writes = writes

    async def fsync(self) -> None:
        """Return when all written data is durable."""
        self._check()
        with os_errors(self.name):
            await self._backend.fsync(self._handle)

    async def aclose(self) -> None:
        """Commit what was written, and close the file. It is closed even if this raises or is cancelled."""
        if self.closed:
            return
        self.forget()
        with os_errors(self.name):
            try:
                if self.writable():
                    await self._backend.flush(self._handle)
            finally:
                if self.owns_handle:
                    with trio.move_on_after(CLEANUP_S, shield=True):
                        await self._backend.release(self._handle)

    def forget(self) -> None:
        """Count as closed from now on. The caller releases the handle."""
        self.closed = True
        self._on_closed(self)


@owned
class Replacement:
    """New content without a name. Call `commit` if it is complete, and `aclose` in any case."""

    def __init__(self, new: NewFile, file: AsyncFile) -> None:
        self.owner, self.new, self.file = file.owner, new, file
        file.owns_handle = False  # the program may close the file before the commit

    async def commit(self) -> None:
        """Make the content durable, and give it its name."""
        await self.file.aclose()
        with os_errors(self.file.name):
            await self.new.publish()
            await self.new.backend.sync()

    async def aclose(self) -> None:
        """Drop the content, unless it has its name now. Errors are ignored: another one says more."""
        self.file.forget()
        await self.new.aclose()
