"""Release 0.6.0 stored the holes of sparse files as zeros. After an upgrade they shrink."""

import os
from random import Random

import pytest

from tests.release.installed import NEW, OLD, cluster_in
from tests.support.clusters.harness import wait_until
from tests.support.clusters.live_files import chunks_under, sizes_of

pytestmark = [
    pytest.mark.timeout(400),
    pytest.mark.skipif(not OLD.folder.exists() or OLD.version != "0.6.0", reason="it needs release 0.6.0"),
]
PIECE_BYTES, STEP_BYTES, COUNT = 128 << 10, 2 << 20, 32
NEEDED_BYTES = COUNT * PIECE_BYTES * 6 // 4  # with the parity of 4+2


def test_a_bloated_sparse_file_shrinks_and_keeps_its_bytes(short_folder):
    content, random = bytearray(COUNT * STEP_BYTES), Random(1)

    def chunk_bytes():
        return sum(sizes_of(chunks_under(cluster.folder, "**")).values())

    with cluster_in(short_folder()) as cluster:
        size = ("--nodes", "1", "--disks", "6", "--policy", "4+2", "--no-admin")
        OLD.run("wormfs", "dev", "up", "--dir", cluster.folder, *size)
        point = OLD.mount(cluster, "before")
        with (point / "image").open("wb", buffering=0) as file:
            for end in range(STEP_BYTES, len(content) + 1, STEP_BYTES):
                content[end - PIECE_BYTES : end] = piece = random.randbytes(PIECE_BYTES)
                os.pwrite(file.fileno(), piece, end - PIECE_BYTES)
            os.fsync(file.fileno())
        mtime_ns = (point / "image").stat().st_mtime_ns
        cluster.unmount(point)
        OLD.ask(cluster, "config", "set", "compact_after=1s")
        wait_until(lambda: chunk_bytes() > 8 * NEEDED_BYTES, "the old release has bloated the file", 60)
        OLD.run("wormfs", "dev", "down", "--dir", cluster.folder)

        NEW.run("wormfs", "dev", "up", "--dir", cluster.folder)
        old = OLD.mount(cluster, "old")
        assert (old / "image").read_bytes() == content
        NEW.ask(cluster, "upgrade", "finalize")
        wait_until(lambda: chunk_bytes() <= 1.5 * NEEDED_BYTES, "the file has shrunk", 150)
        for point in (OLD.mount(cluster, "later"), NEW.mount(cluster, "new"), old):
            assert (point / "image").read_bytes() == content
            assert (point / "image").stat().st_mtime_ns == mtime_ns
        NEW.ask(cluster, "fsck", "--verify-data")
