"""The metadata on a real file system that fills up: a clear error, nothing lost, and on it goes."""

import errno
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from tests.support.waiting import until
from wormfs.core.errors import NoSpaceError, UnavailableError
from wormfs.core.types import Policy
from wormfs.metadata import upkeep
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state import files as state_files
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1 import types_pb2

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(os.geteuid() != 0, reason="mounts file systems"),
    pytest.mark.timeout(120),
]
SEGMENT = 256 * 1024


def small_disk(folder: Path, name: str, size: str) -> Path:
    """An ext4 file system of its own."""
    image, point = folder / f"{name}.img", folder / name
    point.mkdir()
    with image.open("wb") as file:
        file.truncate(int(size.removesuffix("M")) << 20)
    subprocess.run(["mkfs.ext4", "-q", str(image)], check=True, timeout=30)
    subprocess.run(["mount", "-o", "loop", str(image), str(point)], check=True, timeout=30)
    return point


@pytest.fixture
def disks(tmp_path: Path) -> Iterator[list[Path]]:
    made: list[Path] = []
    try:
        made.extend(small_disk(tmp_path, name, "32M") for name in ("one", "two"))
        yield made
    finally:
        for point in made:
            subprocess.run(["umount", str(point)], check=True, timeout=30)


def fill_up(disk: Path, leave_bytes: int = 0) -> Path:
    """Take all its space but `leave_bytes`; the file to delete."""
    ballast = disk / "ballast"
    with ballast.open("wb", buffering=0) as file:
        for step in (1 << 20, 4096):
            try:
                while True:
                    file.write(bytes(step))
            except OSError:
                continue
        file.truncate(max(0, ballast.stat().st_size - leave_bytes))
        os.fsync(file.fileno())
    return ballast


