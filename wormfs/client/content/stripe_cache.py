"""The client's one cache of stored bytes: plain ranges of stripes, by stripe id and position.

Stored bytes never change, so no lease is needed and no recall drops them. A reader finds them only if its own
map names the stripe. Only metadata that goes back in time can give a stripe id to other bytes: see `clear`.
"""

from bisect import bisect_left, bisect_right
from collections import OrderedDict
from dataclasses import dataclass, field
from operator import attrgetter
from typing import NoReturn

import trio

from wormfs.client.content.buffers import BytesPool
from wormfs.client.options import ClientOptions

IDLE_S = 30.0
"""Packs, and spent entries, are freed after a period of this length in which none of their limit was read."""
_ENTRY_BYTES = 512
"""The least memory that an entry takes."""
_SPENT_SHARE = 4
"""Entries that were read to their end may keep this fraction of a limit: a recall has them read again."""
_START, _END = attrgetter("start_bytes"), attrgetter("end_bytes")


@dataclass(slots=True, eq=False)
class CacheLimit:
    """The entries that count against one of the settings, the least recently used first."""

    limit_bytes: int
    least: int = 0  # so many entries stay, whatever the limit
    used_bytes: int = 0
    entries: OrderedDict[Cached, None] = field(default_factory=OrderedDict)
    spent_bytes: int = 0
    spent: OrderedDict[Cached, None] = field(default_factory=OrderedDict)  # these are evicted first
    was_read: bool = False


@dataclass(slots=True, eq=False)
class Cached:
    """The bytes [start, end) of a stripe, at the start of `buffer`."""

    stripe_id: int
    start_bytes: int
    end_bytes: int
    buffer: bytearray | memoryview
    fetching: trio.Event | None = None  # until its fetch has ended
    inode: int = 0  # it is spent when this file is closed, or has been read to here; 0: never
    is_pooled: bool = False
    users: int = 0  # tasks that need the buffer after an await
    has_failed: bool = False
    limit: CacheLimit | None = None  # None: it is not in the cache

    def view(self, start_bytes: int, end_bytes: int) -> memoryview:
        """Those of the stripe's bytes [start, end) that are here."""
        base = self.start_bytes
        return memoryview(self.buffer)[max(0, start_bytes - base) : min(end_bytes, self.end_bytes) - base]


def overlapping(entries: list[Cached], start_bytes: int, end_bytes: int) -> list[Cached]:
    """Those of these sorted, disjoint entries that have bytes of [start, end)."""
    first = bisect_right(entries, start_bytes, key=_END)
    return entries[first : bisect_left(entries, end_bytes, first, key=_START)]


