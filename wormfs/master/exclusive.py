"""Grants and recalls exclusive leases (docs/design/delegated-operations.md)."""

from collections import defaultdict
from collections.abc import Collection, Iterable
from typing import Any

import trio

from wormfs.core.events import Event, FileSealed, NumbersSkipped, RetentionRuleSet
from wormfs.core.features import Feature
from wormfs.core.limits import GRANTED_NUMBERS_MAX, NAMES_END, PAGE_ACLS_MAX_BYTES, SMALL_DIRECTORY_MAX
from wormfs.core.model.mirrors import SET_ASIDE_NAME
from wormfs.core.model.records import Inode
from wormfs.core.model.snapshot_inodes import MADE_UP
from wormfs.core.namespace.space_settings import OFF, settings_for
from wormfs.core.placement.policies import policy_below
from wormfs.core.retention.rules import may_delegate, newly_pinned, rule_below
from wormfs.core.shares.membership import share_of, share_with
from wormfs.core.state import Decision
from wormfs.master.admission import Notes, SessionAdmission
from wormfs.master.delegated_gate import DelegatedGate
from wormfs.master.delegated_queue import DelegatedQueues
from wormfs.master.inline_buffer import InlineBuffer
from wormfs.master.number_grants import GrantedNumbers, NumberGrants
from wormfs.master.quotas import Quotas
from wormfs.master.recalls import Recalls
from wormfs.master.takeover import ANSWER_S, Takeover, WantedPage, subdirectories_of, wanted_by
from wormfs.metadata.state.convert import attributes_message, fill_attributes, policy_message
from wormfs.metadata.state.listings import without_xattrs
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.registry import DataBuffer, RequestContext
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2

BOUND_HELD_MAX = 250_000
"""An identity that is bound to shares gets no more exclusive leases. One mount holds 120,000 at most."""
_NAMING_FIELDS = ("inode", "parent", "new_parent", "source")
_NAMED_MAX = 2
"""A lookup names a directory and an entry, which may be a directory, too."""
IDLE_RECALLS_MAX = 8
"""After so many recalls between which a holder has changed nothing, it loses all its exclusive leases.

Else a reader of a tree that was just written would wait for one recall in each directory.
"""
_NO_INODES = (0,)
"""A recall of these takes no lease away. The holder only has its delegated commands confirmed."""


