"""What other mounts do in one directory leaves submounts and working directories elsewhere alone."""

import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir, contextmanager

import pytest

pytestmark = [pytest.mark.fuse, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def mounts(module_cluster):
    cluster = module_cluster(nodes=1, disks=3, policy="2+1")
    return cluster.mount("one"), cluster.mount("two")


@contextmanager
def submount(point):
    point.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "none", point], check=True, timeout=60)
    try:
        (point / "kept").touch()
        yield point / "kept"
    finally:
        subprocess.run(["umount", "-l", point], check=False, timeout=60)


def hand_over(own, other, name, count):
    """Make, rename and remove files on one mount. Returns what the other mount saw wrongly meanwhile."""
    wrong = []
    for number in range(count):
        first, second = f"{name}.{number}", f"{name}.{number}.renamed"
        (own / first).touch()
        seen = [(other / first).exists()]
        (own / first).rename(own / second)
        seen += [(other / first).exists(), (other / second).exists()]
        (own / second).unlink()
        seen.append((other / second).exists())
        if seen != [True, False, True, False]:
            wrong.append((first, seen))
    return wrong


@pytest.mark.skipif(os.getuid() != 0, reason="only root mounts a tmpfs")
def test_two_mounts_that_are_busy_in_one_directory(mounts, rounds):
    busy = [mount / "busy" for mount in mounts]
    home = mounts[0] / "home/me"
    busy[0].mkdir()
    home.mkdir(parents=True)
    with submount(mounts[0] / "project/scratch") as kept, chdir(home), ThreadPoolExecutor(4) as pool:
        workers = [
            pool.submit(hand_over, busy[number % 2], busy[1 - number % 2], number, rounds(10, 200))
            for number in range(4)
        ]
        for worker in workers:
            assert worker.result() == []
            assert home.parent.exists()
            assert os.getcwd() == str(home)
        assert kept.exists()
