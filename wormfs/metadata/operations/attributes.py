"""Operations on attributes, extended attributes and the targets of symlinks."""

from typing import TYPE_CHECKING, Any

from wormfs.core.auth.access import Permission
from wormfs.core.errors import InvalidError, NoXattrError
from wormfs.core.model.inline_xattrs import INLINE_FIELDS
from wormfs.core.namespace.access_times import decide_access_times
from wormfs.core.namespace.changes import (
    decide_remove_xattr,
    decide_set_attr,
    decide_set_xattr,
    existing_inode,
)
from wormfs.core.namespace.xattrs import inline_values, ordinary_names
from wormfs.core.retention.actions import sealed_by_chmod
from wormfs.core.state import At, Decision
from wormfs.metadata.operations.record import Operation
from wormfs.metadata.operations.replies import attr_reply, changed_attributes
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import filesystem_pb2 as fs

if TYPE_CHECKING:
    from wormfs.metadata.state.sqlite_state import SqliteState

GET_ATTR = Operation(
    m.METADATA_GET_ATTR,
    Permission.READ,
    inodes=("inode",),
    answer=lambda state, request: attr_reply(existing_inode(state, request.inode), state.head.applied),
    speculative=True,
    reaches=lambda _, request: (request.inode,),
    describes=lambda request, _: (request.inode,),
    program_waits=True,
)


def _set_attr(state: SqliteState, at: At, request: fs.SetAttrRequest) -> Decision:
    wanted: dict[str, Any] = {
        field.name: value for field, value in request.ListFields() if field.name not in ("caller", "inode")
    }
    decision = decide_set_attr(state, at, inode=request.inode, **wanted)
    sets_mode = "mode" in wanted or request.access_acl
    return sealed_by_chmod(state, at, decision) if state.retention.rules and sets_mode else decision


SET_ATTR = Operation(
    m.METADATA_SET_ATTR,
    Permission.WRITE,
    inodes=("inode",),
    decide=_set_attr,
    make_reply=changed_attributes,
    speculative=True,
    reaches=lambda _, request: (request.inode,),
    describes=lambda request, _: (request.inode,),
    ends_caches=lambda request: request.inode if request.HasField("size_bytes") else 0,
    program_waits=True,
)

TELL_READS = Operation(
    m.METADATA_TELL_READS,
    Permission.READ,
    inodes=("inodes",),
    decide=lambda state, at, request: decide_access_times(
        state, at, inodes=request.inodes, atimes_ns=request.atimes_ns
    ),
    grows=True,
    speculative=True,
)


def _read_link(state: SqliteState, request: fs.ReadLinkRequest) -> fs.ReadLinkReply:
    row = existing_inode(state, request.inode)
    if not row.link_target:
        raise InvalidError.about(request.inode, "is not a symlink")
    return fs.ReadLinkReply(target=row.target)


READ_LINK = Operation(
    m.METADATA_READ_LINK,
    Permission.READ,
    inodes=("inode",),
    answer=_read_link,
    speculative=True,
    describes=lambda request, _: (request.inode,),
    program_waits=True,
)


def _get_xattr(state: SqliteState, request: fs.GetXattrRequest) -> fs.GetXattrReply:
    row, name = existing_inode(state, request.inode), request.name
    value = inline_values(row).get(name) if name in INLINE_FIELDS else state.inodes.xattr(row.inode, name)
    if value is None:
        raise NoXattrError.about(request.inode, f"has no attribute {request.name!r}")
    return fs.GetXattrReply(value=value)


GET_XATTR = Operation(
    m.METADATA_GET_XATTR,
    Permission.READ,
    inodes=("inode",),
    answer=_get_xattr,
    speculative=True,
    describes=lambda request, _: (request.inode,),
    cacheable=False,
    program_waits=True,
)


def _list_xattrs(state: SqliteState, request: fs.ListXattrsRequest) -> fs.ListXattrsReply:
    row = existing_inode(state, request.inode)
    names = ordinary_names(state.inodes.xattr_names(row.inode))
    return fs.ListXattrsReply(names=sorted([*names, *inline_values(row)]))


LIST_XATTRS = Operation(
    m.METADATA_LIST_XATTRS,
    Permission.READ,
    inodes=("inode",),
    answer=_list_xattrs,
    speculative=True,
    describes=lambda request, _: (request.inode,),
    cacheable=False,
    program_waits=True,
)

SET_XATTR = Operation(
    m.METADATA_SET_XATTR,
    Permission.WRITE,
    inodes=("inode",),
    decide=lambda state, at, request: decide_set_xattr(
        state,
        at,
        inode=request.inode,
        name=request.name,
        value=request.value,
        flags=request.flags,
        beyond_limits=request.beyond_limits,
    ),
    grows=True,
    speculative=True,
    reaches=lambda _, request: (request.inode,),
    describes=lambda request, _: (request.inode,),
    program_waits=True,
)

REMOVE_XATTR = Operation(
    m.METADATA_REMOVE_XATTR,
    Permission.WRITE,
    inodes=("inode",),
    decide=lambda state, at, request: decide_remove_xattr(state, at, inode=request.inode, name=request.name),
    speculative=True,
    reaches=lambda _, request: (request.inode,),
    describes=lambda request, _: (request.inode,),
    program_waits=True,
)

STAT_FS = Operation(m.METADATA_STAT_FS, Permission.READ, inodes=("inode",), program_waits=True)

READ_CHANGES = Operation(
    m.METADATA_READ_CHANGES, Permission.READ, inodes=("inode", "root"), shows_state=False
)
"""It shows only durable entries, so its reply need not wait for later ones."""
