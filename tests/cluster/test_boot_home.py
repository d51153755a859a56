"""A node starts while the file system with its identity, audit trail and etcd member takes no writes."""

import shutil
from contextlib import ExitStack

import pytest

from tests.cluster.test_boot_disks import frozen, log_of, on_loop_device, with_homes
from tests.cluster.test_fast_disks import ON_ETCD, get, put
from tests.cluster.test_moved_disks import online
from tests.monitoring.watched import prepared, settings_of
from tests.support.clusters.harness import wait_until
from wormfs.dev.layout import DevFolder
from wormfs.dev.processes import spawn_node

pytestmark = [pytest.mark.cluster, pytest.mark.unsampled, pytest.mark.timeout(400)]


def test_a_node_with_a_frozen_home_serves_its_disks(short_folder, tmp_path):
    with ExitStack() as stack, prepared(short_folder(), ON_ETCD) as cluster:
        with_homes(cluster, ON_ETCD.nodes)
        home, node = cluster.folder / "node-3/home", DevFolder(cluster.folder).nodes()[2]
        loop, count = on_loop_device(home, stack, tmp_path), ON_ETCD.nodes * ON_ETCD.disks
        shutil.copytree(node.security_folder, home / "security")
        given = settings_of(cluster, 3)
        settings_of(
            cluster,
            3,
            security=given["security"] | {"folder": str(home / "security")},
            metadata=given["metadata"] | {"folder": str(home / "etcd")},
        )

        def chunks():
            return {each for each in home.parent.glob("disk-*/chunks/**/*") if each.is_file()}

        cluster.up()
        before = put(cluster, tmp_path, "before")
        cluster.stop(3)
        wait_until(lambda: len(online(cluster)) < count, "the node is away")
        with frozen(loop):
            spawn_node(node)
            wait_until(lambda: len(online(cluster)) == count, "its disks are served", 90)
            assert "the etcd member has not started" in log_of(cluster, 3)
            assert get(cluster, tmp_path, "before") == before
            had, during = chunks(), put(cluster, tmp_path, "during")
            assert chunks() > had
        wait_until(lambda: log_of(cluster, 3).count("the etcd member is well") == 2, "the member runs", 60)
        assert get(cluster, tmp_path, "during") == during
