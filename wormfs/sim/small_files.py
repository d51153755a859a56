"""Simulated programs that also make small files, and read those of other mounts.

Each file has a new name, and is written once. So it is one block of content_model.py: its number is 0 while
the file is missing or empty, and 1 when it has its bytes. The `write` lasts from the create to the close.
Some files first get a draft, which counts as empty, and are then overwritten with O_TRUNC. A long
file also counts as empty while some of its stripes are missing.
"""

import os
from dataclasses import dataclass, field
from typing import NamedTuple

from wormfs.client.content.entries import Handle
from wormfs.core.content.packs import FILE_MIN_BYTES
from wormfs.core.errors import NotFoundError, WormError
from wormfs.sim.history import SimulatedCall, SimulatedOperation
from wormfs.sim.names import NamesMount
from wormfs.sim.node import CHUNK_BYTES

KINDS = ("write", "read")
"""Of these operations in the history. Their first argument is the file's index."""
WRITE_SHARE = 0.15
FSYNC_SHARE = 0.2
READ_SHARE = 0.3
"""The share of operations that read the newest file, if another mount has made it."""
NEWEST = 3
OVERWRITTEN_EVERY = 3
SIZE_MAX_BYTES = 900
PACKED_SIZES_BYTES = (FILE_MIN_BYTES, SIZE_MAX_BYTES)
STRIPE_BYTES = 2 * CHUNK_BYTES
LONG_SIZES_BYTES = (1, 3 * STRIPE_BYTES)


class SmallFile(NamedTuple):
    """A file that a program has begun to make."""

    mount: str
    data: bytes

    @property
    def draft(self) -> bytes:
        """Other bytes, of another length."""
        return bytes(255 - byte for byte in self.data)[: len(self.data) * 7 // 8] + b"draft"

    def may_hold(self, found: bytes) -> bool:
        """Whether these are whole stripes of the file or of its draft, with holes for the missing ones."""
        ranges = [slice(at, at + STRIPE_BYTES) for at in range(0, len(found), STRIPE_BYTES)]
        return any(
            all(
                found[each] == whole[each] or (each.stop < len(found) and not any(found[each]))
                for each in ranges
            )
            for whole in (self.draft, self.data)
        )


@dataclass
class SmallFiles:
    """The directory that all mounts use. A file's name is its index in `files`."""

    directory: int = 0
    sizes_bytes: tuple[int, int] = (1, 300)  # of the shortest and the longest file
    files: list[SmallFile] = field(default_factory=list)
    keeps_closed: bool = False  # the faults of the run excuse no loss of a closed file


class SmallFilesMount(NamesMount):
    """A simulated mount whose programs also write and read small files. `small` is set before it runs."""

    small: SmallFiles

    async def act(self, program: int) -> None:
        """Do one random operation."""
        files, chance = self.small.files, self._random.random()
        if chance < WRITE_SHARE:
            await self._write_new()
        elif chance < WRITE_SHARE + READ_SHARE and files and files[-1].mount != self.name:
            await self._read(len(files) - 1)
        else:
            await super().act(program)

    async def _write_new(self) -> None:
        """Make a file. After an error nobody knows whether it has its bytes."""
        fs, random, index = self._fs, self._random, len(self.small.files)
        data = random.randbytes(random.randint(*self.small.sizes_bytes))
        self.small.files.append(SmallFile(self.name, data))
        syncs = random.random() < FSYNC_SHARE
        # No loss of the mount excuses a write that was synced: the history has it as another client's.
        client = f"{self.alias} with fsync" if syncs or self.small.keeps_closed else self.alias
        call = self._history.begin(client, SimulatedOperation("write", (index, 1)))
        handle: Handle | None = None
        try:
            _, handle = await fs.create(self.small.directory, b"%d" % index, 0o644, 0, 0, os.O_WRONLY)
            if index % OVERWRITTEN_EVERY == 1:
                await fs.write(handle, 0, self.small.files[index].draft)
                await (fs.fsync if index % 2 else fs.flush)(handle)
                closed, handle = handle, None
                await fs.release(closed)
                handle = await fs.open(closed.inode, os.O_WRONLY | os.O_TRUNC)
            await fs.write(handle, 0, data)
            await (fs.fsync if syncs else fs.flush)(handle)
        except WormError as error:
            self._trace.note(self.name, f"{call}: {type(error).__name__}")
        else:
            self._end(call, ())
        if handle is not None:
            await fs.release(handle)

    async def _read(self, index: int) -> bool:
        """Read a file, and check its bytes. Returns whether it could be read."""
        call = self._history.begin(self.alias, SimulatedOperation("read", (index,)))
        try:
            data = await self._content(b"%d" % index)
        except WormError as error:
            self._trace.note(self.name, f"{call}: {type(error).__name__}")
            return False
        file = self.small.files[index]
        if not file.may_hold(data):
            self._problems.append(f"{self.alias} reads {len(data)} wrong bytes from small file {index}")
        self._end(call, (int(data == file.data),))
        return True

    async def _content(self, name: bytes) -> bytes:
        fs = self._fs
        try:
            entry = await fs.lookup(self.small.directory, name)
        except NotFoundError:
            return b""
        handle = await fs.open(entry.attributes.inode, os.O_RDONLY)
        try:
            return bytes(await fs.read(handle, 0, 2 * self.small.sizes_bytes[1]))
        finally:
            await fs.release(handle)

    def _end(self, call: SimulatedCall, told: tuple[object, ...]) -> None:
        self._history.end(call, told)
        self._trace.note(self.name, str(call))

    async def read_newest(self) -> None:
        """Read the last files that other mounts have made."""
        theirs = [index for index, file in enumerate(self.small.files) if file.mount != self.name]
        for index in reversed(theirs[-NEWEST:]):
            await self._read(index)

    async def look_at_all(self) -> None:
        """As NamesMount, and read every small file."""
        await super().look_at_all()
        for index in range(len(self.small.files)):
            await self.insist(lambda index=index: self._read(index))  # type: ignore[misc]
