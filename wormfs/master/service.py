"""The Metadata service: sessions, leases and recalls around the machine that orders every change.

`requests.py` describes the way of a request. This module connects the parts, and has the requests with rules
of their own.
"""

import logging
from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any, cast

import trio

from wormfs.core.auth.access import EVERYTHING, Permission, Principal
from wormfs.core.auth.rights import CapabilityKey
from wormfs.core.errors import (
    InvalidError,
    StaleError,
    WormError,
)
from wormfs.core.features import Feature
from wormfs.core.limits import ROOT_INODE, SHARED_SYNCS_MAX
from wormfs.core.model.snapshot_inodes import check_real
from wormfs.core.placement.policies import policy_for
from wormfs.core.shares.membership import share_with
from wormfs.core.state import Touch
from wormfs.core.trash.keeping import totals
from wormfs.master.admission import SessionAdmission
from wormfs.master.change_feed import ChangeFeed
from wormfs.master.clients import ClientList
from wormfs.master.delegated_commands import DelegatedCommandService
from wormfs.master.delegated_gate import DelegatedGate
from wormfs.master.exclusive import Exclusive
from wormfs.master.figures import Figures
from wormfs.master.format_gate import FormatGate
from wormfs.master.inline_buffer import InlineBuffer
from wormfs.master.mirror_gate import MirrorGate, as_receiver
from wormfs.master.nodes import Nodes
from wormfs.master.object_gate import serving_objects
from wormfs.master.pack_writers import PackWriters
from wormfs.master.placing import (
    StripeAllocator,
    is_outdated,
)
from wormfs.master.quotas import Quotas
from wormfs.master.recalls import Recalls
from wormfs.master.requests import Requests
from wormfs.master.sessions import SessionService
from wormfs.master.share_gate import ROWS_MAX, ShareGate
from wormfs.master.share_keys import ShareKeyService
from wormfs.master.speculative_replies import SpeculativeReplies, SpeculativeReply, confirming
from wormfs.master.unpaid import UnpaidShares
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.operations import attributes, content, delegated, internal, names, sessions
from wormfs.metadata.operations.index import OPERATIONS
from wormfs.metadata.operations.record import Operation
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.deferred import DeferredReply
from wormfs.rpc.map_deltas import SentPages
from wormfs.rpc.methods import METHODS, Reply, Request
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2, types_pb2
from wormfs.security.cluster_keys import ClusterKeys

log = logging.getLogger(__name__)


_OURSELVES = RequestContext(None, "stream", Principal("this node's repair", permissions=EVERYTHING))


