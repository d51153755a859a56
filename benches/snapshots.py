"""What snapshots cost: `python -m benches.snapshots [--files N] [--shares N]`, as root.

The metadata is filled as in benches/scale/stopped.py. Times of snapshots are those of the request, without
the start of a command.
"""

import argparse
import os
import statistics
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from benches import fs, programs
from benches.scale import stopped
from benches.scale.axes import fill
from benches.scale.cluster import Cluster
from benches.scale.figures import time_each
from wormfs.client.calls import Target, call_master
from wormfs.client.gateway import open_gateway
from wormfs.fs.replication.changes import changes_between, lines_of, list_snapshots
from wormfs.rpc import methods
from wormfs.rpc.v1 import cluster_pb2, shares_pb2
from wormfs.rpc.v1 import snapshots_pb2 as pb
from wormfs.settings.client import load_client_config

FILES_EACH = 1_000
SNAPSHOTS = 20
EACH_SHARE = 100
PAUSE_S = 0.25


@contextmanager
def _writing(folder: Path, times_s: list[float]) -> Iterator[None]:
    """During the block a thread creates files of 4 KiB, and appends to an open one. Notes each time."""
    stop = threading.Event()
    folder.mkdir()

    def write() -> None:
        with (folder / "log").open("ab", buffering=0) as log:
            while not stop.is_set():
                began_s = time.perf_counter()
                (folder / str(len(times_s))).write_bytes(bytes(4096))
                log.write(bytes(100))
                times_s.append(time.perf_counter() - began_s)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def _has_catalog(target: Target) -> bool:
    time.sleep(1)
    status = call_master(target, methods.CLUSTER_GET_STATUS, cluster_pb2.GetStatusRequest())
    return status.catalog.sequence > 0


def _take(target: Target, name: str) -> None:
    call_master(target, methods.SNAPSHOTS_CREATE_SNAPSHOT, pb.CreateSnapshotRequest(name=name))


def _taking_ms(target: Target, prefix: str) -> str:
    times_s = []
    for number in range(SNAPSHOTS):
        time.sleep(PAUSE_S)
        times_s += time_each(partial(_take, target), [f"{prefix}-{number}"])
    return f"median {1e3 * statistics.median(times_s):.1f} ms, longest {1e3 * max(times_s):.1f} ms"


def _writer_line(times_s: list[float]) -> str:
    return f"{len(times_s) / sum(times_s):,.0f} files/s, longest {1e3 * max(times_s):.1f} ms"


def _change_old_files(cluster: Cluster, mount: Path, album: int, when: str) -> None:
    """Change and remove the files of a directory that is older than all snapshots."""
    folder = mount / (stopped.DIRECTORY_NAME % album)
    paths = sorted(folder.iterdir())
    for name, change in (("chmod", partial(os.chmod, mode=0o600)), ("unlink", os.unlink)):
        cluster.measure(name, len(paths), partial(time_each, change, paths))
        print(
            f"{name} of old files, {when}: {cluster.figures[f'{name}: master, CPU us']:.0f} us of the master"
        )


