"""Reads while others write, cut off or give up what they read: no hang, and no bytes that never were."""

import os
from functools import partial
from pathlib import Path

import pytest
import trio
import trio.testing

from tests.support.waiting import until
from tests.unit.client.chunk_stand_in import IN_STRIPES_BYTES, Stripes, add_disks
from tests.unit.client.masters import Masters, Mount, masters
from wormfs.client.filesystem import FileSystem, Handle
from wormfs.client.requests import reading
from wormfs.core.errors import NoSpaceError
from wormfs.core.limits import ROOT_INODE
from wormfs.rpc.v1 import metadata_pb2, types_pb2

pytestmark = pytest.mark.timeout(30)
MODE = 0o100644
OLD = b"A" * 100_000


async def written(fs: FileSystem) -> Handle:
    """A file of OLD that is durable, and in no cache."""
    _, handle = await fs.create(ROOT_INODE, b"f", MODE, 0, 0, os.O_RDWR)
    await fs.write(handle, 0, OLD)
    await fs.flush(handle)  # an fsync alone would leave the bytes in the cache
    await fs.fsync(handle)
    return handle


async def test_writers_of_two_mounts_do_not_wait_for_each_others_readers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The readers were overtaken too often, and wait for the lock that the writer of their mount has."""
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        add_disks(made)
        Stripes().serve(one.fs, two.fs)
        handle = await written(one.fs)
        files = [(one, handle), (two, await two.fs.open(handle.inode, os.O_RDWR))]
        for mount, handle in reversed(files):
            await mount.fs.read(handle, 0, 10)  # takes the write lease from mount one: nobody has it now
        monkeypatch.setattr(reading, "OPTIMISTIC_TRIES", 0)  # as if overtaken as often
        ended = []

        async def write(mount: Mount, handle: Handle) -> None:
            await mount.fs.write(handle, 0, b"B" * 10)
            ended.append(mount)

        made.cut_off(0)
        with trio.fail_after(8):  # not until the sessions are fenced
            async with trio.open_nursery() as nursery:
                for file in files:
                    nursery.start_soon(write, *file)
                await trio.testing.wait_all_tasks_blocked(0.01)
                for mount, handle in files:
                    nursery.start_soon(mount.fs.read, handle, 0, 10)
                await trio.testing.wait_all_tasks_blocked(0.01)
                made.mend(0)
        assert len(ended) == 2


async def test_a_read_that_is_under_way_at_a_truncation_answers_no_zeros(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        add_disks(made)
        stripes = Stripes()
        stripes.serve(one.fs, two.fs)
        handle = await written(one.fs)
        found = []

        async def read() -> None:
            found.append(bytes(await one.fs.read(handle, 0, len(OLD))))

        stripes.hold()
        with trio.fail_after(8):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(read)
                await stripes.asked.wait()
                nursery.start_soon(partial(two.fs.setattr, handle.inode, size_bytes=0))
                await until(lambda: not one.fs.maps.trusted(handle.state), "the recall has come")
                stripes.go_on()
        assert found[0] in (b"", OLD)


async def test_a_read_that_begins_anew_is_not_cut_to_the_old_size(tmp_path, monkeypatch):
    new = b"B" * (len(OLD) + 70)
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        add_disks(made)
        Stripes().serve(one.fs, two.fs)
        handle = await written(one.fs)

        async def ensure_and_be_overtaken(*arguments):
            monkeypatch.undo()
            await one.fs.maps.ensure(*arguments)
            theirs = await two.fs.open(handle.inode, os.O_RDWR)
            await two.fs.write(theirs, 0, new)
            await two.fs.fsync(theirs)

        await one.fs.release(handle)
        handle = await one.fs.open(handle.inode, os.O_RDONLY)
        monkeypatch.setattr(one.fs.maps, "ensure", ensure_and_be_overtaken)
        found = bytes(await one.fs.read(handle, 0, 1 << 40))
        assert (len(found), set(found)) == (len(new), set(new))


async def replace_stripe(made: Masters, stripes: Stripes, handle: Handle) -> None:
    """Let repair write the file's stripe anew."""
    old = handle.state.stripes[0].stripe_id
    holder = made.machine.sessions.open("repair")
    request = metadata_pb2.AllocateStripesRequest(inode=handle.inode, count=1)
    request.caller.session_id = holder
    chosen = types_pb2.Stripe(codec=types_pb2.CODEC_ZFEC, k=2, m=1, disks=[3, 2, 1])
    reply = made.machine.allocate(request, [chosen]).reply
    assert isinstance(reply, metadata_pb2.AllocateStripesReply)
    new = reply.stripes[0].stripe_id
    stripes.copy(old, new)
    replacing = metadata_pb2.ReplaceStripeRequest(
        inode=handle.inode, holder=holder, old_stripe_id=old, new_stripe_id=new
    )
    assert await made.service.replace_stripe(replacing)


