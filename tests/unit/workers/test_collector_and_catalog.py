"""The collector keeps the chunks that a rescue from the newest catalog needs."""

from contextlib import asynccontextmanager

import pytest
import trio

from tests.support.waiting import until
from tests.unit.node.space_world import STRIPE_BYTES, space_world
from tests.unit.rescue.catalogued import Catalogued
from tests.unit.workers.test_inline_drain import _inline_only  # noqa: F401 - a fixture
from tests.unit.workers.test_repacking import pack_of
from wormfs.core.errors import NoSpaceError
from wormfs.workers import backup_retention, collector
from wormfs.workers.catalog import Catalog
from wormfs.workers.catalog_stripes import CatalogStripes


class Writes:
    """Stands between the catalog and the disks."""

    def __init__(self, monkeypatch):
        self.may_go, self.is_failing, self.failure_count = trio.Event(), False, 0
        self.may_go.set()
        real = CatalogStripes.write

        async def write(*given):
            await self.may_go.wait()
            if self.is_failing:
                self.failure_count += 1
                raise NoSpaceError("the disks are full")
            await real(*given)

        monkeypatch.setattr(CatalogStripes, "write", write)


@pytest.fixture
def writes(monkeypatch):
    monkeypatch.setattr(collector, "INTERVAL_S", 0.01)
    monkeypatch.setattr(collector, "DELAY_S", 0.01)
    return Writes(monkeypatch)


async def started(node, every_s=3600):
    catalog = Catalog(node.machine, node.nodes, node.links, every_s=every_s)
    catalog.start(node.nursery)
    await trio.testing.wait_all_tasks_blocked()
    return catalog


@asynccontextmanager
async def partly_dead(tmp_path, every_s=3600):
    """Two files that nobody changes lie in a partly dead pack, and the catalog is current."""
    async with space_world(tmp_path) as world:
        await world.remove(*(await pack_of(world, 4))[:2])
        world.collect()
        catalog = await started(world.node, every_s)
        await catalog.catch_up(60)
        yield world, catalog


def start_collector(node, catalog):
    made = collector.Collector(
        node.machine, node.nodes, node.links, node.master, node.repair(), catalog=catalog
    )
    node.nursery.start_soon(made.run)
    return made


async def check_rescue(world, tmp_path):
    target, _ = await Catalogued(world.node, tmp_path).rescue()
    assert [path.read_bytes() for path in sorted(target.glob("files/*"))] == list(world.files.values())


@pytest.mark.parametrize("trouble", ["slow", "failing", "new master", "slow and short of space"])
async def test_a_rescue_right_after_a_merge_finds_the_files_that_nobody_changed(
    tmp_path, writes, monkeypatch, trouble
):
    async with partly_dead(tmp_path) as (world, first):
        node = world.node
        if trouble == "failing":
            writes.is_failing = True
        else:
            writes.may_go = trio.Event()
        catalog = await started(node) if trouble == "new master" else first
        if trouble == "slow and short of space":
            monkeypatch.setattr(backup_retention, "FREE_MIN_BYTES", 1 << 60)
        await world.repack()
        disks, looks = node.machine.garbage.disks(), []
        assert len(disks) == 3
        monkeypatch.setattr(catalog, "hurry", lambda entry, real=catalog.hurry: looks.append(real(entry)))
        start_collector(node, catalog)
        await until(lambda: len(looks) > 60 or not node.machine.garbage.disks(), "the collector has waited")
        await check_rescue(world, tmp_path)
        assert node.machine.garbage.disks() == disks


@pytest.mark.parametrize("is_new_master", [False, True])
async def test_the_collector_does_not_wait_for_the_interval_of_the_catalog(tmp_path, writes, is_new_master):
    async with partly_dead(tmp_path) as (world, catalog):
        await world.repack()
        start_collector(world.node, await started(world.node) if is_new_master else catalog)
        await until(lambda: not world.node.machine.garbage.disks(), "the old pack is deleted")
        await check_rescue(world, tmp_path)


async def test_garbage_on_spinning_disks_waits_for_the_regular_write(tmp_path, writes, monkeypatch):
    monkeypatch.setattr(collector, "SPINNING_PATIENCE_S", 3600)
    async with partly_dead(tmp_path) as (world, catalog):
        await world.repack()
        node, hurries = world.node, []
        spinning = node.nodes.map()
        for disk in spinning.disks:
            disk.spins = True
        monkeypatch.setattr(node.nodes, "map", lambda: spinning)
        monkeypatch.setattr(catalog, "hurry", hurries.append)
        made = start_collector(node, catalog)
        await until(lambda: "catalog on 3 disks" in made._progress(), "the collector waits")
        assert hurries == []
        Catalog.hurry(catalog, node.machine.sequence)
        await until(lambda: not node.machine.garbage.disks(), "the old pack is deleted")


@pytest.mark.parametrize("trouble", ["failing", "no first copy", "hanging", "off"])
async def test_full_disks_get_their_space_back_without_a_catalog(tmp_path, writes, monkeypatch, trouble):
    monkeypatch.setattr(collector, "CATALOG_WAIT_S", 0 if trouble == "hanging" else 3600)
    async with partly_dead(tmp_path, 0 if trouble == "off" else 3600) as (world, first):
        node, writes.is_failing = world.node, True
        if trouble == "hanging":
            writes.may_go = trio.Event()
        catalog = await started(node) if trouble == "no first copy" else first
        await world.repack()
        start_collector(node, catalog)
        if trouble != "off":  # the disks fill up while the collector waits
            await until(lambda: writes.failure_count or trouble == "hanging", "the catalog fails")
            assert node.machine.garbage.disks()
            monkeypatch.setattr(backup_retention, "FREE_MIN_BYTES", 1 << 60)
        await until(lambda: not node.machine.garbage.disks(), "the old pack is deleted")
        assert [len((await node.store.list(disk.number)).chunks) for disk in node.disks].count(1) == 3


async def test_a_stream_of_new_garbage_does_not_keep_an_older_file_from_being_collected(
    tmp_path, writes, monkeypatch
):
    async with space_world(tmp_path, (3,)) as world:
        garbage, waits = world.node.machine.garbage, []
        old = await world.make(world.random.randbytes(STRIPE_BYTES))
        old_id = world.stripe(old).stripe_id

        async def save():
            await world.remove(await world.make(world.random.randbytes(STRIPE_BYTES)))

        async def wait_for_catalog(*_):
            if not waits:
                await world.remove(old)
            waits.append(garbage.has(1, old_id))
            await save()

        await save()
        monkeypatch.setattr(garbage, "disks", lambda: [1])
        monkeypatch.setattr(collector.Collector, "_wait_for_catalog", wait_for_catalog)
        start_collector(world.node, None)
        await until(lambda: False in waits or len(waits) > 10, "the collector has had its turns")
        assert not garbage.has(1, old_id)
        world.node.nursery.cancel_scope.cancel()


async def test_a_shorter_interval_counts_at_once(tmp_path):
    async with space_world(tmp_path) as world:
        node, catalog = world.node, await started(world.node)
        catalog.configure(0.01)
        for name in (b"a", b"b"):
            node.make_file(name)
            await until(lambda: not catalog.lacks(node.machine.sequence), "the catalog has the file")
