"""Handlers by method: one registry serves streams and gRPC alike."""

import logging
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any, Literal, Protocol, overload

import trio
from google.protobuf.message import Message

from wormfs.audit.trail import NO_TRAIL, Trail
from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import WormError
from wormfs.core.timings import Timing
from wormfs.native import library
from wormfs.rpc.frames import Buffer
from wormfs.rpc.methods import Method, Reply, Request, number_of

log = logging.getLogger(__name__)


class DataBuffer(Protocol):
    """Where a request's raw data was received; it belongs to the handler, which releases it."""

    @property
    def data(self) -> memoryview:
        """The bytes."""

    def release(self) -> None:
        """The bytes are no longer needed."""


class HeapBuffer:
    """Memory of its own, given back to the allocator: the default DataBuffer."""

    __slots__ = ("data",)

    def __init__(self, data: Buffer | int) -> None:
        self.data = memoryview(bytearray(data) if isinstance(data, int) else data)

    def release(self) -> None:
        """Nothing to do: the memory goes with the last reference."""


class ReceivedBuffer:
    """Memory of the data threads. They reuse it when no view of it is left."""

    __slots__ = ("data", "memory", "start")

    def __init__(self, memory: bytearray, start: int, length_bytes: int) -> None:
        """`memory` has spare pages before `start`, and the rest of a page behind the data."""
        self.memory = memoryview(memory)
        self.start = start
        self.data = self.memory[start : start + length_bytes]

    def release(self) -> None:
        """Nothing to do: the memory goes with the last reference."""


class Connection(Protocol):
    """A client's stream connection, as handlers see it."""

    closed: trio.Event
    """Set when the client is gone."""

    def speak_for(self, principal: Principal) -> None:
        """Serve all further requests as those of another principal, because a node sends them for it."""

    def push(self, message: Message) -> None:
        """Send a message that the client did not ask for. It arrives before any later reply.

        Raises UnavailableError when the connection is gone or its client has stopped reading.
        """

    def push_unmade(self, make: Callable[[], Message]) -> None:
        """As `push`, but sent with the next reply, and built only then. `make` must not raise."""


@dataclass(frozen=True, slots=True)
class RequestContext:
    """Who asks, and how."""

    connection: Connection | None  # None over gRPC
    transport: Literal["stream", "grpc"]
    principal: Principal


@dataclass(slots=True)
class Answer[Reply: Message]:
    """A reply with raw data. On a stream it follows the message, over gRPC in `message.data`.

    `release` is called once, when the buffers of `data` are no longer needed.
    """

    message: Reply
    data: Sequence[Buffer] = ()
    release: Callable[[], None] | None = None


UnaryHandler = Callable[
    [RequestContext, Request, DataBuffer | None], Coroutine[Any, Any, Reply | Answer[Reply]]
]
ServerStreamHandler = Callable[[RequestContext, Request], AsyncIterator[Reply]]
ClientStreamHandler = Callable[[RequestContext, AsyncIterator[Request]], Coroutine[Any, Any, Reply]]
Allocate = Callable[[int], DataBuffer]


@dataclass(frozen=True, slots=True)
class RegistryEntry:
    """A method and its handler."""

    method: Method[Any, Any]
    handler: Callable[..., Any]
    permission: Permission  # checked by the servers before the handler runs
    allocate: Allocate
    takes_data: bool = False  # over gRPC, `data` of the request becomes raw data

    @property
    def streaming(self) -> bool:
        """Served over gRPC only."""
        return self.method.client_streaming or self.method.server_streaming


class Registry:
    """The handlers of a node."""

    def __init__(self, trail: Trail = NO_TRAIL) -> None:
        """`trail`: where the servers note whom they refuse."""
        self.trail = trail
        self.by_number: dict[int, RegistryEntry] = {}
        self.timings: defaultdict[str, Timing] = defaultdict(Timing)
        """Of the requests that the servers answered, by the method's short name."""
        self.chunk_server: library.ChunkServer | None = None
        """With it the data threads answer SERVED_IN_THREADS where they can, instead of the handlers."""
        self._role: Registry | None = None

    def named(self, name: str) -> RegistryEntry | None:
        """The entry of the method with this full name."""
        return self.by_number.get(number_of(name))

    def set_role(self, role: Registry) -> None:
        """Replace the handlers of the role before by those of `role`. Requests under way continue."""
        if self._role is not None:
            for number in self._role.by_number:
                del self.by_number[number]
        twice = self.by_number.keys() & role.by_number.keys()
        if twice:
            raise ValueError(f"{role.by_number[twice.pop()].method.name} is served twice")
        self.by_number.update(role.by_number)
        self._role = role

    @overload
    def add(
        self,
        method: Method[Request, Reply],
        handler: UnaryHandler[Request, Reply],
        *,
        permission: Permission = Permission.SERVE,
        allocate: Allocate | None = None,
    ) -> None: ...
    @overload
    def add(
        self,
        method: Method[Request, Reply],
        handler: ServerStreamHandler[Request, Reply],
        *,
        permission: Permission = Permission.SERVE,
    ) -> None: ...
    @overload
    def add(
        self,
        method: Method[Request, Reply],
        handler: ClientStreamHandler[Request, Reply],
        *,
        permission: Permission = Permission.SERVE,
    ) -> None: ...
    def add(
        self,
        method: Method[Any, Any],
        handler: Callable[..., Any],
        *,
        permission: Permission = Permission.SERVE,
        allocate: Allocate | None = None,
    ) -> None:
        """Serve `method` by `handler`, for callers that have the permission.

        A unary handler is `async def h(context, request, data)`. `data` is the DataBuffer with the request's
        raw data (made by `allocate(length_bytes)`, or a ReceivedBuffer), or None; the handler releases it.
        Over gRPC, a method with `allocate` takes raw data from the request's field `data`. A server-streaming
        handler is an async generator function of (context, request). A client-streaming handler is an async
        function of (context, requests), where `requests` is an async iterator. If a handler raises a
        WormError, the caller gets it. Any other error is a bug: it is logged here with its traceback, and the
        caller gets an internal error.
        """
        if method.number in self.by_number:
            raise ValueError(f"{method.name} is served twice, or two names share a number")
        self.by_number[method.number] = RegistryEntry(
            method, handler, permission, allocate or HeapBuffer, takes_data=allocate is not None
        )


def reported(error: Exception, method: str, principal: Principal) -> WormError:
    """Return the error that the caller gets for an exception of a handler. Logs bugs."""
    single: BaseException = error
    while isinstance(single, BaseExceptionGroup) and len(single.exceptions) == 1:
        single = single.exceptions[0]  # a handler's own nursery wraps what went wrong in it
    if isinstance(single, WormError):
        return single
    log.error("%s asked by %s failed", method, principal, exc_info=error)
    return WormError("internal error; the node's log says more")


def only_cancelled(
    group: BaseExceptionGroup[BaseException], method: str, principal: Principal
) -> BaseExceptionGroup[BaseException]:
    """Return only the cancellations of a cancelled handler's group: no caller waits for its errors any more.

    The errors would pass the call's cancel scope, and end the server.
    """
    cancelled, errors = group.split(trio.Cancelled)
    if cancelled is None or not isinstance(errors, Exception):
        return group
    reported(errors, method, principal)
    return cancelled
