"""The master's own operations: packing, dedup, copies out of snapshots, retention locks and undelete.

No service has their methods.
"""

from typing import TYPE_CHECKING

from wormfs.core.auth.access import Permission
from wormfs.core.auth.permissions import User
from wormfs.core.content.cloning import (
    decide_clone,
    decide_clone_attributes,
    decide_clone_link,
    decide_clone_more,
    next_index,
    xattrs_after,
)
from wormfs.core.content.dedup import decide_merge
from wormfs.core.content.packs import PackedFile, decide_pack
from wormfs.core.content.relocation import decide_merge_packs
from wormfs.core.events import RangeCopied
from wormfs.core.model.records import FileStripe
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.objects.bucket_names import with_names_of_original
from wormfs.core.objects.file_changes import with_cloned_record
from wormfs.core.retention.actions import decide_due, decide_file_lock
from wormfs.core.state import At, Decision
from wormfs.core.trash.restoring import Asker, decide_finish, decide_restore
from wormfs.metadata.operations.content import files_of_stripe, written_stripe
from wormfs.metadata.operations.record import Operation
from wormfs.metadata.state.convert import stripe_record
from wormfs.rpc import methods as m
from wormfs.rpc.retention_messages import change_record
from wormfs.rpc.v1 import metadata_pb2 as md
from wormfs.rpc.v1 import retention_pb2, snapshots_pb2, trash_pb2, types_pb2

if TYPE_CHECKING:
    from wormfs.metadata.state.sqlite_state import SqliteState


def _pack_files(state: SqliteState, _: At, request: md.PackFilesRequest) -> Decision:
    return decide_pack(
        state,
        holder=request.holder,
        share=request.share,
        stripe=written_stripe(request.stripe),
        files=[PackedFile(each.inode, each.change, each.offset_bytes) for each in request.files],
    )


PACK_FILES = Operation(
    m.Method("PackFiles", md.PackFilesRequest, types_pb2.Empty),
    Permission.SERVE,
    inodes=("files.inode",),
    decide=_pack_files,
    reaches=lambda _, request: [each.inode for each in request.files],
)


def _merge_packs(state: SqliteState, _: At, request: md.MergePacksRequest) -> Decision:
    packs = zip(request.stripe_ids, request.runs, strict=True)
    stripe = written_stripe(request.stripe)
    return decide_merge_packs(state, holder=request.holder, share=request.share, stripe=stripe, packs=packs)


MERGE_PACKS = Operation(
    m.Method("MergePacks", md.MergePacksRequest, types_pb2.Empty),
    Permission.SERVE,
    inodes=(),
    decide=_merge_packs,
    reaches=lambda state, request: {
        owner.inode for stripe_id in request.stripe_ids for owner in state.content.owners(stripe_id)
    },
)


def _merge_stripes(state: SqliteState, _: At, request: md.MergeStripesRequest) -> Decision:
    return decide_merge(
        state,
        freed=FileStripe(request.inode, stripe_record(request.freed)),
        kept=FileStripe(request.source, stripe_record(request.kept)),
    )


MERGE_STRIPES = Operation(
    m.Method("MergeStripes", md.MergeStripesRequest, types_pb2.Empty),
    Permission.SERVE,
    inodes=("inode", "source"),
    decide=_merge_stripes,
    reaches=lambda state, request: files_of_stripe(state, request.inode, request.freed.index),
)


def _clone_step(state: SqliteState, at: At, request: snapshots_pb2.CloneStepRequest) -> Decision:
    source = request.source
    if request.xattrs_after:
        step = decide_clone_attributes(
            state, at, source=source, inode=request.inode, after=request.xattrs_after
        )
        return with_names_of_original(state, source, step)
    if request.inode and request.parent:
        return decide_clone_link(
            state, at, inode=request.inode, parent=request.parent, name=request.name, replace=request.replace
        )
    if request.inode:
        step = decide_clone_more(
            state, at, source=source, inode=request.inode, first_index=request.first_index
        )
        return with_names_of_original(state, source, step)
    made = decide_clone(
        state, at, source=source, parent=request.parent, name=request.name, replace=request.replace
    )
    return with_cloned_record(state, at, source, made)


def _clone_reply(state: SqliteState, decision: Decision, _: int) -> snapshots_pb2.CloneStepReply:
    assert decision.inode is not None
    reply = snapshots_pb2.CloneStepReply(
        inode=decision.inode.inode, xattrs_after=xattrs_after(decision.events)
    )
    for event in decision.events:
        if isinstance(event, RangeCopied):
            source = existing_inode(state, event.source)
            reply.next_index = next_index(state, source, event.offset_bytes // source.stripe_size_bytes)
    return reply


CLONE_STEP = Operation(
    m.Method("CloneStep", snapshots_pb2.CloneStepRequest, snapshots_pb2.CloneStepReply),
    Permission.SERVE | Permission.WRITE,
    inodes=("source", "parent", "inode"),
    only_reads=("source",),
    decide=_clone_step,
    make_reply=_clone_reply,
    grows=True,
    reaches=lambda state, request: (
        request.inode or None,
        state.names.get(request.parent, request.name) if request.parent else None,
    ),
    describes=lambda request, _: (request.inode or request.parent,),
)
"""Only clones and restores, inside the master, ask for this."""


def _lock_step(state: SqliteState, at: At, request: retention_pb2.LockStepRequest) -> Decision:
    if request.HasField("change"):
        return decide_file_lock(state, at, request.inode, change_record(request.change, at.time_ns))
    return decide_due(state, at, request.inode)


LOCK_STEP = Operation(
    m.Method("LockStep", retention_pb2.LockStepRequest, retention_pb2.ChangeLockReply),
    Permission.SERVE,
    inodes=("inode",),
    decide=_lock_step,
    make_reply=lambda _state, decision, _: retention_pb2.ChangeLockReply(changed=int(bool(decision.events))),
    reaches=lambda _, request: (request.inode,),
    describes=lambda request, _: (request.inode,),
)
"""A mount that writes the file flushes its dirty data first."""


def step_for(asker: Asker) -> trash_pb2.UndeleteStepRequest:
    """A request with the asker's rights. The caller sets the other fields."""
    user = asker.user
    return trash_pb2.UndeleteStepRequest(
        uid=None if user is None else user.uid,
        groups=() if user is None else user.groups,
        bound_share=asker.share,
        owner=asker.owner,
    )


def _undelete_step(state: SqliteState, at: At, request: trash_pb2.UndeleteStepRequest) -> Decision:
    if not request.parent:
        return decide_finish(state, at, request.number)
    user = User(request.uid, 0, frozenset(request.groups)) if request.HasField("uid") else None
    return decide_restore(
        state,
        at,
        Asker(user, request.bound_share, request.owner if request.HasField("owner") else None),
        request.number,
        parent=request.parent,
        name=request.name,
        since_ns=request.since_ns,
        mtime_ns=request.mtime_ns,
    )


UNDELETE_STEP = Operation(
    m.Method("UndeleteStep", trash_pb2.UndeleteStepRequest, trash_pb2.UndeleteStepReply),
    Permission.SERVE | Permission.WRITE,
    inodes=("parent", "inode"),
    decide=_undelete_step,
    make_reply=lambda _state, decision, _: trash_pb2.UndeleteStepReply(
        inode=decision.inode and decision.inode.inode
    ),
    grows=True,
    reaches=lambda _, request: (request.inode,),
    describes=lambda request, _: (request.parent or request.inode,),
)
"""A mount that still writes the deleted file flushes its dirty data first."""
