"""Holds delegated commands back while the pack of one of them is being written.

The command that closes such a file has the file's bytes, or names the node that holds them. It waits here
with all later commands of its session. When the pack has come, they are performed in order. If it does not
come, the bytes go into the log; held ones are fetched first (held_extents.py). No command passes one that
lacks its bytes. The command that closes a longer file waits for the flush of its stripes. It waits as long as
the mount is connected, because only the mount can write them again.

Invariant: a session keeps the exclusive leases of all inodes that its waiting commands change.

The master may commit a stripe although its mount has not confirmed the flush. The log lists such a stripe
before its commit, so every later master knows it. It stays listed until all its chunks are known to be
durable, or until no file has it. workers/stripe_checks.py flushes and checks the chunks, and an fsync of the
file waits for its findings.
"""

import logging
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import islice, takewhile
from typing import NamedTuple

import trio

from wormfs.core.errors import DataLossError, DeadlineError, UnavailableError, WormError
from wormfs.core.events import StripesChecked, StripesUnchecked
from wormfs.core.features import Feature
from wormfs.core.limits import DELEGATED_PART_MAX_BYTES, NUMBER_MAX, PACK_WAIT_S, STRIPE_WIDTH_MAX
from wormfs.core.model.records import StripePlace
from wormfs.core.state import Decision
from wormfs.core.wording import counted
from wormfs.master.admission import SessionAdmission
from wormfs.master.delegated_gate import DelegatedGate, weight_bytes
from wormfs.master.held_extents import ExtentFetcher, with_bytes
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import metadata_pb2

SYNC_WAIT_S = 8.0
"""Clients repeat a request after 10 s."""
log = logging.getLogger(__name__)
DISCONNECTED_WAIT_S = 0.5
"""A mount without a connection may be dead, and then only this process has its last changes."""
FLUSH_WAIT_S = 1.5
"""Its stripes wait so long for the flush that the master asks for. By then nodes have begun one anyway."""
_FETCH_PAUSE_SHARE = 0.25
"""The pause between two tries to fetch held bytes is this part of the time that their command has waited."""
_LOOK_S = 0.02
QUEUE_MAX_BYTES = 32 << 20
QUEUE_MAX = 4096
"""Beyond these limits nothing waits. They are above the credit of a mount."""


def waits_for_mount(command: metadata_pb2.OwnCommand) -> bool:
    """Whether a delegated command needs a pack or a flush, which the mount's confirmation reports."""
    return command.for_pack or len(command.commit_write.stripes) > 0


def places_of(commands: Iterable[metadata_pb2.OwnCommand]) -> list[StripePlace]:
    """All stripes that these commands commit."""
    return [
        StripePlace(command.commit_write.inode, stripe.index, stripe.stripe_id)
        for command in commands
        for stripe in command.commit_write.stripes
    ]


def replace_failed(
    commands: Sequence[metadata_pb2.OwnCommand], failed: Sequence[metadata_pb2.FailedStripe]
) -> list[StripePlace]:
    """Put their replacements in the place of failed stripes. Returns those that have none."""
    if not failed:
        return []
    by_id = {each.stripe_id: each for each in failed}
    for command in commands:
        for stripe in command.commit_write.stripes:
            found = by_id.get(stripe.stripe_id)
            if found is not None and found.HasField("replacement"):
                stripe.CopyFrom(found.replacement)
    return [place for place in places_of(commands) if place.stripe_id in by_id]


class Flush(NamedTuple):
    """One flush of some disks."""

    disks: set[int]
    tried: trio.Event


class StripeFinding(Enum):
    """What the check of a stripe has shown."""

    DURABLE = auto()  # k+1 chunks are, or all
    WEAK = auto()  # fewer are, and the stripe could not be written anew yet
    LOST = auto()  # more than m chunks are missing


