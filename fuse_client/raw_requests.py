"""Runs handlers for requests of the kernel that pyfuse3 does not support.

A handler gets the request as bytes from /dev/fuse and returns the reply's body as bytes; it uses `struct` for
both. docs/design/mount.md shows how to add a handler. The compiled extension (fuse_client/native) reads the
requests. Without the extension the mount reports to the kernel that it does not support them.

Each handler runs in its own task, so a handler that waits for hours (for a lock) blocks no worker of pyfuse3.
When a signal such as ^C ends the caller's call, the handler is cancelled. Pitfalls:
- Undo unfinished work in `finally`, and shield steps that belong together. A reply that is returned after the
  cancellation still reaches the program, instead of EINTR.
- After ENOSYS the kernel never sends most kinds of requests again.
- Before a reply with a struct fuse_entry_out is sent, count its inode in `KernelTables.lookups`.
"""

import errno
import logging
import struct
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from functools import cache
from time import perf_counter
from types import EllipsisType
from typing import Any, TypeVar

import trio

from fuse_client import counters, interrupts, native
from fuse_client.errno_map import as_fuse_error
from fuse_client.opcodes import Opcode as Opcode  # noqa: PLC0414 - handlers import it from here
from wormfs.rpc import hops

_log = logging.getLogger(__name__)
_OPCODES = "_raw_opcodes"
_WATCHED = "_raw_watched"
_ONLY = "_raw_only"
_AT_ONCE = "_raw_at_once"
_TASK = "_raw_task"
_INTERRUPT = struct.Struct("=Q")  # struct fuse_interrupt_in: `unique` of the request

Handler = Callable[["RawRequest"], Coroutine[Any, Any, bytes]]
Watcher = Callable[[int, bytes], None]
_Quick = TypeVar("_Quick", bound=Callable[[Any, int, bytes], bytes | memoryview | int | EllipsisType | None])
_Watcher = TypeVar("_Watcher", bound=Callable[[Any, int, bytes], None])
_Method = TypeVar("_Method", bound=Callable[[Any, "RawRequest"], Coroutine[Any, Any, bytes]])


_RESTARTED = (Opcode.SETLKW,)
"""Any signal ends these requests. The kernel sends them again if the program wants that (SA_RESTART)."""


@dataclass(slots=True)
class RawRequest:
    """A request as the kernel sent it; `body` is what follows struct fuse_in_header."""

    opcode: int
    unique: int
    inode: int
    uid: int
    gid: int
    pid: int
    body: bytes


def answers(*opcodes: Opcode, only: Callable[[bytes], bool] | None = None) -> Callable[[_Method], _Method]:
    """Mark a method as the handler of these requests: `async def name(self, request: RawRequest) -> bytes`.

    It returns the reply's body, b"" for plain success. It raises WormError, or FUSEError(errno).
    `only(body)`: whether the handler wants a request; the others get ENOSYS.
    """

    def mark(method: _Method) -> _Method:
        setattr(method, _OPCODES, opcodes)
        setattr(method, _ONLY, only)
        return method

    return mark


def watches(*opcodes: Opcode) -> Callable[[_Watcher], _Watcher]:
    """Mark a method that sees these requests before pyfuse3 answers them: `def name(self, inode, body)`."""

    def mark(method: _Watcher) -> _Watcher:
        setattr(method, _WATCHED, opcodes)
        return method

    return mark


def answers_at_once(opcode: Opcode, *more: Opcode) -> Callable[[_Quick], _Quick]:
    """Mark a method that may answer such a request as soon as it is read: `def name(self, inode, body)`.

    It returns the reply's body, an errno, True if the request needs no reply, or None if pyfuse3 or the
    request's handler must answer. It returns `...` if the data threads will answer, and counts that itself.
    """

    def mark(method: _Quick) -> _Quick:
        setattr(method, _AT_ONCE, (opcode, *more))
        return method

    return mark


def runs_beside[Task: Callable[[Any], Coroutine[Any, Any, None]]](method: Task) -> Task:
    """Mark a method that runs while the mount is served: `async def name(self)`."""
    setattr(method, _TASK, True)
    return method


def install(handlers: Sequence[object], nursery: trio.Nursery) -> None:
    """Use the marked methods of `handlers` from now on. Their tasks run in `nursery`.

    Call this before pyfuse3.main: the kernel learns from the mount's first reply if the mount handles locks.
    """
    if native.requests is None:
        return
    quick = {
        code: (each, counters.counter(_name_of(code))) for code, each in _marked(handlers, _AT_ONCE).items()
    }
    receiver = _Receiver(_marked(handlers, _OPCODES), _marked(handlers, _WATCHED), nursery, quick)
    opcodes = {*receiver.handlers, *receiver.watchers, Opcode.INTERRUPT}
    native.requests.take(bytes(opcodes), receiver.receive, quick)
    for holder in handlers:
        for name, method in vars(type(holder)).items():
            if hasattr(method, _TASK):
                nursery.start_soon(getattr(holder, name))


