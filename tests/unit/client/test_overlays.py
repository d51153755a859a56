"""Scattered writes in overlays: all clients read the last write, and no overlay is freed early or never."""

import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

import pytest
import trio

from tests.unit.client.chunk_stand_in import STRIPE_BYTES, Stripes, add_disks
from tests.unit.client.masters import Masters, masters
from wormfs.client.content import flush_plan, pieces
from wormfs.client.content.flush_plan import WASTE_STRIPES
from wormfs.client.filesystem import FileSystem, Handle, open_filesystem
from wormfs.client.options import ClientOptions
from wormfs.core.errors import DataLossError, NotSupportedError, UnavailableError
from wormfs.core.layout.holes import KEEP_SIZE, PUNCH_HOLE
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT, ROOT_INODE
from wormfs.core.model.patches import OVERLAY_FIRST_INDEX
from wormfs.core.model.records import Stripe
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.shares.membership import decide_make_share
from wormfs.rpc import methods
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.v1 import metadata_pb2

pytestmark = pytest.mark.timeout(120)
OPTIONS = ClientOptions(overlay_min_bytes=8192, block_cache_bytes=0)
STRIPES = 6
FILE_BYTES = STRIPES * STRIPE_BYTES
BASE_BYTES = (FILE_MAP_PAGE_DEFAULT - STRIPES // 2) * STRIPE_BYTES
"""Files have a hole up to here, so their bytes lie on two pages of the map."""


@dataclass
class File:
    """A file, and what it must hold from BASE_BYTES on."""

    handle: Handle
    content: bytearray = field(default_factory=bytearray)

    def put(self, start: int, data: bytes | bytearray) -> None:
        self.content.extend(bytes(max(0, start - len(self.content))))
        self.content[start : start + len(data)] = data


@dataclass
class World:
    made: Masters
    stripes: Stripes
    one: FileSystem
    other: FileSystem
    folder: int
    random: Random

    async def file(self, name: bytes = b"f", size_bytes: int = FILE_BYTES) -> File:
        file = File((await self.one.create(self.folder, name, 0o100644, 0, 0, os.O_RDWR))[1])
        await self.write(file, 0, size_bytes)
        await self.one.fsync(file.handle)
        return file

    async def write(self, file: File, start: int, length: int) -> None:
        data = self.random.randbytes(length)
        await self.one.write(file.handle, BASE_BYTES + start, data)
        file.put(start, data)

    async def scatter(self, file: File, count: int = 12) -> None:
        for _ in range(count):
            await self.write(file, self.random.randrange(FILE_BYTES), self.random.choice([1, 4096, 9000]))
        await self.one.fsync(file.handle)

    def overlays(self, file: File) -> list[Stripe]:
        return self.made.machine.content.file_stripes(file.handle.inode, OVERLAY_FIRST_INDEX, -1)

    def collect(self) -> None:
        """Delete all garbage at once, also what is not durable yet."""
        query = "SELECT stripe_id FROM garbage"
        for (stripe_id,) in self.made.machine.read(lambda state: state.connection.execute(query).fetchall()):
            self.stripes.kept.pop(stripe_id, None)

    async def check(self, file: File, fs: FileSystem) -> None:
        self.collect()
        handle = file.handle if fs is self.one else await fs.open(file.handle.inode, os.O_RDONLY)
        for start, length in ((self.random.randrange(FILE_BYTES), 20_000), (0, 1 << 30)):
            await fs.read(handle, 0, 1)  # so the next read is a random one
            assert bytes(await fs.read(handle, BASE_BYTES + start, length)) == file.content[start:][:length]
        if fs is not self.one:
            await fs.release(handle)

    async def change(self, file: File, source: File) -> None:
        random, start = self.random, self.random.randrange(FILE_BYTES)
        match random.randrange(9):
            case 0:
                await self.one.setattr(file.handle.inode, size_bytes=BASE_BYTES + start)
                file.content = file.content[:start].ljust(start, b"\0")
            case 1:
                length = random.choice([5000, 40_000, 2 * STRIPE_BYTES])
                await self.one.allocate(file.handle, PUNCH_HOLE | KEEP_SIZE, BASE_BYTES + start, length)
                file.content[start : start + length] = bytes(len(file.content[start : start + length]))
            case 2 | 3:
                start, to = (index * STRIPE_BYTES for index in random.sample(range(STRIPES), 2))
                places = source.handle, BASE_BYTES + start, file.handle, BASE_BYTES + to
                if count := await self.one.copy_range(*places, abs(to - start)):
                    file.put(to, source.content[start : start + count])
            case 4:
                await self.write(file, start, random.choice([100, 70_000]))
            case _:
                await self.scatter(file, random.choice([1, 12]))


@asynccontextmanager
async def world_in(folder: Path, seed: int = 0, *, encrypted: bool = False) -> AsyncIterator[World]:
    async with (
        masters(folder) as made,
        open_filesystem(made.addresses, label="one", options=OPTIONS) as one,
        open_filesystem(made.addresses, label="other", options=OPTIONS) as other,
    ):
        add_disks(made)
        stripes = Stripes()
        stripes.serve(one, other)
        inode = (await one.make_node(ROOT_INODE, b"d", 0o40755, 0, 0)).attributes.inode
        await one.sync()
        if encrypted:
            await made.service.share_keys.make_share(
                lambda state: decide_make_share(state, "d", existing_inode(state, inode))
            )
        yield World(made, stripes, one, other, inode, Random(seed))
        assert list(made.machine.check_namespace()) == []


@pytest.mark.long
@pytest.mark.parametrize("encrypted", [False, True])
async def test_writes_truncation_holes_and_copies(
    tmp_path: Path, encrypted: bool, rounds: Callable[[int, int], int]
) -> None:
    async with world_in(tmp_path, int(encrypted), encrypted=encrypted) as world:
        files = {name: await world.file(name) for name in (b"a", b"b")}
        seen: set[Stripe] = set()
        for step in range(100 * rounds(1, 15)):
            file, source = world.random.choices(list(files.values()), k=2)
            await world.change(file, source)
            await world.check(file, world.one)
            if step % 4 == 0:
                await world.check(source, world.other)
                assert list(world.made.machine.check_namespace()) == []
            seen.update(world.overlays(file))
        assert any(each.file for each in seen)
        assert {bool(each.encryption) for each in seen} == {encrypted}
        for name, file in files.items():
            await world.check(file, world.other)
            await world.one.release(file.handle)
            await world.one.unlink(world.folder, name)
            await world.one.sync()
            while not world.made.machine.garbage.free_orphan(file.handle.inode):
                pass
        world.collect()
        assert not world.stripes.kept


async def test_scattered_writes_read_nothing_and_store_one_stripe_for_each_page(tmp_path: Path) -> None:
    async with world_in(tmp_path) as world:
        file = await world.file()
        puts = world.stripes.puts
        for index in range(STRIPES):
            await world.write(file, index * STRIPE_BYTES + 5, 8192)
        await world.one.fsync(file.handle)
        assert (world.stripes.puts, world.stripes.reads) == (puts + 2, 0)
        assert world.made.machine.counts().inline_bytes == 0
        world.stripes.collect(world.overlays(file)[0].stripe_id)
        with pytest.raises(DataLossError):  # never the old bytes
            await world.check(file, world.other)


async def test_patches_over_a_hole_are_data(tmp_path: Path) -> None:
    async with world_in(tmp_path) as world:
        file = await world.file(size_bytes=0)
        start = 4 * STRIPE_BYTES + 65536
        await world.write(file, start, 8192)
        await world.one.setattr(file.handle.inode, size_bytes=1 << 40)
        handle = await world.other.open(file.handle.inode, os.O_RDONLY)
        assert world.overlays(file)
        assert await world.other.seek(handle, 0, hole=False) == BASE_BYTES + start
        assert await world.other.seek(handle, BASE_BYTES + start, hole=True) == BASE_BYTES + start + 8192


async def test_a_few_cold_patches_do_not_keep_all_overlays(tmp_path: Path) -> None:
    async with world_in(tmp_path) as world:
        file = await world.file()
        for number in range(150):
            await world.write(file, number * 10, 5)
            for index in (1, 2):
                await world.write(file, index * STRIPE_BYTES + 1, 30_000)
            await world.one.fsync(file.handle)
            assert (
                sum(each.length_bytes for each in world.overlays(file)) < (WASTE_STRIPES + 6) * STRIPE_BYTES
            )
        await world.check(file, world.other)


async def test_full_disks_leave_scattered_writes_to_the_metadata(tmp_path: Path) -> None:
    async with world_in(tmp_path) as world:
        file = await world.file()
        world.stripes.full_for.add(file.handle.inode)
        await world.scatter(file)
        await world.check(file, world.other)


async def test_an_older_mount_sees_no_overlays(tmp_path: Path) -> None:
    async with world_in(tmp_path) as world, open_connection(world.made.addresses[:1], timeout_s=10) as older:
        before, after = await world.file(b"before"), await world.file(b"after")
        await world.scatter(before)
        opened = await older.call(
            methods.METADATA_OPEN_SESSION, metadata_pb2.OpenSessionRequest(), timeout_s=10
        )
        request = metadata_pb2.GetFileMapRequest(inode=before.handle.inode, count=1000)
        request.caller.session_id = opened.message.session_id
        with pytest.raises(NotSupportedError, match="upgrade"):
            await older.call(methods.METADATA_GET_FILE_MAP, request, timeout_s=10)
        await world.scatter(after)
        assert not world.overlays(after)
        await world.check(after, world.other)


async def test_a_read_does_not_use_the_buffer_of_a_committed_overlay(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The map shows the overlay before the commit's reply comes. Then another file gets the buffer."""
    async with world_in(tmp_path) as world:
        file, second = await world.file(), await world.file(b"second")
        monkeypatch.setattr(pieces, "INLINE_MAX_BYTES", 8192)  # so short writes get a buffer
        command, done, answer = world.one.session.command, trio.Event(), trio.Event()

        async def answered_late(method: Any, request: Any) -> Any:
            reply = await command(method, request)
            if method is methods.METADATA_COMMIT_WRITE:
                done.set()
                await answer.wait()
            return reply

        async def read() -> None:
            assert bytes(await world.one.read(file.handle, BASE_BYTES, 20_000)) == file.content[:20_000]

        monkeypatch.setattr(world.one.session, "command", answered_late)
        await world.write(file, 0, 10_000)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(world.one.fsync, file.handle)
            await done.wait()
            await world.one.open(file.handle.inode, os.O_RDONLY)
            world.stripes.hold()
            nursery.start_soon(read)
            await world.stripes.asked.wait()
            answer.set()
            await world.one.fsync(file.handle)
            await world.write(second, 0, 10_000)
            world.stripes.go_on()
        assert world.overlays(file)


async def test_an_unanswered_fold_is_no_change_of_another_mount(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The fold has no unsaved bytes, so no later commit tells the mount the file's `change`."""
    async with world_in(tmp_path) as world:
        file = await world.file()
        await world.write(file, 5, 9000)
        await world.one.fsync(file.handle)
        command, saved = world.one.session.command, trio.Event()

        async def folds_unanswered(method: Any, request: Any) -> Any:
            if method is not methods.METADATA_COMMIT_WRITE:
                return await command(method, request)
            if request.patches:
                reply = await command(method, request)
                saved.set()
                return reply
            await saved.wait()
            await command(method, request)
            raise UnavailableError("no answer")

        with monkeypatch.context() as patch:
            patch.setattr(flush_plan, "WASTE_STRIPES", -1)  # so the first overlay is emptied
            patch.setattr(world.one.session, "command", folds_unanswered)
            await world.write(file, STRIPE_BYTES + 5, 9000)
            await world.one.fsync(file.handle)
        assert len(world.overlays(file)) == 1
        await world.write(file, 0, 100)
        world.one.session.owner.on_expiry()
        await world.one.fsync(file.handle)
        await world.check(file, world.other)
