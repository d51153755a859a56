"""Remembers the directories above a stream's present path, so that its files share their lookups."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import trio

from wormfs.core.namespace.changes import check_name
from wormfs.rpc.v1.types_pb2 import Attributes

LookUp = Callable[[int, bytes], Awaitable[Attributes]]
"""Finds a name in a directory. Raises WormError."""


@dataclass(slots=True)
class _Directory:
    name: bytes
    found: Attributes | None = None  # None: not looked up yet
    lock: trio.Lock = field(default_factory=trio.Lock)


@dataclass(frozen=True, slots=True)
class DirectoryPath:
    """A path below `top`. Each directory is looked up once, by the first task that needs it.

    Begin again with `DirectoryPath(top)` after a directory was moved or removed.
    """

    top: int
    _directories: tuple[_Directory, ...] = field(default_factory=lambda: (_Directory(b"."),))

    def to(self, path: bytes) -> DirectoryPath:
        """Another path below the top. It shares the directories that both begin with."""
        names, common = [b".", *(path.split(b"/") if path else ())], 0
        for known, name in zip(self._directories, names, strict=False):
            if known.name != name:
                break
            common += 1
        if common == len(names) == len(self._directories):
            return self
        return DirectoryPath(self.top, (*self._directories[:common], *map(_Directory, names[common:])))

    async def attributes(self, look_up: LookUp) -> Attributes:
        """Of the last directory, as they were at its lookup. Raises WormError."""
        above = Attributes(inode=self.top)
        for each in self._directories[1:] or self._directories:
            if each.found is None:
                if each is not self._directories[0]:
                    check_name(each.name)
                async with each.lock:
                    each.found = each.found or await look_up(above.inode, each.name)
            above = each.found
        return above
