"""`wormfs undelete`: brings back a path from the newest snapshot that has it."""

import argparse
import os
import posixpath
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from wormfs.cli.clone import follow_copy
from wormfs.cli.connection import add_cluster_options
from wormfs.cli.gateway import open_gateway
from wormfs.cli.output import printable, table, time_text
from wormfs.cli.parsing import Subparsers, command
from wormfs.cli.paths import places_of
from wormfs.cli.progress import CopyObserver, Progress
from wormfs.core.errors import ExistsError, NotDirectoryError, NotFoundError, RefusedError
from wormfs.core.model.snapshot_inodes import LIST_NAME, is_snapshot_list
from wormfs.fs.namespace import is_directory
from wormfs.fs.tree import Tree, clean_path, open_tree
from wormfs.fs.trees.cluster import ClusterDirectory
from wormfs.fs.trees.copying import TreeCopier
from wormfs.fs.trees.transfers import copy_to
from wormfs.rpc import methods
from wormfs.rpc.v1 import snapshots_pb2, types_pb2


class Copy(NamedTuple):
    """A path as one snapshot has it."""

    taken_ns: int
    snapshot: bytes
    path: bytes  # through a `.snapshots`
    attributes: types_pb2.Attributes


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
    path, target = map(clean_path, given)
    with open_tree(cluster) as tree:
        copies = sorted(
            {each.snapshot: each for each in _copies(tree, path)}.values(), key=lambda c: -c.taken_ns
        )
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


def _copies(tree: Tree, path: bytes) -> Iterator[Copy]:
    """Look in the `.snapshots` of each directory above the path: any of them may be renamed or made anew."""
    names = path.split(b"/")[1:]
    above, directory = b"/", tree.resolve(b"/")
    for depth, name in enumerate(names):
        listing = tree.lookup(directory.inode, LIST_NAME)
        is_real = listing is not None and is_snapshot_list(listing.inode)
        snapshots = (
            ClusterDirectory(None, above, tree, listing.inode).listing() if listing and is_real else ()
        )
        for snapshot, top in snapshots:
            found = _below(tree, top, names[depth:])
            if found is not None:
                whole = posixpath.join(above, LIST_NAME, snapshot, *names[depth:])
                yield Copy(top.birth_ns, snapshot, whole, found)
        below = _below(tree, directory, [name])
        if below is None or not is_directory(below):
            return
        above, directory = posixpath.join(above, name), below


def _below(tree: Tree, top: types_pb2.Attributes, names: list[bytes]) -> types_pb2.Attributes | None:
    found: types_pb2.Attributes | None = top
    try:
        for name in names:
            found = None if found is None else tree.lookup(found.inode, name)
    except NotDirectoryError:
        return None
    return found


def _row(copy: Copy) -> list[str]:
    size = "-" if is_directory(copy.attributes) else str(copy.attributes.size_bytes)
    return [printable(copy.snapshot), time_text(copy.taken_ns), size, time_text(copy.attributes.mtime_ns)]
