"""Addresses, listening and dialing. Every socket made here is non-blocking and tuned.

A unix socket is made with mode 0666, because mounts of other users must reach the node. The permissions of
its folder protect it. Its path may be of any length: if a socket address cannot hold it (107 bytes), the
folder is reached through /proc/self/fd.
"""

import contextlib
import errno
import fcntl
import os
import random
import socket
import ssl
import stat
import struct
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import trio

from wormfs.core.auth.access import Link, Principal
from wormfs.core.errors import ConfigError
from wormfs.core.values.addresses import split_address
from wormfs.core.wording import plain_reason
from wormfs.rpc import local_users
from wormfs.rpc.link import LinkSocket
from wormfs.rpc.patience import Traffic
from wormfs.rpc.tls import TlsSocket, shake_hands
from wormfs.security.ca import issued_s
from wormfs.security.credentials import own, why_not_plain

_BUFFER_BYTES = 4 << 20
_UNIX_PATH_MAX_BYTES = 107
_BACKLOG = 512
_KEEPALIVE_IDLE_S = 5
_KEEPALIVE_INTERVAL_S = 2
_KEEPALIVE_PROBES = 3
_UNACKNOWLEDGED_MAX_MS = 10_000
_ROOTS_PORTS = range(512, 1024)
_SIOCOUTQNSD = 0x894B
_SO_MEMINFO = 55
_DEVICE_QUEUE = struct.Struct("=8xI")  # SK_MEMINFO_WMEM_ALLOC of linux/sock_diag.h
_TCP_INFO = struct.Struct("=120xQQ")  # tcpi_bytes_acked and tcpi_bytes_received of linux/tcp.h
_TCP_ROUND_TRIP = struct.Struct("=68xI")  # tcpi_rtt, in microseconds
_NEARBY_US = 3000


class AddressError(ConfigError):
    """Nothing can listen on an address now. It may appear later, or its present user may end."""

    is_taken = False
    """Whether another process listens there."""


@dataclass(frozen=True, slots=True)
class UnixAddress:
    """A socket file."""

    path: Path

    def __str__(self) -> str:
        return f"unix:{self.path}"


@dataclass(frozen=True, slots=True)
class TcpAddress:
    """A host name or number and a port; port 0 listens on a free one."""

    host: str
    port: int
    name: str = ""
    """Of a hosted node: its certificate must have this name. Empty: a trusted node must answer."""

    def __str__(self) -> str:
        place = f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"
        return f"{self.name}@{place}" if self.name else place


def parse_address(text: str) -> UnixAddress | TcpAddress:
    """`unix:/path`, `host:port` or `[::1]:port`; for a hosted node `NAME@host:port`. Raises ConfigError."""
    if text.startswith("unix:"):
        path = Path(text.removeprefix("unix:"))
        if not path.is_absolute():
            raise ConfigError(f"address {text!r}: a unix socket needs an absolute path")
        return UnixAddress(path)
    name, _, place = text.rpartition("@")
    try:
        return TcpAddress(*split_address(place), name)
    except ValueError as error:
        raise ConfigError(f"address {text!r} is neither unix:/path nor host:port: {error}") from None


def _tune(sock: socket.socket) -> None:
    sock.setblocking(False)
    forced = ((socket.SO_SNDBUF, "SO_SNDBUFFORCE", 32), (socket.SO_RCVBUF, "SO_RCVBUFFORCE", 33))
    for option, name, number in forced:
        try:  # root may go past net.core.*mem_max; the numbers are Linux's, Python lacks the names
            sock.setsockopt(socket.SOL_SOCKET, getattr(socket, name, number), _BUFFER_BYTES)
        except OSError:
            sock.setsockopt(socket.SOL_SOCKET, option, _BUFFER_BYTES)
    if sock.family == socket.AF_UNIX:
        return
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in (
        (socket.TCP_NODELAY, 1),
        (socket.TCP_KEEPIDLE, _KEEPALIVE_IDLE_S),
        (socket.TCP_KEEPINTVL, _KEEPALIVE_INTERVAL_S),
        (socket.TCP_KEEPCNT, _KEEPALIVE_PROBES),
        (socket.TCP_USER_TIMEOUT, _UNACKNOWLEDGED_MAX_MS),
    ):
        sock.setsockopt(socket.IPPROTO_TCP, option, value)
    _avoid_bbr_nearby(sock)


def _avoid_bbr_nearby(sock: socket.socket) -> None:
    """BBR sizes its window by the shortest round trip, which on a LAN leaves too little for one reply."""
    with contextlib.suppress(OSError, struct.error):
        if not sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, 16).startswith(b"bbr"):
            return
        info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_ROUND_TRIP.size)
        if _TCP_ROUND_TRIP.unpack(info)[0] < _NEARBY_US:
            try:
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"cubic")
            except OSError:  # only Reno is always there, and allowed to every user
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"reno")


