"""Random changes, copies and snapshots, while compaction, dedup and the mover keep working."""

import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from tests.support.run.sampling import rounds
from tests.unit.node.space_world import STRIPE_BYTES, World, space_world
from wormfs.core.content.packs import PACK_INDEX
from wormfs.core.errors import NotFoundError, StaleError
from wormfs.core.model.snapshot_inodes import Shown, slot_of
from wormfs.core.namespace.snapshots import decide_purge
from wormfs.master.snapshots.keeper import SnapshotKeeper
from wormfs.workers import space_work

pytestmark = pytest.mark.timeout(300)
STEPS = 120


class Model:
    """`shown` has what each snapshot must hold, by the numbers that it shows."""

    def __init__(self, world: World, folder: int) -> None:
        self.world, self.folder = world, folder
        self.snapshots = SnapshotKeeper(world.node.machine, world.node.master)
        self.shown: dict[str, dict[int, bytes]] = {}
        self.stripes = [world.random.randbytes(STRIPE_BYTES) for _ in range(2)]

    async def step(self) -> None:
        world, random = self.world, self.world.random
        inode = random.choice(list(world.files))
        size_bytes = len(world.files[inode])
        match random.randrange(11):
            case 0:
                await world.make_many(4, self.folder)
            case 1:
                await world.make(b"".join(random.choices(self.stripes, k=2)), self.folder)
            case 2 | 3:
                data = random.randbytes(random.choice([1, 3000, 70_000]))
                await world.write(inode, random.randint(0, size_bytes + 10), data)
            case 4:
                await world.truncate(inode, random.randint(0, size_bytes + 1000))
            case 5 | 6 if len(world.files) > 3:
                await world.remove(*random.sample(list(world.files), 2))
            case 7:
                await self.copy(inode, random.choice([0, STRIPE_BYTES]))
            case 8:
                await self.snapshot(random.choice("ab"))
            case 9 if size_bytes:
                await world.punch(inode, random.randrange(size_bytes), random.choice([9000, 100_000]))
        if inode in world.files:
            assert await world.read(inode, random.choice([world.one, world.other])) == world.files[inode]

    async def copy(self, source: int, offset_bytes: int) -> None:
        world, fs = self.world, self.world.one
        inode = await world.make(b"\1" * max(1, offset_bytes), self.folder)
        handles = await fs.open(source, os.O_RDONLY), await fs.open(inode, os.O_WRONLY)
        count = await fs.copy_range(handles[0], 0, handles[1], offset_bytes, 1 << 30)
        for handle in handles:
            await fs.release(handle)
        if count:
            world.files[inode] = world.files[inode][:offset_bytes] + world.files[source][:count]

    async def snapshot(self, name: str) -> None:
        """Take the snapshot; or check it and delete it."""
        if name not in self.shown:
            await self.world.closed()
            slot = slot_of((await self.snapshots.take(name)).number)
            self.shown[name] = {Shown(inode, slot).number: data for inode, data in self.world.files.items()}
            return
        self.world.collect()
        for number, data in self.shown.pop(name).items():
            assert await self.world.read(number) == data
        await self.snapshots.delete(name)
        while self.world.node.machine.change(lambda state: decide_purge(state, 100)).events:
            pass


async def _repeat(work: Callable[[], Awaitable[None]], stop: trio.Event) -> None:
    while not stop.is_set():
        await work()
        await trio.sleep(0.02)


@pytest.mark.parametrize("seed", range(rounds(1, 12)))
async def test_all_files_and_snapshots_keep_their_bytes(
    tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(space_work, "REST", 0.0)
    monkeypatch.setattr("wormfs.core.layout.compaction.INLINE_WEIGHT", 8)
    async with space_world(tmp_path) as world:
        world.random.seed(seed)
        machine, mover = world.node.machine, world.node.repair().mover
        mover.begin()
        folder = await world.directory(b"d", dedup="on", compression=["off", "zstd"][seed % 3 == 2])
        model = Model(world, await world.share(folder, encrypted=bool(seed % 2)))
        await world.make_many(10, folder)
        seen: set[int] = set()

        async def move() -> None:
            if shared := machine.read(lambda state: state.content.shared_after(0, 100)):
                seen.update(each.stripe.index for each in shared)
                with suppress(NotFoundError, StaleError):  # its file was removed
                    await mover.rewrite(shared[machine.sequence % len(shared)])

        stop = trio.Event()
        async with trio.open_nursery() as nursery:
            for work in (world.pack_cold, lambda: world.dedup.look(0), move):
                nursery.start_soon(_repeat, work, stop)
            for work in (world.drain, world.repack, world.compact):
                nursery.start_soon(_repeat, work, stop)
            for _ in range(STEPS):
                await model.step()
            stop.set()
        assert PACK_INDEX in seen
        await world.check()
        for name in list(model.shown):
            await model.snapshot(name)
        await world.remove(*world.files)
        await world.check()
        assert machine.counts().stripes == machine.counts().extents == 0
