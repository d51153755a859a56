"""Orders the tasks that use one inode: its lock, its reads, its recalls, and the pieces of an append.

The kernel splits a long write(2) into pieces, and each but the last ends at a page border. Between two pieces
it keeps its lock of the inode, so no other program of this mount appends. The write lease keeps other mounts
out. So the client must not return the write lease while it expects another piece, the *rest*. If a write(2)
ends at a page border by chance, the client cannot know at once that nothing follows: then a recall waits for
a moment.
"""

import logging
import math
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field

import trio

log = logging.getLogger(__name__)

PAGE_BYTES = 4096
"""The smallest page size. With larger pages, a recall sometimes waits in vain."""
REQUEST_STEP_BYTES = 128 << 10
"""The longest WRITE is a multiple of this. A page-aligned WRITE of another length is the last piece."""
REST_WAIT_S = 0.2
"""The next piece usually follows within a millisecond; on an overloaded host, later."""
LATE_WAIT_S = 4.0
"""How much longer a piece is expected while the program seems to be still in its write(2)."""
_LOOK_S = 0.02
REST_WAIT_MAX_S = 5.0
"""For all pieces together: far less than the time that the master allows for a recall."""
TAKEOVER_WAIT_S = 2.0
"""After a takeover the next piece is queued among all requests that have waited for the new process."""
_ANY_HANDLE = object()


def rest_may_follow(offset_bytes: int, length_bytes: int) -> bool:
    """True if another piece may follow a WRITE at the kernel's `offset_bytes`."""
    if (offset_bytes + length_bytes) % PAGE_BYTES:
        return False
    return offset_bytes % PAGE_BYTES != 0 or length_bytes % REQUEST_STEP_BYTES == 0


class AppendRest:
    """The piece that may follow the last append to one inode. The kernel allows one append at a time."""

    def __init__(self) -> None:
        self._handle: object = None  # an open file; only its identity counts
        self._offset_bytes = 0  # the kernel's offset; the file's true end may be elsewhere
        self._until_s = 0.0
        self._is_writing: Callable[[], bool] = bool
        self._unleased_offset_bytes = 0
        self._changed = trio.lowlevel.ParkingLot()

    @property
    def expected(self) -> bool:
        """True while the next piece may still come, or is being written."""
        if self._handle is None:
            return False
        late_s = trio.current_time() - self._until_s
        return late_s < 0 or (late_s < LATE_WAIT_S and self._is_writing())

    def inherit(self) -> None:
        """The mount's last process may have ended within an append: the next append counts as its rest."""
        self._handle, self._until_s = _ANY_HANDLE, math.inf

    def serving_begins(self, unleased_offset_bytes: int) -> None:
        """After `inherit`: the kernel's requests are read from now on."""
        self._unleased_offset_bytes = unleased_offset_bytes
        self._until_s = trio.current_time() + TAKEOVER_WAIT_S
        self._changed.unpark_all()

    @property
    def unleased_offset_bytes(self) -> int:
        """Where an inherited rest belongs, if the write lease was lost before the takeover; else 0."""
        return self._unleased_offset_bytes if self._handle is _ANY_HANDLE and self.expected else 0

    def is_rest(self, handle: object, offset_bytes: int) -> bool:
        """True if an append at the kernel's `offset_bytes` is the next piece.

        Another append through the same handle ends the wait for it.
        """
        if self._handle is not _ANY_HANDLE:
            if self._handle is not handle:
                return False
            if self._offset_bytes != offset_bytes:
                self.end()
                return False
        self._until_s = math.inf  # until `taken`
        return True

    def taken(
        self, handle: object, offset_bytes: int, length_bytes: int, is_writing: Callable[[], bool] = bool
    ) -> None:
        """An append was written into memory, under the inode's lock. See KernelCache.watch_writer."""
        self.end()
        if rest_may_follow(offset_bytes, length_bytes):
            self._handle, self._is_writing = handle, is_writing
            self._offset_bytes = offset_bytes + length_bytes
            self._until_s = trio.current_time() + REST_WAIT_S

    def end(self, handle: object = None) -> bool:
        """No more pieces follow. Does nothing, and returns False, unless `handle` is None or the piece's.

        Other modules call InodeState.end_append, which also tells the journal.
        """
        if handle is not None and self._handle is not handle:
            return False
        self._handle = None
        self._changed.unpark_all()
        return True

    async def wait_ended(self) -> None:
        """Wait until no piece is expected, REST_WAIT_MAX_S at most. A later append does not count as one."""
        with trio.move_on_after(REST_WAIT_MAX_S):
            while self.expected:
                with trio.move_on_at(max(self._until_s, trio.current_time() + _LOOK_S)):
                    await self._changed.park()
        if self._handle is not None:
            log.info("the wait for the rest of an append timed out")
        self.end()


