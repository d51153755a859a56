"""A tree of packed files beside one that is not packed, and dedup, as JSON rows {name: [value, unit]}.

Both trees are in one cluster of six nodes on this machine, and take turns. Each is read through a new mount:
by `tar`, and single files at random. Processor time is that of the mount and all nodes.

usage: python -m benches.packs [--files N] [--kib N] [--mib N] [--turns N]
"""

import argparse
import json
import os
import statistics
import subprocess
import tempfile
from collections import defaultdict
from functools import partial
from pathlib import Path
from random import Random

from benches import fs
from benches.compression import timed
from benches.programs import BenchError

_FILES_IN_DIRECTORY = 100
_RANDOM_SHARE = 20
Rows = dict[str, tuple[float, str]]


def main() -> None:
    """Print the rows."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--files", type=int, default=5000, help="files of each tree (5000)")
    parser.add_argument("--kib", type=int, default=8, help="their mean size (8)")
    parser.add_argument(
        "--mib", type=int, default=128, help="size of each of two equal files for dedup (128)"
    )
    parser.add_argument("--turns", type=int, default=3, help="turns, to take the median of (3)")
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(prefix="wormfs-packs-") as folder,
        fs.wormfs_mounted(Path(folder), "--no-admin") as mounted,
    ):
        rows = _packs(mounted, options.files, options.kib << 10, options.turns) if options.files else {}
        rows |= _dedup(mounted, options.mib) if options.mib else {}
    print(json.dumps({name: (round(value, 2), unit) for name, (value, unit) in sorted(rows.items())}))


def _packs(mounted: fs.Mounted, count: int, mean_bytes: int, turns: int) -> Rows:
    random = Random(1)
    sizes = {
        f"{number // _FILES_IN_DIRECTORY:04}/{number:07}": random.randint(
            mean_bytes // 2, mean_bytes * 3 // 2
        )
        for number in range(count)
    }
    trees = [mounted.mount / "plain", mounted.mount / "packed"]
    for tree in trees:
        for name, size_bytes in sizes.items():
            (tree / name).parent.mkdir(parents=True, exist_ok=True)
            (tree / name).write_bytes(os.urandom(size_bytes))
    _, used_s = timed(mounted, partial(_job, "pack", trees[1]))
    rows = {"pack_processor": (used_s * 1e6 / count, "us/file")}
    found: defaultdict[str, list[tuple[float, float]]] = defaultdict(list)
    for _ in range(turns):
        names = random.sample(list(sizes), count // _RANDOM_SHARE)
        for tree in trees:
            took_s, used_s = timed(mounted, partial(_tar, tree, sum(sizes.values())))
            found[f"tar_{tree.name}"].append((took_s / count, used_s / count))
            took_s, used_s = timed(mounted, partial(_read, [tree / name for name in names]))
            found[f"single_{tree.name}"].append((took_s / len(names), used_s / len(names)))
    for name, figures in found.items():
        rows[name] = 1 / statistics.median([took_s for took_s, _ in figures]), "files/s"
        rows[f"{name}_processor"] = 1e6 * statistics.median([used_s for _, used_s in figures]), "us/file"
    for tree in trees:
        usage = json.loads(fs.wormfs("usage", tree, "--json"))["total"]
        for place in ("disk", "metadata"):
            rows[f"{place}_{tree.name}"] = usage[f"{place}_bytes"] / usage["data_bytes"], "ratio"
    return rows


def _dedup(mounted: fs.Mounted, mib: int) -> Rows:
    folder, data = mounted.mount / "equal", os.urandom(mib << 20)
    folder.mkdir()
    rows = {}
    for name in ("new", "twin"):
        (folder / name).write_bytes(data)
        _, used_s = timed(mounted, partial(_job, "dedup", folder))
        rows[f"dedup_{name}_processor"] = used_s * 1e3 / mib, "ms/MiB"
    usage = json.loads(fs.wormfs("usage", folder, "--json"))["total"]
    return rows | {"disk_dedup": (usage["disk_bytes"] / usage["data_bytes"], "ratio")}


def _job(command: str, path: Path) -> None:
    fs.wormfs(command, path, "--watch")


def _tar(tree: Path, least_bytes: int) -> None:
    archive = subprocess.run(["tar", "-C", tree, "-c", "."], check=True, capture_output=True).stdout
    if len(archive) < least_bytes:
        raise BenchError(f"{tree}: the archive has only {len(archive)} bytes")


def _read(paths: list[Path]) -> None:
    for path in paths:
        path.read_bytes()


if __name__ == "__main__":
    main()
