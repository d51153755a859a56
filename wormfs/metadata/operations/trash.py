"""The operation with which the master brings an entry back from the trash."""

from typing import TYPE_CHECKING

from wormfs.core.auth.access import Permission
from wormfs.core.auth.permissions import User
from wormfs.core.state import At, Decision
from wormfs.core.trash.restoring import Asker, decide_finish, decide_restore
from wormfs.metadata.operations.record import Operation
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import trash_pb2 as pb

if TYPE_CHECKING:
    from wormfs.metadata.state.sqlite_state import SqliteState


def step_for(asker: Asker) -> pb.UndeleteStepRequest:
    """A request with the asker's rights. The caller sets the other fields."""
    user = asker.user
    return pb.UndeleteStepRequest(
        uid=None if user is None else user.uid,
        groups=() if user is None else user.groups,
        bound_share=asker.share,
        owner=asker.owner,
    )


def _decide(state: "SqliteState", at: At, request: pb.UndeleteStepRequest) -> Decision:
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
    m.Method("UndeleteStep", pb.UndeleteStepRequest, pb.UndeleteStepReply),
    Permission.SERVE | Permission.WRITE,
    inodes=("parent", "inode"),
    decide=_decide,
    make_reply=lambda _state, decision, _: pb.UndeleteStepReply(
        inode=decision.inode and decision.inode.inode
    ),
    grows=True,
    reaches=lambda _, request: (request.inode,),
    describes=lambda request, _: (request.parent or request.inode,),
)
"""A mount that still writes the deleted file flushes its dirty data first."""
