"""Small writes that the client takes without waiting: they never lack a lease."""

import os
from pathlib import Path
from random import Random

import pytest

from tests.unit.client.chunk_stand_in import STRIPE_BYTES, Stripes, add_disks
from tests.unit.client.masters import masters
from wormfs.client.content.entries import locked_for_writing
from wormfs.client.filesystem import FileSystem, Handle
from wormfs.core.limits import ROOT_INODE

pytestmark = pytest.mark.timeout(60)


async def new_file(fs: FileSystem) -> Handle:
    return (await fs.create(ROOT_INODE, b"f", 0o100644, 0, 0, os.O_RDWR))[1]


async def test_random_writes_are_taken_at_once_and_read_back(tmp_path: Path) -> None:
    random, length = Random(3), 3 * STRIPE_BYTES
    expected = bytearray(length)
    async with masters(tmp_path) as made, made.mount("one") as one:
        add_disks(made)
        Stripes().serve(one.fs)
        handle = await new_file(one.fs)
        await one.fs.write(handle, 0, bytes(length))
        at_once = 0
        for number in range(600):
            data = random.randbytes(random.choice((1, 700, 8192)))
            offset = random.randrange(length - len(data))
            if one.fs.known_write(handle, offset, data, os.O_RDWR):
                at_once += 1
            else:
                await one.fs.write(handle, offset, data)
            expected[offset : offset + len(data)] = data
            if number % 100 == 99:
                await one.fs.flush(handle)
        assert at_once > 500
        for start in range(0, length, 50_000):
            wanted = expected[start : start + 50_000]
            assert bytes(await one.fs.read(handle, start, 50_000)) == wanted


async def test_a_write_that_fills_a_stripe_needs_a_place_in_the_window(tmp_path):
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        add_disks(made)
        Stripes().serve(one.fs, two.fs)
        handle, window = await new_file(one.fs), one.fs.stripe_writer.window
        first, rest = b"a" * (STRIPE_BYTES - 10), b"b" * 10
        for _ in range(2 * window.size):  # the same bytes again fill nothing, and keep no place
            assert one.fs.known_write(handle, 0, first, os.O_RDWR)
        taken = sum(iter(window.acquire_now, False))
        assert (taken, one.fs.known_write(handle, len(first), rest, os.O_RDWR)) == (window.size, False)
        window.release()
        assert one.fs.known_write(handle, len(first), rest, os.O_RDWR)
        assert (list(handle.state.storing), handle.state.dirty, window.acquire_now()) == ([0], {}, False)
        for _ in range(taken - 1):
            window.release()
        await one.fs.flush(handle)
        assert (
            await two.fs.read(await two.fs.open(handle.inode, os.O_RDONLY), 0, STRIPE_BYTES) == first + rest
        )


async def test_writes_that_must_wait_are_not_taken(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        add_disks(made)
        Stripes().serve(one.fs)
        handle = await new_file(one.fs)

        def is_taken(flags: int = os.O_RDWR, offset: int = 0, length: int = 10) -> bool:
            return one.fs.known_write(handle, offset, bytes(length), flags)

        assert is_taken()
        assert not is_taken(os.O_RDWR | os.O_SYNC)
        assert not is_taken(os.O_RDWR | os.O_DSYNC)
        assert not is_taken(os.O_RDWR | os.O_APPEND)
        assert not is_taken(offset=STRIPE_BYTES - 5)  # in two stripes
        async with locked_for_writing(handle.state):
            assert not is_taken()
        assert is_taken()
        await two.fs.setattr(handle.inode, mode=0o600)  # takes the write lease away
        assert not is_taken()
        await one.fs.write(handle, 0, b"x")
        assert is_taken()
        await one.fs.flush(handle)
        await one.fs.release(handle)
        assert not is_taken()
