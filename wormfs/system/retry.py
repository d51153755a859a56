"""Repeats a call that may succeed later."""

import random
import time
from collections.abc import Awaitable, Callable, Iterator
from math import inf
from typing import Any

import trio

from wormfs.core.errors import UnavailableError


async def retry[T](
    call: Callable[[], Awaitable[T]],
    *,
    pause_s: float,
    on: type[Exception] | tuple[type[Exception], ...] = UnavailableError,
    limit_s: float = inf,
    pause_max_s: float = 0.0,
    jitter: bool = False,
    failed: Callable[[Any], object] = bool,
) -> T:
    """Call until it raises no error of the kinds `on`. An error after `limit_s` is raised.

    The pause doubles up to `pause_max_s`. `jitter` varies it by half, so that many machines spread out.
    `failed` gets each error that leads to another attempt. It may log it, or raise to give up.
    """
    until_s = trio.current_time() + limit_s
    while True:
        try:
            return await call()
        except on as error:
            if trio.current_time() >= until_s:
                raise
            failed(error)
        await trio.sleep(pause_s * (0.5 + random.random()) if jitter else pause_s)
        pause_s = max(pause_s, min(2 * pause_s, pause_max_s))


def polls(limit_s: float, pause_s: float) -> Iterator[None]:
    """For blocking loops: yields at once, and again after each pause until `limit_s` has passed."""
    until_s = time.monotonic() + limit_s
    yield
    while time.monotonic() < until_s:
        time.sleep(pause_s)
        yield
