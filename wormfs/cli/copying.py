"""`wormfs cp`: copies within the cluster. They share the data of the originals, so they take no time."""

import argparse
import os
import stat
import sys

from wormfs.cli.connection import add_cluster_options
from wormfs.cli.gateway import open_gateway
from wormfs.cli.parsing import Subparsers, command
from wormfs.cli.paths import places_of
from wormfs.cli.progress import Progress
from wormfs.cli.tree import Place, Tree, check_target, is_directory
from wormfs.core.errors import (
    InvalidError,
    IsADirectoryWormError,
    NotDirectoryError,
    NotFoundError,
)
from wormfs.core.times import unpack_time
from wormfs.rpc.v1 import types_pb2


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
        into = copier.tree.place(target)
        check_target(into, arguments.target, len(sources))
        for source in sources:
            copier.copy(source, into)
        copier.tree.sync()
    return 0


class Copier:
    """Copies as `cp` does, with the caller's permissions."""

    def __init__(self, tree: Tree, progress: Progress, *, recursive: bool) -> None:
        self.tree = tree
        self.progress = progress
        self.recursive = recursive

    def copy(self, source: str, into: Place) -> None:
        """Copy one argument; a symlink is followed."""
        place = self.tree.place(source)
        found = place.attributes
        if found is None:
            raise NotFoundError(f"{source}: no such file or directory")
        parent, name = into.inside(place.name)
        there = self.tree.lookup(parent, name)
        if there is not None and there.inode == found.inode:
            raise InvalidError(f"{source}: cannot be copied over itself")
        if is_directory(found):
            if not self.recursive:
                raise IsADirectoryWormError(f"{source} is a directory; copy it with -r")
            if (into.path + b"/").startswith(place.path.rstrip(b"/") + b"/"):
                raise InvalidError(f"{source}: cannot be copied into itself")
            self._copy_directory(found, parent, name)
        elif stat.S_ISREG(found.mode):
            self._copy_file(found, parent, name)
        else:
            raise InvalidError(f"{source}: no regular file")

    def _copy_directory(self, source: types_pb2.Attributes, parent: int, name: bytes) -> None:
        """Everything below a directory; what is there already is merged with, as cp -r does."""
        made = self.tree.lookup(parent, name)
        if made is None:
            made = self.tree.make_directory(parent, name, stat.S_IMODE(source.mode))
        elif not is_directory(made):
            raise NotDirectoryError(f"{os.fsdecode(name)}: is there already and no directory")
        for entry in self.tree.entries(source.inode):
            if stat.S_ISDIR(entry.mode):
                self._copy_directory(entry.attributes, made.inode, entry.name)
            elif stat.S_ISREG(entry.mode):
                self._copy_file(entry.attributes, made.inode, entry.name)
            elif stat.S_ISLNK(entry.mode):
                self._copy_symlink(entry.attributes, made.inode, entry.name)
            else:
                left_out = os.fsdecode(entry.name)
                print(f"wormfs: {left_out}: left out: no file, directory or symlink", file=sys.stderr)
        self._keep_attributes(made.inode, source)

    def _copy_symlink(self, source: types_pb2.Attributes, parent: int, name: bytes) -> None:
        made = self.tree.put_symlink(parent, name, self.tree.read_link(source.inode))
        self._keep_attributes(made.inode, source)

    def _copy_file(self, source: types_pb2.Attributes, parent: int, name: bytes) -> None:
        self.progress.describe(os.fsdecode(name))
        self.progress.grow(source.size_bytes)
        with self.tree.beside(parent, name, stat.S_IMODE(source.mode) & 0o777) as (temporary, mode):
            made = self.tree.copy_file(source, parent, temporary, mode, self.progress.advance)
            self._keep_attributes(made.inode, source)

    def _keep_attributes(self, inode: int, source: types_pb2.Attributes) -> None:
        """With -r: modes and times of the source, owners too when we are root."""
        if self.recursive:
            self.tree.set_attributes(
                inode,
                mode=None if stat.S_ISLNK(source.mode) else stat.S_IMODE(source.mode),
                owner=(source.uid, source.gid) if os.getuid() == 0 else None,
                mtime_ns=unpack_time(source.mtime_ns),
            )
