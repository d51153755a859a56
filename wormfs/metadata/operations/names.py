"""Operations on names: what directories hold, and how it changes."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import TYPE_CHECKING

from wormfs.core.auth.access import Permission
from wormfs.core.auth.permissions import User
from wormfs.core.errors import NotFoundError, StaleError
from wormfs.core.model.mirrors import SET_ASIDE_LINK, SET_ASIDE_NAME
from wormfs.core.model.records import Inode
from wormfs.core.model.snapshot_inodes import LIST_NAME, MADE_UP, REAL_END, Shown, in_mirror, real_inode
from wormfs.core.namespace.changes import (
    Granted,
    check_name,
    decide_link,
    decide_make_node,
    decide_remove_dir,
    decide_unlink,
    directory,
    existing_child,
    existing_inode,
)
from wormfs.core.namespace.conditions import check_condition
from wormfs.core.namespace.renaming import decide_rename
from wormfs.core.namespace.replacement import Destination, check_destination, decide_publish
from wormfs.core.namespace.unnamed import decide_make_unnamed
from wormfs.core.state import At, Decision
from wormfs.metadata.operations.record import Operation
from wormfs.metadata.operations.replies import attr_reply, changed_attributes, opened_file
from wormfs.metadata.state.listings import add_file, page_limit, read_dir, read_tree
from wormfs.rpc import methods as m
from wormfs.rpc.condition_messages import to_condition
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1 import metadata_pb2 as md

if TYPE_CHECKING:
    from wormfs.metadata.state.sqlite_state import SqliteState


def resolve_child(state: SqliteState, parent: int, name: bytes) -> Inode:
    """The inode behind a name, '.', '..' and `.snapshots` included.

    "." also works for files: kernels look it up to turn a file handle (of NFS, for example) into an inode.
    """
    if name == b".":
        found_itself = existing_inode(state, parent)
        if not found_itself.nlink:
            raise StaleError(f"inode {parent} was removed")
        return found_itself
    holder = directory(state, parent)
    if name == b"..":
        return directory(state, holder.parent)
    found = state.names.get(parent, name) if name != SET_ASIDE_NAME else None
    if name == SET_ASIDE_LINK and parent == Shown(real_inode(parent)).number:
        is_target = state.mirrors.shown(holder.share)  # its working tree is closed
        found = None if is_target else state.names.get(real_inode(parent), SET_ASIDE_NAME)
    if found is None and name == LIST_NAME and (parent < REAL_END or parent == in_mirror(real_inode(parent))):
        found = Shown(real_inode(parent)).number
    row = None if found is None else state.inodes.get(found)
    if row is None:
        check_name(name)
        raise NotFoundError(f"no entry {name!r} in directory {parent}")
    return row


def _looked_up(state: SqliteState, request: fs.LookupRequest) -> Iterable[int | None]:
    if request.name == b"..":
        holder = state.inodes.get(request.parent)
        return () if holder is None else (holder.parent,)
    return (state.names.get(request.parent, request.name),)


def _look_up(state: SqliteState, request: fs.LookupRequest) -> fs.AttrReply:
    row = resolve_child(state, request.parent, request.name)
    reply = attr_reply(row, state.head.applied)
    # The master must hear of an open in a snapshot: deleting the snapshot recalls only the open files.
    if request.with_content and row.is_file and request.name != b"." and row.inode < MADE_UP:
        add_file(state, reply.page, request.name, row)
    return reply


LOOKUP = Operation(
    m.METADATA_LOOKUP,
    Permission.READ,
    inodes=("parent",),
    answer=_look_up,
    speculative=True,
    reaches=_looked_up,
    describes=lambda request, reply: (request.parent, reply.attributes.inode),
    finds_name=True,
    program_waits=True,
)


def _listed(state: SqliteState, request: fs.ReadDirRequest) -> Iterable[int]:
    if request.ahead or not request.want_attributes:
        return ()
    return [inode for _, inode in state.names.page(request.inode, request.after, page_limit(request))]


def _described_by_listing(request: fs.ReadDirRequest, reply: fs.ReadDirReply) -> Iterable[int]:
    if not request.want_attributes:
        return (request.inode,)
    return (request.inode, *[entry.inode for entry in reply.entries[:]])


def _leave_out_written(
    request: fs.ReadDirRequest, reply: fs.ReadDirReply, foreign_writer: Callable[[int], int]
) -> None:
    if request.ahead:
        for at in reversed(range(len(reply.entries))):
            if foreign_writer(reply.entries[at].inode):
                del reply.entries[at]


READ_DIR = Operation(
    m.METADATA_READ_DIR,
    Permission.READ,
    inodes=("inode",),
    answer=read_dir,
    speculative=True,
    reaches=_listed,
    describes=_described_by_listing,
    leave_out=_leave_out_written,
    program_waits=True,
)


def _described_by_tree(_: md.ReadTreeRequest, reply: md.ReadTreeReply) -> Iterable[int]:
    described = []
    for listing in reply.listings:
        described.append(listing.inode)
        described += [entry.inode for entry in listing.page.entries[:]]
    return described


def _leave_out_with_written(
    _: md.ReadTreeRequest, reply: md.ReadTreeReply, foreign_writer: Callable[[int], int]
) -> None:
    for at in reversed(range(len(reply.listings))):
        listing = reply.listings[at]
        if foreign_writer(listing.inode) or any(
            foreign_writer(entry.inode) for entry in listing.page.entries
        ):
            del reply.listings[at]


READ_TREE = Operation(
    m.METADATA_READ_TREE,
    Permission.READ,
    inodes=("inodes",),
    answer=read_tree,
    speculative=True,
    describes=_described_by_tree,
    leave_out=_leave_out_with_written,
)


def make_node(
    state: SqliteState, at: At, request: fs.MakeNodeRequest, granted: Granted | None = None
) -> Decision:
    """Decide a MakeNode request."""
    if request.unnamed:
        return decide_make_unnamed(
            state,
            at,
            parent=request.parent,
            mode=request.mode,
            uid=request.uid,
            gid=request.gid,
            masked_bits=request.masked_bits,
            cold=request.cold,
        )
    return decide_make_node(
        state,
        at,
        parent=request.parent,
        name=request.name,
        mode=request.mode,
        uid=request.uid,
        gid=request.gid,
        rdev=request.rdev,
        target=request.target,
        exclusive=request.exclusive,
        granted=granted,
        masked_bits=request.masked_bits,
    )


MAKE_NODE = Operation(
    m.METADATA_MAKE_NODE,
    Permission.WRITE,
    inodes=("parent",),
    decide=make_node,
    make_reply=opened_file,
    grows=True,
    speculative=True,
    reaches=lambda state, request: (state.names.get(request.parent, request.name),),
    describes=lambda request, reply: (request.parent, reply.attributes.inode),
    changes_names=True,
    opens=True,
    program_waits=True,
)

LINK = Operation(
    m.METADATA_LINK,
    Permission.WRITE,
    inodes=("inode", "parent"),
    decide=lambda state, at, request: decide_link(
        state, at, inode=request.inode, parent=request.parent, name=request.name
    ),
    make_reply=changed_attributes,
    grows=True,
    speculative=True,
    reaches=lambda _, request: (request.inode,),
    describes=lambda request, _: (request.inode, request.parent),
    changes_names=True,
    program_waits=True,
)


def _check_removed(state: SqliteState, request: fs.UnlinkRequest | fs.RemoveDirRequest) -> None:
    """Check a removal's condition. For a missing name NotFoundError comes first, as in HTTP."""
    if request.HasField("condition"):
        check_condition(to_condition(request.condition), existing_child(state, request.parent, request.name))


