"""The file system's own figures: fsbench rows, raw space, resident memory."""

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from benches.programs import BenchError, run
from benches.rows import Row
from wormfs.system.processes import resident_bytes

WORMFS = Path(sys.executable).parent / "wormfs"
_FSBENCH = Path(__file__).with_name("fsbench.py")
_PHASE_TIMEOUT_S = 1800.0
_MIB = 1 << 20
TCP_ONLY = "tcp-" + "x" * 100
"""A dev cluster below a folder with such a name has TCP links only: the paths of unix sockets are short."""


@dataclass(frozen=True, slots=True)
class Mounted:
    """A mount, and the folder of its dev cluster."""

    mount: Path
    cluster: Path


def wormfs(*arguments: str | Path) -> str:
    """A `wormfs` command that must succeed; its output."""
    return run(WORMFS, *arguments, timeout_s=300)


@contextmanager
def wormfs_mounted(folder: Path, *options: str) -> Iterator[Mounted]:
    """A fresh six-node 4+2 cluster, made by `dev up` with these options, and mounted; gone afterwards."""
    cluster, mount = folder / "wormfs", folder / "wormfs-mnt"
    mount.mkdir(parents=True)
    try:
        wormfs("dev", "up", "--dir", cluster, "--no-s3", *options)
        wormfs("mount", mount, "--config", cluster / "client.yaml", "--log-file", cluster / "mount.log")
        yield Mounted(mount, cluster)
    finally:
        try:
            if os.path.ismount(mount):
                wormfs("umount", mount)
        finally:
            wormfs("dev", "down", "--dir", cluster)


def fsbench_rows(mount: Path, *, scale: float, only: str, tar: Path) -> dict[str, Row]:
    """One run of fsbench; its rows by name. Raises BenchError."""
    command = [
        sys.executable,
        str(_FSBENCH),
        str(mount),
        f"--scale={scale}",
        f"--tar={tar}",
        f"--only={only}",
    ]
    try:
        done = subprocess.run(
            command, check=True, stdout=subprocess.PIPE, text=True, timeout=_PHASE_TIMEOUT_S
        )
    except subprocess.SubprocessError as error:
        raise BenchError(str(error)) from error
    return {name: Row(float(value), unit) for name, (value, unit) in json.loads(done.stdout).items()}


def make_tar(folder: Path) -> Path:
    """A tar of a real tree, for the untar rows: Python's standard library."""
    path = folder / "tree.tar"
    left_out = [f"--exclude={name}" for name in ("__pycache__", "*.so", "site-packages", "test")]
    run("tar", "cf", path, *left_out, "-C", Path(os.__file__).parent, ".")
    return path


def space_row(under_test: Mounted) -> Row:
    """Raw bytes of a 1 GiB file on all disks, as a multiple of its size."""
    before = _raw_bytes(under_test.cluster)
    _write_file(under_test.mount / "space", 1024)
    ratio = (_raw_bytes(under_test.cluster) - before) / (1024 * _MIB)
    (under_test.mount / "space").unlink()
    return Row(ratio, "times its size", higher_is_better=False, limit=1.52)


def _raw_bytes(cluster: Path) -> int:
    """Blocks held below every disk folder, chunks and metadata alike."""
    os.sync()
    total = 0
    for disk in cluster.glob("node-*/disk-*"):
        for folder, _, files in os.walk(disk):
            for name in files:
                total += os.stat(os.path.join(folder, name)).st_blocks * 512
    return total


def _write_file(path: Path, mib: int) -> None:
    piece = os.urandom(_MIB)
    with path.open("wb", buffering=0) as file:
        for number in range(mib):
            file.write(number.to_bytes(8, "big") + piece[8:])
        os.fsync(file.fileno())


def idle_row(under_test: Mounted, *, patience_s: float = 0.0) -> Row:
    """Resident memory of the largest node.

    A node that has worked gives its buffers back only when they stay unused: so it is asked again
    for `patience_s` until it is below the limit.
    """
    pids = [int(path.read_text(encoding="ascii")) for path in under_test.cluster.glob("node-*/pid")]
    give_up_at = time.monotonic() + patience_s
    while True:
        row = Row(max(map(resident_bytes, pids)) / _MIB, "MiB", higher_is_better=False, limit=150)
        if row.reached or time.monotonic() >= give_up_at:
            return row
        time.sleep(1)


def mount_memory_row(under_test: Mounted) -> Row:
    """The most resident memory of the mount while it copies 4 GiB."""
    pid = mount_process(under_test.mount)
    _write_file(under_test.mount / "source", 1024)
    for number in range(4):
        copy = under_test.mount / f"copy-{number}"
        with (under_test.mount / "source").open("rb") as source, copy.open("wb") as target:
            while piece := source.read(_MIB):
                target.write(piece)
    most = peak_bytes(pid)
    for name in ("source", *(f"copy-{number}" for number in range(4))):
        (under_test.mount / name).unlink()
    return Row(most / _MIB, "MiB", higher_is_better=False, limit=400)


def mount_process(mount: Path) -> int:
    """The process that serves a mount: its command line names the mount point."""
    for folder in Path("/proc").glob("[0-9]*"):
        try:
            words = (folder / "cmdline").read_bytes().split(b"\0")
        except OSError:
            continue
        if any(b"fuse_client" in word for word in words) and os.fsencode(mount) in words:
            return int(folder.name)
    raise BenchError(f"no process serves {mount}")


def peak_bytes(pid: int) -> int:
    """The most memory that was ever resident (VmHWM)."""
    status = Path(f"/proc/{pid}/status").read_text(encoding="ascii")
    found = re.search(r"^VmHWM:\s+(\d+) kB", status, re.MULTILINE)
    if found is None:
        raise BenchError(f"process {pid} has no VmHWM")
    return int(found[1]) * 1024
