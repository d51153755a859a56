"""The DiskHealth service: a node collects the evidence on its disks, and the master judges it."""

import logging
import os
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import trio

from wormfs.core.placement.disk_health import DAY_NS, HISTORY_DAYS, Day
from wormfs.core.placement.slow_disks import BUSY_LOAD
from wormfs.node.chunks.smart import Smart, ask_smartctl
from wormfs.rpc import methods as m
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import disk_care_pb2 as pb
from wormfs.settings.node import DiskHealthConfig
from wormfs.store import disk_history
from wormfs.store.disk import Disk
from wormfs.store.layout import HEALTH_NAME
from wormfs.system.block_devices import Drive, drive_of
from wormfs.system.clocks import wall_time_ns
from wormfs.system.worker import NodeWorker

log = logging.getLogger(__name__)

LOOK_S = 2.0
PROBES_KEPT = 60
"""The store makes a test write every 30 s: half an hour."""


class _Record:
    """One disk's evidence."""

    def __init__(self, disk: Disk, home: Path | None) -> None:
        self.disk = disk
        self.history = disk_history.DiskHistory(disk.uuid)
        self.drive = Drive()
        self.smart = Smart("it is not read yet")
        self.probes_s: deque[float] = deque(maxlen=PROBES_KEPT)
        self._outside = [home / f"health-{disk.uuid}.json"] if home else []
        self._io_errors = 0  # of the disk's count, so many are in the history

    @property
    def files(self) -> list[Path]:
        return [*self._outside, *([self.disk.path / HEALTH_NAME] if self.disk.online else [])]

    async def look(self) -> None:
        """Take the disk's new figures, and save the history."""
        count = self.disk.io_errors
        self.history.add(Day(wall_time_ns() // DAY_NS, io_errors=count - self._io_errors))
        self._io_errors = count
        while self.disk.probes_s:
            probe_s = self.disk.probes_s.popleft()
            if not _is_busy():
                self.probes_s.append(probe_s)
        if self.history.is_changed and self.files:
            self.history.is_changed = False
            packed = self.history.packed()
            if not await trio.to_thread.run_sync(
                disk_history.save, packed, self.files, abandon_on_cancel=True
            ):
                self.history.is_changed = True

    def message(self) -> pb.DiskHistory:
        probes_us = sorted(round(each * 1e6) for each in self.probes_s) or [0]
        today = wall_time_ns() // DAY_NS
        days = [each for each in sorted(self.history.days.values()) if 0 <= today - each.day < HISTORY_DAYS]
        return pb.DiskHistory(
            disk=self.disk.number,
            days=[pb.DiskDay(**each._asdict()) for each in days],
            kept_ns=self.history.kept_ns,
            kind=self.drive.kind,
            device=self.drive.device,
            model=self.drive.model,
            serial=self.drive.serial,
            probe_count=len(self.probes_s),
            fast_probe_us=probes_us[len(probes_us) // 10],
            usual_probe_us=probes_us[len(probes_us) // 2],
            smart_failure=self.smart.failure,
            smart_problem=self.smart.problem,
            pending_sectors=self.smart.pending_sectors,
        )


def _is_busy() -> bool:
    with suppress(OSError):
        return os.getloadavg()[0] > BUSY_LOAD * (os.cpu_count() or 1)
    return False


class DiskRecords:
    """Of the node's disks; `disks` may change. `home`: the node's folder outside its disks."""

    def __init__(self, disks: Sequence[Disk], config: DiskHealthConfig, home: Path | None) -> None:
        self._disks = disks
        self._config = config
        self._home = home
        self._records: list[_Record] = []

    def register(self, registry: Registry) -> None:
        """Add the handler; it answers nodes only."""
        registry.add(m.DISKHEALTH_EXCHANGE_DISK_RECORDS, self._exchange)

    def start(self, nursery: trio.Nursery) -> None:
        """Watch the disks in the background, if that is turned on."""
        if self._config.every_s:
            nursery.start_soon(self._run)

    async def _run(self) -> None:
        watched: dict[Disk, trio.CancelScope] = {}

        async def watch(disk: Disk, scope: trio.CancelScope) -> None:
            with scope:
                await self._watch(_Record(disk, self._home))

        def watch_new() -> None:
            for disk in watched.keys() - set(self._disks):
                watched.pop(disk).cancel()
            self._records = [record for record in self._records if record.disk in watched]
            for disk in set(self._disks) - watched.keys():  # a task for each: a disk may hang
                watched[disk] = trio.CancelScope()
                nursery.start_soon(watch, disk, watched[disk])

        async with trio.open_nursery() as nursery:
            worker = NodeWorker("disk-records", "begins a health record for each new disk", log)
            await worker.run(watch_new, LOOK_S, at_once=True)

    async def _watch(self, record: _Record) -> None:
        await trio.to_thread.run_sync(record.history.load, record.files, abandon_on_cancel=True)
        record.drive = await trio.to_thread.run_sync(drive_of, record.disk.path, abandon_on_cancel=True)
        self._records.append(record)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_smart, record)
            worker = NodeWorker(f"disk-record {record.disk.path}", "records the disk's errors and speed", log)
            await worker.run(record.look, min(LOOK_S, self._config.every_s), at_once=True)

    async def _watch_smart(self, record: _Record) -> None:
        if not self._config.smartctl:
            record.smart = Smart("`disk_health.smartctl` is empty")
            return

        async def ask() -> None:
            smart = await ask_smartctl(self._config.smartctl, record.drive.device)
            if smart.problem:  # a drive that sleeps, or does not answer, has not become better
                record.smart = record.smart._replace(problem=smart.problem)
            else:
                record.smart = smart
                record.history.note_sectors(wall_time_ns() // DAY_NS, smart.bad_sectors)

        worker = NodeWorker(f"smart {record.disk.path}", "reads the drive's SMART values", log)
        # The first round does not fall into the node's start.
        await worker.run(ask, self._config.every_s, rest_s=self._config.smart_every_s)

    async def _exchange(
        self, _: RequestContext, request: pb.DiskRecordsRequest, __: DataBuffer | None
    ) -> pb.DiskRecordsReply:
        records = {record.disk.number: record for record in self._records if record.disk.number}
        for news in request.news:
            if news.disk in records:
                records[news.disk].history.add(Day(wall_time_ns() // DAY_NS, news.bad_chunks))
                records[news.disk].history.keep(news.kept_ns)
        return pb.DiskRecordsReply(disks=[record.message() for record in records.values()])
