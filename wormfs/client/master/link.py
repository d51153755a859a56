"""Keeps a session alive at the master: opens it, resumes it on new connections, and renews its leases.

A session is not tied to a connection: after a lost connection the client resumes the session on a new one,
and lists all that it holds. While a call hangs, the client looks for another master, or for a new connection
to the same one, and then gives the old connection up (link_watch.py).
"""

import logging
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any, NoReturn

import trio
from google.protobuf.message import Message

from wormfs.client.journal.commands import KeptSession
from wormfs.client.journal.records import Journal
from wormfs.client.master.clock import MasterClock
from wormfs.client.master.delegated_commands import DelegatedCommands
from wormfs.client.master.kept_entries import KeptEntries
from wormfs.client.master.lease import LEASE_MARGIN_S, RecallOrder, SessionLease
from wormfs.client.master.link_watch import LinkWatch
from wormfs.client.master.operations import Operations
from wormfs.client.master.outage import Outage
from wormfs.client.master.owner import SessionOwner
from wormfs.client.master.peers import PeerTable
from wormfs.client.master.search import election_within
from wormfs.client.master.share_root import ShareRoot
from wormfs.client.options import ClientOptions
from wormfs.core.errors import (
    BusyError,
    DeadlineError,
    UnavailableError,
    WormError,
)
from wormfs.core.features import Feature
from wormfs.core.repeats import RepeatFilter
from wormfs.core.wording import counted
from wormfs.metadata.operations.index import BY_METHOD
from wormfs.rpc.methods import (
    METADATA_CLOSE_SESSION,
    METADATA_CONFIRM_OWN,
    METADATA_OPEN_SESSION,
    METADATA_RECALL_DONE,
    METADATA_RENEW_SESSION,
    Method,
    Reply,
    Request,
)
from wormfs.rpc.stream_client import CallReply, StreamConnection
from wormfs.rpc.v1 import metadata_pb2

log = logging.getLogger(__name__)

TRY_S = 10.0
"""For one attempt at a call. Recalls and restarts of the master may delay a reply for a lease's length."""
RESUME_S = 3.0
"""For one attempt to resume. Only the log in etcd can delay the reply."""
WATCHED_PAUSE_S = 1.0
"""Between the renewals of a mount while somebody looks at its activity."""
RETRY_PAUSE_MAX_S = 0.2
"""The longest pause between attempts while there is no master: about a tenth of an election."""


@dataclass(frozen=True, slots=True)
class SessionConnection:
    """The connection the session lives on now."""

    connection: StreamConnection
    incarnation: int
    pushes_before: int  # the number of pushes on all earlier connections


