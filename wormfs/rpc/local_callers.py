"""gRPC for programs of this machine, over the node's unix socket: no identity is needed there.

grpcio does not say who is at the other end of a unix socket. So the node accepts these connections itself,
asks the kernel, and passes the bytes on to grpcio's server. It does so from a socket whose name grpcio does
report, and keeps who uses it. A program that has an identity speaks TLS, and grpcio checks its certificate.
"""

import os
import secrets
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import trio

from wormfs.core.auth.access import Principal
from wormfs.system.threads import in_own_thread

GRPC_FIRST_BYTE = b"P"[0]
"""Every gRPC connection without TLS begins with the word PRI."""
_PIECE_BYTES = 1 << 20
_PREFIX = "unix-abstract:"
_SECURED = "-tls"


class LocalCallers:
    """Connections between local programs and a node's gRPC server."""

    def __init__(self) -> None:
        self.server = ""
        """The abstract name where the gRPC server listens. Empty: there is none."""
        self._principals: dict[str, Principal] = {}

    @contextmanager
    def listening(self) -> Iterator[str]:
        """An address for the gRPC server, which serves there until the end of the context."""
        self.server = name = _new_name()
        try:
            yield _PREFIX + name
        finally:
            if self.server == name:
                self.server = ""

    @property
    def secured_address(self) -> str:
        """Where the gRPC server is to listen for TLS, within `listening`."""
        return _PREFIX + self.server + _SECURED

    def find(self, peer: str) -> Principal | None:
        """Who calls, by grpcio's name of the caller. None: it did not come through `relay`."""
        return self._principals.get(peer.removeprefix(_PREFIX))

    async def relay(self, sock: socket.socket, principal: Principal, *, secured: bool = False) -> None:
        """Connect a program with the gRPC server until one of them closes. Raises OSError."""
        if not self.server:
            raise ConnectionRefusedError("this node serves no gRPC; set grpc_listen in its configuration")
        name = _new_name()
        with socket.socket(socket.AF_UNIX) as inner:
            inner.bind(f"\0{name}")  # nobody else can have the name meanwhile
            self._principals[name] = principal
            try:
                inner.connect(f"\0{self.server}{_SECURED if secured else ''}")
                sock.setblocking(True)
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(_pass_on, sock, inner)
                    nursery.start_soon(_pass_on, inner, sock)
            finally:
                del self._principals[name]


def _new_name() -> str:
    return f"wormfs-{os.getpid()}-{secrets.token_hex(8)}"


async def _pass_on(source: socket.socket, target: socket.socket) -> None:
    """Pass bytes on until the source ends, then end the target."""
    try:
        await in_own_thread(_splice, source, target, abandon_on_cancel=True)  # this may take long
    finally:
        for each in (source, target):  # also ends an abandoned thread
            with suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)


def _splice(source: socket.socket, target: socket.socket) -> None:
    outlet, inlet = os.pipe()
    try:
        while count := os.splice(source.fileno(), inlet, _PIECE_BYTES):
            while count:
                count -= os.splice(outlet, target.fileno(), count)
    except OSError:
        pass  # one of them left
    finally:
        os.close(outlet)
        os.close(inlet)
