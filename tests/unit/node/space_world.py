"""Real clients, a real master and real disks in one process, with packing and dedup at hand."""

import os
import stat
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

import pytest

from tests.unit.node.one_node import ROOMY, OneNode, one_node
from tests.unit.node.serving import POLICY
from wormfs.client.filesystem import FileSystem, open_filesystem
from wormfs.client.options import ClientOptions
from wormfs.core.errors import StaleError
from wormfs.core.layout.holes import KEEP_SIZE, PUNCH_HOLE
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.jobs import Job
from wormfs.core.model.patches import is_pack
from wormfs.core.model.records import Inode, Stripe
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.namespace.space_settings import decide_set_settings
from wormfs.core.shares.membership import decide_make_share, decide_mark_page
from wormfs.core.state import Decision, StateView
from wormfs.core.types import ChunkKey
from wormfs.rpc.methods import CLUSTER_GET_CLUSTER_MAP
from wormfs.rpc.registry import Registry
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import cluster_pb2
from wormfs.workers import usage
from wormfs.workers.compactor.candidates import CandidateKind
from wormfs.workers.compactor.worker import Compactor
from wormfs.workers.dedup import Dedup
from wormfs.workers.space_work import SpaceWork, connector
from wormfs.workers.tally import JobTally

STRIPE_BYTES = POLICY.k * POLICY.chunk_size_bytes
OPTIONS = ClientOptions(block_cache_bytes=0, local_reads=False)


