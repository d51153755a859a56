"""One connection to a node, made on demand and shared by all calls of a client or of the master."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any

import trio

from wormfs.core.errors import DeadlineError, UnavailableError, WormError
from wormfs.rpc.dialing import connect
from wormfs.rpc.frames import Buffer
from wormfs.rpc.link_meter import LinkMeter
from wormfs.rpc.methods import CHUNKS_ECHO, Method, Reply, Request
from wormfs.rpc.staggering import start_staggered
from wormfs.rpc.stream_client import CallReply, Cancel, Done, StreamConnection
from wormfs.rpc.v1 import chunk_pb2
from wormfs.settings.client import ClientOptions

HEAD_START_S = 0.5
"""An address is tried alone for this long, or until it fails."""
_HOSTED_PATIENCE = 5
"""A link through a relay takes nine round trips instead of two, so it gets so many times `connect_s`."""
DIRECT_AGAIN_S = 30.0
"""After this time a relayed link that is in use tries to become direct. Each later pause is twice as long."""
_DIRECT_AGAIN_MAX_S = 3600.0
_DRAIN_LOOK_S = 0.5
_ECHO = chunk_pb2.EchoMessage(padding=bytes(10_000))  # more than a jumbo frame
_ECHO_PAUSE_S = 0.5
_CLOSED = "the connections to the nodes are being closed"


async def connect_side_by_side(
    nursery: trio.Nursery, addresses: Sequence[str], *, timeout_s: float, for_chunks: bool = False
) -> StreamConnection:
    """Connect to a hosted node on all its ways side by side, as RFC 8305 does for the addresses of a name.

    The node's own address is silent after its router got a new one, or behind a firewall. Its relays still
    work. As `connect`, but each address has all of `timeout_s`. Raises UnavailableError.
    """
    made: list[StreamConnection] = []
    reasons: list[str] = []

    async def attempt(address: str, failed: trio.Event) -> None:
        try:
            made.append(await connect(nursery, [address], timeout_s=timeout_s, for_chunks=for_chunks))
            attempts.cancel_scope.cancel()
        except WormError as error:
            reasons.append(error.message.removeprefix("no connection: "))
            failed.set()

    try:
        async with trio.open_nursery() as attempts:
            await start_staggered(attempts, attempt, addresses, HEAD_START_S)
        if not made:
            raise UnavailableError(f"no connection: {'; '.join(reasons) or 'no address given'}")
        return made.pop(0)
    finally:
        for unused in made:
            unused.close()


class Peer:
    """One node. Its connection is shared by all calls and made again when it broke."""

    def __init__(
        self,
        addresses: Sequence[str],
        nursery: trio.Nursery,
        options: ClientOptions,
        owner: str = "",
        *,
        for_chunks: bool = False,
    ) -> None:
        """`for_chunks`: as for `connect`."""
        self._for_chunks = for_chunks
        self.addresses = list(addresses)
        self.owner = owner
        """Of a hosted node; empty for a trusted one."""
        self.meter = LinkMeter()
        """Of its connections. The owner may replace it before the first call."""
        self._nursery = nursery
        self._options = options
        self._connection: StreamConnection | None = None
        self._connecting = trio.Lock()
        self._suspect_until_s = 0.0
        self.is_silent = False
        """It has not answered the last echo in time; see `probe`."""
        self._probed_s = inf  # since when echoes are under way
        self.reply_count = 0
        self.replied_s = -inf
        self._tries = 0  # to connect, in vain
        self._failed: UnavailableError | None = None
        self._direct_pause_s = self._direct_at_s = 0.0

    @property
    def suspect(self) -> bool:
        """True if the node failed lately: other nodes are asked first."""
        return self.is_silent or (self._suspect_until_s > 0 and trio.current_time() < self._suspect_until_s)

    @property
    def ready(self) -> StreamConnection | None:
        """The connection, if a call would go out at once and the node has not failed lately."""
        live = self._connection
        return None if live is None or live.closed.is_set() or self.suspect else live

    @property
    def sent_bytes(self) -> int:
        """What the node's machine has acknowledged on the present connection."""
        return 0 if self._connection is None else self._connection.traffic.sent_bytes

    @property
    def queued_bytes(self) -> int:
        """What waits for the network on the present connection."""
        return 0 if self._connection is None else self._connection.queued_bytes

    @property
    def is_local(self) -> bool:
        """Whether the present connection stays within this machine."""
        return self._connection is not None and self._connection.is_local

    def twin(self) -> Peer:
        """The same node, with a connection of its own."""
        twin = Peer(self.addresses, self._nursery, self._options, self.owner, for_chunks=self._for_chunks)
        twin.meter = self.meter
        return twin

    def disconnect(self) -> None:
        """Fail the calls under way. The next call connects again."""
        if self._connection is not None:
            self._connection.close()

    def follow(self, addresses: Sequence[str]) -> bool:
        """Take the addresses of a newer map. False: they may be another node's, so make another Peer.

        A hosted node keeps its connection when its relays change: TLS has checked the name in its addresses.
        """
        if self.owner and len({each.partition("@")[0] for each in (*self.addresses, *addresses)}) == 1:
            self.addresses = list(addresses)
        return self.addresses == list(addresses)

    def mark_suspect(self) -> None:
        """Ask this node last for a while."""
        self._suspect_until_s = trio.current_time() + self._options.suspect_s

    def probe(self, is_wanted: Callable[[], bool]) -> None:
        """Send echoes in the background until one ends in time, so that no program has to try the node."""
        if self._probed_s == inf:
            self._probed_s = trio.current_time()
            self._nursery.start_soon(self._probe, is_wanted)

    def note_trouble(self, late_s: float) -> None:
        """There is another sign of a fault. If an echo is this late too, do not wait for its timeout."""
        self.is_silent |= trio.current_time() - self._probed_s > late_s

    async def _probe(self, is_wanted: Callable[[], bool]) -> None:
        try:
            while is_wanted() and await self._misses_echo():
                self.is_silent = True
                if self._connection is not None and not self._connection.busy:
                    self._connection.close()  # TCP may take minutes to send its lost packets again
                await trio.sleep(_ECHO_PAUSE_S)
        finally:
            self.is_silent, self._probed_s = False, inf

    async def _misses_echo(self) -> bool:
        """A prompt refusal is no silence: it costs a caller nothing. Older nodes do not know the method."""
        began_s, options = trio.current_time(), self._options
        try:
            connection = await self.connection()
            await connection.call(
                CHUNKS_ECHO, _ECHO, timeout_s=options.connect_s, longest_s=options.deadline_s
            )
        except WormError as error:
            return isinstance(error, UnavailableError) and trio.current_time() - began_s > options.hedge_s
        return False

    async def connection(self) -> StreamConnection:
        """Return the connection, and connect first if necessary. Raises UnavailableError."""
        live = self._connection
        if live is not None and not live.closed.is_set():
            return live
        if not self.owner:
            return await self._connect(self._options.connect_s)
        done = trio.Event()
        self._nursery.start_soon(self._connect_hosted, done)
        await done.wait()
        live = self._connection
        if live is None or live.closed.is_set():
            raise UnavailableError(self._failed.message if self._failed else "the connection was closed")
        return live

    async def _connect_hosted(self, done: trio.Event) -> None:
        """Goes on when the caller gives up: else reads that other nodes serve sooner would never connect."""
        try:
            with suppress(UnavailableError):
                await self._connect(_HOSTED_PATIENCE * self._options.connect_s)
        finally:
            done.set()

    async def _connect(self, timeout_s: float) -> StreamConnection:
        tries = self._tries
        async with self._connecting:
            live = self._connection
            if live is not None and not live.closed.is_set():
                return live
            if self._tries != tries and self._failed is not None:  # another task tried meanwhile, in vain
                raise self._failed.copy()
            dial = connect_side_by_side if self.owner else connect
            try:
                self._connection = await dial(
                    self._nursery, self.addresses, timeout_s=timeout_s, for_chunks=self._for_chunks
                )
            except UnavailableError as error:
                self._tries += 1
                self._failed = error
                raise
            self._connection.meter = self.meter
            self._put_off_direct(DIRECT_AGAIN_S)
            return self._connection

    def _put_off_direct(self, pause_s: float) -> None:
        self._direct_pause_s = min(pause_s, _DIRECT_AGAIN_MAX_S)
        self._direct_at_s = trio.current_time() + self._direct_pause_s

    async def _try_direct(self, relayed: StreamConnection) -> None:
        """Connect again, and keep the new link if it is direct. Calls under way end on the old link."""
        timeout_s = _HOSTED_PATIENCE * self._options.connect_s
        try:
            new = await connect(
                self._nursery, self.addresses, timeout_s=timeout_s, for_chunks=self._for_chunks
            )
        except UnavailableError:
            return
        if new.is_relayed or self._connection is not relayed or relayed.closed.is_set():
            new.close()
            return
        self._connection, new.meter = new, self.meter
        await trio.sleep(_DRAIN_LOOK_S)
        while relayed.busy:  # noqa: ASYNC110 - rare, and each call has a deadline
            await trio.sleep(_DRAIN_LOOK_S)
        relayed.close()

    async def call(
        self,
        method: Method[Request, Reply],
        request: Request,
        *,
        timeout_s: float,
        data: Sequence[Buffer] = (),
        into: Sequence[memoryview] = (),
        repeatable: bool = False,
        longest_s: float = 0.0,
    ) -> CallReply[Reply]:
        """Call a method; the node becomes suspect when it does not answer. `longest_s`: see Patience.

        A router that restarts loses connections without a word. So the connection to a hosted node is given
        up when it has brought no reply for `chunk_read_s`. A `repeatable` call is then made once more.
        """
        old, reply_count = self._connection, self.reply_count
        if old is not None and old.closed.is_set():
            old = None
        try:
            connection = old or await self.connection()
            reply = await connection.call(
                method, request, timeout_s=timeout_s, data=data, into=into, longest_s=longest_s
            )
        except UnavailableError as error:
            self._note_unavailable(error, timeout_s, reply_count)
            is_silent = reply_count == self.reply_count and timeout_s >= self._options.chunk_read_s
            if not self.owner or old is None or not is_silent:
                raise
            await old.aclose()
            if not repeatable:
                raise
            return await self.call(
                method, request, timeout_s=timeout_s, data=data, into=into, longest_s=longest_s
            )
        self.note_reply(trio.current_time())
        if (
            connection.is_relayed
            and connection is self._connection
            and trio.current_time() >= self._direct_at_s
        ):
            self._put_off_direct(2 * self._direct_pause_s)
            self._nursery.start_soon(self._try_direct, connection)
        return reply

    def _note_unavailable(self, error: UnavailableError, timeout_s: float, reply_count: int) -> None:
        """`reply_count`: from before the call."""
        # A node that misses the short timeout of a hedged read is slow, not failed. If a trusted node has
        # answered other calls meanwhile, only a disk is at fault.
        answers = reply_count != self.reply_count and not self.owner
        if not isinstance(error, DeadlineError) or (timeout_s > self._options.hedge_s and not answers):
            self.mark_suspect()

    def start(
        self,
        method: Method[Request, Reply],
        request: Request,
        done: Done[CallReply[Reply]],
        *,
        timeout_s: float,
        repeatable: bool = False,
        **more: Any,
    ) -> Cancel:
        """As `call`, for a caller that waits for many calls together. `done` is never called within this.

        A task for each call would cost more than the call. So there is one only where `call` must wait for a
        connection, or has more rules to keep. Raises UnavailableError if no task can be started.
        """
        live, ended = self._connection, self.noting(done, timeout_s, self.reply_count)
        if live is not None and not live.is_relayed:
            with suppress(WormError):  # nothing was sent, and `call` finds the same
                if cancel := live.start(method, request, ended, timeout_s=timeout_s, **more):
                    return cancel
        call = partial(self.call, method, request, timeout_s=timeout_s, repeatable=repeatable, **more)
        return self.start_task(call, done)

    def noting(
        self, done: Done[CallReply[Reply]], timeout_s: float, reply_count: int
    ) -> Done[CallReply[Reply]]:
        """As `done`, after noting what the result says about the node. `reply_count`: at its start."""

        def ended(result: CallReply[Reply] | WormError) -> None:
            if isinstance(result, UnavailableError):
                self._note_unavailable(result, timeout_s, reply_count)
            elif isinstance(result, CallReply):
                self.note_reply(trio.current_time())
            done(result)

        return ended

    def note_reply(self, at_s: float) -> None:
        """The node has answered a call at this time."""
        self.reply_count += 1
        self.replied_s = max(self.replied_s, at_s)

    def start_task[T](self, call: Callable[[], Awaitable[T]], done: Done[T]) -> Cancel:
        """As `start`, for a `call` that stops using its buffers as soon as it is cancelled."""
        scope = trio.CancelScope()

        async def run() -> None:
            result: T | WormError = UnavailableError(_CLOSED)
            try:
                with scope:
                    result = await call()
            except WormError as error:
                result = error
            finally:
                if not scope.cancel_called:
                    done(result)

        try:
            self._nursery.start_soon(run)
        except RuntimeError:  # the nursery has ended, as when a node's role changes
            raise UnavailableError(_CLOSED) from None
        return scope.cancel