@contextlib.contextmanager
def _short_path(path: Path) -> Iterator[str]:
    """A name of at most 107 bytes for a socket file, valid inside the block."""
    if len(os.fsencode(path)) <= _UNIX_PATH_MAX_BYTES:
        yield str(path)
        return
    folder = os.open(path.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        short = f"/proc/self/fd/{folder}/{path.name}"
        if len(os.fsencode(short)) > _UNIX_PATH_MAX_BYTES:
            raise ConfigError(f"the unix socket's file name is too long: {path.name}")
        yield short
    finally:
        os.close(folder)


async def dial(
    address: UnixAddress | TcpAddress, tls: ssl.SSLContext | None = None, *, as_root: bool = False
) -> LinkSocket:
    """A connected socket. Raises OSError; the caller holds the deadline.

    `tls`: what to show and whom to trust over TCP; by default the identity of this process. `as_root`: from a
    port that only root may use, with `tls`.
    """
    if isinstance(address, UnixAddress):
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            with _short_path(address.path) as short:
                # Never in progress: connect(2) on a unix socket succeeds or fails at once (EAGAIN
                # while the listener's backlog is full).
                sock.setblocking(False)
                sock.connect(short)
            _tune(sock)
        except BaseException:
            sock.close()
            raise
        return sock
    identity = own() if tls is None else None
    if identity is not None:
        tls = identity.client_context()
    if tls is None and why_not_plain():
        raise PermissionError(errno.EACCES, why_not_plain())
    if tls is None and address.name:
        raise PermissionError(errno.EACCES, "a hosted node answers only machines that have an identity")
    sock = await (_connect_as_root(address) if as_root else _connect(address))
    if tls is None:
        return sock
    try:
        return TlsSocket(await shake_hands(sock, tls, server=False, name=address.name))
    except ConnectionError:
        if identity is None or not identity.plain_allowed or address.name:
            raise
    return await _connect(address)  # a node of an open cluster, which has no identity yet


async def _connect(address: TcpAddress) -> socket.socket:
    stream = await trio.open_tcp_stream(address.host, address.port)
    return adopt(stream.socket)


async def _connect_as_root(address: TcpAddress) -> socket.socket:
    found = await trio.socket.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM)
    family, kind, proto, _, where = found[0]
    with trio.socket.socket(family, kind, proto) as stream:
        for port in random.sample(_ROOTS_PORTS, len(_ROOTS_PORTS)):
            try:
                await stream.bind(("", port))
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            else:
                break
        await stream.connect(where)
        return adopt(stream)


def is_roots_port(address: str) -> bool:
    """Whether only root could call from this `host:port`."""
    return int(address.rpartition(":")[2]) in _ROOTS_PORTS


def adopt(stream: trio.socket.SocketType) -> socket.socket:
    """Take the connection out of a socket of trio, and tune it."""
    family, kind, proto = stream.family, stream.type, stream.proto
    sock = socket.socket(family, kind, proto, fileno=stream.detach())
    _tune(sock)
    return sock


def peer_of(sock: LinkSocket) -> TcpAddress:
    """IP address and port of the other end of a TCP connection. Raises OSError if it has left."""
    with socket.socket(fileno=os.dup(sock.fileno())) as same:
        return TcpAddress(*same.getpeername()[:2])


def traffic_of(sock: LinkSocket) -> Traffic:
    """As the kernel counts it; zeros unless this is a TCP connection."""
    try:
        with socket.socket(fileno=os.dup(sock.fileno())) as same:
            info = same.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        return Traffic(*_TCP_INFO.unpack(info))
    except OSError, struct.error:
        return Traffic()


def unsent_bytes(sock: LinkSocket) -> int:
    """What the kernel has taken and not sent yet; 0 unless this is a TCP connection."""
    try:
        return int.from_bytes(fcntl.ioctl(sock.fileno(), _SIOCOUTQNSD, bytes(4)), sys.byteorder)
    except OSError, ValueError:
        return 0


def waits_for_device(sock: LinkSocket) -> bool:
    """Whether TCP holds bytes back while earlier packets still wait for this machine's network device."""
    if not unsent_bytes(sock):
        return False
    try:
        with socket.socket(fileno=os.dup(sock.fileno())) as same:
            (queued_bytes,) = _DEVICE_QUEUE.unpack(
                same.getsockopt(socket.SOL_SOCKET, _SO_MEMINFO, _DEVICE_QUEUE.size)
            )
    except OSError, struct.error:
        return False
    return bool(queued_bytes)


def reason_of(error: OSError) -> str:
    """The system's reason, such as `Connection refused`. trio wraps it in a less precise error."""
    cause = error.__cause__
    while isinstance(cause, BaseExceptionGroup):
        cause = cause.exceptions[0]
    if isinstance(cause, OSError) and cause.errno and not isinstance(cause, ssl.SSLError):
        return os.strerror(cause.errno)
    return plain_reason(error)


