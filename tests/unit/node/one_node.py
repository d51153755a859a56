"""A master's machine, and one node with real disks that it knows, served on a unix socket; no etcd."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from random import Random
from typing import Any

import trio

from tests.unit.node.serving import CAPABILITY_KEYS, open_machine, run_master
from wormfs.core.model.records import Stripe
from wormfs.core.types import ChunkKey
from wormfs.master.links import NodeLinks
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.metadata import upkeep
from wormfs.metadata.machine.machine import Machine
from wormfs.node.chunks.catalog_service import CatalogService
from wormfs.node.chunks.drain import Drain
from wormfs.node.chunks.forwarding import StripeForwarder
from wormfs.node.chunks.held_files import HeldFiles
from wormfs.node.chunks.service import ChunkService
from wormfs.rpc.registry import Registry
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import cluster_pb2, filesystem_pb2, metadata_pb2, types_pb2
from wormfs.security.cluster_keys import ClusterKeys
from wormfs.store.chunk_store import ChunkStore
from wormfs.store.disk import Disk
from wormfs.system.machine import machine_id
from wormfs.workers.fsck import Fsck
from wormfs.workers.moved_chunks import MovedChunks
from wormfs.workers.repair import Repair
from wormfs.workers.stripe_copier import StripeCopier

ROOMY = 1 << 40
CHUNK_BYTES = 65536


class Rounds:
    """Counts repair's rounds as they end."""

    def __init__(self) -> None:
        self.count = 0
        self._ended = trio.Event()

    def __call__(self) -> None:
        self.count += 1
        self._ended.set()
        self._ended = trio.Event()

    async def pass_by(self, more: int) -> None:
        """Return when so many more have ended."""
        wanted = self.count + more
        with trio.fail_after(10):
            while self.count < wanted:
                await self._ended.wait()


@dataclass
class OneNode:
    """The node's number is 1, its disks are 1, 2, ...; `damaged` is what it found so."""

    machine: Machine
    nodes: Nodes
    master: MasterService
    links: NodeLinks
    copier: StripeCopier
    store: ChunkStore
    disks: list[Disk]
    damaged: list[tuple[int, ChunkKey]]
    nursery: trio.Nursery
    rounds: Rounds
    registry: Registry
    held: HeldFiles

    def make_file(self, name: bytes = b"file") -> tuple[int, int]:
        """An empty file, and a session to write it in."""
        request = filesystem_pb2.MakeNodeRequest(parent=1, name=name, mode=0o100644, exclusive=True)
        made: Any = self.machine.execute(request).reply
        return made.attributes.inode, self.machine.sessions.open("writer")

    async def write(
        self, inode: int, session: int, content: bytes, disks: Sequence[int], m: int = 1, policy: int = 0
    ) -> metadata_pb2.CommitWriteRequest:
        """Store whole stripes with `m` parity chunks on these disks; what commits them."""
        k = len(disks) - m
        length = k * CHUNK_BYTES
        count = len(content) // length
        asked = metadata_pb2.AllocateStripesRequest(inode=inode, count=count)
        asked.caller.session_id = session
        place = types_pb2.Stripe(codec=types_pb2.CODEC_ZFEC, k=k, m=m, disks=disks, policy=policy)
        given: Any = self.machine.allocate(asked, [place] * count).reply
        query = filesystem_pb2.GetAttrRequest(inode=inode)
        attributes: Any = self.machine.execute(query).reply
        stripe_size_bytes = attributes.attributes.stripe_size_bytes
        commit = metadata_pb2.CommitWriteRequest(inode=inode)
        commit.caller.session_id = session
        for index, each in enumerate(given.stripes):
            whole = Stripe(index, each.stripe_id, each.codec, k, m, CHUNK_BYTES, length, length, tuple(disks))
            data = bytearray(content[index * length :][:length])
            await self.copier.write(inode, whole, each, data, stripe_size_bytes)
            each.index, each.length_bytes, each.valid_bytes = index, length, length
            commit.stripes.append(each)
            commit.size_bytes = index * stripe_size_bytes + length
        return commit

    async def write_file(self, content: bytes, disks: Sequence[int], name: bytes = b"file") -> int:
        """A file of whole stripes on these disks, committed; its inode."""
        inode, session = self.make_file(name)
        self.machine.execute(await self.write(inode, session, content, disks))
        return inode

    def stripes(self, inode: int) -> list[Stripe]:
        return list(self.machine.content.file_stripes(inode, 0, 100))

    async def read(self, inode: int) -> bytes:
        """What is in the file's stripes, one after the other."""
        read = [
            (await self.copier.read(inode, each, (), ()))[: each.coded_bytes] for each in self.stripes(inode)
        ]
        return b"".join(bytes(each) for each in read)

    def repair(self, *, after_s: float = 300.0) -> Repair:
        """One that does not run yet; its rounds are counted."""
        return Repair(
            self.machine,
            self.nodes,
            self.master,
            self.links,
            after_s=after_s,
            random=Random(1),
            round_ended=self.rounds,
        )

    def new_fsck(self, *, verify_data: bool = False, collect_unknown: bool = False) -> Fsck:
        """An fsck that has not begun."""
        found = self.damaged.append
        return Fsck(
            self.machine,
            self.nodes,
            self.links,
            cluster_pb2.FsckRequest(verify_data=verify_data, collect_unknown=collect_unknown),
            found_damaged=lambda disk, key: found((disk, key)),
            moved=MovedChunks(self.machine, self.master, self.links),
        )

    async def problems(
        self, *, verify_data: bool = False, collect_unknown: bool = False
    ) -> list[cluster_pb2.FsckReply]:
        """What fsck finds."""
        check = self.new_fsck(verify_data=verify_data, collect_unknown=collect_unknown)
        return [each async for each in check.run() if each.problem]

    async def fsck(self, *, verify_data: bool = False, collect_unknown: bool = False) -> list[str]:
        """The kinds of the problems it finds."""
        found = await self.problems(verify_data=verify_data, collect_unknown=collect_unknown)
        return [each.kind for each in found]


