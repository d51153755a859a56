"""Bounded caches: by the number of entries, and also by their bytes."""

from collections import OrderedDict
from collections.abc import Callable
from typing import TypeVar

K = TypeVar("K")
V = TypeVar("V")


class LruDict(OrderedDict[K, V]):
    """`put` evicts the entry that was put longest ago. To count a read as a use, call `move_to_end`."""

    def __init__(self, limit: int) -> None:
        super().__init__()
        self.limit = limit

    def put(self, key: K, value: V) -> V | None:
        """Add or replace an entry. Returns the value that was evicted for it, if any."""
        self[key] = value
        self.move_to_end(key)
        return self.popitem(last=False)[1] if len(self) > self.limit else None


class SizedLru[K, V]:
    """An LruDict whose values have `limit_bytes` together. The size of a value must not change."""

    def __init__(self, limit_bytes: int, size_of: Callable[[V], int], limit: int = 1 << 62) -> None:
        self.limit_bytes = limit_bytes
        self.used_bytes = 0
        self._size_of = size_of
        self._entries = LruDict[K, V](limit)
        self.get = self._entries.get
        self.move_to_end = self._entries.move_to_end

    def put(self, key: K, value: V) -> list[V]:
        """Add or replace an entry. Returns the evicted values: the new one too, if it alone is too large."""
        self.pop(key)
        oldest = self._entries.put(key, value)
        evicted = [] if oldest is None else [oldest]
        self.used_bytes += self._size_of(value) - sum(map(self._size_of, evicted))
        while self.used_bytes > self.limit_bytes:
            evicted.append(self._entries.popitem(last=False)[1])
            self.used_bytes -= self._size_of(evicted[-1])
        return evicted

    def pop(self, key: K) -> V | None:
        """Remove an entry, and return its value."""
        value = self._entries.pop(key, None)
        if value is not None:
            self.used_bytes -= self._size_of(value)
        return value

    def clear(self) -> None:
        """Remove all entries."""
        self._entries.clear()
        self.used_bytes = 0
