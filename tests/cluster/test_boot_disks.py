"""Real nodes start while disks hang, have failed, or are not mounted yet."""

import subprocess
from contextlib import ExitStack

import pytest

from tests.cluster.test_fast_disks import ON_ETCD, get, put, set_fast_disks, status, verify
from tests.cluster.test_moved_disks import online, with_metadata
from tests.cluster.test_replicas import fill
from tests.monitoring.watched import prepared, settings_of
from tests.storm.disks import LoopDisk
from tests.support.clusters.harness import run, run_well, wait_until
from wormfs.dev.layout import DevFolder, DevSize
from wormfs.dev.processes import spawn_node
from wormfs.etcd.member.command import data_argument
from wormfs.etcd.member.process import find_running

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400)]
ONE_SERVER = DevSize(1, 4, 2, 1, "embedded")
needs_throttles = pytest.mark.skipif(not LoopDisk.can_throttle(), reason="no blkio controller of cgroup v1")
unsampled = pytest.mark.unsampled


def on_loop_device(path, stack, tmp_path):
    path.mkdir(exist_ok=True)
    loop = LoopDisk(tmp_path / f"{path.parent.name}-{path.name}.img", path, 2 << 30)
    loop.make()
    stack.callback(subprocess.run, ["umount", "--lazy", path], capture_output=True, check=False)
    return loop


def with_homes(cluster, count):
    for node in range(1, count + 1):
        (home := cluster.folder / f"node-{node}/home").mkdir()
        settings_of(cluster, node, home=str(home))
        set_fast_disks(cluster, node, "none")


def frozen(loop):
    return loop.frozen()


def silent(loop):
    """Nothing of it is cached, so reads hang, too."""
    loop.unmount()
    loop.mount()
    return loop.paused()


def failed(loop):
    stack = ExitStack()
    loop.cut_power()
    stack.callback(loop.mount)
    stack.callback(subprocess.run, ["umount", "--lazy", loop.path], check=True)
    return stack


def problem_of(cluster, path):
    return next(
        (each["problem"] for each in status(cluster).get("disks", ()) if each["path"] == str(path)), ""
    )


def log_of(cluster, node):
    return (cluster.folder / f"node-{node}/log").read_text()


@pytest.mark.parametrize(
    ("size", "fault"),
    [
        pytest.param(ONE_SERVER, frozen, id="embedded-frozen"),
        pytest.param(ONE_SERVER, silent, id="embedded-silent", marks=[unsampled, needs_throttles]),
        pytest.param(ONE_SERVER, failed, id="embedded-failed", marks=unsampled),
        pytest.param(ON_ETCD, frozen, id="etcd-frozen", marks=unsampled),
        pytest.param(ON_ETCD, silent, id="etcd-silent", marks=[unsampled, needs_throttles]),
    ],
)
def test_a_node_starts_without_the_sick_disk_that_has_its_metadata(short_folder, tmp_path, size, fault):
    with ExitStack() as stack, prepared(short_folder(), size) as cluster:
        with_homes(cluster, size.nodes)
        loop, count = on_loop_device(cluster.disk(1), stack, tmp_path), size.nodes * size.disks
        cluster.up()
        before = put(cluster, tmp_path, "before")
        assert with_metadata(cluster, 1) == loop.path
        cluster.stop(1)
        with fault(loop):
            cluster.start(1)
            wait_until(lambda: len(online(cluster)) == count - 1, "the other disks are served")
            wait_until(lambda: str(loop.path) in problem_of(cluster, loop.path), "status gives the reason")
            assert log_of(cluster, 1).count(f"a disk cannot be used: {loop.path}") == 1
            assert get(cluster, tmp_path, "before") == before
            during = put(cluster, tmp_path, "during")
        wait_until(lambda: len(online(cluster)) == count, "the disk is taken back", 60)
        cluster.stop(1, kill=True)
        cluster.start(1)
        assert (get(cluster, tmp_path, "before"), get(cluster, tmp_path, "during")) == (before, during)
        cluster.fsck(after_kills=True)


