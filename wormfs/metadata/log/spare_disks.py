"""Disks of a node that may take one more copy of the metadata log."""

import os
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path

from wormfs.metadata.log.disk_guard import DiskHangError
from wormfs.metadata.log.disks import free_inodes, read_copy_list
from wormfs.metadata.log.embedded import EmbeddedLog

RESERVE_SEGMENTS = 3
"""Space kept on each metadata disk, in log segments: for one more, the write-ahead log and deletes."""
_COPY_INODES = 8


def free_bytes(disk: Path) -> int:
    """Free space for us. Raises OSError."""
    found = os.statvfs(disk)
    return found.f_bavail * found.f_frsize


def device(disk: Path) -> int:
    """Folders with the same device share their free space. Raises OSError."""
    return disk.stat().st_dev


class SpareDisks:
    """Knows all data disks of the node, and which of them failed."""

    def __init__(self, log: EmbeddedLog, disks: Sequence[Path]) -> None:
        self._log = log
        self._disks = list(disks)
        self._failed: set[Path] = set()
        self.slow: Collection[Path] = ()
        self.offline: Collection[Path] = ()  # if one is unmounted, a copy would land in the folder beneath
        self.keeps_other_copies = False
        """Set until etcd has confirmed a replica: another of its disks may have the only right copy."""

    def note_failed(self, disk: Path) -> None:
        """Put no copy on this disk any more."""
        self._failed.add(disk)

    def note_usable(self, disk: Path) -> None:
        """Let this disk, which may be new, take a copy."""
        self._failed.discard(disk)
        self._log.copies.retries.pop(disk, None)
        if disk not in self._disks:
            self._disks.append(disk)

    def set_disks(self, disks: Sequence[Path]) -> None:
        """Learn which data disks the node has now."""
        self._failed.intersection_update(disks)
        self._disks = list(disks)

    @property
    def all(self) -> list[Path]:
        """The data disks."""
        return self._disks[:]

    def begin_joins(self, state_bytes: int) -> list[Path]:
        """Start copies on spare disks until there are as many as wanted; returns these disks.

        They get every append from now on. Each copy is current once it has a checkpoint of `state_bytes`.
        """
        if len(self._log.used_disks()) >= self._log.copies_wanted:
            return []
        ample_bytes = RESERVE_SEGMENTS * self._log.segment_bytes + 2 * state_bytes
        # A full disk would fail at the checkpoint, round after round.
        spares = self.with_space(state_bytes + self._log.segment_bytes // 16)
        joining: list[Path] = []
        spares = list(filter(self.may_try, spares))
        spares.sort(key=lambda disk: (self._failure_rank(disk), self._space_bytes(disk) < ample_bytes))
        while spares and (lacking := self._log.copies_wanted - len(self._log.used_disks())) > 0:
            best, spares = spares[:lacking], spares[lacking:]
            joining += [disk for disk in self._disks if disk in best and self._log.begin_join(disk)]
        return joining

    def _failure_rank(self, disk: Path) -> int:
        """0 for a disk that has never failed for the metadata; the highest for the one that failed last."""
        failed = list(self._log.copies.retries)
        return failed.index(disk) + 1 if disk in failed else 0

    def may_try(self, disk: Path) -> bool:
        """Whether to begin a copy there now. Each try stores a checkpoint, so failures cause pauses.

        Without any copy, the node must try all the same.
        """
        backoff = self._log.copies.retries.get(disk)
        return backoff is None or not self._log.copy_disks() or backoff.allows()

    @property
    def count(self) -> int:
        """How many data disks the node has."""
        return len(self._disks)

    def unused(self) -> list[Path]:
        """Working disks without a copy. Those that have lost or refused one come last, whatever they show."""
        used = self._log.used_disks()
        spares = [disk for disk in self._disks if disk not in used and disk not in self._failed]
        return sorted((disk for disk in spares if disk not in self.slow or not used), key=self._failure_rank)

    def with_space(self, needed_bytes: int) -> list[Path]:
        """Working disks without a copy that have so much space."""
        online = [disk for disk in self.unused() if disk not in self.offline and not self._is_kept(disk)]
        return [disk for disk in online if self._space_bytes(disk) >= needed_bytes]

    def _space_bytes(self, disk: Path) -> int:
        with suppress(DiskHangError):
            return self._log.guard.call(disk, _space_bytes, disk)
        return 0

    def _is_kept(self, disk: Path) -> bool:
        with suppress(DiskHangError):
            is_kept = self.keeps_other_copies and bool(self._log.copy_disks())
            return is_kept and self._log.guard.call(disk, read_copy_list, disk) is not None
        return True


def _space_bytes(disk: Path) -> int:
    """Space for a new copy, which takes the place of a stale one."""
    with suppress(OSError):
        stale = [*(disk / "metadata").glob("log/*"), *(disk / "metadata").glob("snapshots/*")]
        if free_inodes(disk) + len(stale) >= _COPY_INODES:
            return free_bytes(disk) + sum(each.stat().st_size for each in stale)
    return 0
