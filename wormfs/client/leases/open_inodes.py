"""The inodes that are open or have dirty bytes: their states, from the first open to the last close.

The reply to an open may be overtaken by the return of a write lease, or by a change of the file's size. So
both are tracked, also for closed files. For the latter the master recalls no lease from its sender.
"""

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import trio

from wormfs.client.content.entries import Entry, Handle
from wormfs.client.content.file_maps import FileMaps
from wormfs.client.content.file_writer import FileWriter
from wormfs.client.content.inode_state import InodeState
from wormfs.client.journal.records import JournalKind, Marks
from wormfs.client.leases.lost_changes import LostChanges
from wormfs.client.leases.open_reports import OpenReports
from wormfs.client.master.session import ClientSession
from wormfs.core.errors import WormError
from wormfs.core.lru import LruDict
from wormfs.rpc.stream_client import CallReply
from wormfs.rpc.v1 import metadata_pb2, types_pb2

REMEMBERED_MAX = 100_000


class LeaseReturns:
    """A write lease that is granted before a recall of the earlier lease is answered ends with that recall.

    So a task that opens a file notes `count` before it sends the request, and calls `is_doubtful` after the
    reply.
    """

    def __init__(self) -> None:
        self.count = 0
        """Recalls that have ended."""
        self._returning: dict[int, trio.Event] = {}  # of inodes that had no state at the recall
        self._ended = LruDict[int, int](REMEMBERED_MAX)  # inode -> `count` at the end of its last recall

    def __contains__(self, inode: int) -> bool:
        return inode in self._returning

    def recalled(self, inode: int) -> None:
        """The write lease of an inode without a state is recalled."""
        self._returning.setdefault(inode, trio.Event())

    def returning(self, inode: int) -> trio.Event | None:
        """Return an event that is set when the master has the lease back. None if there is no recall."""
        return self._returning.get(inode)

    def ended(self, inode: int) -> None:
        """The master knows that a write lease was returned."""
        self.count += 1
        self._ended.put(inode, self.count)
        event = self._returning.pop(inode, None)
        if event is not None:
            event.set()

    def is_doubtful(self, inode: int, count: int) -> bool:
        """Whether a recall of the inode has ended since `count` was noted."""
        return self._ended.get(inode, 0) > count


class Resizes:
    """The size changes that are under way, by inode."""

    def __init__(self, states: dict[int, InodeState]) -> None:
        self._states = states
        self._under_way: dict[int, list[trio.Event]] = {}

    def __contains__(self, inode: int) -> bool:
        return inode in self._under_way

    @contextmanager
    def changing(self, inode: int) -> Iterator[None]:
        """A block around a request that may change the size. At its end the file's map is dropped.

        Opens that end meanwhile may have the old map, so they `wait`.
        """
        ended = trio.Event()
        self._under_way.setdefault(inode, []).append(ended)
        try:
            yield
        finally:
            self._under_way[inode].remove(ended)
            if not self._under_way[inode]:
                del self._under_way[inode]
            state = self._states.get(inode)
            if state is not None:
                state.leases.read_ended()
                state.drop_map()
            ended.set()

    async def wait(self, inode: int) -> None:
        """Wait until all changes of the inode's size that are under way now have ended."""
        for ended in list(self._under_way.get(inode, ())):
            await ended.wait()


def only_appends(flags: int) -> bool:
    """Whether these flags of open(2) are those of a shell's `>>`."""
    return flags & (os.O_ACCMODE | os.O_APPEND | os.O_TRUNC) == os.O_WRONLY | os.O_APPEND


def _comes_back(handle: Handle) -> bool:
    """Whether the file is probably opened again at once: a log, or a long file that is read in parts."""
    state = handle.state
    if handle.writable:
        return only_appends(handle.flags) and state.leases.can_write
    return handle.keep_cache and state.size_bytes > state.stripe_size_bytes and not state.leases.can_write


