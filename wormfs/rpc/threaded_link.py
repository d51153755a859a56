"""A server's link whose long transfers run in threads, so that a node's throughput grows with its cores.

The event loop still parses frames and runs handlers. A thread only does what the socket can do at once:
encrypt, decrypt and copy. It never waits for the peer, so a cancellation may wait for it.

Invariant: while a thread uses the socket, the event loop does not. `detach` must not be called.
"""

import contextlib
from collections.abc import Callable, Sequence
from typing import TypeVar

import trio

from wormfs.rpc.frames import Buffer
from wormfs.rpc.link import FrameLink, LinkSocket, OutgoingFrame

THREADED_MIN_BYTES = 256 * 1024
"""A shorter transfer costs the event loop less than the switch to a thread and back."""
_Argument = TypeVar("_Argument")


class ThreadedLink(FrameLink):
    """A FrameLink that borrows one of `threads` for each long transfer."""

    def __init__(self, sock: LinkSocket, threads: trio.CapacityLimiter, *, message_max_bytes: int) -> None:
        super().__init__(sock, message_max_bytes=message_max_bytes)
        self._threads = threads
        self._turn = trio.StrictFIFOLock()  # the sending and the receiving task alternate
        self._is_in_thread = False
        self._was_refused = False  # the receiving task has met a thread, not an empty socket

    async def _in_thread(self, transfer: Callable[[_Argument], int], argument: _Argument) -> int:
        """The caller holds `_turn`."""
        self._is_in_thread = True
        try:
            return await trio.to_thread.run_sync(transfer, argument, limiter=self._threads)
        finally:
            self._is_in_thread = False

    # Receiving

    def _receive_now(self, target: memoryview) -> int:
        if not self._is_in_thread:
            return super()._receive_now(target)
        self._drained = self._was_refused = True
        return 0

    async def _wait_readable(self) -> None:
        if not self._was_refused:
            await super()._wait_readable()
            return
        async with self._turn:  # not for the descriptor: TLS may hold received bytes
            self._was_refused = False

    async def _receive_raw(self, target: memoryview) -> int:
        if target.nbytes < THREADED_MIN_BYTES:
            return self._receive_now(target)
        async with self._turn:
            self._was_refused = False
            return await self._in_thread(super()._receive_now, target)

    # Sending

    def send(self, frame: bytes, *, now: bool) -> None:
        """As FrameLink."""
        super().send(frame, now=now and not self._is_in_thread)

    def send_data(
        self,
        frame: bytes,
        data: Sequence[Buffer],
        release: Callable[[], None] | None = None,
        *,
        now: bool = True,
    ) -> OutgoingFrame:
        """As FrameLink."""
        now = now and not self._is_in_thread and sum(map(len, data)) < THREADED_MIN_BYTES
        return super().send_data(frame, data, release, now=now)

    def flush(self) -> bool:
        """As FrameLink. Leaves a long queue to the writer's task."""
        if self._is_in_thread or self.queued_bytes >= THREADED_MIN_BYTES:
            return not self._queue
        return super().flush()

    async def _write_some(self) -> bool:
        if not self._is_in_thread and self.queued_bytes < THREADED_MIN_BYTES:
            return super().flush()
        async with self._turn:
            if self.queued_bytes < THREADED_MIN_BYTES:
                return super().flush()
            self._make_frames()
            buffers, sent = self._gather(), 0
            try:
                with contextlib.suppress(BlockingIOError):
                    sent = await self._in_thread(self._sock.sendmsg, buffers)
            except OSError as error:
                self.fail(error)
                return True
            self._sent(sent)
            return sent == sum(map(len, buffers))
