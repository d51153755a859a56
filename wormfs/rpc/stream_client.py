"""The client's end of the stream protocol: many calls at once on one connection.

Calls have deadlines, but not a cancel scope each: one task for each connection wakes at the earliest
deadline. A call that ends early (deadline, cancellation) takes its buffers back at once, and its late reply
is dropped.
"""

import contextlib
import logging
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from time import perf_counter
from typing import Any, cast

import outcome
import trio
from google.protobuf.message import DecodeError, Message

from wormfs.core.errors import DeadlineError, ProtocolError, UnavailableError, WormError
from wormfs.native import library
from wormfs.rpc import hops, local_identity
from wormfs.rpc.errors_wire import from_reply
from wormfs.rpc.frames import (
    HEADER_BYTES,
    HELD_BACK,
    KIND_CANCEL,
    KIND_ERROR,
    KIND_NOTICE,
    KIND_PUSH,
    KIND_REPLY,
    KIND_REQUEST,
    MESSAGE_MAX_BYTES,
    Buffer,
    pack_frame,
    timeout_ms_of,
)
from wormfs.rpc.link import DataSink, Frame, FrameLink, LinkSocket, OutgoingFrame
from wormfs.rpc.link_meter import LinkMeter
from wormfs.rpc.methods import PUSHED, PUSHED_WITH_REPLY, Method, Reply, Request
from wormfs.rpc.native_link import Link, NativeLink, in_threads
from wormfs.rpc.patience import Patience, Traffic
from wormfs.rpc.relayed import RelayedSocket
from wormfs.rpc.sockets import (
    traffic_of,
    unsent_bytes,
    waits_for_device,
)
from wormfs.rpc.v1 import types_pb2
from wormfs.system.alarms import Alarm

log = logging.getLogger(__name__)
_NOW_TIMEOUT_MS = 1000  # the server gives up a request of `call_now` after this time
_UNSENT_LOOK_S = 0.0005
_PROMPT_S = 0.001
IN_PLACE_MS = 2
"""A call with `idle_until` keeps other tasks and timers waiting for this long at most."""


@dataclass(slots=True)
class CallReply[Reply: Message]:
    """The reply to a call."""

    message: Reply
    data_bytes: int  # raw data received into `into`
    pushes_seen: int
    """How many pushes on this connection are surely older than the content of the reply.

    Those that came before the reply or, if the reply was held back, before its request.
    """
    checksums: bytes | None = None
    """Of the blocks that each view of `into` has got, if the link has computed them."""


type Done[Result] = Callable[[Result | WormError], None]
"""Gets the result of a call for which no task waits. It runs in the connection's task: it must not raise,
and must not start or cancel calls."""
type Cancel = Callable[[], None]
"""Ends such a call, unless it has ended. Its buffers are free at once, and its Done is not called."""


class _Call:
    """A call that waits for its reply."""

    __slots__ = (
        "deadline",
        "done",
        "method",
        "outgoing",
        "patience",
        "pushes_seen",
        "reply_class",
        "result",
        "served_us",
        "sink",
        "task",
        "timeout_s",
    )

    def __init__(
        self,
        method: Method[Any, Any],
        into: Sequence[memoryview],
        began_s: float,
        timeout_s: float,
        longest_s: float,
        pushes_seen: int,
    ) -> None:
        self.method = method.name
        self.reply_class: type[Message] = method.reply
        self.sink = DataSink(into) if into else None
        self.timeout_s = timeout_s
        self.patience = Patience(began_s, timeout_s, longest_s) if longest_s > timeout_s else None
        self.deadline = self.patience.look_s if self.patience else began_s + timeout_s  # or the next look
        self.pushes_seen = pushes_seen
        self.task: trio.lowlevel.Task | None = None  # while it is parked
        self.done: Done[CallReply[Any]] | None = None  # instead of a task
        self.result: outcome.Outcome[Any] | None = None
        self.served_us = 0
        self.outgoing: OutgoingFrame | None = None

    def finish(self, result: outcome.Outcome[Any]) -> None:
        self.result = result
        if self.task is not None:
            trio.lowlevel.reschedule(self.task, result)
        elif self.done is not None:
            self.done(result.value if isinstance(result, outcome.Value) else cast(Any, result).error)


