"""`wormfs watch`: prints the changes below a directory as they happen."""

import argparse
import json
import os
import sys
from dataclasses import asdict

from wormfs.cli.connection import add_cluster_options
from wormfs.cli.output import printable, time_text
from wormfs.cli.parsing import Subparsers, command
from wormfs.cli.paths import places_of
from wormfs.fs.tree import absolute_path, open_tree
from wormfs.fs.watching import Change, Watcher


def add_parsers(subparsers: Subparsers) -> None:
    """Add `watch`."""
    parser = command(
        subparsers,
        "watch",
        _watch,
        examples=[
            "wormfs watch /incoming",
            "wormfs watch /incoming --json | jq -r .path",
            "wormfs watch /incoming --since 0-81243 --no-follow",
        ],
    )
    parser.add_argument("path", metavar="PATH", help="a directory; changes at any depth below it count")
    parser.add_argument(
        "--since", metavar="CURSOR", help="go on after the change with this cursor (else: now)"
    )
    parser.add_argument("--no-follow", action="store_true", help="exit when all changes so far are printed")
    parser.add_argument("--json", action="store_true", help="one object on each line")
    add_cluster_options(parser)


def _watch(arguments: argparse.Namespace) -> int:
    target, (path,) = places_of(arguments, [arguments.path])
    with open_tree(target) as tree:
        watcher = Watcher(tree.namespace, absolute_path(path), arguments.since)
        while not (arguments.no_follow and watcher.is_current):
            is_first = not watcher.cursor
            for change in tree.run(watcher.next_page):
                print(json.dumps(asdict(change)) if arguments.json else _line(change))
            sys.stdout.flush()
            if is_first:
                print(f"watching {printable(os.fsencode(path))} since {watcher.cursor}", file=sys.stderr)
    return 0


def _line(change: Change) -> str:
    paths = [printable(os.fsencode(each)) for each in (change.old_path, change.path) if each is not None]
    return f"{time_text(change.time_ns)}  {change.cursor}  {change.kind:10}  {' -> '.join(paths)}"
