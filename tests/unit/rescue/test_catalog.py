"""The catalog stays whole, fresh and small while disks and masters change."""

import os
from contextlib import closing
from itertools import combinations
from pathlib import Path
from random import Random

import pytest
import trio

from tests.support.waiting import until
from tests.unit.node.one_node import one_node
from tests.unit.rescue.catalogued import Catalogued, catalogued
from wormfs.core.placement.catalog import STRIPE_BYTES, place_catalog
from wormfs.core.placement.new_stripes import FREE_RESERVE_BYTES, DiskView
from wormfs.metadata.database import connect
from wormfs.metadata.state.files import state_path
from wormfs.node.admin import disk_care
from wormfs.rescue import catalog as reading
from wormfs.store.layout import parse_catalog_name
from wormfs.workers import catalog
from wormfs.workers.catalog_stripes import CatalogStripes


def series_of(one: Catalogued) -> set[str]:
    return {path.name.partition("-")[0] for path in one.chunks()}


async def add_files(one: Catalogued, *names: str) -> None:
    """Each in a stripe of the catalog of its own."""
    for name in names:
        one.node.make_file(name.encode())
        await one.current()


async def names_in(one: Catalogued, *without: int) -> list[str]:
    target, _ = await one.rescue(without)
    return sorted(os.listdir(target / "files"))


async def test_any_m_plus_one_disks_may_be_lost(tmp_path: Path) -> None:
    async with catalogued(tmp_path) as one:
        await add_files(one, "a", "b")
        assert await one.node.fsck() == []
        assert {path.stat().st_mode & 0o077 for path in [*one.chunks(), one.chunks()[0].parent]} == {0}
        for lost in combinations(range(1, 6), 2):
            assert await names_in(one, *lost) == ["a", "b"]


async def test_changes_behind_a_gap_are_not_applied(tmp_path: Path) -> None:
    async with catalogued(tmp_path) as one:
        await add_files(one, "a", "b")
        gap = one.chunks()[-5:]
        await add_files(one, "c")
        for path in gap[:3]:
            path.unlink()
        target, report = await one.rescue()
        assert os.listdir(target / "files") == ["a"]
        assert report.catalog_has_gap
        assert not report.is_complete


