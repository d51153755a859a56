"""A nursery for callers that catch errors by their type."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from wormfs.core.errors import leaves


@asynccontextmanager
async def plain_nursery(*of_tasks: type[Exception]) -> AsyncIterator[trio.Nursery]:
    """An error of the block is raised as it is, not in an ExceptionGroup, once the tasks have ended.

    It does not cancel them. An error of a task does. It is raised in a group, unless its type is one of
    `of_tasks`: then the first error is raised as it is.
    """
    failures: list[BaseException] = []
    try:
        async with trio.open_nursery() as nursery:
            try:
                yield nursery
            except Exception as error:
                failures.append(error)
    except* of_tasks as group:
        failures += leaves(group)
    if failures:
        raise failures[0]
