"""Types that the file system returns (entries, pages, handles), and the interface to the kernel's cache."""

import os
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Protocol, cast, runtime_checkable

from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.read_ahead import ReadPattern
from wormfs.core.errors import CallerGoneError
from wormfs.core.limits import FILE_SIZE_MAX_BYTES
from wormfs.core.model.records import Inode
from wormfs.rpc.v1 import metadata_pb2, types_pb2

WHOLE_FILE = ((0, FILE_SIZE_MAX_BYTES),)


@dataclass(slots=True)  # not frozen: that triples the time to make one
class Entry:
    """One inode's attributes, and for how many seconds the kernel may keep them."""

    attributes: types_pb2.Attributes
    cache_s: float


held_entry = cast("Callable[[Inode, float], Entry]", Entry)
"""Makes the entry of a held row. A row has all fields of Attributes, and mounts only read these."""


@dataclass(frozen=True)
class DirPage:
    """Part of a directory, in byte order of the names. Three lists of one length cost less than Entries."""

    names: list[bytes]
    attributes: list[types_pb2.Attributes]
    cache_s: list[float]
    end: bool

    @classmethod
    def of(cls, entries: Sequence[tuple[bytes, Entry]], end: bool) -> DirPage:
        """Make a page of names with their entries."""
        names, found = [name for name, _ in entries], [entry for _, entry in entries]
        return cls(names, [each.attributes for each in found], [each.cache_s for each in found], end)

    def entry(self, position: int) -> Entry:
        """The entry of `names[position]`."""
        return Entry(self.attributes[position], self.cache_s[position])

    @cached_property
    def entries(self) -> list[tuple[bytes, Entry]]:
        """All names with their entries."""
        return list(zip(self.names, map(Entry, self.attributes, self.cache_s), strict=True))


class Handle:
    """One open file."""

    __slots__ = ("flags", "keep_cache", "number", "open", "pattern", "state")

    def __init__(self, state: InodeState, flags: int, *, keep_cache: bool) -> None:
        self.state = state
        self.flags = flags
        self.keep_cache = keep_cache  # the kernel's cached pages of the inode are still correct
        self.pattern = ReadPattern()
        self.open = True
        self.number = 0  # in the mount's journal

    @property
    def inode(self) -> int:
        """The file's inode."""
        return self.state.inode

    @property
    def writable(self) -> bool:
        """Whether it was opened for writing."""
        return self.flags & os.O_ACCMODE != os.O_RDONLY


class _WriteLock:
    """Hold the state's lock in a block that may need the write lease.

    For an append, pass `handle` and the kernel's `offset_bytes`: see InodeGate.lock_for_writing.
    """

    __slots__ = ("_gate", "_handle", "_offset_bytes")

    def __init__(self, state: InodeState, handle: Handle | None = None, offset_bytes: int = 0) -> None:
        self._gate, self._handle, self._offset_bytes = state.gate, handle, offset_bytes

    def __aenter__(self) -> Awaitable[None]:
        return self._gate.lock_for_writing(self._handle, self._offset_bytes)

    async def __aexit__(self, *_: object) -> None:
        self._gate.lock.release()


locked_for_writing = _WriteLock


class KernelCache(Protocol):
    """The kernel's cache of a mount, from which the client can remove things."""

    @property
    def one_change_at_a_time(self) -> bool:
        """True if no change or lookup in a directory overlaps with another change there."""

    def is_heard(self) -> bool:
        """Whether the program whose request the current task handles still waits for the reply."""

    def watch_writer(self) -> Callable[[], bool]:
        """From within a write: a function that tells later whether its write(2) may still go on."""

    def idle_until(self) -> int | None:
        """If this task handles the kernel's only request: a descriptor that the next one makes readable."""

    async def invalidate_inode(self, inode: int, data: bool) -> None:
        """Drop attributes, and with `data` the pages, of an inode."""

    async def invalidate_written(self, inode: int) -> None:
        """Drop attributes and pages of an inode during a write to it. Returns once this has begun."""

    async def write_pages(self, inode: int, ranges: Sequence[tuple[int, int]] = WHOLE_FILE) -> None:
        """Write back pages that programs changed through mmap, and drop all pages. `ranges`: start and end.

        Returns when that is done. The caller sets a time limit.
        """

    async def wait_for_copies(self, inode: int) -> bool:
        """Wait for write-backs that began before `write_pages`. False: some may still arrive."""

    async def invalidate_entry(self, parent: int, name: bytes) -> None:
        """Drop a directory entry."""

    @property
    def can_expire(self) -> bool:
        """Whether `expire` works."""

    async def expire(self, directories: Sequence[metadata_pb2.WantedDirectory]) -> Sequence[int]:
        """Make the kernel ask again for these names and attributes, which have not changed.

        Returns the inodes that it may still cache; a directory is among them if any of its names is cached.
        """

    def may_cache_old_entry(self, parent: int, name: bytes) -> bool:
        """Whether `invalidate_entry` is needed for a name that did not exist before another mount made it."""

    def may_cache_names_of(self, parent: int, inodes: Iterable[int]) -> bool:
        """Whether `invalidate_entry` is needed for names in `parent` that only these inodes have had."""

    @property
    def has_kernel(self) -> bool:
        """Whether a kernel caches inodes, so that `find_used` may find some."""

    async def find_used(self, inodes: Sequence[int]) -> Sequence[int]:
        """Return the nameless inodes that programs may still use. Makes the kernel forget the others."""


@runtime_checkable
class QuickKernelCache(Protocol):
    """What a KernelCache may offer in addition, so that recalls need no task."""

    def invalidate_attributes(self, inode: int) -> bool:
        """Drop an inode's attributes without waiting. False: `invalidate_inode` must do it."""


def check_heard(kernel: KernelCache) -> None:
    """Raise CallerGoneError if the program that the current task works for was killed."""
    if not kernel.is_heard():
        raise CallerGoneError("the program that sent the request was killed")


class NoKernelCache:
    """For clients without a kernel cache."""

    one_change_at_a_time = False
    has_kernel = False
    can_expire = True

    def is_heard(self) -> bool:
        """Always true: a call whose caller is gone is cancelled."""
        return True

    def watch_writer(self) -> Callable[[], bool]:
        """Only a kernel splits writes."""
        return bool

    def idle_until(self) -> int | None:
        """None: other callers may come at any time."""
        return None

    async def invalidate_inode(self, inode: int, data: bool) -> None:
        """Nothing to drop."""

    async def invalidate_written(self, inode: int) -> None:
        """Nothing to drop."""

    async def write_pages(self, inode: int, ranges: Sequence[tuple[int, int]] = WHOLE_FILE) -> None:
        """Nothing to write."""

    async def wait_for_copies(self, inode: int) -> bool:
        """There are none."""
        return True

    async def invalidate_entry(self, parent: int, name: bytes) -> None:
        """Nothing to drop."""

    async def expire(self, directories: Sequence[metadata_pb2.WantedDirectory]) -> Sequence[int]:
        """Nothing is cached."""
        return ()

    def may_cache_old_entry(self, parent: int, name: bytes) -> bool:
        """True, which is always safe."""
        return True

    def may_cache_names_of(self, parent: int, inodes: Iterable[int]) -> bool:
        """True, which is always safe."""
        return True

    async def find_used(self, inodes: Sequence[int]) -> Sequence[int]:
        """None."""
        return ()
