"""The server's end of the stream protocol.

Each connection's frames are read by one task at a time, which runs the handler of each request
itself. A handler that never waits costs no task and no switch. When a handler waits for the first
time, its task stays with it and another task becomes the reader (leader and followers), so
handlers run side by side and each runs from start to end in one task, as trio expects.

A notice has no reply. The reader itself waits for its handler, so no later frame passes it. The client may be
dead by then: a connection is read to its end, also when replies cannot be sent any more.

After its first request for chunks, a connection moves to the data threads (native_link.py).
"""

import errno
import logging
import socket
import types
from collections.abc import Awaitable, Callable, Coroutine, Generator, Sequence
from functools import partial
from time import perf_counter
from typing import Any

import outcome
import trio
from google.protobuf.message import DecodeError, Message

from wormfs.core.auth.access import Permission, Principal, authorize
from wormfs.core.errors import (
    ConfigError,
    InvalidError,
    NotPermittedError,
    ProtocolError,
    RefusedError,
    UnavailableError,
    WormError,
)
from wormfs.core.limits import BOUND_MESSAGE_MAX_BYTES
from wormfs.core.repeats import RepeatFilter
from wormfs.core.timings import Timing
from wormfs.core.wording import plain_reason
from wormfs.rpc import unauthenticated
from wormfs.rpc.admission import Admission, admit, is_local_grpc, is_meeting, relay_grpc
from wormfs.rpc.deferred import DeferredReply
from wormfs.rpc.errors_wire import to_reply
from wormfs.rpc.frames import (
    HELD_BACK,
    KIND_CANCEL,
    KIND_ERROR,
    KIND_NOTICE,
    KIND_PUSH,
    KIND_REPLY,
    KIND_REQUEST,
    MESSAGE_MAX_BYTES,
    TIMEOUT_MAX_MS,
    Buffer,
    pack_frame,
)
from wormfs.rpc.link import DataSink, Frame, FrameLink
from wormfs.rpc.methods import MOVE_CHUNKS, NOTICES, STREAMED, number_of
from wormfs.rpc.native_link import Link, NativeLink, in_threads
from wormfs.rpc.registry import (
    Answer,
    DataBuffer,
    HeapBuffer,
    Registry,
    RegistryEntry,
    RequestContext,
    only_cancelled,
    reported,
)
from wormfs.rpc.sockets import Listener, address_of, listen
from wormfs.system import descriptors
from wormfs.system.alarms import Alarm

__all__ = [
    "Answer",
    "DataBuffer",
    "HeapBuffer",
    "Registry",
    "RequestContext",
    "ServerConnection",
    "serve_streams",
]

log = logging.getLogger(__name__)

_IN_FLIGHT_MAX = 4096  # requests whose handlers wait; far more than one client has
_DATA_IN_FLIGHT_MAX_BYTES = 64 << 20
_QUEUED_MAX_BYTES = 16 << 20
_SPARES_MAX = 32
_TURN_S = 0.001  # a reader that never waits pauses this often: other tasks run, and its replies leave
_NOTICES_AT_ONCE = 16
"""A handler performs its notices without a pause, and other clients wait for that at each of their steps."""
_GATHER_S = 0.002
"""While a client streams notices, the reader pauses so long between reads. To wake for each notice would cost
both sides more than the notice itself."""
_STREAK_GATHERS, _STREAK_MAX, _STREAK_PER_REQUEST = 16, 32, 4
"""A notice adds 1 to the streak, and a request takes 4: its client may wait, and a pause would delay it.
A pause that gathered only one notice cost an extra wakeup, so it ends the streak."""
_ACCEPT_PAUSE_S = 0.1
_OF_ONE_CLIENT_MAX = 128
"""Connections with the same identity: a client must not take all descriptors of the node, or its memory."""