@dataclass
class World:
    """`files` has what each file must hold, by inode. `one` writes, `other` reads."""

    node: OneNode
    addresses: list[str]
    one: FileSystem
    other: FileSystem
    space: SpaceWork
    dedup: Dedup
    compactor: Compactor
    random: Random = field(default_factory=lambda: Random(1))
    files: dict[int, bytes] = field(default_factory=dict)
    names: dict[int, tuple[int, bytes]] = field(default_factory=dict)

    async def directory(self, name: bytes, **settings: str) -> int:
        inode = (await self.one.make_node(ROOT_INODE, name, stat.S_IFDIR | 0o755, 0, 0)).attributes.inode
        await self.one.sync()
        self.node.machine.change(lambda state: decide_set_settings(state, self.row(inode), settings))
        return inode

    async def share(self, directory: int, *, encrypted: bool = False) -> int:
        def decide(state: StateView) -> Decision:
            return decide_make_share(state, f"share-{directory}", existing_inode(state, directory))

        await self.node.master.admit_to_names()
        if encrypted:
            await self.node.master.share_keys.make_share(decide)
        else:
            self.node.machine.change(decide)
        while self.node.machine.change(lambda state: decide_mark_page(state, 100)).events:
            pass
        return directory

    async def make(self, data: bytes, directory: int = ROOT_INODE, *, flushes: bool = False) -> int:
        name = b"%05d" % len(self.names)
        _, handle = await self.one.create(directory, name, 0o644, 0, 0, os.O_WRONLY)
        await self.one.write(handle, 0, data)
        if flushes:
            await self.one.flush(handle)
        await self.one.release(handle)
        self.files[handle.inode], self.names[handle.inode] = data, (directory, name)
        return handle.inode

    async def make_many(self, count: int, directory: int = ROOT_INODE, size_bytes: int = 3000) -> list[int]:
        sizes = [self.random.randint(size_bytes // 2, size_bytes) for _ in range(count)]
        return [await self.make(self.random.randbytes(size), directory) for size in sizes]

    async def write(self, inode: int, offset_bytes: int, data: bytes) -> None:
        handle = await self.one.open(inode, os.O_WRONLY)
        await self.one.write(handle, offset_bytes, data)
        await self.one.release(handle)
        old = self.files[inode].ljust(offset_bytes, b"\0")
        self.files[inode] = old[:offset_bytes] + data + old[offset_bytes + len(data) :]

    async def truncate(self, inode: int, size_bytes: int) -> None:
        await self.one.setattr(inode, size_bytes=size_bytes)
        self.files[inode] = self.files[inode][:size_bytes].ljust(size_bytes, b"\0")

    async def punch(self, inode: int, offset_bytes: int, length_bytes: int) -> None:
        handle = await self.one.open(inode, os.O_WRONLY)
        await self.one.allocate(handle, PUNCH_HOLE | KEEP_SIZE, offset_bytes, length_bytes)
        await self.one.release(handle)
        old = self.files[inode]
        new = old[:offset_bytes] + bytes(length_bytes) + old[offset_bytes + length_bytes :]
        self.files[inode] = new[: len(old)]

    async def remove(self, *inodes: int) -> None:
        for inode in inodes:
            await self.one.unlink(*self.names[inode])
            await self.one.sync()
            del self.files[inode]
            while not self.node.machine.garbage.free_orphan(inode):
                pass

    async def closed(self) -> None:
        """The master has all changes, and knows that all files are closed."""
        await self.one.sync()
        await self.node.master.admit_to_names()
        for inode in list(self.node.master.leases.writers):
            with suppress(StaleError):  # `remove` frees an inode before its lease is back
                await self.node.master.recall_writer(inode)

    async def _job(
        self, work: Callable[[Job, JobTally, Callable[[], bool]], Awaitable[None]], top: int
    ) -> JobTally:
        job = Job(1, 0, inode=top)
        tally = JobTally.of(job)
        await work(job, tally, lambda: True)
        return tally

    async def pack(self, top: int = ROOT_INODE) -> JobTally:
        await self.closed()
        return await self._job(self.compactor.work, top)

    async def drain(self, after_s: float = 0.0) -> None:
        """A round of the compactor, for inline data alone. The next three are for the other candidates."""
        await self.compactor.look({CandidateKind.INLINE: after_s})

    async def repack(self, after_s: float = 0.0) -> None:
        await self.compactor.look({CandidateKind.PACK: after_s})

    async def compact(self, after_s: float = 0.0) -> None:
        await self.compactor.look({CandidateKind.PAGE: after_s})

    async def pack_cold(self, after_s: float = 0.0) -> None:
        await self.compactor.look({CandidateKind.FILE: after_s})

    async def merge(self, top: int = ROOT_INODE) -> JobTally:
        await self.closed()
        return await self._job(self.dedup.work, top)

    def row(self, inode: int) -> Inode:
        return self.node.machine.read(lambda state: existing_inode(state, inode))

    def stripe(self, inode: int) -> Stripe:
        (found,) = self.node.stripes(inode)
        return found

    def stripe_ids(self, *inodes: int) -> set[int]:
        return {each.stripe_id for inode in inodes or self.files for each in self.node.stripes(inode)}

    def chunk_path(self, inode: int, chunk: int) -> Path:
        stripe = self.stripe(inode)
        key = ChunkKey(stripe.file or inode, stripe.stripe_id, chunk)
        return self.node.store.chunk_path(stripe.disks[chunk], key)

    @property
    def packs(self) -> tuple[int, int]:
        """How many packs there are, and how many files own one."""
        owners = [inode for inode in self.files for each in self.node.stripes(inode) if is_pack(each.index)]
        return self.node.machine.read(lambda state: state.stripe_notes.pack_count), len(owners)

    async def usage(self, directory: int) -> usage.UsageTally:
        return (await usage.UsageCount(self.node.machine).of_directory(directory, 1)).rest

    def collect(self) -> None:
        """Delete all garbage at once."""
        garbage = self.node.machine.garbage
        for disk in garbage.disks():
            page = garbage.page(disk, limit=1 << 20)
            for each in page:
                self.node.store.chunk_path(disk, ChunkKey(*each)).unlink(missing_ok=True)
            garbage.collected(disk, [each.stripe_id for each in page])

    async def read(self, inode: int, fs: FileSystem | None = None) -> bytes:
        fs = fs or self.other
        handle = await fs.open(inode, os.O_RDONLY)
        try:
            return bytes(await fs.read(handle, 0, 1 << 30))
        finally:
            await fs.release(handle)

    async def check(self) -> None:
        """A client without caches reads all files right, although the garbage is gone; fsck is clean."""
        self.collect()
        async with open_filesystem(self.addresses, label="check", options=OPTIONS) as fs:
            assert {inode: await self.read(inode, fs) for inode in self.files} == self.files
        assert await self.node.fsck() == []
        assert list(self.node.machine.check_namespace()) == []


@asynccontextmanager
async def space_world(folder: Path, servers: Sequence[int] = (4,)) -> AsyncIterator[World]:
    """A world with the policy 2+1, whose servers have so many disks each."""
    async with one_node(folder, [ROOMY] * sum(servers), servers) as node:
        addresses = [f"unix:{folder}/master"]

        async def cluster_map(*_: object) -> cluster_pb2.ClusterMap:
            found = cluster_pb2.ClusterMap()
            found.CopyFrom(node.nodes.map())
            found.nodes[0].master = False
            found.nodes.add(number=9, addresses=addresses, machine_id=found.nodes[0].machine_id)
            found.nodes[-1].master = found.nodes[-1].online = True
            return found

        registry = Registry()
        node.master.register(registry)
        registry.add(CLUSTER_GET_CLUSTER_MAP, cluster_map)
        await node.nursery.start(serve_streams, registry, addresses)
        space = SpaceWork(node.machine, node.nodes, node.master, connector(addresses))
        async with (
            open_filesystem(addresses, label="one", options=OPTIONS) as one,
            open_filesystem(addresses, label="other", options=OPTIONS) as other,
        ):
            dedup = Dedup(node.machine, node.nodes, node.master, node.copier, space.connect)
            yield World(node, addresses, one, other, space, dedup, Compactor(space))


def set_online(world: World, count: int, free_bytes: int = 1 << 40) -> None:
    beat = cluster_pb2.HeartbeatRequest(cluster_id=world.node.machine.cluster.id, node=1)
    for number in range(1, len(world.node.disks) + 1):
        state = cluster_pb2.DISK_STATE_ONLINE if number <= count else cluster_pb2.DISK_STATE_OFFLINE
        beat.disks.add(number=number, state=state, total_bytes=1 << 40, free_bytes=free_bytes)
    world.node.nodes.heartbeat(beat)


def host_disks(world: World, monkeypatch: pytest.MonkeyPatch, numbers: range) -> None:
    """Give each of these disks an untrusted owner, so that only encrypted shares may use it."""
    nodes = world.node.nodes
    nodes.hosted = nodes.owners = {number: f"owner-{number}" for number in numbers}
    nodes.is_hosting = True
    nodes.topology.untrusted_disks = frozenset(nodes.hosted)
    monkeypatch.setattr(nodes, "_learn_nodes", lambda: None)