def times_set_to_now() -> tuple[bool, bool]:
    """Whether the current setattr sets atime, and mtime, to "now". Call it before the handler's first await.

    pyfuse3 only passes this machine's time. Without the extension the answer is always False.
    """
    return (False, False) if native.requests is None else native.requests.times_set_to_now()


def flags_of_write() -> int | None:
    """The open flags that count for the current write. Call this before the handler's first await.

    They are the file's flags now, with those of pwritev2(2). 0 if the kernel writes back cached pages: it may
    use any open file of the inode, and O_APPEND must not move the pages. None without the extension.
    """
    return None if native.requests is None else native.requests.flags_of_write()


def flags_of_read() -> int | None:
    """The open flags that count for the current read. As `flags_of_write`: both requests have one layout."""
    return flags_of_write()


@cache
def _name_of(opcode: int) -> str:
    """The name in metrics: that of pyfuse3's handler, if there is one."""
    return Opcode(opcode).name.lower().removeprefix("batch_").removesuffix("plus").removesuffix("2")


def _marked(handlers: Sequence[object], mark: str = _OPCODES) -> dict[int, Any]:
    found: dict[int, Any] = {}
    for holder in handlers:
        for name in dir(type(holder)):
            for opcode in getattr(getattr(type(holder), name), mark, ()):
                if opcode in found:
                    raise ValueError(f"two handlers answer {opcode.name}")
                found[opcode] = getattr(holder, name)
    return found


class _Receiver:
    """Starts handlers, sends their replies, and cancels those whose caller was interrupted."""

    def __init__(
        self,
        handlers: dict[int, Handler],
        watchers: dict[int, Watcher],
        nursery: trio.Nursery,
        quick: dict[int, Any],
    ) -> None:
        self._quick = quick
        self.handlers = handlers
        self.watchers = watchers
        self._nursery = nursery
        self._running: dict[int, tuple[RawRequest, trio.CancelScope]] = {}

    def receive(
        self, opcode: int, unique: int, inode: int, uid: int, gid: int, pid: int, body: bytes
    ) -> object:
        """Return the reply to a request. None: it is sent later. NotImplemented: pyfuse3 answers."""
        if opcode == Opcode.INTERRUPT:
            self._nursery.start_soon(self._interrupt, *_INTERRUPT.unpack_from(body))
            return None
        watcher = self.watchers.get(opcode)
        if watcher is not None:
            watcher(inode, body)
        handler = self.handlers.get(opcode)
        if handler is None:
            return NotImplemented
        only = getattr(handler, _ONLY)
        if only is not None and not only(body):
            return errno.ENOSYS
        if opcode in self._quick:
            answer, count = self._quick[opcode]
            began_s = perf_counter()
            if (reply := answer(inode, body)) is not None:
                count(perf_counter() - began_s)
                return reply
        request, scope = RawRequest(opcode, unique, inode, uid, gid, pid, body), trio.CancelScope()
        self._running[unique] = request, scope
        self._nursery.start_soon(self._answer, handler, request, scope)
        return None

    async def _interrupt(self, unique: int) -> None:
        try:
            await self._end_call(unique)
        except Exception:  # the call continues
            _log.exception("an interrupt: a bug in WormFS")

    async def _end_call(self, unique: int) -> None:
        if unique not in self._running:
            await interrupts.interrupt(unique)
            return
        request, scope = self._running[unique]
        if request.opcode in _RESTARTED or await interrupts.ends_call(
            request.pid, lambda: unique in self._running, may_be_repeated=True
        ):
            scope.cancel()

    async def _answer(self, handler: Handler, request: RawRequest, scope: trio.CancelScope) -> None:
        body, error = b"", errno.EINTR
        interrupts.task_request.set(request.unique)
        trace = counters.profile.begin() if hops.listener else None
        began_s = perf_counter()
        try:
            with scope:
                body, error = await handler(request), 0
        except Exception as raised:  # outside `scope`, which removes its own cancellations
            error = as_fuse_error(raised, Opcode(request.opcode).name, (request,)).errno
        finally:
            del self._running[request.unique]
        name, took_s = _name_of(request.opcode), perf_counter() - began_s
        counters.timings[name].add(took_s)
        counters.timings[name].note_error(error)
        if trace:
            counters.profile.end(trace, name, took_s)
        try:
            native.requests.answer(request.unique, error, body)
        except OSError as refused:
            kind = Opcode(request.opcode).name
            _log.error("the kernel refused the answer to %s: %s", kind, refused.strerror)