class SessionLink:
    """A session's connection to the master, and its leases."""

    def __init__(
        self,
        peers: PeerTable,
        label: str,
        options: ClientOptions,
        root: ShareRoot,
        operations: Operations,
        on_question: Callable[[Message, StreamConnection, int], bool],
    ) -> None:
        """`on_question`: as Questions.arrived."""
        self._peers = peers
        self._label = label
        self._options = options
        self.root = root
        self._on_question = on_question
        self.owner: SessionOwner
        self.session_id = 0
        """The master's id for this session."""
        self.cluster_id = ""
        self.attempts = 0
        """Counts the attempts to open or resume the session. Does not change while one connection lives."""
        self._incarnation = 0  # counts the session ids used
        self.allocation_epoch = 0
        """Changes when the stripes that were allocated so far may not belong to the session any more."""
        self.master_is_older = False  # than the client: see ClientSession.check_master
        self.current: SessionConnection | None = None
        self._linked = trio.Event()
        self._linking = trio.Lock()
        self._watch = LinkWatch(peers)
        self.connect_ahead = self._watch.connect_ahead
        self.outage = Outage(options.no_master_s, options.deadline_s, is_hard=options.hard)
        self.lease = SessionLease()
        self.lease_left_s = self.lease.left_s
        self.recalls = RecallOrder()
        self.clock = MasterClock()
        self.delegated = DelegatedCommands(self, operations, root)
        self._kept = KeptEntries()
        self.report_activity: Callable[[], bytes] = bytes
        """Makes RenewSessionRequest.activity."""
        self._is_watched = False
        self.outlives_process = False  # the master keeps the session for the mount's next process
        self._record: KeptSession | None = None
        self._first_attempt = 0
        self.left_id = 0  # of an earlier process's session, until its commands are finished
        self._takes_over = False  # until the master has answered this process

    def keep_in(self, journal: Journal) -> None:
        """Use the journal, and continue the session of an earlier process."""
        self._record = KeptSession(journal)
        self._kept.keep_in(journal)
        self._first_attempt = journal.first_number
        if (reply := self._record.left) is not None:
            self.session_id = self.left_id = reply.session_id
            self._incarnation, self._takes_over, self.cluster_id = 1, True, reply.cluster_id
            self.root.note(reply)
            self.root.share = self.root.name  # whatever the settings say by now
            self.lease.trusted_until_s = trio.current_time() + (reply.cache_ms or reply.lease_ms) / 1000

    @property
    def connection(self) -> StreamConnection | None:
        """The connection on which the session was opened or resumed, while it lives."""
        link = self.current
        return None if link is None or link.connection.closed.is_set() else link.connection

    @property
    def is_connected(self) -> bool:
        """Whether there is a connection to the master, as far as is known."""
        return self.connection is not None

    @property
    def awaits_first_session(self) -> bool:
        """Whether this is a hard mount that has had no session yet. It runs even if no master answers."""
        return self._options.hard and not self.session_id

    @property
    def keeps_changes(self) -> bool:
        """Whether the next master may need answered changes that this session has kept."""
        return bool(len(self._kept) or self.delegated.unconfirmed_count)

    # --- single attempts -----------------------------------------------------------------

    async def ask_now(
        self, method: Method[Request, Reply], make: Callable[[], Request | None]
    ) -> Reply | None:
        """Send the request that `make` builds, once only. If `make` returns None, send nothing.

        If no reply comes (UnavailableError), the connection is closed. The next resume reports the state.
        """
        deadline_s = trio.current_time() + TRY_S
        link = self.current
        while True:
            if link is None or link is not self.current or link.connection.closed.is_set():
                link = await self.relink(deadline_s)
            elif not (self.delegated.must_resend and await self.waited_for_delegated(method, deadline_s)):
                break
        request: Any = make()
        if request is None:
            return None
        request.session_id = self.session_id
        try:
            return (await self.ask(link, method, request, deadline_s)).message
        except UnavailableError, trio.Cancelled:
            self.unlink(link)
            raise

    async def waited_for_delegated(self, method: Method[Any, Any], deadline_s: float) -> bool:
        """Wait for one attempt to send the delegated commands again.

        False: the method need not follow them.
        """
        if method is METADATA_CONFIRM_OWN or method is METADATA_RECALL_DONE:
            return False
        with trio.move_on_at(deadline_s):
            await self.delegated.wait_round()
            return True
        raise DeadlineError("the master has not taken this mount's earlier changes yet")

    async def ask(
        self,
        link: SessionConnection,
        method: Method[Request, Reply],
        request: Request,
        deadline_s: float,
        *,
        remembered: bool = False,
    ) -> CallReply[Reply]:
        """Try once. `remembered`: an earlier attempt may have been done, so the reply may be an old one."""
        sent_s = trio.current_time()
        begun = self._watch.begin(link.connection)
        try:
            reply = await link.connection.call(
                method,
                self.root.outward(method, request),
                timeout_s=max(0.01, min(TRY_S, deadline_s - sent_s)),
                idle_until=self.owner.idle_until(),
            )
            self.root.inward(reply.message)
        except UnavailableError:
            raise
        except trio.Cancelled:
            if BY_METHOD[method].opens:
                self.unlink(link)
            raise
        except WormError:
            self._check_kept(link)
            raise
        finally:
            self._watch.end(begun)
        self._check_kept(link)
        self.lease.heard(now_s := trio.current_time())
        if remembered or now_s - sent_s > LEASE_MARGIN_S:
            reply.pushes_seen = -1  # the reply may be old: its leases have ended
        else:
            reply.pushes_seen += link.pushes_before
        return reply

    def _check_kept(self, link: SessionConnection) -> None:
        """Refuse a reply if its connection was given up: log entries pushed before it were not kept."""
        if self.current is not link:
            raise UnavailableError(f"{link.connection.address}: the connection was closed meanwhile")

    # --- the connection ------------------------------------------------------------------

    def give_up_connection(self) -> None:
        """Make the session resume on a new connection, and report all it holds."""
        self.unlink(self.current)

    def unlink(self, link: SessionConnection | None) -> None:
        """Give this connection up, if the session still lives on it."""
        if link is not None and self.current is link:
            self.current = None
            self.recalls.connection_lost()
            self.delegated.disconnected()
            link.connection.on_push = None  # late entries are not kept: the next master got the list already
            link.connection.close()

    async def relink(self, deadline_s: float) -> SessionConnection:
        """Open or resume the session, unless it has a connection. Raises UnavailableError."""
        failed_before = self.outage.search_count
        with trio.move_on_at(deadline_s):
            async with self._linking:
                link = self.current
                if link is not None and not link.connection.closed.is_set():
                    return link
                if self.outage.search_count != failed_before:  # another task searched meanwhile
                    self.outage.raise_again()
                return await self._dial()
        raise DeadlineError(self.outage.why)

    async def _dial(self) -> SessionConnection:
        self.current = None
        self.delegated.disconnected()
        self.root.check(trio.current_time())
        try:
            connection = self._watch.take_found() or await self._search_master()
        except UnavailableError as error:
            self.outage.goes_on(error)
            raise
        pushes_before = self.recalls.connected()
        connection.on_push = partial(self._on_push, connection, pushes_before)
        try:
            return await self._introduce(connection, pushes_before)
        except BaseException:
            connection.on_push = None
            connection.close()
            raise

    async def _search_master(self) -> StreamConnection:
        """A new session waits for an election, as a command does. Open and hard ones search again."""
        left_s = 0.0 if self.attempts or self.awaits_first_session else self._options.deadline_s / 2
        return await self._peers.reach_master(election_s=election_within(left_s, self._options.connect_s))

    def _introduction(self) -> metadata_pb2.OpenSessionRequest:
        """All that the session holds. This ends its reservations."""
        return metadata_pb2.OpenSessionRequest(
            session_id=self.session_id,
            attempt=self._first_attempt + self.attempts,
            is_supervised=self._record is not None,
            takes_over=self._takes_over,
            is_hard=self._options.hard,
            label=self._label,
            open_inodes=self.owner.open_inodes(),
            write_leases=self.owner.write_leases(),
            cached_ms=int(max(0.0, self.lease.trusted_until_s - trio.current_time()) * 1000) + 1,
            keeps_entries=self._options.early_answers,
            keeps_others=self._options.early_answers,
            gives_way=self.owner.gives_way,
            has_kernel=self.owner.has_kernel,
            features=list(Feature),
            reads_holes=True,
            reads_shared=True,
            reads_sealed=True,
            reads_patches=True,
            knows_acls=self.root.checks_acls,
            kept_entries=self._kept.all(),
            locks=self.owner.held_locks(),
            share=self.root.share,
            share_root=self.root.mounted.root if self.root.mounted else 0,
            identity=self.root.identity,
            answers_itself=self.owner.has_kernel
            and self._options.own_answers
            and self._options.early_answers,
            answers_in_share=True,
            exclusive_leases=self.delegated.inodes(),
            number_grants=self.delegated.grants(),
            unsaved=self.owner.release_reservations(),
        )

    async def _introduce(self, connection: StreamConnection, pushes_before: int) -> SessionConnection:
        self.attempts += 1
        request = self.root.outward(METADATA_OPEN_SESSION, self._introduction())
        request.is_relayed = connection.is_relayed
        sent_s = trio.current_time()
        self.lease.resuming(sent_s)
        # Be patient with a new session: each failed attempt may leave one behind at the master.
        try_s = RESUME_S if self.session_id else TRY_S
        reply = (await connection.call(METADATA_OPEN_SESSION, request, timeout_s=try_s)).message
        self.root.note(reply, trio.current_time())
        self._note_expiry()
        if self._takes_over and self._record is not None:
            self.owner.on_expired_writes(reply.expired_writes)
            if reply.trusts_claims and self._record.has_expired:  # the last master may have given them away
                self.owner.on_expiry()
        if reply.entries_lost:
            inodes = self._kept.inodes()
            log.error(
                "lost: %s that a master had answered before it failed; the next master cannot replay them; "
                "affected inodes: %s",
                counted(len(self._kept), "change"),
                ", ".join(map(str, sorted(inodes))) if inodes else "unknown",
            )
            self.owner.on_lost(inodes)
        self._kept.clear()
        self.delegated.connected(connection, reply)
        kept = bool(self.session_id) and reply.resumed and reply.session_id == self.session_id
        self.allocation_epoch += reply.entries_lost or not kept
        if kept:
            self.owner.on_resumed(frozenset(reply.granted_write_leases))
        else:
            if self.session_id:
                log.warning(
                    "this mount was evicted, or cut off for too long: it has a new session, without "
                    "its locks and leases"
                )
                self.owner.on_replaced()
            self._incarnation += 1
        self.owner.on_quotas_known(has_quotas=reply.has_quotas)
        self.clock.reset()
        self.clock.synchronize(reply.time_ns)
        self.master_is_older = not reply.time_ns
        if reply.lost_locks:
            self.owner.on_locks_lost(reply.lost_locks)
        self.session_id = reply.session_id
        self.cluster_id = reply.cluster_id
        self.outlives_process, self._takes_over = reply.outlives_process, False
        self.lease.length_s = reply.lease_ms / 1000
        self.lease.cache_s = reply.cache_ms / 1000 or inf
        self.lease.heard(trio.current_time())
        self.lease.extend(sent_s)
        if self._record is not None:
            self._record.extend(self.lease.valid_s(), reply)
        self.outage.ended(reply.disks_expected_ms / 1000)
        self.current = SessionConnection(connection, self._incarnation, pushes_before)
        self._linked.set()
        return self.current

    def _on_push(self, connection: StreamConnection, pushes_before: int, message: Message) -> bool:
        if not isinstance(message, metadata_pb2.KeepEntries):
            self.root.inward(message)
            return self._on_question(message, connection, pushes_before + connection.pushes_seen)
        if not self._kept.keep(message.settled_sequence, message.first_sequence, message.entries):
            log.error("log entries from the master have a gap: the connection is closed")
            link = self.current
            if link is not None and link.connection is connection:
                self.unlink(link)
            else:
                connection.close()
        return False

    # --- leases --------------------------------------------------------------------------

    async def have_leases(self) -> None:
        """Wait until the session's leases are valid. UnavailableError if that takes too long."""
        with trio.move_on_after(self._options.patience_s):
            await self.lease.wait_extended()
            return
        raise DeadlineError("the session's lease was not renewed within the deadline")

    def _note_expiry(self) -> None:
        if self.lease.has_expired():
            self.owner.on_expiry()

    async def run(self, *, task_status: trio.TaskStatus[None]) -> None:
        """Open the session, then keep its lease alive until cancelled."""
        try:
            await self.relink(trio.current_time() + self._options.deadline_s)
        except WormError as error:
            # A refusal prevents a mount. After a takeover the mount is there, and its callers get the error.
            is_mounted = self._first_attempt > 0
            if not (self.awaits_first_session and (is_mounted or isinstance(error, UnavailableError))):
                raise
        task_status.started()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch.run)
            nursery.start_soon(self._watch.leave_relays, lambda: self.connection)
            nursery.start_soon(self.delegated.run)
            nursery.start_soon(self._note_expiries)
            nursery.start_soon(self._keep_alive)

    async def _note_expiries(self) -> NoReturn:
        while True:
            await trio.sleep_until(self.lease.valid_until_s)
            if not self.lease.valid_s():  # else they were extended, and might end between the next two lines
                self._note_expiry()
                await self.lease.wait_extended()

    async def _keep_alive(self) -> NoReturn:
        unrenewed = RepeatFilter()
        while True:
            began_s = trio.current_time()
            try:
                await self._renew()
            except WormError as error:
                if unrenewed.is_news(error.message):
                    what = "renew the session" if isinstance(error, BusyError) else "answer"
                    log.warning("the master does not %s: %s", what, error.message)
                if trio.current_time() < began_s + RETRY_PAUSE_MAX_S:  # else `_watch` must see no gap
                    await trio.sleep(RETRY_PAUSE_MAX_S)
            else:
                if unrenewed.ends():
                    log.warning("the master answers again")
                pause_s = self.lease.renewal_s
                with trio.move_on_after(min(pause_s, WATCHED_PAUSE_S) if self._is_watched else pause_s):
                    await self._linked.wait()  # a new master waits for this renewal before it serves others

    async def _renew(self) -> None:
        patience_s = self.lease.length_s / 3
        link = self.current
        if link is None or link.connection.closed.is_set():
            link = await self.relink(trio.current_time() + self.lease.length_s)
        self._linked = trio.Event()
        sent_s = trio.current_time()
        request = metadata_pb2.RenewSessionRequest(
            session_id=self.session_id, activity=self.report_activity(), needs_disks=self.outage.needs_disks
        )
        try:
            reply = await self.ask(link, METADATA_RENEW_SESSION, request, sent_s + patience_s)
        except DeadlineError:
            raise  # `_watch` decides whether another connection is better
        except UnavailableError:
            self.unlink(link)
            raise
        self._is_watched = reply.message.watched and bool(request.activity)
        if reply.message.known:
            self.clock.synchronize(reply.message.time_ns)
            if reply.message.recalls_extended:
                self.outage.log_waiting("too many disks are offline")
                self.lease.recalls_extended(sent_s)
            self.lease.renewed(sent_s, link.connection)
            if self._record is not None:
                self._record.extend(self.lease.valid_s())
            self._kept.settle(reply.message.settled_sequence)
        else:
            self.unlink(link)
            await self.relink(trio.current_time() + self.lease.length_s)

    async def close(self) -> None:
        """End the session; what it allocated and did not commit becomes garbage."""
        if self.left_id:  # this process could not take over, but the next one may
            return
        link, has_all = self.current, False
        try:
            if link is None and self.session_id and not self.outage.has_begun:  # as after a cancelled open
                link = await self.relink(trio.current_time() + self._options.connect_s)
            if link is None or link.connection.closed.is_set():
                return
            request = metadata_pb2.CloseSessionRequest(session_id=self.session_id)
            await link.connection.call(METADATA_CLOSE_SESSION, request, timeout_s=2.0)
            has_all = not self.delegated.must_resend  # the delegated commands went ahead of this request
            link.connection.close()
        finally:
            if not has_all:
                self.delegated.log_unconfirmed("the mount ends before the master has confirmed them")
