"""Ties the library's async objects to the process and the trio loop of their connection."""

import errno
import inspect
import os
import threading
from collections.abc import Awaitable, Callable
from functools import partial, wraps
from typing import Any

Bridge = Callable[[Callable[[], Awaitable[Any]]], Awaitable[Any]]
"""Runs a function in the connection's loop, for a caller in another loop."""


class Owner:
    """The process and the thread that have made a connection."""

    def __init__(self) -> None:
        self.pid, self.thread = os.getpid(), threading.get_ident()
        self.bridge: Bridge | None = None

    @property
    def is_parent(self) -> bool:
        """Whether the caller is a forked child, which shares sockets that it must not touch."""
        return self.pid != os.getpid()


def owned[C: type](cls: C) -> C:
    """Make the public async methods of a class run in the loop of the object's `owner`.

    In a forked child they raise OSError at once, but `aclose` does nothing.
    """
    for name, method in list(vars(cls).items()):
        if inspect.iscoroutinefunction(method) and not name.startswith("_"):
            setattr(cls, name, _in_own_loop(method))
    return cls


def _in_own_loop(method: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
    @wraps(method)
    async def call(self: Any, /, *arguments: Any, **named: Any) -> Any:
        owner: Owner = self.owner
        if owner.is_parent:
            if method.__name__ == "aclose":
                return None
            raise OSError(errno.EBADF, "it belongs to the parent process: open or connect again after a fork")
        if owner.bridge is None or owner.thread == threading.get_ident():
            return await method(self, *arguments, **named)
        return await owner.bridge(partial(method, self, *arguments, **named))

    return call
