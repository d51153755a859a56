"""Reused memory for stripes: fresh pages cost more than anything else on the data path."""

from collections.abc import Callable

from wormfs.native import library

LENGTHS_MAX = 24


class BytesPool:
    """Keeps released bytearrays by length, up to `limit_bytes` idle in all, of up to LENGTHS_MAX lengths.

    A full pool drops buffers of the length that was released longest ago. Else the lengths of short stripes,
    which seldom repeat, would fill it for ever.
    """

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        self._idle_bytes = 0
        self._idle: dict[int, list[bytearray]] = {}  # no list is empty
        self.is_lent: Callable[[bytearray], bool] = lambda _: False
        """Whether the data threads still read a buffer. It is not reused then."""

    def acquire(self, length_bytes: int) -> bytearray:
        """Return a bytearray of exactly that length; its content is arbitrary."""
        idle = self._idle.get(length_bytes)
        if idle is None:
            return bytearray(length_bytes) if library is None else library.new_buffer(length_bytes)
        if len(idle) == 1:
            del self._idle[length_bytes]
        self._idle_bytes -= length_bytes
        return idle.pop()

    def acquire_at_least(self, length_bytes: int) -> bytearray:
        """As `acquire`, perhaps longer. For lengths that seldom repeat, as those of short stripes."""
        return self.acquire(1 << (length_bytes - 1).bit_length() if length_bytes else 0)

    def release(self, buffer: bytearray) -> None:
        """Take a buffer back. The caller must not use any view of the buffer afterwards."""
        if self.is_lent(buffer):
            return
        idle = self._idle[len(buffer)] = self._idle.pop(len(buffer), [])
        idle.append(buffer)
        self._idle_bytes += len(buffer)
        while self._idle_bytes > self._limit_bytes or len(self._idle) > LENGTHS_MAX:
            self.acquire(next(iter(self._idle)))
