"""A link whose socket the data threads use: they encrypt, decrypt, copy and compute checksums.

It has the methods of FrameLink, and the same invariants. The event loop still sees every frame that the
threads do not answer, but only when all its bytes are there. That costs a thread switch, so only connections
that carry chunks use it.
"""

import errno
import os
import select
import socket
from collections.abc import Callable, Sequence
from itertools import count
from time import perf_counter
from typing import TypeAlias

import trio

from wormfs.core.auth.access import Principal
from wormfs.core.errors import ProtocolError, UnavailableError
from wormfs.native import library
from wormfs.rpc.frames import KIND_REPLY, Buffer, parse_header
from wormfs.rpc.link import QUEUED_FRAMES_MAX, DataSink, Frame, FrameLink, OutgoingFrame
from wormfs.rpc.methods import SERVED_IN_THREADS
from wormfs.rpc.registry import DataBuffer, ReceivedBuffer, Registry
from wormfs.rpc.tls import TlsSocket
from wormfs.system import descriptors

_FRAMES_IN_TURN = 64
"""The threads may deliver frames as fast as they are taken. After so many, other tasks get to run."""
_thread_count = trio.lowlevel.RunVar[int]("data threads", default=0)


def use_threads(thread_count: int) -> None:
    """Let this event loop's connections use so many threads for chunks, one for each core at most.

    By default they use none. A loop with a simulated clock must not: its time would pass while they work.
    """
    _thread_count.set(min(thread_count, len(os.sched_getaffinity(0))) if library is not None else 0)


def has_threads() -> bool:
    """Whether this event loop uses the data threads."""
    return _thread_count.get() > 0


def start_threads() -> None:
    """Call it before giving them work. Raises OSError."""
    library.start(_thread_count.get())


