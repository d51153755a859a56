"""The library's open files as objects of Python's `io` module."""

from __future__ import annotations  # else inspect.signature fails on the names for type checkers

import errno
import gc
import io
import os
import threading
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, SupportsIndex, TypeVar

import trio

from wormfs.fs.async_file import AsyncFile, os_errors
from wormfs.fs.async_filesystem import AsyncFileSystem
from wormfs.fs.event_loop import EventLoopThread

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer

T = TypeVar("T")
Loop = EventLoopThread[AsyncFileSystem]
BUFFER_BYTES = 64 << 10
_SET_BY_FSSPEC = ("path", "fs", "size")


@dataclass(frozen=True, slots=True)
class PickledFile:
    """An unpickled file, which is opened at its first use: an error while unpickling ends a pool's worker."""

    name: str
    inode: int
    position: int
    flags: int = os.O_RDONLY

    async def open(self, filesystem: AsyncFileSystem) -> AsyncFile:
        """Open the path. Raises OSError, with ESTALE if it leads to another file now."""
        file = await filesystem.open(self.name)
        if file.inode != self.inode:
            await file.aclose()
            raise OSError(errno.ESTALE, "it was replaced since it was pickled: open it again", self.name)
        return file


def _reduced(outer: Any, raw: RawFile) -> tuple[Any, ...]:
    """How to pickle a file, which is `raw` or a layer above it."""
    if raw.reopen is None or raw.writable():
        raise TypeError(f"cannot pickle {raw.name}, which is open for writing: pass its path")
    state = {name: value for name, value in vars(outer).items() if name in _SET_BY_FSSPEC}
    return raw.reopen, (outer.tell(),), state


