"""A node with two fast disks, and a client whose connection the data threads serve."""

import os
import subprocess
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from tests.support.waiting import until
from wormfs.codec.checksums import block_checksums
from wormfs.core.auth.access import EVERYTHING, Permission, Principal
from wormfs.core.auth.rights import CapabilityKey, ShareGrant
from wormfs.core.types import ChunkKey
from wormfs.node.chunks.drain import Drain
from wormfs.rpc import methods as m
from wormfs.rpc.chunk_ids import id_from
from wormfs.rpc.registry import Registry
from wormfs.rpc.v1 import chunk_pb2
from wormfs.store.chunk_store import ChunkStore

KEY, OTHER = ChunkKey(70, 0x123456789A, 1), ChunkKey(70, 0x123456789B, 1)
ROOT = Principal("root", permissions=EVERYTHING)
SECRET, SHARE = CapabilityKey(7, b"k" * 32), 3
BOUND = Principal(
    "10.0.0.2:1",
    "wormfs://c/client/laptop",
    permissions=Permission.CONNECT | Permission.MOUNT | Permission.READ,
    grants={SHARE: ShareGrant(SHARE)},
)


@dataclass
class Node:
    store: ChunkStore
    registry: Registry = field(default_factory=Registry)
    keys: list = field(default_factory=lambda: [SECRET])
    damaged: list = field(default_factory=list)
    in_python: int = 0  # requests that the handlers got
    drain: Drain = field(default_factory=Drain)
    chunks = connection = reconnect = running = None

    @property
    def disk(self):
        return self.store.served_disks()[0]

    async def get(self, key=KEY, offset=0, length=0, *, disk=1, timeout_s=20, **more):
        """The offset and the bytes."""
        request = chunk_pb2.GetChunkRequest(
            disk=disk, chunk=id_from(key), offset_bytes=offset, length_bytes=length, **more
        )
        room = memoryview(bytearray(length + 32768 if 0 < length < 1 << 20 else 7 << 20))
        reply = await self.connection.call(m.CHUNKS_GET_CHUNK, request, timeout_s=timeout_s, into=[room])
        data = bytes(room[: reply.data_bytes])
        assert reply.message.checksums == reply.checksums == block_checksums(data)
        return reply.message.offset_bytes, data


async def offered(node):
    """Wait until the threads know the disks and keys as they are now."""
    meter = node.disk.reads
    before = meter.take_others
    await until(lambda: meter.take_others is not before, "the threads are told")


@asynccontextmanager
async def hanging(folder):
    """A mount point whose every call hangs until the end of the block, and then fails."""
    folder.mkdir(exist_ok=True)
    device = os.open("/dev/fuse", os.O_RDWR)
    options = f"fd={device},rootmode=40000,user_id=0,group_id=0"
    mount = ["mount", "-i", "--no-canonicalize", "-t", "fuse", "-o", options, "hanging", folder]
    try:
        subprocess.run(mount, pass_fds=[device], check=True)  # noqa: ASYNC221
        yield
    finally:
        os.close(device)
        subprocess.run(["umount", "--lazy", folder], check=False)  # noqa: ASYNC221