class Writer:
    """Makes files and knows which were answered."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.session = machine.sessions.open("test")
        self.operation = 0
        self.made: list[bytes] = []
        self.refusal = ""

    def make(self) -> None:
        self.operation += 1
        name = b"file-%06d" % self.operation
        caller = types_pb2.Caller(
            session_id=self.session, operation=self.operation, acknowledged=max(0, self.operation - 10)
        )
        self.machine.execute(
            fs.MakeNodeRequest(caller=caller, parent=1, name=name, mode=0o100644, exclusive=True)
        )
        self.made.append(name)

    def is_refused(self) -> bool:
        """Try to make one file more. When it is refused, `refusal` says why."""
        try:
            self.make()
        except (NoSpaceError, UnavailableError) as error:
            self.refusal = error.message
            return True
        return False


def names(machine: Machine) -> list[bytes]:
    found: list[bytes] = []
    while True:
        reply = machine.execute(
            fs.ReadDirRequest(inode=1, limit=10_000, after=found[-1] if found else b"")
        ).reply
        assert isinstance(reply, fs.ReadDirReply)
        found += [entry.name for entry in reply.entries]
        if reply.end:
            return found


@pytest.mark.parametrize("leave_bytes", [600 * 1024, 0], ids=["nearly", "wholly"])
async def test_full_disks_refuse_until_there_is_space(disks: list[Path], leave_bytes: int) -> None:
    machine = Machine.open(disks, copies=2, segment_bytes=SEGMENT)
    machine.cluster.form("cluster", "test", Policy(2, 1, 65536))
    writer = Writer(machine)
    async with trio.open_nursery() as nursery:
        await nursery.start(upkeep.run, machine.keeper)
        for _ in range(300):
            writer.make()
        ballast = [fill_up(disk, leave_bytes) for disk in disks]
        await until(writer.is_refused, "a full disk refuses changes")
        if leave_bytes:
            assert "nearly full: free some space" in writer.refusal
            assert len(names(machine)) == len(writer.made)  # queries are served on
            machine.execute(fs.UnlinkRequest(parent=1, name=writer.made.pop()))
        for path in ballast:
            path.unlink()
        await until(lambda: not writer.is_refused(), "changes are served again")
        for _ in range(300):
            writer.make()
        assert names(machine) == writer.made
        nursery.cancel_scope.cancel()
    machine.close()
    machine = Machine.open(disks, copies=2, segment_bytes=SEGMENT)
    assert names(machine) == writer.made
    assert list(machine.check_namespace()) == []
    machine.close()


async def test_the_state_leaves_a_full_disk_for_one_with_room(disks: list[Path]) -> None:
    machine = Machine.open(disks, copies=2, segment_bytes=SEGMENT)
    machine.cluster.form("cluster", "test", Policy(2, 1, 65536))
    writer = Writer(machine)
    async with trio.open_nursery() as nursery:
        await nursery.start(upkeep.run, machine.keeper)
        for _ in range(300):
            writer.make()
        fill_up(disks[0], 600 * 1024)
        state = disks[0] / "metadata" / "state"
        await until(lambda: not state.exists(), "the state has left the full disk")
        for _ in range(300):
            writer.make()
            await machine.keeper.commit_when_settled()
        assert names(machine) == writer.made
        nursery.cancel_scope.cancel()
    machine.close()
    machine = Machine.open(disks, copies=2, segment_bytes=SEGMENT)
    assert names(machine) == writer.made
    machine.close()


async def test_a_master_that_can_give_way_does_so_once_before_it_refuses(disks: list[Path]) -> None:
    """With etcd another replica may have room. If none has, this one is elected again, and must stay."""
    machine = Machine.open(disks, copies=2, segment_bytes=SEGMENT)
    keeper, ended = machine.keeper, list[str]()
    keeper.on_loss = ended.append
    ballast = [fill_up(disk, 2 * SEGMENT) for disk in disks]
    await keeper.space.mind()
    assert (len(ended), keeper.has_space, keeper.short_of_space) == (1, False, "")
    await keeper.space.mind()
    assert (len(ended), keeper.has_space, "nearly full" in keeper.short_of_space) == (1, False, True)
    for path in ballast:
        path.unlink()
    await keeper.space.mind()
    assert (len(ended), keeper.has_space, keeper.short_of_space) == (1, True, "")
    machine.close()


async def test_freed_space_ends_the_pause_after_a_slow_failure(disks, monkeypatch) -> None:
    machine = Machine.open(disks, copies=2, segment_bytes=SEGMENT)
    space, now_s, tries = machine.keeper.space, [0.0], []

    ballast = fill_up(disks[0], 40 * SEGMENT)

    async def fail_slowly() -> bool:
        tries.append(fill_up(disks[1], 2 * SEGMENT) if not tries else None)  # after the last measure
        if len(tries) == 2:
            ballast.unlink()
        now_s[0] += 100
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr("wormfs.metadata.space.time", SimpleNamespace(monotonic=lambda: now_s[0]))
    monkeypatch.setattr(space, "_place_state", fail_slowly)
    with pytest.raises(OSError, match="full"):
        await space.mind()
    tries[0].unlink()
    for _ in ("freed after the attempt", "freed during it"):
        with pytest.raises(OSError, match="full"):
            await space.mind()
    now_s[0] += 399
    await space.mind()  # no more space was freed
    assert len(tries) == 3
    machine.close()


@pytest.mark.parametrize("rounds", [0, 1])
async def test_freed_space_ends_the_pause_after_a_failed_rebuild(disks, rounds) -> None:
    machine = Machine.open(disks, copies=2, segment_bytes=SEGMENT)
    keeper = machine.keeper
    machine.cluster.form("cluster", "test", Policy(2, 1, 65536))
    ballast = [fill_up(disk, 8 * SEGMENT) for disk in disks]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(state_files, "rebuild", Mock(side_effect=UnavailableError("no space")))
        with pytest.raises(UnavailableError):
            keeper.rebuild_state("the disk is full")
    keeper._rebuild_pause.until_s += 400  # as after a long attempt
    for _ in range(rounds):
        await upkeep.care(keeper)
    assert keeper.is_lost
    ballast[0].unlink()
    await upkeep.care(keeper)
    assert not keeper.is_lost
    machine.close()
