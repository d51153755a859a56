"""What the kernel holds of one mount: open files and directories, and locked inodes."""

import os
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from types import TracebackType

import trio

from fuse_client.listings import OpenDirectory
from wormfs.client.content.entries import Handle
from wormfs.client.journal.files import KeptLease
from wormfs.client.journal.records import Journal, JournalKind, JournalRecord
from wormfs.core.errors import BadHandleError
from wormfs.core.model.inode_flags import APPEND_ONLY

_TAKE_SET_ID = 1 << 32  # in the journal, above the open flags
_IS_DIRECT = 1 << 33


class OpenTable[Open: ("OpenFile", "OpenDirectory")]:
    """Open files or directories by the number the kernel has for them. Numbers are never used twice."""

    def __init__(self) -> None:
        self._open: dict[int, Open] = {}
        self._next = 1
        self._journal: Journal | None = None

    def keep_in(self, journal: Journal, left: Iterable[tuple[JournalRecord, Open]]) -> None:
        """Use the journal from now on. `left`: what earlier processes have opened."""
        self._journal = journal
        self._next = journal.first_number + 1
        for record, opened in left:
            self._put(record.key, opened)

    def _put(self, number: int, opened: Open) -> None:
        self._open[number] = opened

    def has(self, number: int) -> bool:
        """Whether something is open under this number."""
        return number in self._open

    def __iter__(self) -> Iterator[Open]:
        return iter(self._open.values())

    def __len__(self) -> int:
        return len(self._open)

    def add(self, opened: Open) -> int:
        """Add an open file or directory. Returns its number."""
        number = self._next
        self._next += 1
        self._put(number, opened)
        if self._journal is not None:
            opened.keep_in(self._journal, number)
        return number

    def get(self, number: int) -> Open:
        """Return an open file or directory. Raises BadHandleError if there is none with this number."""
        try:
            return self._open[number]
        except KeyError:
            raise BadHandleError(f"handle {number} is not open") from None

    def remove(self, number: int) -> Open:
        """Remove a file or directory that was closed. Raises BadHandleError if it was not open."""
        opened = self.get(number)
        del self._open[number]
        if self._journal is not None:
            self._journal.drop(opened.slot, *opened.later_slots)
        return opened


class OpenListings(OpenTable[OpenDirectory]):
    """Programs keep many directories open that they do not list. Changes need not look at these."""

    def __init__(self) -> None:
        super().__init__()
        self._counts: dict[int, int] = {}  # by inode
        self._loaded: dict[OpenDirectory, None] = {}  # all that have a page, and some that had one

    def _put(self, number: int, opened: OpenDirectory) -> None:
        super()._put(number, opened)
        self._counts[opened.inode] = self._counts.get(opened.inode, 0) + 1
        opened.on_load = self._note_load

    def _note_load(self, listing: OpenDirectory) -> None:
        self._loaded[listing] = None

    def remove(self, number: int) -> OpenDirectory:
        """As OpenTable."""
        opened = super().remove(number)
        self._loaded.pop(opened, None)
        opened.on_load = lambda _: None  # the listing of an interrupted program may still get its page
        if (count := self._counts.pop(opened.inode)) > 1:
            self._counts[opened.inode] = count - 1
        return opened

    def has_inode(self, inode: int) -> bool:
        """Whether a directory is open."""
        return inode in self._counts

    def with_pages(self) -> Sequence[OpenDirectory]:
        """The listings that must note changes."""
        if not self._loaded:
            return ()
        found = [each for each in self._loaded if each.has_page]
        if len(found) < len(self._loaded):
            self._loaded = dict.fromkeys(found)
        return found


@dataclass(slots=True)
class OpenFile:
    """One open file. `take_set_id`: the next write removes the set-id bits: its writer is not root."""

    handle: Handle
    take_set_id: bool
    is_direct: bool = False  # the kernel passes by its page cache, and refuses shared mappings
    was_cached: bool = False  # the kernel had its pages when it was opened
    was_read: bool = False
    read_with: object = None  # the attributes at the last read that was noted for the access time
    read_at_s: float = 0.0
    sought_bytes: int = -1  # the result of the last SEEK_DATA or SEEK_HOLE; the next one often starts there
    slot: int = 0  # in the journal
    later_slots = ()

    @classmethod
    def opened_by(cls, uid: int, handle: Handle) -> OpenFile:
        """A file that this user has just opened.

        The kernel neither knows the flags of chattr nor reports mmap. So a handle through which a program
        could map an append-only file for writing is direct.
        """
        is_direct = handle.flags & os.O_ACCMODE == os.O_RDWR and handle.state.attributes.flags & APPEND_ONLY
        return cls(handle, handle.writable and uid != 0, bool(is_direct))

    def keep_in(self, journal: Journal, number: int) -> None:
        """Add the file to the journal."""
        handle = self.handle
        handle.number = number
        flags = handle.flags | self.take_set_id * _TAKE_SET_ID | self.is_direct * _IS_DIRECT
        state = handle.state
        if handle.writable:
            state.kept_lease = state.kept_lease or KeptLease(journal, state.inode)
            state.keep_lease()
        attributes = state.attributes.SerializeToString()
        self.slot = journal.keep(JournalKind.FILE, number, flags, journal.current_request(), attributes)

    @classmethod
    def restored(cls, record: JournalRecord, handle: Handle) -> OpenFile:
        """The open file of an earlier process."""
        handle.flags &= ~(_TAKE_SET_ID | _IS_DIRECT)
        return cls(
            handle, bool(record.value & _TAKE_SET_ID), bool(record.value & _IS_DIRECT), slot=record.slot
        )


class HeldInodes:
    """Inodes that the kernel has locked for a request without a reply yet.

    The kernel locks a directory during requests for its names, and pages of a file while they are read or
    written. An invalidation of something locked waits for the reply.
    """

    def __init__(self) -> None:
        self._counts: dict[int, int] = {}
        self._waiters: dict[int, trio.Event] = {}

    def __contains__(self, inode: object) -> bool:
        return inode in self._counts

    def count(self, inode: int) -> int:
        """The number of holds on one inode."""
        return self._counts.get(inode, 0)

    def total(self) -> int:
        """The number of holds on all inodes."""
        return sum(self._counts.values())

    def hold(self, *inodes: int) -> _Hold:
        """Count these inodes as locked in a `with` block."""
        return _Hold(self, inodes)

    def add(self, inode: int) -> None:
        """Count an inode as locked, until `remove`."""
        self._counts[inode] = self._counts.get(inode, 0) + 1
        if inode in self._waiters:
            self._waiters.pop(inode).set()

    def remove(self, inode: int) -> None:
        """End one hold."""
        if left := self._counts[inode] - 1:
            self._counts[inode] = left
        else:
            del self._counts[inode]

    async def wait_held(self, inode: int) -> None:
        """Wait until a request holds the inode."""
        if inode in self._counts:
            return
        event = self._waiters.setdefault(inode, trio.Event())
        try:
            await event.wait()
        finally:
            if event.statistics().tasks_waiting == 0 and self._waiters.get(inode) is event:
                del self._waiters[inode]


class _Hold:
    __slots__ = ("_held", "_inodes")

    def __init__(self, held: HeldInodes, inodes: tuple[int, ...]) -> None:
        self._held = held
        self._inodes = inodes

    def __enter__(self) -> None:
        for inode in self._inodes:
            self._held.add(inode)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for inode in self._inodes:
            self._held.remove(inode)
