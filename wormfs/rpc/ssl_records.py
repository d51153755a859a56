"""The records of a TLS connection through Python's ssl, where native_records.c cannot be used.

It works on the descriptor itself: that takes half the processor time of trio's SSLStream. Unlike the
compiled records it cannot limit key updates, so a peer that floods them keeps one read busy.
"""

import contextlib
import socket
import ssl
from collections.abc import Callable, Iterator, Sequence
from fcntl import ioctl
from termios import FIONREAD

from wormfs.rpc.frames import Buffer
from wormfs.rpc.tls_errors import plain_error

RECORD_BYTES = 16 * 1024
_PIECE_MAX_BYTES = 16 * RECORD_BYTES
"""One call encrypts and sends so much, and lets other threads run meanwhile."""
_NONE_RECEIVED = bytes(4)  # of FIONREAD, which fills in an int


class SslRecords:
    """Sends and receives as a non-blocking socket does. Errors are OSErrors with a reason in plain words.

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

    def recv_into(self, target: memoryview) -> int:
        """Fewer bytes than requested: OpenSSL holds none back, and the kernel had none. 0: the end."""
        wanted, count = target.nbytes, 0
        receive = self._read
        try:
            count = got = receive(wanted, target)
            while got and count < wanted:  # one call reads one record at most
                if got < RECORD_BYTES and not self._has_more():
                    break
                got = receive(wanted - count, target[count:])
                count += got
        except ssl.SSLWantReadError:
            if not count:
                raise BlockingIOError from None
        except ssl.SSLEOFError, BrokenPipeError:  # the second: OpenSSL has answered the cut with an alert
            pass  # as SSLSocket does: frames have lengths, so a cut is noticed
        except OSError as error:
            if not count:
                raise plain_error(error) from error
            with contextlib.suppress(OSError):
                socket.socket.shutdown(self._sock, socket.SHUT_RDWR)  # the next call meets the error at once
        return count

    def _has_more(self) -> bool:
        """Whether the kernel has received bytes. To learn that from OpenSSL costs five times as much."""
        ioctl(self._sock, FIONREAD, self._received)
        return self._received != _NONE_RECEIVED

    def send(self, data: Buffer) -> int:
        """As socket.send."""
        size = len(data)
        if self._unfinished or size > RECORD_BYTES:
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
        if not self._is_tcp or sum(map(len, buffers)) <= RECORD_BYTES:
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

    def close(self) -> None:
        """Never use the descriptor again. OpenSSL keeps its number, which may be reused."""
        self._read = lambda _size, _target: 0


def _pieces(buffers: Sequence[Buffer], skip: int) -> Iterator[Buffer]:
    """What one call sends each: a part of one buffer, or several in one record. `skip` bytes are left out."""
    joined: list[Buffer] = []
    space = RECORD_BYTES
    for buffer in buffers:
        view, end = memoryview(buffer), len(buffer)
        while skip < end:
            left = end - skip
            if not joined and left >= RECORD_BYTES:
                count = left if left <= _PIECE_MAX_BYTES else _PIECE_MAX_BYTES
                yield view[skip : skip + count]
                skip += count
                continue
            count = min(left, space)
            if count > 1 or left == 1:
                joined.append(view[skip : skip + count])
                skip += count
                space -= count
                if space:
                    continue
            yield b"".join(joined)
            joined, space = [], RECORD_BYTES
        skip = 0
    if joined:
        yield b"".join(joined)
