"""The open files of a session, with their leases, locks and reservations.

They are the session's owner: they give leases back when the master recalls them for another mount, handle
lost leases, and list what is held when the session resumes.
"""

import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence

import trio

from wormfs.client.caches.caches import Caches
from wormfs.client.content.entries import KernelCache, QuickKernelCache, check_heard
from wormfs.client.content.file_maps import FileMaps
from wormfs.client.content.file_writer import FileWriter
from wormfs.client.leases.file_locks import FileLocks
from wormfs.client.leases.lost_changes import LOST, LostChanges
from wormfs.client.leases.open_inodes import OpenInodes
from wormfs.client.leases.page_leases import PageLeases
from wormfs.client.leases.reservations import Reservations
from wormfs.client.leases.write_back import WriteBack
from wormfs.client.leases.write_leases import WriteLeases
from wormfs.client.master.lease import recalled_inodes
from wormfs.client.master.session import ClientSession
from wormfs.client.options import ClientOptions
from wormfs.core.errors import DataLossError, LockLostError, WormError
from wormfs.rpc import methods
from wormfs.rpc.v1 import metadata_pb2

log = logging.getLogger(__name__)


class RecallHandler:
    """Does what a recall asks for. `arrived`, `finish` and `ended` follow each other for each recall."""

    def __init__(
        self,
        inodes: OpenInodes,
        pages: PageLeases,
        caches: Caches,
        locks: FileLocks,
        kernel: KernelCache,
    ) -> None:
        self._inodes = inodes
        self._pages = pages
        self._caches = caches
        self._locks = locks
        self._kernel = kernel
        self._quick = kernel if isinstance(kernel, QuickKernelCache) else None

    def arrived(self, recall: metadata_pb2.Recall) -> None:
        """From here on nothing that the recall names is trusted."""
        self._caches.recalled(recall)
        if recall.lock_right:
            return
        if recall.data:
            self._inodes.page_changes.pop(recall.inode, None)
        state = self._inodes.states.get(recall.inode)
        if state is not None:
            state.leases.recalled(write=recall.write_lease, data=recall.data)
            if recall.data:
                state.gate.map_recalled()
                state.pages_recalled()
        elif recall.write_lease:
            self._inodes.returns.recalled(recall.inode)

    async def finish(self, recall: metadata_pb2.Recall) -> Sequence[int]:
        """Do what a recall asks for. Returns the inodes for which it cannot: see RecallDoneRequest.kept."""
        if recall.directories:
            in_use = [inode for inode in recalled_inodes(recall) if inode in self._inodes.states]
            return [*in_use, *await self._kernel.expire(recall.directories)]
        if recall.lock_right:
            await self._locks.return_right(recall.inode)
            return ()
        await self._give_back(recall)
        state = self._inodes.states.get(recall.inode)
        if not recall.write_lease or state is None:
            return ()
        pages = state.kernel_pages
        has_pages = pages is not None and pages.may_be_mapped and pages.is_overdue
        return (recall.inode,) if state.has_dirty or has_pages else ()

    async def _give_back(self, recall: metadata_pb2.Recall) -> None:
        """Flush dirty data, wait for reads of the old map, take pages and names from the kernel."""
        state = self._inodes.states.get(recall.inode)
        has_no_pages = state is not None and recall.write_lease and await self._pages.give_back(state)
        if state is not None and recall.data:
            state.drop_map()
            await state.gate.wait_readers_before(state.map_version)
        for name in self._cached_names(recall):
            await self._kernel.invalidate_entry(recall.inode, name)
        if recall.data or recall.attributes:
            await self._kernel.invalidate_inode(recall.inode, recall.data and not has_no_pages)

    def _cached_names(self, recall: metadata_pb2.Recall) -> Iterator[bytes]:
        """The recalled names that the kernel may cache."""
        may_be_cached = not recall.names_are_new and (
            not recall.named_inodes or self._kernel.may_cache_names_of(recall.inode, recall.named_inodes)
        )
        for name in recall.names[:]:
            if may_be_cached or self._kernel.may_cache_old_entry(recall.inode, name):
                yield name

    def finish_at_once(self, recall: metadata_pb2.Recall) -> bool:
        """Finish a recall of names and attributes, if the kernel need only drop attributes."""
        if self._quick is None or any(self._cached_names(recall)):
            return False
        return self._quick.invalidate_attributes(recall.inode)

    def ended(self, recall: metadata_pb2.Recall) -> None:
        """The master knows that the recall is done, or the session is lost."""
        inode = recall.inode
        state = self._inodes.states.get(inode)
        if recall.data and state is not None:
            state.gate.map_recall_ended()
        if not recall.write_lease:
            return
        self._inodes.returns.ended(inode)
        if state is not None:
            state.leases.recall_ended()
            state.gate.lease_returned()
            self._inodes.let_go_if_unused(state)


