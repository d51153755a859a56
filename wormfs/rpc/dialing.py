"""Opens a client's connection, of the kind that suits how far the server is trusted."""

import contextlib
import os
import socket
import ssl
import weakref
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any, cast

import trio
from google.protobuf.message import Message

from wormfs.core.errors import ProtocolError, UnavailableError, WormError
from wormfs.rpc import hosted_rules, local_identity, unauthenticated
from wormfs.rpc.frames import (
    KIND_PUSH,
)
from wormfs.rpc.link import Frame, LinkSocket
from wormfs.rpc.methods import Method, Reply, Request
from wormfs.rpc.relayed import RelayedAddress, dial_relayed, parse_relayed
from wormfs.rpc.sockets import (
    TcpAddress,
    UnixAddress,
    dial,
    parse_address,
    reason_of,
)
from wormfs.rpc.stream_client import CallReply, StreamConnection
from wormfs.security.credentials import own


class _UncheckedConnection(StreamConnection):
    """A connection to a server whose certificate was not checked. Anybody may answer there."""

    _message_max_bytes = unauthenticated.MESSAGE_MAX_BYTES


class _HostedConnection(StreamConnection):
    """A connection to a hosted node, which may be hostile: it keeps hosted_rules.py.

    The node gets one frame for each request. A flood of frames would keep the event loop busy.
    """

    _message_max_bytes = hosted_rules.MESSAGE_MAX_BYTES
    _frame_count = 0

    async def call(
        self, method: Method[Request, Reply], request: Request, **arguments: Any
    ) -> CallReply[Reply]:
        hosted_rules.check_method(method, self.address)
        try:
            reply = await super().call(method, request, **arguments)
        except WormError as error:
            raise hosted_rules.believed_error(error) from None
        hosted_rules.trim_reply(request, reply.message)
        return reply

    def start(self, *_: Any, **__: Any) -> None:
        """Only `call` keeps the rules."""

    def _handle(self, frame: Frame) -> None:
        self._count(frame)
        super()._handle(frame)

    async def _receive_with_data(self, frame: Frame) -> None:
        self._count(frame)
        await super()._receive_with_data(frame)

    def _count(self, frame: Frame) -> None:
        self._frame_count += 1
        if frame.header.kind == KIND_PUSH or self._frame_count >= self._next_id:
            raise ProtocolError("a hosted node sent a frame that nobody asked for")


def _kind(
    address: UnixAddress | TcpAddress | RelayedAddress, tls: ssl.SSLContext | None
) -> type[StreamConnection]:
    if not isinstance(address, UnixAddress) and address.name:
        return _HostedConnection
    return _UncheckedConnection if tls is not None and tls.verify_mode == ssl.CERT_NONE else StreamConnection


def _absent(address: UnixAddress | TcpAddress | RelayedAddress) -> bool:
    return isinstance(address, UnixAddress) and not os.path.exists(address.path)


_BUSY_TRIES = 5
_plain: weakref.WeakKeyDictionary[StreamConnection, int] = weakref.WeakKeyDictionary()
"""Connections of this process that show no identity; how often each was too busy to be closed."""


def renew_plain_connections() -> None:
    """Close them, now that this process has an identity: their owners connect anew, and with TLS if they can.

    Those with calls under way are left for the next time, but not for ever.
    """
    credentials = own()
    for connection, tries in list(_plain.items()):
        shows = credentials is not None and local_identity.must_show(credentials, connection.address)
        if connection.is_local and not shows:
            continue
        if connection.busy and tries < _BUSY_TRIES:
            _plain[connection] = tries + 1
        else:
            connection.close()


async def _dial(
    address: UnixAddress | TcpAddress | RelayedAddress, tls: ssl.SSLContext | None, *, as_root: bool
) -> LinkSocket:
    if isinstance(address, RelayedAddress):
        return await dial_relayed(address, tls)
    sock = await dial(address, tls, as_root=as_root)
    credentials = own() if tls is None and isinstance(address, UnixAddress) else None
    if credentials is not None and local_identity.must_show(credentials, str(address)):
        return await local_identity.show(cast("socket.socket", sock), credentials)
    return sock


async def connect(
    nursery: trio.Nursery,
    addresses: Sequence[str],
    *,
    timeout_s: float,
    on_push: Callable[[Message], None] | None = None,
    tls: ssl.SSLContext | None = None,
    as_root: bool = False,
    for_chunks: bool = False,
) -> StreamConnection:
    """Connect to the first of `addresses` that answers; the connection's tasks run in `nursery`.

    `timeout_s` is for all of them together, shared so that a dead one leaves time for the next.
    `tls`: what to show and whom to trust over TCP; by default the identity of this process. `as_root`: see
    sockets.dial. `for_chunks`: the data threads move its bytes, which delays short calls a little.
    Raises UnavailableError, which names each address and why; ConfigError for a malformed one.
    """
    deadline = trio.current_time() + timeout_s
    reasons = []
    for left, text in zip(range(len(addresses), 0, -1), addresses, strict=True):
        address = parse_relayed(text) or parse_address(text)
        if _absent(address):
            reasons.append(f"{text}: no such socket, or no way to it")
            continue
        share_s = max(deadline - trio.current_time(), 0) / left
        try:
            with trio.fail_after(share_s):
                sock = await _dial(address, tls, as_root=as_root)
        except trio.TooSlowError:
            reasons.append(f"{text}: no connection within {share_s:.1f} s")
        except OSError as error:
            reasons.append(f"{text}: {reason_of(error)}")
        else:
            connection = _kind(address, tls)(sock, text, on_push, for_chunks=for_chunks)
            if isinstance(sock, socket.socket) and (isinstance(address, TcpAddress) or own() is None):
                _plain[connection] = 0
            try:
                await nursery.start(connection.run)
            except RuntimeError:  # the nursery has ended meanwhile, as when a node's role changes
                connection.discard()
                raise UnavailableError(f"{text}: the connection is no longer needed") from None
            return connection
    raise UnavailableError(f"no connection: {'; '.join(reasons) or 'no address given'}")


@contextlib.asynccontextmanager
async def open_connection(
    addresses: Sequence[str],
    *,
    timeout_s: float,
    on_push: Callable[[Message], None] | None = None,
    tls: ssl.SSLContext | None = None,
    as_root: bool = False,
) -> AsyncIterator[StreamConnection]:
    """As `connect`, closed at the end of the block. Errors of the block are raised as they are."""
    failure: Exception | None = None
    async with trio.open_nursery() as nursery:
        try:
            connection = await connect(
                nursery, addresses, timeout_s=timeout_s, on_push=on_push, tls=tls, as_root=as_root
            )
            try:
                yield connection
            finally:
                connection.close()
        except Exception as error:
            failure = error
    if failure is not None:
        raise failure
