"""`make bench-peers`: WormFS, GlusterFS, MooseFS and SeaweedFS on three servers and two clients, in one run.

The systems take turns, and each round starts them empty. JSON and a Markdown table are saved in bench-results
after each turn. Needs root. Exits 1 if a turn failed, or a row of `wormfs` is short of the ratio wanted.
"""

import argparse
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from benches import fs, results, teambench
from benches.peers import deployed
from benches.peers.comparison import Comparison
from benches.peers.systems import IN_SHARE, OURS, PEERS, running
from benches.programs import BenchError

WANTED_RATIO = 1.2
PARTS = ("seq", "small", "tar")
TEAM = "team"
SLOW = ("gluster", "seaweedfs")


def main() -> int:
    """Measure, and return the exit code."""
    options = _options()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))  # clusters and peers end too
    path = results.new_path("peers-")
    found = Comparison()
    for number in range(1, options.rounds + 1):
        for system in options.systems:
            if system in SLOW and options.slow_rounds is not None and number > options.slow_rounds:
                continue
            print(f"== {system}, round {number}, {time.strftime('%X')}", file=sys.stderr)
            try:
                _measure(system, options, found)
            except BenchError as error:  # the other figures are worth having all the same
                found.problems.append(f"{system}, round {number}: {error}")
                print(f"bench: {error}", file=sys.stderr)
            results.save(path, {"scale": options.scale, **found.as_json()})
            path.with_suffix(".md").write_text(found.as_markdown(), encoding="utf-8")
    print(f"{found.as_markdown()}\nwritten to {path} and .md")
    ratios = found.ratios().get("wormfs", {})
    short = results.short_ratios(ratios, dict.fromkeys(ratios, WANTED_RATIO))
    if short:
        print(f"bench: short of what is wanted: {'; '.join(short)}", file=sys.stderr)
    return 1 if short or found.problems else 0


def _measure(system: str, options: argparse.Namespace, found: Comparison) -> None:
    with tempfile.TemporaryDirectory(prefix="wormfs-peers-", dir=options.folder) as name:
        folder = Path(name).resolve()
        tar = fs.make_tar(folder)
        with _running(system, folder, one_machine=options.one_machine) as (mounts, version):
            found.versions[system] = version
            parts = options.only.split(",") if options.only else [*PARTS, TEAM]
            alone = ",".join(part for part in parts if part not in teambench.PARTS)
            rows = fs.fsbench_rows(mounts[0], scale=options.scale, only=alone, tar=tar) if alone else {}
            for part in teambench.PARTS:
                if part in parts and len(mounts) > 1:
                    rows |= teambench.team_rows(mounts[0], mounts[1], options.scale, part)
            found.rounds.setdefault(system, []).append(rows)


@contextmanager
def _running(system: str, folder: Path, *, one_machine: bool) -> Iterator[tuple[list[Path], str]]:
    if one_machine:
        with running(system, folder) as (mount, version):
            yield [mount], version
    else:
        with deployed.started(system, folder) as (site, version):
            yield [client.mount for client in site.clients], version


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benches.peers", description=__doc__)
    systems = [*OURS, *PEERS]
    parser.add_argument("--systems", nargs="+", choices=[*systems, IN_SHARE], help="in this order (all)")
    parser.add_argument("--one-machine", action="store_true", help="servers and one mount on one machine")
    parser.add_argument("--rounds", type=int, default=3, help="rounds to take the median of (3)")
    parser.add_argument("--slow-rounds", type=int, help=f"fewer rounds for {' and '.join(SLOW)}")
    parser.add_argument("--scale", type=float, default=1.0, help="size of the work (1.0)")
    parser.add_argument(
        "--only", default="", help="parts of the work: seq,small,tar,team,sizes (all but sizes)"
    )
    parser.add_argument("--folder", type=Path, help="where the systems store data (a temporary folder)")
    options = parser.parse_args()
    options.systems = options.systems or (systems if options.one_machine else list(deployed.SYSTEMS))
    options.one_machine |= (
        not set(options.systems) <= deployed.SYSTEMS.keys()
    )  # such systems have no other form
    if options.one_machine and IN_SHARE in options.systems:
        parser.error(f"{IN_SHARE} runs on three servers only")
    return options


if __name__ == "__main__":
    sys.exit(main())