class _Reply:
    """A handler's answer, ready to be sent. Raises ProtocolError for one that is too large."""

    __slots__ = ("data", "data_bytes", "frame", "release")

    def __init__(
        self, request_id: int, answer: Message | Answer[Message], held_back: int, took_us: int
    ) -> None:
        if not isinstance(answer, Answer):
            self.data: Sequence[Buffer] = ()
            self.data_bytes = 0
            self.release: Callable[[], None] | None = None
            self.frame = pack_frame(KIND_REPLY, held_back, request_id, took_us, answer.SerializeToString(), 0)
            return
        self.data = answer.data
        self.release = answer.release
        try:
            self.data_bytes = sum(memoryview(buffer).nbytes for buffer in answer.data)
            message = answer.message.SerializeToString()
            self.frame = pack_frame(KIND_REPLY, held_back, request_id, took_us, message, self.data_bytes)
        except BaseException:
            if answer.release is not None:
                answer.release()
            raise
        if not self.data_bytes and answer.release is not None:
            answer.release()


def _since_us(began_s: float) -> int:
    """A handler's time, for the header of its reply."""
    return int((perf_counter() - began_s) * 1e6) & TIMEOUT_MAX_MS


def _push_frame(message: Message) -> bytes:
    number = number_of(message.DESCRIPTOR.full_name)
    return pack_frame(KIND_PUSH, number, 0, 0, message.SerializeToString(), 0)


