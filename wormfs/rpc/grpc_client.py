"""Calls over gRPC, synchronous, for command line tools and tests."""

import threading
import time
from collections.abc import Callable, Generator, Iterable, Iterator
from types import TracebackType
from typing import Any, NoReturn

import grpc

from wormfs.core.errors import DeadlineError, InvalidError, RefusedError, UnavailableError
from wormfs.rpc.errors_wire import from_status
from wormfs.rpc.frames import MESSAGE_MAX_BYTES
from wormfs.rpc.grpc_tls import CHANNEL_OPTIONS, channel_credentials, explain, speaks_tls
from wormfs.rpc.local_identity import is_of_other_cluster, must_show
from wormfs.rpc.methods import Method, Reply, Request
from wormfs.security.credentials import TlsCredentials, own, why_not_plain
from wormfs.system.waits import Latch

_OPTIONS = (
    ("grpc.max_receive_message_length", MESSAGE_MAX_BYTES),
    ("grpc.max_send_message_length", MESSAGE_MAX_BYTES),
    ("grpc.enable_http_proxy", 0),
)

_BROKEN = "the connection broke before the end: run the command again"


class GrpcClient:
    """A channel to one node ("host:port"); connects on the first call.

    Every call raises the WormError the node answered, DeadlineError after `timeout_s`, or
    UnavailableError when the node cannot be reached. Usable from several threads.
    """

    def __init__(self, address: str, credentials: TlsCredentials | None = None, *, api_key: str = "") -> None:
        """`address`: "host:port", or "unix:/path" of a node on this machine, which needs no identity.

        `credentials`: by default the identity of this process. Without one, the channel is plain. Raises
        RefusedError if it must not be.
        `api_key`: every call shows it, and may do no more than it allows. Raises InvalidError for a key on a
        plain channel over the network, where others could read it.
        """
        self.address = address
        credentials = credentials or own()
        is_local = address.startswith("unix")
        if is_local and credentials is not None and not _shows(address, credentials):
            credentials = None
        self._secured = credentials is not None
        if credentials is None and not is_local and why_not_plain():
            raise RefusedError(f"{address}: {why_not_plain()}")
        self._metadata = (("authorization", f"Bearer {api_key}"),) if api_key else ()
        if credentials is None or (
            not is_local and credentials.plain_allowed and not speaks_tls(address, credentials)
        ):
            if api_key and not is_local:
                raise InvalidError(f"{address}: an API key is sent over TLS or a unix socket only")
            self._channel = grpc.insecure_channel(address, options=_OPTIONS)
        else:
            secured = channel_credentials(credentials)
            self._channel = grpc.secure_channel(address, secured, options=_OPTIONS + CHANNEL_OPTIONS)

    def __enter__(self) -> GrpcClient:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """End the calls under way and the connection."""
        self._channel.close()

    def call(self, method: Method[Request, Reply], request: Request, *, timeout_s: float) -> Reply:
        """One request, one reply."""
        stub = self._channel.unary_unary(f"/{method.name}", _serialize, method.reply.FromString)
        try:
            reply: Reply = stub(request, timeout=timeout_s, metadata=self._metadata)
        except grpc.RpcError as error:
            self._raise(error)
        return reply

    def replies(
        self, method: Method[Request, Reply], request: Request, *, timeout_s: float
    ) -> Generator[Reply]:
        """The replies of a server-streaming method, as they come; closing the iterator cancels the call.

        `timeout_s` limits the node's time for each reply. The caller's time between two replies does not
        count.
        """
        stub = self._channel.unary_stream(f"/{method.name}", _serialize, method.reply.FromString)
        turn = _NodesTurn()
        turn.begin()
        call: Any = stub(request, metadata=self._metadata)
        ended = Latch()
        watch = threading.Thread(target=turn.watch, args=(timeout_s, call.cancel, ended), daemon=True)
        watch.start()
        has_replied = False
        try:
            for reply in call:
                turn.end()
                has_replied = True
                yield reply
                turn.begin()
        except grpc.RpcError as error:
            if turn.passed_s() >= timeout_s:
                raise DeadlineError(f"{self.address}: no reply for {timeout_s:g} s") from None
            self._raise(error, has_replied=has_replied)
        finally:
            ended.set()
            call.cancel()

    def upload(
        self, method: Method[Request, Reply], requests: Iterable[Request], *, timeout_s: float
    ) -> Reply:
        """Send the requests of a client-streaming method, in order. Returns the reply to all of them.

        `timeout_s` limits the node's time for each request, and for its reply. The time until `requests` has
        the next one does not count.
        """
        stub = self._channel.stream_unary(f"/{method.name}", _serialize, method.reply.FromString)
        failed: list[Exception] = []
        turn = _NodesTurn()

        def guarded() -> Iterator[Request]:
            try:
                for request in requests:
                    turn.begin()
                    yield request
                    turn.end()
            except Exception as error:  # gRPC would only log it
                failed.append(error)
                raise
            turn.begin()

        call: Any = stub.future(guarded(), metadata=self._metadata)
        try:
            while True:
                try:
                    reply: Reply = call.result(timeout=timeout_s - turn.passed_s())
                except grpc.FutureTimeoutError:
                    if turn.passed_s() >= timeout_s:
                        raise DeadlineError(f"{self.address}: took nothing for {timeout_s:g} s") from None
                else:
                    return reply
        except grpc.RpcError as error:
            if failed:
                raise failed[0] from error
            self._raise(error)
        finally:
            call.cancel()

    def _raise(self, error: Any, *, has_replied: bool = False) -> NoReturn:
        trailing = {key: str(value) for key, value in error.trailing_metadata() or ()}
        found = from_status(error.code().name, error.details() or "", trailing)
        if isinstance(found, UnavailableError) and not trailing:
            why = _BROKEN if has_replied else explain(found.message, secured=self._secured)
            found = type(found)(f"{self.address}: {why}")
        raise found from None


def _shows(address: str, credentials: TlsCredentials) -> bool:
    """Whether a channel over a unix socket shows this identity."""
    path = address.removeprefix("unix:")
    return must_show(credentials, address) and not is_of_other_cluster(path, credentials)


class _NodesTurn:
    """Measures how long a streaming call waits for the node. One thread sets it, another one reads it."""

    def __init__(self) -> None:
        self._began_s: float | None = None

    def begin(self) -> None:
        """The call begins to wait for the node."""
        self._began_s = time.monotonic()

    def end(self) -> None:
        """The node did what the call waited for."""
        self._began_s = None

    def passed_s(self) -> float:
        """How long the current wait lasts; 0 while the node waits for its client."""
        began_s = self._began_s
        return 0.0 if began_s is None else time.monotonic() - began_s

    def watch(self, limit_s: float, passed: Callable[[], object], ended: Latch) -> None:
        """Call `passed` when a turn lasts `limit_s`, unless `ended` is set before."""
        while not ended.wait(limit_s - self.passed_s()):
            if self.passed_s() >= limit_s:
                passed()
                return


def _serialize(message: Any) -> bytes:
    raw: bytes = message.SerializeToString()
    return raw


def call(address: str, method: Method[Request, Reply], request: Request, timeout_s: float) -> Reply:
    """One call on a channel of its own, as GrpcClient.call."""
    with GrpcClient(address) as client:
        return client.call(method, request, timeout_s=timeout_s)
