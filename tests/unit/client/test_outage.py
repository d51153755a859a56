"""With too few servers for a master, operations fail soon, but written bytes are still saved later."""

import errno
import os
from pathlib import Path

import pytest
import trio

from tests.unit.client.masters import masters
from wormfs.client.master.peers import PeerTable
from wormfs.core.errors import NoQuorumError, UnavailableError
from wormfs.core.limits import ROOT_INODE

pytestmark = pytest.mark.timeout(60)
TEXT = r"No master: 1 of 3 servers answers, 2 are needed\. Start 10\.0\.0\.2 or 10\.0\.0\.3\."


async def test_operations_fail_soon_and_a_write_waits_for_the_next_master(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one", deadline_s=50, no_master_s=0.5) as one:
        _, handle = await one.fs.create(ROOT_INODE, b"file", 0o100644, 0, 0, os.O_RDWR)
        await one.fs.write(handle, 0, b"written before")
        await made.lose_quorum()
        saved = trio.Event()

        async def save() -> None:
            await one.fs.fsync(handle, False)
            saved.set()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(save)
            with trio.fail_after(25):  # half of `deadline_s`
                with pytest.raises(NoQuorumError, match=TEXT) as refused:
                    await one.fs.lookup(ROOT_INODE, b"other")
                with pytest.raises(NoQuorumError, match=TEXT):
                    await one.fs.statfs()
            assert refused.value.errno == errno.ETIMEDOUT
            assert not saved.is_set()
            await made.lead(1)
            with trio.fail_after(30):
                await saved.wait()
        found = await one.fs.lookup(ROOT_INODE, b"file")
        assert found.attributes.size_bytes == len(b"written before")


async def test_calls_that_wait_side_by_side_share_one_search(tmp_path: Path) -> None:
    """With one search for each call, the last call would wait for all searches before."""
    async with masters(tmp_path) as made, made.mount("one", deadline_s=50, no_master_s=0.5) as one:
        await made.lose_quorum()
        refused = 0

        async def ask(number: int) -> None:
            nonlocal refused
            with pytest.raises(NoQuorumError):
                await one.fs.lookup(ROOT_INODE, b"%d" % number)
            refused += 1

        with trio.fail_after(25):
            async with trio.open_nursery() as nursery:
                for number in range(40):
                    nursery.start_soon(ask, number)
        assert refused == 40
        await made.lead(1)


async def test_a_new_mount_waits_for_a_slow_election(tmp_path: Path, monkeypatch) -> None:
    searching = trio.Event()
    reach_master = PeerTable.reach_master

    async def noted(peers, **how):
        searching.set()
        return await reach_master(peers, **how)

    async def elect_late() -> None:
        await searching.wait()
        await trio.sleep(2.5)  # longer than a search
        await made.lead(1)

    monkeypatch.setattr(PeerTable, "reach_master", noted)
    async with masters(tmp_path) as made, trio.open_nursery() as nursery:
        await made.lose_master(up=2)
        nursery.start_soon(elect_late)
        async with made.mount("new") as new:
            assert new.fs.session.link.connection.address == made.addresses[1]


@pytest.mark.parametrize(("up", "deadline_s", "error"), [(1, 50, NoQuorumError), (2, 6, UnavailableError)])
async def test_a_new_mount_says_why_there_is_no_master(tmp_path: Path, up, deadline_s, error) -> None:
    """The search ends before the deadline, which would hide the cause."""
    async with masters(tmp_path) as made:
        await made.lose_master(up=up)
        with pytest.raises(error, match=TEXT if up == 1 else "one is elected within seconds"):
            async with made.mount("new", deadline_s=deadline_s):
                pass
