"""Decides which requests the master serves: those that come on their session's connection.

After a restart it serves none before the grace period is over, or all sessions have resumed.

A request that meets a full cluster waits while garbage is deleted, or the trash or the old data of a mirror
gives way (workers/collector.py, workers/trash.py, workers/mirroring/old_data.py).
"""

import math
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TypeVar

import trio

from wormfs.core.auth.rights import ShareGrant
from wormfs.core.errors import (
    InvalidError,
    NoSpaceError,
    NotMasterError,
    SessionExpiredError,
    UnavailableError,
)
from wormfs.core.features import ALL_FEATURES, Feature
from wormfs.core.leases.table import LeaseTable, first_recall_of
from wormfs.core.limits import RECALL_LIMIT_S
from wormfs.master.number_grants import GrantedNumbers
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.registry import Connection
from wormfs.rpc.v1.types_pb2 import Caller

T = TypeVar("T")
WAIT_S = 15.0
"""The longest wait of one request: less than a mount's deadline."""
_ANSWER_S = 5.0
"""A mount's requests stop waiting this long before an unanswered recall would get it fenced."""
_PAUSE_S = 0.2
_NARROW_S = 300.0
"""After waiting in vain for the space of wide stripes, writers take narrow ones at once for so long."""

MIRROR_LABEL = "mirrors"
"""Of the sessions with which a master reads and writes for mirrors. They end with it."""


class SpaceWaits:
    """The trash and mirrors give way before space runs out, so only a writer that outruns them gets here."""

    def __init__(self, machine: Machine, leases: LeaseTable) -> None:
        self._machine = machine
        self._leases = leases
        self._held: list[Caller] = []
        self._until_s: dict[tuple[int, int], float] = {}  # by session and operation
        self.hurry: Callable[[], bool] = lambda: False
        """Has the trash give way at once. True if space is on its way."""
        self.is_collecting: Callable[[], bool] = lambda: False
        """See Collector.is_collecting."""
        self._narrow_until_s = -math.inf
        self.expects_old_data_freed: Callable[[], bool] = lambda: False
        """True if a mirror is about to free space on the disks, or has yet to count what it could free."""

    def _expects_chunks_freed(self) -> bool:
        return self.expects_old_data_freed() or self.is_collecting()

    async def for_disks(
        self,
        attempt: Callable[[], Awaitable[T]],
        caller: Caller,
        is_wasteful: Callable[[T], bool] = lambda _: False,
    ) -> T:
        """Repeat an attempt after NoSpaceError, while space is on its way.

        `is_wasteful`: a result takes more of the last space than it would after the garbage is gone.
        """
        until_s = 0.0
        while True:
            try:
                placed = await attempt()
            except NoSpaceError:
                until_s = until_s or self._deadline_s(caller)
                if self._is_over(caller, until_s) or not (self.hurry() or self._expects_chunks_freed()):
                    raise
            else:
                may_wait = is_wasteful(placed) and trio.current_time() >= self._narrow_until_s
                if not (may_wait and self.is_collecting()):
                    return placed
                until_s = until_s or self._deadline_s(caller)
                if self._is_over(caller, until_s):
                    self._narrow_until_s = trio.current_time() + _NARROW_S
                    return placed
            await trio.sleep(_PAUSE_S)

    def held_operations(self, session: int) -> list[int]:
        """Those of a session that wait in `for_metadata` now."""
        return [each.operation for each in self._held if each.session_id == session]

    async def for_metadata(self, error: Exception, caller: Caller) -> bool:
        """True if a request failed because the metadata was full, and space has been freed since."""
        keeper = self._machine.keeper
        if not isinstance(error, NoSpaceError) or not keeper.short_of_space:
            return False
        until_s, is_for_disks = self._deadline_s(caller), self._machine.are_disks_nearly_full()
        self._held.append(caller)
        try:
            while keeper.short_of_space:
                if self._is_over(caller, until_s):
                    return False
                if not (self.hurry() or (is_for_disks and self._expects_chunks_freed())):
                    return False
                await trio.sleep(_PAUSE_S)
            return True
        finally:
            self._held.remove(caller)

    def _is_over(self, caller: Caller, until_s: float) -> bool:
        """A flush makes many requests. All must end in time for its mount to answer a recall."""
        session = self._leases.sessions.get(caller.session_id)
        limits_s = [each.limit_s for each in session.recalls.values()] if session else []
        return trio.current_time() >= min(until_s, min(limits_s, default=math.inf) - _ANSWER_S)

    def _deadline_s(self, caller: Caller) -> float:
        """A retry keeps its first attempt's deadline. Else a mount would time out with EIO, not ENOSPC."""
        now_s = trio.current_time()
        if not caller.operation:
            return now_s + WAIT_S
        self._until_s = {key: each for key, each in self._until_s.items() if now_s < each + WAIT_S}
        return self._until_s.setdefault((caller.session_id, caller.operation), now_s + WAIT_S)


