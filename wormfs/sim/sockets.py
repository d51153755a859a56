"""Fake TCP sockets for the real stream protocol: bytes travel through the fake network.

A socket belongs to the process that made it. When a process is killed, its kernel closes its sockets. When
its machine loses power, nothing is sent: the other end notices only when the machine is up again and refuses
its bytes, or when nothing has passed for long.
"""

import errno
import os
import socket
from collections import Counter, deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from itertools import count
from typing import Any

import trio

from wormfs.core.auth.access import EVERYTHING, Principal, resolve
from wormfs.core.auth.identities import Identity, Kind
from wormfs.hosting.network import uplinks
from wormfs.node import listening
from wormfs.rpc import dialing, stream_server
from wormfs.rpc.admission import Admission
from wormfs.rpc.sockets import TcpAddress, UnixAddress, parse_address
from wormfs.settings.node import NodeConfig
from wormfs.sim.network import Network
from wormfs.sim.processes import SimulatedProcess, current_process
from wormfs.sim.seams import replaced
from wormfs.system import descriptors

PARTIAL_SHARE = 0.01
"""The share of sends that take only some of the bytes."""
IDENTIFIED_S = 15.0
"""From this simulated time on machines have identities."""
_FIRST_DESCRIPTOR = 1 << 24


def _error(code: int) -> OSError:
    return OSError(code, os.strerror(code))


class SimSocket:
    """One end of a connection, with the methods of a socket that FrameLink uses."""

    family = socket.AF_INET

    def __init__(self, sockets: SimSockets, process: SimulatedProcess, peer: str) -> None:
        self.process = process
        self.peer_name = peer
        self.other: SimSocket
        self._sockets = sockets
        self._descriptor = next(sockets.descriptors)
        self._stream = sockets.network.stream(process.name, peer)
        self._received: deque[memoryview] = deque()
        self._error: OSError | None = None
        self._at_end = False
        self._closed = False
        self._sent_end = False
        self._waiting: trio.lowlevel.Task | None = None
        sockets.open[self._descriptor] = self

    # --- what FrameLink and the stream server call

    def fileno(self) -> int:
        """A number that no real file has."""
        return self._descriptor

    def recv_into(self, target: memoryview) -> int:
        """As socket.recv_into of a non-blocking socket. As on Linux, received bytes come before an error."""
        if self._error is not None and not self._received:
            raise self._error
        got = 0
        while self._received and got < target.nbytes:
            piece = self._received[0]
            size = min(piece.nbytes, target.nbytes - got)
            target[got : got + size] = piece[:size]
            got += size
            if size == piece.nbytes:
                self._received.popleft()
            else:
                self._received[0] = piece[size:]
        if not got and not self._at_end:
            raise BlockingIOError
        return got

    def send(self, data: bytes | bytearray | memoryview) -> int:
        """As socket.send: it may take some of the bytes only."""
        if self._closed or self._sent_end:
            raise _error(errno.EPIPE)
        if self._error is not None:
            raise self._error
        if self.process.is_dead:
            return len(data)
        sent = bytes(data)
        if len(sent) > 1 and self._sockets.random.random() < PARTIAL_SHARE:
            sent = sent[: self._sockets.random.randrange(1, len(sent))]
        other = self.other
        self._sockets.link_bytes[self.process.name] += len(sent)
        self._sockets.link_bytes[self.peer_name] += len(sent)
        self._stream.send(lambda: other.take(sent))
        return len(sent)

    def sendmsg(self, buffers: list[bytes | bytearray | memoryview]) -> int:
        """As socket.sendmsg."""
        return self.send(b"".join(buffers))

    def shutdown(self, _: int) -> None:
        """Send the end of the stream; nothing more is received."""
        self.end()
        self._at_end = True
        self._wake()

    def close(self) -> None:
        """What was sent still arrives."""
        self.end()
        self._closed = True
        self._sockets.open.pop(self._descriptor, None)
        self._wake()

    # --- the kernels at both ends

    def end(self) -> None:
        """Send the end of the stream to the other end."""
        if not self._sent_end and not self.process.is_dead:
            other = self.other
            self._stream.send(other.take_end)
        self._sent_end = True

    def take(self, data: bytes) -> None:
        """Bytes arrive. A machine that does not know the connection refuses them."""
        if self._closed or self.process.is_dead:
            if self.process.name not in self._sockets.without_power:
                self._stream.send(lambda: self.other.fail(errno.ECONNRESET))
            return
        self._received.append(memoryview(data))
        self._wake()

    def take_end(self) -> None:
        """The other end sends nothing more."""
        self._at_end = True
        self._wake()

    def fail(self, code: int) -> None:
        """The connection is broken."""
        self._error = self._error or _error(code)
        self._wake()

    async def wait_readable(self) -> None:
        """As trio.lowlevel.wait_readable."""
        if self._received or self._at_end or self._error:
            await trio.lowlevel.checkpoint()
            return
        self._waiting = trio.lowlevel.current_task()

        def abort(_: object) -> trio.lowlevel.Abort:
            self._waiting = None
            return trio.lowlevel.Abort.SUCCEEDED

        await trio.lowlevel.wait_task_rescheduled(abort)
        if self._closed:
            raise trio.ClosedResourceError("another task closed this socket")

    def _wake(self) -> None:
        """Let the task go on that waits for bytes."""
        waiting, self._waiting = self._waiting, None
        if waiting is not None:
            trio.lowlevel.reschedule(waiting)