class StripeCache:
    """A view of cached bytes is valid until the next await: afterwards the pool may reuse its buffer."""

    def __init__(self, pool: BytesPool, options: ClientOptions) -> None:
        self._pool = pool
        self.streams = CacheLimit(options.cache_bytes, least=1)
        self.blocks = CacheLimit(options.block_cache_bytes)
        self.packs = CacheLimit(options.pack_cache_bytes)
        self._stripes: dict[int, list[Cached]] = {}  # sorted and disjoint; no list is empty
        self._of_inode: dict[int, dict[Cached, None]] = {}

    def find(self, stripe_id: int, start_bytes: int, end_bytes: int) -> list[Cached]:
        """The entries with bytes of [start, end), fetched or being fetched."""
        entries = self._stripes.get(stripe_id)
        return overlapping(entries, start_bytes, end_bytes) if entries else []

    def get(self, stripe_id: int, start_bytes: int, end_bytes: int) -> bytes | memoryview | None:
        """The bytes [start, end) of a stripe, if all are here."""
        views = []
        for entry in self.find(stripe_id, start_bytes, end_bytes):
            if entry.fetching is not None:
                return None
            views.append(entry.view(start_bytes, end_bytes))
            self.used(entry, end_bytes)
        if sum(map(len, views)) < end_bytes - start_bytes:
            return None
        return views[0] if len(views) == 1 else b"".join(views)

    def used(self, entry: Cached, end_bytes: int) -> None:
        """An entry was read up to this position."""
        limit = entry.limit
        if limit is None:
            return
        limit.was_read = True
        if entry in limit.spent:
            limit.spent.move_to_end(entry)
        elif entry.inode and end_bytes >= entry.end_bytes:
            limit.spent[entry] = limit.entries.pop(entry)
            limit.spent_bytes += _size_bytes(entry)
        else:
            limit.entries.move_to_end(entry)

    def add(self, entry: Cached, limit: CacheLimit) -> None:
        """Cache an entry, in the place of those that it overlaps."""
        for other in self.find(entry.stripe_id, entry.start_bytes, entry.end_bytes):
            self.drop(other)
        entries = self._stripes.setdefault(entry.stripe_id, [])
        entries.insert(bisect_left(entries, entry.start_bytes, key=_START), entry)
        if entry.inode:
            self._of_inode.setdefault(entry.inode, {})[entry] = None
        entry.limit, limit.entries[entry], limit.was_read = limit, None, True
        limit.used_bytes += _size_bytes(entry)
        while limit.used_bytes > limit.limit_bytes and len(limit.entries) + len(limit.spent) > limit.least:
            has_many_spent = limit.spent_bytes * _SPENT_SHARE > limit.limit_bytes or len(limit.entries) <= 1
            self.drop(next(iter(limit.spent if limit.spent and has_many_spent else limit.entries)))

    def ended(self, entry: Cached, *, has_failed: bool = False) -> None:
        """The fetch of an entry has ended, unless it had before."""
        if entry.fetching is None:
            return
        if has_failed:
            entry.has_failed = True
            self.drop(entry)
        entry.fetching.set()
        entry.fetching = None

    def drop(self, entry: Cached) -> None:
        """Take an entry out of the cache. Its users can still read it."""
        limit, entry.limit = entry.limit, None
        if limit is None:
            return
        limit.used_bytes -= _size_bytes(entry)
        if entry in limit.spent:
            limit.spent_bytes -= _size_bytes(entry)
            del limit.spent[entry]
        else:
            del limit.entries[entry]
        entries = self._stripes[entry.stripe_id]
        del entries[bisect_left(entries, entry.start_bytes, key=_START)]
        if not entries:
            del self._stripes[entry.stripe_id]
        if entry.inode:
            del self._of_inode[entry.inode][entry]
            if not self._of_inode[entry.inode]:
                del self._of_inode[entry.inode]
        is_idle = not entry.users and entry.fetching is None
        if is_idle and entry.is_pooled and isinstance(entry.buffer, bytearray):
            self._pool.release(entry.buffer)

    def closed(self, inode: int) -> None:
        """A file's long ranges are spent. They stay: its next change drops all its pages from the kernel."""
        for entry in list(self._of_inode.get(inode, ())):
            self.used(entry, entry.end_bytes)

    def forget(self, inode: int) -> None:
        """Free a file's long ranges: it is deleted, or the kernel is short of memory."""
        for entry in list(self._of_inode.get(inode, ())):
            self.drop(entry)

    def clear(self) -> None:
        """Forget everything, also what is being fetched."""
        for entry in [entry for entries in self._stripes.values() for entry in entries]:
            self.drop(entry)

    async def run(self) -> NoReturn:
        """Free idle memory, until cancelled."""
        while True:
            self.packs.was_read = self.streams.was_read = False
            await trio.sleep(IDLE_S)
            for limit, entries in (self.packs, self.packs.entries), (self.streams, self.streams.spent):
                for entry in [] if limit.was_read else list(entries):
                    self.drop(entry)


def _size_bytes(entry: Cached) -> int:
    return max(len(entry.buffer), _ENTRY_BYTES)
