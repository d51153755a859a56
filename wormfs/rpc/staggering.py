"""Starts attempts to connect one after the other, and lets them run side by side (RFC 8305, section 5)."""

from collections.abc import Awaitable, Callable, Iterable

import trio


async def start_staggered[Target](
    nursery: trio.Nursery,
    attempt: Callable[[Target, trio.Event], Awaitable[None]],
    targets: Iterable[Target],
    pause_s: float,
) -> None:
    """Start an attempt for each target, `pause_s` after the one before.

    An attempt that fails sets its event. The next one then starts at once.
    """
    for target in targets:
        failed = trio.Event()
        nursery.start_soon(attempt, target, failed)
        with trio.move_on_after(pause_s):
            await failed.wait()