@asynccontextmanager
async def one_node(
    folder: Path, free_bytes: Sequence[int] = (ROOMY,) * 4, servers: Sequence[int] = ()
) -> AsyncIterator[OneNode]:
    """Such a node; its disks report that much room.

    `servers`: it poses as several nodes, with so many of the disks each.
    """
    machine = open_machine(folder)
    nodes = Nodes(machine, silent_after_s=1e9)
    disks = [Disk.open(folder / f"chunks-{number}", reserve_bytes=0) for number in range(len(free_bytes))]
    left, addresses = zip(disks, free_bytes, strict=True), []
    for number, count in enumerate(servers or [len(disks)], 1):
        own, path = list(islice(left, count)), folder / ("node" if number == 1 else f"n{number}")
        addresses.append(f"unix:{path}")
        node = cluster_pb2.NodeInfo(
            name=f"node-{number}", addresses=addresses[-1:], machine_id=machine_id(path)
        )
        joining = cluster_pb2.RegisterNodeRequest(node=node)
        for disk, free in own:
            joining.disks.add(
                uuid=disk.uuid, path=str(disk.path), state=cluster_pb2.DISK_STATE_ONLINE, free_bytes=free
            )
        reply = nodes.register(joining)
        for (disk, _), given in zip(own, reply.disks, strict=True):
            disk.assign(cluster_id=machine.cluster.id, node=reply.node, number=given.number)
            disk.take_features(nodes.map().features)
    store = ChunkStore(disks, cluster_id=machine.cluster.id)
    registry = Registry()
    damaged: list[tuple[int, ChunkKey]] = []
    chunks = ChunkService(lambda: store, store.pool, Drain(), lambda disk, key: damaged.append((disk, key)))
    chunks.register(registry)
    forwarder = StripeForwarder(chunks, store.pool, lambda: addresses)
    held = HeldFiles(forwarder, store.pool)
    held.register(registry)
    CatalogService(lambda: store, store.pool).register(registry)
    try:
        async with trio.open_nursery() as nursery:
            await nursery.start(upkeep.run, machine.keeper)
            await nursery.start(store.run)
            nursery.start_soon(forwarder.run)
            await nursery.start(serve_streams, registry, addresses)
            keys = ClusterKeys(folder / "security")
            master = MasterService(
                machine,
                nodes,
                lease_s=6.0,
                random=Random(1),
                cluster_keys=keys,
                capability_keys=CAPABILITY_KEYS.copy,
            )
            await nursery.start(run_master, master)
            links = NodeLinks(nodes, nursery)
            copier = StripeCopier(links, machine.cluster.id)
            yield OneNode(
                machine,
                nodes,
                master,
                links,
                copier,
                store,
                disks,
                damaged,
                nursery,
                Rounds(),
                registry,
                held,
            )
            nursery.cancel_scope.cancel()
    finally:
        store.close()
        machine.close()
