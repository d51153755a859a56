"""One socket that carries frames both ways: the receive buffer and the send queue.

The hot path of every metadata operation and of every chunk byte. What makes it fast:

- One recv takes in many small frames; messages are parsed straight out of the receive buffer.
- While the event loop has no other work, a server's receiver waits without a task switch.
- Raw data is received into its destination; only what came along with the header is copied.
- A frame sent while nothing is queued goes out at once, without a task switch; what is queued
  meanwhile goes out in one gathering sendmsg.

Invariants: frames leave in the order of the send calls; buffers handed to `send_data` are not
touched after their release() or after `detach`; one task receives at a time.
"""

import contextlib
import os
import select
import socket
from collections import deque
from collections.abc import Callable, Sequence
from time import perf_counter
from typing import NamedTuple, Protocol

import trio

from wormfs.core.errors import ProtocolError, UnavailableError
from wormfs.rpc.frames import HEADER_BYTES, KIND_REPLY, MESSAGE_MAX_BYTES, Buffer, FrameHeader, parse_header
from wormfs.rpc.registry import DataBuffer
from wormfs.system.event_loop import WaitInPlace

_RECEIVE_BUFFER_BYTES = 32 * 1024
_SCRATCH = memoryview(bytearray(256 * 1024))  # where unwanted data goes; never read
_GATHER_MAX_BUFFERS = 256
_GATHER_MAX_BYTES = 4 << 20
QUEUED_FRAMES_MAX = 16_384


class LinkSocket(Protocol):
    """What FrameLink uses of a socket, which never blocks: a `socket.socket`, or one with TLS."""

    def fileno(self) -> int:
        """The descriptor that trio waits for."""

    def recv_into(self, target: memoryview, /) -> int:
        """If this brings fewer bytes than requested, only the kernel can have more."""

    def send(self, data: Buffer, /) -> int:
        """Returns how many bytes were taken."""

    def sendmsg(self, buffers: Sequence[Buffer], /) -> int:
        """Returns how many bytes were taken."""

    def shutdown(self, how: int, /) -> None:
        """End the connection for the task that receives."""

    def close(self) -> None:
        """Close the socket."""


class Frame(NamedTuple):
    """A received header and its message; raw data is still to be received."""

    header: FrameHeader
    message: bytes


class DataSink:
    """Where raw data is received: the views in their order, then nowhere."""

    __slots__ = ("_filled", "_views", "checksums", "received_bytes")

    def __init__(self, views: Sequence[memoryview] = ()) -> None:
        self._views = [view for view in reversed(views) if view.nbytes]
        self._filled = 0
        self.received_bytes = 0
        self.checksums: bytes | None = None
        """Those of each view's blocks in turn, if the link has computed them."""

    def target(self, remaining_bytes: int) -> memoryview:
        """The memory for the next bytes. Call this before each receive: `discard` may have come meanwhile."""
        if not self._views:
            return _SCRATCH[:remaining_bytes]
        view = self._views[-1]
        end = min(self._filled + remaining_bytes, view.nbytes)
        return view if self._filled == 0 and end == view.nbytes else view[self._filled : end]

    def advance(self, count: int) -> None:
        """`count` bytes were written to the last target."""
        if self._views:
            self.received_bytes += count
            self._filled += count
            if self._filled == self._views[-1].nbytes:
                self._views.pop()
                self._filled = 0

    def discard(self) -> None:
        """The views are gone: never write into them again."""
        self._views.clear()


class Unmade:
    """A frame in the send queue that is made when it is sent."""

    __slots__ = ("make",)

    def __init__(self, make: Callable[[], bytes]) -> None:
        self.make = make


class OutgoingFrame:
    """A frame with raw data in the send queue; the buffers belong to its maker until it is done."""

    __slots__ = ("buffers", "release", "started", "ticket")

    def __init__(self, buffers: list[Buffer], release: Callable[[], None] | None) -> None:
        self.buffers = buffers  # what is still to be sent; empty: done
        self.release = release
        self.started = False
        self.ticket = 0  # its name for the data threads

    def done(self) -> None:
        """Nothing more of the frame will be sent."""
        self.buffers = []
        release, self.release = self.release, None
        if release is not None:
            release()


