"""`make bench-peers`: every row of fsbench on WormFS, GlusterFS, MooseFS and SeaweedFS, in one run.

The systems take turns, and each round starts them empty. JSON and a Markdown table are saved in bench-results
after each turn. Needs root. Exits 1 if a turn failed, or a row of `wormfs` is short of the ratio wanted.
"""

import argparse
import signal
import sys
import tempfile
import time
from pathlib import Path

from benches import fs, results
from benches.peers.comparison import Comparison
from benches.peers.systems import OURS, PEERS, running
from benches.programs import BenchError

WANTED_RATIO = 1.2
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
        with running(system, folder) as (mount, version):
            found.versions[system] = version
            rows = fs.fsbench_rows(mount, scale=options.scale, only=options.only, tar=tar)
            found.rounds.setdefault(system, []).append(rows)


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benches.peers", description=__doc__)
    systems = [*OURS, *PEERS]
    parser.add_argument("--systems", nargs="+", choices=systems, default=systems, help="in this order (all)")
    parser.add_argument("--rounds", type=int, default=3, help="rounds to take the median of (3)")
    parser.add_argument("--slow-rounds", type=int, help=f"fewer rounds for {' and '.join(SLOW)}")
    parser.add_argument("--scale", type=float, default=1.0, help="size of the work (1.0)")
    parser.add_argument("--only", default="", help="parts of the work: seq,small,tar (all)")
    parser.add_argument("--folder", type=Path, help="where the systems store data (a temporary folder)")
    return parser.parse_args()


if __name__ == "__main__":
    sys.exit(main())
