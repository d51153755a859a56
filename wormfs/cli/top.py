"""`wormfs top`: what clients, shares, S3 keys and nodes do now.

Samples of counters are turned into rates, and those into text.
"""

import argparse
import json
import os
import select
import shutil
import sys
import termios
import time
import tty
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.output import table
from wormfs.cli.parsing import Subparsers, command, positive_int, whole_seconds
from wormfs.cli.terminal import paint_for
from wormfs.client.calls import Target, call_any_node
from wormfs.core.errors import UnavailableError
from wormfs.core.timings import BOUNDS_S, quantile_s
from wormfs.core.wording import counted, human_bytes, human_latency
from wormfs.rpc import methods
from wormfs.rpc.v1 import monitoring_pb2 as pb
from wormfs.rpc.v1.monitoring_pb2 import Activity

VIEWS = ("client", "share", "s3-key", "node")
_FIGURES = ["OPS/S", "MEAN", "P99", "FAIL/S"]
_BYTES = ["READ/S", "WRITE/S", "MOVED"]
_COMPARED_MIN_BYTES_S = 16 << 10
"""If programs read and write less, a client's renewals and reports would dominate its bytes moved."""


@dataclass(slots=True)
class Load:
    """Operations of one or more kinds, each second."""

    buckets: list[float] = field(default_factory=lambda: [0.0] * (len(BOUNDS_S) + 1))
    busy_s: float = 0.0
    failures: float = 0.0

    def add(self, buckets: Iterable[float], busy_s: float, failures: float) -> None:
        """Add more operations."""
        self.buckets = [ours + more for ours, more in zip(self.buckets, buckets, strict=True)]
        self.busy_s += busy_s
        self.failures += failures

    def plain(self) -> dict[str, float]:
        """For JSON."""
        count = sum(self.buckets)
        return {
            "operations_per_s": count,
            "mean_s": self.busy_s / count if count else 0.0,
            "p99_s": quantile_s(self.buckets, 0.99),
            "failures_per_s": self.failures,
        }

    def cells(self) -> list[str]:
        """For the columns _FIGURES."""
        count, mean_s, p99_s, failures = self.plain().values()
        times = [human_latency(mean_s), human_latency(p99_s)] if count else ["-", "-"]
        return [_rate(count), *times, _rate(failures)]


def _rate(value: float) -> str:
    return f"{value:.1f}" if 0 < value < 10 else f"{value:,.0f}"


@dataclass(slots=True)
class Rates:
    """What one process did between its last two samples. `sample`: the later one."""

    sample: Activity
    is_known: bool = False
    total: Load = field(default_factory=Load)
    operations: dict[str, Load] = field(default_factory=dict)
    read_bytes_s: float = 0.0
    written_bytes_s: float = 0.0
    to_cluster_bytes_s: float = 0.0
    from_cluster_bytes_s: float = 0.0
    compared_bytes_s: float = 0.0  # read and written by clients that count their bytes moved: not by 0.6.0
    cores: float = 0.0

    @property
    def problem(self) -> str:
        """Why there are no rates; empty if there are."""
        return self.sample.problem or ("" if self.is_known else "no rates yet")

    @property
    def moved_per_byte(self) -> float | None:
        """Bytes to and from the cluster for each byte that programs read or write; None if not known."""
        moved, used = self.to_cluster_bytes_s + self.from_cluster_bytes_s, self.compared_bytes_s
        return moved / used if used >= _COMPARED_MIN_BYTES_S else None

    def plain_sum(self) -> dict[str, object]:
        """For JSON: the figures that can be added up."""
        return {
            "name": self.sample.name,
            **self.total.plain(),
            "read_bytes_per_s": self.read_bytes_s,
            "written_bytes_per_s": self.written_bytes_s,
            "to_cluster_bytes_per_s": self.to_cluster_bytes_s,
            "from_cluster_bytes_per_s": self.from_cluster_bytes_s,
            "moved_per_byte": self.moved_per_byte,
        }

    def plain_client(self) -> dict[str, object]:
        """For JSON."""
        about = {name: getattr(self.sample, name) for name in ("kind", "identity", "share")}
        return {"id": self.sample.client_id, **about, **self.plain()}

    def plain(self) -> dict[str, object]:
        """For JSON."""
        return {
            **self.plain_sum(),
            "problem": self.problem,
            "master": self.sample.master,
            "cores": self.cores,
            "memory_bytes": self.sample.memory_bytes,
            "loop_lag_s": self.sample.loop_lag_s,
            "operations": {name: load.plain() for name, load in self.operations.items()},
        }


