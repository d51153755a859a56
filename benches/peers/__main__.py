"""`make bench-peers`: WormFS, GlusterFS, MooseFS, SeaweedFS and CephFS on three servers, in one run.

The systems take turns, and start empty for each workload. JSON and Markdown tables are saved in bench-results
after each turn. Needs root. Exits 1 if a turn failed, or if `wormfs` misses a goal.
"""

import argparse
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from benches import daybench, fs, movebench, results, teambench
from benches.peers import command_line, deployed, goals, workloads
from benches.peers.command_line import hardware_of, some_of, within
from benches.peers.comparison import Comparison
from benches.peers.site import PLAIN, SSD
from benches.peers.systems import ALL_PEERS, CEPH, IN_SHARE, OURS, PEERS, running
from benches.programs import BenchError, MissingProgramError
from benches.rows import Row

SLOW = ("gluster", "seaweedfs", CEPH)
_EXAMPLES = """
  make bench-peers BENCH="--systems wormfs moosefs --round-trip-ms 1"
  make bench-peers BENCH="--systems wormfs moosefs --only day,move --disks hdd"
  make bench-peers BENCH="--systems wormfs moosefs ceph --only day --disks hdd --link-mbit 1000"
  make bench-peers BENCH="--systems wormfs --only media --rounds 1 --scale 0.1"
"""


def main() -> int:
    """Measure, and return the exit code."""
    options = parse_options()
    command_line.begin()
    path, found, hardware = results.new_path("peers-"), Comparison(), hardware_of(options)
    where = "one machine" if options.one_machine else f"three servers, {hardware}"
    for number in range(1, options.rounds + 1):
        for system in options.systems:
            if system in SLOW and options.slow_rounds is not None and number > options.slow_rounds:
                continue
            _take_turn(system, number, options, found)
            results.save(path, {"scale": options.scale, **hardware._asdict(), **found.as_json()})
            report = f"On {where}, scale {options.scale:g}.\n\n{found.as_markdown()}"
            path.with_suffix(".md").write_text(report, encoding="utf-8")
    print(f"{report}\nwritten to {path} and .md")
    missed = goals.missed(found, hardware)
    if missed:
        print(f"bench: short of what is wanted: {'; '.join(missed)}", file=sys.stderr)
    return 1 if missed or found.problems else 0


def _take_turn(system: str, number: int, options: argparse.Namespace, found: Comparison) -> None:
    rows: dict[str, Row] = {}
    for workload, parts in workloads.chosen(options.only).items():
        print(f"== {system}, {workload}, round {number}, {time.strftime('%X')}", file=sys.stderr)
        try:
            measured = _measure(system, workload, parts, options, found)
        except MissingProgramError as error:
            print(f"bench: {system} is skipped: {error}", file=sys.stderr)
            return
        except BenchError as error:  # the other figures are worth having all the same
            found.problems.append(f"{system}, {workload}, round {number}: {error}")
            print(f"bench: {error}", file=sys.stderr)
        else:
            rows |= measured
            found.workloads |= dict.fromkeys(measured, workload)
    if rows:
        found.rounds.setdefault(system, []).append(rows)


def _measure(
    system: str, workload: str, parts: list[str], options: argparse.Namespace, found: Comparison
) -> dict[str, Row]:
    with command_line.work_folder("wormfs-peers-", options.folder) as folder:
        if options.one_machine:
            with running(system, folder) as (mount, found.versions[system]):
                return _standard_rows([mount], parts, options.scale, folder)
        with deployed.started(system, folder, hardware_of(options)) as (site, found.versions[system]):
            elections = None if system in ALL_PEERS else deployed.elections(site)
            if workload == workloads.DAY:
                rows = daybench.day_rows(site, options.scale, parts)
            elif workload == workloads.MOVE:
                rows = movebench.move_rows(site, options.scale)
            else:
                rows = _standard_rows([each.mount for each in site.clients], parts, options.scale, folder)
            if elections is not None:
                for line in deployed.depositions(site):  # the logs go with the folder
                    print(line, file=sys.stderr)
                found.failovers[system] = (
                    found.failovers.get(system, 0) + deployed.elections(site) - elections
                )
            return rows


def _standard_rows(mounts: list[Path], parts: list[str], scale: float, folder: Path) -> dict[str, Row]:
    alone = ",".join(part for part in parts if part not in teambench.PARTS)
    rows = fs.fsbench_rows(mounts[0], scale=scale, only=alone, tar=fs.make_tar(folder)) if alone else {}
    for part in teambench.PARTS:
        if part in parts and len(mounts) > 1:
            rows |= teambench.team_rows(mounts[0], mounts[1], scale, part)
    return rows


def parse_options(arguments: Sequence[str] | None = None) -> argparse.Namespace:
    """The options. Exits 2 if they are bad."""
    parser = command_line.Parser("benches.peers", __doc__, _EXAMPLES)
    systems = [*OURS, *PEERS]
    parts = "; ".join(
        f"{name} ({', '.join(each)})" if each[1:] else name for name, each in workloads.PARTS.items()
    )
    parser.add_argument(
        "--systems", nargs="+", choices=[*systems, IN_SHARE, CEPH], help="in this order (all)"
    )
    parser.add_argument("--one-machine", action="store_true", help="servers and one mount on one machine")
    parser.add_argument("--rounds", type=within(1, 100), default=3, help="rounds to take the median of (3)")
    parser.add_argument("--slow-rounds", type=within(1, 100), help=f"fewer rounds for {', '.join(SLOW)}")
    parser.add_argument("--scale", type=within(0.001, 100.0), default=1.0, help="size of the work (1.0)")
    parser.add_argument(
        "--only",
        type=some_of(workloads.NAMES),
        default=[workloads.STANDARD],
        help=f"workloads or their parts, with commas: {parts}. The default is {workloads.STANDARD}",
    )
    parser.add_site_options(SSD)
    options = parser.parse_args(arguments)
    options.systems = options.systems or (systems if options.one_machine else list(deployed.SYSTEMS))
    local = [system for system in options.systems if system not in deployed.SYSTEMS]
    options.one_machine |= bool(local)  # such systems have no other form
    needs_servers = [
        *({IN_SHARE, CEPH} & set(options.systems)),
        *(each for each in workloads.chosen(options.only) if each != workloads.STANDARD),
        *(["--disks, --link-mbit or --round-trip-ms"] if hardware_of(options) != PLAIN else []),
    ]
    if options.one_machine and needs_servers:
        cause = "--one-machine" if not local or options.systems == systems else local[0]
        parser.error(f"{needs_servers[0]} needs three servers, and does not go with {cause}")
    return options


if __name__ == "__main__":
    sys.exit(main())
