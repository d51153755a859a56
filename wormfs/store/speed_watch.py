"""Finds the slow and the hanging disks of a node, and notices when they recover.

A slow disk gets no new chunks. So while any disk looks slow, the idle ones get test writes: they show the
recovery, and give fresh figures to compare with. The rule is in core/placement/slow_disks.py.
"""

import logging
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from operator import sub
from statistics import median_low

import trio

from wormfs.core.placement import slow_disks
from wormfs.store.disk import Disk
from wormfs.store.disk_threads import DiskThreads
from wormfs.system import block_devices
from wormfs.system.worker import NodeWorker

logger = logging.getLogger(__name__)

SAMPLE_S = 1.0
_SAMPLES = 5
"""Their median counts, so a verdict takes three."""
_TEST_PAUSE_MAX_S = 30.0
_TEST_PAUSE_PART = 1 / 30
"""Test writes get rarer: the pause is this part of the time for which a disk has looked slow."""


class _Samples:
    """The slowness of one disk in the last intervals in which it was used."""

    def __init__(self, disk: Disk) -> None:
        self.disk = disk
        self.last = 0.0
        self.is_written = False
        self.is_tested = False
        self._values = deque([1.0] * _SAMPLES, maxlen=_SAMPLES)
        self._thread = DiskThreads(1)
        self._completed: block_devices.Completed | None = None
        self._taken_s = trio.current_time()

    def take(self, *, shares_device: bool) -> None:
        reads, writes = self.disk.reads.take(), self.disk.writes.take()
        self.is_written = writes.busy_s > 0
        is_saturated = not shares_device and self._is_saturated()
        # Quick reads alone say little: they may come from the page cache, or from a frozen file system.
        if not self.is_written and reads.busy_s < SAMPLE_S / 2:
            return
        writes_hang = writes.busy_s > SAMPLE_S / 2 and not writes.done_s
        done_s = max(slow_disks.SEEK_S, 0 if writes_hang else reads.done_s + writes.done_s)
        # Reads can delay writes only while they run, so the rest of the time is that of the writes alone.
        of_writes = (writes.busy_s - reads.busy_s) / max(slow_disks.SEEK_S, writes.done_s)
        self.last = max(1.0, max(reads.busy_s, writes.busy_s) / done_s, of_writes)
        self._values.append(1.0 if is_saturated else self.last)
        self.disk.slowness = median_low(self._values)

    def _is_saturated(self) -> bool:
        """Whether the device does half the work of a spinning disk, be it for metadata or other programs."""
        before, now = self._completed, block_devices.completed(self.disk.device)
        passed_s = trio.current_time() - self._taken_s
        self._completed, self._taken_s = now, trio.current_time()
        if before is None or now is None or (self.is_written and now.writes == before.writes):
            return False
        new = block_devices.Completed(*map(sub, now, before))
        # An SSD whose writes are slow may still read quickly, and such reads hold no write up.
        reads_s = min(slow_disks.expected_s(new.reads, new.read_bytes), new.read_s)
        return reads_s + slow_disks.expected_s(new.writes, new.length_bytes - new.read_bytes) >= passed_s / 2

    @property
    def looks_slow(self) -> bool:
        disk = self.disk
        is_high = self._values[-1] > slow_disks.SLOW_FACTOR or disk.slowness > slow_disks.RECOVERED_FACTOR
        return disk.online and (is_high or disk.holds_up_metadata())

    async def test(self) -> None:
        try:
            await self._thread.run(self.disk.test_speed)
        finally:
            self.is_tested = False


class SpeedWatch:
    """Sets `slowness` and `is_slow` of the disks."""

    def __init__(self, disks: Callable[[], Sequence[Disk]]) -> None:
        self._disks = disks
        self._samples: dict[Disk, _Samples] = {}
        self._looks_slow_since_s: dict[Disk, float] = {}
        self._tested_s = float("-inf")

    async def run(self) -> None:
        """Watch until cancelled."""
        async with trio.open_nursery() as nursery:
            worker = NodeWorker("disk-speed", "finds slow disks", logger)
            await worker.run(partial(self._round, nursery), SAMPLE_S)

    def _round(self, nursery: trio.Nursery) -> None:
        disks = self._disks()
        devices = [disk.device for disk in disks]
        for disk in disks:
            if disk not in self._samples:
                self._samples[disk] = _Samples(disk)
            self._samples[disk].take(shares_device=devices.count(disk.device) > 1)
        for disk in disks:
            self._judge(disk)
        if self._are_tests_due():
            self._tested_s = trio.current_time()
            for each in self._samples.values():
                if each.disk.online and not each.is_written and not each.is_tested:
                    each.is_tested = True
                    nursery.start_soon(each.test)

    def _judge(self, disk: Disk) -> None:
        others = [each for each in self._samples.values() if each.disk is not disk and each.disk.online]
        # When all disks slow down at once, the medians of the less busy ones lag behind.
        figures = [max(each.disk.slowness, 0 if disk.is_slow else each.last) for each in others]
        is_slow = slow_disks.is_slow(disk.slowness, figures, was_slow=disk.is_slow)
        if is_slow != disk.is_slow:
            disk.is_slow = is_slow
            logger.warning("disk %d (%s) is %s", disk.number, disk.path, "slow" if is_slow else "fast again")

    def _are_tests_due(self) -> bool:
        now_s, before = trio.current_time(), self._looks_slow_since_s
        since_s = {disk: before.get(disk, now_s) for disk, each in self._samples.items() if each.looks_slow}
        self._looks_slow_since_s = since_s
        if not since_s:
            return False
        pause_s = min(_TEST_PAUSE_MAX_S, _TEST_PAUSE_PART * (now_s - max(since_s.values())))
        return now_s >= self._tested_s + pause_s
