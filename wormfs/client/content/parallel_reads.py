"""Runs the requests of one read at the same time."""

from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

import trio

from wormfs.core.errors import WormError

T = TypeVar("T")

READS_AT_ONCE = 8


async def read_each(read: Callable[[T], Awaitable[None]], parts: Sequence[T]) -> None:
    """Call `read` for each part. The first WormError cancels the others, and is raised."""
    if len(parts) <= 1:
        if parts:
            await read(parts[0])
        return
    queue = iter(parts)
    failures: list[WormError] = []  # raised behind the nursery, which would wrap them in a group

    async def read_queue() -> None:
        try:
            for part in queue:
                await read(part)
        except WormError as error:
            failures.append(error)
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for _ in parts[:READS_AT_ONCE]:
            nursery.start_soon(read_queue)
    if failures:
        raise failures[0]