class StreamConnection:
    """One connection to a stream server. Made by `connect` or `open_connection`.

    `closed` is set when the connection is lost or closed. Then all waiting calls, and all later ones, fail
    with UnavailableError.
    """

    _message_max_bytes = MESSAGE_MAX_BYTES

    def __init__(
        self,
        sock: LinkSocket,
        address: str,
        on_push: Callable[[Message], None] | None,
        *,
        for_chunks: bool = False,
    ) -> None:
        self.address = address
        self.is_local = address.startswith("unix:")
        self.opens_chunk_files = self.is_local and not isinstance(sock, local_identity.LimitedSocket)
        """Whether this process may go around the node, and read the node's chunk files itself."""
        self.is_relayed = isinstance(sock, RelayedSocket)
        self.closed = trio.Event()
        self.on_push: Callable[[Message], bool | None] | None = on_push
        """Returns True if it has left work to a task: a call that waits in place then lets tasks run."""
        self._has_work = False
        self.pushes_seen = 0
        self.meter = LinkMeter()
        """The owner may replace it, to count several connections together."""
        self.sock = sock
        """Only to look at: the connection owns it."""
        link = FrameLink(sock, message_max_bytes=self._message_max_bytes)
        self._link: Link = in_threads(link, is_server=False) if for_chunks else link
        self._pending: dict[int, _Call] = {}
        self.batched: dict[int, Alarm] = {}
        """The calls of batches, by their ids. The alarm rings at a batch's end, and at the connection's."""
        self._next_id = 1
        self._is_prompt = False  # the server is on this machine, and the last wait in place was short
        self._wake_at = math.inf
        self._timer: trio.CancelScope | None = None
        self._scope = trio.CancelScope()

    @property
    def busy(self) -> bool:
        """Whether calls are under way."""
        return bool(self._pending or self.batched)

    async def call(
        self,
        method: Method[Request, Reply],
        request: Request,
        *,
        timeout_s: float,
        data: Sequence[Buffer] = (),
        into: Sequence[memoryview] = (),
        idle_until: int | None = None,
        longest_s: float = 0.0,
    ) -> CallReply[Reply]:
        """Call a method and wait for its reply.

        `data` is sent after the request; the buffers must not change until the call returns. Raw data of the
        reply is received into the views of `into`, in order; it is written only while the call lasts. Raises
        the error the server answered (a WormError subclass); DeadlineError after `timeout_s`;
        UnavailableError when the connection is lost; ProtocolError when the reply's data is longer than
        `into`.

        `idle_until`: the process has no urgent work until this descriptor is readable. The call then waits
        for a moment without a task switch. Only for connections whose replies have no raw data.

        `longest_s`: while bytes cross the connection, the call may outlast `timeout_s`, up to this time.
        """
        await trio.lowlevel.checkpoint_if_cancelled()
        listener = hops.listener
        began_s = perf_counter() if listener else 0.0
        request_id, call = self._send(method, request, timeout_s, data, into, longest_s)
        try:
            if idle_until is not None and len(self._pending) == 1:
                self._wait_in_place(call, idle_until)
            reply: CallReply[Reply] = (
                call.result.unwrap() if call.result else await self._park(request_id, call)
            )
        finally:
            if listener:
                listener(hops.Hop(method.short_name, began_s, perf_counter(), call.served_us / 1e6))
        return reply

    def start(
        self,
        method: Method[Request, Reply],
        request: Request,
        done: Done[CallReply[Reply]],
        *,
        timeout_s: float,
        data: Sequence[Buffer] = (),
        into: Sequence[memoryview] = (),
        longest_s: float = 0.0,
    ) -> Cancel | None:
        """As `call`, without a task. None: use `call`. Raises if the request cannot be sent."""
        if hops.listener is not None:
            return None
        request_id, call = self._send(method, request, timeout_s, data, into, longest_s)
        call.done = done
        self._keep_deadline(call)
        return partial(self._cancel, request_id)

    def flush(self) -> bool:
        """Send what is queued now, as far as the socket takes it. False: the connection is lost."""
        self._link.flush()
        return self._link.lost is None

    def _cancel(self, request_id: int) -> None:
        if request_id in self._pending:
            self._abandon(request_id)

    def _send(
        self,
        method: Method[Any, Any],
        request: Message,
        timeout_s: float,
        data: Sequence[Buffer],
        into: Sequence[memoryview],
        longest_s: float,
    ) -> tuple[int, _Call]:
        if self.closed.is_set():
            raise self._unavailable()
        request_id = self._next_id
        timeout_ms = timeout_ms_of(max(timeout_s, longest_s))
        data_bytes = sum(memoryview(buffer).nbytes for buffer in data) if data else 0
        message = request.SerializeToString()
        frame = pack_frame(KIND_REQUEST, method.number, request_id, timeout_ms, message, data_bytes)
        call = _Call(method, into, trio.current_time(), timeout_s, longest_s, self.pushes_seen)
        if into:
            self._link.expect(request_id, into)
        try:
            if data:
                call.outgoing = self._link.send_data(frame, data, now=False)
            else:
                # Others are under way: let their frames and this one leave together.
                self._link.send(frame, now=not self._pending)
        except UnavailableError as error:
            self._link.forget(request_id)
            raise UnavailableError(f"{self.address}: {error.message}") from error
        self.meter.sent_bytes += len(frame) + data_bytes
        self._next_id = request_id + 1
        self._pending[request_id] = call
        return request_id, call

    def _wait_in_place(self, call: _Call, busy_descriptor: int) -> None:
        def handle(frame: Frame) -> bool:
            self._handle(frame)
            return call.result is not None or self._has_work

        began_s, self._has_work = perf_counter(), False
        try:
            self._link.receive_in_place(handle, busy_descriptor, IN_PLACE_MS, stays_awake=self._is_prompt)
        except (ProtocolError, DecodeError, UnavailableError) as error:
            self._note_lost(error)
            self.close()
        self._is_prompt = self.is_local and perf_counter() - began_s < _PROMPT_S

    def _keep_deadline(self, call: _Call) -> None:
        if call.deadline < self._wake_at:
            self._wake_at = call.deadline
            if self._timer is not None:
                self._timer.deadline = call.deadline

    async def _park(self, request_id: int, call: _Call) -> Any:
        call.task = trio.lowlevel.current_task()
        self._keep_deadline(call)

        def abort(_: object) -> trio.lowlevel.Abort:
            self._abandon(request_id)
            return trio.lowlevel.Abort.SUCCEEDED

        return await trio.lowlevel.wait_task_rescheduled(abort)

    def notify(self, method: Method[Any, Any], request: bytes) -> None:
        """Send a serialized request that gets no reply. UnavailableError: the server will never get it."""
        link = self._link
        if link.queued_bytes:
            link.flush()
        link.send(pack_frame(KIND_NOTICE, method.number, 0, 0, request, 0), now=True)
        self.meter.sent_bytes += HEADER_BYTES + len(request)

    @property
    def traffic(self) -> Traffic:
        """The bytes that have crossed it."""
        return traffic_of(self.sock)

    @property
    def has_unsent(self) -> bool:
        """Whether frames wait in this process, because the socket is full."""
        return self._link.queued_bytes > 0

    @property
    def queued_bytes(self) -> int:
        """What waits for the network, in this process and in the kernel."""
        return self._link.queued_bytes + unsent_bytes(self.sock)

    @property
    def kernel_has_unsent(self) -> bool:
        """Whether this machine's kernel holds bytes that the network has not taken yet."""
        return not self.is_local and unsent_bytes(self.sock) > 0

    @property
    def waits_for_device(self) -> bool:
        """Whether this machine's own link holds the connection up just now."""
        return not self.is_local and waits_for_device(self.sock)

    async def wait_sent(self) -> bool:
        """Wait until all frames have left this machine. False: the connection is lost."""
        link = self._link
        while link.lost is None and (self.has_unsent or self.kernel_has_unsent):
            if self.has_unsent:
                await link.wait_for_space()
            else:
                await trio.sleep(_UNSENT_LOOK_S)  # the kernel has no event for it
        return link.lost is None

    async def aclose(self) -> None:
        """Close the connection; waiting calls fail with UnavailableError."""
        self._scope.cancel()
        await self.closed.wait()

    def close(self) -> None:
        """As `aclose`, without waiting for `closed`."""
        self._scope.cancel()

    def discard(self) -> None:
        """Close a connection that `run` was never called for."""
        self._link.close()

    def call_now(
        self, method: Method[Request, Reply], request: Request, patience_ms: int, data_max_bytes: int = 0
    ) -> tuple[Reply, bytearray] | None:
        """Call a method that changes nothing, and block the event loop: returns the reply and its raw data.

        None: use `call`. The connection is busy or broken, or the reply is late, long or an error.
        """
        if self.busy or self.on_push is not None or hops.listener is not None:
            return None
        request_id = self._next_id
        self._next_id += 1
        message = request.SerializeToString()
        frame = pack_frame(KIND_REQUEST, method.number, request_id, _NOW_TIMEOUT_MS, message, 0)
        try:
            found = self._link.exchange(frame, request_id, patience_ms, data_max_bytes)
            if found is None:  # a late reply is counted when it comes
                return None
            self.meter.sent_bytes += len(frame)
            self.meter.received_bytes += HEADER_BYTES + len(found[0]) + len(found[1])
            return method.reply.FromString(found[0]), found[1]
        except WormError, DecodeError:
            return None

    def reserve_call(self) -> tuple[library.Link, int] | None:
        """For a call that the data threads make by themselves: the link, and the request's id.

        None: use `call`. The caller keeps the deadline (`cancel_reserved`), and counts the bytes.
        """
        link = self._link
        if not isinstance(link, NativeLink) or hops.listener is not None:
            return None
        self._next_id += 1
        return link.native, self._next_id - 1

    def adopt(
        self,
        method: Method[Any, Reply],
        request_id: int,
        done: Done[CallReply[Reply]],
        into: Sequence[memoryview],
        began_s: float,
        timeout_s: float,
        longest_s: float,
    ) -> Cancel:
        """As `start`, for a call in `batched` that the data threads have handed over."""
        del self.batched[request_id]
        if self.closed.is_set():
            raise self._unavailable()
        call = _Call(method, into, began_s, timeout_s, longest_s, self.pushes_seen)
        call.done, self._pending[request_id] = done, call
        self._keep_deadline(call)
        return partial(self._cancel, request_id)

    def cancel_reserved(self, request_id: int) -> None:
        """End a call from `reserve_call`, unless its reply has come."""
        self._link.forget(request_id)
        self._abandon(request_id)

    def _unavailable(self) -> UnavailableError:
        reason = self._link.lost.message if self._link.lost else "the connection was closed"
        return UnavailableError(f"{self.address}: {reason}")

    def _take(self, request_id: int) -> _Call | None:
        """End a call: from here on none of its buffers is used."""
        call = self._pending.pop(request_id, None)
        if call is not None:
            if call.sink is not None:
                call.sink.discard()
                self._link.forget(request_id)
            if call.outgoing is not None and call.outgoing.buffers:
                self._link.detach(call.outgoing)
        return call

    def _abandon(self, request_id: int) -> None:
        """End a call that has no reply, and cancel it at the server."""
        call = self._pending.get(request_id)
        never_sent = False
        if call is not None and call.outgoing is not None:
            never_sent = not self._link.detach(call.outgoing)
        self._take(request_id)
        if not never_sent:
            with contextlib.suppress(UnavailableError):
                self._link.send(pack_frame(KIND_CANCEL, 0, request_id, 0, b"", 0), now=True)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """The connection's tasks; returns when it is lost or closed. Started by `connect`."""
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._link.write_queued)
                    nursery.start_soon(self._keep_deadlines)
                    task_status.started()
                    await self._receive_replies()
                    nursery.cancel_scope.cancel()
        finally:
            self._link.close()
            self.closed.set()
            error = self._unavailable()
            for request_id in list(self._pending):
                self._fail(request_id, error)
            for alarm in self.batched.values():
                alarm.wake()

    def _fail(self, request_id: int, error: WormError) -> None:
        call = self._take(request_id)
        if call is not None:
            call.finish(outcome.Error(error.copy()))

    async def _receive_replies(self) -> None:
        try:
            while True:
                frame = self._link.poll() or await self._link.receive()
                if frame.header.data_bytes and frame.header.kind == KIND_REPLY:
                    await self._receive_with_data(frame)
                else:
                    self._handle(frame)
        except (ProtocolError, DecodeError, UnavailableError) as error:
            self._note_lost(error)

    def _handle(self, frame: Frame) -> None:
        """Handle a frame without raw data. Raises ProtocolError, DecodeError."""
        self.meter.received_bytes += HEADER_BYTES + len(frame.message)
        kind = frame.header.kind
        if kind == KIND_REPLY and not frame.header.data_bytes:
            self._deliver(frame, 0, self.pushes_seen)
        elif kind == KIND_ERROR:
            self._deliver_error(frame)
        elif kind == KIND_PUSH:
            self._receive_push(frame)
        elif kind == KIND_CANCEL and isinstance(self._link, NativeLink):  # from the data threads
            self.meter.received_bytes -= HEADER_BYTES
            self._check_issued(frame.header.request_id)
            if alarm := self.batched.get(frame.header.request_id):
                alarm.wake()
        else:
            raise ProtocolError(f"a server sent a frame of kind {kind}")

    def _note_lost(self, error: ProtocolError | DecodeError | UnavailableError) -> None:
        if isinstance(error, ProtocolError | DecodeError):
            log.warning("closing the connection to %s: %s", self.address, error)
            self._link.lost = UnavailableError(f"the peer broke the protocol: {error}")
        elif self._link.lost is None:
            self._link.lost = error

    def _check_issued(self, request_id: int) -> None:
        if not 0 < request_id < self._next_id:
            raise ProtocolError(f"an answer to request {request_id}, which was never sent")

    def _deliver(
        self, frame: Frame, data_bytes: int, pushes_seen: int, checksums: bytes | None = None
    ) -> None:
        request_id = frame.header.request_id
        call = self._take(request_id)
        if call is None:
            self._check_issued(request_id)
            return
        try:
            message = call.reply_class.FromString(frame.message)
        except DecodeError as error:
            lost = ProtocolError(f"{call.method}: the reply cannot be parsed")
            call.finish(outcome.Error(lost))
            raise lost from error
        call.served_us = frame.header.timeout_ms
        if frame.header.method == HELD_BACK:
            pushes_seen = call.pushes_seen
        reply: CallReply[Message] = CallReply(message, data_bytes, pushes_seen, checksums)
        call.finish(outcome.Value(reply))

    async def _receive_with_data(self, frame: Frame) -> None:
        """Receive a reply with raw data. If the call ends meanwhile, the rest is dropped."""
        header = frame.header
        self.meter.received_bytes += HEADER_BYTES + len(frame.message) + header.data_bytes
        pushes_seen = self.pushes_seen
        call = self._pending.get(header.request_id)
        if call is None:
            self._check_issued(header.request_id)
        sink = call.sink if call is not None and call.sink is not None else DataSink()
        await self._link.receive_data(header.data_bytes, sink)
        if call is not None and sink.received_bytes < header.data_bytes:
            too_long = f"{call.method}: {header.data_bytes} bytes came, more than there is space for"
            self._fail(header.request_id, ProtocolError(too_long))
        else:
            self._deliver(frame, header.data_bytes, pushes_seen, sink.checksums)

    def _deliver_error(self, frame: Frame) -> None:
        self._check_issued(frame.header.request_id)
        error = from_reply(types_pb2.ErrorReply.FromString(frame.message))
        if call := self._pending.get(frame.header.request_id):
            call.served_us = frame.header.timeout_ms
        self._fail(frame.header.request_id, error)

    def _receive_push(self, frame: Frame) -> None:
        message_class = PUSHED.get(frame.header.method)
        if message_class is None:
            raise ProtocolError(f"a push of unknown kind {frame.header.method:#x}")
        message = message_class.FromString(frame.message)
        if frame.header.method not in PUSHED_WITH_REPLY:
            self.pushes_seen += 1
        if self.on_push is None:
            return
        try:
            self._has_work |= bool(self.on_push(message))
        except Exception:  # a bug of the owner's must not cost the other calls their connection
            log.exception("on_push failed for %s", message_class.__name__)

    async def _keep_deadlines(self) -> None:
        """Ends calls at their deadlines. Invariant: `_wake_at` <= every waiting call's deadline."""
        while True:
            with trio.CancelScope(deadline=self._wake_at) as self._timer:
                await trio.sleep_forever()
            now = trio.current_time()
            due = [(number, call) for number, call in self._pending.items() if call.deadline <= now]
            for request_id, call in due:
                patience = call.patience
                if patience is not None and patience.goes_on(now, self.traffic):
                    call.deadline = patience.look_s
                    continue
                self._abandon(request_id)
                asked = call.method.rpartition("/")[2]
                waited_s = call.timeout_s if patience is None else patience.look_s - patience.began_s
                text = f"{self.address}: no answer to {asked} within {waited_s:.2g} s"
                call.finish(outcome.Error(DeadlineError(text)))
            self._wake_at = min((call.deadline for call in self._pending.values()), default=math.inf)