def next_rates(
    before: Sequence[Rates], samples: Iterable[Activity], *, background: bool = False
) -> list[Rates]:
    """The rates of each process, given its new sample. `background`: count heartbeats and the like, too."""
    known = {_key(each.sample): each for each in before}
    return [_rates(known.get(_key(sample)), sample, background) for sample in samples]


def _key(sample: Activity) -> tuple[str, int, str, str]:
    return sample.name, sample.client_id, sample.s3_key, sample.share


def summed(every: Iterable[Rates], name_of: Callable[[Activity], str]) -> list[Rates]:
    """The sums of all rates for which `name_of` gives the same name."""
    sums: dict[str, Rates] = {}
    for each in every:
        if not each.problem:
            name = name_of(each.sample)
            total = sums.setdefault(name, Rates(Activity(name=name), is_known=True))
            total.total.add(each.total.buckets, each.total.busy_s, each.total.failures)
            total.read_bytes_s += each.read_bytes_s
            total.written_bytes_s += each.written_bytes_s
            total.to_cluster_bytes_s += each.to_cluster_bytes_s
            total.from_cluster_bytes_s += each.from_cluster_bytes_s
            total.compared_bytes_s += each.compared_bytes_s
    return list(sums.values())


@dataclass(slots=True)
class ClusterRates:
    """All that `top` shows. `s3` has one entry for each node, key and bucket."""

    clients: Sequence[Rates] = ()
    nodes: Sequence[Rates] = ()
    s3: Sequence[Rates] = ()

    @property
    def mounts(self) -> list[Rates]:
        """The clients that are mounts."""
        return [each for each in self.clients if each.sample.kind in ("mount", "")]

    @property
    def shares(self) -> list[Rates]:
        """A client counts for the share that is its root, and an S3 request for its bucket."""
        return summed([*self.clients, *self.s3], lambda sample: sample.share)

    @property
    def s3_keys(self) -> list[Rates]:
        """Of all nodes together."""
        return summed(self.s3, lambda sample: sample.s3_key)

    def plain(self) -> dict[str, object]:
        """For JSON. The share and the key without a name stand for no share, and for anonymous requests."""
        return {
            "mounts": [each.plain() for each in self.mounts],
            "nodes": [each.plain() for each in self.nodes],
            "clients": [each.plain_client() for each in self.clients],
            "shares": [each.plain_sum() for each in self.shares],
            "s3_keys": [each.plain_sum() for each in self.s3_keys],
        }


def _rates(last: Rates | None, sample: Activity, background: bool) -> Rates:
    if last is None or sample.problem or last.sample.problem:
        return Rates(sample)
    before = last.sample
    span_s = sample.uptime_s - before.uptime_s
    if span_s <= 0:  # the same sample again, or a new process
        return last if span_s == 0 else Rates(sample)

    def per_s(now: float, then: float) -> float:
        return max(0, now - then) / span_s

    rates = Rates(sample, is_known=True, cores=per_s(sample.cpu_s, before.cpu_s))
    rates.read_bytes_s = per_s(sample.read_bytes, before.read_bytes)
    rates.written_bytes_s = per_s(sample.written_bytes, before.written_bytes)
    rates.to_cluster_bytes_s = per_s(sample.to_cluster_bytes, before.to_cluster_bytes)
    rates.from_cluster_bytes_s = per_s(sample.from_cluster_bytes, before.from_cluster_bytes)
    if sample.to_cluster_bytes or sample.from_cluster_bytes:
        rates.compared_bytes_s = rates.read_bytes_s + rates.written_bytes_s
    earlier = {each.operation: each for each in before.operations}
    for now in sample.operations:
        then = earlier.get(now.operation, type(now)(buckets=[0] * len(now.buckets)))
        if now.count > then.count and (background or not now.background):
            buckets = [*map(per_s, now.buckets, then.buckets)]
            for load in (rates.total, rates.operations.setdefault(now.operation, Load())):
                load.add(buckets, per_s(now.total_s, then.total_s), per_s(now.failures, then.failures))
    return rates


