"""In a trash of a million entries, work costs what it touches, and no step of it holds the master for long.

Costs are instructions of SQLite, of which reading a row takes about ten. The same bounds hold for both sizes.
"""

from contextlib import contextmanager

import pytest
import trio

from tests.support.run.sampling import runs_whole
from tests.support.work import without_timers
from tests.unit.master.test_share_gate import shared
from tests.unit.master.trash_world import DAY_S, ROOT, TrashWorld
from tests.unit.workers.test_trash_keeper import AMPLE, keeper_of, set_servers
from wormfs.core.model.records import Inode
from wormfs.core.model.trash import TrashRow
from wormfs.core.trash.keeping import FREE_MIN_BYTES, PAGE
from wormfs.master.snapshots import comparing
from wormfs.master.trash import space_search
from wormfs.metadata.space_keeper import SpaceKeeper
from wormfs.node.admin import trash as admin
from wormfs.rpc.v1 import trash_pb2 as pb
from wormfs.workers import trash

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
STEP_MAX = 150_000
_UNIT = 100


class Costs(trio.abc.Instrument):
    def __init__(self):
        self.statements, self.total, self.step, self.longest_step = [], 0, 0, 0
        self.is_counted = without_timers()

    def count(self):
        if not self.is_counted():
            return
        self.total += _UNIT
        self.step += _UNIT
        self.longest_step = max(self.longest_step, self.step)

    def before_task_step(self, _task):
        self.step = 0


@contextmanager
def costing(t, what, at_most):
    connection, costs = t.machine.keeper.state.connection, Costs()
    connection.set_progress_handler(costs.count, _UNIT)
    connection.set_trace_callback(costs.statements.append)
    trio.lowlevel.add_instrument(costs)
    yield
    trio.lowlevel.remove_instrument(costs)
    connection.set_progress_handler(None, 0)
    connection.set_trace_callback(None)
    print(f"{what}: {len(costs.statements)} statements, {costs.total} in all, {costs.longest_step} at once")
    assert (what, costs.total <= at_most, costs.longest_step <= STEP_MAX) == (what, True, True)
    kinds = {
        each.translate(dict.fromkeys(b"0123456789")): each for each in costs.statements if " trash " in each
    }
    for statement in kinds.values():
        for *_, plan in connection.execute(f"EXPLAIN QUERY PLAN {statement}"):
            assert not plan.startswith(("SCAN trash", "USE TEMP")), statement


def fill(t, count):
    """Copy the rows of one deleted directory and file: half in a deleted tree, half in /music/busy."""
    t.make("/music/busy/", "/music/tree/", "/music/tree/folder/", "/music/tree/folder/file")
    busy, state = t.row("/music/busy").inode, t.machine.keeper.state
    t.remove("/music/tree")
    file, folder = state.trash.oldest(state.inodes.get(busy).share, 2)
    state.begin()
    state.inodes.flush()
    inode, number = state.inodes.next_number, state.trash.next_number
    numbers = f"WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i + 1 < {count}) "
    in_tree = f"i < {count // 2}"
    is_folder = f"{in_tree} AND i % 10 = 0"
    columns = [each[1] for each in state.connection.execute("PRAGMA table_info(inodes)")]
    assert len(columns) == len(Inode._fields)
    state.connection.execute(
        f"{numbers} INSERT INTO inodes SELECT {inode} + i, {', '.join(columns[1:])} FROM n "
        f"CROSS JOIN inodes ON inode = iif({is_folder}, {folder.inode}, {file.inode})"
    )
    parent = f"iif({is_folder}, {folder.parent}, iif({in_tree}, {inode} + i / 10 * 10, {busy}))"
    state.connection.execute(
        f"{numbers} INSERT INTO trash SELECT {number} + i, {parent}, CAST(i AS BLOB), {inode} + i, "
        f"{', '.join(TrashRow._fields[4:])} FROM n CROSS JOIN trash ON number = {file.number}"
    )
    state.inodes.use_number(inode + count)
    state.head.raise_to("last_trash_entry", number + count)
    held = state.trash.shares[file.share]
    state.trash.put_share(file.share, held._replace(entries=held.entries + count))


async def test_work_costs_what_it_touches(tmp_path, monkeypatch):
    count = 1_000_000 if runs_whole() else 30_000
    monkeypatch.setattr(SpaceKeeper, "warning", "")
    monkeypatch.setattr(comparing, "WORK_S", 0)  # every chance to rest is taken
    monkeypatch.setattr(admin, "LIST_S", 900)
    monkeypatch.setattr(trash, "LOOK_S", 0)  # a round drops or reads one page
    monkeypatch.setattr(trash, "EXPIRE_S", 0)
    monkeypatch.setattr(space_search, "AGAIN_PART", 1 << 30)
    async with shared(tmp_path) as world:
        t = TrashWorld(world, monkeypatch)
        await t.keep(DAY_S)
        set_servers(t, small=[AMPLE], large=[AMPLE] * 3)
        fill(t, count)
        keeper, files = keeper_of(t), [f"/photos/a/b/{number}" for number in range(10)]
        t.make("/photos/a/", "/photos/a/b/", *files)
        with costing(t, "rm", 10_000):
            t.remove("/photos/a/b")
        with costing(t, "list a folder", 5_000):
            assert await t.listed("/photos") == ["/photos/a/b"]
        with costing(t, "list all", 50_000):
            assert len(await t.listed()) == admin.LIST_DEFAULT
        with costing(t, "undelete a deleted folder", 30_000):
            assert (await t.undelete("/photos/a/b")).restored == 11
        t.remove(*files)
        with costing(t, "undelete into a folder", 30_000):
            assert (await t.undelete("/photos/a")).restored == 10
        t.remove(*files)
        with costing(t, "trash remove", 10_000):
            assert await t.empty("/photos/a") == 10
        with costing(t, "status, and an idle round", 1_000):
            await admin.get_status(t.cluster, ROOT, pb.GetTrashStatusRequest())
            await keeper.look()

        t.store("/music/stored", [1, 2, 3])
        t.remove("/music/stored")
        set_servers(t, small=[FREE_MIN_BYTES - 1], large=[AMPLE] * 3)
        with costing(t, "give way behind all other entries", 40 * count):
            for _ in range(count // PAGE + 2):
                await keeper.look()
        assert not t.size_bytes
        t.store("/music/elsewhere", [2, 3, 4])
        t.remove("/music/elsewhere")
        set_servers(t, small=[0], large=[AMPLE] * 3)
        with costing(t, "give way again", 2_000):
            await keeper.look()
            await keeper.look()

        t.wait(DAY_S)
        with costing(t, "expire a page", STEP_MAX):
            await keeper.look()
        assert keeper._totals().entries == count + 4 - PAGE
