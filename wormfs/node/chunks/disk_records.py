"""The DiskHealth service: a node collects the evidence on its disks, and the master judges it.

A drive's own figures come from `smartctl --json` (smartmontools 7.0 or later).
"""

import json
import logging
import os
import re
import shlex
import subprocess
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import trio

from wormfs.core.placement.disk_health import DAY_NS, HISTORY_DAYS, Day
from wormfs.core.placement.slow_disks import BUSY_LOAD
from wormfs.rpc import methods as m
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import disk_care_pb2 as pb
from wormfs.settings.node import DiskHealthConfig
from wormfs.store import disk_history
from wormfs.store.disk import Disk
from wormfs.store.layout import HEALTH_NAME
from wormfs.system.block_devices import Drive, drive_of, printable_line
from wormfs.system.clocks import wall_time_ns
from wormfs.system.worker import NodeWorker

TIMEOUT_S = 60.0
_REALLOCATED = 5
"""This ATA attribute counts retired sectors or blocks under all the names that drivedb.h gives it."""
_PENDING = ("Current_Pending_Sector", "Pending_Sector_Count")
"""Names of attribute 197. Under its other names in drivedb.h it counts ECC or read errors, or nothing."""
_EVER_PENDING = "Total_Pending_Sectors"
"""Attribute 197 of drives that do not lower it when they reallocate a sector."""
_NVME_WARNINGS = {
    0x01: "the spare blocks are used up",
    0x04: "the drive is no longer reliable",
    0x08: "the drive is read-only",
    0x10: "the drive's power-loss protection has failed",  # a power cut may lose writes that were synced
}
"""Bits of NVMe's critical warning. Heat (0x02) is left out: it passes, and it hits all drives of a server.
So is the persistent memory region (0x20), which holds no files."""
_COUNT_MAX = 1 << 32
LOOK_S = 2.0
PROBES_KEPT = 60
"""The store makes a test write every 30 s: half an hour."""
log = logging.getLogger(__name__)


class Smart(NamedTuple):
    """What a drive says of itself."""

    problem: str = ""  # why nothing is known
    failure: str = ""
    bad_sectors: int = 0  # in its whole life
    pending_sectors: int = 0


async def ask_smartctl(command: str, device: str) -> Smart:
    """Run `command`, such as `sudo smartctl`. A sleeping drive is not woken. Never raises."""
    if not device:
        return Smart("its folder is not on exactly one drive")
    try:
        arguments = [*shlex.split(command), "--json", "--health", "--attributes", "--nocheck=standby", device]
        # In a thread: a process that hangs in the kernel cannot be killed, and must not hold up the node.
        done = await trio.to_thread.run_sync(
            lambda: subprocess.run(
                arguments, stdin=subprocess.DEVNULL, capture_output=True, timeout=TIMEOUT_S, check=False
            ),
            abandon_on_cancel=True,
        )
    except FileNotFoundError:
        return Smart(f"`{command}` is not installed")
    except (OSError, ValueError, subprocess.TimeoutExpired) as error:
        return Smart(f"`{command}` failed: {error}")
    return parse_smart(done.stdout, done.stderr)  # its exit code is not 0 for a failing drive either


def parse_smart(output: bytes, errors: bytes = b"") -> Smart:
    """The values in smartctl's output. Whatever cannot be understood is a `problem`, never a `failure`."""
    try:
        found = json.loads(output)
        if not isinstance(found.get("smart_status", {}).get("passed"), bool):
            messages = found.get("smartctl", {}).get("messages", [])
            return Smart(printable_line(messages[0]["string"]) if messages else "the drive has no SMART")
        return _values(found)
    except ValueError, TypeError, KeyError, AttributeError, OverflowError:
        return Smart(
            printable_line(errors.decode(errors="replace")) or "the output of smartctl cannot be understood"
        )


def _values(found: Any) -> Smart:
    if nvme := found.get("nvme_smart_health_information_log"):
        warnings = [text for bit, text in _NVME_WARNINGS.items() if nvme.get("critical_warning", 0) & bit]
        return Smart("", ", ".join(warnings), _count(nvme.get("media_errors", 0)))
    table = found.get("ata_smart_attributes", {}).get("table", [])
    reallocated = sum(_raw_count(each) for each in table if each["id"] == _REALLOCATED)
    pending = sum(_raw_count(each) for each in table if each.get("name") in _PENDING)
    ever_pending = sum(_raw_count(each) for each in table if each.get("name") == _EVER_PENDING)
    failure = ""
    if not found["smart_status"]["passed"]:
        failing = ", ".join(each["name"] for each in table if each.get("when_failed") == "now")
        failure = printable_line("the drive expects to fail" + (f" ({failing})" if failing else ""))
    bad = max(reallocated + pending, ever_pending) + _count(found.get("scsi_grown_defect_list", 0))
    return Smart("", failure, bad, pending)


def _raw_count(attribute: Any) -> int:
    """The count as smartctl shows it, such as the 3 of `3 (2000 7)`. `value` has all of these in one."""
    shown = re.fullmatch(r"([0-9]+)( \(.*\))?", attribute["raw"].get("string", ""))
    return _count(shown[1] if shown else attribute["raw"]["value"])


def _count(value: Any) -> int:
    """Some vendors keep other figures in the upper bytes of a raw value."""
    return int(value) % _COUNT_MAX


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