class Exclusive:
    """The master's handling of exclusive leases.

    A session gets only what nobody else uses, or what readers give up for it.
    """

    def __init__(
        self,
        admission: SessionAdmission,
        recalls: Recalls,
        quotas: Quotas,
        gate: DelegatedGate,
        numbers: NumberGrants,
        inline: InlineBuffer,
    ) -> None:
        self._machine = admission.machine
        self._leases = admission.leases
        self._admission = admission
        self._recalls = recalls
        self._takeover = Takeover(admission, recalls)
        self._quotas = quotas
        self._unpaid = gate.unpaid
        self._mirrors = gate.mirrors
        self._formats = gate.formats
        self._numbers = numbers
        self._inline = inline
        self.queues = DelegatedQueues(admission, gate)
        quotas.recall_exclusive = self.recall_sessions
        self._recalling_all = 0
        admission.machine.gate_events(self._recall_retained)

    @property
    def has_credit(self) -> bool:
        """Whether this master, and any next one, can perform further delegated commands."""
        return not self._machine.keeper.short_of_space and self._formats.allows(Feature.DELEGATION)

    async def take(
        self, context: RequestContext, request: metadata_pb2.TakeExclusiveRequest, _: DataBuffer | None
    ) -> metadata_pb2.TakeExclusiveReply:
        """Take leases back, then grant inode numbers, and a directory with a page of its names."""
        session, machine = request.session_id, self._machine
        await self._admission.admit_session(session, context.connection)
        if not set(request.released).isdisjoint(self.queues.inodes(session)):
            self.queues.finish(session)
        self._leases.end_exclusive(session, request.released)
        reply = metadata_pb2.TakeExclusiveReply()
        notes = self._admission.notes[session]
        notes.idle_recalls = 0
        numbers = await self._new_numbers(notes, min(request.number_count, GRANTED_NUMBERS_MAX))
        self._admission.check(session, context.connection)
        # No task switch may follow: the result is true only now.
        directories = await self._make_free(request, context) if 0 < request.inode < MADE_UP else []
        self._admission.check(session, context.connection)
        if not machine.read(
            lambda state: self._quotas.may_answer(state, session, gets_numbers=bool(numbers))
        ):
            if session in self._leases.exclusive.sessions:
                self._recall(session, ())
        elif self._may_grant(session):
            # Others may learn such a number from a program, before the command that makes the inode is here.
            self._leases.exclusive.grant(session, numbers)
            reply.first_number, reply.end_number = numbers.start, numbers.stop
            if numbers and notes.grants is not None:
                reply.number_grant.CopyFrom(self._numbers.issue(session, numbers, request.next_operation))
                notes.numbers = GrantedNumbers([reply.number_grant])
            machine.read(lambda state: self._grant_all(state, request, directories, reply))
        reply.sequence, reply.time_ns = machine.sequence, machine.now_ns()
        return reply

    async def _new_numbers(self, notes: Notes, count: int) -> range:
        """Reserve so many inode numbers, or none."""
        machine = self._machine
        if not count or not self.has_credit:
            return range(0)
        if notes.grants is not None and not self._numbers.allows(notes.identity, count, trio.current_time()):
            return range(0)
        first = machine.read(lambda state: state.inodes.next_number)
        machine.change(lambda _: Decision((NumbersSkipped(first + count - 1),)))
        await machine.log.wait_durable(machine.sequence)  # no later master may give them out again
        return range(first, first + count)

    def _may_grant(self, session: int) -> bool:
        if not self.has_credit or self._recalling_all or self._leases.exclusive_recall(session) is not None:
            return False
        notes, exclusive = self._admission.notes, self._leases.exclusive
        if notes[session].grants is None:
            return True
        same = self._admission.sessions_of(notes[session].identity)
        return sum([len(exclusive.of(each)) for each in same]) < BOUND_HELD_MAX

    async def _make_free(
        self, request: metadata_pb2.TakeExclusiveRequest, context: RequestContext
    ) -> list[WantedPage]:
        """Ask readers to give way. Returns the pages to grant."""
        if not self.has_credit or (not request.takes_over and self._in_use(request, {request.inode})):
            return []
        reads = self._leases.sessions[request.session_id].reads

        def is_seen(inode: int) -> bool:
            return inode in reads or self._leases.exclusive.holders.get(inode) == request.session_id

        def pages(state: SqliteState) -> list[WantedPage]:
            return wanted_by(state, request, is_seen) if _may_hold(state, request.inode) else []

        wanted = self._machine.read(pages)
        if request.tree and (owed := self._recall_leftovers(request.session_id, wanted)):
            with trio.move_on_after(ANSWER_S):
                await self._recalls.wait_answered(owed)
            self._admission.check(request.session_id, context.connection)
            wanted = self._machine.read(pages)
        cached = await self._takeover.clear_way(request, wanted) if wanted else set()
        return [] if request.inode in cached else [each for each in wanted if each.inode not in cached]

    def _recall_leftovers(self, session: int, wanted: Iterable[WantedPage]) -> list[int]:
        """Recall the files that other sessions hold without their directory. Else each costs a miss."""
        exclusive = self._leases.exclusive
        if not exclusive.has_foreign(session):
            return []
        free = [each for each in wanted if not exclusive.foreign_holder(session, each.inode)]
        return self.recall_inodes(session, [inode for each in free for inode in each.inodes])

    def _grant_all(
        self,
        state: SqliteState,
        request: metadata_pb2.TakeExclusiveRequest,
        directories: list[WantedPage],
        reply: metadata_pb2.TakeExclusiveReply,
    ) -> None:
        for each in directories:
            self._grant(state, request, each, reply if each.inode == request.inode else reply.more.add())
            if not reply.HasField("directory"):
                return

    def _in_use(self, request: metadata_pb2.TakeExclusiveRequest, inodes: set[int]) -> set[int]:
        """Those of the inodes that the session cannot get now."""
        contested = self._leases.contested(request.session_id, inodes, insists=request.insists)
        contested |= inodes.intersection(self.queues.inodes(request.session_id))  # their rows are old
        return contested.union(*self._leases.read_by_others(request.session_id, inodes).values())

    def _grant(
        self,
        state: SqliteState,
        request: metadata_pb2.TakeExclusiveRequest,
        wanted: WantedPage,
        reply: metadata_pb2.TakeExclusiveReply,
    ) -> None:
        session, row = request.session_id, state.inodes.get(wanted.inode)
        if row is None or not row.is_dir or not row.nlink or state.shares.unmarked:
            return
        share = share_of(state, row)
        # A mount that knows no ACLs holds no inode that has one: it would decide by the mode alone.
        acls_left_bytes = (
            PAGE_ACLS_MAX_BYTES if Feature.ACLS in self._admission.notes[session].features else 0
        )
        if (
            share in self._unpaid.reasons
            or self._mirrors.is_closed(share, session)
            or len(row.inline_xattrs) > acls_left_bytes
            or self._in_use(request, {row.inode})
            or not _may_hold(state, row.inode)
        ):
            return
        listing = state.names.listing(row.inode, wanted.after, len(wanted.page) + 1)
        while listing and listing[-1][0] > wanted.last:
            listing.pop()
        if len(listing) > len(wanted.page):  # names were made while the readers gave way
            return
        if not self._grant_space(state, session, row, reply):
            return
        granted, plain = [row.inode], without_xattrs(state, listing)
        in_use = self._in_use(request, {child.inode for _, child in listing})
        if state.retention.is_used:
            in_use.update([child.inode for _, child in listing if not may_delegate(state, child)])
        for name, child in listing:
            entry = reply.entries.add(name=name, inode=child.inode)
            if acls := child.inline_xattrs:
                acls_left_bytes -= len(acls)
                if acls_left_bytes < 0:
                    continue
            if child.inode not in in_use and share_of(state, child) == share:
                fill_attributes(entry.attributes, child)
                entry.lacks_xattrs = child.inode in plain
                granted.append(child.inode)
        reply.directory.CopyFrom(attributes_message(row))
        reply.after, reply.last = wanted.after, b"" if wanted.last == NAMES_END else wanted.last
        reply.is_large = wanted.is_large
        reply.policy_number = policy_below(state, row)
        reply.policy.CopyFrom(policy_message(state.policies.all[reply.policy_number]))
        reply.share_root = state.shares.all[share].inode if share else 0
        settings = settings_for(state, row)
        # Dedup skips packs.
        reply.takes_packs = settings.dedup == OFF and self._formats.allows(Feature.PACKS)
        reply.buffers_saves = self._inline.takes_saves(state, row, reply.policy_number)
        reply.compress = settings.compression != OFF
        self._leases.exclusive.grant(session, granted)

    def _grant_space(
        self, state: SqliteState, session: int, row: Inode, reply: metadata_pb2.TakeExclusiveReply
    ) -> bool:
        """Promise space in the quotas over a directory. False: the session cannot answer there.

        An identity that is bound to shares learns neither which users have quotas, nor a directory outside.
        """
        limited = state.quotas.limited_uids
        grants, share = self._admission.notes[session].grants, share_of(state, row)
        if grants is not None and (
            share not in grants or (limited and grants[share].uid in (None, *limited))
        ):
            return False
        quota = self._quotas.may_answer_in(state, session, row.inode)
        if quota is None:
            return False
        if grants is None:
            reply.limited_uids.extend(limited)
        elif quota and share_with(state, quota) != share:
            quota = state.shares.all[share].inode
        reply.quota = quota
        return True

    # --- recalls ------------------------------------------------------------------------------

    def recall_for(self, session: int, request: Any) -> list[int]:
        """Recall the leases that are in a request's way. Returns the recalls to wait for; then ask again."""
        exclusive = self._leases.exclusive
        is_move = isinstance(request, filesystem_pb2.RenameRequest) and request.parent != request.new_parent
        if is_move and exclusive.holders and self._changes_policy(request):
            return [self._recall(holder, ()) for holder in exclusive.sessions]
        if (
            exclusive.holders
            and self._machine.keeper.identity.retention.rules
            and (owed := self._recall_entering(request))
        ):
            return owed
        if not exclusive.has_foreign(session):
            return []
        return self.recall_inodes(session, self.reached_by(request))

    def reached_by(self, request: Any) -> tuple[int, ...]:
        """The inodes whose delegated commands must come before a request. 0 stands for none."""
        return *[getattr(request, field, 0) for field in _NAMING_FIELDS], *self._machine.targets(request)

    def holder_ahead(self, session: int, request: Any, inode: int) -> int:
        """Another session that writes or holds an inode which the request fetches ahead; 0 for none.

        A scan of a tree recalls all leases of the holder, without waiting. Else each directory would need
        its own recall.
        """
        holder = self._leases.exclusive.foreign_holder(session, inode)
        if holder and isinstance(request, metadata_pb2.ReadTreeRequest):
            self._recall(holder, ())
        return holder or self._leases.foreign_writer(session, inode)

    def _changes_policy(self, request: filesystem_pb2.RenameRequest) -> bool:
        """Whether a directory moves below another policy. The policy is a part of each lease below it."""

        def changes(state: SqliteState) -> bool:
            if len(state.policies.all) == 1:
                return False
            moved = map(state.inodes.get, self._machine.targets(request))
            if not any(row is not None and row.is_dir for row in moved):
                return False
            parents = map(state.inodes.get, (request.parent, request.new_parent))
            return len({policy_below(state, row) for row in parents if row is not None}) > 1

        return self._machine.read(changes)

    def _recall_entering(self, request: Any) -> list[int]:
        """Recall what a rename or a link brings below a retention rule, also from the session that asks."""
        is_link = isinstance(request, filesystem_pb2.LinkRequest)
        if not (is_link or hasattr(request, "new_parent")):
            return []

        def entering(state: SqliteState) -> list[Inode]:
            parents = (request.parent, 0 if is_link else request.new_parent)
            if sum(rule_below(state, each) is not None for each in parents) != 1:
                return []
            inodes = [request.inode] if is_link else self._machine.targets(request)
            return [row for row in map(state.inodes.get, inodes) if row and row.inode not in parents]

        rows = self._machine.read(entering)
        if any(row.is_dir for row in rows):
            return [self._recall(holder, ()) for holder in self._leases.exclusive.sessions]
        return self.recall_inodes(0, [row.inode for row in rows])

    def _recall_retained(self, events: Iterable[Event]) -> None:
        """Recall, without waiting, the leases that would not be granted after these events."""
        for event in events if self._leases.exclusive.holders else ():
            if isinstance(event, FileSealed):
                pinned = newly_pinned(self._machine.keeper.state, event.directories)
                self.recall_inodes(0, [event.inode, *pinned])
            elif isinstance(event, RetentionRuleSet):
                for holder in self._leases.exclusive.sessions:
                    self._recall(holder, ())

    def recall_inodes(self, session: int, inodes: Iterable[int]) -> list[int]:
        """As `recall_for`, for the leases that other sessions have of these inodes."""
        holders = self._leases.exclusive.holders
        wanted: defaultdict[int, list[int]] = defaultdict(list)
        for inode in filter(holders.__contains__, inodes):
            wanted[holders[inode]].append(inode)
        wanted.pop(session, None)
        return [self._recall_with_entries(holder, held) for holder, held in wanted.items()]

    def _recall_with_entries(self, holder: int, inodes: list[int]) -> int:
        pending = self._leases.exclusive_recall(holder)
        if pending:
            return pending.recall_id
        return self._recall(holder, () if self._stays_idle(holder) else self._with_entries(holder, inodes))

    def _stays_idle(self, holder: int) -> bool:
        """Count a recall; see IDLE_RECALLS_MAX."""
        notes = self._admission.notes.get(holder)
        if notes is None:
            return False
        notes.idle_recalls += 1
        return notes.idle_recalls > IDLE_RECALLS_MAX

    def _with_entries(self, holder: int, inodes: list[int]) -> tuple[int, ...]:
        """Add the files in these inodes: who looks at a directory soon looks at them, too."""
        held = self._leases.exclusive.of(holder)
        limit = min(len(held), SMALL_DIRECTORY_MAX)  # a recall costs no more than the grants did

        def files(state: SqliteState) -> list[int]:
            found = []
            for directory in dict.fromkeys(inodes[:_NAMED_MAX]):
                below = subdirectories_of(state, directory, b"", limit)
                page = state.names.page(directory, b"", limit)
                found += [inode for _, inode in page if inode in held and inode not in below]
            return found[:limit]

        return (*inodes, *self._machine.read(files))

    def _recall(self, holder: int, inodes: tuple[int, ...]) -> int:
        recall = self._leases.exclusive_recall(holder)
        if recall is None:
            recall = self._leases.recall_exclusive(holder, inodes, trio.current_time())
            self._recalls.push(recall)
        return recall.recall_id

    async def recall_sessions(self, sessions: Collection[int]) -> None:
        """Return when these sessions have had no exclusive lease for a moment. Raises NotMasterError."""
        holders = self._leases.exclusive.sessions
        while sessions := [each for each in sessions if each in holders]:
            await self._recalls.wait_answered([self._recall(each, ()) for each in sessions])

    def holders_in(self, share: int) -> list[int]:
        """The sessions that may have exclusive leases in a share; with 0, anywhere."""
        grants = {each: self._admission.notes[each].grants for each in self._leases.exclusive.sessions}
        return [each for each, own in grants.items() if not share or own is None or share in own]

    async def wait_delegated_commands(self, share: int = 0) -> None:
        """Return when the state has every change that mounts have answered so far. They keep their leases.

        `share`: mounts that may not use the one with this number are left alone. Raises NotMasterError.
        """
        # The answer to an older recall may be on its way already, ahead of further commands.
        older = map(self._leases.exclusive_recall, self.holders_in(share))
        await self._recalls.wait_answered([recall.recall_id for recall in older if recall is not None])
        await self._recalls.wait_answered(
            [self._recall(holder, _NO_INODES) for holder in self.holders_in(share)]
        )

    async def wait_queued(self, session: int) -> None:
        """Return when a session's delegated commands so far are performed. Raises NotMasterError."""
        end = self.queues.operations(session).stop
        while (waiting := self.queues.operations(session)) and waiting.start < end:
            await self._recalls.wait_answered([self._recall(session, _NO_INODES)])

    async def recall_all(self) -> None:
        """Return when no session has an exclusive lease. Raises NotMasterError."""
        self._recalling_all += 1
        try:
            while owed := [self._recall(holder, ()) for holder in self._leases.exclusive.sessions]:
                await self._recalls.wait_answered(owed)
        finally:
            self._recalling_all -= 1


def _may_hold(state: SqliteState, directory: int) -> bool:
    if state.names.get(directory, SET_ASIDE_NAME) is not None:  # a mount could take it for empty
        return False
    row = state.inodes.get(directory) if state.retention.is_used else None
    return row is None or may_delegate(state, row)
