"""The history of a disk's health, by day.

Its node keeps it on the disk, so it outlives every master, and moves with the disk to another server. A
second file outside the disk takes the I/O errors.
"""

import json
import logging
from collections.abc import Sequence
from pathlib import Path

from wormfs.core.placement.disk_health import HISTORY_DAYS, Day
from wormfs.system import spares
from wormfs.system.durable import write_file

log = logging.getLogger(__name__)

_COUNT_MAX = (1 << 31) - 1
_SECTORS_DROP_MAX = 100
"""Pending sectors come and go. A count that drops further was reset, or misread before: start from it."""


class DiskHistory:
    """Of the disk with this uuid. `is_changed`: there is something to save."""

    def __init__(self, uuid: str) -> None:
        self._uuid = uuid
        self.days: dict[int, Day] = {}
        self.kept_ns = 0
        self._sectors = -1  # the highest count of SMART so far; -1: none
        self.is_changed = False

    def load(self, files: Sequence[Path]) -> None:
        """Take the highest values of all files that are sound. Blocks."""
        for file in files:
            try:
                found = json.loads(spares.read(file))
                days = [Day(*[min(abs(int(value)), _COUNT_MAX) for value in each]) for each in found["days"]]
                if found["uuid"] == self._uuid:
                    self.kept_ns = max(self.kept_ns, int(found["kept_ns"]) % (1 << 63))
                    self._sectors = max(self._sectors, int(found["sectors"]))
                    for each in days:
                        self.days[each.day] = Day(*map(max, each, self.days.get(each.day, each)))
            except FileNotFoundError:
                continue
            except (OSError, ValueError, KeyError, TypeError, OverflowError) as error:
                log.warning("%s cannot be read, and is written anew: %s", file, error)

    def add(self, news: Day) -> None:
        """Add to the counts of a day. Old days are dropped by their number: the clock may be far ahead."""
        if any(news[1:]):
            before = self.days.get(news.day, Day(news.day))
            counts = (min(old + new, _COUNT_MAX) for old, new in zip(before[1:], news[1:], strict=True))
            self.days = dict(sorted(self.days.items())[-HISTORY_DAYS:])
            self.days[news.day] = Day(news.day, *counts)
            self.is_changed = True

    def note_sectors(self, today: int, count: int) -> None:
        """SMART's count of bad sectors. Only its growth counts: old drives work for years with some."""
        if count < self._sectors - _SECTORS_DROP_MAX:
            self._sectors, self.is_changed = count, True
        elif count > self._sectors:
            self.add(Day(today, bad_sectors=count - self._sectors if self._sectors >= 0 else 0))
            self._sectors, self.is_changed = count, True

    def keep(self, kept_ns: int) -> None:
        """An administrator took the disk back at this time."""
        if kept_ns > self.kept_ns:
            self.kept_ns, self.is_changed = kept_ns, True

    def packed(self) -> bytes:
        """For `save`."""
        days = sorted(self.days.values())
        found = {"uuid": self._uuid, "kept_ns": self.kept_ns, "sectors": self._sectors, "days": days}
        return json.dumps(found).encode() + b"\n"


def save(packed: bytes, files: Sequence[Path]) -> bool:
    """Write a history durably; True if any file took it. Blocks."""
    saved = False
    for file in files:
        try:
            write_file(file, packed)
            saved = True
        except OSError as error:
            log.debug("%s cannot be written: %s", file, error)
    return saved
