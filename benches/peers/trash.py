"""`make bench-trash`: `rm -rf` with the trash on and off, in turns on one cluster. Needs root.

Three servers and two clients, as in `make bench-peers`. Exits 1 if the trash costs more than a fifth.
"""

import os
import subprocess
import sys
import time
from pathlib import Path
from statistics import median

from benches import results
from benches.peers import command_line, deployed
from benches.peers.site import SSD, Site
from benches.programs import BenchError
from wormfs.system.durable import fsync_folder

_FOLDERS, _FILES, _ROUNDS = 20, 150, 7
_GOAL = 0.8
"""Rows differ by a fifth between runs."""
_TIMES = {"on": "24h", "off": "off"}
_QUIET_S = 2.0


def _write(top: Path) -> None:
    for number in range(_FOLDERS):
        (folder := top / str(number)).mkdir(parents=True)
        for name in range(_FILES):
            (folder / str(name)).write_bytes(os.urandom(4096))
    fsync_folder(top)
    time.sleep(_QUIET_S)


def _remove(top: Path) -> float:
    """Files a second, until the removal is durable."""
    began_s = time.perf_counter()
    subprocess.run(["rm", "-rf", top], check=True)
    fsync_folder(top.parent)
    return _FOLDERS * _FILES / (time.perf_counter() - began_s)


def _measure(site: Site) -> dict[str, dict[str, list[float]]]:
    """The rates by row, and then by the state of the trash."""
    writer, other = (client.mount for client in site.clients)
    rows = {"rm_rf, file/s": writer, "other_removes_tree, file/s": other}
    rates: dict[str, dict[str, list[float]]] = {row: {state: [] for state in _TIMES} for row in rows}
    for number in range(_ROUNDS):
        for state in sorted(_TIMES, reverse=bool(number % 2)):
            deployed.admin(site, "trash", "set", _TIMES[state], "--yes")
            for row, mount in rows.items():
                _write(writer / "tree")
                rates[row][state].append(_remove(mount / "tree"))
            if ("/tree" in deployed.admin(site, "trash", "list", "/")) != (state == "on"):
                raise BenchError(f"the trash was not {state}")
            deployed.admin(site, "trash", "empty", "--yes")
    return rates


def main() -> int:
    """Measure, and print a table of medians."""
    parser = command_line.Parser("benches.peers.trash", __doc__, '\n  make bench-trash BENCH="--disks hdd"')
    parser.add_site_options(SSD)
    options = parser.parse_args()
    command_line.begin()
    with (
        command_line.work_folder("wormfs-trash-", options.folder) as folder,
        deployed.started("wormfs", folder / "wormfs", command_line.hardware_of(options)) as (site, _),
    ):
        rates = _measure(site)
    medians = {row: (median(each["on"]), median(each["off"])) for row, each in rates.items()}
    lines = [[row, f"{on:,.0f}", f"{off:,.0f}", f"{on / off:.2f}"] for row, (on, off) in medians.items()]
    print(results.markdown_table(["row", "with the trash", "without", "ratio"], lines))
    print(f"written to {results.write(rates, prefix='trash-')}")
    return int(any(on < _GOAL * off for on, off in medians.values()))


if __name__ == "__main__":
    sys.exit(main())