@pytest.mark.parametrize("how", ["truncated", "repaired"])
async def test_reads_on_two_mounts_do_not_wait_for_each_other(tmp_path: Path, how: str) -> None:
    """Both are under way when the file's map changes, and need the new one to end."""
    async with (
        masters(tmp_path) as made,
        made.mount("one") as one,
        made.mount("two") as two,
        made.mount("three") as three,
    ):
        add_disks(made)
        stripes = Stripes()
        stripes.serve(one.fs, two.fs, three.fs)
        handle = await written(one.fs)
        readers = [(one, handle), (two, await two.fs.open(handle.inode, os.O_RDONLY))]
        found = []

        async def read(mount: Mount, handle: Handle) -> None:
            found.append(bytes(await mount.fs.read(handle, 0, len(OLD))))

        stripes.hold()
        with trio.fail_after(8):  # not until the sessions are fenced
            async with trio.open_nursery() as nursery:
                for reader in readers:
                    stripes.asked = trio.Event()
                    nursery.start_soon(read, *reader)
                    await stripes.asked.wait()
                if how == "truncated":
                    nursery.start_soon(partial(three.fs.setattr, handle.inode, size_bytes=0))
                else:
                    nursery.start_soon(replace_stripe, made, stripes, handle)
                await until(
                    lambda: not any(mount.fs.maps.trusted(each.state) for mount, each in readers),
                    "the recalls have come",
                )
                stripes.go_on()
        assert found == [OLD, OLD]


async def test_pages_of_bytes_that_were_given_up_are_not_kept(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one:
        add_disks(made)
        stripes = Stripes()
        stripes.serve(one.fs)
        handle = await written(one.fs)
        stripes.full_for.add(handle.inode)
        await one.fs.write(handle, 0, b"B" * IN_STRIPES_BYTES)  # the kernel has these pages
        with pytest.raises(NoSpaceError):
            await one.fs.flush(handle)
        one.kernel.invalidated = trio.Event()
        await one.fs.release(handle)
        again = await one.fs.open(handle.inode, os.O_RDONLY)
        assert one.kernel.invalidated.is_set() or not again.keep_cache
        assert bytes(await one.fs.read(again, 0, len(OLD))) == OLD


async def test_a_read_waits_for_a_server_that_is_restarted(tmp_path: Path) -> None:
    """The only server, of metadata and chunks; the metadata can be had a little later than the chunks."""
    async with masters(tmp_path) as made, made.mount("one") as one:
        add_disks(made)
        stripes = Stripes()
        stripes.serve(one.fs)
        handle = await written(one.fs)
        found = []

        async def read() -> None:
            found.append(bytes(await one.fs.read(handle, 0, len(OLD))))

        await made.depose()
        stripes.down = True
        with trio.fail_after(10):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(read)
                await stripes.asked.wait()
                await trio.testing.wait_all_tasks_blocked(0.05)
                stripes.down = False
                await made.lead(0)
        assert found == [OLD]


async def test_a_read_within_the_recall_of_a_write_lease_is_not_believed_behind_it(tmp_path: Path) -> None:
    """Another mount takes the write lease. The old holder reads before its kernel has dropped its pages."""
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        _, mine = await one.fs.create(ROOT_INODE, b"f", MODE, 0, 0, os.O_RDWR)
        theirs = await two.fs.open(mine.inode, os.O_RDWR)
        await one.fs.write(mine, 0, b"old!")
        recalled = one.kernel.hold(mine.inode)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(two.fs.write, theirs, 0, b"new!")
            await recalled.wait()
            assert await one.fs.read(mine, 0, 4) == b"old!"
            one.kernel.go_on(mine.inode)
        for number in range(3):
            await two.fs.write(theirs, 0, b"%04d" % number)
            await two.fs.flush(theirs)
            assert await one.fs.read(mine, 0, 4) == b"%04d" % number