def check_connection(current: Mapping[int, object], session: int, connection: object) -> None:
    """Refuse a session's request unless it came on the session's connection in `current`.

    Raises UnavailableError. A client that gave an attempt up repeats the request on a new connection. If it
    got an error there, the error is not stored. So the old request, which may still arrive on the old
    connection, must do nothing.
    """
    if session and (connection is None or current.get(session) is not connection):
        raise UnavailableError(f"session {session} does not live on this connection: resume it")


@dataclass(slots=True)
class Notes:
    """What the master keeps about a session besides leases and locks."""

    attempt: int = 0  # number of the last OpenSession
    host: str = ""  # of the client: a name or an IP address
    is_relayed: bool = False  # then `host` is that of the relay
    identity: str = ""  # of the client, as in Rights; empty: it has none
    grants: Mapping[int, ShareGrant] | None = None  # as in Principal
    share: int = 0  # the number of the share that is its root; 0: it sees the cluster's root
    numbers: GrantedNumbers = field(
        default_factory=GrantedNumbers
    )  # for delegated commands, if it has `grants`
    label: str = ""  # for people
    activity: bytes = b""  # of a mount: its last RenewSessionRequest.activity
    features: frozenset[Feature] = ALL_FEATURES  # that the client knows
    gives_way: bool = False  # it gives up read leases for a session that takes a directory over
    idle_recalls: int = 0  # of exclusive leases, since it last asked for one or sent a delegated command
    closes: int = 0  # number of the last CloseFiles
    allocated: int = 0  # at least as many stripes as it has allocated and not committed
    expired_writes: dict[int, int] = field(default_factory=dict)  # by inode: `change` when its lease expired
    left_stripes: list[int] = field(default_factory=list)  # allocated to its earlier processes
    done: set[int] = field(default_factory=set)  # operations executed, above `acknowledged`
    changed_by_others: dict[int, set[int]] = field(default_factory=dict)
    """Inodes that resent commands came too late for, by the last operation of these commands."""