class UnflushedStripes:
    """The disks to flush, and the stripes to check."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._findings: dict[int, StripeFinding] = {}  # by stripe id
        self._may_have_any = True  # else an fsync need not read the state
        self.to_flush: Flush | None = None
        self.changed = trio.Event()
        """Set at the next finding."""
        self.on_added: Callable[[], None] = lambda: None

    def flush(self, commands: Iterable[metadata_pb2.OwnCommand]) -> trio.Event:
        """Have the disks of these commands' stripes flushed. The event is set when that was tried."""
        flush = self.to_flush = self.to_flush or Flush(set(), trio.Event())
        for command in commands:
            for stripe in command.commit_write.stripes:
                flush.disks.update(stripe.disks[:STRIPE_WIDTH_MAX])
        self.on_added()
        return flush.tried

    def check(self, session: int, places: Collection[StripePlace]) -> None:
        """List stripes of a session. Call this before their commit. Raises as Machine.change."""

        def decide(state: SqliteState) -> Decision:
            own = [each for each in places if max(each) <= NUMBER_MAX and _is_allocated(state, session, each)]
            if not own or not state.features.has(Feature.LONG_DELEGATED):
                return Decision(())
            return Decision((StripesUnchecked(*zip(*own, strict=True)),))

        if places:
            self._may_have_any = True
            self._machine.change(decide)
            self.on_added()

    # For the worker

    def places(self) -> list[StripePlace]:
        """All listed stripes."""
        found = self._machine.read(lambda state: state.unchecked.all()) if self._may_have_any else []
        self._may_have_any = bool(found)
        return found

    def note(self, stripe_id: int, finding: StripeFinding) -> None:
        """Let those go on who wait for this stripe."""
        self._findings[stripe_id] = finding
        self.changed.set()
        self.changed = trio.Event()

    def remove(self, stripe_ids: Sequence[int]) -> None:
        """These stripes need no more checks. Raises as Machine.change."""
        if stripe_ids:
            self._machine.change(lambda _: Decision((StripesChecked(tuple(stripe_ids)),)))
        for stripe_id in stripe_ids:
            self._findings.pop(stripe_id, None)

    # For fsync

    def not_durable(self) -> list[StripePlace]:
        """The places in files at which a stripe is not known to be durable."""
        owned = self._machine.read(lambda state: state.unchecked.owned()) if self._may_have_any else []
        return [each for each in owned if self._findings.get(each.stripe_id) is not StripeFinding.DURABLE]

    async def wait_durable(self, needed: Collection[int], is_used: Callable[[int], bool]) -> None:
        """Wait until the stripes of `needed` inodes are durable, and those of used ones were checked once.

        Only needed inodes cause errors: DataLossError, or DeadlineError if the client is to ask again.
        """
        deadline_s = trio.current_time() + SYNC_WAIT_S
        while places := self.not_durable():
            weak = [each for each in places if each.inode in needed]
            for inode, _, stripe_id in weak:
                if self._findings.get(stripe_id) is StripeFinding.LOST:
                    raise DataLossError.at(
                        inode, f"stripe {stripe_id} is lost: its writer died before it was flushed"
                    )
            is_late = trio.current_time() >= deadline_s
            if weak and is_late:
                raise DeadlineError.at(weak[0].inode, "too few chunks of a stripe are durable yet")
            is_pending = any(is_used(each.inode) and each.stripe_id not in self._findings for each in places)
            if not weak and (is_late or not is_pending):
                return
            with trio.move_on_at(deadline_s):
                await self.changed.wait()


def _is_allocated(state: SqliteState, session: int, place: StripePlace) -> bool:
    """A stripe that is not allocated was committed before, or cannot be."""
    allocation = state.allocations.get(place.stripe_id)
    return allocation is not None and allocation.session_id == session


class _QueuedCommand(NamedTuple):
    command: metadata_pb2.OwnCommand
    inodes: Sequence[int]
    size_bytes: int
    since_s: float


@dataclass(slots=True)
class _Queue:
    waiting: deque[_QueuedCommand] = field(default_factory=deque)
    inodes: Counter[int] = field(default_factory=Counter)
    size_bytes: int = 0
    bound_identity: str = ""
    flushed: trio.Event | None = None  # if the master has asked the nodes to flush the stripes
    flush_due_s: float = 0.0
    fetch: trio.Event | None = None  # the last try to get held bytes; set when it has ended
    fetch_due_s: float = 0.0

    def lacking(self) -> list[metadata_pb2.OwnCommand]:
        """The commands whose bytes only a holder has."""
        return [each.command for each in self.waiting if each.command.HasField("held")]


def _inline_bytes(command: metadata_pb2.OwnCommand) -> int:
    """About the bytes in its inline ranges. To count them exactly would copy them."""
    commit = command.commit_write
    if not commit.extents:
        return sum(command.held.lengths_bytes) if command.for_pack else 0
    return min(max(0, commit.size_bytes - commit.extents[0].offset_bytes), DELEGATED_PART_MAX_BYTES)


def give_places(commands: Iterable[metadata_pb2.OwnCommand], packs: Iterable[metadata_pb2.OwnPack]) -> None:
    """Note in each command where its bytes lie, if one of the packs has them. Other places are dropped."""
    places = {
        operation: (pack.stripe, offset_bytes)
        for pack in packs
        for operation, offset_bytes in zip(pack.operations, pack.offsets_bytes, strict=False)
    }
    for command in commands:
        if command.operation in places:
            stripe, command.place.offset_bytes = places[command.operation]
            command.place.stripe.CopyFrom(stripe)
        elif command.for_pack:
            command.ClearField("place")


