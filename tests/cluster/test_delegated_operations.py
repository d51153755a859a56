"""The mount, the master, or both are killed in the middle of own answers."""

import os
import signal
import subprocess
from collections.abc import Callable
from itertools import count
from pathlib import Path
from random import Random
from threading import Event, Thread

import pytest

from tests.conftest import ClusterFactory
from tests.support.clusters.harness import Cluster, freeze, last_mount_pid

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(7200)]

Tree = dict[str, bytes | None]
"""Content by name; None: a directory."""
STEPS = 6


def content_of(number: int) -> bytes:
    """Every third file goes into a pack, and every second of these needs two commands."""
    return b"%08d" % number * (12_000, 64, 64, 110_000, 64, 64)[number % 6]


def tree_after(steps: int) -> Tree:
    """What the first steps of a Worker leave. All these trees differ."""
    whole, rest = divmod(steps, STEPS)
    tree: Tree = {f"kept-{number}": content_of(number) for number in range(whole)}
    data, kept = content_of(whole), f"kept-{whole}"
    begun: list[Tree] = [
        {},
        {"new": b""},
        {"new": data},
        {kept: data, "new": data},
        {kept: data, "moved": data},
        {kept: data, "moved": data, "folder": None},
    ]
    folders: Tree = {f"folder-{number}": None for number in range(whole)}
    return (
        tree
        | folders
        | {name.replace("folder", f"folder-{whole}"): each for name, each in begun[rest].items()}
    )


class Worker(Thread):
    """Changes a folder until it is stopped or fails, and counts the steps that were answered."""

    def __init__(self, folder: Path, sync_at: int, ready_at: int) -> None:
        super().__init__(daemon=True)
        self.folder, self.sync_at, self.ready_at = folder, sync_at, ready_at
        self.answered = self.synced = 0
        self.ready, self.stop = Event(), Event()
        self.error: OSError | None = None

    def run(self) -> None:
        try:
            for number in count():
                self._change(number)
                if self.stop.is_set():
                    self._sync()
                    return
        except OSError as error:
            self.error = error
        finally:
            self.ready.set()

    def _change(self, number: int) -> None:
        new, moved = self.folder / "new", self.folder / "moved"
        with new.open("xb", buffering=0) as file:
            self._step()
            file.write(content_of(number))
        self._step()
        (self.folder / f"kept-{number}").hardlink_to(new)
        self._step()
        new.rename(moved)
        self._step()
        (self.folder / f"folder-{number}").mkdir()
        self._step()
        moved.unlink()
        self._step()

    def _step(self) -> None:
        self.answered += 1
        if self.answered == self.sync_at:
            self._sync()
        if self.answered == self.ready_at:
            self.ready.set()

    def _sync(self) -> None:
        descriptor = os.open(self.folder, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
        self.synced = self.answered


def kill_in_the_middle(cluster: Cluster, point: Path, name: str, victim: str, random: Random) -> int:
    """One round; returns how many answered steps were lost. The master stands still for the last steps."""
    (point / name).mkdir()
    master, mount = cluster.master(), last_mount_pid(point)
    sync_at = random.randrange(20, 60)
    worker = Worker(point / name, sync_at, ready_at=sync_at + random.randrange(1, 60))
    worker.start()
    assert worker.ready.wait(60)
    assert worker.error is None
    master_pid = cluster.pid(master)
    freeze(master_pid)
    worker.join(random.choice((0, 0.005, 0.05)))  # meanwhile commands pile up in the master's socket
    if victim != "master":
        os.kill(mount, signal.SIGKILL)
        worker.join(60)
    worker.stop.set()
    if victim == "mount":
        os.kill(master_pid, signal.SIGCONT)
    else:
        cluster.stop(master, kill=True)
        cluster.start(master)
    worker.join(60)
    assert not worker.is_alive()
    if victim == "master":
        assert worker.error is None
        cluster.remount(point)
    else:
        subprocess.run(["umount", "-l", point], check=True, timeout=30)
        cluster.mount()
    found = {each.name: None if each.is_dir() else each.read_bytes() for each in (point / name).iterdir()}
    least = worker.synced if victim == "both" else worker.answered
    steps = [each for each in range(least, worker.answered + 2) if tree_after(each) == found]
    assert steps, f"{victim}: {worker.answered} steps answered, {worker.synced} synced, found {sorted(found)}"
    return max(0, worker.answered - steps[0])


@pytest.mark.parametrize("victim", ["mount", "master", "both"])
@pytest.mark.parametrize("engine", ["embedded", pytest.param("etcd", marks=pytest.mark.unsampled)])
def test_one_kill_loses_nothing_and_both_only_an_unsynced_end(
    cluster: ClusterFactory, engine: str, victim: str, rounds: Callable[[int, int], int]
) -> None:
    """510 kills with all rounds."""
    on_etcd = engine == "etcd"
    made = cluster(nodes=3 if on_etcd else 1, disks=1 if on_etcd else 3, policy="2+1", engine=engine)
    point, random = made.mount(), Random(victim)
    kills = rounds(3 if victim == "mount" else 1, 50 if on_etcd else 120)
    lost = [kill_in_the_middle(made, point, f"round-{number}", victim, random) for number in range(kills)]
    print(f"{victim} killed {kills} times; rounds that lost unsynced steps: {sum(map(bool, lost))}")
    made.fsck(after_kills=on_etcd and victim == "both")
