"""`wormfs undelete`: brings back a path from the newest snapshot that has it."""

import argparse
import os
import posixpath
from contextlib import suppress

from wormfs.cli.clone import follow_copy
from wormfs.cli.connection import add_cluster_options
from wormfs.cli.output import printable, table, time_text
from wormfs.cli.parsing import Subparsers, command
from wormfs.cli.paths import places_of
from wormfs.cli.progress import CopyObserver, Progress
from wormfs.client.gateway import open_gateway
from wormfs.core.errors import ExistsError, NotFoundError, RefusedError
from wormfs.fs.namespace import is_directory
from wormfs.fs.tree import absolute_path, open_tree
from wormfs.fs.trees.copying import TreeCopier
from wormfs.fs.trees.transfers import copy_to
from wormfs.fs.versions import SnapshotVersion, versions_of
from wormfs.rpc import methods
from wormfs.rpc.v1 import snapshots_pb2


def add_parsers(subparsers: Subparsers) -> None:
    """Add `undelete`."""
    parser = command(
        subparsers,
        "undelete",
        _undelete,
        examples=[
            "wormfs undelete /mnt/wormfs/photos/beach.jpg",
            "wormfs undelete /photos/2026 --to /photos/2026-again",
            "wormfs undelete notes.txt --list",
        ],
    )
    parser.add_argument("path", metavar="PATH", help="from the cluster's root or below a mount")
    parser.add_argument("--to", metavar="PATH", help="bring it back under another name")
    parser.add_argument("--list", action="store_true", help="only show the snapshots that have the path")
    add_cluster_options(parser)


def _undelete(arguments: argparse.Namespace) -> int:
    cluster, given = places_of(arguments, [arguments.path, arguments.to or arguments.path])
    path, target = map(absolute_path, given)
    with open_tree(cluster) as tree:
        copies = tree.run(versions_of, tree.namespace, path)
        if not copies:
            raise NotFoundError(f"{printable(path)}: no snapshot has it; `wormfs snapshot list` shows all")
        if arguments.list:
            print(
                table(
                    ["SNAPSHOT", "TAKEN", "BYTES", "MODIFIED"], list(map(_row, copies)), right=frozenset({2})
                )
            )
            return 0
        newest = copies[0]
        try:
            place = tree.locate(target, follow=False)
        except NotFoundError:
            above = printable(posixpath.dirname(target))
            raise NotFoundError(
                f"{above} is gone, too: undelete that directory, or choose a place with --to"
            ) from None
        if place.attributes is not None:
            raise ExistsError(f"{printable(target)} exists: --to brings the old one back under another name")
        print(
            f"{printable(target)}: from {printable(newest.snapshot)}, {time_text(newest.taken_ns)}",
            flush=True,
        )
        request = snapshots_pb2.CloneRequest(source=newest.path, target=place.path)
        with suppress(RefusedError), open_gateway(cluster) as gateway:
            return follow_copy(gateway, methods.SNAPSHOTS_CLONE, request, "brought back", as_json=False)
        with Progress("copying", total=0) as progress:  # who may not clone copies with the own permissions
            copy_to(TreeCopier(CopyObserver(progress), recursive=True), tree, os.fsdecode(newest.path), place)
        tree.sync()
    return 0


def _row(copy: SnapshotVersion) -> list[str]:
    size = "-" if is_directory(copy.attributes) else str(copy.attributes.size_bytes)
    return [printable(copy.snapshot), time_text(copy.taken_ns), size, time_text(copy.attributes.mtime_ns)]
