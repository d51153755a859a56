"""Random writes, truncations, holes and copies of two files by one or two clients, beside plain bytes."""

import os
from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest

from tests.unit.client.chunk_stand_in import STRIPE_BYTES, Stripes, add_disks
from tests.unit.client.masters import masters
from wormfs.client.filesystem import FileSystem, Handle
from wormfs.core.errors import NoDataError
from wormfs.core.layout.holes import KEEP_SIZE, PUNCH_HOLE, ZERO_RANGE
from wormfs.core.limits import HOLE_BLOCK_BYTES as BLOCK
from wormfs.core.limits import ROOT_INODE

pytestmark = pytest.mark.timeout(600)
PLACES = (0, 1, 100, BLOCK - 1, BLOCK, 3 * BLOCK, 65_536, STRIPE_BYTES - 1, STRIPE_BYTES, 5 * STRIPE_BYTES)
LENGTHS = (1, 500, BLOCK, 2 * BLOCK + 1, 9 * BLOCK, 65_537, STRIPE_BYTES, 2 * STRIPE_BYTES)


class PlainFile:
    """The model: the file's bytes, and the blocks that hold data (written, and not punched since)."""

    def __init__(self) -> None:
        self.content = bytearray()
        self.held: set[int] = set()

    def resize(self, size: int) -> None:
        del self.content[size:]
        self.content.extend(bytes(size - len(self.content)))
        self.held = {block for block in self.held if block * BLOCK < size}

    def write(self, offset: int, data: bytes) -> None:
        if not data:
            return
        self.resize(max(len(self.content), offset + len(data)))
        self.content[offset : offset + len(data)] = data
        self.held.update(range(offset // BLOCK, -(-(offset + len(data)) // BLOCK)))

    def allocate(self, mode: int, offset: int, length: int) -> None:
        end = offset + length
        if not mode & KEEP_SIZE:
            self.resize(max(len(self.content), end))
        if mode & (PUNCH_HOLE | ZERO_RANGE):
            self.content[offset:end] = bytes(len(self.content[offset:end]))
            last = -(-end // BLOCK) if end >= len(self.content) else end // BLOCK
            self.held.difference_update(range(-(-offset // BLOCK), last))


async def data_blocks(fs: FileSystem, handle: Handle, size: int) -> set[int]:
    """The blocks with data, as `seek` reports them."""
    found: set[int] = set()
    position = 0
    while position < size:
        try:
            start = await fs.seek(handle, position, hole=False)
        except NoDataError:
            break
        position = await fs.seek(handle, start, hole=True)
        assert start < position <= size
        found.update(range(start // BLOCK, -(-position // BLOCK)))
    return found


async def change(fs: FileSystem, handles: list[Handle], plains: list[PlainFile], random: Random) -> str:
    """Make one random change to the first file and to its model; a copy may come from any of the files."""
    handle, plain = handles[0], plains[0]
    offset, length = random.choice(PLACES) + random.choice((0, 0, BLOCK)), random.choice(LENGTHS)
    kind = random.choice(
        ("write", "write", "write", "cut", "allocate", "punch", "punch", "zero", "copy", "sync")
    )
    if kind == "write":
        data = random.randbytes(length)
        await fs.write(handle, offset, data)
        plain.write(offset, data)
    elif kind == "cut":
        await fs.setattr(handle.inode, size_bytes=offset)
        plain.resize(offset)
    elif kind == "copy":
        source, which = random.choice(PLACES), random.randrange(len(handles))
        length = min(length, abs(offset - source)) if which == 0 else length
        if length:
            length = await fs.copy_range(handles[which], source, handle, offset, length)
            plain.write(offset, bytes(plains[which].content[source : source + length]))
    elif kind == "sync":
        await fs.fsync(handle)
    else:
        mode = {"allocate": 0, "punch": PUNCH_HOLE, "zero": ZERO_RANGE}[kind]
        if kind == "punch" or random.random() < 0.5:
            mode |= KEEP_SIZE
        await fs.allocate(handle, mode, offset, length)
        plain.allocate(mode, offset, length)
    return f"{kind} {length} at {offset}"


async def check(fs: FileSystem, handle: Handle, plain: PlainFile, told: str) -> None:
    """Compare a file with its model."""
    size = (await fs.getattr(handle.inode)).attributes.size_bytes
    assert size == len(plain.content), told
    assert bytes(await fs.read(handle, 0, size)) == plain.content, told
    found = await data_blocks(fs, handle, size)
    zero = {b for b in plain.held if not any(plain.content[b * BLOCK : (b + 1) * BLOCK])}
    assert plain.held - zero <= found <= plain.held, told


@pytest.mark.parametrize("clients", [1, 2])
async def test_holes_are_where_a_plain_file_has_them(
    tmp_path: Path, rounds: Callable[[int, int], int], clients: int
) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        add_disks(made)
        Stripes().serve(one.fs, two.fs)
        systems = (one.fs, two.fs)[:clients]
        for seed in range(rounds(8, 400)):
            random = Random(seed)
            plains = [PlainFile(), PlainFile()]
            handles = []  # of each client, one for each file
            for name in (b"%d" % seed, b"%d copied" % seed):
                _, first = await one.fs.create(ROOT_INODE, name, 0o100644, 0, 0, os.O_RDWR)
                handles.append([first, *[await fs.open(first.inode, os.O_RDWR) for fs in systems[1:]]])
            done = []
            for _ in range(30):
                client, order = random.randrange(clients), random.choice([(0, 1), (1, 0)])
                opened = [handles[which][client] for which in order]
                done.append(
                    f"file {order[0]}: "
                    + await change(systems[client], opened, [plains[which] for which in order], random)
                )
                client = random.randrange(clients)
                for each, plain in zip(handles, plains, strict=True):
                    await check(systems[client], each[client], plain, f"seed {seed}: {', '.join(done)}")
            for each in handles:
                for fs, handle in zip(systems, each, strict=True):
                    await fs.release(handle)
        assert list(made.machine.check_namespace()) == []
