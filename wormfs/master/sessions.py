"""Sessions: opened, resumed after a lost connection or a restart, and ended."""

import logging
import os
from collections.abc import Iterable
from contextlib import ExitStack, suppress

import trio

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import (
    BusyError,
    FatalError,
    InvalidError,
    NotFoundError,
    NotSupportedError,
    UnavailableError,
    WormError,
)
from wormfs.core.features import Feature
from wormfs.core.leases import hard_sessions
from wormfs.core.limits import NUMBER_MAX, ROOT_INODE
from wormfs.core.shares.membership import share_named, shares_with
from wormfs.core.wording import printable
from wormfs.master.admission import MIRROR_LABEL, Notes, SessionAdmission
from wormfs.master.delegated_queue import DelegatedQueues
from wormfs.master.format_gate import client_features
from wormfs.master.locks import LockService
from wormfs.master.nodes import Nodes
from wormfs.master.number_grants import GrantedNumbers
from wormfs.master.placing import disks_expected_s, lacks_disks
from wormfs.master.quotas import Quotas
from wormfs.master.recalls import Recalls
from wormfs.master.removed_inodes import RemovedInodes
from wormfs.master.share_gate import ShareGate
from wormfs.master.speculative_replies import SpeculativeReplies
from wormfs.rpc.lock_messages import to_held
from wormfs.rpc.registry import Connection, DataBuffer, RequestContext
from wormfs.rpc.v1 import metadata_pb2, types_pb2
from wormfs.system import linux
from wormfs.system.processes import parent_of
from wormfs.system.worker import Worker, is_due, item

log = logging.getLogger(__name__)

TICK_S = 0.25
CACHE_S = 2.2
"""Where another node can take over: about the time of an election, so the next master waits for no cache."""
SESSIONS_MAX = 1000
"""Of one client's identity: it must not use up the master's memory."""
HARD_KEEP_S = 86400.0
"""A hard mount may be silent for so long, and still have its open files and unanswered commands."""
ORPHANS_KEPT_MAX = 10_000
LABEL_MAX = 200
LEFT_STRIPES_MAX = 1000
ACTIVITY_MAX_BYTES = 8 << 10
WATCHED_S = 30.0
"""Mounts report every second for this long after somebody asked for their activity."""
IGNORED_MAX = 3
IGNORED_S = 600.0
"""A client that is bound to shares gets no session after it ignored so many recalls in this time.

For each, somebody who changes a file waits 20 s. The connection is not broken: the client goes on renewing.
"""


def _one_line(label: str) -> str:
    """A label as logs and people may see it, whatever the client sent."""
    return printable(label, LABEL_MAX)


def _mark(request: metadata_pb2.OpenSessionRequest) -> str:
    return hard_sessions.HARD if request.is_hard else ""


