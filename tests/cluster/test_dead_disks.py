"""A disk with I/O errors can be unmounted and replaced while its node runs, as operate/disks.md says."""

import json
import subprocess
import time
from contextlib import ExitStack, closing

import pytest
import trio
import trio.testing

from tests.cluster.test_fast_disks import ON_ETCD, get, put, verify
from tests.cluster.test_moved_disks import disk, online, with_metadata
from tests.monitoring.watched import prepared
from tests.storm.disks import LoopDisk
from tests.support.clusters.harness import wait_until
from wormfs.core.errors import DiskError
from wormfs.core.types import Policy
from wormfs.dev.layout import DevSize
from wormfs.metadata import upkeep
from wormfs.metadata.machine.machine import Machine
from wormfs.node.chunks.disks import LOOK_S
from wormfs.node.space import reserve_for_metadata
from wormfs.store.disk import Disk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


def on_loop_device(path, stack, image):
    path.mkdir(exist_ok=True)
    loop = LoopDisk(image, path, 2 << 30)
    loop.make()
    stack.callback(subprocess.run, ["umount", "--lazy", path], capture_output=True, check=False)
    return loop


def unmounts(path):
    return not subprocess.run(["umount", path], capture_output=True, check=False).returncode


@pytest.mark.parametrize("role", ["replica", pytest.param("master", marks=pytest.mark.unsampled)])
def test_the_dead_disk_with_the_metadata_is_replaced(short_folder, tmp_path, role):
    with ExitStack() as stack, prepared(short_folder(), ON_ETCD) as three:
        paths = [three.disk(node, number) for node in (1, 2, 3) for number in (1, 2)]
        loops = {path: on_loop_device(path, stack, tmp_path / f"{at}.img") for at, path in enumerate(paths)}
        three.up()
        content = put(three, tmp_path, "before")
        assert get(three, tmp_path, "before") == content
        node = three.master() if role == "master" else three.master() % 3 + 1
        path, pid = with_metadata(three, node), three.pid(node)

        loops[path].turn_read_only()
        wait_until(lambda: len(online(three)) == 5, "the disk is offline", 60)
        wait_until(lambda: unmounts(path), "the node has closed the disk", 20)
        time.sleep(3)  # three rounds in which the metadata looks for a second disk
        assert list(path.iterdir()) == []  # the folder beneath, on the system disk

        loops[path].make()
        assert json.loads(disk(three, node, "add", path, "--json"))["added"][0]["number"] == 7
        wait_until((path / "metadata/members.json").exists, "the new disk has a copy of the metadata", 60)
        later = put(three, tmp_path, "later")
        assert (get(three, tmp_path, "before"), get(three, tmp_path, "later")) == (content, later)
        assert (three.pid(node), len(online(three))) == (pid, 6)
        verify(three)


async def test_no_copy_of_the_metadata_is_begun_on_a_disk_while_it_is_offline(tmp_path):
    disks = [Disk.open(tmp_path / name) for name in "ab"]
    machine = Machine.open([each.path for each in disks], copies=2)
    with closing(machine), closing(disks[0]), closing(disks[1]):
        keeper, second = machine.keeper, disks[1]
        machine.cluster.form("id", "name", Policy(1, 1, 1 << 20))
        keeper.log.drop([second.path], "its files are gone")

        async def copies_after_a_round():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(reserve_for_metadata, lambda: keeper, disks)
                await trio.testing.wait_all_tasks_blocked()
                await upkeep.care(keeper)
                nursery.cancel_scope.cancel()
            return len(keeper.copy_disks())

        second.fail("it is not mounted", may_return=True)
        assert await copies_after_a_round() == 1
        second.check(probe=False)
        assert await copies_after_a_round() == 2


@pytest.mark.unsampled
def test_a_node_keeps_the_lock_on_its_only_disk(short_folder, tmp_path):
    """Commands that need a stopped node look for that lock."""
    with ExitStack() as stack, prepared(short_folder(), DevSize(2, 1, 1, 0, "embedded")) as two:
        loop = on_loop_device(two.disk(2), stack, tmp_path / "image")
        two.up()
        loop.turn_read_only()
        wait_until(lambda: len(online(two)) == 1, "the disk is offline", 60)
        time.sleep(2 * LOOK_S)
        with pytest.raises(DiskError, match="in use by another process"):
            Disk.open(loop.path)
