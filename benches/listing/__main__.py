"""`python -m benches.listing`: how far any mount can get ahead of MooseFS in the row `ls_l_cold`. Needs root.

WormFS, MooseFS and a file system that does no work (floor.c) take turns. The row lasts only some
milliseconds, so it is repeated far more often than in `make bench-peers`.
"""

import argparse
import os
import shutil
import statistics
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from benches import programs, results
from benches.fsbench import timed
from benches.peers.systems import running

FILES = 2000


def _list_cold_s(folder: Path) -> float:
    """As the row of fsbench.py."""
    found: list[os.stat_result] = []
    length_s = timed(lambda: found.extend([entry.stat() for entry in os.scandir(folder)]), cold=True)
    if len(found) != FILES:
        raise programs.BenchError(f"{folder} lists {len(found)} files, not {FILES}")
    return length_s


def _real_s(mount: Path) -> float:
    folder = mount / "bench" / "small"
    folder.mkdir(parents=True)
    for number in range(FILES):
        (folder / f"f{number:06}").write_bytes(bytes(4096))
    length_s = _list_cold_s(folder)
    shutil.rmtree(folder)
    return length_s


@contextmanager
def _floor_mounted(program: Path, mount: Path, mode: str) -> Iterator[None]:
    with subprocess.Popen([program, mount, str(FILES), mode], start_new_session=True) as process:
        try:
            programs.wait_until(lambda: os.path.ismount(mount), "the mount of floor.c")
            yield
        finally:
            process.kill()
            programs.run("umount", "--lazy", "--no-canonicalize", mount)


def main() -> None:
    """Print the figures."""
    parser = argparse.ArgumentParser(prog="python -m benches.listing", description=__doc__)
    parser.add_argument("--rounds", type=int, default=21, help="(21)")
    rounds = parser.parse_args().rounds
    programs.exit_at_sigterm()
    times_s: dict[str, list[float]] = defaultdict(list)
    with (
        tempfile.TemporaryDirectory(prefix="wormfs-listing-") as name,
        running("moosefs", Path(name)) as moosefs,
        running("wormfs", Path(name)) as wormfs,
    ):
        program, mount = Path(name, "floor"), Path(name, "nothing", "mnt")
        mount.mkdir(parents=True)
        programs.run("gcc", "-O2", "-o", program, Path(__file__).with_name("floor.c"))
        for _ in range(rounds):
            times_s["MooseFS"].append(_real_s(moosefs.mount))
            times_s["WormFS"].append(_real_s(wormfs.mount))
            for mode in ("awake", "sleeping"):
                with _floor_mounted(program, mount, mode):
                    times_s[f"no work, {mode}"].append(_list_cold_s(mount / "bench" / "small"))
    peer_s, lines = statistics.median(times_s["MooseFS"]), []
    for system, each in times_s.items():
        low_s, median_s, high_s = statistics.quantiles(each, method="inclusive")
        spread = f"{1e3 * low_s:.1f} to {1e3 * high_s:.1f}"
        lines.append([system, f"{1e3 * median_s:.1f}", spread, f"{peer_s / median_s:.2f}"])
    print(results.markdown_table(["system", "median, ms", "middle half, ms", "ratio"], lines), end="")


if __name__ == "__main__":
    main()
