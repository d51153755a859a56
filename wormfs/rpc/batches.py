"""The requests for the chunks of one stripe, made by the data threads (native/batches.h).

The event loop wakes once for all of them. If one fails or is late, the caller takes over those without a
reply. They then are ordinary calls, with the deadlines that they would have had from their start.
"""

from collections.abc import Sequence
from typing import Any, Self

import trio

from wormfs.codec.isal import Encoder
from wormfs.core.errors import UnavailableError
from wormfs.native import library
from wormfs.rpc.frames import HEADER_BYTES, timeout_ms_of
from wormfs.rpc.methods import Method
from wormfs.rpc.patience import Patience
from wormfs.rpc.peer import Peer
from wormfs.rpc.stream_client import CallReply, Cancel, Done, StreamConnection
from wormfs.system.alarms import Alarm

type ChunkCall = tuple[Peer, bytes, memoryview]
"""A node, a request (of a put: without the checksums), and the memory that it sends or fills."""
type Answered = tuple[bytes, float]
"""The message of a reply, and the seconds until it came. The bytes of a get are checked."""


class CallBatch:
    """Made by `begin`. The chunks are in use until the end of its `with` block."""

    def __init__(
        self, method: Method[Any, Any], calls: Sequence[ChunkCall], timeout_s: float, longest_s: float
    ) -> None:
        self.began_s = trio.current_time()
        self._method = method
        self._calls = calls
        self._limits_s = timeout_s, longest_s
        self._reply_counts = [peer.reply_count for peer, _, _ in calls]
        self._alarm = Alarm()
        self._begun: list[tuple[StreamConnection, int]] = []  # and the id of each request
        self._is_get = False
        self._native: library.Batch

    @classmethod
    def begin(
        cls,
        method: Method[Any, Any],
        calls: Sequence[ChunkCall],
        *,
        timeout_s: float,
        longest_s: float,
        offset_bytes: int | None = None,
        encoder: Encoder | None = None,
    ) -> Self | None:
        """Send puts, or gets from `offset_bytes` on. Call `wait` before any other await.

        `encoder`: first compute the last chunks from the others. None: the threads cannot reach all nodes
        just now, and nothing is sent. The limits are those of Peer.call.
        """
        batch, planned = cls(method, calls, timeout_s, longest_s), []
        for peer, message, _ in calls:
            live = None if peer.owner else peer.ready
            if live is None or (reserved := live.reserve_call()) is None:
                return None
            planned.append((*reserved, message))
            batch._begun.append((live, reserved[1]))
        timeout_ms, chunks = timeout_ms_of(max(timeout_s, longest_s)), [chunk for _, _, chunk in calls]
        try:
            batch._native = library.Batch(method.number, timeout_ms, planned, chunks, offset_bytes, encoder)
        except OSError:
            return None
        is_get = batch._is_get = offset_bytes is not None
        for (live, request_id), (_, message, chunk) in zip(batch._begun, calls, strict=True):
            live.batched[request_id] = batch._alarm
            live.meter.sent_bytes += HEADER_BYTES + len(message) + (0 if is_get else len(chunk))
        return batch

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._native.close()
        for live, request_id in self._begun:
            if live.batched.pop(request_id, None):
                live.cancel_reserved(request_id)

    async def wait(self, until_s: float) -> list[Answered | None]:
        """Return when all calls have succeeded, when one has failed, or by `until_s`. Call it once.

        None stands for a call that has not succeeded so far: see `take_over`.
        """
        await self._alarm.wait(min(until_s, Patience(self.began_s, *self._limits_s).look_s))
        found = self._native.replies()
        for (live, request_id), (peer, _, chunk), each in zip(self._begun, self._calls, found, strict=True):
            if each is not None:
                del live.batched[request_id]
                live.meter.received_bytes += HEADER_BYTES + len(each[0]) + self._is_get * len(chunk)
                peer.note_reply(self.began_s + each[1])
        return found

    def take_over(self, index: int, done: Done[CallReply[Any]]) -> Cancel:
        """Go on with a call as Peer.start does. Raises UnavailableError if its connection is lost."""
        (live, request_id), (peer, _, chunk) = self._begun[index], self._calls[index]
        self._native.hand_over(index)
        into = [chunk] if self._is_get else []
        ended = peer.noting(done, self._limits_s[0], self._reply_counts[index])
        try:
            return live.adopt(self._method, request_id, ended, into, self.began_s, *self._limits_s)
        except UnavailableError:
            peer.mark_suspect()
            raise
