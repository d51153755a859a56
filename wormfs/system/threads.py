"""Calls that must not wait for trio's shared threads: hanging disks may hold all of these."""

from collections.abc import Callable

import trio


async def in_own_thread[T](
    function: Callable[..., T], *arguments: object, abandon_on_cancel: bool = False
) -> T:
    """As trio.to_thread.run_sync, but the call begins at once. The caller bounds the number of calls."""
    limiter = trio.CapacityLimiter(1)
    return await trio.to_thread.run_sync(
        function, *arguments, abandon_on_cancel=abandon_on_cancel, limiter=limiter
    )
