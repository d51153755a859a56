"""A follower's side of replication: entries pushed by the master, gaps read from etcd, acknowledgements.

A lost connection to the master costs only time: etcd has every entry, and the follower reads it once a second
until it has a new stream.
"""

import logging
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import NoReturn

import trio
from google.protobuf.message import Message

from wormfs.core.errors import NoSpaceError, UnavailableError
from wormfs.core.repeats import RepeatFilter
from wormfs.etcd.client import EtcdClient
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.metadata.replica import GapError, Replica, TrimmedError
from wormfs.node.replica.space import space_report
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1 import replication_pb2 as pb
from wormfs.system.alarms import Alarm
from wormfs.system.ticks import on_tick, sleep_to_tick

PAUSE_S = 1.0
GAP_PAUSE_S = 0.05
ACKNOWLEDGE_S = 1.0
ACKNOWLEDGE_BYTES = 4 << 20
"""After this much was applied, the next acknowledgement is sent without waiting."""
CONNECT_S = 2.0
CALL_S = 2.0
QUEUE_MAX_BYTES = 64 << 20
log = logging.getLogger(__name__)


class Follower:
    """Keeps a replica up to date while another node is master."""

    def __init__(
        self,
        name: str,
        replica: Replica,
        client: EtcdClient,
        keys: EtcdKeys,
        master: Sequence[str],
        *,
        checked: Callable[[], None],
        rescue: Callable[[int, Follower], Awaitable[None]],
    ) -> None:
        """`master`: its addresses; none: follow by etcd alone. `checked` is called after each catching up.

        `rescue(floor, self)` installs a checkpoint of `floor` or later.
        """
        self._name = name
        self._replica = replica
        self._client = client
        self._keys = keys
        self._master = list(master)
        self._checked = checked
        self._rescue = rescue
        self._queue: deque[pb.Events] = deque()
        self._queued_bytes = 0
        self._pushed_sequence = 0  # the last entry that came on the stream
        self._gap = False
        self._wake = trio.Event()
        self._applied_bytes = 0
        self._much_applied = Alarm()

    async def run(self) -> NoReturn:
        """Follow until cancelled. Raises DataLossError for an entry that cannot be applied."""
        behind = RepeatFilter()
        while True:
            try:
                await self._catch_up()
                if self._master:
                    await self._stream()
                behind.ends()
            except (NoSpaceError, UnavailableError) as error:
                if behind.is_news(error.message):
                    log.info("the metadata log is not followed now: %s", error.message)
            await trio.sleep(PAUSE_S)

    async def _catch_up(self) -> None:
        while True:
            try:
                await self._replica.catch_up(self._client, self._keys)
                break
            except TrimmedError as error:
                log.warning("%s", error.message)
                await self._rescue(error.floor, self)
        self._checked()

    # --- the stream ---------------------------------------------------------------------------

    async def _stream(self) -> None:
        """Apply pushed entries until the connection ends. Raises UnavailableError then."""
        self._queue.clear()
        self._queued_bytes = self._pushed_sequence = 0
        async with open_connection(self._master, timeout_s=CONNECT_S, on_push=self._take) as connection:
            await connection.call(m.REPLICATION_FOLLOW, pb.FollowRequest(name=self._name), timeout_s=CALL_S)
            self._gap = True  # what was committed before
            ended: list[UnavailableError] = []
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._apply_pushed)
                try:
                    await self._acknowledge(connection, lambda: self._replica.sequence, following=True)
                except UnavailableError as error:
                    ended.append(error)
                nursery.cancel_scope.cancel()
            raise ended[0]

    def _take(self, message: Message) -> None:
        if isinstance(message, pb.Events):
            self._queue.append(message)
            self._pushed_sequence = message.first_sequence + len(message.entries) - 1
            self._queued_bytes += message.ByteSize()
            if self._queued_bytes > QUEUE_MAX_BYTES:  # etcd has it all
                self._queue.clear()
                self._queued_bytes = 0
                self._gap = True
            self._wake.set()

    async def _apply_pushed(self) -> NoReturn:
        while True:
            try:
                if self._gap:
                    self._gap = False
                    await self._catch_up()
                while self._queue:
                    await self._apply(self._queue.popleft())
                    await trio.lowlevel.checkpoint()
            except GapError:
                self._gap = True
                await trio.sleep(GAP_PAUSE_S)  # if etcd itself has the gap, haste does not help
                continue
            except (NoSpaceError, UnavailableError) as error:
                log.warning("the metadata replica does not follow now: %s", error.message)
                self._gap = True
                await trio.sleep(PAUSE_S)
                continue
            if not self._gap:
                self._wake = trio.Event()
                await self._wake.wait()

    async def _apply(self, events: pb.Events) -> None:
        size_bytes = events.ByteSize()
        self._queued_bytes -= size_bytes
        await self._replica.apply_in_turns(events.first_sequence, events.entries)
        self._applied_bytes += size_bytes
        if self._applied_bytes > ACKNOWLEDGE_BYTES:
            self._much_applied.wake()

    # --- acknowledging ------------------------------------------------------------------------

    async def _acknowledge(
        self, connection: StreamConnection, applied: Callable[[], int], *, following: bool
    ) -> NoReturn:
        """Report to the master which entries this replica has, until that fails. Raises UnavailableError."""
        while True:
            self._applied_bytes = 0
            request = pb.AcknowledgeRequest(
                name=self._name,
                applied_sequence=applied(),
                space=space_report(self._replica.keeper.space),
                durable_sequence=self._replica.durable_sequence,
            )
            reply = (await connection.call(m.REPLICATION_ACKNOWLEDGE, request, timeout_s=CALL_S)).message
            if following:
                if not reply.following:
                    raise UnavailableError("the master pushes nothing more on this connection")
                if reply.sequence > max(self._replica.sequence, self._pushed_sequence) and not self._queue:
                    # Pushes arrive before later replies: the entries that the reply counts were never pushed.
                    self._gap = True
                    self._wake.set()
                if self._replica.keeper.needs_peer:  # catching up fetches a checkpoint then
                    self._gap = True
                    self._wake.set()
            if not following:  # `hold` may run beside the stream
                await sleep_to_tick(ACKNOWLEDGE_S)
            elif self._applied_bytes <= ACKNOWLEDGE_BYTES:
                await self._much_applied.wait(on_tick(ACKNOWLEDGE_S))

    async def hold(self, sequence: int) -> None:
        """Make the master keep the entries behind `sequence` in etcd, within limits, until cancelled."""
        while self._master:
            try:
                async with open_connection(self._master, timeout_s=CONNECT_S) as connection:
                    await self._acknowledge(connection, lambda: sequence, following=False)
            except UnavailableError as error:
                log.debug("the master does not know of the checkpoint: %s", error.message)
            await trio.sleep(PAUSE_S)