class SessionService:
    """Serves requests about sessions. `run` must be running for sessions to end."""

    def __init__(
        self,
        admission: SessionAdmission,
        recalls: Recalls,
        nodes: Nodes,
        gate: ShareGate,
        quotas: Quotas,
        queues: DelegatedQueues,
        speculative: SpeculativeReplies,
    ) -> None:
        self._machine = admission.machine
        self._leases = admission.leases
        self._admission = admission
        self._recalls = recalls
        self._nodes = nodes
        self._gate = gate
        self._quotas = quotas
        self._queues = queues
        self._speculative = speculative
        self.locks = LockService(admission, recalls)
        self.removed = RemovedInodes(admission)
        self._unclosed: set[int] = set()  # ended, but not in the log yet
        self._unmarked: set[int] = set()  # dormant, but not in the log yet
        self._ignored: dict[str, list[float]] = {}  # by identity: when it ignored a recall
        self._last_fetches: dict[int, trio.Event] = {}  # by session that is due to expire
        self._watched_until_s = float("-inf")
        self._nursery: trio.Nursery | None = None

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """End sessions whose time is over, until cancelled."""
        rows = self._machine.sessions.all()
        self._leases.restore([row.session_id for row in rows], trio.current_time())
        for row in rows:
            if hard_sessions.is_hard(row.label):
                self._leases.sessions[row.session_id].keep_s = HARD_KEEP_S
            if row.label.endswith(hard_sessions.EXPIRED) or row.label == MIRROR_LABEL:
                self._leases.sessions[row.session_id].expires_s = trio.current_time()
            if hard_sessions.has_lost_locks(row.label):
                self.locks.table.note_loss(row.session_id)
        async with trio.open_nursery() as self._nursery:
            self._queues.fetcher.run_in(self._nursery)
            task_status.started()
            try:
                await self._end_sessions()
            finally:  # in the nursery: once it is closed, `open` must not use it
                self._admission.has_ended = True
                self._admission.grace_changed()
                self._recalls.wake()

    async def _end_sessions(self) -> None:
        last_s = trio.current_time()

        def tick() -> None:
            nonlocal last_s
            now_s = trio.current_time()
            if now_s - last_s > 4 * TICK_S:
                self._leases.prolong(now_s - last_s)
            last_s = now_s
            try:
                self._expire(now_s)
            except WormError:
                raise
            except Exception as error:  # the next master begins with new tables
                raise FatalError(f"leases and locks may be half expired: {error!r}") from error
            for session in self._leases.abandoned(now_s):
                if is_due(key := f"session {session}"):
                    why = "was evicted" if self._is_evicted(session) else "expired"
                    log.warning("session %d %s; its unfinished writes are gone", session, why)
                    with item(key):
                        self.end(session)
            for session in self._leases.make_dormant(now_s):
                self.removed.end(session)
                self._unmarked.add(session)
            self._unmarked.intersection_update(self._leases.dormant_sessions)
            for session in sorted(self._unmarked) if self._machine.cluster.has(Feature.HARD_SESSIONS) else ():
                with suppress(WormError):  # without the mark, a failover is only slower
                    self._machine.sessions.mark(session, hard_sessions.EXPIRED)
                    self._unmarked.remove(session)
            for session in tuple(self._unclosed):
                with item(f"session {session}"):
                    self._close_in_log(session)

        worker = Worker("sessions", "expires the leases of silent clients", log, fatal=(WormError,))
        await worker.run(tick, TICK_S, backoff_max_s=TICK_S)

    def _expire(self, now_s: float) -> None:
        self._queues.perform_overdue(now_s)
        self._leases.age(now_s)
        self.locks.table.age(now_s)
        if self._leases.settle(now_s):
            self._admission.grace_changed()
        for session in self._without_fetching(self._leases.expired(now_s)):
            if not self._is_evicted(session):
                log.warning("session %d is silent: its leases are gone", session)
            if self._leases.sessions[session].expires_s > now_s and session in self._admission.notes:
                identity = self._admission.notes[session].identity
                self._ignored.setdefault(identity, []).append(now_s)
            self._queues.finish(session)
            if session in self._admission.notes and self._leases.sessions[session].resumed:
                writes = self._leases.sessions[session].writes
                self._admission.notes[session].expired_writes = self._changes(writes)
            self._keep_orphans(session)
            self._note_unflushed(session)
            if not self._leases.sessions[session].resumed:  # any grant may be of a lock that it has
                self.locks.table.note_loss(session)
            self._leases.expire(session, now_s)
            self.locks.table.expire(session)
            self.locks.wake()
            self._recalls.wake()
            self._admission.grace_changed()

    def _without_fetching(self, due: list[int]) -> list[int]:
        """A session expires after a last try to fetch its held files. Only one, because others wait."""
        before = self._last_fetches
        fetches = {each: before[each] if each in before else self._queues.fetch(each) for each in due}
        self._last_fetches = {
            each: fetch for each, fetch in fetches.items() if fetch is not None and not fetch.is_set()
        }
        return [each for each in due if each not in self._last_fetches]

    def _note_unflushed(self, session: int) -> None:
        """An expiring session may have dirty data under its leases. Snapshots and switches must know that."""
        written, tops = list(self._leases.sessions[session].writes), []
        if held := [*written, *self._leases.exclusive.of(session)]:
            known = self._machine.keeper.identity.shares.all
            with suppress(WormError):  # the top of a share stands for any number of inodes
                shares = self._machine.read(lambda state: shares_with(state, held))
                tops = [known[each].inode if each else ROOT_INODE for each in shares]
        for inode in (*written, *tops):
            self._recalls.note_flush(inode, has_failed=True, session=session)

    def _keep_orphans(self, number: int) -> None:
        """Until a hard mount reports its open files, assume that it uses all that are removed by now."""
        session = self._leases.sessions[number]
        if session.keep_s and not session.resumed:
            for inode in self._machine.garbage.orphans(limit=ORPHANS_KEPT_MAX):
                self._leases.opened(number, inode)

    async def open(
        self, context: RequestContext, request: metadata_pb2.OpenSessionRequest, _: DataBuffer | None
    ) -> metadata_pb2.OpenSessionReply:
        """Open a session, or resume one on a new connection."""
        connection = context.connection
        if connection is None:
            raise InvalidError("a session needs a stream connection; over gRPC use the FileSystem service")
        self._admission.check_running()
        kept_count = len(request.kept_entries)
        principal = self._gate.admit_session(context, request)
        request.label = _one_line(request.label)
        if principal.grants is not None:
            self._check_answers(principal.short)
        if self._is_evicted(request.session_id):
            raise UnavailableError(f"an administrator has evicted session {request.session_id}: it ends soon")
        before = self._admission.notes.get(request.session_id)
        if before is not None and 0 < request.attempt <= before.attempt:
            raise UnavailableError(f"session {request.session_id} was resumed by a later attempt")
        if not request.reads_sealed and self._machine.read(lambda state: bool(state.share_keys.all)):
            raise NotSupportedError(
                "this cluster has encrypted shares: upgrade the program, which is too old"
            )
        reply = metadata_pb2.OpenSessionReply(
            lease_ms=round(self._leases.lease_s * 1000),
            cache_ms=round(CACHE_S * 1000) if self._admission.confirmed else 0,
            disks_expected_ms=round(disks_expected_s(self._nodes) * 1000),
            cluster_id=self._machine.cluster.id,
            outlives_process=request.is_supervised,
            time_ns=self._machine.now_ns(),
        )
        share = self._mount(principal, request, reply)
        reply.entries_lost = len(request.kept_entries) < kept_count
        reply.entries_lost |= not self._replay(principal, request.session_id, request.kept_entries[:])
        numbers = self._gate.numbers.verified(request.session_id, request.number_grants)
        reply.lost_locks.extend(self._gate.limit_claims(principal, request, numbers))
        if request.session_id in self._leases.sessions:  # before it gets leases again
            self._machine.sessions.mark(request.session_id, _mark(request))
        if request.session_id and self._resume(request, reply):
            self._machine.sessions.identify(request.session_id, request.label, principal.short)
        else:
            self._check_number(principal)
            reply.performed.update(self._performed(request))
            self._begin(request, reply, principal.short)
        number = reply.session_id
        log.info(
            "session %d %s (%s)",
            number,
            "resumed" if reply.resumed else f"opened by {request.label}",
            principal,
        )
        watched = self._admission.connections.get(number) is connection
        self._admission.connections[number] = connection
        notes = self._note(number, request, principal)
        notes.host, notes.share = context.principal.host, share
        notes.is_relayed = request.is_relayed
        notes.numbers = numbers if reply.resumed else GrantedNumbers()
        self._quotas.dirty_data.opened(number, request, principal)
        reply.has_quotas = self._quotas.exist
        self._recalls.wake()
        self._admission.grace_changed()
        for recall in self._leases.sessions[number].recalls.values():
            self._recalls.push(recall)
        if self._nursery is not None and not watched:
            self._nursery.start_soon(
                self._watch, number, connection, context.principal.pid, request.is_supervised
            )
        return reply

    def _mount(
        self,
        principal: Principal,
        request: metadata_pb2.OpenSessionRequest,
        reply: metadata_pb2.OpenSessionReply,
    ) -> int:
        """Choose the session's root, and whether it gets exclusive leases. Returns the share, or 0."""
        shares, name = self._machine.keeper.identity.shares, request.share
        named = shares.by_name.get(name)
        if request.share_root and (named is None or named.inode != request.share_root):
            # A running client keeps its share, also if another one has taken the name by which it knows it.
            name = next((each.name for each in shares.all.values() if each.inode == request.share_root), name)
        mounted = self._gate.mounted(principal, name)
        if mounted is None:
            reply.grants_exclusive = request.answers_itself
            return 0
        reply.share.CopyFrom(mounted)
        reply.grants_exclusive = request.answers_itself and request.answers_in_share and not mounted.read_only
        request.gives_way &= request.answers_in_share
        return self._machine.read(lambda state: share_named(state, mounted.name).number)

    def _replay(self, principal: Principal, session: int, sent: list[bytes]) -> bool:
        """Replay the entries that a session kept. False: some are lost."""
        kept, is_whole = sent, True
        if principal.grants is not None:
            kept = self._speculative.genuine(session, sent)
            is_whole = len(kept) == len(sent)
        elif sent and self._speculative.signs_all:
            kept, is_whole = self._speculative.without_forged(session, sent)
        return (not kept or self._admission.adopt(session, kept)) and is_whole

    def _resume(self, request: metadata_pb2.OpenSessionRequest, reply: metadata_pb2.OpenSessionReply) -> bool:
        """Resume a session with its client's leases, open files and locks; False when it has ended."""
        number = request.session_id
        known = number in self._leases.sessions and self._leases.sessions[number].resumed
        exclusive = request.exclusive_leases if reply.grants_exclusive and not reply.entries_lost else ()
        if not set(exclusive).issuperset(self._queues.inodes(number)):
            self._queues.finish(number)
        granted = self._leases.resume(
            number,
            trio.current_time(),
            opens=request.open_inodes,
            writes=request.write_leases,
            cached_s=request.cached_ms / 1000,
            exclusive=exclusive,
        )
        if granted is None:
            return False
        reply.session_id = number
        reply.resumed, reply.trusts_claims = True, not known
        reply.granted_write_leases.extend([*granted, *self._grant_again(request, reply)])
        claims = [to_held(each, number) for each in request.locks]
        reply.lost_locks.extend(self.locks.table.resume(number, claims, known=known))
        self.locks.wake()
        return True

    def _grant_again(
        self, request: metadata_pb2.OpenSessionRequest, reply: metadata_pb2.OpenSessionReply
    ) -> list[int]:
        """After a slow takeover: the expired write leases of files that no other session has used since.

        The new process may not know its predecessor's last changes. So for the other files, the reply says
        at which `change` the leases ended.
        """
        number, leases = request.session_id, self._leases
        notes = self._admission.notes.get(number, Notes())
        expired, notes.expired_writes = notes.expired_writes, {}
        if not request.takes_over:
            return []
        claimed = expired.keys() & request.write_leases
        reply.expired_writes.update({each: expired[each] for each in claimed})
        changes = self._changes(claimed - leases.contested(number, claimed, insists=True))
        return [
            each for each in changes if changes[each] == expired[each] and leases.grant_write(number, each)
        ]

    def _changes(self, inodes: Iterable[int]) -> dict[int, int]:
        """The `change` of these inodes, as far as it can be read."""
        with suppress(WormError):
            rows = self._machine.read(lambda state: [state.inodes.get(each) for each in inodes])
            return {row.inode: row.change for row in rows if row is not None}
        return {}

    def _performed(self, request: metadata_pb2.OpenSessionRequest) -> dict[int, int]:
        """The log entries of an ended session's delegated commands, whose confirmation the client lacks.

        Empty if one of their files has a stripe that is not durable: the client cannot write that again.
        """
        inodes = set(request.exclusive_leases)
        if not inodes or request.session_id > NUMBER_MAX:
            return {}
        if any(each.inode in inodes for each in self._queues.unflushed.not_durable()):
            return {}
        replies = self._machine.read(lambda state: state.sessions.replies(request.session_id))
        return {key: metadata_pb2.OwnResult.FromString(each).sequence for key, each in replies.items()}

    def _begin(
        self, request: metadata_pb2.OpenSessionRequest, reply: metadata_pb2.OpenSessionReply, identity: str
    ) -> None:
        label = hard_sessions.marked(request.label, _mark(request))
        number = reply.session_id = self._machine.sessions.open(label, identity)
        self._leases.open_session(number, trio.current_time())
        for inode in request.open_inodes:  # open in the session that expired, and still in the mount
            self._leases.opened(number, inode)
        reply.lost_locks.extend(each.inode for each in request.locks)

    def _check_answers(self, identity: str) -> None:
        since_s = trio.current_time() - IGNORED_S
        ignored = [each for each in self._ignored.pop(identity, ()) if each > since_s]
        if ignored:
            self._ignored[identity] = ignored
        if len(ignored) >= IGNORED_MAX:
            raise UnavailableError(f"{identity} does not give leases back: it gets none for some minutes")

    def _check_number(self, principal: Principal) -> None:
        """Refuse a client that has too many sessions. Its oldest dormant session makes way instead."""
        if not principal.identity or Permission.SERVE in principal.permissions:
            return
        own = self._admission.sessions_of(principal.short)
        if len(own) < SESSIONS_MAX:
            return
        dormant = self._leases.dormant_sessions.intersection(own)
        if not dormant:
            raise UnavailableError(
                f"{principal.short} has {SESSIONS_MAX} sessions: end programs there that use WormFS"
            )
        log.warning("session %d ends: %s has too many", min(dormant), principal.short)
        self.end(min(dormant))

    def _note(self, number: int, request: metadata_pb2.OpenSessionRequest, principal: Principal) -> Notes:
        notes = self._admission.identify(number, principal.short)
        notes.grants = principal.grants
        self._leases.sessions[number].keep_s = HARD_KEEP_S if request.is_hard else 0.0
        notes.attempt, notes.label = request.attempt, request.label
        notes.gives_way = request.gives_way
        self._admission.set_features(number, client_features(request))
        if request.takes_over:  # its next allocation gives them back: no change may come before kept entries
            left = self._machine.read(lambda state: state.allocations.of_session(number))
            notes.left_stripes = [each.stripe_id for each in left][:LEFT_STRIPES_MAX]
        notes.done = set()  # the request lists all open files: an open that is repeated now is a new one
        self._speculative.end(number)
        if request.keeps_entries:
            self._speculative.begin(
                number, keeps_others=request.keeps_others, is_bound=principal.grants is not None
            )
        if request.has_kernel:
            self.removed.begin(number, principal.grants)
        return notes

    async def renew(
        self, context: RequestContext, request: metadata_pb2.RenewSessionRequest, _: DataBuffer | None
    ) -> metadata_pb2.RenewSessionReply:
        """Prolong the session's lease."""
        self._admission.check_own(request.session_id, context.connection)
        if self._is_evicted(request.session_id):
            raise BusyError(f"an administrator has evicted session {request.session_id}: it loses its locks")
        known = self._leases.renew(request.session_id, trio.current_time(), request.forgotten)
        if known:
            self.locks.renewed(request.session_id)
        notes = self._admission.notes.get(request.session_id)
        if notes is not None and len(request.activity) <= ACTIVITY_MAX_BYTES:
            notes.activity = request.activity
        # Fencing a hard mount that has nowhere to flush to would cost its dirty data.
        extends = (
            known
            and request.needs_disks
            and lacks_disks(self._nodes, self._machine.cluster.policies.values())
        )
        if extends:
            self._leases.extend_recalls(request.session_id, trio.current_time())
        return metadata_pb2.RenewSessionReply(
            recalls_extended=extends,
            known=known,
            watched=trio.current_time() < self._watched_until_s,
            settled_sequence=self._machine.log.settled_sequence,
            time_ns=self._machine.now_ns(),
        )

    async def close(
        self, context: RequestContext, request: metadata_pb2.CloseSessionRequest, _: DataBuffer | None
    ) -> types_pb2.Empty:
        """End a session at its client's wish; one that has ended is ignored."""
        self._admission.check_own(request.session_id, context.connection)
        with trio.move_on_after(self._leases.lease_s) as patience:
            await self._queues.wait_fetched(request.session_id)
        if patience.cancelled_caught:  # if the client gives up, the session expires
            raise UnavailableError(f"the held files of session {request.session_id} cannot be fetched")
        self._admission.check_own(request.session_id, context.connection)
        if request.session_id in self._leases.sessions:
            log.info("session %d closed", request.session_id)
            self.end(request.session_id, may_return=False)
        return types_pb2.Empty()

    async def recall_done(
        self, context: RequestContext, request: metadata_pb2.RecallDoneRequest, _: DataBuffer | None
    ) -> types_pb2.Empty:
        """Take a session's answer to one or more recalls."""
        self._admission.check_own(request.session_id, context.connection)
        session = request.session_id
        for key in request.recall_ids[:] or (request.recall_id,):
            recall = self._leases.answered(session, key, request.kept)
            if recall is not None and recall.write_lease:
                self._recalls.note_flush(
                    recall.inode, has_failed=recall.inode in request.kept, session=session
                )
            if recall is not None and recall.exclusive is not None:
                held = self._leases.exclusive.of(session)
                if any(each not in held for each in self._queues.inodes(session)):
                    self._queues.finish(session)  # it answered before its commands were confirmed
        self._recalls.wake()
        return types_pb2.Empty()

    async def tell_used(
        self, context: RequestContext, request: metadata_pb2.TellUsedRequest, _: DataBuffer | None
    ) -> types_pb2.Empty:
        """A mount answers which removed inodes its kernel uses."""
        self._admission.check_own(request.session_id, context.connection)
        self.removed.told(request.session_id, request.question, request.inodes)
        return types_pb2.Empty()

    async def evict(self, session: int) -> None:
        """End a session against its client's will. Returns when the log has the end. Raises NotFoundError.

        The client may answer from its caches, and write under its locks, until its lease runs out. So the
        session is only not renewed any more. Until it expires it is served as ever, and can flush. Then the
        client finds it ended, as after a long network failure, and reports what it has lost.
        """
        if held := self._leases.sessions.get(session):
            held.is_evicted = True
        elif not 0 < session < self._machine.read(lambda state: state.sessions.next_id) or (
            session not in self._unclosed and self._machine.sessions.has(session)  # of a worker
        ):
            raise NotFoundError(f"there is no client {session}: `wormfs client list` shows all")
        while self._machine.sessions.has(session):
            self._admission.check_running()
            await trio.sleep(TICK_S)

    def _is_evicted(self, session: int) -> bool:
        held = self._leases.sessions.get(session)
        return held is not None and held.is_evicted

    def watch_mounts(self) -> list[tuple[int, Notes, bool]]:
        """The sessions that report their activity, and whether each is silent. They report faster then."""
        self._watched_until_s = trio.current_time() + WATCHED_S
        every = self._admission.notes.items()
        return [
            (session, notes, session in self._leases.expired_sessions)
            for session, notes in every
            if notes.activity
        ]

    def relayed_identities(self) -> set[str]:
        """Who has a live session through a relay."""
        every, expired = self._admission.notes.items(), self._leases.expired_sessions
        return {notes.identity for session, notes in every if notes.is_relayed and session not in expired}

    def label_at(self, host: str) -> str:
        """Who has a session from this host, for people; empty: nobody."""
        hosts = {session: notes.host for session, notes in self._admission.notes.items()}
        rows = self._machine.sessions.all()
        return next((row.label for row in rows if hosts.get(row.session_id) == host), "")

    def end(self, session: int, *, may_return: bool = True) -> None:
        """End a session, with its leases, locks and unfinished writes. `may_return`: its client may live."""
        self._queues.finish(session)
        self._leases.end_session(session)
        self.locks.table.end_session(session)
        self.locks.wake()
        self._admission.forget(session)
        self._quotas.dirty_data.ended(session)
        self._speculative.end(session)
        self.removed.end(session)
        self._close_in_log(session, may_return=may_return)
        self._recalls.wake()
        self._admission.grace_changed()

    def _close_in_log(self, session: int, *, may_return: bool = True) -> None:
        """End the session in the log, too, because it holds stripes; if that fails, `run` tries again."""
        try:
            self._machine.sessions.close(session, may_return=may_return)
        except WormError as error:
            if session not in self._unclosed:
                log.error("session %d cannot be closed in the log yet: %s", session, error.message)
            self._unclosed.add(session)
        else:
            self._unclosed.discard(session)

    async def _watch(self, session: int, connection: Connection, pid: int, is_supervised: bool) -> None:
        """End the session at once when its process, on this machine, is gone with its connection.

        A process that lives on may serve from its caches until its lease runs out, so a lost
        connection alone ends nothing. A mount's supervisor must be gone, too. `pid`: see Principal.
        """
        if not pid:
            return
        with ExitStack() as stack:
            descriptors = []
            try:
                for each in (pid, parent_of(pid)) if is_supervised else (pid,):
                    descriptors.append(linux.pidfd_open(each))
                    stack.callback(os.close, descriptors[-1])
            except OSError:
                return  # gone already, or in a namespace we do not see: the lease runs out
            await connection.closed.wait()
            with trio.move_on_after(self._leases.lease_s):
                for descriptor in descriptors:
                    await trio.lowlevel.wait_readable(descriptor)
                await self._queues.wait_fetched(session)
                await self._queues.wait_flushed(session)
                if self._admission.connections.get(session) is connection:
                    log.info("session %d ended: its process %d is gone", session, pid)
                    self.end(session, may_return=False)
