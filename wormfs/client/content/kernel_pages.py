"""What a mount knows about the kernel's copy of an open file: its attributes, and pages that may be mapped.

fuse_client/file_sizes.py has the rules for attributes, and leases/page_leases.py those for pages.

Kernels before Linux 6.16 may still hold copies of pages that they have dropped, and a busy mount cannot
always wait for them. But the kernel sends no READ and no write(2) for a page while it holds a copy of it. So
a written-back page is *late* exactly if the kernel has not got that page again since it dropped it.
"""

import mmap
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from math import inf
from mmap import PAGESIZE
from typing import Protocol

import trio

from wormfs.core.limits import FILE_SIZE_MAX_BYTES
from wormfs.rpc.v1.types_pb2 import Attributes


@dataclass(slots=True)
class KernelAttributes:
    """The changes that the kernel may not know yet. It knows those of its own writes."""

    grew: bool = False
    shrank: bool = False
    permissions_changed: bool = False
    extending: trio.Lock | None = None  # made by the first task that needs it

    @property
    def are_current(self) -> bool:
        """Whether there is no such change."""
        return not (self.grew or self.shrank or self.permissions_changed)

    def note(self, old: Attributes, new: Attributes, growth_bytes: int) -> None:
        """The client got new attributes. `growth_bytes` compares sizes that include dirty data."""
        self.grew |= growth_bytes > 0
        self.shrank |= growth_bytes < 0
        self.permissions_changed |= (old.mode, old.uid, old.gid) != (new.mode, new.uid, new.gid)


def _pages(offset_bytes: int, length_bytes: int) -> range:
    return range(offset_bytes // PAGESIZE, -(-(offset_bytes + length_bytes) // PAGESIZE))


class LatePages:
    """Begins before the kernel drops a file's pages, and lasts until no copy of them can be left."""

    __slots__ = ("_refilled", "base_change", "stale")

    def __init__(self) -> None:
        self._refilled: set[int] = set()
        self.base_change = 0  # the file's `change` when this mount's last lease ended
        self.stale = False  # another mount has changed the file since

    def refill(self, offset_bytes: int, length_bytes: int) -> None:
        """The kernel gets these pages again."""
        self._refilled.update(_pages(offset_bytes, length_bytes))

    def refuses(self, offset_bytes: int, length_bytes: int) -> bool:
        """Whether a write-back of this range could overwrite newer bytes."""
        return self.stale and not self._refilled.issuperset(_pages(offset_bytes, length_bytes))


class _OpenFile(Protocol):
    open: bool


@dataclass(slots=True, eq=False, repr=False)
class KernelPages:
    """The state of a mappable file's pages in the kernel.

    A file gets one at its first open for reading and writing.
    """

    on_leftovers: Callable[[KernelPages], None]  # has the pages dropped, and `leftovers` set to 0
    _handles: list[_OpenFile] = field(default_factory=list)
    _waiting: list[tuple[int, int]] = field(default_factory=list)  # ranges of reads that wait for the lease
    _changed: trio.Event | None = None  # made by the task that waits for it
    is_mapped: bool = False  # a page fault or a written-back page has shown a mapping
    takeovers: int = 0  # how often a read has taken the write lease
    shared: bool = False  # the kernel has pages that were read without the write lease
    fills: int = 0  # reads under way that had to wait for the lease, or began during its recall
    filled_s: float = -inf  # when the last of them ended
    returns: int = 0  # recalls of the write lease that drop the pages now
    dropped: bool = False  # the kernel has dropped the pages for such a recall
    is_overdue: bool = False  # it had not handed all of them over when the last recall was answered
    refilled: bool = False  # it may have got new pages since it began to drop them
    leftovers: int = 0  # leases that ended while the kernel had pages, until these are dropped
    base_change: int = 0  # the file's `change` when the last of these leases ended
    stale: bool = False  # another mount has changed the file since: these pages must not be written
    late: LatePages | None = None  # while copies of dropped pages may still arrive
    _drops: list[LatePages] = field(default_factory=list)  # one for each drop under way

    def add(self, handle: _OpenFile) -> None:
        """Programs can map the file through this handle. A mapping keeps its handle open."""
        if self.late is not None and not self.may_be_mapped:  # so does a copy
            self.late = None
        self._handles = [*(each for each in self._handles if each.open), handle]

    @property
    def may_be_mapped(self) -> bool:
        """Whether a program may have a writable shared mapping of the file."""
        return any(each.open for each in self._handles)

    def lease_ended(self, change: int) -> None:
        """The write lease ended when the file was at `change`."""
        if self.late is not None:
            self.late.base_change = change
        if self.may_be_mapped and (self.refilled or not self.dropped):
            self._leave(change)

    def read_lease_ended(self, change: int) -> None:
        """Another mount may change the file, which is at `change`."""
        if self.shared and self.may_be_mapped:
            self._leave(change)
        self.shared = False

    def _leave(self, change: int) -> None:
        self.leftovers += 1
        self.base_change = change
        if self.leftovers == 1:
            self.on_leftovers(self)

    def lease_granted(self, change: int, own_change: int) -> None:
        """The write lease was granted at `change`. `own_change`: that of this mount's last commit."""
        self.shared = False
        if self.leftovers and change != max(self.base_change, own_change):
            self.stale = True
        if self.late is not None and change != max(self.late.base_change, own_change):
            self.late.stale = True

    @contextmanager
    def dropping(self) -> Iterator[LatePages]:
        """A block in which the kernel drops all pages. After it, copies of them count as `late`."""
        late = LatePages()
        self._drops.append(late)
        try:
            yield late
        finally:
            self._drops.remove(late)
        earlier = self.late or self
        late.base_change, late.stale = earlier.base_change, earlier.stale or self.stale
        self.late = late

    @property
    def is_settled(self) -> bool:
        """Whether reads and writes may skip `refill` and `refuses`."""
        return not (self.returns or self.leftovers or self.late)

    def refill(self, offset_bytes: int, length_bytes: int) -> None:
        """The kernel gets these pages, by a read or by write(2)."""
        for late in filter(None, (self.late, *self._drops)):
            late.refill(offset_bytes, length_bytes)

    def refuses(self, offset_bytes: int, length_bytes: int) -> bool:
        """Whether a write-back of this range could overwrite newer bytes of another mount."""
        return self.stale or (self.late is not None and self.late.refuses(offset_bytes, length_bytes))

    @contextmanager
    def waiting(self, offset_bytes: int, length_bytes: int) -> Iterator[None]:
        """A block in which a read waits. The kernel keeps its pages locked, and they have no content."""
        span = (offset_bytes, offset_bytes + length_bytes)
        self._waiting.append(span)
        self.wake()
        try:
            yield
        finally:
            self._waiting.remove(span)

    def unlocked_ranges(self) -> list[tuple[int, int]]:
        """Start and end of the parts of the file whose pages no waiting read has locked."""
        ranges, start = [], 0
        for low, high in sorted(self._waiting):
            if start < low - low % mmap.PAGESIZE:
                ranges.append((start, low - low % mmap.PAGESIZE))
            start = max(start, high + -high % mmap.PAGESIZE)
        return [*ranges, (start, FILE_SIZE_MAX_BYTES)] if start < FILE_SIZE_MAX_BYTES else ranges

    def next_change(self) -> trio.Event:
        """An event that is set when one more read waits, or when reads may go on."""
        if self._changed is None:
            self._changed = trio.Event()
        return self._changed

    def wake(self) -> None:
        """Set the event of `next_change`."""
        if self._changed is not None:
            self._changed.set()
            self._changed = None
