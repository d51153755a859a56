"""Simulated programs that make, rename, link and remove files in a few directories."""

import os
import stat
from collections.abc import Awaitable, Sequence

from wormfs.client.content.entries import Entry
from wormfs.sim.history import SimulatedOperation
from wormfs.sim.mount import SimMount

NAMES = (b"a", b"b", b"c", b"d", b"e")
_KINDS = {
    "create": 22,
    "mkdir": 6,
    "link": 8,
    "unlink": 14,
    "rmdir": 4,
    "rename": 14,
    "setattr": 7,
    "getattr": 6,
    "lookup": 14,
    "list": 5,
}


class NamesMount(SimMount):
    """A mount whose programs work on names."""

    directories: Sequence[int] = ()

    async def begin(self) -> None:
        """No program of this life has seen a file yet."""
        self._files: list[int] = []

    async def act(self, program: int) -> None:
        """Do one random operation."""
        random = self._random
        parent, other = random.choice(self.directories), random.choice(self.directories)
        await self.act_on(parent, random.choice(NAMES), other, random.choice(NAMES))

    async def act_on(self, parent: int, name: bytes, other: int, new_name: bytes) -> None:
        """Do one random operation with this name. A rename moves it to the other one."""
        random = self._random
        kind = self.choose(_KINDS)
        if kind in ("link", "setattr", "getattr") and not self._files:
            kind = "create"
        mode = random.randrange(0o1000)
        inode = random.choice(self._files[-4:]) if self._files else 0
        fs = self._fs
        if kind in ("create", "mkdir"):
            await self._create(parent, name, is_dir=kind == "mkdir", mode=mode)
        elif kind == "lookup":
            await self.lookup(parent, name)
        elif kind == "list":
            await self.list(parent)
        elif kind == "getattr":
            await self.getattr(inode)
        elif kind == "setattr":
            operation = SimulatedOperation("setattr", (inode, mode))
            await self.call(operation, lambda: fs.setattr(inode, mode=mode), mode_and_links)
        elif kind == "link":
            operation = SimulatedOperation("link", (inode, parent, name))
            await self.call(operation, lambda: fs.link(inode, parent, name), _links)
        elif kind == "rename":
            flags = random.choices((0, 1, 2), (6, 1, 2))[0]
            operation = SimulatedOperation("rename", (parent, name, other, new_name, flags))
            await self.call(operation, lambda: fs.rename(parent, name, other, new_name, flags), _nothing)
        else:
            remove = fs.unlink if kind == "unlink" else fs.rmdir
            await self.call(SimulatedOperation(kind, (parent, name)), lambda: remove(parent, name), _nothing)

    async def _create(self, parent: int, name: bytes, *, is_dir: bool, mode: int) -> None:
        exclusive = is_dir or self._random.random() < 0.8
        told = await self.call(
            SimulatedOperation("create", (parent, name, is_dir, exclusive, mode)),
            lambda: self._make(parent, name, is_dir, exclusive, mode),
            lambda entry: (entry.attributes.inode,),
        )
        if told and isinstance(told[0], int) and not is_dir:
            self._files.append(told[0])

    async def _make(self, parent: int, name: bytes, is_dir: bool, exclusive: bool, mode: int) -> Entry:
        if exclusive and (is_dir or self._random.random() < 0.5):
            kind = stat.S_IFDIR if is_dir else stat.S_IFREG
            return await self._fs.make_node(parent, name, kind | mode, 0, 0)
        flags = os.O_RDWR | (os.O_EXCL if exclusive else 0)
        entry, handle = await self._fs.create(parent, name, mode, 0, 0, flags)
        await self._fs.release(handle)
        return entry

    async def lookup(self, parent: int, name: bytes) -> tuple[object, ...] | None:
        """Look up a name."""
        return await self.call(
            SimulatedOperation("lookup", (parent, name)),
            lambda: self._fs.lookup(parent, name),
            lambda entry: (entry.attributes.inode, *mode_and_links(entry)),
        )

    async def list(self, parent: int) -> tuple[object, ...] | None:
        """List all names."""
        return await self.call(
            SimulatedOperation("list", (parent,)),
            lambda: self._fs.readdir(parent, b"", 1000),
            lambda page: tuple((name, entry.attributes.inode) for name, entry in page.entries),
        )

    async def getattr(self, inode: int) -> tuple[object, ...] | None:
        """Get the mode and the links of a file."""
        return await self.call(
            SimulatedOperation("getattr", (inode,)), lambda: self._fs.getattr(inode), mode_and_links
        )

    async def look_at_all(self) -> None:
        """Look at every name there may be."""
        for directory in self.directories:
            await self.insist(lambda directory=directory: _known(self.list(directory)))  # type: ignore[misc]
            for name in NAMES:
                await self.insist(
                    lambda directory=directory, name=name: _known(self.lookup(directory, name))  # type: ignore[misc]
                )


async def _known(call: Awaitable[object]) -> bool:
    return await call is not None


def mode_and_links(entry: Entry) -> tuple[object, ...]:
    """As names_model has them: of directories the links are not counted."""
    mode = entry.attributes.mode
    return stat.S_IMODE(mode), 0 if stat.S_ISDIR(mode) else entry.attributes.nlink


def _links(entry: Entry) -> tuple[object, ...]:
    return (entry.attributes.nlink,)


def _nothing(_: object) -> tuple[object, ...]:
    return ()
