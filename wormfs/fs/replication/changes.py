"""The changes between two snapshots: as the master lists them, and as people read them."""

import os
import stat
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from wormfs.client.gateway import GrpcConnection
from wormfs.core.errors import UnavailableError
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.fs.reading import are_equal
from wormfs.fs.tree import Tree
from wormfs.rpc import methods
from wormfs.rpc.method import Method
from wormfs.rpc.v1 import snapshots_pb2 as pb
from wormfs.rpc.v1 import types_pb2
from wormfs.rpc.v1.retention_pb2 import Retained

REPLY_TIMEOUT_S = 120.0
"""The master's time for each reply. It may have to wait until a dead mount has lost its leases."""


class Line(NamedTuple):
    """One line of a diff. Paths are below the compared directory."""

    kind: str  # added, removed, modified or renamed
    path: bytes
    is_directory: bool
    old_path: bytes = b""  # of a renamed one


def list_snapshots(
    call: Callable[[Method[Any, Any], Any], Any], request: pb.ListSnapshotsRequest
) -> pb.ListSnapshotsReply:
    """All pages as one. Waits for sizes only as long as each page gets all of its own. Raises WormError."""
    reply: pb.ListSnapshotsReply = call(methods.SNAPSHOTS_LIST_SNAPSHOTS, request)
    page = reply
    while page.next_share:
        request.first_share = page.next_share
        request.with_sizes &= all(each.HasField("frees_bytes") for each in page.snapshots)
        page = call(methods.SNAPSHOTS_LIST_SNAPSHOTS, request)
        reply.snapshots.extend(page.snapshots)
    return reply


def changes_between(
    gateway: GrpcConnection,
    request: pb.DiffRequest,
    compared: Callable[[int], None],
    retained: Callable[[Sequence[Retained]], None] = lambda _: None,
) -> Iterator[pb.PathChange]:
    """All changes, in the master's order. `compared` gets the count of paths so far. Raises WormError.

    `retained` gets the rules and locks, if the request asks for them.
    """
    for reply in gateway.stream(methods.SNAPSHOTS_DIFF, request, timeout_s=REPLY_TIMEOUT_S):
        compared(reply.compared)
        retained(reply.retained)
        yield from reply.changes
        if reply.end:
            return
    raise UnavailableError("the comparison ended before it was through; run it again")


def lines_of(changes: Iterable[pb.PathChange]) -> Iterator[Line]:
    """Join the removal and the addition of one inode to a rename. Entries that moved along are left out."""
    listed = [each for each in changes if each.new.inode or not each.moved]
    replaced = [each for each in listed if real_inode(each.old.inode) != real_inode(each.new.inode)]
    gone = {real_inode(each.old.inode): each for each in replaced if each.old.inode}
    sources = {
        each.path: source for each in replaced if (source := gone.pop(real_inode(each.new.inode), None))
    }
    moved_away = {source.path for source in sources.values()}
    for change in listed:
        path, is_directory = change.path, stat.S_ISDIR(change.new.mode or change.old.mode)
        if not change.new.inode:
            if path not in moved_away:
                yield Line("removed", _old_path(change), is_directory)
        elif (source := change if change.moved else sources.get(path)) is None:
            is_new = not change.old.inode or path in moved_away
            yield Line("added" if is_new else "modified", path, is_directory)
        else:
            above, name = os.path.split(path)
            moved_along = above in sources and source.path == os.path.join(sources[above].path, name)
            if not moved_along:
                yield Line("renamed", path, is_directory, _old_path(source))
            if _is_modified(source.old, change) or (moved_along and source.old.change != change.new.change):
                yield Line("modified", path, is_directory)


def _old_path(change: pb.PathChange) -> bytes:
    return change.old_path or change.path


def visible_attributes(has: types_pb2.Attributes) -> tuple[int | bytes, ...]:
    """What a rename and a restore keep. Equal values prove no equal content: programs set times."""
    return has.mode, has.uid, has.gid, has.size_bytes, has.mtime_ns, has.inline_xattrs


def has_old_content(tree: Tree, change: pb.PathChange) -> bool:
    """Whether a path holds now what it did in the old snapshot. Reads both files, unless the master knows."""
    old, now = change.old.inode, real_inode(change.new.inode)
    if stat.S_ISLNK(change.new.mode):
        return tree.read_link(old) == tree.read_link(now)
    if not stat.S_ISREG(change.new.mode):
        return change.old.rdev == change.new.rdev
    return change.same_content or tree.run(are_equal, tree.backend, old, now, change.new.size_bytes)


def _is_modified(before: types_pb2.Attributes, renamed: pb.PathChange) -> bool:
    """A rename changes the inode's `change`, too, so that tells nothing here."""
    return renamed.rewritten or visible_attributes(before) != visible_attributes(renamed.new)
