"""What every bench does with its figures: a JSON file, and the rows that fall short."""

import json
import os
import platform
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent


def write(content: Mapping[str, Any], *, prefix: str = "", root: Path = ROOT) -> Path:
    """Write a new file in bench-results, the machine beside the content; its path."""
    path = new_path(prefix, root)
    save(path, content)
    return path


def new_path(prefix: str, root: Path = ROOT) -> Path:
    """bench-results/PREFIX-TIME-PID.json, which no other run uses; makes the folder."""
    target = root / "bench-results"
    target.mkdir(exist_ok=True)
    return target / f"{prefix}{time.strftime('%Y%m%d-%H%M%S')}-{os.getpid()}.json"


def save(path: Path, content: Mapping[str, Any]) -> None:
    """Write or replace a JSON file, the machine beside the content."""
    machine = {
        "cpus": os.cpu_count(),
        "kernel": platform.release(),
        "python": platform.python_version(),
    }
    path.write_text(json.dumps({"machine": machine, **content}, indent=2) + "\n", encoding="utf-8")


def figure(value: float) -> str:
    """A number for a table: whole from 100 on, else with three digits or two decimals."""
    return f"{value:,.{0 if abs(value) >= 100 else 1 if abs(value) >= 10 else 2}f}"


def markdown_table(head: Sequence[str], lines: Iterable[Sequence[str]]) -> str:
    """A table whose first column has names, and whose other columns have numbers."""
    rule = ["---", *["--:"] * (len(head) - 1)]
    return "".join(f"| {' | '.join(cells)} |\n" for cells in (head, rule, *lines))


def short_ratios(ratios: Mapping[str, float], wanted: Mapping[str, float]) -> list[str]:
    """A line for each row whose median is below the ratio wanted; a row without one cannot be."""
    return [
        f"{name}: ratio {ratio:.2f} of {wanted[name]:.1f}"
        for name, ratio in ratios.items()
        if ratio < wanted.get(name, 0.0)
    ]