class DelegatedQueues:
    """The waiting commands of all sessions."""

    def __init__(self, admission: SessionAdmission, gate: DelegatedGate) -> None:
        self._machine = admission.machine
        self.gate = gate
        self._notes = admission.notes
        self._sessions_of = admission.sessions_of
        self._connections = admission.connections
        self._admission = admission
        self._queues: dict[int, _Queue] = {}  # by session; none is empty
        self.sessions: Collection[int] = self._queues.keys()
        """Those with waiting commands."""
        self.unflushed = UnflushedStripes(admission.machine)
        self.fetcher = ExtentFetcher(gate.nodes)

    def add(self, command: metadata_pb2.OwnCommand) -> None:
        """Let a command wait. Its caller and time are final. Raises UnavailableError, and as `perform`."""
        session = command.caller.session_id
        queue = self._queues.setdefault(session, _Queue())
        inodes = [*command.touched, command.made] if command.made else command.touched[:]
        size_bytes, notes = _inline_bytes(command), self._notes[session]
        if notes.grants is not None:
            # It may lie about the size. A copy does not keep the rest of the request in memory.
            command = copy(command)
            size_bytes, queue.bound_identity = weight_bytes(command), notes.identity
        is_too_much = (
            self._counted_bytes(queue) + size_bytes > QUEUE_MAX_BYTES or len(queue.waiting) >= QUEUE_MAX
        )
        if is_too_much and (command.HasField("held") or queue.lacking()):  # performing would free nothing
            if not queue.waiting:
                del self._queues[session]
            raise UnavailableError(f"too many commands wait: session {session} must send them again")
        queue.waiting.append(_QueuedCommand(command, inodes, size_bytes, trio.current_time()))
        queue.inodes.update(inodes)
        queue.size_bytes += size_bytes
        queue.flushed = None
        if is_too_much:
            self.perform(session)

    def _counted_bytes(self, queue: _Queue) -> int:
        """All sessions of an identity that is bound to shares count together."""
        identity = queue.bound_identity
        if not identity:
            return queue.size_bytes
        queues = filter(None, map(self._queues.get, self._sessions_of(identity)))
        return sum([each.size_bytes for each in queues if each.bound_identity == identity])

    def inodes(self, session: int) -> Collection[int]:
        """The inodes that the waiting commands of a session change."""
        queue = self._queues.get(session)
        return queue.inodes.keys() if queue is not None else ()

    def operations(self, session: int) -> range:
        """From the first to the last waiting command of a session."""
        queue = self._queues.get(session)
        if queue is None:
            return range(0)
        return range(queue.waiting[0].command.operation, queue.waiting[-1].command.operation + 1)

    def place(
        self,
        session: int,
        through: int,
        packs: Iterable[metadata_pb2.OwnPack],
        failed: Sequence[metadata_pb2.FailedStripe] = (),
    ) -> None:
        """Note where the bytes of commands up to an operation lie. Raises as Machine.change."""
        if queue := self._queues.get(session):
            commands = (each.command for each in queue.waiting)
            due = list(takewhile(lambda each: each.operation <= through, commands))
            give_places(due, packs)
            self.unflushed.check(session, replace_failed(due, failed))

    def perform(self, session: int, through: int = NUMBER_MAX, most: int | None = None) -> bool:
        """Perform the waiting commands up to an operation, and those behind it that need no pack or flush.

        Without `through` it stops before the first file that lacks its bytes.
        Returns False if it has stopped after `most` of them.
        Raises what a command raises. All go on waiting then: those that were performed are remembered.
        """
        queue = self._queues.get(session)
        if queue is None:
            return True
        commands = islice((each.command for each in queue.waiting), most)
        due = list(takewhile(lambda each: each.operation <= through or not waits_for_mount(each), commands))
        if through == NUMBER_MAX:
            due = with_bytes(due)
        if through == NUMBER_MAX and (places := places_of(due)):
            if queue.flushed is None:
                queue.flushed = self.unflushed.flush(due)
            self.unflushed.check(session, places)
        with self._machine.together():
            for command in due:
                self.gate.perform(command)
        for _ in due:
            done = queue.waiting.popleft()
            queue.size_bytes -= done.size_bytes
            for inode in done.inodes:
                queue.inodes[inode] -= 1
                if not queue.inodes[inode]:
                    queue.inodes.pop(inode)
        if not queue.waiting:
            del self._queues[session]
        return len(due) != most or not queue.waiting

    def drop(self, session: int) -> None:
        """Forget the waiting commands of a session."""
        self._queues.pop(session, None)

    def _perform_all(self, session: int) -> None:
        self.perform(session)
        if (queue := self._queues.get(session)) is not None:
            first = queue.lacking()[0]
            raise UnavailableError(
                f"node {first.held.node} has not given the bytes of inode {first.commit_write.inode}"
            )

    def finish(self, session: int) -> None:
        """Perform all waiting commands of a session, because it loses leases that they need.

        They are dropped from the first one that lacks its bytes. So fetch these first, if the mount is gone.
        """
        self._or_drop(self._perform_all, session)

    def _or_drop(self, perform: Callable[[int], object], session: int) -> None:
        try:
            perform(session)
        except Exception as error:  # nonsense in a command may raise anything; it must not end the master
            changes = counted(len(self._queues[session].waiting), "change")
            log.error("session %d: %s may be lost, unless it comes back: %s", session, changes, error)
            self.drop(session)
            self._connections.pop(session, None)  # it must resume: no later command may pass these

    def perform_overdue(self, now_s: float) -> None:
        """Give up waiting for packs that are late. Call this several times a second."""
        for session, queue in list(self._queues.items()):
            connection = self._connections.get(session)
            is_connected = connection is not None and not connection.closed.is_set()
            waited_s = now_s - queue.waiting[0].since_s
            if waited_s <= (PACK_WAIT_S if is_connected else DISCONNECTED_WAIT_S):
                continue
            if now_s >= queue.fetch_due_s and self.fetch(session) is not None:
                queue.fetch_due_s = now_s + _FETCH_PAUSE_SHARE * waited_s
            if not self._waits_for_flush(queue, now_s, is_connected=is_connected):
                self._or_drop(self.perform, session)
                if session not in self._queues:
                    log.info("session %d: its pack has not come, so the files go into the metadata", session)

    def fetch(self, session: int) -> trio.Event | None:
        """Ask the holders for what waiting commands lack, unless that is under way. None: they lack nothing.

        The event is set when this try has ended.
        """
        queue = self._queues.get(session)
        if queue is None or self._admission.has_ended:
            return None
        if queue.fetch is None or queue.fetch.is_set():
            lacking = queue.lacking()
            queue.fetch = self.fetcher.start(lacking) if lacking else None
        return queue.fetch

    def needs_fetch(self, session: int, through: int) -> bool:
        """Whether a command up to an operation has neither its bytes nor a place in a pack."""
        queue = self._queues.get(session)
        due = takewhile(lambda each: each.command.operation <= through, queue.waiting if queue else ())
        return any(each.command.HasField("held") and not each.command.HasField("place") for each in due)

    async def wait_fetched(self, session: int) -> None:
        """Return when no waiting command lacks its bytes. The caller sets a deadline."""
        while (fetch := self.fetch(session)) is not None:
            await fetch.wait()

    async def wait_performed(self) -> None:
        """Before the master resigns: wait some seconds at most until the commands so far are in the log.

        A mount that has died cannot send them to the next master.
        """
        ends = {session: self.operations(session).stop for session in self._queues}
        with trio.move_on_after(PACK_WAIT_S + FLUSH_WAIT_S), suppress(WormError):
            for session, end in ends.items():
                while not self._admission.has_ended and 0 < self.operations(session).start < end:  # noqa: ASYNC110
                    await trio.sleep(_LOOK_S)
            if ends and not self._admission.has_ended:
                await self._machine.log.confirm()

    async def wait_flushed(self, session: int) -> None:
        """Have the stripes in the waiting commands of a dead mount flushed, before `finish`."""
        queue = self._queues.get(session)
        if queue is not None and self._waits_for_flush(queue, trio.current_time(), is_connected=False):
            assert queue.flushed is not None
            with trio.move_on_at(queue.flush_due_s):
                await queue.flushed.wait()

    def _waits_for_flush(self, queue: _Queue, now_s: float, *, is_connected: bool) -> bool:
        """A mount that is alive has the bytes, and writes a stripe again if its flush fails."""
        commands = [each.command for each in queue.waiting if each.command.commit_write.stripes]
        if is_connected or not commands:
            return bool(commands)
        if queue.flushed is None:
            queue.flushed, queue.flush_due_s = self.unflushed.flush(commands), now_s + FLUSH_WAIT_S
        return not queue.flushed.is_set() and now_s < queue.flush_due_s
