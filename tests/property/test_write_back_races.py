"""Random operations while the client saves the file in the background: each read returns the last write."""

import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest
import trio

from tests.unit.client.chunk_stand_in import STRIPE_BYTES, Stripes, add_disks
from tests.unit.client.masters import masters
from wormfs.client.filesystem import FileSystem, Handle, open_filesystem
from wormfs.client.options import ClientOptions
from wormfs.core.errors import NoSpaceError
from wormfs.core.layout.holes import KEEP_SIZE, PUNCH_HOLE
from wormfs.core.limits import ROOT_INODE

pytestmark = pytest.mark.timeout(180)
FILE_BYTES = 4 * STRIPE_BYTES
LENGTHS = [1, 4096, 8192, 70_000, STRIPE_BYTES]
OPTIONS = ClientOptions(write_back_s=0.01, dirty_bytes=2 * STRIPE_BYTES)
OPERATIONS = 400


class Model:
    """A file, its expected content, and disks that are full from time to time."""

    def __init__(self, random: Random, stripes: Stripes, writer: FileSystem, handle: Handle) -> None:
        self.random, self.stripes = random, stripes
        self.writer, self.handle = writer, handle
        self.content = bytearray()

    def put(self, start: int, data: bytes) -> None:
        self.content.extend(bytes(max(0, start - len(self.content))))
        self.content[start : start + len(data)] = data

    async def write(self) -> None:
        start = self.random.choice([len(self.content), self.random.randrange(FILE_BYTES)])
        data = self.random.randbytes(self.random.choice(LENGTHS))
        try:
            await self.writer.write(self.handle, start, data)
        except NoSpaceError:
            self.stripes.full_for.clear()  # a refused write must not change the file
        else:
            self.put(start, data)

    async def resize(self) -> None:
        self.stripes.full_for.clear()
        size = self.random.randrange(FILE_BYTES)
        await self.writer.setattr(self.handle.inode, size_bytes=size)
        self.content = self.content[:size] + bytes(max(0, size - len(self.content)))

    async def punch(self) -> None:
        await self.fsync()  # else `allocate` may report an earlier write that failed
        start, length = self.random.randrange(FILE_BYTES), self.random.randrange(1, STRIPE_BYTES)
        await self.writer.allocate(self.handle, PUNCH_HOLE | KEEP_SIZE, start, length)
        end = min(start + length, len(self.content))
        self.content[start:end] = bytes(max(0, end - start))

    async def fill_disks(self) -> None:
        self.stripes.full_for.add(self.handle.inode)

    async def fsync(self) -> None:
        self.stripes.full_for.clear()
        await self.writer.fsync(self.handle)

    async def pause(self) -> None:
        await trio.sleep(self.random.random() * 0.02)  # how far the write-back gets meanwhile varies

    async def check(self, reader: FileSystem, handle: Handle) -> None:
        start, length = self.random.randrange(FILE_BYTES), self.random.choice(LENGTHS)
        seen = bytes(await reader.read(handle, start, length))
        assert seen == bytes(self.content[start : start + length])


@pytest.mark.parametrize("seed", range(4))
async def test_reads_see_what_was_written_last(
    tmp_path: Path, rounds: Callable[[int, int], int], seed: int
) -> None:
    stripes = Stripes()
    options = replace(OPTIONS, overlay_min_bytes=1) if seed % 2 else OPTIONS
    async with (
        masters(tmp_path) as made,
        open_filesystem(made.addresses, label="one", options=options) as one,
        open_filesystem(made.addresses, label="two", options=OPTIONS) as two,
    ):
        add_disks(made)
        stripes.serve(one, two)
        _, handle = await one.create(ROOT_INODE, b"f", 0o100644, 0, 0, os.O_RDWR)
        other = await two.open(handle.inode, os.O_RDONLY)
        model = Model(Random(seed), stripes, one, handle)
        operations = [model.write] * 8 + [
            model.pause,
            model.resize,
            model.punch,
            model.fill_disks,
            model.fsync,
        ]
        for number in range(OPERATIONS * rounds(1, 20)):
            await model.random.choice(operations)()
            await model.check(one, handle)
            if number % 20 == 0:
                stripes.full_for.clear()  # before the other mount reads, the writer must save its bytes
                await model.check(two, other)
        stripes.full_for.clear()
        await one.fsync(handle)
        assert bytes(await two.read(other, 0, 2 * FILE_BYTES)) == bytes(model.content)
        assert list(made.machine.check_namespace()) == []
