"""When orphans are freed: over a real machine, sessions and restarts of the master."""

from pathlib import Path

import pytest
import trio

from tests.support.waiting import until
from tests.unit.node.one_node import CHUNK_BYTES, one_node
from tests.unit.node.serving import Mount, Served, join, serving
from tests.unit.node.test_power_cut_numbers import allocate
from wormfs.core.errors import NotMasterError
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2
from wormfs.workers import collector
from wormfs.workers.collector import drop_garbage_of_forgotten_disks, free_orphans, opens_are_known

LEASE_S = 0.5
CONTENT = b"fsynced"
pytestmark = pytest.mark.timeout(30)


async def make_orphan(mount: Mount) -> int:
    """A file that is open, written, synced, and has no name any more."""
    inode = (await mount.create(b"tmp")).attributes.inode
    await mount.commit(inode, CONTENT)
    await mount.call(m.METADATA_SYNC, metadata_pb2.SyncRequest(session_id=mount.session))
    await mount.command(m.METADATA_UNLINK, filesystem_pb2.UnlinkRequest(parent=1, name=b"tmp"))
    return inode


async def collect(served: Served) -> list[int]:
    """Free what may be freed; the orphans that are left."""
    await free_orphans(served.machine, served.master)
    return served.machine.garbage.orphans()


@pytest.fixture
async def orphaned(tmp_path: Path) -> tuple[int, int]:
    """The master stopped while this session held this orphan open."""
    async with serving(tmp_path, lease_s=LEASE_S) as served, served.mount() as mine:
        return mine.session, await make_orphan(mine)


async def test_a_silent_session_keeps_its_open_files(tmp_path: Path) -> None:
    async with serving(tmp_path, lease_s=LEASE_S) as served, served.mount() as mine:
        inode = await make_orphan(mine)
        await until(lambda: mine.session in served.master.leases.expired_sessions, "the session is silent")
        assert await collect(served) == [inode]


async def test_also_across_a_failover_within_which_its_lease_ends(
    tmp_path: Path, orphaned: tuple[int, int]
) -> None:
    session, inode = orphaned
    async with serving(tmp_path, lease_s=LEASE_S) as served, served.mount(session=False) as back:
        leases = served.master.leases
        assert await collect(served) == [inode]
        await until(lambda: session in leases.expired_sessions, "the session is silent")
        assert not leases.in_grace
        assert await collect(served) == [inode]
        assert (await back.open_session(session, open_inodes=[inode])).resumed
        assert opens_are_known(leases)
        assert await collect(served) == [inode]
        shown = await back.call(m.METADATA_GET_FILE_MAP, metadata_pb2.GetFileMapRequest(inode=inode, count=1))
        assert [inline_range.data for inline_range in shown.extents] == [CONTENT]
        await back.open_session(session)  # it has nothing open any more
        assert await collect(served) == []


async def test_they_are_freed_once_the_session_is_given_up(tmp_path: Path, orphaned: tuple[int, int]) -> None:
    session, inode = orphaned
    async with serving(tmp_path, lease_s=LEASE_S) as served:
        leases = served.master.leases
        leases.keep_s = 1.5
        await until(lambda: session in leases.expired_sessions, "the session is silent")
        assert await collect(served) == [inode]
        await until(lambda: session not in leases.sessions, "the session is given up")
        assert await collect(served) == []


async def test_one_that_came_back_does_not_answer_for_another(
    tmp_path: Path, orphaned: tuple[int, int]
) -> None:
    """Only who holds a file open can tell."""
    session, inode = orphaned
    async with serving(tmp_path, lease_s=LEASE_S) as served, served.mount(session=False) as late:
        second = (await late.open_session()).session_id
    async with serving(tmp_path, lease_s=LEASE_S) as served, served.mount(session=False) as back:
        await back.open_session(second)
        await until(lambda: session in served.master.leases.expired_sessions, "the session is silent")
        assert await collect(served) == [inode]


