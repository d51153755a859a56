"""A long link on one machine, for kernels without netem: a TCP proxy that delays, limits, counts and cuts."""

import math
import queue
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

_PIECE_BYTES = 64 << 10
_QUEUED_PIECES = 32
"""What a connection may have under way: more than 100 Mbit/s need for 50 ms."""


def free_port() -> int:
    """One that nobody listens on now."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


class Wan:
    """Passes connections to `address` on to a port of this machine. All of them share one bandwidth."""

    def __init__(self, port: int, round_trip_s: float = 0.0, bytes_s: float = 0.0) -> None:
        self._port = port
        self.delay_s, self._bytes_s = round_trip_s / 2, bytes_s
        self._server = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._server.getsockname()[1]}"
        self.moved_bytes = 0
        self.tap: bytearray | None = None
        """If set, it gets all bytes."""
        self._lock = threading.RLock()
        self._free_s = [0.0, 0.0]  # by direction
        self._sockets: set[socket.socket] = set()
        self.is_up = True
        self._cut_at_bytes = math.inf
        self._threads = [threading.Thread(target=self._accept)]
        self._threads[0].start()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                near, _ = self._server.accept()
                self._threads = [each for each in self._threads if each.is_alive()]
                self._threads.append(thread := threading.Thread(target=self._carry, args=(near,)))
                thread.start()

    def _carry(self, near: socket.socket) -> None:
        with near, suppress(OSError), socket.create_connection(("127.0.0.1", self._port)) as far:
            with self._lock:
                if not self.is_up:
                    return
                self._sockets |= {near, far}
            threads = []
            for direction, (source, target) in enumerate(((near, far), (far, near))):
                target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                pieces = queue.Queue[tuple[float, bytes]](_QUEUED_PIECES)
                threads.append(threading.Thread(target=self._read, args=(source, pieces, direction)))
                threads.append(threading.Thread(target=self._write, args=(target, pieces)))
            for each in threads:
                each.start()
            for each in threads:
                each.join()
            with self._lock:
                self._sockets -= {near, far}

    def _read(self, source: socket.socket, pieces: queue.Queue[tuple[float, bytes]], direction: int) -> None:
        with suppress(OSError):
            while piece := source.recv(_PIECE_BYTES):
                with self._lock:
                    self.moved_bytes += len(piece)
                    if self.tap is not None:
                        self.tap += piece
                    busy_s = len(piece) / self._bytes_s if self._bytes_s else 0
                    sent_s = self._free_s[direction] = max(self._free_s[direction], time.monotonic()) + busy_s
                    if self.moved_bytes >= self._cut_at_bytes:
                        self.cut()  # under the lock, or it could follow the next `mend`
                pieces.put((sent_s + self.delay_s, piece))
        pieces.put((0, b""))

    def _write(self, target: socket.socket, pieces: queue.Queue[tuple[float, bytes]]) -> None:
        while (due := pieces.get())[1]:
            time.sleep(max(due[0] - time.monotonic(), 0))
            with suppress(OSError):
                target.sendall(due[1])
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def cut(self) -> None:
        """End all connections, and take no new ones."""
        with self._lock:
            self.is_up = False
            for each in self._sockets:
                with suppress(OSError):
                    each.shutdown(socket.SHUT_RDWR)

    def mend(self, for_bytes: float = math.inf) -> None:
        """Take connections again, until so many more bytes have crossed."""
        with self._lock:
            self._cut_at_bytes, self.is_up = self.moved_bytes + for_bytes, True

    def close(self) -> None:
        """End all threads."""
        self.cut()
        self._server.shutdown(socket.SHUT_RDWR)
        self._threads[0].join()
        for each in self._threads:
            each.join()
        self._server.close()


@contextmanager
def wan_to(port: int, round_trip_s: float = 0.0, bytes_s: float = 0.0) -> Iterator[Wan]:
    """A link for the block."""
    wan = Wan(port, round_trip_s, bytes_s)
    try:
        yield wan
    finally:
        wan.close()
