"""A real disk freezes at each step of the metadata's recovery, after the node has opened it."""

import shutil
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from itertools import count

import pytest

from tests.cluster.test_boot_disks import ONE_SERVER, on_loop_device, with_homes
from tests.cluster.test_fast_disks import ON_ETCD, get, put, set_fast_disks
from tests.cluster.test_moved_disks import online
from tests.monitoring.watched import prepared, settings_of
from tests.support.clusters.harness import spawn, wait_until
from tests.support.run.sampling import runs_unsampled
from tests.unit.metadata.test_metadata_copies import formed, make, names_on
from wormfs.dev.layout import DevFolder
from wormfs.metadata.log.disks import state_path
from wormfs.metadata.machine.machine import Machine

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600)]
WRITES = {"fsync", "mkdir", "open", "pwrite", "rename", "rmdir", "unlink", "utime"}
HELD_NODE = """
import os, sys, time
from wormfs.cli.node import main
from wormfs.node.fast_disks.planner import FastDisks

async def held(self, real=FastDisks.open, mark=sys.argv.pop()):
    await real(self)
    open(mark, "w").close()
    while os.path.exists(mark):
        time.sleep(0.05)

FastDisks.open = held
sys.exit(main())
"""


def start_held(cluster, mark):
    """Start node 1, which waits between the opening of its disks and the recovery until `mark` is removed."""
    node = DevFolder(cluster.folder).nodes()[0]
    with node.log.open("a") as log:
        process = spawn(
            [sys.executable, "-c", HELD_NODE, "--config", str(node.config), str(mark)], stderr=log
        )
    node.pid_file.write_text(f"{process.pid}\n")
    wait_until(mark.exists, "the disks are open", 60)
    return process


@pytest.mark.unsampled
@pytest.mark.parametrize(
    ("size", "place"),
    [
        pytest.param(ONE_SERVER, "data disk", id="embedded"),
        pytest.param(ONE_SERVER, "new disk", id="embedded-new"),
        pytest.param(ON_ETCD, "data disk", id="etcd"),
        pytest.param(ON_ETCD, "new disk", id="etcd-new"),
        pytest.param(ON_ETCD, "fast data disk", id="etcd-only-copy"),
    ],
)
def test_a_node_starts_although_a_disk_freezes_after_its_opening(short_folder, tmp_path, size, place):
    with ExitStack() as stack, prepared(short_folder(), size) as cluster:
        with_homes(cluster, size.nodes)
        loop, count = on_loop_device(cluster.disk(1), stack, tmp_path), size.nodes * size.disks
        if place == "fast data disk":
            set_fast_disks(cluster, 1, [str(loop.path)])
        cluster.up()
        before = put(cluster, tmp_path, "before")
        if place == "fast data disk":
            copies = lambda: list(cluster.folder.glob("node-1/disk-*/metadata/log"))  # noqa: E731
            wait_until(lambda: copies() == [loop.path / "metadata/log"], "it has the only copy", 60)
        cluster.stop(1)
        if place == "new disk":
            loop, count = on_loop_device(cluster.folder / "node-1/new", stack, tmp_path), count + 1
            settings_of(cluster, 1, disks=[*settings_of(cluster, 1)["disks"], str(loop.path)])
        node = start_held(cluster, tmp_path / "held")
        with loop.frozen():
            (tmp_path / "held").unlink()
            wait_until(lambda: len(online(cluster)) >= count - 1, "the other disks are served", 60)
            assert get(cluster, tmp_path, "before") == before
            during = put(cluster, tmp_path, "during")
        wait_until(lambda: len(online(cluster)) == count, "the disk is taken back", 60)
        assert node.poll() is None
        node.kill()
        node.wait()
        cluster.start(1)
        assert (get(cluster, tmp_path, "before"), get(cluster, tmp_path, "during")) == (before, during)
        cluster.fsck(after_kills=True)


def start_and_freeze(loop, step, stack, start):
    """Freeze the disk when the start has made file calls from `step` functions. None if it has fewer."""
    callers, lock = set(), threading.Lock()

    def watch(frame, event, called):
        if event == "c_call" and called.__name__ in WRITES:
            while frame and not frame.f_globals["__name__"].startswith("wormfs.metadata"):
                frame = frame.f_back
            with lock:
                if frame and len(callers) <= step:
                    callers.add(frame.f_code.co_name)
                    if len(callers) > step:
                        print("frozen in", frame.f_code.co_name)
                        stack.enter_context(loop.frozen())

    threading.setprofile(watch)
    try:
        started = stack.enter_context(ThreadPoolExecutor()).submit(start).result(30)
    finally:
        threading.setprofile(None)
        with lock:
            is_frozen, step = len(callers) > step, -1
    return started, is_frozen


@pytest.mark.long
@pytest.mark.parametrize(
    ("sick", "has_state"),
    [(0, True), (0, False), (2, True)],
    ids=["the state's disk", "the disk for a new state", "a spare disk"],
)
def test_the_metadata_opens_whenever_a_disk_freezes(tmp_path, sick, has_state):
    with ExitStack() as mounts:
        loops = [on_loop_device(tmp_path / name, mounts, tmp_path) for name in "abcd"]
        disks = [loop.path for loop in loops]
        for step in count():
            for loop in loops:
                loop.wipe()
            with closing(formed(disks[:2], 2, 1 << 16)) as machine:
                make(machine, b"before")
            if not has_state:
                shutil.rmtree(state_path(disks[0]).parent)
            with ExitStack() as freeze:
                machine, is_frozen = start_and_freeze(
                    loops[sick], step, freeze, lambda: Machine.open(disks, copies=3, segment_bytes=1 << 16)
                )
                make(machine, b"during")
            wait_until(lambda: not machine.keeper.log.guard.hangs(disks[sick]), "late calls have ended")  # noqa: B023
            make(machine, b"later")
            machine.close()
            assert sorted(names_on(*disks)) == [b"before", b"during", b"later"]
            assert is_frozen or step > 5
            if not is_frozen or not runs_unsampled():
                break
