"""`wormfs put`, `get` and `cp` go on when the node that they work through is lost."""

import itertools
import os
import random
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.conftest import ClusterFactory
from tests.support.clusters.harness import WORMFS, Cluster, freeze, spawn
from wormfs.cli.main import main
from wormfs.cli.progress import CopyObserver
from wormfs.client.calls import Target
from wormfs.fs.tree import open_tree
from wormfs.fs.trees.transfers import cluster_source

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]
MIB = 1 << 20
PIPES = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}


@pytest.fixture(scope="module")
def three(module_cluster: ClusterFactory) -> Cluster:
    return module_cluster(nodes=3, disks=2, policy="2+1", engine="etcd")


@contextmanager
def lost(cluster: Cluster, master: int, how: str) -> Iterator[None]:
    if how == "frozen":
        freeze(cluster.pid(master))
    else:
        cluster.stop(master, kill=how == "killed")
    try:
        yield
    finally:
        if how == "frozen":
            os.kill(cluster.pid(master), signal.SIGCONT)
        cluster.start(master)


def contents(top: Path) -> dict[Path, bytes]:
    return {each.relative_to(top): each.read_bytes() for each in top.rglob("*") if each.is_file()}


def test_get_goes_on_at_the_same_byte(three: Cluster, tmp_path: Path) -> None:
    data, master = random.Random(1).randbytes(5 * MIB), three.master()
    (tmp_path / "file").write_bytes(data)
    three.wormfs("put", tmp_path / "file", "/file")
    with spawn([WORMFS, "get", "/file", "-", "--cluster", three.addresses], **PIPES) as get:
        first = get.stdout.read(MIB + 1)  # the command now waits for the pipe, with the file open
        with lost(three, master, "killed"):
            rest = get.stdout.read()
        assert (get.wait(), get.stderr.read()) == (0, b"")
    assert first + rest == data


@pytest.mark.unsampled
def test_get_goes_on_if_the_keep_alive_has_found_the_next_master(three: Cluster, tmp_path: Path) -> None:
    data, master = random.Random(3).randbytes(3 * MIB), three.master()
    (tmp_path / "file").write_bytes(data)
    three.wormfs("put", tmp_path / "file", "/paused")
    with open_tree(Target(tuple(three.addresses.split(",")), 30), fails_over=True) as tree:
        holder, entry = cluster_source(tree, "/paused")
        pieces = holder.pieces(entry, holes=False)
        first = next(pieces)
        with lost(three, master, "killed"):
            tree.locate("/")
            assert b"".join([first, *pieces]) == data


@pytest.mark.parametrize(
    ("verb", "how", "step"),
    [
        ("put", "killed", 1),
        *(
            pytest.param(*each, marks=pytest.mark.unsampled)
            for each in [
                ("put", "killed", 15),
                ("put", "stopped", 2),
                ("put", "frozen", 1),
                ("cp", "killed", 5),
            ]
        ),
    ],
)
def test_a_tree_is_whole(
    three: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, verb: str, how: str, step: int
) -> None:
    source, target, dice = tmp_path / "source", f"/{verb}-{how}-{step}", random.Random(2)
    for folder in range(2):
        (source / str(folder)).mkdir(parents=True)
        (source / f"{folder}/large").write_bytes(dice.randbytes(3 * MIB))
        for number in range(20):
            (source / f"{folder}/small-{number}").write_bytes(dice.randbytes(3000))
    if verb == "cp":
        three.wormfs("put", "-r", source, "/original")
    master, counts, failure = three.master(), itertools.count(), ExitStack()

    def advance(_: CopyObserver, amount: int) -> None:
        """In the middle of a large file, or among the threads that upload the small ones."""
        if next(counts) == step:
            failure.enter_context(lost(three, master, how))

    monkeypatch.setattr(CopyObserver, "advance", advance)
    with failure:
        origin = "/original" if verb == "cp" else str(source)
        assert main([verb, "-r", origin, target, "--cluster", three.addresses]) == 0
        assert next(counts) > step
    three.wormfs("get", "-r", target, tmp_path / "back")
    assert contents(tmp_path / "back") == contents(source)


@pytest.mark.unsampled
@pytest.mark.parametrize(
    ("source", "how", "more_bytes"),
    [("-", "killed", 0), ("-", "stopped", 1000), ("/dev/stdin", "killed", 1000)],
)
def test_put_from_a_pipe_says_why_it_stops_and_leaves_the_old_file(
    three: Cluster, tmp_path: Path, source: str, how: str, more_bytes: int
) -> None:
    (tmp_path / "old").write_text("old")
    three.wormfs("put", tmp_path / "old", "/piped")
    master, at, names = three.master(), ("--cluster", three.addresses), three.wormfs("ls", "/")
    with spawn([WORMFS, "put", source, "/piped", *at], stdin=subprocess.PIPE, **PIPES) as put:
        put.stdin.write(bytes(3 * MIB))
        with lost(three, master, how):
            said = put.communicate(bytes(more_bytes))[1].decode()
    assert (said.count("\n"), put.returncode, "/piped: the master has changed" in said) == (1, 3, True), said
    assert (three.wormfs("get", "/piped", "-"), three.wormfs("ls", "/")) == ("old", names)
