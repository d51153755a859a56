"""Placements that a client asked for and does not use become garbage: no disk keeps their chunks."""

import os
from pathlib import Path

import pytest
import trio

from tests.unit.client.chunk_stand_in import STRIPE_BYTES, Stripes, add_disks
from tests.unit.client.masters import masters
from wormfs.client.content.placements import ALLOCATE_AHEAD_MAX
from wormfs.core.errors import NoSpaceError, UnavailableError
from wormfs.core.limits import ROOT_INODE
from wormfs.master.snapshots.keeper import SnapshotKeeper

pytestmark = pytest.mark.timeout(60)


async def test_placements_given_up_before_an_outage_are_reported_behind_it(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one", deadline_s=1.0) as one:
        add_disks(made)
        Stripes().serve(one.fs)
        _, first = await one.fs.create(ROOT_INODE, b"first", 0o100644, 0, 0, os.O_RDWR)
        _, second = await one.fs.create(ROOT_INODE, b"second", 0o100644, 0, 0, os.O_RDWR)
        await one.fs.write(first, 0, bytes(4 * STRIPE_BYTES))
        await one.fs.fsync(first)

        def unused() -> set[int]:
            session_id = one.fs.session.session_id
            return made.machine.read(
                lambda state: {each.inode for each in state.allocations.of_session(session_id)}
            )

        assert unused() == {first.inode}
        await one.fs.release(first)
        await made.depose()
        await one.fs.write(second, 0, bytes(STRIPE_BYTES))
        with pytest.raises(UnavailableError):
            await one.fs.fsync(second)
        await made.lead(0)
        add_disks(made)
        await one.fs.fsync(second)
        assert first.inode not in unused()


async def test_stripes_that_cannot_be_committed_leave_no_chunks_behind(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each attempt stores the bytes anew: the disks must not fill while the metadata takes no commits."""
    async with masters(tmp_path) as made, made.mount("one") as one:
        add_disks(made)
        stripes = Stripes()
        stripes.serve(one.fs)
        _, handle = await one.fs.create(ROOT_INODE, b"f", 0o100644, 0, 0, os.O_RDWR)
        monkeypatch.setattr(made.machine.keeper.space, "mind", trio.lowlevel.checkpoint)
        made.machine.keeper.log_full = "the disk of the metadata is full"
        await one.fs.write(handle, 0, bytes(STRIPE_BYTES))
        for _ in range(20):
            with pytest.raises(NoSpaceError):
                await one.fs.fsync(handle)
        assert stripes.puts == 20
        assert made.machine.counts().allocations <= ALLOCATE_AHEAD_MAX + 1
        made.machine.keeper.log_full = ""
        await one.fs.fsync(handle)
        assert bytes(await one.fs.read(handle, 0, 10)) == bytes(10)


@pytest.mark.parametrize(
    "case", ["overwrite", "append", "small write", "snapshot", "copy", "full log", "empty disks"]
)
async def test_a_commit_that_frees_chunks_needs_no_space_for_metadata(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, case: str
) -> None:
    """The new chunks may be what has filled the metadata's disk, and only their commit frees the old ones."""
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("other") as other:
        add_disks(made)
        Stripes().serve(one.fs, other.fs)
        file, handle = await one.fs.create(ROOT_INODE, b"f", 0o100644, 0, 0, os.O_RDWR)
        await one.fs.write(handle, 0, b"a" * STRIPE_BYTES)
        await one.fs.fsync(handle)
        if case == "snapshot":
            await SnapshotKeeper(made.machine, made.service).take("s")
        elif case == "copy":
            _, copy = await one.fs.create(ROOT_INODE, b"g", 0o100644, 0, 0, os.O_RDWR)
            assert await one.fs.copy_range(handle, 0, copy, 0, STRIPE_BYTES) == STRIPE_BYTES
        keeper, before = made.machine.keeper, made.machine.garbage.disks()
        monkeypatch.setattr(keeper.space, "mind", trio.lowlevel.checkpoint)
        keeper.replicas_full = lambda: "the disk of a replica is full"
        made.machine.are_disks_nearly_full = lambda: case != "empty disks"
        keeper.log_full = "etcd is full" if case == "full log" else ""

        length_bytes = 10 if case == "small write" else STRIPE_BYTES
        await one.fs.write(handle, STRIPE_BYTES * (case == "append"), b"b" * length_bytes)
        if case == "overwrite":
            await one.fs.fsync(handle)
            assert (bool(before), bool(made.machine.garbage.disks())) == (False, True)
        else:
            with pytest.raises(NoSpaceError):
                await one.fs.fsync(handle)
            keeper.replicas_full, keeper.log_full = str, ""
            await one.fs.fsync(handle)
        expected = b"a" * STRIPE_BYTES * (case == "append") + (b"b" * length_bytes).ljust(STRIPE_BYTES, b"a")
        reading = await other.fs.open(file.attributes.inode, os.O_RDONLY)
        assert bytes(await other.fs.read(reading, 0, 2 * STRIPE_BYTES)) == expected
