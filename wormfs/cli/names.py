"""`wormfs stat|rm|mkdir|mv`: work on names and attributes without a mount."""

import argparse
import os
import stat
from typing import Any

from wormfs.cli.connection import add_cluster_options
from wormfs.cli.output import print_json, time_text
from wormfs.cli.parsing import Subparsers, command
from wormfs.cli.paths import places_of
from wormfs.core.errors import (
    AccessDeniedError,
    ExistsError,
    InvalidError,
    IsADirectoryWormError,
    NotDirectoryError,
    NotEmptyError,
    NotFoundError,
    WormError,
)
from wormfs.core.escaping import escaped
from wormfs.core.limits import ROOT_INODE
from wormfs.fs.gateway import open_gateway
from wormfs.fs.tree import Place, Tree, clean_path, is_directory
from wormfs.fs.trees.cluster import ClusterDirectory, entry_of
from wormfs.fs.trees.removing import remove_tree
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import types_pb2


def add_parsers(subparsers: Subparsers) -> None:
    """Add `stat`, `rm`, `mkdir`, `mv`."""
    show = command(subparsers, "stat", _stat, examples=["wormfs stat --json /photos/a.jpg"])
    show.add_argument("path", nargs="+", metavar="PATH")
    show.add_argument("--json", action="store_true", help="for programs; the fields are in docs/api.md")
    rm = command(subparsers, "rm", _rm, examples=["wormfs rm /a.txt", "wormfs rm -r /photos"])
    rm.add_argument("path", nargs="+", metavar="PATH")
    rm.add_argument("-r", "--recursive", action="store_true", help="directories and all below")
    rm.add_argument("-f", "--force", action="store_true", help="do not mind what is not there")
    mkdir = command(subparsers, "mkdir", _mkdir, examples=["wormfs mkdir -p /a/b/c"])
    mkdir.add_argument("path", nargs="+", metavar="PATH")
    mkdir.add_argument("-p", "--parents", action="store_true", help="with those above, and none is too many")
    mkdir.add_argument("-m", "--mode", type=_mode, default=0o755, metavar="MODE", help="octal (755)")
    mv = command(subparsers, "mv", _mv, examples=["wormfs mv /a.txt /b.txt", "wormfs mv /a /b /dir"])
    mv.add_argument("source", nargs="+", metavar="PATH")
    mv.add_argument("target", metavar="TARGET", help="a path, or a directory to move into")
    mv.add_argument("-n", "--no-replace", action="store_true", help="fail when the target is there")
    for parser in (show, rm, mkdir, mv):
        add_cluster_options(parser)


def _mode(text: str) -> int:
    try:
        mode = int(text, 8)
    except ValueError:
        mode = -1
    if not 0 <= mode <= 0o7777:
        raise argparse.ArgumentTypeError(f"expected an octal mode such as 755, not {text!r}")
    return mode


def _stat(arguments: argparse.Namespace) -> int:
    found: list[dict[str, Any]] = []
    target, paths = places_of(arguments, arguments.path)
    with open_gateway(target) as gateway:
        tree = Tree(gateway)
        for path in paths:
            attributes = tree.resolve(path, follow=False)
            if arguments.json:
                found.append({"path": path} | to_plain(attributes))
            else:
                print(_stat_text(path, attributes))
    if arguments.json:
        print_json(found[0] if len(found) == 1 else found)
    return 0


def _stat_text(path: str, has: types_pb2.Attributes) -> str:
    return "\n".join(
        [
            f"path      {escaped(path)}",
            f"inode     {has.inode}",
            f"mode      {stat.filemode(has.mode)} ({stat.S_IMODE(has.mode):04o})",
            f"links     {has.nlink}",
            f"owner     {has.uid}:{has.gid}",
            f"size      {has.size_bytes} bytes, {has.allocated_bytes} held",
            f"accessed  {time_text(has.atime_ns)}",
            f"modified  {time_text(has.mtime_ns)}",
            f"changed   {time_text(has.ctime_ns)} (entry {has.change})",
            f"stripes   of {has.stripe_size_bytes} bytes",
        ]
    )


def _rm(arguments: argparse.Namespace) -> int:
    target, paths = places_of(arguments, arguments.path)
    with open_gateway(target) as gateway:
        tree = Tree(gateway)
        for path in paths:
            try:
                place = tree.place(path, follow=False)
                _remove(tree, place, path, recursive=arguments.recursive)
            except NotFoundError:
                if not arguments.force:
                    raise
        tree.sync()
    return 0


def _remove(tree: Tree, place: Place, path: str, *, recursive: bool) -> None:
    if place.attributes is None:
        raise NotFoundError(f"{path}: no such file or directory")
    holder, entry = ClusterDirectory.above(tree, place), entry_of(place.name, place.attributes)
    if not entry.is_directory:
        holder.remove(entry)
        return
    if not recursive:
        raise IsADirectoryWormError(f"{path} is a directory; remove it with -r")
    if place.attributes.inode == ROOT_INODE:
        raise InvalidError("/ cannot be removed; name what is in it")
    remove_tree(holder, entry)


def _mkdir(arguments: argparse.Namespace) -> int:
    target, paths = places_of(arguments, arguments.path)
    with open_gateway(target) as gateway:
        tree = Tree(gateway)
        for path in paths:
            if arguments.parents:
                _make_parents(tree, path, arguments.mode)
                continue
            place = tree.place(path, follow=False)
            if place.attributes is not None:
                raise ExistsError(f"{path}: is there already")
            _make_directory(tree, place, arguments.mode)
        tree.sync()
    return 0


def _make_directory(tree: Tree, place: Place, mode: int) -> None:
    with ClusterDirectory.above(tree, place).naming(place.name):
        tree.make_directory(place.parent, place.name, mode)


def _make_parents(tree: Tree, path: str, mode: int) -> None:
    built = b""
    for part in clean_path(path).strip(b"/").split(b"/"):
        if not part:
            return
        built += b"/" + part
        place = tree.place(built)
        if place.attributes is None:
            _make_directory(tree, place, mode)
        elif not is_directory(place.attributes):
            raise NotDirectoryError(f"{os.fsdecode(built)}: is there already and no directory")


def _named(error: WormError, source: str, target: str) -> WormError:
    """Replace the inodes in an error of the cluster by the paths that the user gave."""
    if isinstance(error, ExistsError):
        return ExistsError(f"{source}: {target} has that name already")
    if isinstance(error, AccessDeniedError):
        return AccessDeniedError(f"{source} cannot become {target}: permission denied")
    if isinstance(error, InvalidError | NotEmptyError | NotDirectoryError | IsADirectoryWormError):
        return type(error)(f"{source} cannot become {target}: {error.message}")
    return error


def _mv(arguments: argparse.Namespace) -> int:
    cluster, (*sources, target) = places_of(arguments, [*arguments.source, arguments.target])
    with open_gateway(cluster) as gateway:
        tree = Tree(gateway)
        into = tree.place(target)
        if len(sources) > 1 and (into.attributes is None or not is_directory(into.attributes)):
            raise NotDirectoryError(f"{target}: must be a directory to take several")
        for path in sources:
            place = tree.place(path, follow=False)
            if place.attributes is None:
                raise NotFoundError(f"{path}: no such file or directory")
            if place.attributes.inode == ROOT_INODE:
                raise InvalidError("/ cannot be moved")
            try:
                tree.rename(
                    place.parent, place.name, *into.inside(place.name), replace=not arguments.no_replace
                )
            except WormError as error:
                raise _named(error, path, target) from None
        tree.sync()
    return 0
