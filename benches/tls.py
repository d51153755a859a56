"""A mount over TLS beside one over plain TCP, as JSON rows {name: [value, unit]}; higher is better.

Both clusters run on this machine at the same time, and take turns: one big file is written with fsync, and
read with a cold cache. The machine's processors do the work of the mount and of six nodes, so TLS costs more
here than between machines.

usage: python -m benches.tls [--mib N] [--turns N]
"""

import argparse
import json
import os
import statistics
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from benches import fs

_MIB = 1 << 20


def main() -> None:
    """Print the rows."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--mib", type=int, default=256, help="size of the file (256)")
    parser.add_argument(
        "--turns", type=int, default=3, help="turns of each cluster, to take the median of (3)"
    )
    options = parser.parse_args()
    found: dict[str, list[float]] = {}
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="wormfs-tls-")))
        mounts = {}
        for name, up in (("tcp", ["--open"]), ("tls", [])):
            mounted = fs.wormfs_mounted(folder / name / fs.TCP_ONLY, *up)
            mounts[name] = stack.enter_context(mounted).mount
        for turn in range(options.turns + 1):
            for name, mount in mounts.items():
                rates = _write_and_read(mount / "big", options.mib)
                if turn:  # the first one warms up
                    for what, rate in zip(("write", "read"), rates, strict=True):
                        found.setdefault(f"{what}_{name}", []).append(rate)
    rows: dict[str, tuple[float, str]] = {}
    for what in ("write", "read"):
        plain, secured = (statistics.median(found[f"{what}_{name}"]) for name in mounts)
        rows[f"{what}_tcp"] = round(plain, 1), "MB/s"
        rows[f"{what}_tls"] = round(secured, 1), "MB/s"
        rows[f"{what}_tls_to_tcp"] = round(secured / plain, 2), "ratio"
    print(json.dumps(rows))


def _write_and_read(path: Path, mib: int) -> tuple[float, float]:
    """MB/s of both."""
    piece = os.urandom(_MIB)
    began = time.perf_counter()
    with path.open("wb", buffering=0) as file:
        for _ in range(mib):
            file.write(piece)
        os.fsync(file.fileno())
    written = time.perf_counter()
    Path("/proc/sys/vm/drop_caches").write_text("1", encoding="ascii")
    buffer, size = bytearray(_MIB), 0
    begins = time.perf_counter()
    with path.open("rb", buffering=0) as file:
        while count := file.readinto(buffer):
            size += count
    read = time.perf_counter()
    if size != mib * _MIB:
        raise SystemExit(f"{size} bytes were read of {mib} MiB")
    path.unlink()
    return size / 1e6 / (written - began), size / 1e6 / (read - begins)


if __name__ == "__main__":
    main()
