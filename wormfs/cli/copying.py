"""`wormfs cp`: copies within the cluster. They share the data of the originals, so they take no time."""

import argparse
import posixpath

from wormfs.cli.connection import add_cluster_options
from wormfs.cli.parsing import Subparsers, command
from wormfs.cli.paths import places_of
from wormfs.cli.progress import CopyObserver, Progress
from wormfs.fs.tree import check_target, clean_path, open_tree
from wormfs.fs.trees.copying import TreeCopier
from wormfs.fs.trees.targets import place_of_copy
from wormfs.fs.trees.transfers import copy_to


def add_parsers(subparsers: Subparsers) -> None:
    """Add `cp`."""
    parser = command(
        subparsers,
        "cp",
        _cp,
        examples=["wormfs cp /disk.img /disk.old.img", "wormfs cp -r /photos /projects /archive"],
    )
    parser.add_argument("source", nargs="+", metavar="PATH")
    parser.add_argument("target", metavar="TARGET", help="a path, or a directory to copy into")
    parser.add_argument(
        "-r",
        "--recursive",
        action="store_true",
        help="whole directories, with modes and times; as root with owners",
    )
    add_cluster_options(parser)


def _cp(arguments: argparse.Namespace) -> int:
    cluster, (*sources, target) = places_of(arguments, [*arguments.source, arguments.target])
    with open_tree(cluster, fails_over=True) as tree, Progress("cp", total=0) as progress:
        copier = TreeCopier(CopyObserver(progress), recursive=arguments.recursive)
        check_target(tree.locate(target), arguments.target, len(sources))
        for source in sources:
            name = posixpath.basename(clean_path(source))
            copy_to(copier, tree, source, place_of_copy(tree, target, name, recursive=arguments.recursive))
        tree.sync()
    return 0
