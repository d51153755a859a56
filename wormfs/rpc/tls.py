"""TLS 1.3 on a connected socket: the handshake, and then the methods that FrameLink uses."""

import contextlib
import socket
import ssl
from weakref import WeakKeyDictionary

import trio

from wormfs.rpc.ssl_records import SslRecords
from wormfs.rpc.tls_errors import plain_error, refusal
from wormfs.security.ca import NODE_DNS_NAME

try:
    from wormfs.rpc import native_records
except ImportError:  # it is not built, or Python's ssl has no shared OpenSSL 3
    native_records = None  # type: ignore[assignment]

FIRST_BYTE = 0x16
"""Every TLS connection begins with this byte. Our frames begin with `W`."""
_HANDSHAKES = trio.lowlevel.RunVar[trio.CapacityLimiter]("handshakes")
"""One for each event loop: a program may use the library from several threads, and after a fork."""
_LEAVING_S = 2.0
_DISCARDED_BYTES = 16 * 1024
_native: WeakKeyDictionary[ssl.SSLSocket, native_records.Records] = WeakKeyDictionary()
"""For the sockets that `wrap` has made, until they become TlsSockets."""


class TlsSocket:
    """A TLS connection as a non-blocking socket, for one thread at a time. SslRecords has the contract."""

    def __init__(self, sock: ssl.SSLSocket, *, reads_ahead: bool = True) -> None:
        """`sock`: non-blocking, after the handshake. Nobody else may send or receive on it from now on.

        `reads_ahead=False` is for callers that take one record at a time. The other records then wait in the
        kernel, and not in a buffer of 96 KiB for each connection.
        """
        self._sock = sock
        native = _native.pop(sock, None)
        if native is not None:
            native.start(reads_ahead)
        self._records = records = native or SslRecords(sock)
        self.recv_into, self.send, self.sendmsg = records.recv_into, records.send, records.sendmsg
        self.transport = native.transport() if native is not None else None
        """What the data threads need to use the connection; None: they cannot."""

    def fileno(self) -> int:
        """The descriptor."""
        return self._sock.fileno()

    def shutdown(self, how: int) -> None:
        """As socket.shutdown; what was received before is still decrypted."""
        socket.socket.shutdown(self._sock, how)

    def close(self) -> None:
        """Close the socket."""
        self._records.close()
        self._sock.close()


def wrap(sock: socket.socket, context: ssl.SSLContext, *, server: bool, name: str = "") -> ssl.SSLSocket:
    """Prepare a socket for its handshake. Raises OSError."""
    secured = context.wrap_socket(
        sock,
        server_side=server,
        do_handshake_on_connect=False,
        server_hostname=None if server else name or NODE_DNS_NAME,
    )
    if native_records is not None:
        owner = secured._sslobj  # type: ignore[attr-defined]
        if (records := native_records.of_new_connection(owner, secured.fileno(), refusal)) is not None:
            _native[secured] = records
    return secured


def _handshakes() -> trio.CapacityLimiter:
    try:
        return _HANDSHAKES.get()
    except LookupError:
        _HANDSHAKES.set(trio.CapacityLimiter(2))
        return _HANDSHAKES.get()


async def shake_hands(
    sock: socket.socket, context: ssl.SSLContext, *, server: bool, name: str = "", in_thread: bool = True
) -> ssl.SSLSocket:
    """Begin TLS on a non-blocking socket, which is closed if that fails. Raises OSError.

    `name`: the hosted node that must answer; empty: any trusted node.

    The caller holds the deadline. Signing and checking certificates take milliseconds, so threads do
    that: only two, because hundreds of clients may come back at once, and the event loop needs processor
    time. The web server passes `in_thread=False`, because its busy loop can wait seconds for a thread.
    """
    try:
        secured = wrap(sock, context, server=server, name=name)
    except BaseException:
        sock.close()
        raise
    try:
        while True:
            try:
                if in_thread:
                    await trio.to_thread.run_sync(secured.do_handshake, limiter=_handshakes())
                else:
                    secured.do_handshake()
            except ssl.SSLWantReadError:
                await trio.lowlevel.wait_readable(secured)
            except ssl.SSLWantWriteError:
                await trio.lowlevel.wait_writable(secured)
            else:
                return secured
    except ssl.SSLError as error:
        with secured:  # also if the wait is cancelled
            if server:
                await let_leave(secured)
        raise plain_error(error) from error
    except BaseException:
        secured.close()
        raise


async def let_leave(sock: socket.socket) -> None:
    """Let the client read why it is refused: to close a socket with unread bytes takes the answer back."""
    with contextlib.suppress(OSError), trio.move_on_after(_LEAVING_S):
        socket.socket.shutdown(sock, socket.SHUT_WR)
        while await receive_some(sock, _DISCARDED_BYTES):
            await trio.lowlevel.checkpoint()  # a client may send without a pause


async def receive_some(sock: socket.socket, size: int, flags: int = 0) -> bytes:
    """As socket.recv of a blocking socket without TLS."""
    while True:
        try:
            return socket.socket.recv(sock, size, flags)
        except BlockingIOError:
            await trio.lowlevel.wait_readable(sock)
