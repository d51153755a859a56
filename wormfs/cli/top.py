"""`wormfs top`: what clients, shares, S3 keys and nodes do now. top_rates.py makes the figures."""

import argparse
import json
import os
import select
import shutil
import sys
import termios
import time
import tty
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.parsing import Subparsers, command, positive_int, whole_seconds
from wormfs.cli.terminal import paint_for
from wormfs.cli.top_rates import VIEWS, ClusterRates, next_rates, tables
from wormfs.client.calls import Target, call_any_node
from wormfs.core.errors import UnavailableError
from wormfs.core.wording import counted
from wormfs.rpc import methods
from wormfs.rpc.v1 import monitoring_pb2 as pb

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
