"""Reports what differs between two snapshots: the paths, and the ranges of a file."""

import posixpath
import stat
from collections.abc import AsyncGenerator, Iterator
from contextlib import AsyncExitStack
from functools import partial
from typing import NamedTuple

from wormfs.core.auth.acls import mode_without_acl
from wormfs.core.errors import InvalidError, UnavailableError
from wormfs.core.model.inline_xattrs import INLINE_FIELDS
from wormfs.core.model.inode_flags import KEPT
from wormfs.core.model.mirrors import is_whole
from wormfs.core.model.records import Inode, Snapshot
from wormfs.core.model.snapshot_inodes import MADE_UP, Shown, parts_of, real_inode
from wormfs.core.namespace.changes import check_content, existing_inode
from wormfs.core.namespace.own_names import SUPERSEDED_NAME
from wormfs.core.namespace.xattrs import inline_values, xattrs_bytes
from wormfs.core.objects.bucket_names import record_for_copy
from wormfs.core.objects.records import BUCKET_XATTR
from wormfs.core.retention.rules import is_sealed, lock_of, own_rule, ruling_directory
from wormfs.master.pacer import Pacer
from wormfs.master.snapshots.changed_names import ChangedNames, changed_names
from wormfs.master.snapshots.comparing import PathPair, changes_in, has_same_content, pairs
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.convert import fill_attributes
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.retention_messages import lock_message, rule_message
from wormfs.rpc.v1 import snapshots_pb2 as pb
from wormfs.rpc.v1.retention_pb2 import Retained

_REPLY_BYTES = 1 << 20
_XATTRS_BYTES = 2 << 20


class _Lacks(NamedTuple):
    """Which of two instants of a mirror leave out SUPERSEDED_NAME, although their snapshots may have it."""

    old: bool
    new: bool

    def apply(self, found: Iterator[PathPair]) -> Iterator[PathPair]:
        """The pairs of the two instants."""
        for pair in found:
            if not (self.old or self.new) or pair.path.partition(b"/")[0] != SUPERSEDED_NAME:
                yield pair
            elif not self.new and pair.new is not None:
                yield pair._replace(old=None)


async def differences(
    machine: Machine,
    earlier: Snapshot | None,
    later: Snapshot,
    old: Inode | None,
    new: Inode | None,
    request: pb.DiffRequest,
    pacer: Pacer | None = None,
) -> AsyncGenerator[pb.DiffReply]:
    """Compare the tree `old` of one snapshot with `new` of another. Raises StaleError if one is deleted."""
    pacer = pacer or Pacer(machine)
    async with AsyncExitStack() as stack:
        with_retention = request.retention and machine.keeper.identity.retention.is_used
        changed = await stack.enter_async_context(changed_names(machine, earlier, later, pacer))
        if (
            request.for_mirror and earlier is not None and changed is None
        ):  # a resumed stream must be the same
            raise UnavailableError("the master is counting the files after an upgrade")
        lacks = _Lacks(
            *[request.for_mirror and not (each and is_whole(each.note)) for each in (earlier, later)]
        )
        if changed is not None and not await _may_skip(machine, changed, old, new, request, lacks):
            changed = None
        reply, compared = pb.DiffReply(), 0
        for pair, change in _changes(machine, old, new, request, changed, lacks):
            compared += not pair.leaves
            if request.for_mirror:
                reply.retained.extend(machine.read(partial(_protection, pair=pair)))
            elif with_retention and pair.new is not None and not pair.leaves:
                retained = machine.read(partial(retained_now, path=pair.path, shown=pair.new))
                reply.retained.extend([] if retained is None else [retained])
            if change is not None:
                if old is not None and not request.details:
                    await _compare_content(machine, pacer, parts_of(old.inode).slot, pair, change)
                reply.changes.append(change)
            if await pacer.rest_if_due() or (change is not None and reply.ByteSize() > _REPLY_BYTES):
                reply.compared = compared
                yield reply
                reply = pb.DiffReply()
        reply.compared, reply.end = compared, True
        yield reply


async def _may_skip(
    machine: Machine,
    changed: ChangedNames,
    old: Inode | None,
    new: Inode | None,
    request: pb.DiffRequest,
    lacks: _Lacks,
) -> bool:
    """Whether a diff needs no unchanged paths. It finds the moves that the request asks for.

    Locks are reported for all files. And a file that comes with a directory may have another name that stays.
    """
    top = real_inode(new.inode) if new else 0
    if (
        request.retention
        and not request.for_mirror
        and machine.read(lambda state: state.retention.is_pinned(top))
    ):
        return False
    if lacks.old != lacks.new and machine.read(
        lambda state: any(row and state.names.get(row.inode, SUPERSEDED_NAME) for row in (old, new))
    ):
        return False
    if request.follow_moves or request.details:
        tops = (old, new) if request.follow_moves else (None, None)
        await changed.follow_moves(*tops, left_out=SUPERSEDED_NAME if lacks.new else b"")
    return not (request.details and changed.has_other_moves)


async def _compare_content(
    machine: Machine, pacer: Pacer, old_slot: int, pair: PathPair, change: pb.PathChange
) -> None:
    """Tell what equal sizes and times leave open: any program can put a file's mtime back."""
    old, new = pair.old, pair.new
    if new is None or not new.is_file:
        return

    def looks_alike(row: Inode) -> bool:
        return row.is_file and (row.size_bytes, row.mtime_ns) == (new.size_bytes, new.mtime_ns)

    if old is not None and looks_alike(old):
        change.same_content = await has_same_content(machine, pacer, old, new)
    if old is None or real_inode(old.inode) != real_inode(new.inode):
        before = machine.read(lambda state: state.inodes.get(Shown(real_inode(new.inode), old_slot).number))
        if before is not None and before.change != new.change and looks_alike(before):
            change.rewritten = not await has_same_content(machine, pacer, before, new)


