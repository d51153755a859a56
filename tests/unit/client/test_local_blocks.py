"""Bytes that a mount reads straight from chunk files are the right ones, or are left to the node."""

import os
from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest

from tests.support.clusters.harness import wait_until
from wormfs.client.content.local_blocks import NODE_EVERY, LocalBlocks
from wormfs.client.content.local_chunks import LocalChunks
from wormfs.codec.checksums import block_checksums
from wormfs.codec.chunk_format import HEADER_BYTES, ChunkHeader, pack_header
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES as BLOCK
from wormfs.core.types import ChunkKey, Codec
from wormfs.rpc.link_meter import LinkMeter
from wormfs.rpc.v1 import types_pb2
from wormfs.store import layout
from wormfs.store.layout import FolderLayout

INODE, LENGTH = 9, 16 * BLOCK + 64
STRIPE = types_pb2.Stripe(stripe_id=5, k=2, m=1, chunk_length_bytes=LENGTH)
KEY = ChunkKey(INODE, STRIPE.stripe_id, 0)


def put(
    disk: Path, index: int, cluster_id: str = "ours", kind: FolderLayout = FolderLayout.BY_STRIPE
) -> tuple[Path, bytes]:
    data = Random(index).randbytes(LENGTH)
    header = ChunkHeader(
        cluster_id=cluster_id,
        file=INODE,
        stripe_id=STRIPE.stripe_id,
        stripe_index=0,
        stripe_size_bytes=1 << 20,
        chunk_index=index,
        k=2,
        m=1,
        codec=int(max(Codec)),
        stripe_length_bytes=2 * LENGTH,
        chunk_length_bytes=LENGTH,
        checksums=block_checksums(data),
    )
    path = disk / layout.CHUNKS_NAME / layout.chunk_path(ChunkKey(INODE, STRIPE.stripe_id, index), kind)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(pack_header(header) + data)
    return path, data


def read(blocks: LocalBlocks, disk: Path, block: int) -> bytearray | None:
    return blocks.read(str(disk), "ours", INODE, STRIPE, 0, block)


@pytest.mark.parametrize("kind", FolderLayout)
def test_all_blocks_are_read_but_some_are_left_to_the_node(tmp_path: Path, kind: FolderLayout) -> None:
    path, data = put(tmp_path, 0, kind=kind)
    meter = LinkMeter()
    blocks, descriptors = LocalBlocks(meter), len(os.listdir("/proc/self/fd"))
    with path.open("rb"):  # other tests drop the kernel's caches: this keeps the path there
        found = [(number % 3, read(blocks, tmp_path, number % 3)) for number in range(10 * NODE_EVERY)]
    assert all(each in (None, data[block * BLOCK :][:BLOCK]) for block, each in found)
    assert 10 <= sum(each is None for _, each in found) < 5 * NODE_EVERY
    assert {block for block, each in found if each} == {0, 1, 2}
    assert meter.received_bytes == sum(len(each) for _, each in found if each)
    assert len(os.listdir("/proc/self/fd")) == descriptors


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can drop the kernel's caches")
def test_chunks_whose_names_are_not_cached_are_soon_read_too(tmp_path: Path) -> None:
    _, data = put(tmp_path, 0)
    Path("/proc/sys/vm/drop_caches").write_text("2", encoding="ascii")
    blocks = LocalBlocks()
    wait_until(lambda: read(blocks, tmp_path, 0) == bytearray(data[:BLOCK]), "a block is read here", 10)


def flip(path: Path) -> None:
    content = bytearray(path.read_bytes())
    content[HEADER_BYTES + BLOCK + 7] ^= 1
    path.write_bytes(content)


DAMAGE: dict[str, Callable[[Path, Path], object]] = {
    "flipped bit": lambda _, path: flip(path),
    "cut": lambda _, path: os.truncate(path, HEADER_BYTES + BLOCK + 7),
    "deleted": lambda _, path: path.unlink(),
    "another chunk": lambda disk, path: put(disk, 1)[0].rename(path),
    "a pipe": lambda _, path: (path.unlink(), os.mkfifo(path)),  # type: ignore[func-returns-value]
}


@pytest.mark.timeout(20)
@pytest.mark.parametrize("was_read", [False, True])
@pytest.mark.parametrize("damage", DAMAGE)
def test_a_damaged_block_is_left_to_the_node(tmp_path: Path, damage: str, was_read: bool) -> None:
    path, _ = put(tmp_path, 0)
    blocks = LocalBlocks()
    if was_read:
        read(blocks, tmp_path, 1)
    DAMAGE[damage](tmp_path, path)
    assert [read(blocks, tmp_path, 1) for _ in range(5)] == [None] * 5


def test_a_stripe_id_that_a_restore_gave_to_another_file_does_not_find_the_old_chunk(tmp_path: Path) -> None:
    path, data = put(tmp_path, 0)
    blocks = LocalBlocks()
    with path.open("rb"):
        wait_until(lambda: read(blocks, tmp_path, 0) == bytearray(data[:BLOCK]), "a block is read here", 10)
        assert [blocks.read(str(tmp_path), "ours", INODE + 1, STRIPE, 0, 0) for _ in range(5)] == [None] * 5


def test_a_chunk_of_another_cluster_is_left_to_the_node(tmp_path: Path) -> None:
    put(tmp_path, 0, "theirs")
    assert read(LocalBlocks(), tmp_path, 0) is None


@pytest.mark.parametrize("kind", FolderLayout)
async def test_a_whole_chunk_is_read(tmp_path: Path, kind: FolderLayout) -> None:
    _, data = put(tmp_path, 0, kind=kind)
    meter = LinkMeter()
    chunks, out = LocalChunks(meter), memoryview(bytearray(LENGTH))
    taken = [await chunks.read(str(tmp_path), "ours", KEY, out) for _ in range(32)]
    assert (taken.count(False), bytes(out)) == (2, data)
    assert meter.received_bytes == 30 * LENGTH


@pytest.mark.parametrize("damage", DAMAGE)
async def test_a_damaged_chunk_is_left_to_the_node(tmp_path: Path, damage: str) -> None:
    DAMAGE[damage](tmp_path, put(tmp_path, 0)[0])
    out = memoryview(bytearray(LENGTH))
    assert not await LocalChunks().read(str(tmp_path), "ours", KEY, out)
    assert out == bytes(LENGTH)
