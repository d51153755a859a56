"""Copies bytes between the two connections of a relayed link. It never looks at them."""

import socket

import trio

_PIECE_BYTES = 256 * 1024
_LEAVING_S = 2.0
"""When one side has ended its stream, the other has so long to take the rest."""
_TURNS_PER_S = 100


class Copier:
    """Copies for all links of one relay, and counts."""

    def __init__(self, bytes_per_s: int) -> None:
        """`bytes_per_s`: for all links together; 0: as many as it can."""
        self.copied_bytes = 0
        self._bytes_per_s = bytes_per_s
        # With a limit the pieces are small, so that every link has its turn soon.
        self._piece_bytes = (
            min(max(bytes_per_s // _TURNS_PER_S, 1), _PIECE_BYTES) if bytes_per_s else _PIECE_BYTES
        )
        self._free_s = 0.0

    async def join(self, one: socket.socket, other: socket.socket) -> None:
        """Copy both ways until a side leaves. The sockets are non-blocking, and stay open."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._copy, one, other, nursery.cancel_scope)
            nursery.start_soon(self._copy, other, one, nursery.cancel_scope)

    async def _copy(self, source: socket.socket, target: socket.socket, both: trio.CancelScope) -> None:
        try:
            while piece := await self._receive(source):
                await self._wait_turn(len(piece))
                await _send_all(target, memoryview(piece))
                self.copied_bytes += len(piece)
            target.shutdown(socket.SHUT_WR)
        except OSError:
            both.cancel()
        both.deadline = min(both.deadline, trio.current_time() + _LEAVING_S)

    async def _receive(self, source: socket.socket) -> bytes:
        while True:
            await trio.lowlevel.wait_readable(source)  # each time: the node has other work, too
            try:
                return source.recv(self._piece_bytes)
            except BlockingIOError:
                continue

    async def _wait_turn(self, size_bytes: int) -> None:
        if self._bytes_per_s:
            turn_s = max(self._free_s, trio.current_time() - 1 / _TURNS_PER_S)
            self._free_s = turn_s + size_bytes / self._bytes_per_s
            await trio.sleep_until(turn_s)


async def _send_all(target: socket.socket, rest: memoryview) -> None:
    while rest:
        try:
            rest = rest[target.send(rest) :]
        except BlockingIOError:
            await trio.lowlevel.wait_writable(target)
