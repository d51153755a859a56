"""Where the next write of a sequential writer belongs. A mount reads it to there, which saves a copy."""

from collections.abc import Callable

from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.pieces import DirtyStripe
from wormfs.client.content.stripe_writer import STRIPE_SLACK_BYTES


class NextWrite:
    """A guess. If it is wrong, the bytes are copied from the target as from any other memory."""

    def __init__(self, pool: BytesPool) -> None:
        self._pool = pool
        self._state: InodeState | None = None  # of the last write
        self._end_bytes = 0
        self._is_sequential = False
        self._spare: bytearray | None = None  # for the stripe that the next write begins
        self._lent: bytearray | None = None  # the last target is in it
        self.stop_filling: Callable[[], None] = lambda: None
        """Makes the mount stop using the last target."""

    def note(self, state: InodeState, offset_bytes: int, length_bytes: int) -> None:
        """A write was taken."""
        self._is_sequential = state is self._state and offset_bytes == self._end_bytes
        self._state, self._end_bytes = state, offset_bytes + length_bytes

    def target(self) -> memoryview | None:
        """Memory that holds no dirty data. The mount may overwrite it until `stop_filling`."""
        state = self._state
        if state is None or not self._is_sequential:
            return None
        size_bytes = state.stripe_size_bytes
        index, start_bytes = divmod(self._end_bytes, size_bytes)
        if (dirty := state.dirty.get(index)) is not None:
            if dirty.buffer is None or dirty.end_bytes > start_bytes:
                return None
            self._lent = dirty.buffer
            return memoryview(dirty.buffer)[start_bytes:size_bytes]
        if start_bytes:
            return None
        self._lent = self._spare = self._spare or self._pool.acquire(size_bytes + STRIPE_SLACK_BYTES)
        return memoryview(self._spare)[:size_bytes]

    def reclaim(self, buffer: bytearray | None) -> None:
        """Call this before the buffer of a dirty stripe is written to, stored or released."""
        if buffer is self._lent and buffer is not None:
            self.stop_filling()
            self._lent = None

    def buffer_for(self, dirty: DirtyStripe, size_bytes: int) -> bytearray:
        """A buffer for a stripe of this size, which is about to get a write."""
        spare = self._spare
        # The spare may hold that write's data, and `give_buffer` would copy older pieces over it.
        if spare is None or dirty.pieces or len(spare) != size_bytes + STRIPE_SLACK_BYTES:
            return self._pool.acquire(size_bytes + STRIPE_SLACK_BYTES)
        self._spare = None
        return spare

    def forget(self, state: InodeState) -> None:
        """The inode has no dirty data."""
        if state is self._state:
            if self._spare is not None:
                self.reclaim(self._spare)
                self._pool.release(self._spare)
            self._state = self._spare = None
