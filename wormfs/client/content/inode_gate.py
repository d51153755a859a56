"""Orders the tasks that use one inode: its lock, its reads and its recalls."""

from collections import defaultdict

import trio

from wormfs.client.content.append_rest import AppendRest


class InodeGate:
    """The lock of one inode, and the reads and recalls that wait on it."""

    __slots__ = (
        "_map_recalls",
        "_readers",
        "_readers_gone",
        "append_rest",
        "lock",
        "map_recall_over",
        "returning",
    )

    def __init__(self) -> None:
        self.lock = trio.Lock()
        self.append_rest = AppendRest()
        self.returning: trio.Event | None = None  # while the write lease is on its way back to the master
        self._readers: defaultdict[int, int] = defaultdict(int)  # reads under way by map version
        self._readers_gone: trio.Event | None = None  # made by the task that waits for it
        self._map_recalls = 0  # recalls of the content, without an answer yet
        self.map_recall_over: trio.Event | None = None  # None: no such recall is under way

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
