"""The caller's side of a link to a hosted node that cannot be dialled (docs/hosting/hosting-network.md).

The caller asks a relay for a ticket, and meets the node there (meeting.py). It begins TLS on the relayed link
and on every direct one, side by side. The first direct link wins. The relayed one stays if none comes soon.
"""

import errno
import logging
import random
import socket
import ssl
from dataclasses import dataclass
from itertools import takewhile
from math import inf

import trio
from google.protobuf.message import DecodeError

from wormfs.core.errors import ConfigError, ProtocolError, WormError
from wormfs.rpc.errors_wire import from_reply
from wormfs.rpc.frames import KIND_ERROR, KIND_REPLY, KIND_REQUEST, pack_frame
from wormfs.rpc.link import FrameLink, LinkSocket
from wormfs.rpc.meeting import MEET_S, meet, punch
from wormfs.rpc.methods import RELAYS_REACH
from wormfs.rpc.sockets import TcpAddress, address_of, dial, parse_address, peer_of, reason_of
from wormfs.rpc.staggering import start_staggered
from wormfs.rpc.tls import TlsSocket, shake_hands
from wormfs.rpc.v1 import relay_pb2, types_pb2
from wormfs.security.credentials import own

log = logging.getLogger(__name__)

STAGGER_S = 0.3
"""If a relay gives no link within this time, the next one is asked, too."""
_PATIENCE_S = 0.1
"""A relayed link waits at least so long for a direct one; on a slow network as long as it took itself."""
_HANDSHAKE_S = 1.0
"""It waits so much longer while TLS is starting on a direct link: one lost packet costs 0.2 s."""
VIA = "via/"
"""A hosted node registers this as an address. The master adds the node's name and its relays."""
_SEPARATOR = f"@{VIA}"


@dataclass(frozen=True, slots=True)
class RelayedAddress:
    """`NAME@via/host:port/host:port`: the name in a hosted node's certificate, and its relays."""

    name: str
    relays: tuple[TcpAddress, ...] = ()

    def __str__(self) -> str:
        return f"{self.name}{_SEPARATOR}{'/'.join(map(str, self.relays))}"


class RelayedSocket(TlsSocket):
    """A link whose bytes go through a relay."""


def parse_relayed(text: str) -> RelayedAddress | None:
    """None: the text is another kind of address. Raises ConfigError."""
    name, is_relayed, rest = text.partition(_SEPARATOR)
    if not is_relayed or text.startswith("unix:"):
        return None
    parsed = [parse_address(each) for each in rest.split("/") if each]
    relays = tuple(each for each in parsed if isinstance(each, TcpAddress) and not each.name)
    if not name or len(relays) < len(parsed):
        raise ConfigError(f"address {text!r} is not NAME@via/host:port")
    return RelayedAddress(name, relays)


async def dial_relayed(address: RelayedAddress, tls: ssl.SSLContext | None = None) -> LinkSocket:
    """A TLS connection to exactly this node. Raises OSError; the caller holds the deadline.

    `tls`: what to show and whom to trust; by default the identity of this process.
    """
    identity = own()
    tls = tls or (identity.client_context() if identity is not None else None)
    if tls is None:
        raise PermissionError(errno.EACCES, "only a machine with an identity can reach a hosted node")
    return await _Race(address, tls).run()


async def dial_master(relay: TcpAddress, ticket: bytes) -> RelayedSocket:
    """A TLS connection with the master through a relay. Raises OSError; the caller holds the deadline."""
    if (identity := own()) is None:
        raise PermissionError(errno.EACCES, "only a machine with an identity can use a relay")
    meeting = await meet(relay, ticket)
    return RelayedSocket(await shake_hands(meeting.sock, identity.client_context(), server=False, name=""))