class MasterService:
    """The handlers of the Metadata service. `run` must be running for sessions to end."""

    def __init__(
        self,
        machine: Machine,
        nodes: Nodes,
        *,
        lease_s: float,
        random: Random,
        cluster_keys: ClusterKeys | None = None,
        capability_keys: Callable[[], Sequence[CapabilityKey]] = lambda: (),
    ) -> None:
        """`cluster_keys`: None on nodes without a folder for secrets, which cannot have encrypted shares.

        `capability_keys`: those that all nodes know.
        """
        self._machine = machine
        self.nodes = nodes
        self._admission = admission = SessionAdmission(machine, lease_s)
        self.leases, self.space_waits = admission.leases, admission.space_waits
        self.recalls = recalls = Recalls(admission)
        self.formats = formats = FormatGate(nodes, admission)
        self.quotas = quotas = Quotas(admission)
        self.figures = Figures(admission, quotas.dirty_data)
        self.inline = InlineBuffer(self.leases)
        self.changes = ChangeFeed(machine)
        self._unpaid = unpaid = UnpaidShares(machine)
        self.mirrors = mirrors = MirrorGate(admission, recalls, lease_s)
        self._pack_writers = PackWriters(nodes, admission)
        self._allocator = StripeAllocator(admission, nodes, formats, unpaid, random)
        self._gate = gate = ShareGate(admission, nodes, capability_keys)
        self.foreign_packs = gate.capabilities.foreign_packs
        self._speculative = SpeculativeReplies(
            machine,
            admission.connections,
            lambda: not formats.allows(Feature.SHARED_REPLAY),
            capability_keys,
            lambda: machine.keeper.identity.retention.is_used,
        )
        delegated_gate = DelegatedGate(admission, gate.capabilities, unpaid, formats, nodes, mirrors)
        self._exclusive = exclusive = Exclusive(
            admission, recalls, quotas, delegated_gate, gate.numbers, self.inline
        )
        self.delegated_queues = queues = exclusive.queues
        self._delegated = DelegatedCommandService(admission, recalls, exclusive, quotas.dirty_data, gate)
        self.share_keys = ShareKeyService(nodes, admission, exclusive, cluster_keys or ClusterKeys(None))
        self.sessions = SessionService(admission, recalls, nodes, gate, quotas, queues, self._speculative)
        self.locks, self.removed = self.sessions.locks, self.sessions.removed
        self.clients = ClientList(admission, self.locks)
        self._requests = Requests(admission, recalls, exclusive, formats, unpaid, mirrors, self._speculative)
        self._sent_pages = SentPages()
        self._make_plain = self._requests.handler(names.MAKE_NODE)
        self._open_plain = self._requests.handler(content.OPEN_FILE)
        self._commit_plain = self._requests.handler(content.COMMIT_WRITE)
        self._take_lease = self._requests.handler(content.ACQUIRE_WRITE_LEASE)

    def register(self, registry: Registry, *, confirmed: bool = False) -> None:
        """Add the Metadata service's handlers.

        `confirmed`: replies wait until the log confirms the entries that they show; for an engine whose
        appends can be taken back.
        """
        self._admission.confirmed = confirmed
        special: dict[Operation[Any, Any], Any] = {
            names.MAKE_NODE: self._make_node,
            sessions.OPEN_SESSION: self.sessions.open,
            sessions.RENEW_SESSION: self.sessions.renew,
            sessions.CLOSE_SESSION: self.sessions.close,
            sessions.RECALL_DONE: self.sessions.recall_done,
            sessions.TELL_USED: self.sessions.tell_used,
            sessions.TELL_DIRTY: self.quotas.dirty_data.tell,
            sessions.RESERVE: self.quotas.guarded(self.quotas.reserve),
            attributes.GET_XATTR: self.figures.getting(self._requests.handler(attributes.GET_XATTR)),
            attributes.SET_XATTR: self.figures.setting(self._requests.handler(attributes.SET_XATTR)),
            sessions.SYNC: self._sync,
            content.OPEN_FILE: self._open_file,
            content.COMMIT_WRITE: self._commit,
            content.COMMIT_SYNCS: self._commit_syncs,
            content.CLOSE_FILES: self._close_files,
            content.ALLOCATE_STRIPES: self._allocator.allocate,
            content.GET_SHARE_KEYS: self.share_keys.get,
            attributes.STAT_FS: self._stat_fs,
            attributes.READ_CHANGES: self._read_changes,
            delegated.TAKE_EXCLUSIVE: self._exclusive.take,
            delegated.CONFIRM_DELEGATED: self._delegated.confirm,
        }
        for operation in OPERATIONS:
            handler = special.get(operation)
            if handler is None and (operation.answer or operation.decide):
                handler = self._requests.handler(operation)
            if handler is not None and operation.method in METHODS:  # others are the master's own
                if operation.decide is not None:
                    handler = self.quotas.guarded(handler)
                if operation.by_keys:
                    handler = serving_objects(self._machine, self._pack_writers, operation, handler)
                if confirmed and operation.shows_state:
                    handler = confirming(self._machine, handler, self._speculative_reply(operation))
                self._serve(registry, operation, handler)
        self._serve(
            registry, delegated.TELL_DELEGATED, self._delegated.tell
        )  # it has no reply that could wait
        for operation, handler in self.locks.handlers().items():
            self._serve(registry, operation, handler)

    def _speculative_reply(self, operation: Operation[Any, Any]) -> SpeculativeReply | None:
        if operation is content.ALLOCATE_STRIPES:
            return self._allocates_speculatively
        if operation is content.COMMIT_SYNCS:  # an empty reply shows no state
            return lambda _context, _request, reply: reply is not None and not reply.replies
        return self._speculative.answers if operation.speculative else None

    def _allocates_speculatively(
        self, context: RequestContext, request: metadata_pb2.AllocateStripesRequest, reply: Any
    ) -> bool:
        """Not if the next master may run an older program, which skips no stripe ids."""
        self._machine.log.hurry()  # if master and mount die before the commit, nobody deletes the chunks
        return self.formats.allows(Feature.ALLOCATION_REPLAY) and self._speculative.answers(
            context, request, reply
        )

    def _serve(self, registry: Registry, operation: Operation[Any, Any], handler: Any) -> None:
        handler = self.inline.bounded(operation, handler)
        # In this order: the gate must see the inodes that waiting delegated commands make.
        guarded = self._delegated.in_order(operation, self._gate.guarded(operation, handler))
        if operation in (content.OPEN_FILE, content.GET_FILE_MAP, content.ACQUIRE_WRITE_LEASE):
            guarded = self._with_deltas(guarded)  # last: the gates must see the whole page
        registry.add(operation.method, guarded, permission=Permission.MOUNT | operation.permission)

    def _with_deltas(self, handler: Any) -> Any:
        async def handle(context: RequestContext, request: Any, data: DataBuffer | None) -> Any:
            reply = await handler(context, request, data)
            if request.HasField("known_digest"):
                self._sent_pages.shorten(reply, request)
            return reply

        return handle

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """End sessions whose time is over, until cancelled."""
        await self.sessions.run(task_status=task_status)

    async def admit(self) -> None:
        """Wait until requests without a session may see the state. Kept entries come too late then.

        Raises NotMasterError when the mastership ends meanwhile.
        """
        await self._admission.admit(0, None)

    async def admit_to_names(self) -> None:
        """As `admit`, and end all exclusive leases: the state then has every change that was answered."""
        await self.admit()
        await self._exclusive.recall_all()

    async def end_exclusive(self, share: int) -> None:
        """As `admit_to_names`, for the mounts that may use a share."""
        await self.admit()
        await self._exclusive.recall_sessions(self._exclusive.holders_in(share))

    async def admit_to_delegated(self) -> None:
        """As `admit`, and wait until the state has all changes of names that mounts have answered so far."""
        await self.admit()
        await self._exclusive.wait_delegated_commands()

    async def admit_to_content(self, share: int = 0) -> None:
        """As `admit`, and wait until the state has all changes and bytes that mounts have answered so far.

        `share`: only in the one with this number. The users of other shares then flush nothing.
        """
        await self.admit()
        await self._exclusive.wait_delegated_commands(share)
        now_s = trio.current_time()
        owed: set[int] = set()
        written = list(self.leases.writers)
        if share:
            written = self._machine.read(
                lambda state: [each for each in written if share_with(state, each) == share]
            )
        for inode in written:
            if (recall := self.leases.recall_writer(inode, now_s, (0, 0))) is not None:
                self.recalls.push(recall)
            owed |= self.leases.owed_to(0, [inode])
        await self.recalls.wait_answered(owed)

    async def recall(self, touched: Sequence[Touch]) -> None:
        """Recall what a change of the master's own has touched, and wait for the answers."""
        for touch in touched:  # one by one: each recall lists all inodes of its change
            self.recalls.recall_readers(0, 0, [touch])
        await self.recalls.wait_answered(self.leases.owed_to(0, [touch.inode for touch in touched]))

    async def perform(self, operation: Operation[Request, Reply], request: Request) -> Reply:
        """Perform a request of the master's own, under leases like any other. Raises what its rule raises."""
        handler = self.quotas.guarded(self._requests.handler(operation))
        return cast("Reply", await handler(_OURSELVES, request, None))

    async def wait_kept_entries(self) -> None:
        """Return when no session can replay kept entries any more: they come before all other changes."""
        await self._admission.wait_kept_entries()

    # Storage credits

    async def admit_ledger(self) -> None:
        """Return when events of the ledger may be logged. Raises NotSupportedError, NotMasterError."""
        if not self._machine.keeper.state.content.new_format_used:  # later events are all independent
            await self.admit()
            self.formats.require(Feature.CREDITS)

    def set_unpaid(self, reasons: Mapping[int, str]) -> None:
        """Make these shares read-only, and no others. `reasons`: the message for each share's number."""
        self._unpaid.set(reasons)

    async def watch_unpaid(self) -> None:
        """Have mounts flush their bytes when shares become read-only, until cancelled."""

        async def recall_all() -> None:
            await self.admit_to_names()
            await self.admit_to_content()

        await self._unpaid.run(recall_all)

    # Requests with rules of their own

    async def _make_node(
        self, context: RequestContext, request: filesystem_pb2.MakeNodeRequest, data: DataBuffer | None
    ) -> metadata_pb2.FileMapReply:
        session = request.caller.session_id
        if request.open and not session:
            raise InvalidError("only a session can open what it makes")
        reply: metadata_pb2.FileMapReply = await self._make_plain(context, request, data)
        inode = reply.attributes.inode
        if not request.open:
            return reply
        if reply.created and self.leases.writers.get(inode) == session:
            reply.write_lease = True
            self.quotas.add_reservation(session, reply)
            if request.unnamed or session in self.mirrors.receivers.values():
                self._pack_writers.offer(reply)
            else:
                self._offer_buffer(reply)
            return reply
        # The file existed before, or this is a retry: get its write lease and its newest map first.
        query = metadata_pb2.AcquireWriteLeaseRequest(caller=request.caller, inode=inode)
        query.caller.operation = 0
        leased: metadata_pb2.FileMapReply = await self._take_lease(context, query, data)
        leased.created = reply.created
        return leased

    async def _open_file(
        self, context: RequestContext, request: metadata_pb2.OpenFileRequest, data: DataBuffer | None
    ) -> metadata_pb2.FileMapReply:
        reply: metadata_pb2.FileMapReply = await self._open_plain(context, request, data)
        if reply.write_lease and not reply.attributes.allocated_bytes:
            self._offer_buffer(reply)
        return reply

    def _offer_buffer(self, reply: metadata_pb2.FileMapReply) -> None:
        def takes_saves(state: SqliteState) -> bool:
            row = state.inodes.get(reply.attributes.inode)
            return row is not None and self.inline.takes_saves(state, row, row.policy)

        reply.buffers_saves = self._machine.read(takes_saves)

    async def _commit(
        self, context: RequestContext, request: metadata_pb2.CommitWriteRequest, data: DataBuffer | None
    ) -> filesystem_pb2.AttrReply | DeferredReply[filesystem_pb2.AttrReply]:
        if request.stripes and any(is_outdated(self.nodes, each) for each in request.stripes):
            await self._admission.admit(request.caller.session_id, context.connection)
            if self._machine.remembered(request) is None:
                raise StaleError(f"inode {request.inode}: disks of a new stripe have left: store it again")
        if content.names_pack(request):
            await self._pack_writers.check(context, request, request.stripes[0])
        reply: filesystem_pb2.AttrReply = await self._commit_plain(context, request, data)
        if request.sync:
            try:
                # Only Sync waits for a stripe. Its replacement needs the lease that a committing mount holds.
                if all(each.inode != request.inode for each in self.delegated_queues.unflushed.not_durable()):
                    reply.synced = True
                    return await self._once_durable(context, reply)
            except WormError:  # the commit is done; the client's Sync gets the error
                reply.synced = False
        return reply

    async def _commit_syncs(
        self, context: RequestContext, request: metadata_pb2.CommitSyncsRequest, _: DataBuffer | None
    ) -> metadata_pb2.CommitSyncsReply | DeferredReply[metadata_pb2.CommitSyncsReply]:
        commits, session = request.commits[:], request.caller.session_id
        if len(commits) > SHARED_SYNCS_MAX or sum([len(each.extents) for each in commits]) > ROWS_MAX:
            raise InvalidError(f"up to {SHARED_SYNCS_MAX} commits with {ROWS_MAX} ranges can share a request")
        for each in commits:
            if not each.inode:
                raise StaleError("a commit is for a file that does not exist")
            check_real(each.inode)
            each.caller.session_id, each.caller.acknowledged = session, request.caller.acknowledged
            if self._machine.may_block():
                await self._machine.prepare(each)
        await self._admission.admit_session(session, context.connection)
        unsure = {each.inode for each in self.delegated_queues.unflushed.not_durable()}
        replies, owed = self._requests.perform_commits(
            session, [each for each in commits if each.inode not in unsure]
        )
        if owed:
            await self.recalls.wait_answered(owed)
            self.leases.read_again(session, [each.attributes.inode for each in replies])
        reply = metadata_pb2.CommitSyncsReply(replies=replies)
        return await self._once_durable(context, reply) if replies else reply

    async def _once_durable(self, context: RequestContext, reply: Reply) -> Reply | DeferredReply[Reply]:
        """Let the reply leave when all entries so far are durable. Raises as EventLog.wait_durable."""
        log, sequence = self._machine.log, self._machine.sequence
        if log.waiters is not None and context.connection is not None and log.durable_sequence < sequence:
            return DeferredReply(reply, log.waiters)
        await log.wait_durable(sequence)
        return reply

    async def _read_changes(
        self, context: RequestContext, request: filesystem_pb2.ReadChangesRequest, _: DataBuffer | None
    ) -> filesystem_pb2.ReadChangesReply:
        await self._admission.admit(request.session_id, context.connection)
        return await self.changes.read(request)

    async def _stat_fs(
        self, _: RequestContext, request: filesystem_pb2.StatFsRequest, __: DataBuffer | None
    ) -> filesystem_pb2.StatFsReply:
        hosted = self._allocator.is_hosted(request.inode)
        total, free = self.nodes.space_bytes(hosted=hosted)
        policy = self._machine.read(lambda state: policy_for(state, request.inode or ROOT_INODE))
        width = policy.k + policy.m
        reply = filesystem_pb2.StatFsReply(
            total_bytes=total * policy.k // width,
            free_bytes=free * policy.k // width,
            inode_count=self._machine.counts().inodes,
            free_inodes=1 << 40,
            room_bytes=0
            if self._machine.keeper.short_of_space
            else self.nodes.available_bytes(policy, hosted=hosted),
        )
        if request.without_quotas:  # fallocate asks, and must not fail for space that the trash gives up
            reply.free_bytes += totals(self._machine.keeper.identity).size_bytes
            reply.is_freeing = request.wanted_bytes > reply.free_bytes and self.space_waits.is_collecting()
        else:
            await self.figures.narrow(request.inode or ROOT_INODE, reply)
        return reply

    async def _sync(
        self, context: RequestContext, request: metadata_pb2.SyncRequest, _: DataBuffer | None
    ) -> types_pb2.Empty | DeferredReply[types_pb2.Empty]:
        if request.session_id:
            # The session must have replayed its speculative replies before it may hear that its changes are
            # durable.
            self._admission.hear(request.session_id, context.connection)
            self._admission.check(request.session_id, context.connection)
        if held := self.leases.sessions.get(request.session_id):
            await self.delegated_queues.unflushed.wait_durable(
                (request.inode,) if request.HasField("inode") else held.opens,
                lambda each: not request.inode and (each in held.opens or each in held.reads),
            )
        return await self._once_durable(context, types_pb2.Empty())

    async def _close_files(
        self, context: RequestContext, request: metadata_pb2.CloseFilesRequest, _: DataBuffer | None
    ) -> types_pb2.Empty:
        session = request.session_id
        self._admission.check_own(session, context.connection)
        notes = self._admission.notes.get(session)
        if notes is not None and not 0 < request.number <= notes.closes:
            notes.closes = request.number
            for inode in self._gate.usable(
                context.principal, request.opened, self.leases.exclusive.of(session)
            ):
                self.leases.opened(session, inode)
            self.leases.closed(session, request.inodes)
        return types_pb2.Empty()

    async def replace_stripe(self, request: metadata_pb2.ReplaceStripeRequest) -> bool:
        """Repair's command: replace a stripe by its new copy, under leases like any change of the file.

        A session that buffers bytes of the file commits them first; file maps of other sessions are recalled.
        Returns False when the file does not have the old stripe any more. Raises InvalidError.
        """
        await self._maintain(content.REPLACE_STRIPE, request)
        return not self._machine.content.is_allocated(request.new_stripe_id)

    async def move_chunks(self, request: metadata_pb2.MoveChunksRequest) -> None:
        """The mover's command: replace chunks by their copies; otherwise like `replace_stripe`."""
        await self._maintain(content.MOVE_CHUNKS, request)

    async def compact_patches(self, request: metadata_pb2.FoldPatchesRequest) -> None:
        """Let ranges use a new stripe, overlay or pack, except those that have changed meanwhile."""
        await self._maintain(content.COMPACT_PATCHES, request)

    async def pack_files(self, request: metadata_pb2.PackFilesRequest) -> None:
        """Let small files use a new pack, except those that have changed since they were read."""
        await self._maintain(internal.PACK_FILES, request)

    async def merge_stripes(self, request: metadata_pb2.MergeStripesRequest) -> None:
        """Let the owners of a stripe use an equal one, unless one of the two has gone or moved."""
        await self._maintain(internal.MERGE_STRIPES, request)

    async def recall_writer(self, inode: int) -> None:
        """Have the session that writes a file flush its bytes. It asks for new placements after that."""
        if inode in self.leases.writers:
            with as_receiver():
                await self._maintain(attributes.GET_ATTR, filesystem_pb2.GetAttrRequest(inode=inode))

    async def _maintain(self, operation: Operation[Any, Any], request: Any) -> None:
        """As `perform`, for work that takes no space from quotas."""
        request.caller.SetInParent()
        await self._requests.handler(operation)(_OURSELVES, request, None)
