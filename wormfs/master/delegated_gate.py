"""Checks the delegated commands of sessions that are bound to shares.

Such a command passes the checks of an ordinary request, and those of what a trusted mount may choose: the
number and the policy of a new inode, and a file's pack. Quotas check it with every other decision. The client
follows the same rules, so only a liar is refused, or a mount whose rights or leases have ended meanwhile.
"""

from collections import Counter
from collections.abc import Iterable, Mapping

from wormfs.core.auth.rights import ShareGrant
from wormfs.core.errors import NoSpaceError, RefusedError, StaleError
from wormfs.core.features import Feature
from wormfs.core.limits import BOUND_MESSAGE_MAX_BYTES, DELEGATED_STRIPES_MAX
from wormfs.core.namespace.renaming import RENAME_WHITEOUT
from wormfs.core.placement.policies import policy_below
from wormfs.master.admission import Notes, SessionAdmission
from wormfs.master.capabilities import Capabilities
from wormfs.master.format_gate import FormatGate
from wormfs.master.held_extents import check_held
from wormfs.master.mirror_gate import MirrorGate
from wormfs.master.nodes import Nodes
from wormfs.master.placing import is_outdated
from wormfs.master.share_gate import check_change
from wormfs.master.unpaid import UnpaidShares
from wormfs.metadata.machine.machine import Outcome
from wormfs.metadata.operations import names
from wormfs.metadata.operations.delegated import change_of
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import metadata_pb2

SHORTAGE_MAX_BYTES = 4 * BOUND_MESSAGE_MAX_BYTES
"""What an identity may add while the metadata has no space: its mounts had answered this already."""
_ROWS_BYTES = 512


def weight_bytes(command: metadata_pb2.OwnCommand) -> int:
    """About what a command takes of the master's memory, or of the metadata."""
    return command.ByteSize() + sum(command.held.lengths_bytes) + _ROWS_BYTES


class DelegatedGate:
    """Checks the delegated commands of sessions that are bound to shares. Commands of other sessions pass."""

    def __init__(
        self,
        admission: SessionAdmission,
        capabilities: Capabilities,
        unpaid: UnpaidShares,
        formats: FormatGate,
        nodes: Nodes,
        mirrors: MirrorGate,
    ) -> None:
        self._machine = admission.machine
        self._notes = admission.notes
        self._capabilities = capabilities
        self.unpaid = unpaid
        self.mirrors = mirrors
        self.formats = formats
        self.nodes = nodes
        self._in_shortage: Counter[str] = Counter()  # bytes, by identity

    def admit(self, command: metadata_pb2.OwnCommand) -> None:
        """Check what depends on no earlier command, when it arrives. Raises RefusedError, NoSpaceError."""
        notes = self._notes[command.caller.session_id]
        if notes.grants is None:
            return
        operation, change = change_of(command)
        change.ClearField("caller")
        if not command.operation or _needs_more_than_leases(command):
            raise RefusedError("no mount answers such a change by itself")
        if command.made and notes.numbers.operation_of(command.made) != command.operation:
            raise RefusedError(f"inode number {command.made} was not granted for this operation")
        if command.for_pack and not notes.numbers:
            self.formats.require(Feature.DELEGATION, RefusedError)
        if command.HasField("held"):
            self.formats.require(Feature.HELD_FILES, RefusedError)
            check_held(command)
        if command.commit_write.stripes:
            self.formats.require(Feature.LONG_DELEGATED, RefusedError)
        self._check_space(notes, command, grows=operation.grows)

    def _check_space(self, notes: Notes, command: metadata_pb2.OwnCommand, *, grows: bool) -> None:
        shortage = self._machine.keeper.short_of_space
        if not shortage:
            self._in_shortage.clear()
        elif grows:
            if self._in_shortage[notes.identity] >= SHORTAGE_MAX_BYTES:
                raise NoSpaceError(shortage)
            self._in_shortage[notes.identity] += weight_bytes(command)

    def packs(self, session: int, named: Iterable[metadata_pb2.OwnPack]) -> list[metadata_pb2.OwnPack]:
        """The packs of the session's identity that are not outdated. Other files go into the log."""
        notes = self._notes[session]
        return [
            each
            for each in named
            if not is_outdated(self.nodes, each.stripe)
            if notes.grants is None or self._capabilities.may_write(notes.identity, notes.grants, each.stripe)
        ]

    def perform(self, command: metadata_pb2.OwnCommand) -> Outcome:
        """Check an admitted command against the state, and execute it. Raises as an ordinary request."""
        grants = self._notes[command.caller.session_id].grants
        if grants is not None:
            self._machine.read(lambda state: self._check(state, grants, command))
        if self.mirrors.is_used and not self._machine.remembered(command):
            self.mirrors.check(*change_of(command), command.caller.session_id, is_answered=True)
        stripes = command.commit_write.stripes
        if (
            stripes
            and any(is_outdated(self.nodes, each) for each in stripes)
            and not self._machine.remembered(command)
        ):
            raise StaleError(f"inode {command.commit_write.inode}: disks of a new stripe have left")
        return self._machine.execute(command, now_ns=command.time_ns)

    def _check(
        self, state: SqliteState, grants: Mapping[int, ShareGrant], command: metadata_pb2.OwnCommand
    ) -> None:
        operation, change = change_of(command)
        check_change(state, grants, operation, change)
        self.unpaid.check(operation, change, is_answered=True)
        if operation is names.MAKE_NODE:
            parent = state.inodes.get(change.parent)
            if parent is not None and parent.is_dir and command.policy != policy_below(state, parent):
                raise StaleError(f"directory {parent.inode} has another policy")
        elif operation is names.RENAME and change.parent != change.new_parent:
            moved = map(state.inodes.get, filter(None, operation.reaches(state, change)))
            if any(row is not None and row.is_dir for row in moved):
                raise RefusedError("only the master moves a directory into another one")


def _needs_more_than_leases(command: metadata_pb2.OwnCommand) -> bool:
    """Whether the ordinary request would meet further checks or recalls."""
    attributes, commit = command.set_attr, command.commit_write
    return (
        attributes.size_bytes != 0
        or attributes.HasField("flags")
        or len(commit.stripes) > DELEGATED_STRIPES_MAX
        or any(stripe.holes for stripe in commit.stripes)
        or bool(commit.patches or command.rename.flags & RENAME_WHITEOUT)
    )