class SimListener:
    """With the methods of wormfs.rpc.sockets.Listener."""

    def __init__(self, sockets: SimSockets, process: SimulatedProcess, address: TcpAddress) -> None:
        self.address = address
        self.process = process
        self._sockets = sockets
        self._waiting, self._accepted = trio.open_memory_channel[SimSocket](512)

    def connected(self, sock: SimSocket) -> None:
        """A connection arrives; the process may accept it much later."""
        self._waiting.send_nowait(sock)

    async def accept(self) -> SimSocket:
        """The next connection."""
        return await self._accepted.receive()

    def close(self) -> None:
        """Refuse connections from now on."""
        if self._sockets.listeners.get(str(self.address)) is self:
            del self._sockets.listeners[str(self.address)]


class SimSockets:
    """All sockets of a world. An address is `machine:port`."""

    def __init__(self, network: Network) -> None:
        self.network = network
        self.random = network.random
        self.descriptors = count(_FIRST_DESCRIPTOR)
        self.open: dict[int, SimSocket] = {}
        self.listeners: dict[str, SimListener] = {}
        self.without_power: set[str] = set()  # machines, which answer nothing
        self.hosted: dict[str, str] = {}  # by machine, the identity of its hosted node
        self.link_bytes = Counter[str]()  # by machine, what it has sent and what was sent to it
        network.lost = self._break

    async def dial(self, address: UnixAddress | TcpAddress, *_: object, **__: object) -> SimSocket:
        """As wormfs.rpc.sockets.dial, without TLS."""
        assert isinstance(address, TcpAddress)
        process, network = current_process(), self.network
        answered = trio.Event()
        found: list[SimSocket] = []

        def arrive() -> None:
            if address.host in self.without_power:
                return
            listener = self.listeners.get(str(replace(address, name="")))
            if listener is not None:
                sock = SimSocket(self, process, address.host)
                sock.other = SimSocket(self, listener.process, process.name)
                sock.other.other = sock
                found.append(sock)
                listener.connected(sock.other)
            network.carry(address.host, process.name, answered.set)

        network.carry(process.name, address.host, arrive)
        try:
            await answered.wait()
        except trio.Cancelled:
            for sock in found:
                sock.close()
            raise
        if not found:
            raise _error(errno.ECONNREFUSED)
        return found[0]

    async def listen(self, text: str) -> SimListener:
        """As wormfs.rpc.sockets.listen."""
        address = parse_address(text)
        assert isinstance(address, TcpAddress)
        listener = self.listeners[str(address)] = SimListener(self, current_process(), address)
        await trio.lowlevel.checkpoint()
        return listener

    def kill(self, process: SimulatedProcess, *, power: bool) -> None:
        """Do with a process's sockets what its kernel does when it dies; to be called before it is dead."""
        if power:
            self.without_power.add(process.name)
        for address, listener in list(self.listeners.items()):
            if listener.process is process:
                del self.listeners[address]
        for sock in list(self.open.values()):
            if sock.process is process and not power:
                sock.end()

    def _break(self, source: str, target: str) -> None:
        """A link was cut for long: connections over it break at both ends."""
        for sock in list(self.open.values()):
            if {sock.process.name, sock.peer_name} == {source, target}:
                sock.fail(errno.ETIMEDOUT)

    # --- trio's functions for descriptors

    async def _wait_readable(self, descriptor: int) -> None:
        sock = self.open.get(descriptor)
        if sock is None:
            raise trio.ClosedResourceError
        await sock.wait_readable()

    async def _wait_writable(self, _: int) -> None:
        await trio.lowlevel.checkpoint()

    def _notify_closing(self, _: int) -> None:
        """SimSocket.close does it."""


async def _admit(sockets: SimSockets, sock: SimSocket, admission: Admission) -> tuple[SimSocket, Principal]:
    """As wormfs.rpc.admission.admit: everybody may do everything, and has an identity after a while.

    So sessions get their identities when they resume, as in a cluster that is closed while mounts work.
    Hosted nodes have their real permissions.
    """
    await trio.lowlevel.checkpoint()
    if hosted := sockets.hosted.get(sock.peer_name):
        return sock, resolve(Principal(sock.peer_name, f"wormfs://sim/{hosted}"), admission.table)
    kind = Kind.NODE if sock.peer_name.startswith("node-") else Kind.CLIENT
    identity = str(Identity("sim", kind, sock.peer_name)) if trio.current_time() > IDENTIFIED_S else ""
    return sock, Principal(sock.peer_name, identity, permissions=EVERYTHING)


def _address_of(sock: SimSocket) -> str:
    """As wormfs.rpc.sockets.address_of."""
    return sock.peer_name


async def _find_addresses(_: NodeConfig, bound: str) -> list[str]:
    """As wormfs.hosting.network.uplinks.find_addresses: this network has no routers."""
    await trio.lowlevel.checkpoint()
    return [bound]


@contextmanager
def faked_sockets(sockets: SimSockets) -> Iterator[None]:
    """Let the stream protocol use these sockets."""
    fakes: tuple[tuple[Any, str, Any], ...] = (
        (dialing, "dial", sockets.dial),
        (listening, "listen", sockets.listen),
        (stream_server, "admit", partial(_admit, sockets)),
        (stream_server, "address_of", _address_of),
        (descriptors, "is_reserved", lambda _: False),  # ours are far above the limit of real ones
        (uplinks, "find_addresses", _find_addresses),
        (trio.lowlevel, "wait_readable", sockets._wait_readable),
        (trio.lowlevel, "wait_writable", sockets._wait_writable),
        (trio.lowlevel, "notify_closing", sockets._notify_closing),
    )
    with ExitStack() as stack:
        for owner, name, value in fakes:
            stack.enter_context(replaced(owner, name, value))
        yield
