"""What goes on in the next session when one ends under it, and what waits for a server to be back."""

import os
from pathlib import Path

import pytest
import trio
import trio.testing

from tests.support.waiting import until
from tests.unit.client.chunk_stand_in import IN_STRIPES_BYTES, STRIPE_BYTES, Stripes, add_disks
from tests.unit.client.masters import masters
from wormfs.client.content.entries import Handle
from wormfs.client.filesystem import FileSystem
from wormfs.core.limits import ROOT_INODE
from wormfs.rpc.methods import METADATA_ALLOCATE_STRIPES

pytestmark = pytest.mark.timeout(40)
OLD, NEW = b"o" * IN_STRIPES_BYTES, b"n" * IN_STRIPES_BYTES


async def written(fs: FileSystem, data: bytes) -> Handle:
    """A new file, and bytes of it that only the client has."""
    _, handle = await fs.create(ROOT_INODE, b"f", 0o100644, 0, 0, os.O_RDWR)
    await fs.write(handle, 0, data)
    return handle


async def test_a_command_that_was_refused_with_its_session_is_done_in_the_next(tmp_path: Path) -> None:
    """It was surely not done before."""
    async with masters(tmp_path) as made, made.mount("one") as one:
        session = one.fs.session
        await session.link._renew()  # so that no renewal comes between
        before = session.session_id
        made.service.sessions.end(before)
        entry = await one.fs.make_node(ROOT_INODE, b"d", 0o40755, 0, 0)
        assert session.session_id != before
        assert (await one.fs.lookup(ROOT_INODE, b"d")).attributes.inode == entry.attributes.inode


async def test_a_stripe_of_a_session_that_ended_is_stored_anew(tmp_path: Path) -> None:
    """The ended session's stripes are garbage: none can be committed by the next one."""
    async with masters(tmp_path) as made, made.mount("one") as one:
        add_disks(made)
        stripes = Stripes()
        stripes.serve(one.fs)
        handle = await written(one.fs, OLD)
        session = one.fs.session
        ended = stripes.puts_wait_for = trio.Event()
        with trio.fail_after(10):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(one.fs.fsync, handle)
                await stripes.asked.wait()
                before = session.session_id
                made.service.sessions.end(before)
                await one.fs.make_node(ROOT_INODE, b"d", 0o40755, 0, 0)
                assert session.session_id != before
                ended.set()
        assert stripes.puts == 2
        assert bytes(await one.fs.read(handle, 0, len(OLD))) == OLD


@pytest.mark.parametrize("goes_on", [False, True], ids=["close", "write"])
@pytest.mark.parametrize("finder", ["renewal", "call", "commit", "later renewal"])
async def test_stripes_that_an_ended_session_did_not_commit_are_stored_anew(tmp_path, finder, goes_on):
    """As when a program is stopped in a long write. `finder`: what learns first that the session is over."""
    async with masters(tmp_path) as made, made.mount("one") as one:
        add_disks(made)
        stripes, data, link = Stripes(), os.urandom(2 * STRIPE_BYTES), one.fs.session.link
        stripes.serve(one.fs)
        send, held, may_send = one.fs.commits.send, [], trio.Event()

        async def send_late(*arguments) -> None:
            held.append(arguments)
            await may_send.wait()
            await send(*arguments)

        async def let_commits_go() -> None:
            await trio.testing.wait_all_tasks_blocked(0.05)
            if finder == "later renewal":
                await link._renew()
            may_send.set()

        one.fs.commits.send = send_late
        handle = await written(one.fs, data)
        await until(lambda: len(held) == 2, "both stripes are stored")
        await link._renew()  # so that no renewal comes between
        made.service.sessions.end(link.session_id)
        if finder == "renewal":
            await link._renew()
        elif finder == "call":
            handle.state.leases.read_ended()  # as by the client's clock
        one.fs.start_soon(let_commits_go)
        for _ in range(2 * goes_on):
            await one.fs.write(handle, len(data), NEW)
            data += NEW
            await one.fs.writer.stored(handle.state)
        await one.fs.flush(handle)
        await one.fs.release(handle)
        handle = await one.fs.open(handle.inode, os.O_RDONLY)
        assert bytes(await one.fs.read(handle, 0, len(data) + 1)) == data


async def test_a_write_goes_on_if_the_session_ended_while_a_stripe_was_allocated(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one", own_answers=False) as one:
        await made.lead(0, lose_answers_of=METADATA_ALLOCATE_STRIPES)
        add_disks(made)
        Stripes().serve(one.fs)
        handle = await written(one.fs, data := os.urandom(STRIPE_BYTES))
        session = one.fs.session.session_id
        await until(lambda: made.machine.read(lambda state: state.allocations.of_session(session)), "it asks")
        made.answer_all()
        made.service.sessions.end(session)
        await one.fs.writer.stored(handle.state)
        await one.fs.write(handle, len(data), NEW)
        await one.fs.fsync(handle)
        assert bytes(await one.fs.read(handle, 0, 2 * len(data))) == data + NEW


@pytest.mark.parametrize("call", ["read", "fsync"])
async def test_calls_wait_for_servers_that_start_after_the_master(tmp_path, call):
    async with masters(tmp_path) as made, made.mount("one", overlays=False) as one:
        add_disks(made)
        stripes = Stripes()
        stripes.serve(one.fs)
        handle = await written(one.fs, OLD)
        await one.fs.flush(handle)  # an fsync alone would leave the bytes in the cache
        await one.fs.fsync(handle)
        await made.lead(1)
        made.nodes.touch()  # as when the master's own node joins
        await one.fs.make_node(ROOT_INODE, b"resumed", 0o100644, 0, 0)
        await one.fs.write(handle, 0, NEW[:-1])
        stripes.down, reads = True, stripes.reads
        async with trio.open_nursery() as nursery:
            arguments = (0, len(OLD)) if call == "read" else ()
            nursery.start_soon(getattr(one.fs, call), handle, *arguments)
            await until(lambda: stripes.reads >= reads + 3, "the chunks are asked for again")
            stripes.down = False
            add_disks(made)
        assert bytes(await one.fs.read(handle, 0, len(OLD))) == NEW[:-1] + OLD[-1:]


async def test_an_fsync_of_part_of_a_stripe_waits_for_a_server_that_is_restarted(tmp_path: Path) -> None:
    """What the stripe held before has to be read."""
    async with masters(tmp_path) as made, made.mount("one", overlays=False) as one:
        add_disks(made)
        stripes = Stripes()
        stripes.serve(one.fs)
        handle = await written(one.fs, OLD)
        await one.fs.flush(handle)  # an fsync alone would leave the bytes in the cache
        await one.fs.fsync(handle)
        await one.fs.write(handle, 0, NEW[:-1])
        await made.depose()
        stripes.down = True
        with trio.fail_after(10):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(one.fs.fsync, handle)
                await stripes.asked.wait()
                await trio.testing.wait_all_tasks_blocked(0.05)
                stripes.down = False
                await made.lead(0)
                add_disks(made)
        assert bytes(await one.fs.read(handle, 0, len(OLD))) == NEW[:-1] + OLD[-1:]