async def test_stripes_given_back_after_a_disk_was_forgotten_leave_no_garbage_there(tmp_path: Path) -> None:
    async with serving(tmp_path, lease_s=LEASE_S) as served, served.mount() as mine:
        machine = served.machine
        if not machine.cluster.disks():
            join(served.nodes, "three", ["a", "b", "c"])
        inode = (await mine.create(b"a")).attributes.inode
        allocate(machine, mine.session, inode)
        machine.cluster.forget_disk(3)
        machine.sessions.close(mine.session)
        assert machine.garbage.disks() == [1, 2, 3]
        drop_garbage_of_forgotten_disks(machine)
        assert machine.garbage.disks() == [1, 2]


async def test_a_master_that_was_deposed_while_it_slept_deletes_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The next master may have moved one of these chunks back to its disk."""
    monkeypatch.setattr(collector, "INTERVAL_S", 0.01)
    monkeypatch.setattr(collector, "DELAY_S", 0.01)
    asked = trio.Event()

    async def confirm() -> None:
        asked.set()
        raise NotMasterError("another node is master")

    async with one_node(tmp_path) as world:
        inode = await world.write_file(bytes(2 * CHUNK_BYTES), [1, 2, 3])
        world.machine.execute(filesystem_pb2.UnlinkRequest(parent=1, name=b"file"))
        assert world.machine.garbage.free_orphan(inode)
        monkeypatch.setattr(world.machine.log, "confirm", confirm)
        deleting = collector.Collector(world.machine, world.nodes, world.links, world.master, world.repair())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(deleting.run)
            with trio.fail_after(10):
                await asked.wait()
            nursery.cancel_scope.cancel()
        assert [len((await world.store.list(disk)).chunks) for disk in (1, 2, 3)] == [1, 1, 1]
        assert world.machine.garbage.disks() == [1, 2, 3]


async def test_chunks_are_deleted_while_many_orphans_are_still_being_freed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The trash drops thousands of files at once, while a writer waits for their space."""
    for name, value in (("FREED_TOGETHER", 1), ("INTERVAL_S", 0), ("DELAY_S", 0)):
        monkeypatch.setattr(collector, name, value)
    async with one_node(tmp_path) as world, trio.open_nursery() as nursery:
        for name in (b"a", b"b", b"c", b"d", b"e"):
            await world.write_file(bytes(2 * CHUNK_BYTES), [1, 2, 3], name)
            world.machine.execute(filesystem_pb2.UnlinkRequest(parent=1, name=name))
        left: list[list[int]] = []

        def is_held(_disk: int) -> bool:
            left.append(world.machine.garbage.orphans())
            return False

        parts = world.machine, world.nodes, world.links, world.master
        repair = world.repair()
        monkeypatch.setattr(repair.comparison, "holds", is_held)
        nursery.start_soon(collector.Collector(*parts, repair).run)
        await until(lambda: left and not world.machine.garbage.disks(), "all chunks are deleted")
        assert left[0]
        nursery.cancel_scope.cancel()


async def test_writers_wait_only_for_garbage_that_can_go(tmp_path, monkeypatch):
    monkeypatch.setattr(collector, "DELAY_S", 0)
    async with one_node(tmp_path) as world, trio.open_nursery() as nursery:
        repair = world.repair()
        deleting = collector.Collector(world.machine, world.nodes, world.links, world.master, repair)
        is_collecting = world.master.space_waits.is_collecting
        inode = await world.write_file(bytes(2 * CHUNK_BYTES), [1, 2, 3], b"a")
        assert not is_collecting()
        world.machine.execute(filesystem_pb2.UnlinkRequest(parent=1, name=b"a"))
        assert is_collecting()
        monkeypatch.setattr(collector, "REPORTED_S", 0)
        assert not is_collecting()  # a kernel seems to use the file
        world.machine.garbage.free_orphan(inode)
        assert is_collecting()
        with monkeypatch.context() as held:
            held.setattr(deleting, "_is_held", lambda _: True)
            assert not is_collecting()
        nursery.start_soon(deleting.run)
        await until(lambda: not is_collecting(), "all chunks are deleted")
        monkeypatch.setattr(collector, "REPORTED_S", 3600)
        assert is_collecting()
        nursery.cancel_scope.cancel()
