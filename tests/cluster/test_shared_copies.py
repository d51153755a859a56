"""Copies that share their stripes' chunks with the original, on a mount over real disks."""

import subprocess
from random import Random

import pytest

from tests.cluster.files import LONG_BYTES, KnownFiles, digest
from tests.conftest import ClusterFactory
from tests.support.clusters.harness import Cluster, wait_until
from tests.support.clusters.live_files import chunks_under
from tests.support.files.system_calls import copy_file_range

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(300)]
BIG_BYTES = 21_000_017  # six stripes of 4+2, the last one short


def chunk_files(one: Cluster) -> int:
    return len(chunks_under(one.folder, "node-1/disk-*"))


def test_a_copy_outlives_its_original_and_two_disks(cluster: ClusterFactory) -> None:
    one = cluster(nodes=1, disks=6, policy="4+2")
    mount = one.mount()
    known = KnownFiles.write(mount, Random(1), {BIG_BYTES: 1, LONG_BYTES: 1})
    big, long = known.digests
    chunks = chunk_files(one)
    copy = mount / "copy"
    # FUSE has no request for reflinks: the kernel refuses them by itself.
    done = subprocess.run(["cp", "--reflink=always", big, copy], check=False, capture_output=True, timeout=60)
    assert b"not supported" in done.stderr
    subprocess.run(["cp", big, copy], check=True, timeout=60)
    known.digests[copy] = known.digests[big]
    one.wormfs("cp", f"/{copy.name}", "/copy-of-the-copy")
    known.digests[mount / "copy-of-the-copy"] = known.digests[big]
    known.check()
    assert chunk_files(one) == chunks  # no data was written
    assert copy.stat().st_blocks == big.stat().st_blocks > 0

    for gone in (big, long, copy):
        gone.unlink()
        del known.digests[gone]
    of_long = 3 * 6
    wait_until(lambda: chunk_files(one) == chunks - of_long, "the garbage is collected", 60)
    one.fsck()

    with (mount / "copy-of-the-copy").open("r+b") as changed:  # a reflink's copy on write
        copy_file_range(changed.fileno(), changed.fileno(), 1 << 22, 0, 1 << 23)
    known.digests[mount / "copy-of-the-copy"] = digest(mount / "copy-of-the-copy")
    for disk in (2, 5):
        one.lose_disk(1, disk)
    one.remount(mount)
    known.check()

    (mount / "copy-of-the-copy").unlink()
    wait_until(lambda: chunk_files(one) == 0, "all chunks are collected", 60)
