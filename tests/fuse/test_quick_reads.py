"""Reads that the mount answers without a task, or from stripes fetched ahead, return the current bytes."""

import os
import signal
from pathlib import Path
from random import Random

import pytest

from tests.conftest import ClusterFactory
from tests.support.clusters.harness import Cluster, drop_caches, freeze

pytestmark = [pytest.mark.fuse, pytest.mark.timeout(180)]
PAGE = 4096
MIB = 1 << 20
Site = tuple[Cluster, Path, Path]


@pytest.fixture(scope="module")
def site(module_cluster: ClusterFactory) -> Site:
    cluster = module_cluster(nodes=3, disks=2)
    return cluster, cluster.mount("one"), cluster.mount("two")


def far_apart(count: int) -> list[int]:
    """Offsets in 20 MiB, each in another block, that do not look like a sequential read."""
    return [
        (16 if number % 2 else 8) * MIB + number * 4 * MIB // count // PAGE * PAGE for number in range(count)
    ]


def check(descriptor: int, content: bytes | bytearray, offsets: list[int]) -> None:
    os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
    os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_RANDOM)
    wrong = [at for at in offsets if os.pread(descriptor, PAGE, at) != content[at : at + PAGE]]
    assert wrong == []


@pytest.mark.parametrize("count", [4, 128])
def test_random_reads_see_unsaved_and_saved_overwrites(site: Site, count: int) -> None:
    _, one, two = site
    random, name, offsets = Random(count), f"overwritten-{count}", far_apart(count)
    content = bytearray(random.randbytes(20 * MIB))
    (one / name).write_bytes(content)
    with (one / name).open("r+b", 0) as writer, (two / name).open("rb", 0) as reader:
        check(writer.fileno(), content, offsets)
        check(reader.fileno(), content, offsets)
        for at in offsets:
            content[at + 7 : at + 12_007] = new = random.randbytes(12_000)
            os.pwrite(writer.fileno(), new, at + 7)
        check(writer.fileno(), content, offsets)
        os.fsync(writer.fileno())
        check(writer.fileno(), content, offsets)
        check(reader.fileno(), content, offsets)


def test_files_that_change_during_a_scan_are_read_anew(site: Site) -> None:
    _, one, two = site
    random = Random(2)
    (one / "scan").mkdir()
    files = {f"scan/{number:02d}": random.randbytes(70_000 + number) for number in range(30)}
    for name, content in files.items():
        (one / name).write_bytes(content)
    drop_caches()
    names = list(files)
    for number, name in enumerate(names):
        assert (two / name).read_bytes() == files[name]
        if number in (15, 25):
            changed = names[number + 2]
            files[changed] = random.randbytes(len(files[changed]))
            (one / changed).write_bytes(files[changed])


def test_random_reads_pass_a_suspended_node_and_its_late_replies(site: Site) -> None:
    cluster, one, two = site
    content, offsets = Random(3).randbytes(20 * MIB), far_apart(120)
    (one / "suspended").write_bytes(content)
    with (two / "suspended").open("rb", 0) as reader:
        check(reader.fileno(), content, offsets[0::3])
        freeze(cluster.pid(3))
        try:
            check(reader.fileno(), content, offsets[1::27])
        finally:
            os.kill(cluster.pid(3), signal.SIGCONT)
        check(reader.fileno(), content, offsets[2::3])


def test_a_read_after_a_change_sets_the_access_time_through_the_same_descriptor(site: Site) -> None:
    _, one, two = site
    (two / "read-twice").write_bytes(bytes(MIB))
    with (one / "read-twice").open("rb", 0) as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)
        os.pread(file.fileno(), PAGE, 0)
        os.utime(file.fileno(), (1000, 2000))
        os.pread(file.fileno(), PAGE, MIB - PAGE)
        assert os.fstat(file.fileno()).st_atime > 2000
