"""How a caller and a hosted node meet at a relay, and try to get a direct link. Both sides do the same.

Each opens a new connection to the relay's usual port, and sends a greeting. When both are there, the relay
answers each with two addresses of the other side. From then on it only copies bytes::

    greeting   "R", the ticket (16 bytes), the sender's own address
    answer     the other side's address as the relay sees it; its own address, or zeros
    address    IPv6 or mapped IPv4 (16 bytes), port (2 bytes, big endian)

Both sides then dial these addresses from the port of that connection, and listen on it. This is TCP hole
punching (RFC 5128, section 3.4). Nothing here proves who is at the other end: TLS on the link does that.
"""

import contextlib
import errno
import socket
import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from ipaddress import IPv6Address, ip_address

import trio

from wormfs.rpc.sockets import TcpAddress, adopt
from wormfs.rpc.tls import receive_some

FIRST_BYTE = b"R"
TICKET_BYTES = 16
MEET_S = 5.0
"""A ticket is valid for so long."""
PUNCH_S = 2.0
"""Each side tries for so long to get a direct link."""
_ADDRESS = struct.Struct("!16sH")
GREETING_BYTES = len(FIRST_BYTE) + TICKET_BYTES + _ADDRESS.size
_AGAIN_S = 0.05
_ACCEPTED_MAX = 4


def _pack(address: TcpAddress | None) -> bytes:
    if address is None:
        return bytes(_ADDRESS.size)
    host = address.host if ":" in address.host else f"::ffff:{address.host}"
    return _ADDRESS.pack(IPv6Address(host).packed, address.port)


def _unpack(packed: bytes) -> TcpAddress:
    number, port = _ADDRESS.unpack(packed)
    host = IPv6Address(number)
    return TcpAddress(str(host.ipv4_mapped or host), port)


def pack_greeting(ticket: bytes, own: TcpAddress) -> bytes:
    """What a side sends first."""
    return FIRST_BYTE + ticket + _pack(own)


def parse_greeting(greeting: bytes) -> tuple[bytes, TcpAddress]:
    """The ticket and the sender's own address, from GREETING_BYTES bytes."""
    return greeting[len(FIRST_BYTE) : -_ADDRESS.size], _unpack(greeting[-_ADDRESS.size :])


def pack_answer(seen: TcpAddress, own: TcpAddress | None) -> bytes:
    """What the relay tells one side about the other."""
    return _pack(seen) + _pack(own)


async def receive_exactly(sock: socket.socket, size_bytes: int) -> bytes:
    """So many bytes of a non-blocking socket. Raises OSError, also if the stream ends before."""
    received = b""
    while len(received) < size_bytes:
        more = await receive_some(sock, size_bytes - len(received))
        if not more:
            raise ConnectionResetError(errno.ECONNRESET, "the other side did not come")
        received += more
    return received


@dataclass(frozen=True, slots=True)
class Rendezvous:
    """A relayed link, and what a direct one needs."""

    sock: socket.socket
    own: TcpAddress
    others: Sequence[TcpAddress]
    """Where the other side may be."""


async def meet(relay: TcpAddress, ticket: bytes) -> Rendezvous:
    """Wait at a relay for the other side. `relay.host` is an IP address. Raises OSError.

    The caller holds the deadline, and owns the socket.
    """
    with _sharing_socket(relay) as stream:
        # A port that `connect` chooses may be in use for another peer, and `punch` could then not bind it.
        await stream.bind(("", 0))
        await stream.connect((relay.host, relay.port))
        own = TcpAddress(*stream.getsockname()[:2])
        sock = adopt(stream)
    try:
        sock.send(pack_greeting(ticket, own))  # a new socket has space for it
        answer = await receive_exactly(sock, 2 * _ADDRESS.size)
    except BaseException:
        sock.close()
        raise
    named = dict.fromkeys((_unpack(answer[: _ADDRESS.size]), _unpack(answer[_ADDRESS.size :])))
    return Rendezvous(sock, own, [other for other in named if may_dial(own, other)])


def may_dial(own: TcpAddress, other: TcpAddress) -> bool:
    """Whether `other` can be another machine's address. It may come from a hostile one."""
    ours, theirs = ip_address(own.host), ip_address(other.host)
    if theirs.is_unspecified or theirs.is_multicast or theirs.is_link_local or not other.port:
        return False
    return other != own and theirs.version == ours.version and theirs.is_loopback == ours.is_loopback


async def punch(meeting: Rendezvous, found: Callable[[socket.socket], None]) -> None:
    """Try for PUNCH_S to get direct links. `found` gets each, and owns it."""
    with trio.move_on_after(PUNCH_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_accept, meeting, found)
            for other in meeting.others:
                nursery.start_soon(_dial, meeting.own, other, found)


async def _accept(meeting: Rendezvous, found: Callable[[socket.socket], None]) -> None:
    """Take connections from any port of the other side: its router may have chosen a new one."""
    hosts = {other.host for other in meeting.others}
    with contextlib.suppress(OSError), _sharing_socket(meeting.own) as listener:
        await listener.bind((meeting.own.host, meeting.own.port))
        listener.listen(_ACCEPTED_MAX)
        for _ in range(_ACCEPTED_MAX):
            stream, (host, *_) = await listener.accept()
            with stream:
                if host in hosts:
                    found(adopt(stream))


async def _dial(own: TcpAddress, other: TcpAddress, found: Callable[[socket.socket], None]) -> None:
    """The first packet opens our router for the other side. Its router may refuse until it dials, too."""
    while True:
        with contextlib.suppress(OSError), _sharing_socket(own) as stream:
            await stream.bind((own.host, own.port))
            await stream.connect((other.host, other.port))
            found(adopt(stream))
            return
        await trio.sleep(_AGAIN_S)


def _sharing_socket(like: TcpAddress) -> trio.socket.SocketType:
    """A socket that shares its port with others of this user, for addresses of the same family."""
    stream = trio.socket.socket(socket.AF_INET6 if ":" in like.host else socket.AF_INET)
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    return stream