class NativeLink:
    """Continues a FrameLink; made by `in_threads`. The owner runs `write_queued`, and a receiving task."""

    def __init__(self, link: FrameLink, transport: object, *, is_server: bool) -> None:
        """Raises OSError; `link` is unchanged then."""
        start_threads()
        self._sock = link.sock
        self._native = library.Link(
            link.sock.fileno(),
            transport,
            link.unparsed,
            is_server=is_server,
            message_max_bytes=link.message_max_bytes,
        )
        if descriptors.is_reserved(self._native.fileno()):
            self._native.close()
            raise OSError(errno.EMFILE, "the remaining file descriptors are kept for the disks")
        self._is_closed = False
        self._lost: UnavailableError | None = None
        self._tickets = count(1)
        self._lent: dict[int, OutgoingFrame] = {}  # by ticket
        self._taken: Frame | None = None  # by `exchange`, for the receiving task
        self._memory: bytearray | None = None  # this and the next two: the raw data of the last frame
        self._received_bytes = 0
        self._checksums: bytes | None = None
        self._polls_left = 0
        self._receiver = trio.lowlevel.ParkingLot()
        self._writers = trio.lowlevel.ParkingLot()
        for unsent in link.hand_over():
            self._enqueue_data(bytes(unsent.buffers[0]), unsent.buffers[1:], unsent)

    @property
    def native(self) -> library.Link:
        """For plans, which send their requests themselves."""
        return self._native

    def serve_chunks(self, registry: Registry, principal: Principal) -> None:
        """Let the threads answer this client's requests for chunks, as far as it has the permissions."""
        if registry.chunk_server is None:
            return
        entries = (registry.by_number.get(each.number) for each in SERVED_IN_THREADS)
        self._native.serve_chunks(
            registry.chunk_server,
            tuple(each is not None and each.permission in principal.permissions for each in entries),
            None if principal.grants is None else principal.short,
            tuple((share, not grant.read_only) for share, grant in (principal.grants or {}).items()),
        )

    def stop_serving(self) -> None:
        """All further requests come to the event loop."""
        self._native.stop_serving()

    @property
    def lost(self) -> UnavailableError | None:
        """Why nothing can be sent any more."""
        if self._lost is None and (error := self._native.output()[2]):
            self._lost = UnavailableError(f"the connection broke: {os.strerror(error)}")
        return self._lost

    @lost.setter
    def lost(self, error: UnavailableError) -> None:
        self._lost = error

    @property
    def queued_bytes(self) -> int:
        """What waits to be sent."""
        return self._native.output()[0]

    @property
    def is_idle(self) -> bool:
        """Whether nothing waits to be sent."""
        return not self.queued_bytes

    # Receiving

    def poll(self) -> Frame | None:
        """The next frame if it is all there. Raises ProtocolError."""
        self._polls_left -= 1
        try:
            return self._take() if self._polls_left > 0 else None
        except UnavailableError:  # `receive` raises it again
            return None

    poll_socket = poll

    def _take(self) -> Frame | None:
        if self._taken is not None:
            frame, self._taken = self._taken, None
            return frame
        try:
            taken = self._native.take()
        except EOFError:
            ended = "the connection was closed" if self._is_closed else "the peer closed the connection"
            raise UnavailableError(ended) from None
        except OSError as error:
            lost = UnavailableError(f"the connection broke: {self._explained(error).strerror}")
            if error.errno == errno.EPROTO:  # the peer's alert says more than the send that failed after it
                self._lost = lost
            raise lost from error
        if taken is None:
            return None
        head, message, self._memory, self._received_bytes, self._checksums = taken
        header = parse_header(head, 0)
        if len(message) != header.message_bytes:
            raise ProtocolError(f"a message of {header.message_bytes} bytes is too large")
        return tuple.__new__(Frame, (header, message))

    def _explained(self, error: OSError) -> OSError:
        if error.errno == errno.EPROTO and isinstance(self._sock, TlsSocket):
            try:
                self._sock.recv_into(memoryview(bytearray()))  # it repeats its failure, with OpenSSL's reason
            except OSError as refusal:
                return refusal
        return error

    async def receive(self) -> Frame:
        """As FrameLink."""
        if self._polls_left <= 0:
            await trio.lowlevel.checkpoint()
            self._polls_left = _FRAMES_IN_TURN
        while (frame := self._take()) is None:
            await self._wait_for_input()
            self._polls_left = _FRAMES_IN_TURN
        return frame

    async def _wait_for_input(self) -> None:
        await self._receiver.park()

    def expect(self, request_id: int, targets: Sequence[memoryview]) -> None:
        """As FrameLink."""
        self._native.expect(request_id, targets)

    def forget(self, request_id: int) -> None:
        """As FrameLink. It may wait for a thread that decrypts into these targets just now."""
        self._native.forget(request_id)

    async def receive_data(self, length_bytes: int, sink: DataSink) -> None:
        """As FrameLink, for a sink with the targets that were expected, or with none."""
        sink.received_bytes, sink.checksums, self._memory = self._received_bytes, self._checksums, None

    def received_buffer(self, length_bytes: int) -> DataBuffer | None:
        """As FrameLink."""
        memory, self._memory = self._memory, None
        return None if memory is None else ReceivedBuffer(memory, library.HEADROOM_BYTES, length_bytes)

    def exchange(
        self, frame: bytes, request_id: int, patience_ms: int, data_max_bytes: int = 0
    ) -> tuple[bytes, bytearray] | None:
        """Only a client has replies to wait for."""
        return None

    def receive_in_place(
        self, handle: Callable[[Frame], bool], busy_descriptor: int, patience_ms: int, *, stays_awake: bool
    ) -> None:
        """Returns at once: the link is in use by the threads."""

    # Sending

    def send(self, frame: bytes, *, now: bool) -> None:
        """As FrameLink."""
        self.enqueue(frame)
        self._native.flush(now)

    def enqueue(self, frame: bytes) -> None:
        """As FrameLink."""
        self._check()
        self._native.enqueue(frame)

    def enqueue_unmade(self, make: Callable[[], bytes]) -> None:
        """As `enqueue`: a thread may send the frame at any time, so it is made now."""
        self.enqueue(make())

    def send_data(
        self,
        frame: bytes,
        data: Sequence[Buffer],
        release: Callable[[], None] | None = None,
        *,
        now: bool = True,
    ) -> OutgoingFrame:
        """As FrameLink."""
        self._check()
        outgoing = OutgoingFrame([frame, *data], release)
        self._enqueue_data(frame, data, outgoing)
        self._native.flush(now)
        return outgoing

    def _enqueue_data(self, frame: bytes, data: Sequence[Buffer], outgoing: OutgoingFrame) -> None:
        outgoing.ticket = next(self._tickets)
        self._native.enqueue(frame, data, outgoing.ticket, outgoing.release is not None)
        self._lent[outgoing.ticket] = outgoing

    def detach(self, outgoing: OutgoingFrame) -> bool:
        """As FrameLink. It may wait for a thread that encrypts from the queue just now."""
        is_sent = self._native.withdraw(outgoing.ticket)
        self._give_back(self._native.reap())
        return is_sent

    def _give_back(self, tickets: list[int]) -> None:
        for ticket in tickets:
            self._lent.pop(ticket).done()

    def _check(self) -> None:
        _, frame_count, error = self._native.output()
        if (error or self._lost) and (lost := self.lost):
            raise UnavailableError(lost.message)
        if frame_count >= QUEUED_FRAMES_MAX:
            raise UnavailableError("the peer has stopped reading")

    def flush(self) -> bool:
        """Send what is queued, or have it sent. Nothing is left to `wake`."""
        self._native.flush(True)
        return True

    def wake(self) -> None:
        """As FrameLink."""
        self._native.flush(False)

    async def write_queued(self) -> None:
        """Start the threads on the link, and pass their signals on. Ends only when cancelled."""
        self._native.start()
        while not self._is_closed:
            await self._wait_for_signal()
        await trio.sleep_forever()

    async def _wait_for_signal(self) -> None:
        try:
            await trio.lowlevel.wait_readable(self._native)
        except trio.ClosedResourceError:
            return
        self._notice()

    def _notice(self) -> bool:
        """Take a signal. Returns whether there is input."""
        if has_input := self._native.acknowledge():
            self._receiver.unpark()
        if self._lent:
            self._give_back(self._native.reap())
        if self._writers:
            self._writers.unpark_all()
        return has_input

    async def wait_for_space(self) -> None:
        """As FrameLink."""
        if self._native.signal_progress():
            await self._writers.park()

    def close(self) -> None:
        """As FrameLink."""
        if self._is_closed:
            return
        self._is_closed = True
        trio.lowlevel.notify_closing(self._native)
        trio.lowlevel.notify_closing(self._sock)
        self._lost = self._lost or UnavailableError("the connection was closed")
        self._give_back(self._native.close())
        self._sock.close()
        self._receiver.unpark_all()
        self._writers.unpark_all()