class RawFile(io.RawIOBase):
    """An unbuffered binary file. Safe in threads.

    After a fork or a pickle the other process may go on reading, but not writing.
    """

    def __init__(self, file: AsyncFile | PickledFile, current_loop: Callable[[], Loop], mode: str) -> None:
        """`current_loop` gives the connection of the calling process."""
        self._file, self._pid = file, 0
        if isinstance(file, AsyncFile):
            self._loop, self._pid = current_loop(), os.getpid()
        self._current_loop = current_loop
        self.reopen: Callable[[int], object] | None = None
        """Makes the same file at a position, in any process."""
        self._position_lock = threading.Lock()
        self._opening: dict[int, threading.Lock] = {}  # by process
        self._last_call: object = None  # of those that use the position
        self._unreported = b""  # appended by a call that then raised
        self._committers: list[int] = []  # threads within `committing`
        self.name, self.mode = file.name, mode
        self.outermost = id(self)
        """The object that the program has. Only its finalizer closes the file, or buffers would be lost."""

    def __reduce_ex__(self, _: SupportsIndex) -> tuple[Any, ...]:
        return _reduced(self, self)

    def __repr__(self) -> str:
        return f"<wormfs.RawFile name={self.name!r} mode={self.mode!r}>"

    @property
    def _here(self) -> AsyncFile | None:
        """The file, if this process has opened it."""
        file = self._file
        return file if isinstance(file, AsyncFile) and self._pid == os.getpid() else None

    def _own_file(self) -> AsyncFile:
        """The open file of this process."""
        if self.closed:
            raise ValueError("I/O operation on closed file")
        return self._here or self._open_here()

    def check_own_writer(self) -> None:
        """Raise EBADF in a child. Buffers ask before they take bytes, which the child could never write."""
        if self._pid != os.getpid() and self.writable():
            raise OSError(errno.EBADF, "the parent process has it open for writing: open it again", self.name)

    def _open_here(self) -> AsyncFile:
        self.check_own_writer()
        with self._opening.setdefault(os.getpid(), threading.Lock()):
            if (file := self._here) is not None:  # another thread was first
                return file
            old, loop = self._file, self._current_loop()
            with os_errors(old.name):
                if isinstance(old, PickledFile):
                    file = loop.call(old.open, loop.value)
                else:
                    file = loop.call(loop.value.open_inode, old.inode, old.name, old.flags)
            file.position = old.position
            self._file, self._loop, self._position_lock = file, loop, threading.Lock()
            self._pid = os.getpid()
            return file

    def _call(self, method: Callable[..., Awaitable[T]], *arguments: Any) -> T:
        file = self._own_file()
        with os_errors(self.name):
            return self._loop.call(method, file, *arguments)

    def _call_at_position(self, method: Callable[..., Awaitable[T]], *arguments: Any) -> T:
        """A call that raises leaves the position as it was, even if it was done when Ctrl-C came.

        The buffers of `io` rely on that: they write the same bytes again.
        """
        file, this_call = self._own_file(), object()
        try:
            with self._position_lock:
                position, self._last_call = file.position, this_call
                return self._call(method, *arguments)
        except BaseException:
            if self._last_call is this_call:
                file.position = position
            raise

    def readable(self) -> bool:
        return self._file.flags & os.O_ACCMODE != os.O_WRONLY

    def writable(self) -> bool:
        return self._file.flags & os.O_ACCMODE != os.O_RDONLY

    def seekable(self) -> bool:
        return True

    def read(self, size: int | None = -1) -> bytes:
        return self._call_at_position(AsyncFile.read, -1 if size is None else size)

    def readall(self) -> bytes:
        return self.read()

    def readinto(self, buffer: WriteableBuffer) -> int:
        return self._call_at_position(AsyncFile.readinto, buffer)

    def write(self, data: ReadableBuffer) -> int:
        if self._file.flags & os.O_APPEND:
            return self._append(memoryview(data).tobytes())
        return self._call_at_position(AsyncFile.write, data)

    def _append(self, data: bytes) -> int:
        """An interrupted append cannot be taken back. So it is finished, and skipped if it is repeated."""
        is_done = False

        async def append(file: AsyncFile) -> int:
            nonlocal is_done
            with trio.CancelScope(shield=True):
                await file.write(data.removeprefix(self._unreported))
            self._unreported, is_done = b"", True
            return len(data)

        try:
            return self._call_at_position(append)
        except BaseException:
            if is_done:
                self._unreported = data
            raise

    def tell(self) -> int:
        return self._file.position if self._here is None and not self.closed else self._own_file().tell()

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        if isinstance(self._file, PickledFile) and whence == os.SEEK_SET and offset >= 0 and not self.closed:
            with self._opening.setdefault(os.getpid(), threading.Lock()):
                if isinstance(unopened := self._file, PickledFile):  # a text file seeks while it is unpickled
                    self._file = replace(unopened, position=offset)
                    return offset
        file = self._own_file()
        if whence not in (os.SEEK_SET, os.SEEK_CUR):
            return self._call_at_position(AsyncFile.seek, offset, whence)
        with self._position_lock:
            return file.move(offset + (file.position if whence == os.SEEK_CUR else 0))

    def truncate(self, size: int | None = None) -> int:
        self._unreported = b""
        return self._call_at_position(AsyncFile.truncate, size)

    def pread(self, size: int, offset: int) -> bytes:
        """Read a range without using the position. Threads can do that side by side."""
        return self._call(AsyncFile.pread, size, offset)

    def pwrite(self, data: ReadableBuffer, offset: int) -> int:
        """Write at an offset without using the position."""
        return self._call(AsyncFile.pwrite, data, offset)

    def stat(self) -> os.stat_result:
        """As os.fstat."""
        return self._call(AsyncFile.stat)

    def flush(self) -> None:
        """Commit what was written. A program that holds the GIL for long loses its leases, but not this."""
        super().flush()
        file = self._here
        if file is not None and file.needs_flush and threading.get_ident() not in self._committers:
            self._call(AsyncFile.flush)

    def committing(self, function: Callable[[], None]) -> None:
        """Empty buffers for an fsync or a close. That commits anyway, so `flush` saves its round trip."""
        self._committers.append(thread := threading.get_ident())
        try:
            function()
        finally:
            self._committers.remove(thread)

    def fsync(self) -> None:
        """Return when all written data is durable."""
        self._call(AsyncFile.fsync)

    def close(self) -> None:
        """Commit what was written, and close the file."""
        try:
            if not self.closed and (file := self._here) is not None and not file.closed:
                if file.writable():
                    self._call(AsyncFile.aclose)
                else:  # nothing can fail that the program needs to know
                    self._loop.defer(file.aclose)
        finally:
            self.committing(super().close)

    def finalize(self, outer: io.IOBase) -> None:
        """Close a file that the program has forgotten. The garbage collector may run in the loop's thread."""
        if self.closed or id(outer) != self.outermost:
            return
        if self._here is not None and self._loop.is_current:
            threading.Thread(target=outer.close, name="wormfs-close").start()
        elif self._pid == os.getpid() or not self.writable():
            outer.close()

    def __del__(self) -> None:
        self.finalize(self)


