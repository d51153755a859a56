"""Figures of one point of an axis, and how they are taken."""

import os
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TypeAlias

Figures: TypeAlias = dict[str, float]
"""By "name, unit"."""
MIB = 1 << 20


def time_each[T](action: Callable[[T], object], items: Iterable[T]) -> list[float]:
    """Call `action` with each item; the seconds of each call."""
    times_s = []
    for item in items:
        began_s = time.perf_counter()
        action(item)
        times_s.append(time.perf_counter() - began_s)
    return times_s


def latencies(name: str, times_s: Sequence[float], unit: str = "ms") -> Figures:
    """The median and the 99th percentile, in milliseconds."""
    ordered = sorted(times_s)
    return {f"{name} p{rank}, {unit}": 1e3 * ordered[len(ordered) * rank // 100] for rank in (50, 99)}


def processor_s(*pids: int) -> float:
    """Processor time of these processes since their start, of all their threads."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)  # Linux's clock_getcpuclockid(3)


def moved_mib(pid: int) -> tuple[float, float]:
    """What a process has read and written since its start, through the page cache or not."""
    counts = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text("ascii").splitlines())
    return int(counts["rchar"]) / MIB, int(counts["wchar"]) / MIB


@contextmanager
def moved(figures: Figures, name: str) -> Iterator[None]:
    """Note what this process reads and writes."""
    before = moved_mib(os.getpid())
    yield
    for what, then, now in zip(("read", "written"), before, moved_mib(os.getpid()), strict=True):
        figures[f"{name}: {what}, MiB"] = now - then


@contextmanager
def timed(figures: Figures, name: str) -> Iterator[None]:
    """Note wall time and processor time of work that this process does."""
    began_s, used_s = time.perf_counter(), time.process_time()
    yield
    figures[f"{name}, s"] = time.perf_counter() - began_s
    figures[f"{name}, CPU s"] = time.process_time() - used_s
