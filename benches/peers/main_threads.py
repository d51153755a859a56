"""What work costs the main threads of mounts and nodes. More cores do not make that work faster.

So one divided by a figure is the most that a mount, a node or the whole cluster can do in a millisecond.
"""

import os
import random
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from benches.scale.figures import MIB, Figures
from wormfs.system.durable import fsync_folder

_FILE_MIB = 512
_SMALL_READ_BYTES = 64 << 10
_SMALL_READS = 2000
_SYNCS = 800
_WRITERS = 16
_NEW_FILES = 200
_IDLE_S = 5


@dataclass(frozen=True)
class Cluster:
    """Two mounts of one cluster, and the processes of each machine."""

    writing_folder: Path
    reading_folder: Path
    """The same new folder in both mounts."""
    writer: Sequence[int]
    reader: Sequence[int]
    servers: Sequence[int]
    master: Sequence[int]
    chunks_per_byte: float


def measure(cluster: Cluster) -> Figures:
    """Milliseconds of main threads. Drops the machine's page cache."""
    # Timers run during all work, and count in the other rows. The faster that work, the smaller their part.
    (idle,) = _each_ms(lambda: time.sleep(_IDLE_S), _IDLE_S, cluster.servers)
    return _large_file(cluster) | _commits(cluster) | {"all nodes: an idle second": idle}


def _main_threads_ms(pids: Sequence[int]) -> float:
    ours = [pid for pid in pids if Path(f"/proc/{pid}/comm").read_text() != "etcd\n"]
    return sum(int(Path(f"/proc/{pid}/task/{pid}/schedstat").read_text().split()[0]) for pid in ours) / 1e6


def _each_ms(work: Callable[[], object], count: float, *groups: Sequence[int]) -> list[float]:
    os.sync()
    Path("/proc/sys/vm/drop_caches").write_text("1", encoding="ascii")
    before = [_main_threads_ms(pids) for pids in groups]
    work()
    return [(_main_threads_ms(pids) - began) / count for pids, began in zip(groups, before, strict=True)]


def _large_file(cluster: Cluster) -> Figures:
    block = os.urandom(MIB)

    def write() -> None:
        with (cluster.writing_folder / "large").open("wb", buffering=0) as file:
            for _ in range(_FILE_MIB):
                file.write(block)
            os.fsync(file.fileno())

    def read() -> None:
        with (cluster.reading_folder / "large").open("rb", buffering=0) as file:
            while file.read(MIB):
                pass

    def read_here_and_there() -> None:
        with (cluster.reading_folder / "large").open("rb", buffering=0) as file:
            places = range(0, _FILE_MIB * MIB, 2 * _SMALL_READ_BYTES)  # neighbours would look sequential
            for offset_bytes in random.Random(1).sample(places, _SMALL_READS):
                os.pread(file.fileno(), _SMALL_READ_BYTES, offset_bytes)

    written, stored = _each_ms(write, _FILE_MIB, cluster.writer, cluster.servers)
    small, served = _each_ms(read_here_and_there, _SMALL_READS, cluster.reader, cluster.servers)
    return {
        "mount: read a MiB": _each_ms(read, _FILE_MIB, cluster.reader)[0],
        "mount: write a MiB": written,
        "mount: cold read of 64 KiB": small,
        "node: serve 64 KiB": served,
        "node: store a MiB of chunks": stored / cluster.chunks_per_byte,
    }


def _commits(cluster: Cluster) -> Figures:
    folder, block = cluster.writing_folder, os.urandom(1_000_000)

    def sync_often(name: object, count: int) -> None:
        with (folder / f"synced-{name}").open("wb", buffering=0) as file:
            for _ in range(count):
                file.write(block[:4096])
                os.fsync(file.fileno())

    def sync_side_by_side() -> None:
        with ThreadPoolExecutor(_WRITERS) as threads:
            list(threads.map(sync_often, range(_WRITERS), [_SYNCS // _WRITERS] * _WRITERS))

    def make_files() -> None:
        for number in range(_NEW_FILES):
            (folder / f"new-{number}").write_bytes(block)
        fsync_folder(folder)

    return {
        "master: one fsync, alone": _each_ms(lambda: sync_often("alone", _SYNCS), _SYNCS, cluster.master)[0],
        f"master: one fsync among {_WRITERS} writers": _each_ms(sync_side_by_side, _SYNCS, cluster.master)[0],
        "master's node: a new file of 1 MB": _each_ms(make_files, _NEW_FILES, cluster.master)[0],
    }
