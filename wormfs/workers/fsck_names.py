"""Finds names of inodes, for people.

The metadata finds the inode of a name, but not the names of an inode. So one walk over the whole namespace
serves all inodes that are looked for.
"""

from collections.abc import AsyncIterator, Callable

from wormfs.core.model.snapshot_inodes import MADE_UP, real_inode
from wormfs.metadata.machine.machine import Machine
from wormfs.workers.name_walk import NameWalk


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
