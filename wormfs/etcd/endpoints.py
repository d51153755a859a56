"""Chooses the etcd member for a call, and gets the token that the call carries."""

from collections.abc import Callable
from functools import partial
from math import inf
from typing import Any, TypeVar

import trio
from google.protobuf.message import Message

from wormfs.core.errors import DeadlineError, UnavailableError, UncertainError, WormError
from wormfs.etcd import queries
from wormfs.etcd.channel import STATUS, CallFailedError, EtcdEndpoint, EtcdMethod
from wormfs.etcd.types import EtcdOptions
from wormfs.rpc.v1 import etcd_pb2

Reply = TypeVar("Reply", bound=Message)

_AUTHENTICATE = EtcdMethod("/etcdserverpb.Auth/Authenticate", etcd_pb2.EtcdAuthenticateReply)
_NO_AUTHENTICATION = "etcdserver: authentication is not enabled"

_PAUSE_S = 0.05  # when no endpoint took the call: an election, a member's restart
_PAUSE_MAX_S = 0.5
_PAUSE_SHARE = 0.05
"""The pause grows with the outage: each try starts a thread, and a server may be cut off for days."""
_TRY_MIN_S = 0.005  # a shorter try would only hide why the others failed
_TRIES_MAX = 3  # endpoints that a repeatable call asks within its time when all hang
_OWN_AGAIN_S = 10.0  # after a failure, the member on this server is asked first again
_SLOW_S = 0.2
_RENEWALS_MAX = 2  # of the token, in one call