async def test_new_copies_bound_the_space(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(catalog, "SLACK_BYTES", 0)
    monkeypatch.setattr(catalog, "REST_FACTOR", 0)
    async with catalogued(tmp_path) as one:
        names = [f"{number:02}" for number in range(40)]
        await add_files(one, *names)
        assert len(one.chunks()) < 5 * 25
        assert await names_in(one) == names


async def test_records_from_before_the_copy_are_not_needed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def keep_all(*_: object) -> int:
        return 0

    def lose_the_old_after_one_reading(*arguments: object) -> object:
        found = heads(*arguments)
        for path in old:
            path.unlink()
        return found

    heads = reading._Series.heads
    monkeypatch.setattr(CatalogStripes, "trim", keep_all)
    monkeypatch.setattr(reading._Series, "heads", lose_the_old_after_one_reading)
    async with catalogued(tmp_path) as one:
        await add_files(one, "before")
        old = one.chunks()
        with monkeypatch.context() as patch:
            patch.setattr(catalog, "STRIPE_BYTES", 0)
            patch.setattr(catalog, "WAITING_MAX_BYTES", 0)
            one.node.make_file(b"copied")
        await one.current()
        await add_files(one, "logged")
        assert await names_in(one) == ["before", "copied", "logged"]


async def test_dropped_records_are_replaced_by_a_copy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with catalogued(tmp_path) as one:
        with monkeypatch.context() as patch:
            patch.setattr(catalog, "STRIPE_BYTES", 0)
            patch.setattr(catalog, "WAITING_MAX_BYTES", 0)
            one.node.make_file(b"dropped")
        await add_files(one, "later")
        assert await names_in(one) == ["dropped", "later"]


async def test_a_drained_disk_is_not_needed_any_more(tmp_path: Path) -> None:
    async with catalogued(tmp_path) as one:
        await add_files(one, "a")
        one.node.nodes.drained = frozenset({1})
        await until(lambda: not os.listdir(one.node.disks[0].path / "catalog"), "the old chunks are deleted")
        assert await names_in(one, 1, 2, 3) == ["a"]


async def test_a_failing_disk_does_not_stop_the_catalog(tmp_path: Path) -> None:
    async with catalogued(tmp_path) as one:
        one.node.disks[0].fail("broken")
        await add_files(one, "a")
        assert await names_in(one, 1, 2) == ["a"]


async def test_the_next_master_wins_although_its_clock_is_behind(tmp_path: Path) -> None:
    async with catalogued(tmp_path) as one:
        one.scope.cancel()
        for path in one.chunks():
            path.rename(path.with_name("7" + path.name[1:]))
        (ahead,) = series_of(one)
        one.start()
        await add_files(one, "a")
        await until(lambda: ahead not in series_of(one), "the old chunks are deleted")
        assert min(series_of(one)) > ahead
        assert await names_in(one) == ["a"]


async def test_an_unfinished_series_leaves_the_older_one_in_use(tmp_path: Path) -> None:
    async with catalogued(tmp_path) as one:
        await add_files(one, "a")
        first = one.chunks()[0]
        newer = first.with_name("7" + first.name[1:])
        newer.write_bytes(b"torn")
        assert parse_catalog_name(newer.name)
        assert await names_in(one) == ["a"]


async def test_a_state_that_does_not_fit_takes_no_room(tmp_path: Path) -> None:
    """Its first stripes would fill the disks for good: only a complete copy deletes stripes."""
    async with one_node(tmp_path, (FREE_RESERVE_BYTES + STRIPE_BYTES,) * 3) as node:
        node.machine.keeper.commit()
        with closing(connect(state_path(node.machine.keeper.disk), writable=True)) as state:
            state.executescript(f"CREATE TABLE ballast AS SELECT zeroblob({2 * STRIPE_BYTES})")
        one = Catalogued(node, tmp_path)
        one.start()
        await until(lambda: one.catalog.status().problem or one.chunks(), "it has tried")
        assert not one.chunks()
        assert "add disks" in one.catalog.status().problem


async def test_records_do_not_pile_up_while_no_copy_can_be_made(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(catalog, "SLACK_BYTES", 0)
    monkeypatch.setattr(catalog, "STRIPE_MIN_BYTES", 1 << 30)
    async with catalogued(tmp_path) as one:
        with monkeypatch.context() as patch:
            patch.setattr(catalog, "SPARE_BYTES", 1 << 62)
            await add_files(one, "a")
            await until(lambda: one.catalog.status().problem, "the copy has failed")
            chunks = one.chunks()
            one.node.make_file(b"b")
            await trio.sleep(30 * one.catalog.every_s)  # nothing announces that nothing is written
            assert one.chunks() == chunks

            assert not list(disk_care.catalog_problems(one.catalog))
            patch.setattr(disk_care, "CATALOG_LATE_S", 0.0)
            (problem,) = disk_care.catalog_problems(one.catalog)
            assert problem.alert == "CatalogOld"
            assert "no space for a copy" in problem.remedy
        await one.current()
        monkeypatch.setattr(disk_care, "CATALOG_LATE_S", 0.0)
        assert not list(disk_care.catalog_problems(one.catalog))
        assert await names_in(one) == ["a", "b"]


def test_the_catalog_outlives_the_server_with_most_disks() -> None:
    disks = [DiskView(number, 1 if number > 2 else 1 + number, 1 << 40) for number in range(1, 11)]
    placement, strength = place_catalog(disks, 2, Random(1))
    assert (placement.k, placement.m, strength.servers) == (2, 3, 1)
    assert {1, 2} <= set(placement.disks)
