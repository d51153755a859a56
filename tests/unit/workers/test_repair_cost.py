"""Repair, drains and the status read only the stripes that concern them; repair waits for no long survey."""

from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from tests.support.waiting import until
from tests.unit.node.one_node import CHUNK_BYTES, ROOMY, OneNode, one_node
from tests.unit.workers.test_repair_limits import CONTENT, disk_state
from wormfs.core.model.jobs import JobKind, JobState
from wormfs.core.placement.repair import Need
from wormfs.metadata.state.scans import StripesPage
from wormfs.workers import repair as repair_module
from wormfs.workers import repair_passes
from wormfs.workers.health import Health
from wormfs.workers.jobs import Jobs
from wormfs.workers.survey import Survey

pytestmark = pytest.mark.timeout(60)
ONE_STRIPE = CONTENT[: 2 * CHUNK_BYTES]


def watch_pages(world: OneNode, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The inode of each stripe that a walk reads from now on."""
    inodes: list[int] = []
    read = world.machine.content.stripes_page

    def noted(*arguments: object) -> StripesPage:
        page = read(*arguments)
        inodes.extend(each.inode for each in page.stripes)
        return page

    monkeypatch.setattr(world.machine.content, "stripes_page", noted)
    return inodes


def is_on(world: OneNode, inode: int, disk: int) -> bool:
    return any(disk in each.disks for each in world.stripes(inode))


def lose(world: OneNode, *disks: int) -> None:
    for disk in disks:
        world.nodes.heartbeat(disk_state(world, disk, online=False))


async def test_status_counts_the_stripes_written_since_the_last_round(tmp_path: Path) -> None:
    """On full disks nothing else limits what `status` says may fail."""
    async with one_node(tmp_path) as world:
        health = Health(world.machine, world.nodes)
        world.nursery.start_soon(health.run)
        assert (await health.counted(10)).stripes == 0
        await world.write_file(ONE_STRIPE, [1, 2, 4])
        danger = await health.counted(10)
        assert (danger.stripes, danger.disks, danger.servers) == (1, 1, 0)


async def test_repair_and_status_read_only_the_stripes_of_a_lost_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with one_node(tmp_path) as world:
        await world.write_file(CONTENT, [1, 2, 3], b"other")
        inode = await world.write_file(ONE_STRIPE, [1, 2, 4])
        read, health = watch_pages(world, monkeypatch), Health(world.machine, world.nodes)
        repair = world.repair(after_s=1e9)
        world.nursery.start_soon(health.run)
        world.nursery.start_soon(repair.run)
        await world.rounds.pass_by(1)
        assert ((await health.counted(10)).stripes, repair.used_bytes[1], read) == (7, 7 * CHUNK_BYTES, [])
        lose(world, 4)
        danger = await health.counted(10)
        assert (danger.stripes, danger.missing_chunks) == (7, 1)
        repair.start_now()
        await until(lambda: repair.empty_disks == (4,), "the disk is empty")
        assert set(read) == {inode}
        assert await world.read(inode) == ONE_STRIPE


async def test_a_drain_reads_only_the_stripes_of_its_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with one_node(tmp_path) as world:
        await world.write_file(ONE_STRIPE, [1, 2, 3], b"other")
        inode = await world.write_file(CONTENT, [1, 2, 4])
        read, repair = watch_pages(world, monkeypatch), world.repair()
        jobs = Jobs(world.machine, world.nodes, world.links, repair)
        world.nursery.start_soon(repair.run)
        world.nursery.start_soon(jobs.run)
        jobs.start(JobKind.DRAIN, disks=[4])
        await until(lambda: world.machine.jobs()[0].state == JobState.DONE, "the drain is done")
        assert (set(read), world.machine.jobs()[0].done_bytes) == ({inode}, 6 * CHUNK_BYTES)
        assert not is_on(world, inode, 4)


async def test_repair_needs_no_index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with one_node(tmp_path) as world:
        inode = await world.write_file(ONE_STRIPE, [1, 2, 4])
        index = world.machine.keeper.state.stripe_index
        monkeypatch.setattr(index, "build_page", lambda _: None)
        index.distrust()
        world.machine.keeper.state.connection.execute("DELETE FROM stripe_lists")
        lose(world, 4)
        repair = world.repair(after_s=0.0)
        world.nursery.start_soon(repair.run)
        await until(lambda: repair.empty_disks == (4,), "the disk is empty")
        assert not is_on(world, inode, 4)
        assert await world.read(inode) == ONE_STRIPE


async def test_repair_begins_before_a_long_survey_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = Survey.run

    async def endless(survey: Survey, after_page: Callable[[], None]) -> None:
        await run(survey, after_page)
        await trio.sleep_forever()

    monkeypatch.setattr(Survey, "run", endless)
    monkeypatch.setattr(repair_module, "HEAD_START_S", 0.01)
    async with one_node(tmp_path) as world:
        inode = await world.write_file(CONTENT, [1, 2, 4])
        lose(world, 4)
        world.nursery.start_soon(world.repair(after_s=0.0).run)
        await until(lambda: not is_on(world, inode, 4), "all stripes are rebuilt")
        assert world.rounds.count == 0


@pytest.mark.parametrize("news", ["the survey finds it", "a second disk is lost"])
async def test_a_pass_gives_way_to_a_stripe_that_can_lose_no_more(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, news: str
) -> None:
    """That stripe comes last in the order of a walk."""
    run, walk, has_begun = Survey.run, Survey.walk, trio.Event()

    async def slow(survey: Survey, after_page: Callable[[], None] = lambda: None) -> None:
        survey.degrees.add((Need.REBUILD, 1))  # as after the first page
        await has_begun.wait()
        survey.degrees.add((Need.REBUILD_NOW, 0))  # as after a later one
        await run(survey, after_page)

    def stripe_by_stripe(survey: Survey, *arguments: object) -> object:
        made = walk(survey, *arguments)
        made._page_size = 1
        return made

    monkeypatch.setattr(Survey, "walk", stripe_by_stripe)
    monkeypatch.setattr(repair_module, "HEAD_START_S", 0.01)
    monkeypatch.setattr(repair_passes, "AT_ONCE", 1)
    async with one_node(tmp_path, [ROOMY] * 7) as world:
        inodes = []
        for name, disks, count in ((b"safer", [1, 2, 3, 4], 6), (b"urgent", [1, 2, 3, 5], 1)):
            inode, session = world.make_file(name)
            world.machine.execute(await world.write(inode, session, ONE_STRIPE * count, disks, m=2))
            inodes.append(inode)
        repair = world.repair(after_s=0.0)
        order, count_done = [], repair._passes._count

        def noted(each: object, need: Need, *, done: bool) -> None:
            count_done(each, need, done=done)
            order.append(need)
            has_begun.set()
            lose(world, 5)

        monkeypatch.setattr(repair._passes, "_count", noted)
        lose(world, 1)
        if news == "the survey finds it":
            monkeypatch.setattr(Survey, "run", slow)
            lose(world, 5)
        world.nursery.start_soon(repair.run)
        await until(lambda: len(order) == 7, "all stripes are rebuilt")
        assert (order[0], order[-1], order.count(Need.REBUILD_NOW)) == (Need.REBUILD, Need.REBUILD, 1)
        assert [await world.read(inode) for inode in inodes] == [ONE_STRIPE * 6, ONE_STRIPE]
