"""`wormfs du`: the totals of directories, and what they take on the disks (docs/use/quotas.md)."""

import argparse
import os
import stat
import time
from contextlib import suppress
from dataclasses import replace
from typing import Any

from wormfs.cli.connection import add_cluster_options
from wormfs.cli.output import print_json, printable, table, time_text
from wormfs.cli.parsing import Subparsers, command, positive_int
from wormfs.cli.paths import places_of
from wormfs.cli.usage import COUNT_S
from wormfs.client.calls import Target, call_master
from wormfs.core.errors import AccessDeniedError, NotSupportedError, NoXattrError, StaleError, WormError
from wormfs.core.model.records import Amount
from wormfs.core.model.totals import XATTR_ALL, Totals, parse_figures, xattr_value
from wormfs.core.times import pack_time
from wormfs.core.walk import Visit, walk
from wormfs.core.wording import human_bytes
from wormfs.fs.namespace import is_directory
from wormfs.fs.tree import Tree, open_tree
from wormfs.fs.trees.cluster import ClusterDirectory
from wormfs.rpc.methods import SPACE_GET_USAGE
from wormfs.rpc.v1.space_pb2 import GetUsageRequest, UsageReply

DEPTH_MAX = 100
PATIENCE_S = 5.0
"""The space on the disks must be counted, unlike the totals. Without --disks that may take so long."""
_LISTED_MAX = 10_000
Line = dict[str, Any]


def add_parsers(subparsers: Subparsers) -> None:
    """Add `du`."""
    examples = ["wormfs du /photos", "wormfs du -d 1 -S /home    # who has the most?", "wormfs du --json /"]
    du = command(subparsers, "du", _du, examples=examples, own_h=True)
    du.add_argument("path", nargs="*", metavar="PATH", help="directories or files (/)")
    du.add_argument(
        "-d", dest="depth", type=positive_int(DEPTH_MAX), default=0, help="also directories so far below"
    )
    du.add_argument("-b", dest="exact", action="store_true", help="sizes in bytes")
    du.add_argument("-S", dest="by_size", action="store_true", help="largest first")
    du.add_argument("--disks", action="store_true", help="count ON DISKS however long that takes")
    du.add_argument("-s", "-h", action="store_true", help="as it is anyway: one line, sizes such as 1.5 GiB")
    du.add_argument("--json", action="store_true", help="for programs; the fields are in docs/use/quotas.md")
    add_cluster_options(du)


def _du(arguments: argparse.Namespace) -> int:
    target, paths = places_of(arguments, arguments.path or ["/"])
    with open_tree(target) as tree:
        lines = [line for path in paths for line in _lines_of(tree, path, arguments.depth)]
    try:
        _add_disk_bytes(target, lines, set(paths), COUNT_S if arguments.disks else PATIENCE_S)
    except WormError:  # the caller is no operator, or the tree is large
        if arguments.disks:
            raise
    if arguments.by_size:
        lines.sort(key=lambda line: -line["bytes"])
    if arguments.json:
        print_json(lines)
        return 0
    size = str if arguments.exact else human_bytes
    rows = [
        [
            size(line["bytes"]),
            size(line["stored_bytes"]),
            size(line["disk_bytes"]) if "disk_bytes" in line else "-",
            str(line["files"]),
            str(line["directories"]),
            time_text(pack_time(line["changed_ns"])),
            printable(os.fsencode(line["path"])),
        ]
        for line in lines
    ]
    header = ["SIZE", "STORED", "ON DISKS", "FILES", "DIRECTORIES", "CHANGED", "PATH"]
    print(table(header, rows, right=frozenset(range(5))))
    return 0


def _add_disk_bytes(target: Target, lines: list[Line], tops: set[str], limit_s: float) -> None:
    """One count of a directory tells about all its subdirectories."""
    until_s, counts = time.monotonic() + limit_s, dict[bytes, UsageReply]()

    def count(path: bytes) -> UsageReply:
        if path not in counts:
            patient = replace(target, deadline_s=max(0.001, until_s - time.monotonic()))
            counts[path] = call_master(
                patient, SPACE_GET_USAGE, GetUsageRequest(path=path, limit=_LISTED_MAX)
            )
        return counts[path]

    known: dict[bytes, int] = {}
    for line in lines:
        path = os.fsencode(line["path"])
        if line["path"] not in tops and path not in known:
            parent = os.path.dirname(path)
            known |= {
                os.path.join(parent, os.path.basename(each.path)): each.disk_bytes
                for each in count(parent).directories
            }
        line["disk_bytes"] = known[path] if path in known else count(path).total.disk_bytes


def _lines_of(tree: Tree, path: str, depth: int) -> list[Line]:
    has = tree.resolve(path)
    if not is_directory(has):
        totals = Totals(has.size_bytes, has.allocated_bytes, 1, 0, has.ctime_ns)
        return [{"path": path, **parse_figures(xattr_value(XATTR_ALL, totals, Amount()) or b"")}]
    lines: list[Line] = []
    walk(_add_lines(tree, ClusterDirectory(None, os.fsencode(path), tree, has.inode), depth, lines))
    return lines


def _add_lines(tree: Tree, directory: ClusterDirectory, depth: int, lines: list[Line]) -> Visit:
    try:
        value = directory.call(b"", lambda: tree.run(tree.backend.getxattr, directory.inode, XATTR_ALL))
    except NoXattrError as error:
        raise NotSupportedError(
            f"{directory.shown()} has no totals: it is in a snapshot, or the master runs an older program"
        ) from error
    lines.append({"path": os.fsdecode(directory.path()), **parse_figures(value)})
    for entry in directory.entries() if depth else ():
        if stat.S_ISDIR(entry.mode):
            with suppress(StaleError, AccessDeniedError):  # the line above has its totals, if it still exists
                yield _add_lines(tree, directory.below(entry.name, entry.inode), depth - 1, lines)