class _Buffered:
    """What the buffered classes add to those of `io`."""

    raw: Any

    def __reduce_ex__(self, _: SupportsIndex) -> tuple[Any, ...]:
        return _reduced(self, self.raw)

    def fsync(self) -> None:
        """Flush the buffer, and return when all written data is durable."""
        self.raw.committing(self.flush)  # type: ignore[attr-defined]
        self.raw.fsync()

    def __del__(self) -> None:
        with suppress(ValueError):  # detached
            if self.raw is not None:
                self.raw.finalize(self)


class _Writing(_Buffered):
    """The writers of `io` do not pass `flush` on to their raw file."""

    def write(self, data: ReadableBuffer, /) -> int:
        if self.raw is not None:
            self.raw.check_own_writer()
        return super().write(data)  # type: ignore[misc,no-any-return]

    def flush(self) -> None:
        super().flush()  # type: ignore[misc]
        self.raw.flush()

    def close(self) -> None:
        if self.raw is None:
            raise ValueError("raw stream has been detached")
        self.raw.committing(super().close)  # type: ignore[misc]


class BufferedReader(_Buffered, io.BufferedReader):
    """A binary file that is open for reading."""


class BufferedWriter(_Writing, io.BufferedWriter):
    """A binary file that is open for writing."""


class BufferedRandom(_Writing, io.BufferedRandom):
    """A binary file that is open for reading and writing."""


BinaryFile = BufferedReader | BufferedWriter | BufferedRandom


class TextFile(io.TextIOWrapper):
    """A text file."""

    buffer: BinaryFile

    def __reduce_ex__(self, _: SupportsIndex) -> tuple[Any, ...]:
        return _reduced(self, self.buffer.raw)

    def write(self, text: str, /) -> int:
        if self.buffer is not None:
            self.buffer.raw.check_own_writer()
        return super().write(text)

    def fsync(self) -> None:
        """Flush the buffers, and return when all written data is durable."""
        self.buffer.raw.committing(self.flush)
        self.buffer.fsync()

    def __del__(self) -> None:
        with suppress(ValueError):  # detached, or never initialised
            if self.buffer is not None:
                self.buffer.raw.finalize(self)


def buffered(raw: RawFile, buffering: int) -> BinaryFile:
    """Put the fitting buffer over a file. `buffering`: as for Python's `open`, but not 0."""
    size = buffering if buffering > 1 else BUFFER_BYTES
    kind = BufferedReader if not raw.writable() else BufferedRandom if raw.readable() else BufferedWriter
    file = kind(raw, size)
    raw.outermost = id(file)
    return file


def with_wrappers(files: Iterable[io.IOBase]) -> list[io.IOBase]:
    """The files, followed by the text layers and compressors that write to them, from the inside out.

    fsspec and programs wrap a file without telling it, and Python finalizes such a wrapper only after the
    connection has ended. Only the garbage collector can find it in time to save its buffer.
    """
    found = {id(each): each for each in files}
    layer = [each for each in found.values() if _is_writing(each)]
    while layer:
        holders = gc.get_referrers(*layer)
        holders += gc.get_referrers(
            *(each for each in holders if type(each) is dict)
        )  # an object's attributes
        wrappers = {id(each): each for each in holders if _is_wrapper(type(each)) and id(each) not in found}
        layer = [each for each in wrappers.values() if _is_writing(each)]
        found |= {id(each): each for each in layer}
    return list(found.values())


def _is_wrapper(kind: type) -> bool:
    return issubclass(kind, io.TextIOWrapper | io.BufferedIOBase)


def _is_writing(file: io.IOBase) -> bool:
    with suppress(ValueError):  # detached
        return not file.closed and file.writable()
    return False
