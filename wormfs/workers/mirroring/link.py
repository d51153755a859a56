"""One TLS connection between the masters of two clusters.

The clusters have no CA in common, so the certificate is a throwaway one. Instead both sides prove that they
know the token's secret, by an HMAC over that certificate and both greetings. Somebody in the middle would
show another certificate, as with the channel binding `tls-server-end-point` of RFC 5929.

A message is its length (4 bytes, big endian) and its protobuf.
"""

import datetime
import hashlib
import hmac
import secrets
import ssl
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple, TypeVar

import trio
from google.protobuf.message import DecodeError, Message

from wormfs.core.errors import RefusedError, UnavailableError, WormError
from wormfs.core.wording import printable
from wormfs.rpc.ssl_records import RECORD_BYTES
from wormfs.rpc.v1.mirror_link_pb2 import LinkAnswer, LinkGreeting, LinkMessage
from wormfs.security.ca import CertificateAuthority
from wormfs.system import linux
from wormfs.workers.mirroring.tokens import REFUSAL

M = TypeVar("M", bound=Message)
PING_S = 3.0
SILENCE_S = 15.0
"""A connection on which nothing arrives for so long is dead."""
GREETING_S = 5.0
TEXT_MAX = 500
"""Of what the other side says, so much is shown."""
_GREETING_MAX_BYTES = 1024
_MESSAGE_MAX_BYTES = 16 << 20
_LENGTH_BYTES = 4
_READ_BYTES = 16 * RECORD_BYTES


class PeerError(WormError):
    """The other cluster has refused or failed a request. Its own kind of error means nothing here."""


@contextmanager
def _translated() -> Iterator[None]:
    try:
        yield
    except (trio.BrokenResourceError, trio.ClosedResourceError, OSError) as error:
        raise UnavailableError("the connection to the other site has broken") from error
    except trio.TooSlowError as error:
        raise UnavailableError("the other site does not answer") from error


class _WholeReads(ssl.SSLObject):
    """Decrypts all records that trio has received. Else each would take a pass of the event loop.

    A TlsSocket lets OpenSSL read the socket itself. Without the compiled records, an unauthenticated
    client's flood of key updates would then block the master's event loop.
    """

    def read(self, limit_bytes: int) -> bytes:  # type: ignore[override]
        """As trio's SSLStream calls it."""
        taken = bytearray(more := super().read(min(limit_bytes, RECORD_BYTES)))
        with suppress(ssl.SSLWantReadError):
            while more and len(taken) + RECORD_BYTES <= limit_bytes:
                taken += (more := super().read(RECORD_BYTES))
        return bytes(taken)


class _Transport(trio.abc.Stream):
    """Lets an SSLStream take more from its socket than trio's 64 KiB for each pass of the event loop.

    Else a busy target gets one file at a time, and its requests are not batched.
    """

    def __init__(self, tcp: trio.SocketStream) -> None:
        self.tcp = tcp
        self.read_bytes = RECORD_BYTES

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        return await self.tcp.receive_some(max_bytes or self.read_bytes)

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        await self.tcp.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await self.tcp.wait_send_all_might_not_block()

    async def aclose(self) -> None:
        await self.tcp.aclose()


def _context(protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version, context.sslobject_class = ssl.TLSVersion.TLSv1_3, _WholeReads
    return context


class LinkConnection:
    """Messages over TLS. Its methods raise UnavailableError."""

    def __init__(self, stream: trio.SSLStream[_Transport]) -> None:
        self._stream = stream
        self._buffer = bytearray()
        self._sending = trio.Lock()
        self._arrived, self._incoming = trio.open_memory_channel[LinkMessage](2)
        self._running = trio.CancelScope()
        self._failure = "the connection to the other site has ended"
        self.is_closed = False

    async def send(self, message: Message) -> None:
        """Send one message."""
        await self.send_packed(message.SerializeToString())

    async def send_packed(self, packed: bytes) -> None:
        """Send one serialized message."""
        with _translated():
            async with self._sending:
                await self._stream.send_all(len(packed).to_bytes(_LENGTH_BYTES) + packed)

    async def read(self, kind: type[M], limit_bytes: int = _GREETING_MAX_BYTES) -> M:
        """The next message. Only before `run`."""
        length_bytes = int.from_bytes(await self._take(_LENGTH_BYTES))
        try:
            if length_bytes <= limit_bytes:
                return kind.FromString(await self._take(length_bytes))
        except DecodeError:
            pass
        raise UnavailableError("the other side does not speak the protocol of mirrors")

    async def _take(self, length_bytes: int) -> bytes:
        while len(self._buffer) < length_bytes:
            with _translated(), trio.fail_after(SILENCE_S):
                more = await self._stream.receive_some(_READ_BYTES)
            if not more:
                raise UnavailableError(self._failure)
            self._buffer += more
        taken = bytes(self._buffer[:length_bytes])
        del self._buffer[:length_bytes]
        return taken

    async def run(self) -> None:
        """Receive messages and send pings, until the connection fails or `close` is called."""
        self._stream.transport_stream.read_bytes = _READ_BYTES  # the other side is authenticated now
        try:
            with self._running:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._ping)
                    try:
                        while True:
                            if (message := await self.read(LinkMessage, _MESSAGE_MAX_BYTES)).ByteSize():
                                await self._arrived.send(message)
                    except UnavailableError as error:
                        self._failure = error.message
                    nursery.cancel_scope.cancel()
        finally:
            self.close()

    async def _ping(self) -> None:
        try:
            while True:
                await trio.sleep(PING_S)
                await self.send(LinkMessage())
        except UnavailableError:
            return  # what has arrived before may still be read

    def close(self) -> None:
        """End the connection at once."""
        self.is_closed = True
        self._running.cancel()
        self._arrived.close()
        self._stream.transport_stream.tcp.socket.close()

    async def receive(self) -> LinkMessage:
        """The next message that is no ping."""
        try:
            return await self._incoming.receive()
        except trio.EndOfChannel:
            raise UnavailableError(self._failure) from None

    @property
    def has_message(self) -> bool:
        """Whether `receive` would return at once."""
        return self._incoming.statistics().current_buffer_used > 0

    async def answer(self) -> LinkAnswer:
        """The next message, which must be an answer. Raises PeerError, too."""
        return checked((await self.receive()).answer)