class SessionAdmission:
    """The sessions of one mastership. Lets their requests in, makes them wait, or refuses them."""

    def __init__(self, machine: Machine, lease_s: float) -> None:
        self.machine = machine
        self.leases = LeaseTable(
            lease_s=lease_s, recall_limit_s=RECALL_LIMIT_S, first_recall=first_recall_of(machine.epoch)
        )
        self.space_waits = SpaceWaits(machine, self.leases)
        self.connections: dict[int, Connection] = {}  # by session; gRPC callers have none, and 0
        self.notes: dict[int, Notes] = {}  # by session
        self._by_identity: dict[str, set[int]] = {}  # sessions; no set is empty
        self._lacking: dict[Feature, set[int]] = {each: set() for each in Feature}  # sessions
        self.confirmed = False  # replies wait until the log confirms the entries that they show
        self.has_served = False  # a request was served: kept entries can no longer be replayed
        self.has_ended = False  # no session is ended any more: requests would wait for ever
        self._grace_changed = trio.Event()
        self._has_admitted = False
        machine.protect_replay(lambda: self.confirmed and self.leases.in_grace and not self._has_admitted)

    async def admit(self, session: int, connection: Connection | None) -> None:
        """Return when the session may be served; 0: a request without a session.

        Kept entries come too late then.
        Raises SessionExpiredError, UnavailableError (the session must resume), NotMasterError (the mastership
        ended).
        """
        self.hear(session, connection)
        while self.leases.must_wait(session):
            self.check_running()
            await self._grace_changed.wait()
        self.check(session, connection)
        if not self.has_served:
            # With either engine, the log may have lost entries that clients saw.
            self._has_admitted = True
            self.machine.handover.begin_serving()
            self.has_served = True

    async def admit_session(self, session: int, connection: Connection | None) -> None:
        """As `admit`. Raises InvalidError for a request without a session."""
        if not session:
            raise InvalidError("this request needs a session")
        await self.admit(session, connection)

    def adopt(self, session: int, kept: Sequence[bytes]) -> bool:
        """Replay the entries that the session kept from an earlier master; False when that is too late."""
        if self.has_served or session not in self.leases.sessions:
            return self.machine.handover.has_kept(session, kept)
        return self.machine.handover.adopt(session, kept)

    async def wait_kept_entries(self) -> None:
        """Return when no session can replay kept entries any more: they come before all other changes."""
        while self.confirmed and self.leases.in_grace:
            await self._grace_changed.wait()

    def check(self, session: int, connection: Connection | None) -> None:
        """Check that the session may be served on this connection; after each wait, too.

        Raises SessionExpiredError, UnavailableError.
        """
        if session and session not in self.leases.sessions:
            raise SessionExpiredError(f"session {session} is unknown or has ended: open a new one")
        if session in self.leases.expired_sessions:
            # Its client may not know yet that the leases are gone. It learns this when it resumes.
            raise UnavailableError(f"session {session} was silent for too long: resume it")
        check_connection(self.connections, session, connection)

    def check_own(self, session: int, connection: Connection | None) -> None:
        """As check_connection, for messages about a session that may have ended."""
        if session in self.leases.sessions:
            check_connection(self.connections, session, connection)
            self.hear(session, connection)

    def present(self) -> list[Notes]:
        """The notes of all sessions that are not dormant."""
        return [each for session, each in self.notes.items() if session not in self.leases.dormant_sessions]

    def sessions_of(self, identity: str) -> Collection[int]:
        """The sessions whose notes have this identity."""
        return self._by_identity.get(identity, ())

    def identify(self, session: int, identity: str) -> Notes:
        """Note a session's identity. Returns its notes, which may be new."""
        self._forget_identity(session)
        notes = self.notes.setdefault(session, Notes())
        notes.identity = identity
        self._by_identity.setdefault(identity, set()).add(session)
        return notes

    def _forget_identity(self, session: int) -> None:
        if (notes := self.notes.get(session)) is not None:
            self._by_identity[notes.identity].remove(session)
            if not self._by_identity[notes.identity]:
                del self._by_identity[notes.identity]

    def set_features(self, session: int, features: frozenset[Feature]) -> None:
        """Note what a session's program knows."""
        self.notes[session].features = features
        for feature, lacking in self._lacking.items():
            (lacking.discard if feature in features else lacking.add)(session)

    def all_know(self, feature: Feature) -> bool:
        """Whether all sessions that are not dormant know a feature."""
        return self._lacking[feature] <= self.leases.dormant_sessions

    def forget(self, session: int) -> None:
        """A session has ended."""
        self.connections.pop(session, None)
        self._forget_identity(session)
        self.notes.pop(session, None)
        for lacking in self._lacking.values():
            lacking.discard(session)

    def check_running(self) -> None:
        """Raise NotMasterError when the mastership ended."""
        if self.has_ended:
            raise NotMasterError("this node is no longer the metadata master")

    def hear(self, session: int, connection: Connection | None) -> None:
        """Note a message of a session.

        It completes a resume: without one, the client may have given up the attempt.
        """
        lives_here = session and self.connections.get(session) is connection
        if lives_here and self.leases.heard(session, trio.current_time()):
            self.grace_changed()

    def grace_changed(self) -> None:
        """Wake the requests that wait for the end of a restart's grace period: they check it again."""
        self._grace_changed.set()
        self._grace_changed = trio.Event()
