"""Recalls: the master takes leases back, because another mount needs them."""

from collections.abc import Iterator, Sequence

from wormfs.client.caches.caches import Caches
from wormfs.client.content.entries import KernelCache, QuickKernelCache
from wormfs.client.content.file_reader import FileReader
from wormfs.client.leases.file_locks import FileLocks
from wormfs.client.leases.open_inodes import OpenInodes
from wormfs.client.leases.page_leases import PageLeases
from wormfs.client.master.recall_order import recalled_inodes
from wormfs.rpc.v1 import metadata_pb2


class RecallHandler:
    """Does what a recall asks for. `arrived`, `finish` and `ended` follow each other for each recall."""

    def __init__(
        self,
        inodes: OpenInodes,
        pages: PageLeases,
        caches: Caches,
        reader: FileReader,
        locks: FileLocks,
        kernel: KernelCache,
    ) -> None:
        self._inodes = inodes
        self._pages = pages
        self._caches = caches
        self._reader = reader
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
        """Do what a recall asks for. Returns the inodes for which this mount does not give way."""
        if recall.directories:
            in_use = [inode for inode in recalled_inodes(recall) if inode in self._inodes.states]
            return [*in_use, *await self._kernel.expire(recall.directories)]
        if recall.lock_right:
            await self._locks.return_right(recall.inode)
        else:
            await self._give_back(recall)
        return ()

    async def _give_back(self, recall: metadata_pb2.Recall) -> None:
        """Flush dirty data, wait for reads of the old map, take pages and names from the kernel."""
        state = self._inodes.states.get(recall.inode)
        has_no_pages = state is not None and recall.write_lease and await self._pages.give_back(state)
        if state is not None and recall.data:
            if not state.has_dirty:
                self._reader.drop(state.inode)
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