class ServerConnection:
    """One client. `closed` is set when the client is gone."""

    def __init__(self, link: FrameLink, registry: Registry, principal: Principal) -> None:
        self.closed = trio.Event()
        self.principal = principal
        self._link: Link = link
        self._carries_chunks = False  # the reader has yet to act on that
        self._registry = registry
        self._context = RequestContext(self, "stream", principal)
        self._in_flight: dict[int, trio.CancelScope | DeferredReply[Any]] = {}  # requests that wait
        self._data_bytes = 0  # raw data held by handlers
        self._finished: trio.Event | None = None  # set when a handler ends
        self._spares: list[trio.lowlevel.Task] = []  # parked, each can become the reader
        self._nursery: trio.Nursery | None = None
        self._turn_began = 0.0
        self._streak = 0
        self._has_paused = False  # since the last notices

    def speak_for(self, principal: Principal) -> None:
        """See Connection."""
        self.principal = principal
        self._context = RequestContext(self, "stream", principal)
        if isinstance(self._link, NativeLink):
            self._link.stop_serving()

    def push(self, message: Message) -> None:
        """See Connection."""
        self._check_open()
        self._link.send(_push_frame(message), now=True)

    def push_unmade(self, make: Callable[[], Message]) -> None:
        """See Connection."""
        self._check_open()
        self._link.enqueue_unmade(lambda: _push_frame(make()))

    def _check_open(self) -> None:
        if self.closed.is_set():
            raise UnavailableError(f"{self.principal} is gone")

    async def run(self) -> None:
        """Serve the client until it goes or breaks the protocol."""
        try:
            async with trio.open_nursery() as self._nursery:
                self._nursery.start_soon(self._link.write_queued)
                self._nursery.start_soon(self._work)
        finally:
            self.closed.set()
            for waiting in list(self._in_flight.values()):  # only deferred replies are left
                waiting.cancel()
            self._link.close()

    def end(self) -> None:
        """Close the connection now."""
        if self._nursery is not None:
            self._nursery.cancel_scope.cancel()

    async def _work(self) -> None:
        """Read and run requests. After a handler that waited, this task becomes a spare reader, or ends."""
        while True:
            with trio.CancelScope() as scope:
                try:
                    await self._read_until_handler_waits(scope)
                except (ProtocolError, DecodeError) as error:
                    level = logging.DEBUG if self.principal.is_unauthenticated else logging.WARNING
                    log.log(level, "closing the connection of %s: %s", self.principal, error)
                    self._link.flush()
                    self.end()
                except UnavailableError as error:
                    log.debug("%s: %s", self.principal, error)
                    self.end()
            if len(self._spares) >= _SPARES_MAX:
                return
            task = trio.lowlevel.current_task()
            self._spares.append(task)

            def abort(_: object, task: trio.lowlevel.Task = task) -> trio.lowlevel.Abort:
                self._spares.remove(task)
                return trio.lowlevel.Abort.SUCCEEDED

            await trio.lowlevel.wait_task_rescheduled(abort)

    async def _read_until_handler_waits(self, scope: trio.CancelScope) -> None:
        """The reader's loop. Returns after this task ran a handler that waited, and sent the reply."""
        following: Frame | None = None
        while True:
            link = self._moved_to_threads() if self._carries_chunks and following is None else self._link
            frame, following = following or link.poll(), None
            if frame is None:
                if not link.flush():
                    link.wake()
                frame = await link.receive()
                self._turn_began = perf_counter()
            elif perf_counter() - self._turn_began > _TURN_S:
                if not link.flush():
                    link.wake()
                await trio.lowlevel.checkpoint()
                self._turn_began = perf_counter()
            kind = frame.header.kind
            if kind == KIND_REQUEST:
                self._streak = max(0, self._streak - _STREAK_PER_REQUEST)
                if self._too_much(frame.header.data_bytes):
                    await self._wait_for_space(frame.header.data_bytes)
                if await self._serve(frame, scope):
                    return
            elif kind == KIND_NOTICE:
                following = await self._serve_notices(frame)
            elif kind == KIND_CANCEL:
                if found := self._in_flight.get(frame.header.request_id):
                    found.cancel()
            else:
                raise ProtocolError(f"a client sent a frame of kind {kind}")

    def _moved_to_threads(self) -> Link:
        self._carries_chunks = False
        if not isinstance(self._link, FrameLink) or self._nursery is None:
            return self._link
        link = self._link = in_threads(self._link, is_server=True)
        if isinstance(link, NativeLink):
            self._nursery.start_soon(link.write_queued)
            link.serve_chunks(self._registry, self.principal)
        return link

    async def _serve_notices(self, first: Frame) -> Frame | None:
        """Serve received notices of one method as one request. Returns the frame after them, if it is there.

        An error ends the connection: nothing else could tell the client.
        """
        method, messages = first.header.method, [first.message]
        while (frame := self._link.poll()) and frame.header[:2] == (KIND_NOTICE, method):
            if len(messages) == _NOTICES_AT_ONCE:
                break
            messages.append(frame.message)
        if method not in NOTICES:
            raise ProtocolError(f"method {method:#x} is no notice")
        began_s = perf_counter()
        try:
            entry = self._entry(method)
            await entry.handler(self._context, entry.method.request.FromString(b"".join(messages)), None)
        except WormError as error:
            raise UnavailableError(f"a notice failed: {error.message}") from error
        self._registry.timings[entry.method.short_name].add(perf_counter() - began_s)
        if method not in STREAMED:
            return frame
        was_in_vain, self._has_paused = self._has_paused and len(messages) == 1, False
        self._streak = 0 if was_in_vain else min(_STREAK_MAX, self._streak + len(messages))
        frame = frame or self._link.poll_socket()  # the client did not wait, so it has often sent more
        if frame is None and self._streak >= _STREAK_GATHERS and self._link.is_idle:
            await Alarm().wait(trio.current_time() + _GATHER_S)
            frame, self._has_paused = self._link.poll_socket(), True
        return frame

    def _too_much(self, data_bytes: int) -> bool:
        return self._link.queued_bytes > _QUEUED_MAX_BYTES or self._handlers_hold_too_much(data_bytes)

    def _handlers_hold_too_much(self, data_bytes: int) -> bool:
        return len(self._in_flight) >= _IN_FLIGHT_MAX or (
            data_bytes > 0
            and self._data_bytes > 0
            and self._data_bytes + data_bytes > _DATA_IN_FLIGHT_MAX_BYTES
        )

    async def _wait_for_space(self, data_bytes: int) -> None:
        """Backpressure: read nothing more until handlers end and replies leave."""
        while self._too_much(data_bytes):
            if not self._link.flush():
                self._link.wake()
            if self._link.queued_bytes > _QUEUED_MAX_BYTES:  # the data threads change it at any time
                await self._link.wait_for_space()
            elif self._handlers_hold_too_much(data_bytes):
                await self._handler_ends()

    async def _handler_ends(self) -> None:
        if self._finished is None:
            self._finished = trio.Event()
        await self._finished.wait()

    async def drain(self) -> None:
        """Close the connection at the first moment when every request read is answered."""
        while self._in_flight:
            await self._handler_ends()
        while self._link.queued_bytes and self._link.lost is None:
            await self._link.wait_for_space()
        self.end()

    async def _serve(self, frame: Frame, scope: trio.CancelScope) -> bool:
        """Run one request's handler and send the reply. Returns whether the handler waited."""
        _, method, request_id, timeout_ms, _, data_bytes = frame.header
        if request_id in self._in_flight:
            raise ProtocolError(f"request {request_id} is under way already")
        try:
            entry = self._entry(method)
        except WormError as error:
            await self._link.receive_data(data_bytes, DataSink())
            self._answer_error(request_id, error, now=False)
            return False
        self._carries_chunks = method in MOVE_CHUNKS and not self.principal.is_unauthenticated
        request = entry.method.request.FromString(frame.message)
        buffer = await self._receive_data(entry, data_bytes) if data_bytes else None
        if entry.streaming and not isinstance(buffer, WormError):
            buffer = InvalidError(f"{entry.method.name} is served over gRPC only")
        if isinstance(buffer, WormError):
            self._answer_error(request_id, buffer, now=False)
            return False
        self._data_bytes += data_bytes
        reply: _Reply | DeferredReply[Any] | WormError | None = None
        timing, began_s = self._registry.timings[entry.method.short_name], perf_counter()
        try:
            coroutine = entry.handler(self._context, request, buffer)
            answer = await self._drive(coroutine, request_id, scope, timeout_ms)
            if isinstance(answer, DeferredReply):
                reply = answer
            else:
                held_back = HELD_BACK if request_id in self._in_flight else 0
                reply = _Reply(request_id, answer, held_back, _since_us(began_s))
        except Exception as error:
            reply = self._reported(error, entry)
            timing.note_error(reply.errno)
        except BaseExceptionGroup as group:
            raise only_cancelled(group, entry.method.name, self.principal) from None
        finally:
            if not isinstance(reply, DeferredReply):
                timing.add(perf_counter() - began_s)
            self._data_bytes -= data_bytes
            waited = self._ended(request_id)
        if isinstance(reply, DeferredReply):
            self._in_flight[request_id] = reply
            reply.begin(partial(self._end_deferred, request_id, timing, began_s))
        else:
            self._answer(request_id, reply, began_s, waited=waited)
        return waited

    def _ended(self, request_id: int) -> bool:
        """Returns whether the request has waited."""
        if self._finished is not None:
            self._finished.set()
            self._finished = None
        return self._in_flight.pop(request_id, None) is not None

    def _end_deferred(
        self, request_id: int, timing: Timing, began_s: float, answer: Message | WormError | None
    ) -> None:
        timing.add(perf_counter() - began_s)
        self._ended(request_id)
        try:
            if isinstance(answer, WormError):
                timing.note_error(answer.errno)
                self._answer(request_id, answer, began_s, waited=True)
            elif answer is not None:
                reply = _Reply(request_id, answer, HELD_BACK, _since_us(began_s))
                self._answer(request_id, reply, began_s, waited=True)
        except WormError as error:  # the caller also serves other connections
            log.debug("%s: %s", self.principal, error)
            self.end()

    def _answer(self, request_id: int, reply: _Reply | WormError, began_s: float, *, waited: bool) -> None:
        # The reader's replies leave together, when nothing more is there to read.
        now = waited and not self._in_flight
        try:
            if isinstance(reply, WormError):
                self._answer_error(request_id, reply, now=now, took_us=_since_us(began_s))
            elif reply.data_bytes:
                self._answer_data(reply)
            elif waited:
                self._link.send(reply.frame, now=now)
            else:
                self._link.enqueue(reply.frame)
        except UnavailableError:
            if self._link.lost is None:  # else the reader ends the connection, after its last frame
                raise

    def _entry(self, method: int) -> RegistryEntry:
        """The entry of a method. Raises ProtocolError, NotPermittedError."""
        entry = self._registry.by_number.get(method)
        if entry is None:  # the client's program is newer, or asks for what another node serves
            raise ProtocolError(f"this node serves no method {method:#x}: it may be older than its client")
        try:
            authorize(self.principal, entry.permission)
        except NotPermittedError as error:
            self._note(error, entry)
            raise
        return entry

    def _reported(self, error: Exception, entry: RegistryEntry) -> WormError:
        reply = reported(error, entry.method.name, self.principal)
        if isinstance(reply, RefusedError):
            self._note(reply, entry)
        return reply

    def _note(self, error: NotPermittedError, entry: RegistryEntry) -> None:
        self._registry.trail.refused(self.principal, entry.method.short_name, error.message)

    def _answer_error(self, request_id: int, error: WormError, *, now: bool, took_us: int = 0) -> None:
        message = to_reply(error).SerializeToString()
        self._link.send(pack_frame(KIND_ERROR, 0, request_id, took_us, message, 0), now=now)

    def _answer_data(self, reply: _Reply) -> None:
        try:
            self._link.send_data(reply.frame, reply.data, reply.release)
        except UnavailableError:
            if reply.release is not None:
                reply.release()
            raise

    async def _receive_data(self, entry: RegistryEntry, data_bytes: int) -> DataBuffer | WormError:
        """Receive the raw data of a request. Returns an error if it was refused; the data is dropped then."""
        if self.principal.is_unauthenticated:
            raise ProtocolError("a client without an identity sent raw data")
        if (buffer := self._link.received_buffer(data_bytes)) is not None:
            return buffer
        refusal = WormError("refused")
        try:
            buffer = entry.allocate(data_bytes)
        except Exception as error:
            refusal = reported(error, entry.method.name, self.principal)
        try:
            await self._link.receive_data(data_bytes, DataSink([buffer.data] if buffer else ()))
        except BaseException:
            if buffer is not None:
                buffer.release()
            raise
        return buffer if buffer is not None else refusal

    @types.coroutine
    def _drive(
        self,
        handler: Coroutine[Any, Any, Any],
        request_id: int,
        scope: trio.CancelScope,
        timeout_ms: int,
    ) -> Generator[Any, Any, Any]:
        """Run a handler. When it waits for the first time, another task becomes the reader."""
        try:
            trap = handler.send(None)
            self._hand_over(request_id, scope, timeout_ms)
            while True:
                try:
                    value = yield trap
                except BaseException as error:
                    trap = handler.throw(error)
                else:
                    trap = handler.send(value)
        except StopIteration as stop:
            return stop.value

    def _hand_over(self, request_id: int, scope: trio.CancelScope, timeout_ms: int) -> None:
        self._in_flight[request_id] = scope
        scope.deadline = trio.current_time() + timeout_ms / 1000
        if self._spares:
            trio.lowlevel.reschedule(self._spares.pop(), outcome.Value(None))
        elif self._nursery is not None:
            self._nursery.start_soon(self._work)