def tables(rates: ClusterRates, by: str = "", *, width: int = 0, height: int = 0) -> list[str]:
    """The tables of one of VIEWS, or all that have rows; the busiest first in each.

    Together they fit into the size, where it is not 0.
    """
    shares = rates.shares if by or any(each.sample.name for each in rates.shares) else []
    views = {
        "client": [
            _processes("CLIENT", rates.clients, width),
            _operations("OPERATION OF CLIENTS", rates.clients),
        ],
        "share": [_sums("SHARE", shares, "(no share)")],
        "s3-key": [_sums("S3 KEY", rates.s3_keys, "(anonymous)")],
        "node": [_processes("NODE", rates.nodes, width), _operations("REQUEST TO NODES", rates.nodes)],
    }
    parts = views[by] if by else [lines for view in views.values() for lines in view if len(lines) > 1]
    most = max(map(len, parts), default=0)
    while height and most > 2 and sum(min(len(lines), most) + 1 for lines in parts) > height:
        most -= 1
    cut = [
        each if len(each) <= most else [*each[: most - 1], f"and {len(each) - most + 1} more"]
        for each in parts
    ]
    return ["\n".join(lines) for lines in cut]


def _processes(title: str, every: Sequence[Rates], width: int) -> list[str]:
    header = [title, *_FIGURES, *_BYTES, "CPU", "LAG", "MEMORY"]
    hidden = {"MOVED"} if title == "NODE" else set()
    if 0 < width < 107:
        hidden |= {"LAG", "MEMORY"}
    space = max(12, width - (67 if width < 107 else 87)) if width else 1000
    rows = []
    for each in sorted(every, key=lambda each: -sum(each.total.buckets)):
        sample = each.sample
        name = f"{sample.name} (master)" if sample.master else sample.name
        if sample.client_id:
            name = f"{sample.client_id} {name}"
        if len(name) > space:  # the host is at the start, the mount point at the end
            name = f"{name[: space // 2 - 1]}..{name[1 - space // 2 :]}"
        used = [f"{each.cores:.0%}", human_latency(sample.loop_lag_s), human_bytes(sample.memory_bytes)]
        if sample.kind == "server":  # its process serves other clients, too
            used = ["-"] * 3
        elif sample.kind == "library":
            used[1] = "-"
        if not each.problem:
            cells = [name, *each.total.cells(), *_moved(each), *used]
            rows.append([cell for column, cell in zip(header, cells, strict=True) if column not in hidden])
    header = [column for column in header if column not in hidden]
    head, *lines = table(header, rows, right=frozenset(range(1, len(header)))).splitlines()
    return [head, *(f"{each.sample.name}: {each.problem}" for each in every if each.problem), *lines]


def _sums(title: str, every: Sequence[Rates], unnamed: str) -> list[str]:
    rows = [
        [each.sample.name or unnamed, *each.total.cells(), *_moved(each)]
        for each in sorted(every, key=lambda each: -sum(each.total.buckets))
    ]
    return table([title, *_FIGURES, *_BYTES], rows, right=frozenset(range(1, 8))).splitlines()


def _moved(rates: Rates) -> list[str]:
    ratio = rates.moved_per_byte
    moved = "-" if ratio is None else f"{ratio:.1f}x" if ratio < 100 else f"{ratio:.0f}x"
    return [human_bytes(round(rates.read_bytes_s)), human_bytes(round(rates.written_bytes_s)), moved]


def _operations(title: str, every: Sequence[Rates]) -> list[str]:
    loads: defaultdict[str, Load] = defaultdict(Load)
    for each in every:
        for name, load in each.operations.items():
            loads[name].add(load.buckets, load.busy_s, load.failures)
    busy_s = sum(load.busy_s for load in loads.values()) or 1
    ordered = sorted(loads.items(), key=lambda item: -item[1].busy_s)
    rows = [[name, *load.cells(), f"{load.busy_s / busy_s:.0%}"] for name, load in ordered]
    return table([title, *_FIGURES, "OF TIME"], rows, right=frozenset(range(1, 6))).splitlines()


# --- the command ----------------------------------------------------------------------------------


_ASK_S = 4.0
_FIRST_TRIES = 3
"""A mount that nobody watched reports every two seconds: its first rates may take so many samples."""
_ENTER, _LEAVE = "\x1b[?1049h\x1b[?25l", "\x1b[?25h\x1b[?1049l"  # the alternate screen, without a cursor


