"""The ways in which work grows. Each point of an axis gets new clusters.

All figures are of the embedded engine, but for the failover: a second cluster, on etcd, gives that.
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

from benches.scale import simulated, stopped, workloads
from benches.scale.cluster import Cluster
from benches.scale.figures import MIB, Figures
from wormfs.dev.layout import ETCD_MEMBERS

_NODES = 6
_FILES_EACH = 1_000
_FAILOVER_FILES_MAX = 1_000_000
"""The cluster on etcd needs three more copies of the state, each filled by itself."""
_CATALOG_FILES_MAX = 10_000_000
"""The catalog needs space for three more copies of the state."""
_DIRECTORIES = 5_000
_Step = Callable[[Cluster], None]


class Axis(NamedTuple):
    """`measure` takes an empty folder and a size. It raises BenchError."""

    title: str
    sizes: tuple[int, ...]
    measure: Callable[[Path, int], Figures]


def _point(
    folder: Path, prepare: _Step, *steps: _Step, nodes: int = _NODES, mounts: int = 1, fails_over: bool = True
) -> Figures:
    """`prepare` makes the state, and leaves the cluster stopped. `steps` follow after a new start."""
    cluster = Cluster(folder / "embedded", "embedded", nodes)
    prepare(cluster)
    figures = stopped.whole_state_figures(cluster.metadata_disks()[0])
    with cluster.running():
        for step in steps:
            step(cluster)
    if fails_over and nodes >= ETCD_MEMBERS:
        second = Cluster(folder / "etcd", "etcd", nodes)
        prepare(second)
        with second.running(), second.mounted(mounts):
            figures["failover, s"] = second.fail_over_s()
    return cluster.figures | figures


def _run(step: _Step) -> _Step:
    def prepare(cluster: Cluster) -> None:
        with cluster.running():
            step(cluster)

    return prepare


def fill(directories: int, files_each: int, file_bytes: int) -> _Step:
    """The step that makes a stopped cluster with so many files."""

    def prepare(cluster: Cluster) -> None:
        with cluster.running(), cluster.mounted() as mount:
            (mount / stopped.MODEL).mkdir()
            (mount / stopped.MODEL / stopped.MODEL).write_bytes(b"x" * file_bytes)
        cluster.figures.clear()
        for disks in cluster.metadata_disks():
            cluster.figures |= stopped.fill_replica(disks, directories, files_each)

    return prepare


def _files(folder: Path, count: int) -> Figures:
    each = min(count, _FILES_EACH)
    stat = partial(workloads.stat_at_random, files=count // each * each, files_each=each)

    def prepare(cluster: Cluster) -> None:
        fill(count // each, each, MIB)(cluster)
        if count > _CATALOG_FILES_MAX:
            cluster.turn_catalog_off()

    steps: list[_Step] = [
        partial(stat, name="random stat right after the start", seed=2),
        Cluster.settle,
        stat,
    ]
    steps += [workloads.create_small, Cluster.kill_and_start, workloads.lose_a_disk]
    figures = _point(folder, prepare, *steps, fails_over=count <= _FAILOVER_FILES_MAX)
    return figures | stopped.increment_figures(
        Cluster(folder / "embedded", "embedded", _NODES).metadata_disks()[0]
    )


def _tree(folder: Path, count: int) -> Figures:
    """With as many directories at each size, a mount sends as many requests for a `stat`."""
    each = max(1, count // _DIRECTORIES)
    stat = partial(workloads.stat_at_random, files=_DIRECTORIES * each, files_each=each)
    return _point(folder, fill(_DIRECTORIES, each, MIB), Cluster.settle, stat, fails_over=False)


def _directory(folder: Path, count: int) -> Figures:
    stat = partial(workloads.stat_at_random, files=count, files_each=count)
    steps = [partial(step, names=count) for step in (workloads.list_directory, workloads.remove_directory)]
    return _point(folder, fill(1, count, 0), stat, *steps)


def _mounts(folder: Path, count: int) -> Figures:
    return _point(folder, _run(partial(workloads.create_small, mounts=count)), mounts=count)


def _nodes(folder: Path, count: int) -> Figures:
    return _point(folder, _run(workloads.create_large), workloads.create_small, workloads.idle, nodes=count)


def _threads(folder: Path, count: int) -> Figures:
    """The state is the same for any number of threads, and so are its figures."""
    cluster = Cluster(folder, "embedded", _NODES)
    with cluster.running():
        workloads.create_small(cluster, threads=count)
    return cluster.figures


def _sparse(folder: Path, gib: int) -> Figures:
    return _point(folder, _run(partial(workloads.use_sparse_file, size_bytes=gib << 30)))


AXES = {
    "files": Axis("files of one stripe", (10_000, 100_000, 1_000_000, 5_000_000), _files),
    "tree": Axis("files in 5,000 directories", (10_000, 5_000_000), _tree),
    "directory": Axis("names in one directory", (10_000, 100_000, 1_000_000), _directory),
    "mounts": Axis("mounts", (1, 2, 4, 8), _mounts),
    "nodes": Axis("nodes", (1, 6, 12, 30), _nodes),
    "threads": Axis("threads on one mount", (1, 4, 16, 64), _threads),
    "sparse": Axis("GiB of a sparse file", (1, 32, 1024), _sparse),
    "written": Axis("GiB of a file in the simulator", (2, 20, 200), simulated.write_file),
}