def _unlink(state: SqliteState, at: At, request: fs.UnlinkRequest) -> Decision:
    _check_removed(state, request)
    return decide_unlink(state, at, parent=request.parent, name=request.name)


def _remove_dir(state: SqliteState, at: At, request: fs.RemoveDirRequest) -> Decision:
    _check_removed(state, request)
    return decide_remove_dir(state, at, parent=request.parent, name=request.name)


UNLINK = Operation(
    m.METADATA_UNLINK,
    Permission.WRITE,
    inodes=("parent",),
    decide=_unlink,
    speculative=True,
    reaches=lambda state, request: (state.names.get(request.parent, request.name),),
    describes=lambda request, _: (request.parent,),
    finds_name=True,
    changes_names=True,
    program_waits=True,
)

REMOVE_DIR = Operation(
    m.METADATA_REMOVE_DIR,
    Permission.WRITE,
    inodes=("parent",),
    decide=_remove_dir,
    speculative=True,
    reaches=lambda state, request: (state.names.get(request.parent, request.name),),
    describes=lambda request, _: (request.parent,),
    finds_name=True,
    changes_names=True,
    program_waits=True,
)


def _rename(state: SqliteState, at: At, request: fs.RenameRequest) -> Decision:
    if request.HasField("condition"):
        existing_child(state, request.parent, request.name)
        replaced = state.names.get(request.new_parent, request.new_name)
        check_condition(to_condition(request.condition), state.inodes.get(replaced) if replaced else None)
    return decide_rename(
        state,
        at,
        parent=request.parent,
        name=request.name,
        new_parent=request.new_parent,
        new_name=request.new_name,
        flags=request.flags,
    )


RENAME = Operation(
    m.METADATA_RENAME,
    Permission.WRITE,
    inodes=("parent", "new_parent"),
    decide=_rename,
    grows=True,
    speculative=True,
    reaches=lambda state, request: (
        state.names.get(request.parent, request.name),
        state.names.get(request.new_parent, request.new_name),
    ),
    describes=lambda request, _: (request.parent, request.new_parent),
    changes_names=True,
    program_waits=True,
)

# A request with a condition goes to a method of its own: an older master refuses the method, whereas it would
# ignore an unknown field, and make the change.
RENAME_IF = replace(RENAME, method=m.METADATA_RENAME_IF)
UNLINK_IF = replace(UNLINK, method=m.METADATA_UNLINK_IF)
REMOVE_DIR_IF = replace(REMOVE_DIR, method=m.METADATA_REMOVE_DIR_IF)


def _publish(state: SqliteState, at: At, request: md.PublishFileRequest) -> Decision:
    condition = to_condition(request.condition) if request.HasField("condition") else None
    to = Destination(request.new_parent, request.new_name, request.exclusive, condition, request.preserve)
    user = User(request.uid, 0, frozenset(request.groups)) if request.uid else None  # it makes no inode
    if request.only_check:
        check_destination(state, user, to)
        return Decision(())
    source = (request.parent, request.name) if request.name else None
    return decide_publish(state, at, inode=request.inode, source=source, to=to, user=user)


def _reply(_: SqliteState, decision: Decision, sequence: int) -> md.DirectoriesReply:
    row = decision.inode
    return md.DirectoriesReply(published=None if row is None else attr_reply(row, sequence).attributes)


PUBLISH = Operation(
    m.METADATA_PUBLISH,
    Permission.WRITE,
    inodes=("inode", "parent", "new_parent"),
    decide=_publish,
    make_reply=_reply,
    grows=True,
    reaches=lambda state, request: (
        request.inode or None,
        state.names.get(request.new_parent, request.new_name),
    ),
    describes=lambda request, _: (request.parent, request.new_parent),
    changes_names=True,
    program_waits=True,
)