def add_parsers(subparsers: Subparsers) -> None:
    """Add `top`."""
    parser = command(
        subparsers,
        "top",
        _top,
        examples=[
            "wormfs top                        # q ends it",
            "wormfs top --count 1              # print once",
            "wormfs top --by s3-key",
            "wormfs top --json --count 60 | jq '.mounts[].operations_per_s'",
        ],
    )
    add_cluster_options(parser)
    parser.add_argument(
        "--by", choices=VIEWS, default="", help="show only these tables (all); not for --json"
    )
    parser.add_argument("--interval", type=whole_seconds(3600), default=1, metavar="TIME", help="(1s)")
    text = "print so many times, and end (on a terminal: a live screen; else 1)"
    parser.add_argument("--count", type=positive_int(10**9), metavar="N", help=text)
    parser.add_argument(
        "--all", action="store_true", help="count heartbeats and other background requests, too"
    )
    parser.add_argument("--json", action="store_true", help="for programs: one line each time")


class _View:
    """The newest rates of a cluster."""

    def __init__(self, target: Target, *, background: bool) -> None:
        self._target = replace(target, deadline_s=_ASK_S)
        self._background = background
        self.rates = ClusterRates()

    def refresh(self) -> None:
        began_s, addresses = time.monotonic(), self._target.addresses
        reply = call_any_node(self._target, methods.MONITORING_GET_ACTIVITY, pb.GetActivityRequest())
        if time.monotonic() - began_s > _ASK_S:  # the first node hangs: ask it last from now on
            self._target = replace(self._target, addresses=(*addresses[1:], addresses[0]))
        self.rates = ClusterRates(
            next_rates(self.rates.clients, reply.mounts),
            next_rates(self.rates.nodes, reply.nodes, background=self._background),
            next_rates(self.rates.s3, reply.s3),
        )

    def headline(self) -> str:
        nodes, mounts = self.rates.nodes, self.rates.mounts
        up = sum(not each.sample.problem for each in nodes)
        clients = counted(len(mounts), "mount")
        if others := len(self.rates.clients) - len(mounts):
            clients += f", {counted(others, 'other client')}"
        if not any(each.sample.master for each in nodes):
            clients = "NO MASTER: see `wormfs status`"
        return f"{time.strftime('%H:%M:%S')}  {up} of {counted(len(nodes), 'node')} up, {clients}"


def _top(arguments: argparse.Namespace) -> int:
    view = _View(target_of(arguments), background=arguments.all)
    view.refresh()
    is_terminal = sys.stdout.isatty() and os.isatty(0) and os.environ.get("TERM") != "dumb"
    if is_terminal and not arguments.count and not arguments.json:
        with suppress(KeyboardInterrupt), _screen():
            _show_live(view, arguments.interval, arguments.by)
        return 0
    for number in range(arguments.count or 1):
        for _ in range(1 if number else _FIRST_TRIES):
            time.sleep(arguments.interval)
            view.refresh()
            if all(each.is_known or each.sample.problem for each in (*view.rates.clients, *view.rates.s3)):
                break
        if arguments.json:
            print(json.dumps({"time_ns": time.time_ns(), **view.rates.plain()}), flush=True)
        else:
            print(view.headline(), *tables(view.rates, arguments.by), sep="\n\n", end="\n\n", flush=True)
    return 0


@contextmanager
def _screen() -> Iterator[None]:
    before = termios.tcgetattr(0)
    try:
        tty.setcbreak(0)
        print(_ENTER, end="")
        yield
    finally:
        termios.tcsetattr(0, termios.TCSAFLUSH, before)
        print(_LEAVE, end="", flush=True)


def _show_live(view: _View, interval_s: float, by: str) -> None:
    paint, problem = paint_for(sys.stdout), ""
    while True:
        width, height = shutil.get_terminal_size()
        width -= 1  # a character in the last column would be erased with the rest of its line
        lines = [paint(problem[:width], "red") if problem else f"{view.headline()}; q ends"[:width]]
        for text in () if problem else tables(view.rates, by, width=width, height=height - 1):
            head, *rows = (line[:width] for line in text.splitlines())
            lines += ["", paint(head, "bold"), *rows]
        print("\x1b[H" + "\x1b[K\n".join(lines[:height]) + "\x1b[J", end="", flush=True)
        if select.select([0], [], [], interval_s)[0] and os.read(0, 64)[-1:] in (b"q", b"Q", b""):
            return
        try:
            view.refresh()
            problem = ""
        except UnavailableError as error:
            problem = f"no node answers: {error.message}"
