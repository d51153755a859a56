"""The master's side of replication: it pushes committed entries to followers, which acknowledge them.

The master waits for no follower. If one does not take the pushes, the master drops it: the reply to its next
acknowledgement says so, and the follower reads the missing entries from etcd.
"""

import logging
from collections import deque
from collections.abc import Callable, Sequence
from math import inf

import trio

from wormfs.core.errors import InvalidError, UnavailableError
from wormfs.metadata.log.port import LogRecord
from wormfs.metadata.log.replica_table import ReplicaTable
from wormfs.node.replica.space import FollowerSpace
from wormfs.rpc import methods as m
from wormfs.rpc.registry import Connection, DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import replication_pb2 as pb

UNANSWERED_MAX_BYTES = 32 << 20
"""Limit of bytes pushed and not acknowledged: a follower that keeps up never owes so much."""
GATHER_S = 0.1
GATHER_MAX_BYTES = 128 << 10
"""Small batches are pushed together: each push wakes all followers, while the next commit wants their cores.

The last ones leave with the reply to the next acknowledgement."""
log = logging.getLogger(__name__)


class _FollowerStream:
    """Pushes on one connection that are not known to be applied."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.owed_bytes = 0
        self._owed: deque[tuple[int, int]] = deque()  # last sequence and bytes of each push

    def push(self, events: pb.Events, last: int, size_bytes: int) -> None:
        """Raises UnavailableError when the connection is gone."""
        self.connection.push(events)
        self._owed.append((last, size_bytes))
        self.owed_bytes += size_bytes

    def applied(self, sequence: int) -> None:
        while self._owed and self._owed[0][0] <= sequence:
            self.owed_bytes -= self._owed.popleft()[1]


class Followers:
    """Handlers of Follow and Acknowledge for one mastership. Call `push` with every committed batch."""

    def __init__(self, table: ReplicaTable, committed: Callable[[], int]) -> None:
        """`committed`: the last entry that is in etcd."""
        self._table = table
        self._committed = committed
        self.space = FollowerSpace(trio.current_time, lambda: len(table.views()))
        self._streams: dict[str, _FollowerStream] = {}
        self._gathered: list[LogRecord] = []
        self._gathered_bytes = 0
        self._pushed_s = -inf

    def register(self, registry: Registry) -> None:
        """Add the handlers."""
        registry.add(m.REPLICATION_FOLLOW, self._follow)
        registry.add(m.REPLICATION_ACKNOWLEDGE, self._acknowledge)

    async def _follow(
        self, context: RequestContext, request: pb.FollowRequest, _: DataBuffer | None
    ) -> pb.FollowReply:
        if context.connection is None:
            raise InvalidError("Replication/Follow is served over streams only")
        self._streams[request.name] = _FollowerStream(context.connection)
        return pb.FollowReply(sequence=self._committed())

    async def _acknowledge(
        self, context: RequestContext, request: pb.AcknowledgeRequest, _: DataBuffer | None
    ) -> pb.AcknowledgeReply:
        self._table.acknowledge(
            request.name, applied=request.applied_sequence, durable=request.durable_sequence
        )
        self.space.note(request.name, request.space)
        self._push_gathered()
        stream = self._streams.get(request.name)
        following = stream is not None and stream.connection is context.connection
        if stream is not None and following:
            stream.applied(request.applied_sequence)
        return pb.AcknowledgeReply(sequence=self._committed(), following=following)

    def push(self, batch: Sequence[LogRecord]) -> None:
        """Send a committed batch to every follower, now or soon."""
        if self._gathered and self._gathered[-1].sequence + 1 != batch[0].sequence:
            self._push_gathered()  # a push names only its first sequence number
        self._gathered += batch
        self._gathered_bytes += sum([len(record.payload) for record in batch])
        if self._gathered_bytes >= GATHER_MAX_BYTES or trio.current_time() >= self._pushed_s + GATHER_S:
            self._push_gathered()

    def _push_gathered(self) -> None:
        batch, size_bytes = self._gathered, self._gathered_bytes
        self._gathered, self._gathered_bytes = [], 0
        if not batch or not self._streams:
            return
        self._pushed_s = trio.current_time()
        payloads = [record.payload for record in batch]
        events = pb.Events(first_sequence=batch[0].sequence, entries=payloads)
        for name, stream in list(self._streams.items()):
            try:
                if stream.owed_bytes > UNANSWERED_MAX_BYTES:
                    raise UnavailableError(f"{stream.owed_bytes >> 20} MiB are not acknowledged")  # noqa: TRY301
                stream.push(events, batch[-1].sequence, size_bytes)
            except UnavailableError as error:
                del self._streams[name]
                log.info("nothing more is pushed to %s until it asks again: %s", name, error.message)
