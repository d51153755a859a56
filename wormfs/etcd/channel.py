"""One channel to one etcd member, for trio tasks; and what a failed call means.

grpcio's own thread ends a call and wakes the task with TrioToken.run_sync_soon: a call holds no
thread while it waits. Only a watch does, one while its stream is open. Measured on two cores with one
local member: a small transaction takes 0.6 ms (median), 0.1 ms more than without the bridge.
"""

import contextlib
from dataclasses import dataclass
from typing import Any, TypeVar

import grpc
import trio
from google.protobuf.message import DecodeError, Message

from wormfs.core.errors import (
    ConfigError,
    DeadlineError,
    InvalidError,
    NotPermittedError,
    StaleError,
    TooLargeError,
    UnavailableError,
    WormError,
)
from wormfs.etcd.direct import DirectCallError, DirectLink, header_block
from wormfs.etcd.tls import Pem, TlsFiles
from wormfs.etcd.types import EtcdFullError
from wormfs.rpc.errors_wire import from_status
from wormfs.rpc.v1 import etcd_pb2

Reply = TypeVar("Reply", bound=Message)

MESSAGE_MAX_BYTES = 16 << 20
_CONNECT_MAX_S = 1.0
_RECONNECT_MIN_S = 0.1
_RECONNECT_MAX_S = 1.0
# etcd (--grpc-keepalive-min-time, 5 s) hangs up on those who ping more often. Calls have deadlines and a
# watch asks for a sign of life itself; these pings find the connection of a machine that is gone.
_KEEPALIVE_S = 6.0
_KEEPALIVE_TIMEOUT_S = 2.0
_DETAILS_MAX = 300
_DIRECT_PAUSE_S = 2.0


@dataclass(frozen=True, slots=True)
class EtcdMethod[Reply: Message]:
    """A call of etcd's API. `repeatable`: doing it twice does no harm.

    `needs_leader`: a member that knows no leader refuses the call at once, and ends its streams.
    `is_polled`: it is called often, and its reply is mostly short. `fills_packet`: see DirectLink.call.
    """

    path: str
    reply: type[Reply]
    repeatable: bool = True
    needs_leader: bool = True
    fills_packet: bool = False
    is_polled: bool = False


STATUS = EtcdMethod(
    "/etcdserverpb.Maintenance/Status", etcd_pb2.EtcdStatusReply, needs_leader=False, is_polled=True
)
WATCH = EtcdMethod("/etcdserverpb.Watch/Watch", etcd_pb2.EtcdWatchReply)

_NEVER_SENT = ("failed to connect to all addresses", "DNS resolution failed")
"""How gRPC's details begin when the call was never sent, because there was no connection."""
_REFUSED = (
    "etcdserver: no leader",
    "etcdserver: rpc not supported for learner",
    "etcdserver: too many requests",
    "etcdserver: unhealthy cluster",  # members connected for less than 5 s are not changed
)
"""How a member refuses a call that another member, or the same one later, may accept."""
_TOKEN = (
    "etcdserver: invalid auth token",
    "etcdserver: user name is empty",  # authentication was enabled since
    "etcdserver: revision of auth store is old",
)
_NOT_PERMITTED = (*_TOKEN, "etcdserver: authentication failed", "etcdserver: permission denied")
_PASSING = {"UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED", "ABORTED", "INTERNAL", "UNKNOWN"}


class CallFailedError(Exception):
    """A call ended without a reply: gRPC's status, and what follows from it."""

    def __init__(self, endpoint: str, code: str, details: str) -> None:
        details = " ".join(details.split())[:_DETAILS_MAX]
        shown = details.rpartition("Failed to connect to remote host: ")[2]  # or the whole text
        super().__init__(f"etcd at {endpoint}: {shown or code}")
        self.code = code
        self.details = details

    @property
    def never_sent(self) -> bool:
        """True if there was no connection to send the call on."""
        return self.details.startswith(_NEVER_SENT)

    @property
    def not_done(self) -> bool:
        """True if etcd certainly did nothing: the call was never sent, or refused."""
        if self.never_sent or self.details.startswith(_REFUSED):
            return True
        answer_too_large = "Received message larger" in self.details  # etcd has done the request
        return self.code not in _PASSING and not answer_too_large

    @property
    def passing(self) -> bool:
        """The same call may succeed at another endpoint, or later."""
        return self.code in _PASSING or self.details.startswith(_REFUSED)

    @property
    def wants_token(self) -> bool:
        """True if etcd did nothing for lack of a valid token."""
        return self.details.startswith(_TOKEN)

    @property
    def is_denied(self) -> bool:
        """True if the user's roles do not allow the call."""
        return self.details.startswith("etcdserver: permission denied")

    def as_error(self) -> WormError:
        """The error that the client's caller gets."""
        message = str(self)
        if self.code == "DEADLINE_EXCEEDED":
            return DeadlineError(message)
        if self.passing:
            return UnavailableError(message)
        if self.details.startswith(_NOT_PERMITTED) or self.code == "UNAUTHENTICATED":
            return NotPermittedError(f"{message}; check the user and its password and roles")
        if "database space exceeded" in self.details:
            return EtcdFullError(f"{message}; running nodes reclaim space, else raise etcd's quota")
        if "request is too large" in self.details or "larger than max" in self.details:
            return TooLargeError(message)
        if "has been compacted" in self.details:
            return StaleError(message)
        if "is a future revision" in self.details:
            return InvalidError(message)
        return from_status(self.code, message, {})


