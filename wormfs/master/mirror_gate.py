"""Keeps the targets of mirrors read-only, and lets their users see one instant at a time.

Users reach the snapshot that a target shows (metadata/state/mirror_view.py). Its working tree is open only
to the session that receives into it, and to the master's maintenance. A mastership knows its own receivers,
so that of an earlier master can change nothing.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any, NamedTuple

import trio

from wormfs.core.errors import ReadOnlyError, StaleError
from wormfs.core.leases.holdings import BUCKETS
from wormfs.core.model.mirrors import FROZEN
from wormfs.core.model.records import Inode
from wormfs.core.model.snapshot_inodes import MADE_UP, MIRROR_SLOT, parts_of, real_inode
from wormfs.core.state import Touch
from wormfs.master.admission import SessionAdmission
from wormfs.master.recalls import Recalls
from wormfs.metadata.operations import attributes, content, internal
from wormfs.metadata.operations.record import Operation
from wormfs.metadata.state.sqlite_state import SqliteState

PACKING_LABEL = "packing and dedup"
COMPACTION_LABEL = "compaction of patches"
_MAINTENANCE = frozenset(
    {
        content.REPLACE_STRIPE,
        content.MOVE_CHUNKS,
        content.COMPACT_PATCHES,
        internal.PACK_FILES,
        internal.MERGE_PACKS,
        internal.MERGE_STRIPES,
        attributes.TELL_READS,
    }
)
_RECALLED_NAMES = 200
_is_receiving: ContextVar[bool] = ContextVar("receiving", default=False)
_ignores_quotas: ContextVar[bool] = ContextVar("ignores quotas", default=False)


class Changed(NamedTuple):
    """What users may have cached of a share, and will see differently. Inodes are real ones."""

    inodes: Collection[int]
    names: Mapping[int, Collection[bytes]]  # by directory
    ends_all: bool = False  # the share stops showing snapshots, or begins to


@contextmanager
def as_receiver(*, beyond_quotas: bool = False) -> Iterator[None]:
    """In this block, what the task performs on the master may use working trees."""
    receiving, ignoring = _is_receiving.set(True), _ignores_quotas.set(beyond_quotas)
    try:
        yield
    finally:
        _is_receiving.reset(receiving)
        _ignores_quotas.reset(ignoring)


def is_receiver() -> bool:
    """Whether the task is in a block of `as_receiver`."""
    return _is_receiving.get()


def ignores_quotas() -> bool:
    """Whether that block was begun with `beyond_quotas`."""
    return _ignores_quotas.get()


class MirrorGate:
    """One for each mastership."""

    def __init__(self, admission: SessionAdmission, recalls: Recalls, lease_s: float) -> None:
        self._machine = admission.machine
        self._leases = admission.leases
        self._recalls = recalls
        self._lease_s = lease_s
        self.receivers: dict[int, int] = {}
        """By share, the session that receives into it."""
        self.holding: dict[int, trio.Event] = {}  # by share

    @property
    def is_used(self) -> bool:
        """Whether any share is read-only for its mirror."""
        return bool(self._machine.keeper.identity.mirrors.read_only)

    def is_closed(self, share: int, session: int) -> bool:
        """Whether a session may change nothing in a share."""
        return (
            share in self._machine.keeper.identity.mirrors.read_only and self.receivers.get(share) != session
        )

    def check(
        self, operation: Operation[Any, Any], request: Any, session: int, *, is_answered: bool = False
    ) -> bool:
        """Raise ReadOnlyError or StaleError for a request that may not use a working tree.

        `is_answered`: it is for a change that a mount has accepted already, as a delegated command is.
        Returns whether the request is a user's.
        """
        if is_receiver() or operation in _MAINTENANCE or session in self.receivers.values():
            return False
        return self._machine.read(lambda state: self._check(state, operation, request, session, is_answered))

    def _check(
        self,
        state: SqliteState,
        operation: Operation[Any, Any],
        request: Any,
        session: int,
        is_answered: bool,
    ) -> bool:
        for field, inode in _named(operation, request):
            row = state.inodes.get(inode) if inode < MADE_UP else None
            if row is None or row.share not in state.mirrors.read_only:
                continue
            mirror, share = state.mirrors.all[row.share], state.shares.all[row.share]
            if operation is internal.LOCK_STEP and not request.HasField("change"):  # a lock has expired
                return False
            if operation is internal.LOCK_STEP or (
                operation.changes(request) and field not in operation.only_reads
            ):
                flushes = is_answered or operation.needs_write_lease
                if not (flushes and mirror.role in FROZEN) and not self._was_done(request, is_answered):
                    raise ReadOnlyError(f"the share {share.name} is the target of a mirror, and read-only")
            elif mirror.shown and inode != share.inode:
                if session and state.sessions.label(session) in (PACKING_LABEL, COMPACTION_LABEL):
                    return False
                raise StaleError(f"inode {inode}: its share has become the target of a mirror")
        return True

    def _was_done(self, request: Any, is_answered: bool) -> bool:
        """A command from before keeps its reply when the client repeats it."""
        return not is_answered and self._machine.remembered(request) is not None

    # --- showing another instant --------------------------------------------------------------

    async def wait(self, operation: Operation[Any, Any], request: Any, session: int) -> None:
        """Hold a user's request back while its share changes to another instant."""
        while self.holding and not (operation.ends_reads or is_receiver()):
            shares = self._machine.read(partial(_shares_of, operation=operation, request=request))
            held = [each for each in shares if each in self.holding and self.is_closed(each, session)]
            if not held:
                return
            await self.holding[held[0]].wait()

    async def show(self, share: int, changed: Changed | None, switch: Callable[[], object]) -> None:
        """Call `switch`, which changes what a share shows, so that nobody sees parts of both states.

        Caches are recalled before, while requests wait. `changed` None: too much to recall, so the leases
        must expire. Raises NotMasterError, and what `switch` raises.
        """
        self.holding[share] = done = trio.Event()
        try:
            if changed is None and self._is_read(share):
                await trio.sleep(self._lease_s * (1 + 2 / BUCKETS))
            await self._recall(share, changed)
            switch()
            await self._recall(share, changed)  # reads that were under way have got new leases
            await self._machine.log.wait_durable(self._machine.sequence)
        finally:
            del self.holding[share]
            done.set()

    def _leased(self, share: int, changed: Changed | None) -> list[int]:
        def find(state: SqliteState) -> list[int]:
            shown = self._leases.shown
            is_all = changed is None or changed.ends_all
            numbers = (
                shown
                if changed is None or is_all
                else [each for inode in changed.inodes for each in shown.of(inode)]
            )
            own = [each for each in numbers if parts_of(each).slot == MIRROR_SLOT]
            if is_all:
                own = [
                    each
                    for each in own
                    if self._leases.is_open(each) and state.kept.share_of(real_inode(each)) == share
                ]
            return [*own, state.shares.all[share].inode]

        return self._machine.read(find)

    def _is_read(self, share: int) -> bool:
        top = self._machine.keeper.identity.shares.all[share].inode
        is_any_leased = any(parts_of(each).slot == MIRROR_SLOT for each in self._leases.shown)
        return is_any_leased or bool(self._leases.other_readers(self.receivers.get(share, 0), top))

    async def _recall(self, share: int, changed: Changed | None) -> None:
        inodes = self._leased(share, changed)
        for inode in inodes:
            names = sorted(changed.names.get(real_inode(inode), ())) if changed else []
            for first in range(0, len(names), _RECALLED_NAMES):
                self._recalls.recall_readers(
                    0, 0, [Touch(inode, tuple(names[first : first + _RECALLED_NAMES]))]
                )
            if not names:
                row = self._machine.read(partial(_last_row, inode=inode))
                self._recalls.recall_readers(0, 0, [Touch(inode, data=row is None or row.is_file)])
        await self._recalls.wait_answered(self._leases.owed_to(0, inodes))


def _last_row(state: SqliteState, inode: int) -> Inode | None:
    return state.kept.last_row(real_inode(inode))


def _shares_of(state: SqliteState, operation: Operation[Any, Any], request: Any) -> set[int]:
    return {state.kept.share_of(real_inode(inode)) for _, inode in _named(operation, request)}


def _named(operation: Operation[Any, Any], request: Any) -> Iterator[tuple[str, int]]:
    for field in operation.inodes:
        value = getattr(request, field, ())
        for inode in (value,) if isinstance(value, int) else value:
            yield field, inode
