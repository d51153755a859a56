"""What programs do on the mounts of a running cluster. Each function adds to the cluster's figures."""

import os
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from random import Random

from benches.programs import BenchError, run
from benches.scale.cluster import Cluster
from benches.scale.figures import MIB, processor_s, time_each
from benches.scale.stopped import DIRECTORY_NAME, FILE_NAME
from wormfs.system.durable import fsync_folder

OPERATIONS = 3_200
_BLOCK = Random(1).randbytes(4096)
_IDLE_S = 5.0


def _create(data: bytes, path: str) -> None:
    descriptor = os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY)
    try:
        os.write(descriptor, data)
    finally:
        os.close(descriptor)


def create_small(cluster: Cluster, *, mounts: int = 1, threads: int = 1) -> None:
    """So many threads on each mount create files of 4 KiB, each thread in a directory of its own."""
    each = OPERATIONS // (mounts * threads)

    def create_many(folder: Path) -> list[float]:
        return time_each(partial(_create, _BLOCK), [f"{folder}/{number}" for number in range(each)])

    with cluster.mounted(mounts), ThreadPoolExecutor(mounts * threads) as pool:
        folders = [mount / f"{mount.name}-{number}" for mount in cluster.mounts for number in range(threads)]
        for folder in folders:
            folder.mkdir()
        cluster.measure(
            "create 4 KiB",
            each * len(folders),
            lambda: [time_s for times_s in pool.map(create_many, folders) for time_s in times_s],
        )


def create_large(cluster: Cluster) -> None:
    """Create files of one whole stripe."""
    with cluster.mounted() as mount:
        paths = [f"{mount}/large-{number}" for number in range(128)]
        create = partial(_create, os.urandom(4 * MIB))
        cluster.measure("create 4 MiB", len(paths), lambda: time_each(create, paths))


def idle(cluster: Cluster) -> None:
    """Do nothing: the master answers heartbeats."""
    master = cluster.master_pid()
    used_s = processor_s(master)
    time.sleep(_IDLE_S)
    cluster.figures["idle master, CPU percent"] = 100 * (processor_s(master) - used_s) / _IDLE_S


def stat_at_random(
    cluster: Cluster, files: int, files_each: int, name: str = "random stat", seed: int = 1
) -> None:
    """Look up random files of a filled cluster through a new mount."""
    numbers = Random(seed).sample(range(files), min(files, OPERATIONS))
    with cluster.mounted() as mount:
        paths = [f"{mount}/{DIRECTORY_NAME % (each // files_each)}/{FILE_NAME % each}" for each in numbers]
        cluster.measure(name, len(paths), lambda: time_each(os.stat, paths))


def lose_a_disk(cluster: Cluster) -> None:
    """Lose a disk for good. In a filled cluster each stripe has a chunk on it."""
    cluster.figures["repair's first chunk, s"] = cluster.first_repair_s()


def list_directory(cluster: Cluster, names: int) -> None:
    """List the one directory of a filled cluster."""
    with cluster.mounted() as mount, cluster.costs("list", names):
        began_s = time.perf_counter()
        with os.scandir(mount / (DIRECTORY_NAME % 0)) as entries:
            next(entries)
            cluster.figures["first page, ms"] = 1e3 * (time.perf_counter() - began_s)
            count = 1 + sum(1 for _ in entries)
    if count != names:
        raise BenchError(f"the listing has {count} names of {names}")


def remove_directory(cluster: Cluster, names: int) -> None:
    """Remove the one directory of a filled cluster."""
    with cluster.mounted() as mount, cluster.costs("rm -rf", names):
        run("rm", "-rf", mount / (DIRECTORY_NAME % 0), timeout_s=3600)
        fsync_folder(mount)


def use_sparse_file(cluster: Cluster, size_bytes: int) -> None:
    """Write blocks at random places of a sparse file; read and find them through a new mount."""
    offsets = [each * len(_BLOCK) for each in Random(1).sample(range(size_bytes // len(_BLOCK)), OPERATIONS)]

    def write_all() -> list[float]:
        times_s = time_each(partial(os.pwrite, file.fileno(), _BLOCK), offsets)
        os.fsync(file.fileno())
        return times_s

    def read(offset: int) -> None:
        if os.pread(file.fileno(), len(_BLOCK), offset) != _BLOCK:
            raise BenchError(f"wrong bytes at offset {offset} of the sparse file")

    def seek(offset: int) -> None:
        os.lseek(file.fileno(), offset + len(_BLOCK), os.SEEK_DATA)

    with cluster.mounted() as mount, (mount / "sparse").open("wb", buffering=0) as file:
        file.truncate(size_bytes)
        cluster.measure("write 4 KiB", len(offsets), write_all)
    with cluster.mounted() as mount, (mount / "sparse").open("rb", buffering=0) as file:
        cluster.measure("read 4 KiB", len(offsets), lambda: time_each(read, offsets))
        cluster.measure("SEEK_DATA", len(offsets) - 1, lambda: time_each(seek, sorted(offsets)[:-1]))