class OpenFiles:
    """All that a session holds of its open files. SessionOwner describes each method."""

    def __init__(
        self,
        session: ClientSession,
        caches: Caches,
        maps: FileMaps,
        writer: FileWriter,
        kernel: KernelCache,
        nursery: trio.Nursery,
        options: ClientOptions,
    ) -> None:
        self.session = session
        self._caches = caches
        self.maps = maps
        self.writer = writer
        self.kernel = kernel
        self._nursery = nursery
        self.losses = LostChanges(is_mount=kernel.has_kernel)
        self.inodes = inodes = OpenInodes(session, maps, writer, self.losses)
        self.leases = leases = WriteLeases(session, inodes, maps, writer, kernel, nursery, options)
        self.write_back = WriteBack(session, writer, leases, nursery, options)
        self.locks = locks = FileLocks(session.link, nursery, deadline_s=options.patience_s)
        self.pages = PageLeases(leases, locks, kernel, nursery, deadline_s=options.patience_s)
        self.reservations = reservations = Reservations(session, inodes, writer, nursery)
        recalls = RecallHandler(inodes, self.pages, caches, locks, kernel)

        # These parts of SessionOwner need no call in between.
        self.before_commit = leases.before_commit
        self.before_change = leases.settle_doubts
        self.on_recall = recalls.arrived
        self.finish_recall = recalls.finish
        self.finish_at_once = recalls.finish_at_once
        self.recall_ended = recalls.ended
        self.idle_until = kernel.idle_until
        self.held_locks = locks.claims
        self.query_begins = caches.holdings.query_begins
        self.query_ended = caches.holdings.query_ended
        self.command_begins = caches.command_begins
        self.command_ended = caches.command_ended
        self.release_reservations = reservations.give_up
        self.on_asked_dirty = reservations.asked
        self.on_quotas_known = reservations.connected
        self.on_credit_ended = caches.holdings.clear

    @property
    def has_kernel(self) -> bool:
        """As SessionOwner."""
        return self.kernel.has_kernel

    @property
    def gives_way(self) -> bool:
        """As SessionOwner."""
        return self.kernel.can_expire

    def check_heard(self) -> None:
        """As SessionOwner."""
        check_heard(self.kernel)

    async def tell_used(self, question: metadata_pb2.AskUsed) -> None:
        """As SessionOwner."""
        # Another mount may have removed such a file already.
        await self.session.wait_made(question.held_operations)
        await trio.lowlevel.checkpoint()  # replies that came earlier must reach the kernel first
        used = set(await self.kernel.find_used(question.inodes))
        states = self.inodes.states  # some opens are not reported yet
        used.update(inode for inode in question.inodes if inode in states)
        request = metadata_pb2.TellUsedRequest(
            session_id=self.session.session_id,
            question=question.question,
            inodes=used,
        )
        try:
            await self.session.query(methods.METADATA_TELL_USED, request)
        except WormError as error:  # the master asks again
            log.info("the master does not know which removed inodes are used: %s", error.message)

    def open_inodes(self) -> list[int]:
        """As SessionOwner. This list replaces the reports that were not answered yet."""
        self.inodes.reports.resuming()
        return [inode for inode, state in self.inodes.states.items() for _ in range(state.leases.open_count)]

    def write_leases(self) -> list[int]:
        """As SessionOwner."""
        return [
            inode
            for inode, state in self.inodes.states.items()
            if state.leases.can_write or (state.leases.in_doubt and state.has_dirty)
        ]

    def on_locks_lost(self, inodes: Iterable[int]) -> None:
        """As SessionOwner. Dirty bytes were written under a lock that other mounts may have held since."""
        self.locks.lost(inodes)
        for inode in inodes:
            state = self.inodes.states.get(inode)
            if state is not None and state.has_dirty:
                state.write_lease_ended()
                state.leases.void()
                self.inodes.doubted(state)
                error = LockLostError.at(inode, "bytes were written under a lock that was lost")
                log.error("data is lost: %s", error.message)
                self.inodes.note_lost(state, error)

    def on_confirmed(self, inodes: Iterable[int], sequence: int) -> None:
        """As SessionOwner."""
        for inode in inodes:
            state = self.inodes.states.get(inode)
            if state is not None:
                state.attributes.change = max(state.attributes.change, sequence)
                state.leases.own_commit(sequence)
                state.keep_lease()

    def on_expired_writes(self, changes: Mapping[int, int]) -> None:
        """As SessionOwner. Until then only this mount has changed the files whose leases it held."""
        for inode, state in self.inodes.states.items():
            if inode in changes and state.leases.can_write:
                self.on_confirmed((inode,), changes[inode])

    def on_expiry(self) -> None:
        """As SessionOwner: no lease can be trusted; pages of open files must be read again."""
        self._distrust(frozenset(), is_final=False)

    def on_replaced(self) -> None:
        """As SessionOwner."""
        self._distrust(frozenset())
        self.inodes.page_changes.clear()
        self.maps.reader.stripes.cache.clear()  # restored metadata may give out a stripe id again
        for state in self.inodes.states.values():
            state.attributes.change = 0
            state.drop_map()

    def on_lost(self, inodes: frozenset[int] | None, *, in_log: bool = True) -> None:
        """As SessionOwner."""
        self.losses.add(inodes)
        if in_log:  # so may be the allocation of a stripe id
            self.maps.reader.stripes.cache.clear()
        self.inodes.page_changes.clear()
        states = [state for inode, state in self.inodes.states.items() if in_log or inode in (inodes or ())]
        for state in states:
            self.inodes.note_lost(state, DataLossError.at(state.inode, LOST))
        self._distrust(frozenset())
        for state in states:
            # Other changes may get the numbers of the lost changes: accept any number from now on.
            state.attributes.change = 0
            state.drop_map()
            if state.leases.in_doubt:
                state.leases.void()  # the file may have changed
            if state.kernel_pages is not None and state.kernel_pages.leftovers:
                state.kernel_pages.stale = True
            state.keep_lease()

    def on_resumed(self, write_leases: frozenset[int]) -> None:
        """As SessionOwner."""
        self._distrust(write_leases)

    def _distrust(self, kept_write_leases: frozenset[int], *, is_final: bool = True) -> None:
        """Trust nothing cached any more, pages of open files included. Only these write leases are left.

        `is_final`: else the next resume may show that the master has kept more.
        """
        self._caches.clear()
        for state in self.inodes.states.values():
            state.pages_recalled()
            if state.inode not in kept_write_leases:
                state.write_lease_ended()
                if is_final:
                    self.inodes.doubted(state)
            state.leases.session_changed(
                state.attributes.change,
                keeps_write=state.inode in kept_write_leases,
                unsaved=state.has_dirty,
            )
            self._nursery.start_soon(self.kernel.invalidate_inode, state.inode, True)
        self.leases.losses += 1
