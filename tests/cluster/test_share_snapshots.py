"""Snapshots of one share, by the commands, on real mounts over real disks."""

import json
import os
import shutil

import pytest

from tests.cluster.test_shared_copies import chunk_files
from tests.cluster.test_snapshot_streams import piped
from tests.cluster.trees import change_tree, describe, make_tree
from tests.support.clusters.harness import run, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(300)]
MIB = 1 << 20


@pytest.fixture(scope="module")
def one(module_cluster):
    return module_cluster(nodes=1, disks=3, policy="2+1")


@pytest.fixture(scope="module")
def mount(one):
    return one.mount()


def make_share(one, mount, name, *options):
    (mount / name).mkdir()
    one.wormfs("share create", f"/{name}", *options)
    return mount / name


def test_a_snapshot_keeps_only_its_share_and_says_how_much(one, mount):
    mine, other = make_share(one, mount, "mine", "--encrypted"), make_share(one, mount, "other")
    before, content = chunk_files(one), os.urandom(8 * MIB)
    for share in (mine, other):
        with (share / "file").open("wb") as file:
            file.write(content)
            os.fsync(file)
    each = (chunk_files(one) - before) // 2
    one.wormfs("snapshot create", "first", "--share", "mine", "--note", "before the update")
    assert os.listdir(other / ".snapshots") == []

    def freed():
        listed = json.loads(one.wormfs("snapshot list", "--share", "mine", "--json"))
        return {each["name"]: each["frees_bytes"] for each in listed}

    assert freed() == {"first": 0}
    one.wormfs("snapshot create", "second", "--share", "mine")
    for share in (mine, other):
        (share / "file").unlink()
    wait_until(lambda: chunk_files(one) == before + each, "the other share's file is collected", 60)
    assert freed() == {"first": 0, "second": 0}
    one.wormfs("snapshot remove", "second", "--share", "mine")
    wait_until(lambda: freed() == {"first": 8 * MIB}, "the first one has the file alone")
    line = one.wormfs("snapshot list", "--all").splitlines()[1]
    assert line.split()[0] == "first"
    assert line.endswith("8.0 MiB  before the update")

    one.stop(1, kill=True)
    one.start(1)
    one.remount(mount)
    assert (mine / ".snapshots/first/file").read_bytes() == content
    refused = run("share", "remove", "mine", "--cluster", one.addresses)
    assert (refused.returncode, "has 1 snapshot" in refused.stderr) == (1, True)
    one.wormfs("snapshot remove", "--all", "--share", "mine")
    one.wormfs("share remove", "mine")
    wait_until(lambda: chunk_files(one) == before, "all chunks are collected", 60)
    one.fsck()


def test_a_share_is_compared_sent_and_restored(one, mount):
    share, copy = make_share(one, mount, "work"), make_share(one, mount, "copy")
    make_tree(share / "tree")
    first = describe(share / "tree")
    one.wormfs("snapshot create", "a", "--share", "work")
    change_tree(share / "tree")
    (share / "tree").rename(share / "moved")
    one.wormfs("snapshot create", "b", "--share", "work")
    lines = one.wormfs("snapshot diff", "a", "b", "--share", "work", "--path", str(share)).splitlines()
    assert lines[:2] == ["M /", "R /tree/ -> /moved/"]
    for arguments in (["a"], ["b", "--since", "a"]):
        stream = piped(one, "send", *arguments, "--share", "work").stdout
        assert piped(one, "receive", "--share", "copy", stream=stream).stderr == b""
    assert describe(copy / "moved") == describe(share / "moved")
    assert describe(copy / ".snapshots/a/tree") == first
    shutil.rmtree(share / "moved")
    one.wormfs("snapshot restore", "a", "/", "--share", "work")
    assert describe(share / "tree") == first
    assert json.loads(one.wormfs("snapshot list", "--json")) == []
