"""Runs the requests of one read at the same time."""

from collections.abc import Awaitable, Callable, Sequence

from wormfs.core.errors import WormError
from wormfs.system.nurseries import plain_nursery

READS_AT_ONCE = 8


async def read_each[T](read: Callable[[T], Awaitable[None]], parts: Sequence[T]) -> None:
    """Call `read` for each part. The first WormError cancels the others, and is raised."""
    if len(parts) <= 1:
        if parts:
            await read(parts[0])
        return
    queue = iter(parts)

    async def read_queue() -> None:
        for part in queue:
            await read(part)

    async with plain_nursery(WormError) as nursery:
        for _ in parts[:READS_AT_ONCE]:
            nursery.start_soon(read_queue)
