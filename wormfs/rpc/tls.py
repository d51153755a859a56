"""TLS 1.3 on a connected socket, with the methods that FrameLink uses.

Python's ssl works on the descriptor itself here: that takes half the processor time of trio's SSLStream.
"""

import contextlib
import errno
import socket
import ssl
from collections.abc import Callable, Iterator, Sequence
from fcntl import ioctl
from termios import FIONREAD

import trio

from wormfs.rpc.frames import Buffer
from wormfs.security.authority import NODE_DNS_NAME

FIRST_BYTE = 0x16
"""Every TLS connection begins with this byte. Our frames begin with `W`."""
_RECORD_BYTES = 16 * 1024
_PIECE_MAX_BYTES = (
    16 * _RECORD_BYTES
)  # one call encrypts and sends so much, and lets other threads run meanwhile
_HANDSHAKES = trio.CapacityLimiter(2)
_NONE_RECEIVED = bytes(4)  # of FIONREAD, which fills in an int
_LEAVING_S = 2.0
_REASONS = {  # OpenSSL's reasons, and what they mean between machines of a cluster
    "CERTIFICATE_VERIFY_FAILED": "its certificate is not valid here",
    "SSLV3_ALERT_BAD_CERTIFICATE": "it refuses this machine's certificate",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "this machine's certificate has expired",
    "TLSV1_ALERT_UNKNOWN_CA": "this machine's identity is one of another cluster",
    "TLSV1_ALERT_PROTOCOL_VERSION": "it does not speak TLS 1.3",
    "UNSUPPORTED_PROTOCOL": "it does not speak TLS 1.3",
    "WRONG_VERSION_NUMBER": "it does not speak TLS",
}
_VERIFY_REASONS = {  # by OpenSSL's X509_V_ERR numbers
    9: "its certificate is not valid yet: compare the clocks of both machines",
    10: "its certificate has expired",
    18: "it belongs to another cluster",
    19: "it belongs to another cluster",
    20: "it belongs to another cluster",
    26: "it is no node: its certificate is one of a client",
    62: "it is no node, or not the one that was dialed: its certificate is one of a client or of a host",
}


class TlsSocket:
    """A TLS connection as a non-blocking socket. Errors are OSErrors with a reason in plain words.

    OpenSSL encrypts a piece before the kernel takes it. If the kernel takes only a part, OpenSSL must get the
    same piece again until all of it is sent: it cannot be withdrawn. Therefore `send` counts such a piece as
    sent, except its last byte. The caller keeps this byte, waits until the socket is writable, and calls with
    it again. No piece ends after the first byte of a buffer, so a frame that was not begun can be
    withdrawn.
    """

    def __init__(self, sock: ssl.SSLSocket) -> None:
        """`sock`: non-blocking, after the handshake."""
        self._sock = sock
        # SSLSocket.recv_into wraps this in two Python calls, and is needed for each record.
        self._read: Callable[[int, memoryview], int] = sock._sslobj.read  # type: ignore[attr-defined]
        self._is_tcp = sock.family != socket.AF_UNIX
        self._received = bytearray(_NONE_RECEIVED)
        self._unfinished = b""  # the piece of which the kernel took a part

    def fileno(self) -> int:
        """The descriptor."""
        return self._sock.fileno()

    def recv_into(self, target: memoryview) -> int:
        """Fewer bytes than requested: OpenSSL holds none back, and the kernel had none. 0: the end."""
        wanted, count = target.nbytes, 0
        receive = self._read
        try:
            count = got = receive(wanted, target)
            while got and count < wanted:  # one call reads one record at most
                if got < _RECORD_BYTES and not self._has_more():
                    break
                got = receive(wanted - count, target[count:])
                count += got
        except ssl.SSLWantReadError:
            if not count:
                raise BlockingIOError from None
        except ssl.SSLEOFError:
            pass  # as SSLSocket does: frames have lengths, so a cut is noticed
        except OSError as error:
            if not count:
                raise plain_error(error) from error
            with contextlib.suppress(OSError):
                self.shutdown(socket.SHUT_RDWR)  # the next call meets the error, and comes at once
        return count

    def _has_more(self) -> bool:
        """Whether the kernel has received bytes. To learn that from OpenSSL costs five times as much."""
        ioctl(self._sock, FIONREAD, self._received)
        return self._received != _NONE_RECEIVED

    def send(self, data: Buffer) -> int:
        """As socket.send."""
        size = len(data)
        if self._unfinished or size > _RECORD_BYTES:
            return self.sendmsg((data,))
        try:
            return self._sock.write(data)
        except ssl.SSLWantWriteError:
            self._unfinished = bytes(data)
            if size == 1:
                raise BlockingIOError from None
            return size - 1
        except OSError as error:
            raise plain_error(error) from error

    def sendmsg(self, buffers: Sequence[Buffer]) -> int:
        """As socket.sendmsg."""
        if not self._is_tcp or sum(map(len, buffers)) <= _RECORD_BYTES:
            return self._send_pieces(buffers)
        # OpenSSL writes each record by itself. Uncorked, each would be a packet and wake the receiver.
        self._sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        try:
            return self._send_pieces(buffers)
        finally:
            self._sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 0)

    def _send_pieces(self, buffers: Sequence[Buffer]) -> int:
        sent = 0
        piece: Buffer = self._unfinished
        write = self._sock.write
        try:
            if piece:
                write(piece)
                self._unfinished = b""
                sent = 1
            for piece in _pieces(buffers, sent):
                write(piece)
                sent += len(piece)
        except ssl.SSLWantWriteError:
            if not self._unfinished:
                self._unfinished = bytes(piece)
                sent += len(piece) - 1
            if not sent:
                raise BlockingIOError from None
        except OSError as error:
            raise plain_error(error) from error
        return sent

    def shutdown(self, how: int) -> None:
        """As socket.shutdown; what was received before is still decrypted."""
        socket.socket.shutdown(self._sock, how)

    def close(self) -> None:
        """Close the socket."""
        self._read = lambda _size, _target: 0  # OpenSSL keeps the descriptor's number, which may be reused
        self._sock.close()