class Listener:
    """A listening socket; `address` is what a peer on this machine can dial."""

    def __init__(self, sock: socket.socket, address: UnixAddress | TcpAddress) -> None:
        self._sock = sock
        self.address = address
        self._identity: tuple[int, int] | None = None
        if isinstance(address, UnixAddress):
            status = address.path.stat()
            self._identity = (status.st_dev, status.st_ino)

    def fileno(self) -> int:
        """The descriptor, to give it to a child process."""
        return self._sock.fileno()

    async def accept(self) -> socket.socket:
        """The next connection. Raises OSError (EMFILE and its like)."""
        await trio.lowlevel.checkpoint()  # many new connections must not starve the existing ones
        while True:
            try:
                sock, _ = self._sock.accept()
            except BlockingIOError:
                await trio.lowlevel.wait_readable(self._sock)
            except ConnectionAbortedError:
                continue
            else:
                _tune(sock)
                return sock

    def close(self) -> None:
        """Stop listening and remove the socket file, if it is still this listener's."""
        trio.lowlevel.notify_closing(self._sock)
        self._sock.close()
        if isinstance(self.address, UnixAddress):
            with contextlib.suppress(OSError):
                status = self.address.path.stat()
                if (status.st_dev, status.st_ino) == self._identity:
                    self.address.path.unlink()


async def listen(text: str, *, shared: bool = False) -> Listener:
    """Listen on an address. Raises AddressError, and ConfigError if it can never be used.

    `shared`: other such sockets of this user may have the same TCP port, and each gets a part of the clients.
    """
    address = parse_address(text)
    try:
        return (
            _listen_unix(address) if isinstance(address, UnixAddress) else await _listen_tcp(address, shared)
        )
    except PermissionError as error:
        raise ConfigError(f"cannot listen on {text}: {plain_reason(error)}") from error
    except OSError as error:
        failure = AddressError(f"cannot listen on {text}: {plain_reason(error)}")
        failure.is_taken = error.errno == errno.EADDRINUSE
        raise failure from error


def _listen_unix(address: UnixAddress) -> Listener:
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        with _short_path(address.path) as short:
            _remove_stale(address.path, short)
            sock.bind(short)
            sock.listen(_BACKLOG)
            os.chmod(short, 0o666)
        return Listener(sock, address)
    except BaseException:
        sock.close()
        raise


def _remove_stale(path: Path, short: str) -> None:
    """Remove a socket file that nobody listens on; anything else there is an error."""
    try:
        mode = path.lstat().st_mode
    except FileNotFoundError:
        return
    if not stat.S_ISSOCK(mode):
        raise ConfigError(f"cannot listen on {path}: something else than a socket is there")
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.setblocking(False)
        code = probe.connect_ex(short)
    if code != errno.ECONNREFUSED:
        why = f" ({os.strerror(code)})" if code else ""
        raise OSError(errno.EADDRINUSE, f"another process does{why}")
    path.unlink()


async def _listen_tcp(address: TcpAddress, shared: bool) -> Listener:
    found = await trio.socket.getaddrinfo(
        address.host, address.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
    )
    family, kind, proto, _, where = found[0]
    sock = socket.socket(family, kind, proto)
    try:
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, shared)
        sock.bind(where)
        sock.listen(_BACKLOG)
        return Listener(sock, TcpAddress(address.host, sock.getsockname()[1]))
    except BaseException:
        sock.close()
        raise


def address_of(sock: socket.socket) -> str:
    """The address of the other end, for people; empty for a unix socket, or if the peer left."""
    if sock.family == socket.AF_UNIX:
        return ""
    try:
        return str(TcpAddress(*sock.getpeername()[:2]))
    except OSError:
        return ""


def principal_of(sock: socket.socket) -> Principal:
    """Who is at the other end. May need some milliseconds. Raises OSError when the kernel cannot say."""
    if sock.family == socket.AF_UNIX:
        pid, found = local_users.at_unix_socket(sock)
        return Principal(f"pid {pid} uid {found.uid}", pid=pid, user=local_users.if_ordinary(found))
    try:
        (host, port), our_port = sock.getpeername()[:2], sock.getsockname()[1]
    except OSError:
        return Principal("a peer that left", link=Link.TLS)
    address = str(TcpAddress(host, port))
    if isinstance(sock, ssl.SSLSocket):
        return Principal(address, _identity(sock), link=Link.TLS, issued_s=_issued_s(sock))
    user = local_users.if_ordinary(local_users.at_tcp_port(host, port, our_port))
    return Principal(address, user=user, link=Link.PLAIN)


def _identity(sock: ssl.SSLSocket) -> str:
    """The first URI in the certificate of the other side; empty if it showed none."""
    names: Iterable[tuple[str, str]] = (sock.getpeercert() or {}).get("subjectAltName", ())  # type: ignore[assignment]
    return next((value for kind, value in names if kind == "URI"), "")


def _issued_s(sock: ssl.SSLSocket) -> float:
    """When the certificate of the other side was made: seconds since 1970 UTC. 0 if it showed none."""
    since = (sock.getpeercert() or {}).get("notBefore")
    return issued_s(ssl.cert_time_to_seconds(str(since))) if since else 0.0
