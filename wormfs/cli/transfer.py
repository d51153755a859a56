"""`wormfs put` and `wormfs get`: file contents in and out without a mount."""

import argparse
import os
import posixpath
import stat
import sys
from contextlib import closing
from pathlib import Path

from wormfs.cli.connection import add_cluster_options
from wormfs.cli.parsing import Subparsers, command
from wormfs.cli.paths import places_of
from wormfs.cli.progress import CopyObserver, Progress
from wormfs.core.errors import InvalidError, NotDirectoryError, NotFoundError
from wormfs.fs.gateway import open_gateway
from wormfs.fs.tree import Tree, check_target, clean_path, is_directory
from wormfs.fs.trees.cluster import ClusterDirectory, entry_of
from wormfs.fs.trees.copying import TreeCopier
from wormfs.fs.trees.directory import Content, Entry
from wormfs.fs.trees.local import LocalDirectory, read_to_end, write_pieces
from wormfs.fs.trees.targets import place_of_copy


def add_parsers(subparsers: Subparsers) -> None:
    """Add `put` and `get`."""
    put = command(
        subparsers,
        "put",
        _put,
        examples=[
            "wormfs put a.txt /docs/a.txt",
            "wormfs put -r photos /",
            "tar c . | wormfs put - /backup.tar",
        ],
    )
    put.add_argument("source", nargs="+", metavar="LOCAL", help="local files; - is standard input")
    put.add_argument("target", metavar="PATH", help="a path in the cluster, or a directory there")
    put.add_argument(
        "-r",
        "--recursive",
        action="store_true",
        help="whole directories, with modes and times; as root with owners",
    )
    add_cluster_options(put)
    get = command(
        subparsers,
        "get",
        _get,
        examples=["wormfs get /docs/a.txt .", "wormfs get -r /photos .", "wormfs get /backup.tar - | tar t"],
    )
    get.add_argument("source", nargs="+", metavar="PATH", help="paths in the cluster")
    get.add_argument("target", metavar="LOCAL", help="a local path or directory; - is standard output")
    get.add_argument(
        "-r",
        "--recursive",
        action="store_true",
        help="whole directories, with modes and times; as root with owners",
    )
    add_cluster_options(get)


def _put(arguments: argparse.Namespace) -> int:
    cluster, (target,) = places_of(arguments, [arguments.target])
    with open_gateway(cluster) as gateway, Progress("put", total=0) as progress:
        tree, observer = Tree(gateway), CopyObserver(progress)
        copier = TreeCopier(observer, recursive=arguments.recursive)
        into = tree.place(target)
        check_target(into, arguments.target, len(arguments.source))
        for source in arguments.source:
            if source == "-" and into.attributes is not None and is_directory(into.attributes):
                raise InvalidError("standard input needs a file's name as its target")
            name = os.fsencode(os.path.basename(os.path.abspath(source)))
            place = place_of_copy(tree, target, name, recursive=arguments.recursive)
            holder = ClusterDirectory.above(tree, place)
            if source == "-":
                copier.write(_standard_input(observer), 0o666 & ~_umask(), holder, place.name)
            else:
                copier.copy(*_local_source(source), holder, place.name)
        tree.sync()
    return 0


def _standard_input(observer: CopyObserver) -> Content:
    if sys.stdin is None:
        raise InvalidError("standard input is closed: there is nothing to put")
    # Unbuffered: a buffer's lock, held by a thread that still reads, would abort our exit.
    return Content(None, read_to_end(sys.stdin.fileno()), observer.advance)


def _local_source(source: str) -> tuple[LocalDirectory, Entry]:
    holder = LocalDirectory.of_arguments()
    entry = holder.lookup(os.fsencode(source))
    if entry is None:
        raise NotFoundError(f"{source}: No such file or directory")
    if stat.S_IFMT(entry.mode) not in (stat.S_IFDIR, stat.S_IFREG, stat.S_IFIFO):
        raise InvalidError(f"{source}: no regular file")
    return holder, entry


def _umask() -> int:
    mask = os.umask(0)
    os.umask(mask)
    return mask


def _get(arguments: argparse.Namespace) -> int:
    to_stdout = arguments.target == "-"
    target = Path(arguments.target)
    if len(arguments.source) > 1 and not to_stdout and not target.is_dir():
        raise NotDirectoryError(f"{target}: must be a directory to take several files")
    cluster, sources = places_of(arguments, arguments.source)
    with open_gateway(cluster) as gateway, Progress("get", total=0) as progress:
        tree, observer = Tree(gateway), CopyObserver(progress)
        for source in sources:
            holder, entry = _cluster_source(tree, source)
            if to_stdout:
                if entry.is_directory:
                    raise InvalidError(f"{source}: no regular file: it cannot go to standard output")
                _stream(holder, entry, sys.stdout.fileno(), observer)
            elif not entry.is_directory and target.exists() and not (target.is_file() or target.is_dir()):
                with target.open("wb", buffering=0) as stream:  # such as /dev/null or a pipe
                    _stream(holder, entry, stream.fileno(), observer)
            else:
                # The name that the user gave: that of a symlink's target would be somebody else's choice.
                inside = posixpath.basename(clean_path(source)) or b"."
                above, name = (
                    (target, inside) if target.is_dir() else (target.parent, os.fsencode(target.name))
                )
                with LocalDirectory.at(os.fsencode(above)) as into:
                    TreeCopier(observer, recursive=arguments.recursive).copy(holder, entry, into, name)
    return 0


def _cluster_source(tree: Tree, source: str) -> tuple[ClusterDirectory, Entry]:
    place = tree.place(source)
    if place.attributes is None:
        raise NotFoundError(f"{source}: no such file or directory")
    if stat.S_IFMT(place.attributes.mode) not in (stat.S_IFDIR, stat.S_IFREG):
        raise InvalidError(f"{source}: no regular file")
    return ClusterDirectory.above(tree, place), entry_of(place.name, place.attributes)


def _stream(holder: ClusterDirectory, entry: Entry, descriptor: int, observer: CopyObserver) -> None:
    observer.begin_file(entry.name, entry.size_bytes)
    with closing(holder.pieces(entry, holes=False)) as pieces:
        write_pieces(descriptor, pieces, observer.advance)