def _pieces(buffers: Sequence[Buffer], skip: int) -> Iterator[Buffer]:
    """What one call sends each: a part of one buffer, or several in one record. `skip` bytes are left out."""
    joined: list[Buffer] = []
    room = _RECORD_BYTES
    for buffer in buffers:
        view, end = memoryview(buffer), len(buffer)
        while skip < end:
            left = end - skip
            if not joined and left >= _RECORD_BYTES:
                count = left if left <= _PIECE_MAX_BYTES else _PIECE_MAX_BYTES
                yield view[skip : skip + count]
                skip += count
                continue
            count = min(left, room)
            if count > 1 or left == 1:
                joined.append(view[skip : skip + count])
                skip += count
                room -= count
                if room:
                    continue
            yield b"".join(joined)
            joined, room = [], _RECORD_BYTES
        skip = 0
    if joined:
        yield b"".join(joined)


def plain_error(error: OSError) -> OSError:
    """The error with a reason that says what is wrong between the two machines: EPROTO if one refused."""
    if isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError):
        return ConnectionResetError(errno.ECONNRESET, "the peer closed the connection")
    if not isinstance(error, ssl.SSLError):
        return error
    if isinstance(error, ssl.SSLCertVerificationError):
        reason = _VERIFY_REASONS.get(
            error.verify_code, f"its certificate is not valid: {error.verify_message}"
        )
    else:
        reason = _REASONS.get(error.reason or "", f"TLS failed: {error.reason or error}")
    return OSError(errno.EPROTO, reason)


async def shake_hands(
    sock: socket.socket, context: ssl.SSLContext, *, server: bool, name: str = ""
) -> ssl.SSLSocket:
    """Begin TLS on a non-blocking socket, which is closed if that fails. Raises OSError.

    `name`: the hosted node that must answer; empty: any trusted node.

    The caller holds the deadline. Signing and checking certificates take milliseconds, so threads do
    that: only two, because hundreds of clients may come back at once, and the event loop needs processor
    time.
    """
    try:
        secured = context.wrap_socket(
            sock,
            server_side=server,
            do_handshake_on_connect=False,
            server_hostname=None if server else name or NODE_DNS_NAME,
        )
    except BaseException:
        sock.close()
        raise
    try:
        while True:
            try:
                await trio.to_thread.run_sync(secured.do_handshake, limiter=_HANDSHAKES)
            except ssl.SSLWantReadError:
                await trio.lowlevel.wait_readable(secured)
            except ssl.SSLWantWriteError:
                await trio.lowlevel.wait_writable(secured)
            else:
                return secured
    except ssl.SSLError as error:
        if server:
            await let_leave(secured)
        secured.close()
        raise plain_error(error) from error
    except BaseException:
        secured.close()
        raise


async def let_leave(sock: socket.socket) -> None:
    """Let the client read why it is refused: to close a socket with unread bytes takes the answer back."""
    with contextlib.suppress(OSError), trio.move_on_after(_LEAVING_S):
        socket.socket.shutdown(sock, socket.SHUT_WR)
        while await receive_some(sock, _RECORD_BYTES):
            pass


async def receive_some(sock: socket.socket, size: int, flags: int = 0) -> bytes:
    """As socket.recv of a blocking socket without TLS."""
    while True:
        try:
            return socket.socket.recv(sock, size, flags)
        except BlockingIOError:
            await trio.lowlevel.wait_readable(sock)