class EtcdEndpoint:
    """A member as a client reaches it. Connects on the first call, and again whenever it must.

    When no connection comes about, the TLS files are read again: they may have been renewed. Where members
    may still talk without TLS, both ways are tried in turns.
    """

    def __init__(
        self, address: str, tls: TlsFiles | None, timeout_s: float, *, is_shared: bool = True
    ) -> None:
        self.address = address
        self.failed_at_s = float("-inf")  # trio's clock; when it last failed to answer
        self.tls = tls
        self._pem = tls.read() if tls else None
        self._channels: dict[Pem | None, grpc.Channel] = {}
        self._options = (
            ("grpc.max_receive_message_length", MESSAGE_MAX_BYTES),
            ("grpc.max_send_message_length", MESSAGE_MAX_BYTES),
            ("grpc.use_local_subchannel_pool", int(not is_shared)),
            ("grpc.enable_http_proxy", 0),
            ("grpc.service_config_disable_resolution", 1),  # it could make gRPC send a transaction twice
            ("grpc.keepalive_time_ms", round(_KEEPALIVE_S * 1000)),
            ("grpc.keepalive_timeout_ms", round(_KEEPALIVE_TIMEOUT_S * 1000)),
            ("grpc.http2.max_pings_without_data", 0),
            ("grpc.dns_min_time_between_resolutions_ms", round(_RECONNECT_MAX_S * 1000)),
            ("grpc.initial_reconnect_backoff_ms", round(_RECONNECT_MIN_S * 1000)),
            ("grpc.max_reconnect_backoff_ms", round(_RECONNECT_MAX_S * 1000)),
            # despite its name, how long one attempt to connect may take
            ("grpc.min_reconnect_backoff_ms", round(min(_CONNECT_MAX_S, timeout_s / 2) * 1000)),
        )
        self._stubs: dict[str, Any] = {}
        self._channel = self._open()
        self._direct: dict[DirectLink, bool] = {}  # and whether a call uses it
        self._direct_from_s = float("-inf")
        self._answered_in: dict[str, trio.lowlevel.TrioToken] = {}  # the event loop, by a poll's path

    def _open(self) -> grpc.Channel:
        """The channel for the present TLS files. Older ones stay: calls may still run there."""
        self._stubs.clear()
        channel = self._channels.get(self._pem)
        if channel is None:
            if self._pem is None or self.tls is None:
                channel = grpc.insecure_channel(self.address, self._options)
            else:
                name = self.tls.server_name
                options = (*self._options, *([("grpc.ssl_target_name_override", name)] if name else []))
                credentials = grpc.ssl_channel_credentials(*self._pem)
                channel = grpc.secure_channel(self.address, credentials, options)
            self._channels[self._pem] = channel
        return channel

    def _find_other_way(self) -> bool:
        """No connection came about: returns True when there is another way to try."""
        if self.tls is None:
            return False
        try:
            now = self.tls.read()
        except ConfigError:  # the files are being replaced
            return False
        if now != self._pem:
            self._pem = now
        elif self.tls.plain_too:
            self._pem = None
        else:
            return False
        self._channel = self._open()
        return True

    def failed(self) -> None:
        """Note that this endpoint just failed to answer."""
        self.failed_at_s = trio.current_time()

    async def call(
        self, method: EtcdMethod[Reply], request: Any, *, timeout_s: float, token: str = ""
    ) -> Reply:
        """One request, one reply, at this endpoint only. Raises CallFailedError.

        After a cancellation, etcd may have done the request or not.
        """
        if not method.is_polled:
            return await self._call_by_grpcio(method, request, timeout_s, token)
        # Only while polls succeed: grpcio knows sooner that a member is gone, and why it refuses.
        loop, until_s, reply = trio.lowlevel.current_trio_token(), trio.current_time() + timeout_s, None
        if self._answered_in.pop(method.path, None) is loop:
            reply = await self.call_directly(method, request, timeout_s=timeout_s, token=token)
        if reply is None:
            reply = await self._call_by_grpcio(method, request, until_s - trio.current_time(), token)
        self._answered_in[method.path] = loop
        return reply

    async def _call_by_grpcio(
        self, method: EtcdMethod[Reply], request: Any, timeout_s: float, token: str
    ) -> Reply:
        try:
            return await self._call_once(method, request, timeout_s, token)
        except CallFailedError as failure:
            if not failure.never_sent or not self._find_other_way():
                raise
        return await self._call_once(method, request, timeout_s, token)

    async def _call_once(
        self, method: EtcdMethod[Reply], request: Any, timeout_s: float, token: str
    ) -> Reply:
        stub = self._stubs.get(method.path)
        if stub is None:
            # also for LeaseKeepAlive, which streams both ways: one request, one reply, and both ends close
            stub = self._channel.unary_unary(method.path, _serialize, method.reply.FromString)
            self._stubs[method.path] = stub
        done = trio.Event()
        run_soon = trio.lowlevel.current_trio_token().run_sync_soon

        def wake(_: object) -> None:
            with contextlib.suppress(trio.RunFinishedError):
                run_soon(done.set)

        try:
            call = stub.future(request, timeout=timeout_s, metadata=_metadata(method, token))
        except ValueError as error:  # gRPC's word for a closed channel
            raise UnavailableError(f"etcd at {self.address}: the client is closed") from error
        call.add_done_callback(wake)
        try:
            await done.wait()
        except trio.Cancelled:
            call.cancel()
            raise
        if call.code() is not grpc.StatusCode.OK:
            raise CallFailedError(self.address, call.code().name, call.details() or "")
        reply: Reply = call.result()
        return reply

    async def call_directly(
        self, method: EtcdMethod[Reply], request: Any, *, timeout_s: float, token: str
    ) -> Reply | None:
        """As `call`, for less processor time (direct.py). Each call under way has its own connection.

        None: use `call`, although etcd may have done the request. Raises CallFailedError after `timeout_s`.
        """
        began_s = trio.current_time()
        if began_s < self._direct_from_s:
            return None
        raw, reply, until_s = _serialize(request), None, began_s + timeout_s
        link = next((each for each, is_used in self._direct.items() if not is_used), None)
        try:
            if link is None:
                with trio.fail_at(until_s):
                    link = await DirectLink.connect(self.address, self.tls)
            self._direct[link] = True
            if not link.takes(len(raw)):
                reply = b""
                return None
            headers = header_block(
                self.address, method.path, token, secure=bool(self.tls), needs_leader=method.needs_leader
            )
            reply = await link.call(headers, raw, until_s=until_s, fills_packet=method.fills_packet)
            return method.reply.FromString(reply)
        except DirectCallError, DecodeError:
            return None
        except trio.TooSlowError:
            raise CallFailedError(self.address, "DEADLINE_EXCEEDED", "Deadline Exceeded") from None
        finally:
            if link is not None:
                self._direct[link] = False
            if reply is None:
                self._direct_from_s = max(self._direct_from_s, trio.current_time() + _DIRECT_PAUSE_S)
            if began_s < self._direct_from_s:
                self._close_direct([each for each, is_used in self._direct.items() if not is_used])

    def _close_direct(self, links: list[DirectLink]) -> None:
        for link in links:
            del self._direct[link]
            link.close()

    def watch(self, request: etcd_pb2.EtcdWatchRequest, token: str) -> WatchStream:
        """Open a stream of replies to one watch. Raises only UnavailableError, when the client is closed."""
        # The stream of requests ends after this one; etcd goes on with the watch.
        stub = self._channel.unary_stream(WATCH.path, _serialize, WATCH.reply.FromString)
        try:
            call = stub(request, metadata=_metadata(WATCH, token))
        except ValueError as error:
            raise UnavailableError(f"etcd at {self.address}: the client is closed") from error
        return WatchStream(self, call)

    def close(self) -> None:
        """End running calls and the connections."""
        self._close_direct([*self._direct])
        self._direct_from_s = float("inf")
        for channel in self._channels.values():
            channel.close()


