"""The records of delegated operations: changes that a mount has decided by itself."""

from typing import TYPE_CHECKING, Any

from wormfs.core.auth.access import Permission
from wormfs.core.content.packs import decide_whole_file
from wormfs.core.errors import InvalidError, StaleError
from wormfs.core.limits import ROOT_INODE
from wormfs.core.namespace.changes import Granted
from wormfs.core.state import At, Decision
from wormfs.metadata.operations import attributes, content, names
from wormfs.metadata.operations.record import Operation
from wormfs.rpc import methods as m
from wormfs.rpc.inline_ranges import inline_records
from wormfs.rpc.v1 import metadata_pb2 as md

if TYPE_CHECKING:
    from wormfs.metadata.state.sqlite_state import SqliteState

TAKE_EXCLUSIVE = Operation(
    m.METADATA_TAKE_EXCLUSIVE,
    Permission.WRITE,
    inodes=("inode", "tree"),
    reported=("released",),
    speculative=True,
)
TELL_DELEGATED = Operation(m.METADATA_TELL_OWN, Permission.WRITE, inodes=(), has_delegated_commands=True)
CONFIRM_DELEGATED = Operation(
    m.METADATA_CONFIRM_OWN, Permission.WRITE, inodes=(), has_delegated_commands=True, speculative=True
)

_CHANGES: dict[str, Operation[Any, Any]] = {
    "make_node": names.MAKE_NODE,
    "link": names.LINK,
    "unlink": names.UNLINK,
    "remove_dir": names.REMOVE_DIR,
    "rename": names.RENAME,
    "set_attr": attributes.SET_ATTR,
    "commit_write": content.COMMIT_WRITE,
}


def change_of(command: md.OwnCommand) -> tuple[Operation[Any, Any], Any]:
    """The ordinary request in a delegated command, with its record. Raises InvalidError."""
    kind = command.WhichOneof("change")
    if kind is None:
        raise InvalidError("a delegated command of an unknown kind")
    return _CHANGES[kind], getattr(command, kind)


def _whole_file(state: SqliteState, at: At, command: md.OwnCommand) -> Decision:
    commit = command.commit_write
    return decide_whole_file(
        state,
        at,
        session_id=command.caller.session_id,
        inode=commit.inode,
        inline=inline_records(commit.extents[:]),
        size_bytes=commit.size_bytes,
        mtime_ns=commit.mtime_ns,
        stripe=content.written_stripe(command.place.stripe) if command.HasField("place") else None,
        offset_bytes=command.place.offset_bytes,
    )


def _decide(state: SqliteState, at: At, command: md.OwnCommand) -> Decision:
    """Decide the command again. Raises StaleError unless it changes the same inodes as in the mount."""
    operation, change = change_of(command)
    if operation is names.MAKE_NODE:
        made = command.made
        if not ROOT_INODE < made < state.inodes.next_number or state.inodes.get(made) is not None:
            raise InvalidError(f"inode number {made} was not granted, or is in use")
        if command.policy not in state.policies.all or command.make_node.unnamed:
            raise InvalidError(f"inode {made} needs a name and a known policy")
        decision = names.make_node(state, at, command.make_node, Granted(made, command.policy))
    elif command.made or operation.decide is None:
        raise InvalidError("only a MakeNode makes an inode")
    elif operation is content.COMMIT_WRITE and command.for_pack:
        decision = _whole_file(state, at, command)
    elif operation is content.COMMIT_WRITE:
        decision = content.commit_write(state, at, change, command.caller.session_id)
    else:
        decision = operation.decide(state, at, change)
    if not decision.events or command.touched != [touch.inode for touch in decision.touched]:
        raise StaleError("the name belongs to another file now")
    return decision


DELEGATED_COMMAND = Operation(
    m.Method("OwnCommand", md.OwnCommand, md.OwnResult),
    Permission.WRITE,
    inodes=(),
    has_delegated_commands=True,
    decide=_decide,
    make_reply=lambda _state, _decision, sequence: md.OwnResult(sequence=sequence),
)
"""One command of TellOwn or ConfirmOwn. Not `grows`: the space came with the lease."""
