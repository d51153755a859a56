"""The operation with which the master changes the lock of a file."""

from typing import TYPE_CHECKING

from wormfs.core.auth.access import Permission
from wormfs.core.retention.actions import decide_file_lock
from wormfs.core.retention.triggers import decide_due
from wormfs.core.state import At, Decision
from wormfs.metadata.operations.record import Operation
from wormfs.rpc import methods as m
from wormfs.rpc.retention_messages import change_record
from wormfs.rpc.v1 import retention_pb2 as pb

if TYPE_CHECKING:
    from wormfs.metadata.state.sqlite_state import SqliteState


def _decide(state: "SqliteState", at: At, request: pb.LockStepRequest) -> Decision:
    if request.HasField("change"):
        return decide_file_lock(state, at, request.inode, change_record(request.change, at.time_ns))
    return decide_due(state, at, request.inode)


LOCK_STEP = Operation(
    m.Method("LockStep", pb.LockStepRequest, pb.ChangeLockReply),
    Permission.SERVE,
    inodes=("inode",),
    decide=_decide,
    make_reply=lambda _state, decision, _: pb.ChangeLockReply(changed=int(bool(decision.events))),
    reaches=lambda _, request: (request.inode,),
    describes=lambda request, _: (request.inode,),
)
"""A mount that writes the file flushes its dirty data first."""
