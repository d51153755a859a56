"""A transfer that neither fails nor advances."""

import pytest
import trio

from tests.support.waiting import until
from tests.unit.workers.two_sites import SHARE, two_sites
from wormfs.fs.replication.writer import TreeWriter
from wormfs.node.admin.mirrors import mirror_problems
from wormfs.workers.mirroring.stalls import StalledError


def problems(site, **options):
    return [each.text for each in mirror_problems(site.keeper.statuses(lambda _: True, **options))]


async def test_both_sites_name_a_stall_and_removing_the_file_ends_it(tmp_path, monkeypatch):
    follow, ended = TreeWriter.follow, trio.Event()

    async def hang(writer, record):
        if record.begin.change.path == b"heavy":
            await ended.wait()
        await follow(writer, record)

    async def send():
        with pytest.raises(StalledError):
            await a.send(b)

    monkeypatch.setattr(TreeWriter, "follow", hang)
    async with two_sites(tmp_path) as (a, b):
        await a.send(b)
        for site in a, b:
            site.site.update(SHARE, lag_limit_s=1)
        await a.mkdir("heavy")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(send)
            await until(
                lambda: all("has not advanced" in "".join(problems(each)) for each in (a, b)), "a stall"
            )
            assert problems(b)[0].endswith(", at heavy")
            assert "heavy" not in problems(b, with_paths=False)[0]
            await a.remove("heavy")
            await a.write("light", b"data")
            await a.world.closed()
            await until(lambda: a.site.progress[SHARE].stalls, "the source gives up")
            ended.set()
        await a.send(b)
        assert await b.tree() == await a.tree()
        assert (a.site.progress[SHARE].problem, a.site.progress[SHARE].stalls) == ("", 0)