class OpenInodes:
    """The table of open and dirty inodes.

    `states` is read by everybody, and filled where files are opened.
    """

    def __init__(
        self, session: ClientSession, maps: FileMaps, writer: FileWriter, losses: LostChanges
    ) -> None:
        self._losses = losses
        self._session = session
        self._maps = maps
        self._cache = maps.reader.stripes.cache
        self._writer = writer
        self.states: dict[int, InodeState] = {}
        self.with_reservation: set[InodeState] = set()
        self.returns = LeaseReturns()
        self.unreported = Marks(JournalKind.LOST_BYTES)
        self.reports = OpenReports(session, self.let_go_if_unused)
        self.resizes = Resizes(self.states)
        self.page_changes = LruDict[int, int](REMEMBERED_MAX)
        """The `change` of closed files whose pages the kernel may still have."""

    def entry(self, attributes: types_pb2.Attributes, pushes_seen: int, *directories: int) -> Entry:
        """Make an entry of an inode from a reply, which may also cover its name in these directories."""
        cache_s = self._session.cacheable_s(pushes_seen, attributes.inode, *directories)
        state = self.states.get(attributes.inode)
        if state is None:
            return Entry(attributes, cache_s)
        if attributes.change >= state.attributes.change:
            state.adopt_attributes(attributes)
        return Entry(state.local_attributes(), cache_s)

    def opened(self, reply: CallReply[metadata_pb2.FileMapReply], flags: int, returned: int) -> Handle:
        """Make a handle; `returned` is `returns.count` when the request was sent."""
        attributes = reply.message.attributes
        inode = attributes.inode
        state = self.states.get(inode)
        keep_cache = state is not None or self.page_changes.get(inode) == attributes.change
        if state is None:
            state = self.states[inode] = InodeState(attributes)
            state.gate.returning = self.returns.returning(inode)
        state.leases.opened()
        state.buffers_saves |= reply.message.buffers_saves
        self._maps.adopt(state, reply)
        recalled = (
            state.leases.recalls
            or state.gate.returning is not None
            or self.returns.is_doubtful(inode, returned)
        )
        if reply.message.write_lease and not recalled:
            state.write_lease_offered(attributes.change)
            state.leases.write_granted_at_open()
        return Handle(state, flags, keep_cache=keep_cache)

    def attributes_changed(self, inode: int, change: int = 0) -> None:
        """A request of this mount changed an inode's attributes. The reply has at most their new `change`."""
        state = self.states.get(inode)
        if state is not None:
            state.leases.mark_stale()
            if state.leases.can_write:  # so no other mount changed the inode
                state.attributes.change = max(state.attributes.change, change)
                state.keep_lease()

    def note_lost(self, state: InodeState, error: WormError) -> None:
        """Bytes or changes of a file are lost: its next fsync or close reports it, also after a takeover."""
        state.lost = error
        self.unreported.add((state.inode,))

    def note_dropped(self, state: InodeState, error: WormError) -> None:
        """As `note_lost`, for dirty data. A sync of the whole mount reports it, too, if that comes first."""
        self._losses.add_dropped(state.inode)
        self.note_lost(state, error)

    def loss_reported(self, inode: int) -> None:
        """A program gets the error of `note_lost`."""
        self.unreported.discard(inode)
        self._losses.forget_dropped(inode)

    def doubted(self, state: InodeState) -> None:
        """A file's write lease is in doubt. The mount's next process would not know that: it gets no data."""
        if self._writer.kept is not None and state.has_dirty:
            self._writer.kept.give_up(state.inode)

    def closed(self, handle: Handle) -> None:
        """Count the end of one open. The file has no dirty data."""
        state = handle.state
        may_linger = _comes_back(handle) and self._session.owner.has_kernel and state.kernel_pages is None
        # An open keeps the kernel's pages if it finds a state. Without a read lease they may be wrong.
        may_linger = may_linger and self._maps.trusted(state) and state.lost is None and state.failure is None
        self.reports.closed(state, may_linger=may_linger)
        if not state.leases.open_count:
            state.reserved_bytes = 0
            self.with_reservation.discard(state)
            if state.kept_lease is not None:  # only an open file has one
                state.kept_lease.drop()
                state.kept_lease = None

    def let_go_if_unused(self, state: InodeState) -> None:
        """Drop the state if the file is closed and nothing waits for it."""
        unused = not state.leases.open_count and not state.leases.recalls
        if unused and self.states.get(state.inode) is state:
            self._let_go(state)

    def _let_go(self, state: InodeState) -> None:
        inode = state.inode
        if self._maps.trusted(state):
            self.page_changes.put(inode, state.attributes.change)
        else:
            self.page_changes.pop(inode, None)
        self._writer.stripes.done_with(inode)  # the file's policy may change before its next write
        self._writer.let_go(state)
        self._cache.closed(inode)
        del self.states[inode]
        if state.lost is not None:
            self.unreported.discard(inode)

    def forget(self, inodes: Sequence[int]) -> None:
        """The kernel dropped these inodes. Their read leases expire by themselves."""
        for inode in inodes:
            self.page_changes.pop(inode, None)
            self._cache.forget(inode)
