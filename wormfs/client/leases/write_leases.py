"""Acquires write leases for writes, checks them after a lost session, and flushes bytes before the return."""

import logging
from contextlib import suppress

import trio

from wormfs.client.content.entries import KernelCache, locked_for_writing
from wormfs.client.content.file_maps import FileMaps
from wormfs.client.content.file_writer import FileWriter
from wormfs.client.content.flush_plan import Reason
from wormfs.client.content.inode_state import InodeState
from wormfs.client.leases.open_inodes import OpenInodes
from wormfs.client.master.session import ClientSession
from wormfs.client.options import ClientOptions
from wormfs.core.errors import (
    DataLossError,
    InvalidError,
    RetainedError,
    SessionExpiredError,
    StaleError,
    UnavailableError,
    WormError,
)
from wormfs.rpc import methods
from wormfs.rpc.stream_client import CallReply
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2, types_pb2

log = logging.getLogger(__name__)

LEASE_TRIES = 8
FLUSH_AGAIN_S = 0.05
"""The pause before bytes are committed again because the write lease was lost on the way."""
SETTLE_LEASES = 2
"""How many lengths of a lease a command waits for the write leases of files with dirty data. A new master
grants none before the leases of dead mounts have run out."""


class WriteLeases:
    """Acquires, checks and returns write leases. inode_leases.py describes the states of a lease."""

    def __init__(
        self,
        session: ClientSession,
        inodes: OpenInodes,
        maps: FileMaps,
        writer: FileWriter,
        kernel: KernelCache,
        nursery: trio.Nursery,
        options: ClientOptions,
    ) -> None:
        self._session = session
        self._inodes = inodes
        self._maps = maps
        self._writer = writer
        self._commits = writer.commits
        self._kernel = kernel
        self._nursery = nursery
        self._options = options
        self.losses = 0
        """How often the session lost leases: files with dirty bytes may be in doubt since then."""
        self._settled_losses = 0

    async def ensure(self, state: InodeState) -> None:
        """Get the write lease. The caller holds the lock.

        Raises DataLossError if another mount changed the file while this mount had dirty data and no
        lease.
        """
        leases = state.leases
        for _ in range(LEASE_TRIES):
            if leases.in_doubt:
                # Commits under way must end first: their changes are not those of another mount.
                await self._writer.stored(state)
                self._writer.take_back_failed(state)  # the loss of the lease is no error of the next write
                await self._session.confirm_delegated()
            if leases.can_write and self._maps.trusted(state):
                return
            before = leases.write, leases.base_change
            reply = await self._acquire_unless_gone(state)
            change = reply.message.attributes.change
            if state.has_dirty and leases.in_doubt and (leases.write, leases.base_change) != before:
                continue  # the lease was lost just now: commits under way must end first
            if state.has_dirty and leases.in_doubt and not leases.may_commit_over(change):
                if state.unanswered:
                    with suppress(StaleError):  # the lease was lost again
                        await self._settle_unanswered(state, reply.message.attributes)
                    continue
                why = "the session was lost while data was dirty, and the file has changed since"
                error = DataLossError.at(state.inode, f"{why}; the dirty bytes are dropped")
                raise self._drop_dirty(state, error)
            self._maps.adopt(state, reply)
            if reply.message.write_lease and self._session.lease_left_s() > 0:
                # Valid even if a new recall is under way: that recall waits for the lock, which this task
                # holds.
                state.write_lease_offered(change)
                leases.write_granted()
                state.keep_lease()
            elif reply.message.write_lease:
                await self._session.link.have_leases()
        raise UnavailableError.at(state.inode, "the write lease expires as fast as it is granted")

    async def _acquire_unless_gone(self, state: InodeState) -> CallReply[metadata_pb2.FileMapReply]:
        """As `_acquire`. Drops the dirty bytes of a file that is gone or sealed: no retry can flush them."""
        try:
            return await self._acquire(state)
        except (StaleError, RetainedError) as gone:
            await self._writer.stored(state)
            if not state.has_dirty:
                raise
            fate = "does not exist any more" if isinstance(gone, StaleError) else "was sealed meanwhile"
            error = DataLossError.about(state.inode, f"{fate}; its dirty bytes are dropped")
            raise self._drop_dirty(state, error) from gone

    def _drop_dirty(self, state: InodeState, error: DataLossError) -> DataLossError:
        """Drop a file's dirty data. Returns the error to raise."""
        self.note_lost(state, error)  # the caller may be a recall, not a program
        self._writer.discard(state, error)
        return error

    def note_lost(self, state: InodeState, error: WormError) -> None:
        """Dirty bytes were dropped: the next fsync or close reports it, and the kernel drops its pages."""
        self._inodes.note_dropped(state, error)
        self.drop_pages(state)

    def drop_pages(self, state: InodeState) -> None:
        """Have the kernel drop a file's pages, in the background."""
        self._nursery.start_soon(self._kernel.invalidate_inode, state.inode, True)

    async def _acquire(self, state: InodeState) -> CallReply[metadata_pb2.FileMapReply]:
        await self._inodes.reports.before_write(state)
        request = metadata_pb2.AcquireWriteLeaseRequest(inode=state.inode)
        request.caller.SetInParent()
        return await self._maps.query(methods.METADATA_ACQUIRE_WRITE_LEASE, request)

    async def flush(self, state: InodeState, reason: Reason = Reason.COMMIT) -> None:
        """Commit all dirty bytes. The caller holds the lock."""
        deadline_s, tries = trio.current_time() + self._options.deadline_s, 0
        while state.has_dirty:
            try:
                await self.ensure(state)
                for index in list(state.dirty):
                    await self._maps.ensure(state, index)
                await self._writer.flush(state, reason)
            except (StaleError, SessionExpiredError, InvalidError) as error:
                if isinstance(error, InvalidError) and not state.leases.in_doubt:
                    raise  # else the master has refused a stripe of the session that ended
                # Get the lost lease again: the file may be unchanged.
                tries += 1  # one try of a hard mount may last for a whole outage
                if trio.current_time() > deadline_s and (tries > LEASE_TRIES or not self._options.hard):
                    raise
                state.write_lease_ended()
                await trio.sleep(FLUSH_AGAIN_S)
            except UnavailableError:
                if not self._options.hard:
                    raise
                await trio.sleep(FLUSH_AGAIN_S)
            else:
                return

    async def flush_durably(self, state: InodeState) -> bool:
        """As `flush`. True if one commit has also done the work of a Sync; else the caller must sync."""
        state.wants_sync, state.synced_change = len(state.dirty) == 1 and not state.storing, 0
        try:
            await self.flush(state, Reason.SYNC)
        finally:
            was_wanted, state.wants_sync = state.wants_sync, False
        return was_wanted and 0 < state.synced_change == state.attributes.change

    async def ready_to_flush(self, state: InodeState) -> None:
        """Acquire the write lease, if needed, to write back in the background. The lock is held."""
        if not state.gate.append_rest.expected:
            state.end_append()
        if any(isinstance(storing.error, StaleError) for storing in state.storing.values()):
            state.write_lease_ended()  # the write lease was lost before the commit
        self._writer.take_back_failed(state)
        await self.ensure(state)

    # --- leases in doubt ------------------------------------------------------------------------

    async def settle_doubts(self) -> None:
        """Have the write leases again before this mount renames, links or removes files with dirty data.

        Such a change moves the file's `change` on. Under a lease in doubt it would look like a change of
        another mount, and the bytes would be dropped.
        """
        losses = self.losses
        if self._settled_losses == losses:
            return
        while True:
            was_out = self._session.outage.is_waited_out
            with trio.move_on_after(SETTLE_LEASES * self._session.lease.length_s) as scope:
                async with trio.open_nursery() as nursery:
                    for state in self._inodes.states.values():
                        if state.leases.in_doubt and state.has_dirty:
                            nursery.start_soon(self._settle_doubt, state)
            if not (scope.cancelled_caught and (was_out or self._session.outage.is_waited_out)):
                break
        self._settled_losses = max(self._settled_losses, losses)

    async def _settle_doubt(self, state: InodeState) -> None:
        with suppress(WormError):  # the next fsync or close reports it
            async with locked_for_writing(state):
                await self.ensure(state)

    async def before_commit(
        self, request: metadata_pb2.CommitWriteRequest
    ) -> CallReply[filesystem_pb2.AttrReply] | None:
        """As SessionOwner. If the write lease is in doubt, first check that the file has not changed."""
        state = self._inodes.states.get(request.inode)
        if state is None or not state.leases.in_doubt:
            return None
        if request.stripes and not request.stripes[0].stripe_id:
            return None  # this is the request of `commit_done` below
        while True:
            reply = await self._acquire(state)
            message = reply.message
            if message.write_lease and state.leases.may_commit_over(message.attributes.change):
                return None
            if not state.unanswered:
                break
            await self._settle_unanswered(state, message.attributes)
        # Perhaps the master has already done this very commit, and the reply was lost.
        done = await self._session.commit_done(request.inode, request.caller.operation)
        if done is None:
            raise StaleError(
                f"inode {request.inode} was written without its write lease, and has changed since"
            )
        # Of several finished commits the last one counts; their replies may come in any order.
        newest = done.message.attributes
        newest.change = max(newest.change, state.leases.base_change)
        state.leases.read_ended()  # other mounts may have changed the file since
        return done

    async def _settle_unanswered(self, state: InodeState, found: types_pb2.Attributes) -> None:
        """Ask the master which commits without a reply were done: their changes are this mount's own.

        The master forgets its replies when a session ends. Then the file's present attributes, `found`, tell:
        a commit sets mtime and ctime to the nanosecond of its last write, and any later change moves ctime.
        A commit with `times` of its own is not recognized so; the receiver that sends it fails, and resumes.
        """
        if 0 < found.ctime_ns == found.mtime_ns and found.mtime_ns in state.unanswered.values():
            state.leases.own_commit(found.change)
        for operation in list(state.unanswered):
            done = await self._session.commit_done(state.inode, operation)
            if done is not None:
                state.leases.own_commit(done.message.attributes.change)
                state.keep_lease()
            self._commits.settled(state, operation)

    # --- recalls ----------------------------------------------------------------------------------

    async def give_back(self, state: InodeState) -> None:
        """Flush all bytes and end the write lease. No task may get it again until the master knows."""
        gate = state.gate
        async with gate.lock:
            if not gate.append_rest.expected:  # also under a lease in doubt, which the rest checks
                await self._end(state)
                return
            gate.lease_returns()  # only the rest of that append gets the lock from here on
        await gate.append_rest.wait_ended()
        async with gate.lock:
            await self._end(state)

    async def _end(self, state: InodeState) -> None:
        """Flush all bytes and end the write lease. The caller holds the lock."""
        state.end_append()
        try:
            if state.leases.in_doubt and state.has_dirty:  # claimed by a resume, not checked yet
                await self.ensure(state)
            if state.leases.can_write:
                await self._writer.flush(state)
        except WormError as error:
            log.error("inode %d: dirty data cannot be flushed before a recall: %s", state.inode, error)
        self._writer.stripes.done_with(state.inode)  # the file's policy may change before the next write
        state.write_lease_ended()
        state.leases.read_ended()
        self._inodes.doubted(state)
        state.gate.lease_returns()