def checked(answer: LinkAnswer) -> LinkAnswer:
    """Raises PeerError if it has an error."""
    if answer.HasField("error"):
        raise PeerError(f"{REFUSAL}{printable(answer.error.message, TEXT_MAX)}")
    return answer


class Greeter(NamedTuple):
    """This cluster's part in the greetings."""

    cluster_id: str
    name: str
    secret_of: Callable[[str], bytes]
    """For the id of a peer. Raises WormError, whose message the other side gets."""
    admit: Callable[[LinkGreeting], None]
    """Gets a greeting whose sender knows the secret. Raises as `secret_of`."""

    def greeting(self, peer: str, *, sends: bool = False) -> LinkGreeting:
        """A new one."""
        nonce = secrets.token_bytes(32)
        return LinkGreeting(
            peer=peer, cluster_id=self.cluster_id, name=self.name[:100], nonce=nonce, sends=sends
        )


def _proof(secret: bytes, side: bytes, certificate: bytes, *greetings: LinkGreeting) -> bytes:
    parts = [side, certificate]
    for each in greetings:
        parts += [
            each.peer.encode(),
            each.cluster_id.encode(),
            each.name.encode(),
            each.nonce,
            bytes([each.sends]),
        ]
    return hmac.digest(secret, b"".join([hashlib.sha256(part).digest() for part in parts]), "sha256")


def _check(greeting: LinkGreeting, proof: bytes) -> None:
    if greeting.refusal:
        raise PeerError(f"{REFUSAL}{printable(greeting.refusal, TEXT_MAX)}")
    if not hmac.compare_digest(greeting.proof, proof):
        raise RefusedError("the other side does not know the token, or something in between ends TLS")


class LinkServer:
    """The listening side."""

    def __init__(self, greeter: Greeter) -> None:
        self._greeter = greeter
        made = CertificateAuthority.form("of a mirror", datetime.datetime.now(datetime.UTC))
        self._certificate = ssl.PEM_cert_to_DER_cert(made.certificate_pem.decode())
        self._context = _context(ssl.PROTOCOL_TLS_SERVER)
        self._context.num_tickets = 0  # no client resumes a session
        with open(linux.memfd_create("key"), "wb", buffering=0) as file:  # `ssl` takes keys only from files
            file.write(made.pem)
            self._context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")

    async def greet(self, tcp: trio.SocketStream) -> tuple[LinkConnection, LinkGreeting]:
        """Returns the other side's greeting, too. Raises WormError; the caller then closes the socket."""
        connection, greeter = (
            LinkConnection(trio.SSLStream(_Transport(tcp), self._context, server_side=True)),
            self._greeter,
        )
        with _translated(), trio.fail_after(GREETING_S):
            theirs = await connection.read(LinkGreeting)
            try:
                secret, ours = greeter.secret_of(theirs.peer), greeter.greeting(theirs.peer)
                ours.proof = _proof(secret, b"server", self._certificate, theirs, ours)
                await connection.send(ours)
                _check(
                    await connection.read(LinkGreeting),
                    _proof(secret, b"client", self._certificate, theirs, ours),
                )
                greeter.admit(theirs)
            except WormError as error:
                await connection.send(LinkGreeting(refusal=error.message[:TEXT_MAX]))
                raise
            await connection.send(LinkGreeting())
        return connection, theirs


def _client_context() -> ssl.SSLContext:
    context = _context(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # the proofs stand in for a CA
    return context


async def greet_server(tcp: trio.SocketStream, greeter: Greeter, peer: str, *, sends: bool) -> LinkConnection:
    """The connecting side. Raises WormError; the caller then closes the socket."""
    stream = trio.SSLStream(_Transport(tcp), _client_context())
    connection, secret, ours = (
        LinkConnection(stream),
        greeter.secret_of(peer),
        greeter.greeting(peer, sends=sends),
    )
    with _translated(), trio.fail_after(GREETING_S):
        await connection.send(ours)
        theirs, certificate = await connection.read(LinkGreeting), stream.getpeercert(binary_form=True) or b""
        _check(theirs, _proof(secret, b"server", certificate, ours, theirs))
        greeter.admit(theirs)
        await connection.send(LinkGreeting(proof=_proof(secret, b"client", certificate, ours, theirs)))
        _check(await connection.read(LinkGreeting), b"")
    return connection
