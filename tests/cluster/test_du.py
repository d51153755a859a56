"""`wormfs du` tells what the chunk files of a tree take, before and after compaction."""

import ctypes
import json
import os

import pytest

from tests.support.clusters.harness import wait_until
from tests.support.clusters.live_files import chunks_under, sizes_of
from wormfs.core.layout.holes import KEEP_SIZE, PUNCH_HOLE

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(300)]
MIB = 1 << 20


def test_punched_bytes_count_until_they_are_freed(cluster):
    one = cluster(nodes=1, disks=6)
    folder = one.mount() / "a" / "b"
    folder.mkdir(parents=True)
    with (folder / "image").open("wb", buffering=0) as file:
        file.write(os.urandom(8 * MIB))
        os.fsync(file.fileno())
        for offset in range(0, 8 * MIB, MIB):
            hole = ctypes.c_long(offset), ctypes.c_long(3 * MIB // 4)
            assert ctypes.CDLL(None).fallocate(file.fileno(), PUNCH_HOLE | KEEP_SIZE, *hole) == 0

    def counted(*arguments):
        lines = json.loads(one.wormfs("du", "--json", "--disks", *arguments))
        return [(line["stored_bytes"], line["disk_bytes"]) for line in lines]

    def chunk_bytes():
        return sum(sizes_of(chunks_under(one.folder, "**")).values())

    before_bytes = chunk_bytes()
    assert counted("-d", "2", "/") == [(2 * MIB, before_bytes)] * 3
    assert before_bytes > 8 * MIB
    assert "ON DISKS" in one.wormfs("du", "/a")
    one.wormfs("config set", "compact_after=1s")
    wait_until(lambda: chunk_bytes() < before_bytes / 3, "the punched bytes are freed", 120)
    wait_until(lambda: counted("/a/b/image") == [(2 * MIB, chunk_bytes())], "the garbage is deleted")