@dataclass(slots=True, eq=False, repr=False)
class InodeGate:
    """The lock of one inode, and the reads and recalls that wait on it."""

    lock: trio.Lock = field(default_factory=trio.Lock)
    append_rest: AppendRest = field(default_factory=AppendRest)
    returning: trio.Event | None = None  # while the write lease is on its way back to the master
    _readers: dict[int, int] = field(default_factory=lambda: defaultdict(int))  # count by map version
    _readers_gone: trio.Event | None = None  # made by the task that waits for it
    _map_recalls: int = 0  # recalls of the content, without an answer yet
    map_recall_over: trio.Event | None = None  # None: no such recall is under way

    # --- writing --------------------------------------------------------------------------------

    async def lock_for_writing(self, handle: object = None, offset_bytes: int = 0) -> None:
        """Take `lock` while no write lease is being returned: a lease granted earlier ends with the return.

        The rest of an append (through `handle`, at the kernel's offset) does not wait: the lease's return
        waits for that rest.
        """
        while True:
            if self.lock.locked():
                await self.lock.acquire()
            else:  # without the task switch of `acquire`
                await trio.lowlevel.checkpoint_if_cancelled()
                self.lock.acquire_nowait()
            if self.returning is None:
                return
            if handle is not None and self.append_rest.is_rest(handle, offset_bytes):
                return
            self.lock.release()
            await self.returning.wait()

    def lease_returns(self) -> None:
        """The write lease is about to be returned. Tasks that need a new one must wait."""
        if self.returning is None:
            self.returning = trio.Event()

    def lease_returned(self) -> None:
        """The master knows that the write lease was returned."""
        if self.returning is not None:
            self.returning.set()
            self.returning = None

    # --- reading --------------------------------------------------------------------------------

    def enter_read(self, map_version: int) -> int:
        """A read begins under this version of the map. Pass the result to `leave_read`."""
        self._readers[map_version] += 1
        return map_version

    def leave_read(self, entered: int) -> None:
        """A read ended."""
        left = self._readers[entered] - 1
        if left:
            self._readers[entered] = left
        else:
            del self._readers[entered]
            if self._readers_gone is not None:
                self._readers_gone.set()
                self._readers_gone = None

    async def wait_readers_before(self, map_version: int) -> None:
        """Wait until every read that began under an older map has ended."""
        while any(entered < map_version for entered in self._readers):
            if self._readers_gone is None:
                self._readers_gone = trio.Event()
            await self._readers_gone.wait()

    def map_recalled(self) -> None:
        """The content is recalled, perhaps not for the first time."""
        self._map_recalls += 1
        if self.map_recall_over is None:
            self.map_recall_over = trio.Event()

    def map_recall_ended(self) -> None:
        """One recall of the content is over."""
        self._map_recalls = max(0, self._map_recalls - 1)
        if not self._map_recalls and self.map_recall_over is not None:
            self.map_recall_over.set()
            self.map_recall_over = None

    async def wait_map_recalls(self, limit_s: float) -> None:
        """Let the mount that caused the recalls go first: wait until they are over, `limit_s` at most."""
        if self.map_recall_over is not None:
            with trio.move_on_after(limit_s):
                await self.map_recall_over.wait()
