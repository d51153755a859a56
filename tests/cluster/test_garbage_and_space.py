"""On nearly full disks, a writer waits for garbage to be deleted instead of getting ENOSPC."""

import errno
import os

import pytest

from tests.support.clusters.small_disks import cluster_on_small_disks

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.fuse,
    pytest.mark.unsampled,
    pytest.mark.timeout(400),
    pytest.mark.skipif(os.geteuid() != 0, reason="mounts file systems"),
]
MIB = 1 << 20


def write(path, count, byte, flags=0):
    file = os.open(path, os.O_CREAT | os.O_WRONLY | flags)
    try:
        for _ in range(count):
            os.write(file, byte * MIB)
        os.fsync(file)
    finally:
        os.close(file)


def test_only_live_data_fills_the_disks(short_folder):
    with cluster_on_small_disks(short_folder(), nodes=1, sizes_mib=lambda _: [200] * 3) as cluster:
        mount = cluster.up().mount()
        path, seen = mount / "file", os.statvfs(mount)
        count = seen.f_bavail * seen.f_frsize * 4 // 5 // MIB
        write(path, count, b"a")
        write(path, count, b"b")
        write(path, count, b"d", os.O_TRUNC)
        path.unlink()
        write(path, count, b"f")
        cluster.remount(mount)
        assert path.read_bytes() == b"f" * count * MIB

        path.unlink()
        with path.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, count * MIB)
        with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
            write(path, 4 * count, b"g")
