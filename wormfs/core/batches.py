"""Cuts work into batches of a bounded number of items and bytes."""

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple, TypeVar

_Item = TypeVar("_Item")


class BatchLimit(NamedTuple):
    """A batch is full when it has so many items, or so many bytes."""

    items: int
    length_bytes: int


def batches(
    items: Iterable[_Item], bytes_of: Callable[[_Item], int], limit: BatchLimit
) -> Iterator[list[_Item]]:
    """The items in their order, in batches."""
    batch: list[_Item] = []
    length_bytes = 0
    for item in items:
        batch.append(item)
        length_bytes += bytes_of(item)
        if len(batch) >= limit.items or length_bytes >= limit.length_bytes:
            yield batch
            batch, length_bytes = [], 0
    if batch:
        yield batch