class _Race:
    """All attempts to reach one node."""

    def __init__(self, address: RelayedAddress, tls: ssl.SSLContext) -> None:
        self._address = address
        self._tls = tls
        self._last_s = trio.current_effective_deadline()
        self._scope = trio.CancelScope()
        self._best: TlsSocket | None = None
        self._way = ""  # of the best link, for the log
        self._reasons: list[str] = []
        self._handshake_count = 0  # under way on direct links
        self._settle_s = self._settle_latest_s = inf  # when the relayed link is taken

    async def run(self) -> TlsSocket:
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    relays = random.sample(self._address.relays, len(self._address.relays))
                    needed = takewhile(lambda _: self._best is None, relays)
                    await start_staggered(nursery, self._try_relay, needed, STAGGER_S)
        except BaseException:
            if self._best is not None:
                self._best.close()
            raise
        if self._best is None:
            raise OSError(errno.EHOSTUNREACH, ", ".join(self._reasons) or "the cluster has no relay")
        log.info("%s is reached %s", self._address.name, self._way)
        return self._best

    async def _try_relay(self, relay: TcpAddress, failed: trio.Event) -> None:
        began_s = trio.current_time()
        try:
            meeting = await meet(*await self._ask_ticket(relay))
        except (OSError, WormError) as error:
            self._note(relay, error, failed)
            return
        async with trio.open_nursery() as nursery:
            nursery.start_soon(punch, meeting, lambda sock: nursery.start_soon(self._try_direct, sock))
            try:
                link = RelayedSocket(await self._secure(meeting.sock))
            except OSError as error:
                self._note(relay, error, failed)
                nursery.cancel_scope.cancel()
            else:
                self._offer(link, f"through the relay {relay}")
                now_s = trio.current_time()
                self._settle_s = min(self._settle_s, now_s + max(_PATIENCE_S, now_s - began_s))
                self._settle_latest_s = min(self._settle_latest_s, (now_s + self._last_s) / 2)
                self._set_deadline()

    def _set_deadline(self) -> None:
        longer_s = _HANDSHAKE_S if self._handshake_count else 0.0
        self._scope.deadline = min(self._settle_s + longer_s, self._settle_latest_s)

    def _note(self, relay: TcpAddress, error: OSError | WormError, failed: trio.Event) -> None:
        reason = error.message if isinstance(error, WormError) else reason_of(error)
        self._reasons.append(f"relay {relay}: {reason}")
        failed.set()

    async def _ask_ticket(self, relay: TcpAddress) -> tuple[TcpAddress, bytes]:
        """The IP address where the relay answered, and the ticket. Raises OSError, WormError."""
        sock = await dial(relay, self._tls)
        frames = FrameLink(sock)
        try:
            numeric = peer_of(sock)
            request = relay_pb2.ReachRequest(name=self._address.name).SerializeToString()
            timeout_ms = int(MEET_S * 1000)
            frames.send(pack_frame(KIND_REQUEST, RELAYS_REACH.number, 1, timeout_ms, request, 0), now=True)
            frame = await frames.receive()
            if frame.header.kind == KIND_ERROR:
                raise from_reply(types_pb2.ErrorReply.FromString(frame.message))
            if frame.header.kind != KIND_REPLY:
                raise ProtocolError(f"it sent a frame of kind {frame.header.kind}")
            return numeric, relay_pb2.RelayTicket.FromString(frame.message).secret
        except DecodeError:
            raise ProtocolError("its reply cannot be parsed") from None
        finally:
            frames.close()

    async def _try_direct(self, sock: socket.socket) -> None:
        self._handshake_count += 1
        self._set_deadline()
        try:
            way = f"directly, at {address_of(sock)}"
            link = TlsSocket(await self._secure(sock))
        except OSError as error:
            log.debug("a direct link to %s failed: %s", self._address.name, reason_of(error))
            self._handshake_count -= 1
            self._set_deadline()
        else:
            self._offer(link, way)
            self._scope.cancel()

    async def _secure(self, sock: socket.socket) -> ssl.SSLSocket:
        return await shake_hands(sock, self._tls, server=False, name=self._address.name)

    def _offer(self, link: TlsSocket, way: str) -> None:
        """Keep the link if it is the first, or the first direct one. Close the other."""
        is_better = isinstance(self._best, RelayedSocket) and not isinstance(link, RelayedSocket)
        if self._best is not None and not is_better:
            link.close()
            return
        if self._best is not None:
            self._best.close()
        self._best, self._way = link, way
