"""`make bench-scale`: what WormFS costs as files, names, mounts, nodes, threads and file sizes grow.

JSON, Markdown tables and a PNG for each axis are saved in bench-results after each point. Processor time
("CPU") stands beside wall time, because other load changes it less. Exits 1 if a point failed.
"""

import argparse
import json
import sys
import tempfile
import time
from pathlib import Path

from benches import programs, results
from benches.scale import report
from benches.scale.axes import AXES
from benches.scale.figures import Figures


def main() -> int:
    """Measure, and return the exit code."""
    options = _options()
    programs.exit_at_sigterm()
    programs.from_debian("gnuplot", "gnuplot-nox")
    path = options.into or results.new_path("scale-")
    failed = False
    for name in options.axes:
        axis = AXES[name]
        for size in options.sizes or axis.sizes[: options.points]:
            print(f"== {size:,} {axis.title}, {time.strftime('%X')}", file=sys.stderr)
            try:
                with tempfile.TemporaryDirectory(prefix="wormfs-scale-", dir=options.folder) as folder:
                    add_point(path, name, size, axis.measure(Path(folder).resolve(), size))
            except (programs.BenchError, OSError) as error:
                failed = True
                print(f"bench: {error}", file=sys.stderr)
        print(report.table(axis.title, _read(path).get(name, {})), flush=True)
    print(f"written to {path.with_suffix('')}*")
    return int(failed)


def _read(path: Path) -> dict[str, dict[int, Figures]]:
    axes = json.loads(path.read_text(encoding="utf-8"))["axes"] if path.exists() else {}
    return {name: {int(size): each for size, each in points.items()} for name, points in axes.items()}


def add_point(path: Path, axis: str, size: int, figures: Figures) -> None:
    """Add or replace a point in the JSON file, and write the tables and the plot beside it."""
    axes = _read(path)
    axes.setdefault(axis, {})[size] = {name: float(f"{value:.4g}") for name, value in figures.items()}
    results.save(path, {"axes": axes})
    tables = [report.table(each.title, axes[name]) for name, each in AXES.items() if name in axes]
    path.with_suffix(".md").write_text("\n".join(tables), encoding="utf-8")
    report.plot(AXES[axis].title, axes[axis], path.with_name(f"{path.stem}-{axis}.png"))


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benches.scale", description=__doc__)
    parser.add_argument("--axes", nargs="+", choices=list(AXES), default=list(AXES), help="(all)")
    parser.add_argument("--points", type=int, help="only so many sizes of each axis, the smallest")
    parser.add_argument("--sizes", nargs="+", type=int, help="instead of the axis's own sizes")
    parser.add_argument("--into", type=Path, help="add the points to this JSON file of an earlier run")
    parser.add_argument("--folder", type=Path, help="where clusters store data (a temporary folder)")
    return parser.parse_args()


if __name__ == "__main__":
    sys.exit(main())
