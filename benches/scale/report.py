"""The points of an axis as a Markdown table, and as plots by gnuplot."""

import math
import tempfile
from collections.abc import Mapping
from pathlib import Path

from benches.programs import run
from benches.results import markdown_table
from benches.scale.figures import Figures

_COLUMNS = 3
_COLOURS = ("0072b2", "d55e00", "009e73", "cc79a7", "e69f00", "56b4e9", "000000")


def _series(points: Mapping[int, Figures]) -> dict[str, dict[int, float]]:
    found: dict[str, dict[int, float]] = {}
    for size in sorted(points):
        for name, value in points[size].items():
            found.setdefault(name, {})[size] = value
    return found


def _rounded(value: float | None) -> str:
    if value is None:
        return ""
    return f"{value:,.0f}" if value >= 10 else f"{value:.2g}"


def table(title: str, points: Mapping[int, Figures]) -> str:
    """A line for each figure, a column for each size."""
    sizes = sorted(points)
    lines = [[name, *(_rounded(each.get(size)) for size in sizes)] for name, each in _series(points).items()]
    return markdown_table([title, *(f"{size:,}" for size in sizes)], lines)


def plot(title: str, points: Mapping[int, Figures], path: Path) -> None:
    """Write a PNG with a panel for each unit, on logarithmic scales. Raises BenchError."""
    panels: dict[str, dict[str, dict[int, float]]] = {}
    for figure, values in _series(points).items():
        name, _, unit = figure.rpartition(", ")
        panels.setdefault(unit, {})[name] = values
    rows = -(-len(panels) // _COLUMNS)
    tics = ", ".join(f"'{size:,}' {size}" for size in points)
    script = [
        f"set terminal pngcairo noenhanced size {500 * _COLUMNS},{380 * rows} font 'sans,10'",
        f"set output '{path.name}'; set multiplot layout {rows},{_COLUMNS}",
        "set logscale xy; set grid; set lmargin 9; set bmargin 8; set key below Left reverse samplen 2",
        f"set xlabel '{title}'; set xtics ({tics}); set xrange [{min(points) / 1.3}:{max(points) * 1.3}]",
        *(f"set linetype {n} lc rgb '#{colour}' lw 2 pt 7" for n, colour in enumerate(_COLOURS, 1)),
    ]
    for unit, lines in panels.items():
        shown = [value for values in lines.values() for value in values.values() if value > 0] or [1]
        low, high = math.floor(math.log10(min(shown))), math.floor(math.log10(max(shown))) + 1
        script.append(f"set title '{unit}' font ',13'; set yrange [1e{low}:1e{high}]")
        script.append("plot " + ", ".join(f"'-' with linespoints title \"{name}\"" for name in lines))
        for values in lines.values():
            script += [*(f"{size} {value}" for size, value in values.items()), "e"]
    with tempfile.NamedTemporaryFile("w") as file:
        print(*script, "unset multiplot", sep="\n", file=file, flush=True)
        run("gnuplot", file.name, folder=path.parent)