def _diff_s(target: Target, mount: Path, albums: int) -> float:
    """Ten changes all over the tree. One of them renames a directory."""
    _take(target, "before-diff")
    folders = [
        mount / (stopped.DIRECTORY_NAME % (albums - 1 - step * (albums - 3) // 9)) for step in range(10)
    ]
    for folder in folders[1:]:
        max(folder.iterdir()).chmod(0o640)
    folders[0].rename(mount / "renamed")
    request = pb.DiffRequest(old="before-diff", follow_moves=True)
    with open_gateway(target) as gateway:
        began_s = time.perf_counter()
        lines = list(lines_of(changes_between(gateway, request, lambda _: None)))
    if not any(line.kind == "renamed" for line in lines):
        raise programs.BenchError(f"the diff has missed changes: {lines}")
    return time.perf_counter() - began_s


def _fill_shares(target: Target, mount: Path, count: int) -> None:
    """Give each of so many shares its snapshots, and time what looks at all of them."""
    names = [f"share-{number}" for number in range(count)]
    for name in names:
        (mount / name).mkdir()
        (mount / name / "file").write_bytes(b"old")
    with open_gateway(target) as gateway, ThreadPoolExecutor(16) as pool:
        for name in names:
            gateway.call(
                methods.CLUSTER_CREATE_SHARE,
                shares_pb2.CreateShareRequest(name=name, path=f"/{name}".encode()),
            )
        listed = partial(gateway.call, methods.CLUSTER_LIST_SHARES, shares_pb2.ListSharesRequest())
        programs.wait_until(
            lambda: not any(each.unmarked_directories for each in listed().shares), "the shares", 600
        )
        requests = (
            pb.CreateSnapshotRequest(name=str(n), share=name) for n in range(EACH_SHARE) for name in names
        )
        began_s = time.perf_counter()
        taken = len(list(pool.map(partial(gateway.call, methods.SNAPSHOTS_CREATE_SNAPSHOT), requests)))
        print(f"{taken:,} snapshots of shares: {taken / (time.perf_counter() - began_s):,.0f} a second")
        (mount / names[-1] / "file").write_bytes(b"new")
        if (mount / names[-1] / ".snapshots/0/file").read_bytes() != b"old":
            raise programs.BenchError("a snapshot has other bytes")
        one, every = (
            pb.ListSnapshotsRequest(share=names[-1], with_sizes=True),
            pb.ListSnapshotsRequest(all_shares=True),
        )
        times_s = time_each(partial(list_snapshots, gateway.call), [one, every])
        print(f"list those of one share with sizes: {1e3 * times_s[0]:.0f} ms; list all: {times_s[1]:.1f} s")


def main() -> None:
    """Print the figures."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--files", type=int, default=10_000_000)
    parser.add_argument("--shares", type=int, default=1000, help=f"each gets {EACH_SHARE} snapshots")
    parser.add_argument(
        "--at-once",
        action="store_true",
        help="measure while the new master copies its state into the catalog",
    )
    options = parser.parse_args()
    albums = options.files // FILES_EACH
    with tempfile.TemporaryDirectory(prefix="wormfs-bench-") as folder:
        cluster, config = Cluster(Path(folder), "embedded", 1), Path(folder, "client.yaml")
        fill(albums, FILES_EACH, 0)(cluster)
        with cluster.running(), cluster.mounted() as mount:
            target = Target(tuple(load_client_config(cluster=None, config=config).cluster), 60.0)
            print(f"{albums * FILES_EACH:,} files")
            if not options.at_once:
                programs.wait_until(partial(_has_catalog, target), "the catalog's first copy", 600)
            _change_old_files(cluster, mount, 0, "no snapshot")
            alone: list[float] = []
            with _writing(mount / "alone", alone):
                time.sleep(SNAPSHOTS * PAUSE_S)
            print(f"a writer without snapshots: {_writer_line(alone)}")
            beside: list[float] = []
            with _writing(mount / "beside", beside):
                print(f"a snapshot beside the writer: {_taking_ms(target, 'busy')}")
            print(f"the writer meanwhile: {_writer_line(beside)}")
            print(f"a snapshot of an idle cluster: {_taking_ms(target, 'idle')}")
            _change_old_files(cluster, mount, 1, f"{2 * SNAPSHOTS} snapshots")
            began_s = time.perf_counter()
            fs.wormfs("clone", mount / "alone", mount / "clone")
            print(f"clone: {len(alone) / (time.perf_counter() - began_s):,.0f} files/s")
            print(f"a diff of ten changes: {1e3 * _diff_s(target, mount, albums):.0f} ms")
            if options.shares:
                _fill_shares(target, mount, options.shares)
                _change_old_files(cluster, mount, 2, f"{options.shares:,} shares with snapshots")


if __name__ == "__main__":
    main()