class WatchStream:
    """The replies to one watch, from one endpoint."""

    def __init__(self, endpoint: EtcdEndpoint, call: Any) -> None:
        self.endpoint = endpoint
        self._call = call
        self._limiter = trio.CapacityLimiter(1)  # the default one's threads are for disks

    async def receive(self) -> etcd_pb2.EtcdWatchReply:
        """The next reply. Raises CallFailedError when the stream has ended; a cancellation closes it."""
        try:
            return await trio.to_thread.run_sync(self._take, abandon_on_cancel=True, limiter=self._limiter)
        except trio.Cancelled:
            self.close()  # the abandoned thread ends, and may have taken a reply along
            raise

    def _take(self) -> etcd_pb2.EtcdWatchReply:
        try:
            reply: etcd_pb2.EtcdWatchReply = next(self._call)
        except StopIteration:
            raise CallFailedError(self.endpoint.address, "UNAVAILABLE", "the watch was ended") from None
        except grpc.RpcError:
            code, details = self._call.code().name, self._call.details() or ""
            raise CallFailedError(self.endpoint.address, code, details) from None
        return reply

    def close(self) -> None:
        """End the stream; a running `receive` fails."""
        self._call.cancel()


def _metadata(method: EtcdMethod[Any], token: str) -> tuple[tuple[str, str], ...]:
    leader = (("hasleader", "true"),) if method.needs_leader else ()
    return (*leader, ("token", token)) if token else leader


def _serialize(message: Any) -> bytes:
    raw: bytes = message.SerializeToString()
    return raw