class EtcdEndpoints:
    """The endpoints of one cluster, the token of our user, and how a call finds one that takes it."""

    def __init__(self, options: EtcdOptions) -> None:
        if options.tls is not None:
            options.tls.context()  # gRPC would say nothing but "cannot connect"
        self.all = tuple(_endpoint(address, options) for address in options.endpoints)
        self._retired: tuple[EtcdEndpoint, ...] = ()
        self._options = options
        self._token: str | None = None if options.user else ""  # None: not requested yet
        self._renewing = trio.Lock()
        self._last_failure: CallFailedError | None = None
        self._leader: tuple[EtcdEndpoint, float] | None = None  # and when it said so
        self._term = 0
        self._failing_since_s = inf  # no endpoint has taken a call since then
        self.closed = False
        self.avoided: frozenset[str] = frozenset()
        self.on_slow_call: Callable[[float], None] = lambda _: None

    def use(self, options: EtcdOptions) -> None:
        """Take other endpoints. Calls that are under way go on: connections are closed one change later."""
        before, self._options = {each.address: each for each in self.all}, options
        self.all = tuple(
            before.pop(each) if each in before else _endpoint(each, options) for each in options.endpoints
        )
        for endpoint in self._retired:
            endpoint.close()
        self._retired = tuple(before.values())
        if self._leader is not None and self._leader[0] not in self.all:
            self._leader = None

    def close(self) -> None:
        """End calls, streams and connections."""
        self.closed = True
        for endpoint in (*self.all, *self._retired):
            endpoint.close()

    def best(self) -> EtcdEndpoint:
        """The endpoint to ask next."""
        return self._in_order()[0]

    def _in_order(self) -> list[EtcdEndpoint]:
        """This server's member comes first: a watch at another one would hang if that server died."""
        forgiven_s = trio.current_time() - _OWN_AGAIN_S

        def rank(endpoint: EtcdEndpoint) -> tuple[bool, bool, float]:
            is_first = endpoint.address == self._options.own and endpoint.failed_at_s < forgiven_s
            return endpoint.address in self.avoided, not is_first, endpoint.failed_at_s

        return sorted(self.all, key=rank)

    def note_leader(self, endpoint: EtcdEndpoint, term: int = 0) -> None:
        """A member says that it leads. Others would only pass writes on to it."""
        if term >= self._term:  # a leader whose disk hangs does not notice its successor
            self._leader, self._term = (endpoint, trio.current_time()), term

    async def call_directly(self, method: EtcdMethod[Reply], request: Any, timeout_s: float) -> Reply | None:
        """One try at the leader, as EtcdEndpoint.call_directly. Raises UncertainError."""
        endpoint, said_s = self._leader or (None, -inf)
        if endpoint is None or endpoint.failed_at_s >= said_s or endpoint.address in self.avoided:
            endpoint = self.best()
        began_s = trio.current_time()
        try:
            return await endpoint.call_directly(method, request, timeout_s=timeout_s, token=self._token or "")
        except CallFailedError as failure:
            endpoint.failed()
            raise UncertainError(f"{failure}; whether the request was done is unknown") from None
        finally:
            self._note_time(began_s)

    def _note_time(self, began_s: float) -> None:
        if (took_s := trio.current_time() - began_s) > _SLOW_S:
            self.on_slow_call(took_s)

    async def call(self, method: EtcdMethod[Reply], request: Any, timeout_s: float | None) -> Reply:
        """One request, one reply, within `timeout_s` (None: the options'). Raises as EtcdClient says."""
        limit_s = self._options.timeout_s if timeout_s is None else timeout_s
        deadline_s = trio.current_time() + limit_s
        renewals_left = _RENEWALS_MAX
        while True:
            token = await self.token(deadline_s)
            try:
                return await self._at_any(method, request, deadline_s, limit_s, token)
            except CallFailedError as failure:
                renewals_left -= 1
                if not failure.wants_token or renewals_left < 0 or not self.reject_token(token):
                    raise failure.as_error() from None

    def at(self, address: str) -> EtcdEndpoint:
        """The endpoint with this address. Raises UnavailableError if it is none any more."""
        for endpoint in self.all:
            if endpoint.address == address:
                return endpoint
        raise UnavailableError(f"etcd at {address}: it is no member any more")

    async def call_at(self, address: str, method: EtcdMethod[Reply], request: Any, timeout_s: float) -> Reply:
        """As `call`, with one try at one endpoint."""
        endpoint = self.at(address)
        token = await self.token()
        try:
            return await endpoint.call(method, request, timeout_s=timeout_s, token=token)
        except CallFailedError as failure:
            if failure.wants_token:
                self.reject_token(token)
            raise failure.as_error() from None

    async def status(self, endpoint: EtcdEndpoint, timeout_s: float) -> etcd_pb2.EtcdStatusReply:
        """One member's status. Raises CallFailedError, and as `token`."""
        try:
            return await self._ask_status(endpoint, timeout_s)
        except CallFailedError as failure:  # etcd 3.5.28 to 3.5.30 have this call only for the role root
            if not failure.is_denied:
                raise
            if (found := await queries.status(endpoint.address, endpoint.tls, timeout_s=timeout_s)) is None:
                raise
            return found

    async def _ask_status(self, endpoint: EtcdEndpoint, timeout_s: float) -> etcd_pb2.EtcdStatusReply:
        """A new token is requested only if the member wants one, because that needs a quorum."""
        ask = partial(endpoint.call, STATUS, etcd_pb2.EtcdStatusRequest(), timeout_s=timeout_s)
        token, deadline_s = self._token or "", trio.current_time() + timeout_s
        try:
            return await ask(token=token)
        except CallFailedError as failure:
            if not failure.wants_token or not self.reject_token(token):
                raise
        return await ask(token=await self.token(deadline_s))

    async def token(self, deadline_s: float | None = None) -> str:
        """The token for a call; empty for none. Tasks that need one at the same time send one request for it.

        `deadline_s` is on trio's clock. Raises as EtcdClient says.
        """
        if self._token is not None:
            return self._token
        if deadline_s is None:
            deadline_s = trio.current_time() + self._options.timeout_s
        with trio.move_on_at(deadline_s):
            async with self._renewing:
                if self._token is None:
                    self._token = await self._authenticate(deadline_s)
                return self._token
        raise _no_answer(self._last_failure, self._options.timeout_s)

    def reject_token(self, token: str) -> bool:
        """Forget a token that etcd refused. Returns True if a new one can be requested."""
        if token == self._token and self._options.user:
            self._token = None
        return bool(self._options.user)

    async def _authenticate(self, deadline_s: float) -> str:
        options = self._options
        request = etcd_pb2.EtcdAuthenticateRequest(name=options.user, password=options.password)
        try:
            reply = await self._at_any(_AUTHENTICATE, request, deadline_s, options.timeout_s, "")
        except CallFailedError as failure:
            if failure.details.startswith(_NO_AUTHENTICATION):
                return ""
            raise failure.as_error() from None
        return reply.token

    async def _at_any(
        self, method: EtcdMethod[Reply], request: Any, deadline_s: float, limit_s: float, token: str
    ) -> Reply:
        """Ask one endpoint after the other until the deadline. Raises CallFailedError when etcd refused."""
        try_s = limit_s / min(len(self.all), _TRIES_MAX) if method.repeatable else limit_s
        failure: CallFailedError | None = None
        while True:
            for endpoint in self._in_order():
                left_s = deadline_s - trio.current_time()
                if left_s < _TRY_MIN_S:
                    raise _no_answer(failure, limit_s) from None
                try:
                    reply = await endpoint.call(method, request, timeout_s=min(left_s, try_s), token=token)
                except CallFailedError as error:
                    failure = self._last_failure = error
                else:
                    self._failing_since_s = inf
                    return reply
                finally:
                    self._note_time(deadline_s - left_s)
                if failure.passing:
                    endpoint.failed()
                if not method.repeatable and not failure.not_done:
                    raise UncertainError(f"{failure}; whether the request was done is unknown") from None
                if not failure.passing:
                    raise failure
            now_s = trio.current_time()
            self._failing_since_s = min(self._failing_since_s, now_s)
            pause_s = min(_PAUSE_S + _PAUSE_SHARE * (now_s - self._failing_since_s), _PAUSE_MAX_S)
            await trio.sleep_until(min(now_s + pause_s, deadline_s))


def _endpoint(address: str, options: EtcdOptions) -> EtcdEndpoint:
    return EtcdEndpoint(address, options.tls, options.timeout_s, is_shared=options.shares_connections)


def _no_answer(failure: CallFailedError | None, limit_s: float) -> WormError:
    if failure is None:
        return DeadlineError(f"etcd: no time was left of {limit_s:g} s to ask in")
    kind = type(failure.as_error())
    return kind(f"{failure}; no answer within {limit_s:g} s, are most of its members up?")