class NativeClientLink(NativeLink):
    """A client's receiver waits for nothing else. So it takes the signals itself, and saves a task switch."""

    _is_awaited = False

    async def write_queued(self) -> None:
        """Start the threads on the link. Ends only when cancelled."""
        self._native.start()
        await trio.sleep_forever()

    async def _wait_for_input(self) -> None:
        self._is_awaited = True
        try:
            await self._wait_for_signal()
        finally:
            self._is_awaited = False

    def exchange(
        self, frame: bytes, request_id: int, patience_ms: int, data_max_bytes: int = 0
    ) -> tuple[bytes, bytearray] | None:
        """As FrameLink."""
        if not self._is_awaited or self._taken is not None or self.queued_bytes:
            return None
        data, until_s = bytearray(data_max_bytes), perf_counter() + patience_ms / 1000
        signal = select.poll()
        signal.register(self._native, select.POLLIN)
        self._native.expect(request_id, (data,))
        try:
            self.send(frame, now=True)
            while (found := self._take()) is None:
                if not signal.poll(max(0.0, until_s - perf_counter()) * 1000):
                    return None
                self._native.acknowledge()
            kind, _, answered, _, _, data_bytes = found.header
            if kind != KIND_REPLY or answered != request_id or data_bytes > data_max_bytes:
                self._taken = found
                return None
        except ProtocolError as error:
            self._lost = UnavailableError(f"the peer broke the protocol: {error}")
            raise
        finally:
            self._native.forget(request_id)
            if (self._notice() or self._taken is not None) and not self._is_closed:
                os.eventfd_write(self._native.fileno(), 1)  # this call has taken the receiver's signal
        del data[data_bytes:]
        return found.message, data


Link: TypeAlias = FrameLink | NativeLink


def in_threads(link: FrameLink, *, is_server: bool) -> Link:
    """The same connection in the data threads, or else `link`. No task may be within one of its frames."""
    sock = link.sock
    transport = sock.transport if isinstance(sock, TlsSocket) else None
    if not has_threads() or link.lost or not (transport or isinstance(sock, socket.socket)):
        return link
    try:
        return (NativeLink if is_server else NativeClientLink)(link, transport, is_server=is_server)
    except OSError:  # no descriptor or no thread is left: the event loop needs neither
        return link
