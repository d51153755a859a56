"""The operation with which the master copies inodes out of snapshots."""

from typing import TYPE_CHECKING

from wormfs.core.auth.access import Permission
from wormfs.core.content.cloning import (
    decide_clone,
    decide_clone_attributes,
    decide_clone_link,
    decide_clone_more,
    next_index,
    xattrs_after,
)
from wormfs.core.events import RangeCopied
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.state import At, Decision
from wormfs.metadata.operations.record import Operation
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import snapshots_pb2 as pb

if TYPE_CHECKING:
    from wormfs.metadata.state.sqlite_state import SqliteState


def _decide(state: "SqliteState", at: At, request: pb.CloneStepRequest) -> Decision:
    source = request.source
    if request.xattrs_after:
        return decide_clone_attributes(
            state, at, source=source, inode=request.inode, after=request.xattrs_after
        )
    if request.inode and request.parent:
        return decide_clone_link(
            state, at, inode=request.inode, parent=request.parent, name=request.name, replace=request.replace
        )
    if request.inode:
        return decide_clone_more(
            state, at, source=source, inode=request.inode, first_index=request.first_index
        )
    return decide_clone(
        state, at, source=source, parent=request.parent, name=request.name, replace=request.replace
    )


def _reply(state: "SqliteState", decision: Decision, _: int) -> pb.CloneStepReply:
    assert decision.inode is not None
    reply = pb.CloneStepReply(inode=decision.inode.inode, xattrs_after=xattrs_after(decision.events))
    for event in decision.events:
        if isinstance(event, RangeCopied):
            source = existing_inode(state, event.source)
            reply.next_index = next_index(state, source, event.offset_bytes // source.stripe_size_bytes)
    return reply


CLONE_STEP = Operation(
    m.Method("CloneStep", pb.CloneStepRequest, pb.CloneStepReply),
    Permission.SERVE | Permission.WRITE,
    inodes=("source", "parent", "inode"),
    only_reads=("source",),
    decide=_decide,
    make_reply=_reply,
    grows=True,
    reaches=lambda state, request: (
        request.inode or None,
        state.names.get(request.parent, request.name) if request.parent else None,
    ),
    describes=lambda request, _: (request.inode or request.parent,),
)
"""Only clones and restores, inside the master, ask for this."""
