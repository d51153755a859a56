"""Remembers which directory has a name, so that resolving a path needs no request for each directory in it.

It takes the place of a mount's kernel: the master recalls these names, and each expires with its lease.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import trio

from wormfs.client.content.entries import NoKernelCache
from wormfs.rpc.v1.metadata_pb2 import WantedDirectory

NAMES_MAX = 100_000


class DirectoryCache(NoKernelCache):
    """The subdirectories that one user has found.

    An entry also proves that the user may search its parent.
    """

    has_kernel = True  # so the client fetches ahead, and asks for exclusive leases

    def __init__(self) -> None:
        self._below: dict[int, dict[bytes, tuple[int, float]]] = {}  # by parent and name: inode, expiry
        self._count = 0
        self._changes = 0  # under way
        self.version = 0
        """Grows with each invalidation. The result of a lookup that overlapped one is not kept."""

    def get(self, parent: int, name: bytes) -> int:
        """The directory that has this name; 0 if that is not known."""
        inode, until_s = self._below.get(parent, {}).get(name, (0, 0.0))
        return inode if inode and trio.current_time() < until_s else 0

    def put(self, parent: int, name: bytes, inode: int, cache_s: float, version: int) -> None:
        """Keep the result of a lookup that began at `version`."""
        if version == self.version and not self._changes and cache_s > 0:
            if self._count >= NAMES_MAX:
                self._clear()
            self._count += 1
            self._below.setdefault(parent, {})[name] = inode, trio.current_time() + cache_s

    @contextmanager
    def changing(self, *directories: int) -> Iterator[None]:
        """A block that removes names from these directories, or changes their permissions.

        The master recalls nothing for a session's own changes.
        """
        for each in directories:
            self._drop(each)
        self._changes += 1
        try:
            yield
        finally:
            self._changes -= 1
            self.version += 1

    def _clear(self) -> None:
        self._below.clear()
        self._count = 0
        self.version += 1

    def _drop(self, parent: int) -> None:
        self._below.pop(parent, None)
        self.version += 1

    async def invalidate_inode(self, inode: int, data: bool) -> None:
        """As KernelCache."""
        self._drop(inode)

    async def invalidate_entry(self, parent: int, name: bytes) -> None:
        """As KernelCache."""
        self._drop(parent)

    async def expire(self, directories: Sequence[WantedDirectory]) -> Sequence[int]:
        """As KernelCache."""
        self._clear()
        return ()
