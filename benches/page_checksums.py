"""What page checksums cost, in processor time: `python -m benches.page_checksums`."""

import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from random import Random
from unittest.mock import patch

from wormfs.core.types import Policy
from wormfs.metadata import database, page_checksums
from wormfs.metadata.log.disks import state_path
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1 import filesystem_pb2 as fs

FILES = 10_000
RUNS = 5


def steps(machine: Machine) -> Iterator[tuple[str, int]]:
    """Do each kind of work; then yield its name, and how often it was done."""
    state, random = machine.keeper.state, Random(1)
    names = [random.randbytes(20).hex().encode() for _ in range(FILES)]
    for name in names:
        machine.execute(fs.MakeNodeRequest(parent=1, name=name, mode=0o100644))
    state.commit()
    state.restart_write_ahead_log()
    yield "create a file", FILES
    for name in names:
        state.connection.execute("PRAGMA shrink_memory")
        state.connection.execute(
            "SELECT inode FROM entries WHERE parent = 1 AND name = ?", (name,)
        ).fetchall()
    yield "look a name up, with SQLite's cache empty", FILES
    path = state_path(machine.keeper.disk)
    database.copy_compact(path, path.with_name("copy"))
    yield "copy a page for a checkpoint", path.stat().st_size // page_checksums.PAGE_BYTES


def main() -> None:
    """Print the best of some runs."""
    times_us: dict[str, tuple[list[float], list[float]]] = {}
    for vfs in (None, page_checksums.VFS) * RUNS:
        with (
            patch.object(page_checksums, "VFS", vfs),
            tempfile.TemporaryDirectory() as folder,
            closing(Machine.open([Path(folder)], copies=1)) as machine,
        ):
            machine.cluster.form("cluster", "bench", Policy(2, 1, 65536))
            began_s = time.process_time()
            for name, count in steps(machine):
                took_s, began_s = time.process_time() - began_s, time.process_time()
                times_us.setdefault(name, ([], []))[bool(vfs)].append(took_s / count * 1e6)
    for name, (plain, checked) in times_us.items():
        print(f"{name}: {min(plain):.1f} us without, {min(checked):.1f} us with checksums")


if __name__ == "__main__":
    main()
