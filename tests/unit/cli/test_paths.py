"""Commands accept paths below a mount point, and find the configuration of a node."""

import argparse
import os
from pathlib import Path

import pytest

from wormfs.cli import node_config, paths
from wormfs.core.errors import InvalidError
from wormfs.rpc.v1.cluster_pb2 import ClusterMap
from wormfs.system import mounts
from wormfs.system.mounts import KernelMount

TABLE = rb"""36 35 98:0 /mnt1 /mnt2 rw,noatime master:1 - ext3 /dev/root rw,errors=continue
41 35 0:57 / /mnt/my\040worm rw,nosuid - fuse.wormfs wormfs:10.0.0.1:7400 rw,user_id=0
"""


@pytest.fixture(autouse=True)
def mounted(monkeypatch: pytest.MonkeyPatch) -> None:
    found = [
        KernelMount(Path("/mnt/w"), "0:57", "a:1"),
        KernelMount(Path("/mnt/w/inner"), "0:58", "b:1"),
        KernelMount(Path("/srv/photos"), "0:57", "a:1", "/home/photos"),  # a bind mount
    ]
    monkeypatch.setattr(paths, "kernel_mounts", lambda: found)
    monkeypatch.setattr(paths, "read_record", lambda _point: None)


def test_a_path_in_a_mount_of_a_share_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """From the cluster's root it would name another file, and `wormfs rm` would delete that."""
    found = [KernelMount(Path("/mnt/p"), "0:59", "a:1", share="photos")]
    monkeypatch.setattr(paths, "kernel_mounts", lambda: found)
    with pytest.raises(InvalidError, match="a mount of the share photos"):
        paths.places_of(options(), ["/mnt/p/old"])


def options(cluster: str | None = None) -> argparse.Namespace:
    return argparse.Namespace(cluster=cluster, config=None)


@pytest.mark.parametrize(
    ("given", "path", "addresses"),
    [
        ("/mnt/w/a/b", "/a/b", "a:1"),
        ("/mnt/w", "/", "a:1"),
        ("/mnt/w/../w//a/", "/a", "a:1"),
        ("/mnt/w/inner/x", "/x", "b:1"),
        ("/srv/photos/a.jpg", "/home/photos/a.jpg", "a:1"),
    ],
)
def test_a_path_below_a_mount_names_its_cluster_too(given: str, path: str, addresses: str) -> None:
    target, found = paths.places_of(options(), [given])
    assert (found, target.addresses) == ([path], (addresses,))


def test_other_paths_stay_as_they_are_and_an_option_wins(monkeypatch: pytest.MonkeyPatch) -> None:
    clusters = {"a:1": "one", "c:1": "one", "d:1": "another"}
    monkeypatch.setattr(
        paths,
        "master_map",
        lambda target: ClusterMap(cluster_id=clusters[target.addresses[0]]),
        raising=False,
    )
    target, found = paths.places_of(options("c:1"), ["/mnt/w/a", "/mnt/other", "b"])
    assert found == ["/a", "/mnt/other", "b"]
    assert target.addresses == ("c:1",)
    with pytest.raises(InvalidError, match="/mnt/w/a: in a mount of another cluster"):
        paths.places_of(options("d:1"), ["/mnt/w/a"])  # `rm` would remove /a of the wrong cluster


def test_paths_in_the_working_directory_of_a_mount(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "getcwd", lambda: "/mnt/w/photos")
    assert paths.without_mount("a.jpg").path == "/photos/a.jpg"


def test_one_command_is_for_one_cluster() -> None:
    with pytest.raises(InvalidError, match="several clusters"):
        paths.places_of(options(), ["/mnt/w/a", "/mnt/w/inner/b"])


def test_the_mount_table_names_the_cluster(tmp_path: Path) -> None:
    (tmp_path / "mountinfo").write_bytes(TABLE)
    assert mounts.kernel_mounts(tmp_path / "mountinfo") == [
        KernelMount(Path("/mnt/my worm"), "0:57", "10.0.0.1:7400")
    ]


def test_the_configuration_of_the_node_here_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    system = tmp_path / "node.yaml"
    running = {7: ["/usr/bin/python", "/opt/bin/wormfs-node", "--config", "/srv/node.yaml"], 8: ["sh"]}
    for pid in running:
        (tmp_path / str(pid)).mkdir()
    monkeypatch.setattr(node_config, "command_line", lambda pid: running[pid])
    assert node_config.find_node_config(system, tmp_path) == Path("/srv/node.yaml")
    running[7][3] = "node.yaml"  # relative to the node's working directory, not to the test's
    (tmp_path / "7" / "cwd").symlink_to("/srv/there")
    assert node_config.find_node_config(system, tmp_path) == Path("/srv/there/node.yaml")
    running[8] = ["wormfs-node", "--config", "/srv/other.yaml"]
    assert node_config.find_node_config(system, tmp_path) == system  # two nodes run: do not guess one
    system.touch()
    running.pop(8)
    assert node_config.find_node_config(system, tmp_path) == system
