"""A nursery for callers that catch errors by their type."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio


@asynccontextmanager
async def plain_nursery() -> AsyncIterator[trio.Nursery]:
    """An error of the block is raised as it is, not in an ExceptionGroup, once the tasks have ended.

    It does not cancel them. An error of a task is still raised in a group.
    """
    failure: Exception | None = None
    async with trio.open_nursery() as nursery:
        try:
            yield nursery
        except Exception as error:
            failure = error
    if failure is not None:
        raise failure
