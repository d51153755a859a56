"""Calls that are cancelled, as the gateway's are when a program of its goes away: what was done counts."""

import os
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from tests.support.waiting import until
from tests.unit.client.masters import masters
from wormfs.core.errors import CallerGoneError, DataLossError
from wormfs.core.limits import ROOT_INODE
from wormfs.rpc.methods import METADATA_OPEN_FILE, METADATA_SET_ATTR

pytestmark = pytest.mark.timeout(30)
MODE = 0o100644


async def test_a_release_that_is_cancelled_closes_the_file(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one:
        _, handle = await one.fs.create(ROOT_INODE, b"f", MODE, 0, 0, os.O_RDWR)
        await one.fs.write(handle, 0, b"bytes")
        made.cut_off(0)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(one.fs.release, handle)
            await trio.testing.wait_all_tasks_blocked(0.01)
            nursery.cancel_scope.cancel()
        made.mend(0)
        opens = made.service.leases.sessions[one.fs.session.session_id].opens
        await until(lambda: not one.fs.inodes.states and not opens, "client and master have closed the file")
        again = await one.fs.open(handle.inode, os.O_RDONLY)
        assert bytes(await one.fs.read(again, 0, 100)) == b"bytes"


@pytest.mark.parametrize("change", [{"size_bytes": 0}, {"mode": 0o600}], ids=["size", "mode"])
async def test_a_setattr_that_was_done_and_cancelled_is_seen_here_as_elsewhere(
    tmp_path: Path, change: dict[str, Any]
) -> None:
    async with masters(tmp_path) as made:
        await made.lead(0, lose_answers_of=METADATA_SET_ATTR)
        async with made.mount("one") as one, made.mount("two") as two:
            _, handle = await one.fs.create(ROOT_INODE, b"f", MODE, 0, 0, os.O_RDWR)
            await one.fs.write(handle, 0, b"old bytes")
            await one.fs.fsync(handle)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(partial(one.fs.setattr, handle.inode, **change))
                with trio.fail_after(5):
                    await made.lost.wait()
                nursery.cancel_scope.cancel()
            made.answer_all()
            bytes_here = len(await one.fs.read(handle, 0, 100))
            here = (await one.fs.getattr(handle.inode)).attributes
            there = (await two.fs.getattr(handle.inode)).attributes
            assert (here.mode, here.size_bytes) == (there.mode, there.size_bytes)
            expected = (0o100600, 9) if "mode" in change else (MODE, 0)
            assert (there.mode, there.size_bytes, bytes_here) == (*expected, expected[1])


async def test_a_change_of_a_program_that_was_killed_is_not_asked_for_again(tmp_path: Path) -> None:
    """The change waited for a master. Sent later, it might remove a file that another program made since."""
    async with masters(tmp_path) as made, made.mount("one") as one:
        await one.fs.make_node(ROOT_INODE, b"f", MODE, 0, 0)
        await made.depose()
        with trio.fail_after(10):
            async with trio.open_nursery() as nursery:
                ended = trio.Event()

                async def remove() -> None:
                    with pytest.raises(CallerGoneError):
                        await one.fs.unlink(ROOT_INODE, b"f")
                    ended.set()

                nursery.start_soon(remove)
                await trio.testing.wait_all_tasks_blocked(0.01)
                one.kernel.heard = False
                await made.lead(1)
                await ended.wait()
        one.kernel.heard = True
        await one.fs.lookup(ROOT_INODE, b"f")


async def test_a_write_of_a_program_that_was_killed_is_not_taken_any_more(tmp_path: Path) -> None:
    """Other programs may have written to the file since. Bytes that were accepted before are still saved."""
    async with masters(tmp_path) as made, made.mount("one") as one:
        _, handle = await one.fs.create(ROOT_INODE, b"f", MODE, 0, 0, os.O_RDWR)
        await one.fs.write(handle, 0, b"before")
        one.kernel.heard = False
        with pytest.raises(CallerGoneError):
            await one.fs.write(handle, 0, b"killed")
        await one.fs.fsync(handle)
        assert made.machine.content.inline_bytes(handle.inode) == 6
        assert bytes(await one.fs.read(handle, 0, 100)) == b"before"


async def test_an_interrupted_fsync_leaves_a_loss_for_the_next_one(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one:
        _, handle = await one.fs.create(ROOT_INODE, b"f", 0o100644, 0, 0, os.O_RDWR)
        one.fs.leases.note_lost(handle.state, DataLossError("dropped"))
        one.kernel.heard = False
        await one.fs.fsync(handle)
        await one.fs.flush(handle)
        one.kernel.heard = True
        with pytest.raises(DataLossError, match="dropped"):
            await one.fs.fsync(handle)


async def test_a_client_that_ends_after_a_cancelled_open_leaves_no_session(tmp_path: Path) -> None:
    """Else others would wait for its leases, and then take it for a mount that could not flush."""
    async with masters(tmp_path) as made:
        await made.lead(0, lose_answers_of=METADATA_OPEN_FILE)
        with suppress(KeyError):
            async with made.mount("one") as one:
                made_file = await one.fs.make_node(ROOT_INODE, b"f", MODE, 0, 0)
                opens = made.service.leases.sessions[one.fs.session.session_id].opens
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(one.fs.open, made_file.attributes.inode, os.O_RDWR)
                    await until(lambda: opens, "the master has opened the file")
                    nursery.cancel_scope.cancel()
                assert not one.fs.session.link.is_connected
                raise KeyError  # so it ends without a sync, which would connect again
        assert made.service.leases.sessions == {}
