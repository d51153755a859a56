"""Open files in the journal: their write leases, their locks, and whether they have lost dirty data.

The next process needs a write lease's record to claim it. If the lease has expired, it needs the version of
the file under the dirty data and the kernel's pages, to see whether another mount has changed the file since.
It compares the versions even if a new master grants the claim: the master before may have given the lease to
others.

A file is *damaged* if its dirty data was lost with a killed process. Programs must not read the old bytes as
if they were the new ones, nor build on them. So every read and write of such a file fails, until each handle
that may have written the data has got the error from fsync, or is closed.
"""

import struct
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from wormfs.client.journal.records import Journal, JournalKind, JournalRecord, Marks
from wormfs.core.errors import DataLossError
from wormfs.core.leases.locks import LockOwner, RangeLock

_DATA = struct.Struct("=?Q?")


PUT, RELEASE, LOSE_ALL = range(3)
_STEP = struct.Struct("=BQ?QQ?I")  # step, owner, flock, start, end, exclusive, pid
_STEPS_MIN = 64


class LeftLease(NamedTuple):
    """What an earlier process has kept, with the meanings of KeptLease."""

    base_change: int
    is_held: bool
    rest_offset_bytes: int = 0
    has_stale_pages: bool = False

    @classmethod
    def of(cls, record: JournalRecord) -> LeftLease:
        """Read a record LEASE."""
        return cls(record.value, *_DATA.unpack_from(record.data))


class KeptLease:
    """The record of one file that is open for writing."""

    __slots__ = ("_inode", "_journal", "_slot", "rest_offset_bytes")

    def __init__(self, journal: Journal, inode: int) -> None:
        self._journal, self._inode, self._slot = journal, inode, 0
        self.rest_offset_bytes = 0
        """Where the rest of an append belongs (content/inode_gate.py); 0 if none is expected."""

    def replace(self, base_change: int, *, is_held: bool, has_stale_pages: bool) -> None:
        """`base_change`: the file's `change` over which this mount may commit; 0: it must not commit."""
        data = _DATA.pack(is_held, self.rest_offset_bytes, has_stale_pages)
        old, self._slot = self._slot, self._journal.keep(JournalKind.LEASE, self._inode, base_change, 0, data)
        self._journal.drop(old)

    def drop(self) -> None:
        """The file is closed."""
        self._journal.drop(self._slot)


class KeptLocks:
    """The file locks of a mount: for each inode, the steps since it last had no lock."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._slots: dict[int, list[int]] = {}
        self._limits: dict[int, int] = {}

    def add(self, inode: int, step: int, lock: RangeLock, handle: int = 0) -> bool:
        """Keep a step. True: the inode has so many that the caller should `replace` them."""
        (_, owner, flock), start, end, exclusive, pid = lock
        data = _STEP.pack(step, owner, flock, start, end, exclusive, pid)
        slots = self._slots.setdefault(inode, [])
        slots.append(self._journal.keep(JournalKind.LOCK, inode, handle, 0, data))
        return len(slots) > self._limits.get(inode, _STEPS_MIN)

    def replace(self, inode: int, locks: Iterable[tuple[RangeLock, int]] = ()) -> None:
        """The inode has exactly these locks, each with its handle."""
        old = self._slots.pop(inode, ())
        self._limits.pop(inode, None)
        for lock, handle in locks:
            self.add(inode, PUT, lock, handle)
            self._limits[inode] = 2 * len(self._slots[inode]) + _STEPS_MIN
        self._journal.drop(*old)

    def take_left(self) -> Iterator[tuple[int, int, RangeLock, int]]:
        """The steps of earlier processes, as the arguments of `add`."""
        for each in self._journal.take(JournalKind.LOCK):
            self._slots.setdefault(each.key, []).append(each.slot)
            step, owner, flock, *rest = _STEP.unpack(each.data)
            yield each.key, step, RangeLock(LockOwner(0, owner, flock), *rest), each.value


def damage_error(inode: int) -> DataLossError:
    """The error of a damaged file."""
    return DataLossError.at(
        inode, "dirty data was lost when the mount's process was killed; close the file, and write it again"
    )


class DamagedFiles:
    """The damaged files of one mount."""

    def __init__(self) -> None:
        self.marks = Marks(JournalKind.DAMAGED)
        self.writers: dict[int, set[int]] = {}
        """By inode: the numbers of the handles that do not know of the loss yet."""

    def add(self, inode: int, handle: int) -> None:
        """Data that was written through this handle may be lost."""
        self.marks.add((handle,))
        self.writers.setdefault(inode, set()).add(handle)

    def told(self, inode: int, handle: int) -> None:
        """A handle of a damaged file gets the error from fsync, or is closed."""
        self.marks.discard(handle)
        self.writers[inode].discard(handle)
        if not self.writers[inode]:
            del self.writers[inode]
