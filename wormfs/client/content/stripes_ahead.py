"""Holds short stripes of files that a program will probably open next.

They are kept by stripe id, as the disks have them. A stripe never changes, so no lease is needed: a reader
finds a stripe here only if its own map of the file names it.
"""

from dataclasses import dataclass, field

import trio

from wormfs.client.content.stripe_reader import StripeReader
from wormfs.core.errors import WormError
from wormfs.core.lru import SizedLru
from wormfs.rpc.v1 import types_pb2


def coded_bytes(stripe: types_pb2.Stripe) -> int:
    """The length of all data chunks."""
    return stripe.k * stripe.chunk_length_bytes


@dataclass(slots=True)
class _Fetch:
    size_bytes: int
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    ended: trio.Event = field(default_factory=trio.Event)
    data: bytearray | None = None


class StripesAhead:
    """A cache of prefetched short stripes. Beyond `limit_bytes` the oldest stripes are dropped."""

    def __init__(self, reader: StripeReader, nursery: trio.Nursery, limit_bytes: int) -> None:
        self._reader = reader
        self._nursery = nursery
        self.limit_bytes = limit_bytes
        # By inode and stripe id.
        self._fetches = SizedLru[tuple[int, int], _Fetch](limit_bytes, lambda fetch: fetch.size_bytes)

    def fetch(self, inode: int, stripe: types_pb2.Stripe) -> None:
        """Begin to fetch a stripe in the background."""
        key = inode, stripe.stripe_id
        if self._fetches.get(key):
            return
        fetch = _Fetch(coded_bytes(stripe))
        self._nursery.start_soon(self._fetch, inode, stripe, fetch)
        for oldest in self._fetches.put(key, fetch):
            oldest.scope.cancel()

    async def take(self, inode: int, stripe: types_pb2.Stripe, out: memoryview) -> bool:
        """Move the stripe's data chunks into `out`. False if they were not fetched."""
        fetch = self._fetches.pop((inode, stripe.stripe_id))
        if fetch is None:
            return False
        if not fetch.ended.is_set():
            await fetch.ended.wait()
        if fetch.data is None:
            return False
        out[:] = fetch.data
        return True

    async def _fetch(self, inode: int, stripe: types_pb2.Stripe, fetch: _Fetch) -> None:
        data = bytearray(fetch.size_bytes)
        try:
            with fetch.scope:
                await self._reader.read_full(inode, stripe, memoryview(data))
                fetch.data = data
        except WormError:  # a program that needs the stripe fetches it again, and gets the error
            return
        finally:
            fetch.ended.set()
