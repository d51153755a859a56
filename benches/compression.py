"""A directory with compression beside one without, as JSON rows {name: [value, unit]}.

Both are in one cluster of six nodes on this machine, and take turns. A file of text, and one of random bytes,
is written with fsync, and read through a new mount: in order, and 4 KiB at random places. The text is the
source of Python's standard library. Processor time is that of the mount and all nodes.

usage: python -m benches.compression [--mib N] [--turns N]
"""

import argparse
import json
import os
import statistics
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random

from benches import fs
from benches.programs import BenchError
from benches.scale.figures import processor_s

_MIB = 1 << 20
_RANDOM_READS = 1000


def main() -> None:
    """Print the rows."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--mib", type=int, default=256, help="size of each file (256)")
    parser.add_argument("--turns", type=int, default=3, help="turns, to take the median of (3)")
    options = parser.parse_args()
    sources = b"".join(map(Path.read_bytes, sorted(Path(os.__file__).parent.glob("*.py"))))
    contents = {"text": sources, "random": os.urandom(len(sources))}
    found: defaultdict[tuple[str, str], list[float]] = defaultdict(list)
    with (
        tempfile.TemporaryDirectory(prefix="wormfs-zstd-") as folder,
        fs.wormfs_mounted(Path(folder), "--no-admin") as mounted,
    ):
        for value in ("off", "zstd"):
            (mounted.mount / value).mkdir()
            fs.wormfs("settings", "set", mounted.mount / value, f"compression={value}")
        for _ in range(options.turns):
            for kind, piece in contents.items():
                data = (piece * (options.mib * _MIB // len(piece) + 1))[: options.mib * _MIB]
                for value in ("off", "zstd"):
                    for what, (figure, unit) in _turn(mounted, mounted.mount / value / kind, data).items():
                        found[f"{kind}_{what}_{value}", unit].append(figure)
    rows = {name: (round(statistics.median(each), 2), unit) for (name, unit), each in sorted(found.items())}
    print(json.dumps(rows))


def _turn(mounted: fs.Mounted, path: Path, data: bytes) -> dict[str, tuple[float, str]]:
    rows = {}
    steps: dict[str, Callable[[Path, bytes], None]] = {"write": _write, "read": _read}
    for what, step in steps.items():
        took_s, used_s = timed(mounted, partial(step, path, data))
        rows[what] = len(data) / 1e6 / took_s, "MB/s"
        rows[f"{what}_processor"] = used_s * 1e3 * _MIB / len(data), "ms/MiB"
    took_s, used_s = timed(mounted, partial(_read_at_random, path, data))
    rows["pread"] = _RANDOM_READS / took_s, "1/s"
    rows["pread_processor"] = used_s * 1e6 / _RANDOM_READS, "us"
    rows["disks"] = json.loads(fs.wormfs("usage", path, "--json"))["total"]["disk_bytes"] / len(data), "ratio"
    path.unlink()
    return rows


def timed(mounted: fs.Mounted, step: Callable[[], None]) -> tuple[float, float]:
    """Seconds, and seconds of processor time, of a step on a new mount."""
    fs.wormfs("umount", mounted.mount)
    fs.wormfs("mount", mounted.mount, "--config", mounted.cluster / "client.yaml")
    pids = [int(each.read_text(encoding="ascii")) for each in mounted.cluster.glob("node-*/pid")]
    pids.append(fs.mount_process(mounted.mount))
    began_s, used_s = time.perf_counter(), processor_s(*pids)
    step()
    return time.perf_counter() - began_s, processor_s(*pids) - used_s


def _write(path: Path, data: bytes) -> None:
    with path.open("wb", buffering=0) as file:
        for start in range(0, len(data), _MIB):
            file.write(memoryview(data)[start : start + _MIB])
        os.fsync(file.fileno())


def _read(path: Path, data: bytes) -> None:
    buffer = bytearray(_MIB)
    with path.open("rb", buffering=0) as file:
        for start in range(0, len(data), _MIB):
            if file.readinto(buffer) != _MIB or not data.startswith(buffer, start):
                raise BenchError(f"{path}: wrong bytes at {start}")


def _read_at_random(path: Path, data: bytes) -> None:
    with path.open("rb", buffering=0) as file:
        for start in Random(1).sample(range(0, len(data), 4096), _RANDOM_READS):
            if os.pread(file.fileno(), 4096, start) != data[start : start + 4096]:
                raise BenchError(f"{path}: wrong bytes at {start}")


if __name__ == "__main__":
    main()