async def serve_streams(
    registry: Registry,
    addresses: Sequence[str],
    *,
    admission: Admission | None = None,
    drain_s: float = 0.0,
    open_listener: Callable[[str], Awaitable[Listener]] = listen,
    task_status: trio.TaskStatus[list[str]] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve a registry on addresses ("unix:/path" or "host:port") until cancelled.

    Started with the addresses as bound (port 0 replaced by the real one). When cancelled it accepts
    no more connections and gives the requests under way `drain_s` to be answered. `admission` decides who may
    connect. `open_listener` may wait for an address; those before it are served meanwhile.
    Raises ConfigError for an address that cannot be used.
    """
    listeners: list[Listener] = []
    failure: ConfigError | None = None
    clients = _Clients(registry, admission or Admission())
    try:
        async with trio.open_nursery() as nursery:
            await nursery.start(clients.run)
            try:
                async with trio.open_nursery() as acceptors:
                    for address in addresses:
                        try:
                            listeners.append(await open_listener(address))
                        except ConfigError as error:  # raised below: the nurseries would wrap it
                            failure = error
                            acceptors.cancel_scope.cancel()
                            break
                        acceptors.start_soon(clients.accept_from, listeners[-1])
                    else:
                        task_status.started([str(listener.address) for listener in listeners])
            finally:
                with trio.CancelScope(shield=True, deadline=trio.current_time() + drain_s):
                    await clients.drain()
                nursery.cancel_scope.cancel()
                clients.scope.cancel()
    finally:
        for listener in listeners:
            listener.close()
    if failure is not None:
        raise failure


def _unless_reserved(sock: socket.socket) -> socket.socket:
    """Close a new connection that takes a descriptor from the reserve, and raise OSError."""
    if descriptors.is_reserved(sock.fileno()):
        sock.close()  # the client tries another node, and those that are connected can go on
        raise OSError(errno.EMFILE, "the remaining file descriptors are kept for the disks")
    return sock


class _Clients:
    """All connections of a server. They outlive its cancellation until they are drained."""

    def __init__(self, registry: Registry, admission: Admission) -> None:
        self.scope = trio.CancelScope(shield=True)
        self._admission = admission
        self._registry = registry
        self._connections: dict[ServerConnection, None] = {}  # the oldest first
        self._unauthenticated = unauthenticated.UnauthenticatedClients()
        self._nursery: trio.Nursery

    async def run(self, *, task_status: trio.TaskStatus[None]) -> None:
        with self.scope:
            async with trio.open_nursery() as self._nursery:
                self._admission.take = lambda sock: self._nursery.start_soon(self._serve, sock)
                task_status.started()
                await trio.sleep_forever()

    async def accept_from(self, listener: Listener) -> None:
        refused = RepeatFilter()
        while True:
            try:
                sock = _unless_reserved(await listener.accept())
            except OSError as error:
                if refused.is_news(str(error)):
                    log.warning("cannot accept a connection on %s: %s", listener.address, error)
                await trio.sleep(_ACCEPT_PAUSE_S)
                continue
            refused.ends()
            self._nursery.start_soon(self._serve, sock)

    async def _serve(self, sock: socket.socket) -> None:
        """One client's failure, even a bug of ours, is not the others'."""
        with self._unauthenticated.enter() as scope:
            address = address_of(sock)
            try:
                if await is_local_grpc(sock):
                    self._unauthenticated.welcome(scope)
                    await relay_grpc(sock, self._admission)
                    return
                if self._admission.meet is not None and await is_meeting(sock):
                    await self._admission.meet(sock, lambda: self._unauthenticated.welcome(scope))
                    return
                link, principal = await admit(sock, self._admission)
            except OSError as error:
                self._note_refused(address, error)
                return
            if principal.is_unauthenticated:
                frames = FrameLink(link, message_max_bytes=unauthenticated.MESSAGE_MAX_BYTES)
            else:
                self._unauthenticated.welcome(scope)
                most_bytes = MESSAGE_MAX_BYTES if principal.grants is None else BOUND_MESSAGE_MAX_BYTES
                frames = FrameLink(link, message_max_bytes=most_bytes, is_server=True)
                self._make_space(principal)
            if principal.identity:
                self._registry.trail.logged_in(principal)
            # No task switch since its rights were looked up: if they change, `cut` finds the connection.
            await self._run(ServerConnection(frames, self._registry, principal))

    def _make_space(self, principal: Principal) -> None:
        """End the oldest connection of a client that has too many. Nodes may have any number."""
        if not principal.identity or Permission.SERVE in principal.permissions:
            return
        others = [each for each in self._connections if each.principal.identity == principal.identity]
        if len(others) >= _OF_ONE_CLIENT_MAX:
            del self._connections[others[0]]  # it takes a moment to end, and the next client may come first
            others[0].end()

    def _note_refused(self, address: str, error: OSError) -> None:
        reason = plain_reason(error)
        self._unauthenticated.tell(f"a client left at once: {reason}")
        if isinstance(error, PermissionError) or error.errno == errno.EPROTO:
            self._registry.trail.refused(Principal(address), "connect", reason)

    async def _run(self, connection: ServerConnection) -> None:
        self._connections[connection] = None
        self._admission.admitted.add(connection)
        try:
            await connection.run()
        except Exception:
            log.exception("the connection of %s failed", connection.principal)
        finally:
            self._connections.pop(connection, None)
            self._admission.admitted.discard(connection)

    async def drain(self) -> None:
        async with trio.open_nursery() as nursery:
            for connection in self._connections:
                nursery.start_soon(connection.drain)