def _changes(
    machine: Machine,
    old: Inode | None,
    new: Inode | None,
    request: pb.DiffRequest,
    changed: ChangedNames | None,
    lacks: _Lacks,
) -> Iterator[tuple[PathPair, pb.PathChange | None]]:
    """The compared paths of two trees, with what a diff says about each."""
    details = request.details
    for inode, path in changed.moved() if changed else ():
        departure = PathPair(path, changed.old_row(inode) if changed else None, None, has_moved=True)
        yield departure, machine.read(partial(_change, pair=departure, request=request))
    last_path = None  # of the last change; a directory is named again only if something in it was named
    for pair in lacks.apply(pairs(machine, old, new, changed)):
        holds_last = last_path is not None and (last_path + b"/").startswith(posixpath.join(pair.path, b""))
        if (details and holds_last) if pair.leaves else pair.differs:
            last_path = pair.path
            yield pair, machine.read(partial(_change, pair=pair, request=request))
        elif details and not pair.is_dir and pair.new is not None and pair.new.nlink > 1:
            yield pair, pb.PathChange(path=pair.path, stays=True, new={"inode": pair.new.inode})
        else:
            yield pair, None


def _change(state: SqliteState, pair: PathPair, request: pb.DiffRequest) -> pb.PathChange:
    change = pb.PathChange(path=pair.path, leaves=pair.leaves, old_path=pair.old_path)
    if pair.old is not None:
        change.moved = real_inode(pair.old.inode) if pair.has_moved and not pair.leaves else 0
        fill_attributes(change.old, pair.old)
    if pair.new is not None:
        fill_attributes(change.new, pair.new)
        if request.details:
            change.target = existing_inode(state, pair.new.inode).link_target
            if request.for_mirror and pair.path and not pair.differs:
                change.keeps_xattrs = True
            else:
                _add_xattrs(state, change, request)
            for name, value in inline_values(pair.new).items():
                change.xattrs.add(name=name, value=value)
            change.new.mode = mode_without_acl(pair.new)  # the receiver may know no ACLs
    return change


def _add_xattrs(state: SqliteState, change: pb.PathChange, request: pb.DiffRequest) -> None:
    """Those of the new inode that are not in its row."""
    sizes = state.inodes.xattr_sizes(change.new.inode)
    change.xattrs_left_out = request.may_leave_out_xattrs and xattrs_bytes(sizes) > _XATTRS_BYTES
    # A mirror's target keeps the very record of its source, and knows that one's name.
    is_copied_dir = stat.S_ISDIR(change.new.mode) and not request.for_mirror
    record = record_for_copy(state, change.new.inode) if is_copied_dir else None
    named = {} if record is None else {BUCKET_XATTR: record}
    for name in () if change.xattrs_left_out else sorted((sizes | named).keys() - INLINE_FIELDS):
        change.xattrs.add(name=name, value=named.get(name) or state.inodes.xattr(change.new.inode, name))
    # Not for the top: a target has made its own, which may have other attributes.
    if request.for_mirror and change.path and change.HasField("old"):
        change.keeps_xattrs = state.inodes.xattr_sizes(change.old.inode).keys() <= sizes.keys()


def _protection(state: SqliteState, pair: PathPair) -> list[Retained]:
    """The lock and the flags that a path has, if it has or had any."""
    old, new = pair.old, pair.new
    if new is None or pair.leaves or not (new.flags or (old and old.flags)):
        return []
    return [Retained(path=pair.path, lock=lock_message(lock_of(state, new)), flags=new.flags & KEPT)]


def retained_now(state: SqliteState, path: bytes, shown: Inode) -> Retained | None:
    """The rule or the lock that an inode of a snapshot has today. The top also has an inherited rule."""
    row = state.inodes.get(real_inode(shown.inode))
    if row is not None and row.is_dir:
        rule = own_rule(state, row.inode if path else ruling_directory(state, row.inode))
        return None if rule is None else Retained(path=path, rule=rule_message(rule))
    if row is None or not is_sealed(row) or not (is_sealed(shown) or shown.change == row.change):
        return None  # a lock does not cover what the file held before it was sealed
    return Retained(path=path, lock=lock_message(lock_of(state, row)))


def file_differences(state: SqliteState, request: pb.DiffFileRequest) -> pb.DiffFileReply:
    """The next ranges that differ between two files. Raises StaleError, InvalidError."""
    new = existing_inode(state, request.new_inode)
    old = existing_inode(state, request.old_inode) if request.old_inode else None
    for row in (new, old or new):
        check_content(row)
        if row.inode < MADE_UP or row.stripe_size_bytes != new.stripe_size_bytes:
            raise InvalidError("only files in snapshots can be compared, with stripes of one size")
    changes, next_bytes = changes_in(state, old, new, min(request.offset_bytes, new.size_bytes))
    ranges = [
        pb.ByteRange(offset_bytes=start, length_bytes=end - start, is_written=is_written)
        for start, end, is_written in changes
    ]
    return pb.DiffFileReply(ranges=ranges, next_bytes=next_bytes)