class FrameLink:
    """Frames over one non-blocking socket. The owner runs the tasks that send and receive."""

    def __init__(
        self, sock: LinkSocket, *, message_max_bytes: int = MESSAGE_MAX_BYTES, is_server: bool = False
    ) -> None:
        """`is_server`: the receiver may wait in place. A client's must not get its program's signals."""
        self.sock = sock
        self.message_max_bytes = message_max_bytes
        self._fd = sock.fileno()
        self._in_place = WaitInPlace(self._fd) if is_server else None
        self._view = memoryview(bytearray(_RECEIVE_BUFFER_BYTES))
        self._start = 0  # the buffer holds received bytes in [start, end)
        self._end = 0
        self._wanted_bytes = HEADER_BYTES
        self._drained = False  # the last receive emptied the socket
        self._between_frames = False  # the receiving task waits in `receive`
        self._queue: deque[bytes | OutgoingFrame | Unmade] = deque()
        self._unmade = 0  # of those in the queue
        self.queued_bytes = 0
        self._writer: trio.lowlevel.Task | None = None  # parked
        self._space_freed: trio.Event | None = None
        self.lost: UnavailableError | None = None  # why nothing can be sent any more

    @property
    def is_idle(self) -> bool:
        """Whether nothing waits to be sent, and no frame is received in part."""
        return not self._queue and self._start == self._end

    @property
    def unparsed(self) -> bytes:
        """What is received, and was not returned yet."""
        return bytes(self._view[self._start : self._end])

    def hand_over(self) -> list[OutgoingFrame]:
        """Leave the socket to another link, which has taken `unparsed`. Returns what that must send first."""
        self._make_frames()
        queue, self._queue, self.queued_bytes = self._queue, deque(), 0
        self._sent(0)
        return [OutgoingFrame([each], None) if isinstance(each, bytes) else each for each in queue]  # type: ignore[misc]

    # Receiving

    def poll(self) -> Frame | None:
        """The next frame if its header and message are received already. Raises ProtocolError."""
        start = self._start
        available = self._end - start
        if available < HEADER_BYTES:
            self._wanted_bytes = HEADER_BYTES
            return None
        header = parse_header(self._view, start)
        size = HEADER_BYTES + header.message_bytes
        if available < size:
            self._wanted_bytes = size
            return None
        self._start = start + size
        return tuple.__new__(Frame, (header, bytes(self._view[start + HEADER_BYTES : start + size])))

    def poll_socket(self) -> Frame | None:
        """As `poll`, but also look into the socket. Raises as `receive`."""
        frame = self.poll()
        if frame is None:
            self._make_space()
            self._end += self._receive_now(self._view[self._end :])
            return self.poll()
        return frame

    async def receive(self) -> Frame:
        """The next frame. Raises ProtocolError; UnavailableError at the end of the stream."""
        while True:
            frame = self.poll()
            if frame is not None:
                return frame
            self._make_space()
            self._between_frames = True
            try:
                if self._drained:
                    await self._wait_readable()
                else:  # a peer that sends without pause must not keep this task running for ever
                    await trio.lowlevel.checkpoint()
            finally:
                self._between_frames = False
            if self._end < self._view.nbytes:  # `exchange` may have filled the buffer
                self._end += self._receive_now(self._view[self._end :])

    def exchange(
        self, frame: bytes, request_id: int, patience_ms: int, data_max_bytes: int = 0
    ) -> tuple[bytes, bytearray] | None:
        """Send a request and block this thread until its reply is here: returns message and raw data.

        The reply must be short, apart from `data_max_bytes` of raw data.

        None: the link is in use, or the reply was not the next frame within `patience_ms`. All that was
        received then stays in the buffer for the receiving task. Raises ProtocolError, UnavailableError.
        """
        if not self._between_frames or self._end or self._queue:
            return None
        self.send(frame, now=True)
        if self._view.nbytes < data_max_bytes + _RECEIVE_BUFFER_BYTES // 2:  # `receive` shrinks it again
            self._view = memoryview(bytearray(data_max_bytes + _RECEIVE_BUFFER_BYTES))
        view, poll = self._view, select.poll()
        poll.register(self._fd, select.POLLIN)
        until_ms = perf_counter() * 1000 + patience_ms
        while (left_ms := until_ms - perf_counter() * 1000) > 0 and poll.poll(left_ms):
            self._end += self._receive_now(view[self._end :])
            if self._end < HEADER_BYTES:
                continue
            kind, _, answered, _, message_bytes, data_bytes = parse_header(view, 0)
            middle = HEADER_BYTES + message_bytes
            end = middle + data_bytes
            if kind != KIND_REPLY or answered != request_id or not self._end <= end < view.nbytes:
                break
            if self._end == end:
                self._end = 0
                return bytes(view[HEADER_BYTES:middle]), bytearray(view[middle:end])
        return None

    def receive_in_place(
        self, handle: Callable[[Frame], bool], busy_descriptor: int, patience_ms: int, *, stays_awake: bool
    ) -> None:
        """Block this thread, and give frames to `handle` until it returns True. They must have no raw data.

        Returns sooner if the link is in use, `busy_descriptor` is readable, or `patience_ms` have passed.
        No whole frame stays in the buffer: the receiving task would not wake for it. Raises as `receive`.

        `stays_awake`: for a peer on this machine. A thread that sleeps often wakes on the peer's processor,
        and then both find their caches cold.
        """
        if not self._between_frames or self._queue:
            return
        poll, is_done = select.poll(), False
        poll.register(self._fd, select.POLLIN)
        poll.register(busy_descriptor, select.POLLIN)
        until_ms = perf_counter() * 1000 + patience_ms
        while True:
            if self._drained:
                left_ms = until_ms - perf_counter() * 1000
                if is_done or left_ms <= 0:
                    return
                if not (ready := poll.poll(0 if stays_awake else left_ms)):
                    os.sched_yield()
                    continue
                if self._fd not in dict(ready):
                    return
            self._end += self._receive_now(self._view[self._end :])
            while frame := self.poll():
                is_done |= handle(frame)
            self._make_space()

    def _make_space(self) -> None:
        """Make room for the frame that begins at `start`. A buffer that grew for a long message shrinks."""
        if self._wanted_bytes > HEADER_BYTES + self.message_max_bytes:
            raise ProtocolError(f"a message of {self._wanted_bytes - HEADER_BYTES} bytes is too large")
        start, end, size = self._start, self._end, self._view.nbytes
        wanted = max(self._wanted_bytes, _RECEIVE_BUFFER_BYTES)
        if start == end:
            self._start = self._end = 0
        elif start + self._wanted_bytes > size:
            self._view[: end - start] = self._view[start:end]
            self._start, self._end = 0, end - start
        if wanted > size or (wanted < size and self._end <= _RECEIVE_BUFFER_BYTES):
            grown = memoryview(bytearray(wanted))
            grown[: self._end] = self._view[: self._end]
            self._view = grown

    def expect(self, request_id: int, targets: Sequence[memoryview]) -> None:
        """Before a request is sent: the raw data of its reply may go into `targets`, until `forget`.

        This link needs no notice, because it moves raw data only in `receive_data`.
        """

    def forget(self, request_id: int) -> None:
        """The targets of a request are gone: never write into them again."""

    def received_buffer(self, length_bytes: int) -> DataBuffer | None:
        """The raw data of the last request, if it came with the frame. None: call `receive_data`."""
        return None

    async def receive_data(self, length_bytes: int, sink: DataSink) -> None:
        """Receive all raw data of the last frame. Bytes that `sink` does not take are dropped."""
        remaining = length_bytes
        while remaining:
            buffered = self._end - self._start
            if buffered:
                target = sink.target(min(remaining, buffered))
                count = target.nbytes
                target[:] = self._view[self._start : self._start + count]
                self._start += count
            else:
                if self._drained:
                    await self._wait_readable()
                # Get the destination only now: it may have been taken away while this task waited.
                target = sink.target(remaining)
                count = self._receive_now(target)
            sink.advance(count)
            remaining -= count

    def _receive_now(self, target: memoryview) -> int:
        """Bytes received; 0 when there are none yet."""
        try:
            count = self.sock.recv_into(target)
        except BlockingIOError:
            self._drained = True
            return 0
        except OSError as error:
            raise UnavailableError(f"the connection broke: {error.strerror}") from error
        if count == 0:
            raise UnavailableError("the peer closed the connection")
        # Level-triggered: fewer bytes than asked for means that the socket is empty, so the next
        # receive waits at once instead of failing first.
        self._drained = count < target.nbytes
        return count

    async def _wait_readable(self) -> None:
        if self._in_place is not None and self._fd >= 0 and self._in_place.wait():
            return
        try:
            await trio.lowlevel.wait_readable(self._fd)
        except (trio.ClosedResourceError, OSError) as error:
            raise UnavailableError("the connection was closed") from error

    # Sending

    def send(self, frame: bytes, *, now: bool) -> None:
        """Send a frame without raw data: at once if `now` and nothing is queued, else with others.

        Raises UnavailableError when the connection is lost or the peer has stopped reading.
        """
        self._check()
        if now and not self._queue:
            try:
                sent = self.sock.send(frame)
            except BlockingIOError:
                sent = 0
            except OSError as error:
                raise self.fail(error) from error
            if sent == len(frame):
                return
            frame = frame[sent:]
        self.queued_bytes += len(frame)
        self._queue.append(frame)
        self.wake()

    def enqueue(self, frame: bytes) -> None:
        """Queue a frame without raw data; the caller calls `flush` or `wake` soon."""
        self._check()
        self.queued_bytes += len(frame)
        self._queue.append(frame)

    def enqueue_unmade(self, make: Callable[[], bytes]) -> None:
        """As `enqueue`, but `make` builds the frame just before it is sent. `make` must not raise."""
        self._check()
        self._queue.append(Unmade(make))
        self._unmade += 1

    def send_data(
        self,
        frame: bytes,
        data: Sequence[Buffer],
        release: Callable[[], None] | None = None,
        *,
        now: bool = True,
    ) -> OutgoingFrame:
        """Send a frame and its raw data; `release` is called when the buffers are no longer needed.

        `now` and UnavailableError are as with `send` (`release` is then the caller's to call).
        """
        self._check()
        buffers: list[Buffer] = [frame]
        size = len(frame)
        for buffer in data:
            if len(buffer):
                buffers.append(memoryview(buffer).cast("B"))
                size += len(buffers[-1])
        sent = 0
        if now and not self._queue:
            try:
                sent = self.sock.sendmsg(buffers[:_GATHER_MAX_BUFFERS])
            except BlockingIOError:
                pass
            except OSError as error:
                self.fail(error)  # the receiving task learns of it
                sent = size
        outgoing = OutgoingFrame(buffers, release)
        if sent == size:
            outgoing.done()
            return outgoing
        self.queued_bytes += size
        self._queue.append(outgoing)
        self._sent(sent)
        self.wake()
        return outgoing

    def detach(self, outgoing: OutgoingFrame) -> bool:
        """Give the buffers back now. Returns False when nothing of the frame was or will be sent.

        A frame that is sent in part must be sent to its end: the rest is copied.
        """
        if not outgoing.buffers:
            return True
        if not outgoing.started:
            self.queued_bytes -= sum(map(len, outgoing.buffers))
            self._queue.remove(outgoing)
            outgoing.done()
            return False
        outgoing.buffers = [bytes(buffer) for buffer in outgoing.buffers]
        return True

    def _check(self) -> None:
        if self.lost is not None:
            raise UnavailableError(self.lost.message)
        if len(self._queue) >= QUEUED_FRAMES_MAX:
            raise UnavailableError("the peer has stopped reading")

    def flush(self) -> bool:
        """Send what is queued. Returns False when the socket takes no more now.

        Never raises: a broken connection is noted in `lost`, and the receiving task learns of it.
        """
        if self._unmade:
            self._make_frames()
        budget = _GATHER_MAX_BYTES
        while self._queue and budget > 0:
            buffers = self._gather()
            try:
                sent = self.sock.sendmsg(buffers) if len(buffers) > 1 else self.sock.send(buffers[0])
            except BlockingIOError:
                return False
            except OSError as error:
                self.fail(error)
                return True
            budget -= sent
            self._sent(sent)
        return not self._queue

    def _make_frames(self) -> None:
        for at, entry in enumerate(self._queue):
            if isinstance(entry, Unmade):
                frame = self._queue[at] = entry.make()
                self.queued_bytes += len(frame)
        self._unmade = 0

    def _gather(self) -> list[Buffer]:
        buffers: list[Buffer] = []
        total = 0
        for entry in self._queue:
            if isinstance(entry, bytes):
                buffers.append(entry)
                total += len(entry)
            elif isinstance(entry, OutgoingFrame):
                buffers.extend(entry.buffers)
                total += sum(map(len, entry.buffers))
            if len(buffers) >= _GATHER_MAX_BUFFERS or total >= _GATHER_MAX_BYTES:
                break
        return buffers[:_GATHER_MAX_BUFFERS]

    def _sent(self, count: int) -> None:
        """Take `count` sent bytes from the head of the queue."""
        self.queued_bytes -= count
        queue = self._queue
        while count:
            head = queue[0]
            if isinstance(head, bytes):
                if count < len(head):
                    queue[0] = head[count:]
                    break
                count -= len(head)
                queue.popleft()
                continue
            if not isinstance(head, OutgoingFrame):
                raise TypeError("a frame was sent before it was made")
            head.started = True
            taken = 0
            for buffer in head.buffers:
                if count < len(buffer):
                    break
                count -= len(buffer)
                taken += 1
            del head.buffers[:taken]
            if head.buffers:
                head.buffers[0] = memoryview(head.buffers[0])[count:]
                break
            queue.popleft()
            head.done()
        if self._space_freed is not None:
            self._space_freed.set()
            self._space_freed = None

    def wake(self) -> None:
        """Let the writer's task send what is queued."""
        writer, self._writer = self._writer, None
        if writer is not None:
            trio.lowlevel.reschedule(writer)

    async def write_queued(self) -> None:
        """The writer's loop: ends only when cancelled."""

        def abort(_: object) -> trio.lowlevel.Abort:
            self._writer = None
            return trio.lowlevel.Abort.SUCCEEDED

        while True:
            if not self._queue:
                self._writer = trio.lowlevel.current_task()
                await trio.lowlevel.wait_task_rescheduled(abort)
            elif not self.flush():
                with contextlib.suppress(trio.ClosedResourceError, OSError):
                    await trio.lowlevel.wait_writable(self._fd)

    async def wait_for_space(self) -> None:
        """Wait until some of the queue was sent, or the connection is lost."""
        if self._queue and self.lost is None:
            if self._space_freed is None:
                self._space_freed = trio.Event()
            await self._space_freed.wait()

    def fail(self, error: OSError) -> UnavailableError:
        """Sending failed: give everything queued back, and end the stream for the receiving task."""
        lost = UnavailableError(f"the connection broke: {error.strerror}")
        self._drop(lost)
        with contextlib.suppress(OSError):
            self.sock.shutdown(socket.SHUT_RDWR)
        return lost

    def _drop(self, lost: UnavailableError) -> None:
        if self.lost is None:
            self.lost = lost
        queue, self._queue = self._queue, deque()
        self.queued_bytes = self._unmade = 0
        if self._space_freed is not None:
            self._space_freed.set()
            self._space_freed = None
        for entry in queue:
            if isinstance(entry, OutgoingFrame):
                entry.done()

    def close(self) -> None:
        """Close the socket; whatever is queued is given back unsent."""
        self._drop(UnavailableError("the connection was closed"))
        if self._fd >= 0:
            trio.lowlevel.notify_closing(self._fd)
            self._fd = -1
            self.sock.close()