@unsampled
@pytest.mark.parametrize("fault", [frozen, pytest.param(silent, marks=needs_throttles)])
def test_a_node_starts_without_a_fast_disk_that_hangs(short_folder, tmp_path, fault):
    with ExitStack() as stack, prepared(short_folder(), ONE_SERVER) as one:
        ssd = on_loop_device(tmp_path / "ssd", stack, tmp_path)
        set_fast_disks(one, 1, [str(ssd.path)])
        one.up()
        wait_until((ssd.path / "metadata-node-1/metadata/state/state.db").exists, "the metadata has moved")
        before = put(one, tmp_path, "before")
        one.stop(1)
        with fault(ssd):
            one.start(1)
            assert get(one, tmp_path, "before") == before
            wait_until(
                lambda: "no answer" in run_well("status", "--cluster", one.addresses), "status names it"
            )


@unsampled
@pytest.mark.fuse
@pytest.mark.usefixtures("without_packs")
@pytest.mark.parametrize("place", ["data disks", "fast disks"])
def test_a_cluster_comes_back_when_all_replicas_are_mounted_late(short_folder, tmp_path, place):
    """Each node has begun an empty replica by then, and etcd has trimmed its log."""
    with ExitStack() as stack, prepared(short_folder(), DevSize(3, 3, 2, 1, "etcd")) as three:
        with_homes(three, 3)
        if place == "data disks":
            paths = [three.disk(node, disk) for node in (1, 2, 3) for disk in (1, 2)]
        else:
            paths = [tmp_path / f"ssd-{node}" for node in (1, 2, 3)]
            for node, path in enumerate(paths, 1):
                set_fast_disks(three, node, [str(path)])
        loops = [on_loop_device(path, stack, tmp_path) for path in paths]
        three.up()
        content = put(three, tmp_path, "file")
        wait_until(lambda: not list(three.folder.glob("node-*/disk-3/metadata/log")), "all have moved")
        if place == "fast disks":
            wait_until(lambda: not list(three.folder.glob("node-*/disk-*/metadata/log")), "all have moved")
        fill(three.mount(), "small")
        three.unmount(three.mounts[0])
        wait_until(lambda: status(three).get("log_floor"), "etcd has trimmed its log", 120)
        run_well("dev", "down", "--dir", three.folder)
        for loop in loops:
            loop.unmount()
        for node in DevFolder(three.folder).nodes():
            spawn_node(node)
        wait_until(lambda: all("lacks entries" in log_of(three, each) for each in (1, 2, 3)), "all wait", 90)
        for loop in loops:
            loop.mount()
        wait_until(lambda: len(online(three)) == 9, "all disks are served", 90)
        assert get(three, tmp_path, "file") == content
        run_well("dev", "down", "--dir", three.folder)
        three.up()
        assert get(three, tmp_path, "file") == content
        verify(three)


def running_member(cluster, node):
    folder = cluster.folder / f"node-{node}/etcd"
    found = find_running(folder / "pid", data_argument(folder / "data"))
    return found and found.pid


@unsampled
def test_a_server_without_any_disk_still_counts_for_the_quorum(short_folder):
    with prepared(short_folder(), DevSize(3, 1, 1, 2, "etcd")) as three:
        with_homes(three, 3)
        three.up()
        three.wormfs("mkdir", "/made")
        wait_until(lambda: len(list(three.folder.glob("node-*/home/disks/*.json"))) == 3, "all are recorded")
        run_well("dev", "down", "--dir", three.folder)
        away = three.disk(2).rename(three.folder / "away")
        for node in DevFolder(three.folder).nodes()[:2]:
            spawn_node(node)
        wait_until(lambda: "made" in run("ls", "--cluster", three.local(1), "/").stdout, "it serves", 60)
        member = running_member(three, 2)
        away.rename(three.disk(2))
        three.start(2)
        three.wormfs("mkdir", "/after")
        assert running_member(three, 2) == member

        three.stop(2)
        three.disk(2).rename(away)
        spawn_node(DevFolder(three.folder).nodes()[1])
        wait_until(lambda: running_member(three, 2), "the member runs again", 60)
        three.stop(2)
        assert not running_member(three, 2)
