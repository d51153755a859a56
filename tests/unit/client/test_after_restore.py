"""A mount that lives through `wormfs metadata restore`, with a file open."""

import os
import shutil
from pathlib import Path

import pytest
import trio

from tests.unit.client.chunk_stand_in import STRIPE_BYTES, Stripes, add_disks
from tests.unit.client.masters import masters
from tests.unit.node.serving import open_machine
from wormfs.core.limits import ROOT_INODE

pytestmark = pytest.mark.timeout(30)


async def back_up(made, backup: Path) -> None:
    await made.depose()
    for disk in made.folder.glob("disk-*"):
        shutil.copytree(disk, backup / disk.name)
    await made.lead(0)


async def restore(made, backup: Path) -> None:
    await made.depose()
    machine = open_machine(backup)
    for session in machine.sessions.all():  # as a restore does
        machine.sessions.close(session.session_id)
    machine.close()
    made.folder = backup
    await made.lead(1)


async def test_a_stripe_id_that_is_given_out_again_shows_its_new_bytes(tmp_path: Path) -> None:
    live, backup, stripes, ids = tmp_path / "live", tmp_path / "backup", Stripes(), []
    live.mkdir()
    async with masters(live) as made, made.mount("one") as one:
        stripes.serve(one.fs)
        _, handle = await one.fs.create(ROOT_INODE, b"f", 0o100644, 0, 0, os.O_RDONLY)
        await one.fs.sync()
        await back_up(made, backup)
        for byte in (b"A", b"B"):
            add_disks(made)
            async with made.mount("writer") as writer:
                stripes.serve(writer.fs)
                writing = await writer.fs.open(handle.inode, os.O_WRONLY)
                await writer.fs.write(writing, 0, byte * STRIPE_BYTES)
                await writer.fs.release(writing)
            assert bytes(await one.fs.read(handle, 0, 100)) == byte * 100
            ids.append(handle.state.stripes[0].stripe_id)
            if byte == b"A":
                await restore(made, backup)
                await one.fs.statfs()  # the mount has a new session
        assert ids[0] == ids[1]


async def test_an_open_file_shows_what_was_restored(tmp_path: Path) -> None:
    live, backup = tmp_path / "live", tmp_path / "backup"
    live.mkdir()
    async with masters(live) as made, made.mount("one") as one:
        _, handle = await one.fs.create(ROOT_INODE, b"f", 0o100644, 0, 0, os.O_RDWR)
        await one.fs.write(handle, 0, b"saved")
        await one.fs.fsync(handle)
        await back_up(made, backup)
        await one.fs.write(handle, 0, b"later, and longer")
        await one.fs.fsync(handle)
        await restore(made, backup)
        with trio.fail_after(15):
            entry = await one.fs.getattr(handle.inode)
            assert entry.attributes.size_bytes == len(b"saved")
            assert bytes(await one.fs.read(handle, 0, 100)) == b"saved"
