"""The one way to go through all names below a directory, a page at a time, with other tasks in between.

It holds no more than a page of names for each level of directories.

The metadata finds the inode of a name, but not the names of an inode. So one walk over the whole namespace
serves all inodes that are looked for.
"""

import stat
from collections.abc import AsyncIterator, Callable, Container, Sequence
from typing import NamedTuple, Self, cast

import trio

from wormfs.core.errors import NotDirectoryError, NotFoundError, StaleError
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.snapshot_inodes import MADE_UP, real_inode
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1 import filesystem_pb2

PAGE = 1000


class NamePage(NamedTuple):
    """Some names of one directory."""

    directory: int
    path: bytes  # of the directory, without a slash at its end
    entries: Sequence[filesystem_pb2.DirEntry]


class NameWalk:
    """`async for page in NameWalk(machine)`. The loop raises UnavailableError while there is no state."""

    def __init__(
        self, machine: Machine, top: int = ROOT_INODE, path: bytes = b"", *, without: Container[int] = ()
    ) -> None:
        """`path`: of the directory `top`. `without`: directories below it that are not entered."""
        self._without = without
        self._machine = machine
        self._left = [(top, path, b"")]  # directory, its path, after this name

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> NamePage:
        while self._left:
            await trio.lowlevel.checkpoint()
            directory, path, after = self._left.pop()
            request = filesystem_pb2.ReadDirRequest(inode=directory, after=after, limit=PAGE)
            try:
                page = cast("filesystem_pb2.ReadDirReply", self._machine.execute(request).reply)
            except NotFoundError, NotDirectoryError, StaleError:
                continue  # removed meanwhile
            if not page.end and page.entries:
                self._left.append((directory, path, page.entries[-1].name))
            for entry in page.entries:
                if stat.S_ISDIR(entry.mode) and entry.inode not in self._without:
                    self._left.append((entry.inode, path + b"/" + entry.name, b""))
            return NamePage(directory, path, page.entries)
        raise StopAsyncIteration


async def paths_of(machine: Machine, wanted: Callable[[int], bool]) -> AsyncIterator[tuple[int, bytes]]:
    """Every name, as an absolute path, of each inode that is `wanted`."""
    async for page in NameWalk(machine):
        for entry in page.entries:
            if wanted(entry.inode):
                yield entry.inode, page.path + b"/" + entry.name


def unnamed(inode: int, machine: Machine | None = None) -> str:
    """What to call an inode for which `paths_of` finds no name."""
    if inode >= MADE_UP:
        return f"an old version of inode {real_inode(inode)}, which only snapshots have"
    if machine is not None and (entry := machine.read(lambda state: state.trash.of_inode(inode))):
        return f"inode {inode}, which has the id {entry.number} in the trash"
    return f"inode {inode}, which has no name"


def shown(path: bytes) -> str:
    """A path in one line of text: control characters and bytes that are no UTF-8 are escaped."""
    text = path.decode(errors="backslashreplace")
    return "".join(
        char if char.isprintable() else char.encode("unicode_escape").decode("ascii") for char in text
    )
