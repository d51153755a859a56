"""Limits the stripes in flight. Many keep fast disks busy; on a slow link they would miss their deadlines."""

import trio

LEAST = 3


class Window:
    """`size` grows by one with each stripe that takes less than `slow_s`, and is halved by a slower one."""

    def __init__(self, most: int, most_bytes: int, slow_s: float) -> None:
        """`most_bytes` limits only the growth."""
        self._most = most
        self._most_bytes = most_bytes
        self._slow_s = slow_s
        self.size = min(LEAST, most)
        self._taken = 0
        self._waiting = trio.lowlevel.ParkingLot()

    @property
    def is_used(self) -> bool:
        """Whether a stripe is in flight."""
        return self._taken > 0

    def note(self, took_s: float, stripe_size_bytes: int) -> None:
        """A full stripe has arrived, or has failed."""
        wanted = self.size + 1 if took_s < self._slow_s else self.size // 2
        self.size = min(self._most, max(LEAST, min(wanted, self._most_bytes // stripe_size_bytes)))

    async def acquire(self) -> None:
        """Wait for one of `size` places, in turn."""
        await trio.lowlevel.checkpoint()
        if self._taken < self.size and not self._waiting:
            self._taken += 1
        else:
            await self._waiting.park()

    async def __aenter__(self) -> None:
        await self.acquire()

    async def __aexit__(self, *_: object) -> None:
        self.release()

    def release(self) -> None:
        """Give a place back."""
        self._taken -= 1
        self._taken += len(self._waiting.unpark(count=max(0, self.size - self._taken)))
