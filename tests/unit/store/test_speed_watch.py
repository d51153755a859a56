"""Which disks count as slow. The clock is virtual, and each call of a disk takes a given time."""

from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
import trio
from trio.abc import Clock

from tests.unit.store.samples import open_disk
from wormfs.core.placement.slow_disks import expected_s
from wormfs.store import io_meter
from wormfs.store.disk import Disk
from wormfs.store.disk_threads import DiskThreads
from wormfs.store.speed_watch import SpeedWatch
from wormfs.system import block_devices
from wormfs.system.block_devices import Completed

SSD_S, SPINNING_S = 0.001, 0.06


class Server:
    """Three disks. Those that are not slow get chunks all the time."""

    def __init__(self, folder: Path) -> None:
        self.disks = [open_disk(folder / str(number), number) for number in (1, 2, 3)]
        for disk in self.disks:
            disk.device = disk.number
        self.calls_s = [SSD_S] * 3
        self.test_count = 0

    async def write(self, disk: Disk) -> None:
        with disk.writes.timing(expected_s(1, 1 << 20)):
            await trio.sleep(self.calls_s[disk.number - 1])

    async def test_write(self, method: Callable[[], None]) -> None:
        self.test_count += 1
        await self.write(method.__self__)

    async def load(self, disk: Disk) -> None:
        while True:
            await trio.sleep(0.1)
            if not disk.is_slow:
                await self.write(disk)

    async def slow_during(self, seconds: int) -> set[int]:
        found = set()
        for _ in range(seconds):
            await trio.sleep(1)
            found |= {disk.number for disk in self.disks if disk.is_slow}
        return found


@pytest.fixture
async def server(
    tmp_path: Path, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Server]:
    server = Server(tmp_path)
    monkeypatch.setattr(io_meter, "perf_counter", trio.current_time)
    monkeypatch.setattr(DiskThreads, "run", server.test_write)
    nursery.start_soon(SpeedWatch(lambda: server.disks).run)
    for disk in server.disks:
        nursery.start_soon(server.load, disk)
    await trio.sleep(2.5)
    yield server
    for disk in server.disks:
        disk.close()


@pytest.mark.parametrize(("slow_s", "others_s"), [(0.15, SSD_S), (0.4, SPINNING_S), (20, SPINNING_S)])
async def test_a_slow_disk_is_found_and_taken_back(
    server: Server, autojump_clock: Clock, slow_s: float, others_s: float
) -> None:
    server.calls_s = [others_s, slow_s, others_s]
    assert await server.slow_during(4) == {2}
    for _ in range(15):
        assert await server.slow_during(1) == {2}
    server.calls_s[1] = others_s
    await trio.sleep(9)
    server.test_count = 0
    assert not await server.slow_during(3)
    assert not server.test_count


@pytest.mark.parametrize(
    "calls_s",
    [(SSD_S, SPINNING_S, SSD_S), (0.3, 0.6, 0.4), (9, 9, 9)],
    ids=["a spinning disk beside SSDs", "all are slow", "the machine pauses"],
)
async def test_no_disk_is_blamed(server: Server, autojump_clock: Clock, calls_s: tuple[float, ...]) -> None:
    server.calls_s = list(calls_s)
    assert not await server.slow_during(15)


@pytest.mark.parametrize(("read_s", "pause_s", "slow"), [(0.005, 0.01, {2}), (0.025, 0.0, set())])
async def test_reads_excuse_slow_writes_only_while_they_use_the_disk(
    server, autojump_clock, nursery, read_s, pause_s, slow
):
    async def read():
        while True:
            with server.disks[1].reads.timing(expected_s(1)):
                await trio.sleep(read_s)
            await trio.sleep(pause_s)

    server.calls_s[1] = 0.5
    nursery.start_soon(read)
    assert await server.slow_during(4) == slow


async def test_a_disk_with_a_long_queue_is_not_slow(
    server: Server, autojump_clock: Clock, nursery: trio.Nursery
) -> None:
    server.calls_s[1] = 0.5
    for _ in range(20):
        nursery.start_soon(server.load, server.disks[1])
    assert not await server.slow_during(8)


@pytest.mark.parametrize(
    ("requests_s", "bytes_s", "is_slow"),
    [(45, 0, False), (30, 20e6, False), (35, 0, True), (20, 20e6, True)],
)
async def test_a_disk_that_other_programs_keep_busy_is_not_slow(
    server, autojump_clock, monkeypatch, requests_s, bytes_s, is_slow
):
    def completed(_):
        return Completed(0, int(requests_s * trio.current_time()), int(bytes_s * trio.current_time()))

    monkeypatch.setattr(block_devices, "completed", completed)
    server.calls_s[1] = 0.5
    assert bool(await server.slow_during(8)) == is_slow


@pytest.mark.parametrize(("read_s", "is_slow"), [(0.0002, True), (0.01, False)])
async def test_quick_reads_do_not_keep_a_device_busy(server, autojump_clock, monkeypatch, read_s, is_slow):
    def completed(_):
        count = int(100 * trio.current_time())
        return Completed(count, count // 20, count << 20, count << 20, count * read_s)

    monkeypatch.setattr(block_devices, "completed", completed)
    server.calls_s[1] = 0.5
    assert bool(await server.slow_during(8)) == is_slow
