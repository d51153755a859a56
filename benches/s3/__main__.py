"""`make bench-s3`: PUT, GET and LIST on WormFS, MinIO, Garage and SeaweedFS with three nodes, in one run.

The systems take turns. Prints a table, and saves JSON in bench-results. Needs root and 15 GB of disk.
Exits 1 if a turn failed, or a row of `wormfs` misses its goal.
"""

import argparse
import itertools
import json
import os
import sys
import tempfile
from pathlib import Path

from benches import results
from benches.programs import BenchError, exit_at_sigterm
from benches.s3.load import OPERATIONS, SIZES, Case, Load
from benches.s3.report import Report
from benches.s3.systems import SYSTEMS, running


def main() -> int:
    """Measure, and return the exit code."""
    options = _options()
    exit_at_sigterm()
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"  # some peers contain an AWS SDK
    path, report = results.new_path("s3-"), Report()
    for system in options.systems:
        print(f"== {system}", file=sys.stderr)
        try:
            _measure(system, options, report)
        except BenchError as error:  # the other figures are worth having all the same
            report.problems.append(f"{system}: {error}")
            print(f"bench: {error}", file=sys.stderr)
        results.save(path, {"seconds": options.seconds, **report.as_json()})
    print(json.dumps(report.as_json()) if options.json else report.as_markdown())
    print(f"written to {path}", file=sys.stderr)
    if short := report.short():
        print(f"bench: short of the goal: {'; '.join(short)}", file=sys.stderr)
    return 1 if short or report.problems else 0


def _measure(system: str, options: argparse.Namespace, report: Report) -> None:
    with (
        tempfile.TemporaryDirectory(prefix="wormfs-s3-", dir=options.folder) as folder,
        running(system, Path(folder).resolve()) as server,
    ):
        report.versions[system] = server.version
        for size in (size for size in SIZES if size.name in options.sizes):
            load = Load(server.access, size)
            for operation, clients in itertools.product(options.operations, options.clients):
                case = Case(operation, size, clients)
                rate = load.rate(case, options.seconds)
                report.rates.setdefault(case, {})[system] = rate
                print(f"{case.name:26}{rate:10,.0f} {case.unit}", file=sys.stderr)


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benches.s3", description=__doc__)
    sizes = [size.name for size in SIZES]
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS), help="(all)")
    parser.add_argument("--operations", nargs="+", choices=OPERATIONS, default=OPERATIONS, help="(all)")
    parser.add_argument("--sizes", nargs="+", choices=sizes, default=sizes, help="(all)")
    parser.add_argument("--clients", nargs="+", type=int, default=[1, 16], help="connections (1 16)")
    parser.add_argument("--seconds", type=float, default=1.5, help="how long a row starts requests (1.5)")
    parser.add_argument("--json", action="store_true", help="print JSON instead of the table")
    parser.add_argument("--folder", type=Path, help="where the systems store data (a temporary folder)")
    options = parser.parse_args()
    if min(options.clients) < 1:
        parser.error("--clients must be at least 1")
    return options


if __name__ == "__main__":
    sys.exit(main())
