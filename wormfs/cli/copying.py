"""`wormfs cp`: copies within the cluster. They share the data of the originals, so they take no time."""

import argparse
import posixpath
import stat

from wormfs.cli.connection import add_cluster_options
from wormfs.cli.parsing import Subparsers, command
from wormfs.cli.paths import places_of
from wormfs.cli.progress import CopyObserver, Progress
from wormfs.core.errors import InvalidError, NotFoundError
from wormfs.fs.gateway import open_gateway
from wormfs.fs.tree import Place, Tree, check_target, clean_path, is_directory
from wormfs.fs.trees.cluster import ClusterDirectory, entry_of
from wormfs.fs.trees.copying import TreeCopier
from wormfs.fs.trees.targets import place_of_copy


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
    with open_gateway(cluster) as gateway, Progress("cp", total=0) as progress:
        copier = Copier(Tree(gateway), progress, recursive=arguments.recursive)
        check_target(copier.tree.place(target), arguments.target, len(sources))
        for source in sources:
            name = posixpath.basename(clean_path(source))
            copier.copy(source, place_of_copy(copier.tree, target, name, recursive=arguments.recursive))
        copier.tree.sync()
    return 0


class Copier:
    """Copies within a cluster as `cp` does, with the caller's permissions."""

    def __init__(self, tree: Tree, progress: Progress, *, recursive: bool) -> None:
        self.tree = tree
        self._recursive = recursive
        self._copier = TreeCopier(CopyObserver(progress), recursive=recursive)

    def copy(self, source: str, to: Place) -> None:
        """Copy one argument to exactly this place; a symlink as the source is followed."""
        place = self.tree.place(source)
        found = place.attributes
        if found is None:
            raise NotFoundError(f"{source}: no such file or directory")
        if to.attributes is not None and to.attributes.inode == found.inode:
            raise InvalidError(f"{source}: cannot be copied over itself")
        if not is_directory(found) and not stat.S_ISREG(found.mode):
            raise InvalidError(f"{source}: no regular file")
        if is_directory(found) and self._recursive and to.path.startswith(place.path.rstrip(b"/") + b"/"):
            raise InvalidError(f"{source}: cannot be copied into itself")
        holder, target = (ClusterDirectory.above(self.tree, each) for each in (place, to))
        self._copier.copy(holder, entry_of(place.name, found), target, to.name)
