"""Simulated programs that read and write one file: with small writes, whole stripes, holes and copies.

Copies come from a file that nobody changes. The two files share stripes then.

Each write puts one number into all bytes that it writes. A read of a block must find one number only.
"""

import os
from collections.abc import Awaitable, Callable

import trio

from wormfs.client.content.entries import Handle
from wormfs.core.errors import DataLossError, NoSpaceError, UnavailableError, WormError
from wormfs.core.layout.holes import KEEP_SIZE, PUNCH_HOLE
from wormfs.core.limits import HOLE_BLOCK_BYTES
from wormfs.sim.history import SimulatedCall, SimulatedOperation
from wormfs.sim.mount import SimMount

BLOCKS = 6
STRIPE_BLOCKS = 4
STRIPE_BYTES = STRIPE_BLOCKS * HOLE_BLOCK_BYTES
SMALL_BYTES = 100
_NUMBERS = 255
READABLE_S = 30.0
DIES_SHARE = 0.25
"""The share of fsyncs after which the mount is killed at once."""
_KINDS = {"read": 8, "write": 6, "block": 2, "stripe": 2, "punch": 2, "copy": 3, "fsync": 3, "reopen": 1}
SCATTERED_KINDS = _KINDS | {"read": 16, "write": 20, "stripe": 3}
REPEATING_KINDS = _KINDS | {"read": 16, "repeat": 10}
ORIGINALS = (31, 32, 33)
"""The numbers in the stripes of the file that is copied."""


def original_bytes() -> bytes:
    """The content of the file that is copied."""
    return b"".join([bytes([number]) * STRIPE_BYTES for number in ORIGINALS])


class FilesMount(SimMount):
    """A mount whose program has the file open; `inode` is set before it runs."""

    kinds = _KINDS  # of operations, with their weights
    inode = 0
    originals = 0  # inode of the file that is copied
    _refusal: WormError | None = None  # the last one
    _handle: Handle
    _originals: Handle

    async def begin(self) -> None:
        """Open the files."""
        if self.inode:
            self._handle = await self._fs.open(self.inode, os.O_RDWR)
            self._originals = await self._fs.open(self.originals, os.O_RDONLY)

    def leases_expired(self) -> None:
        """Other mounts may read the old content now, although this mount may save its bytes later."""
        self._history.doubt(self.alias)

    async def act(self, program: int) -> None:
        """Do one random operation."""
        random = self._random
        kind = self.choose(self.kinds)
        first = random.randrange(BLOCKS)
        if kind == "read":
            await self.read(first)
        elif kind == "write":
            await self._write(first, 1, SMALL_BYTES)
        elif kind == "block":
            await self._write(first, 1, HOLE_BLOCK_BYTES)
        elif kind == "stripe":
            await self._write(0, STRIPE_BLOCKS, HOLE_BLOCK_BYTES)
        elif kind == "repeat":  # work for dedup
            await self._write(0, STRIPE_BLOCKS, HOLE_BLOCK_BYTES, random.choice(ORIGINALS))
        elif kind == "punch":
            count = random.randint(1, BLOCKS - first)
            mode, start, length = KEEP_SIZE | PUNCH_HOLE, first * HOLE_BLOCK_BYTES, count * HOLE_BLOCK_BYTES
            await self._change(first, count, 0, lambda: self._fs.allocate(self._handle, mode, start, length))
        elif kind == "copy":
            await self._copy(random.randrange(len(ORIGINALS)))
        elif kind == "fsync":
            if await self.sync() and not self.hurry.is_set() and random.random() < DIES_SHARE:
                self.die()
        else:
            await self._reopen()

    async def read(self, block: int) -> bool:
        """Read the first bytes of a block. Returns whether they could be read."""
        call = self._history.begin(self.alias, SimulatedOperation("read", (block,)))
        try:
            data = bytes(await self._fs.read(self._handle, block * HOLE_BLOCK_BYTES, SMALL_BYTES))
        except WormError as error:
            self._failed(call, error)
            return False
        if len(data) != SMALL_BYTES or len(set(data)) > 1:
            self._problems.append(f"{self.alias} reads {len(data)} bytes of {sorted(set(data))} as {block}")
        self._end(call, (data[0],))
        return True

    async def _write(self, first: int, count: int, block_bytes: int, number: int = 0) -> None:
        number = number or self._random.randint(1, _NUMBERS)
        data = bytes([number]) * (block_bytes * count)
        start = first * HOLE_BLOCK_BYTES
        await self._change(first, count, number, lambda: self._fs.write(self._handle, start, data))

    async def _copy(self, original: int) -> None:
        """Copy a stripe to the file's beginning."""
        start = original * STRIPE_BYTES
        source, target = self._originals, self._handle
        await self._change(
            0,
            STRIPE_BLOCKS,
            ORIGINALS[original],
            lambda: self._fs.copy_range(source, start, target, 0, STRIPE_BYTES),
        )

    async def _change(self, first: int, count: int, number: int, do: Callable[[], Awaitable[object]]) -> None:
        """Change blocks. The model has one call for each, because each is a file of its own there."""
        calls = [
            self._history.begin(self.alias, SimulatedOperation("write", (block, number)))
            for block in range(first, first + count)
        ]
        try:
            await do()
        except WormError as error:
            self._failed(calls[0], error)
            return
        for call in calls:
            self._end(call, ())

    def _end(self, call: SimulatedCall, told: tuple[object, ...]) -> None:
        self._history.end(call, told)
        self._trace.note(self.name, str(call))

    def _failed(self, call: SimulatedCall, error: WormError) -> None:
        """A call failed, and nobody knows if it was done. The error may report a loss of earlier writes."""
        self._trace.note(self.name, f"{call}: {type(error).__name__}")
        self._refusal = error
        if not isinstance(error, UnavailableError | NoSpaceError):
            self._history.lose(self.alias)

    async def sync(self) -> bool:
        """Make all written bytes durable."""
        begun = self._history.begin_sync()
        try:
            await self._fs.fsync(self._handle)
        except WormError as error:
            self._trace.note(self.name, f"cannot fsync: {type(error).__name__}")
            if not isinstance(error, UnavailableError | NoSpaceError):
                self._history.lose(self.alias)
            return False
        self._history.end_sync(self.alias, begun)
        self._trace.note(self.name, "has synced")
        return True

    async def _reopen(self) -> None:
        """Close the file and open it again. What close cannot save is given up."""
        try:
            await self._fs.flush(self._handle)
        except WormError as error:
            self._trace.note(self.name, f"closes with {type(error).__name__}")
            self._history.lose(self.alias)
        await self._fs.release(self._handle)
        while True:
            try:
                self._handle = await self._fs.open(self.inode, os.O_RDWR)
            except UnavailableError:
                continue
            return

    async def read_all(self) -> None:
        """Read each block, and what was copied. All nodes are up: what cannot be read for long is lost."""
        with trio.move_on_after(READABLE_S) as patience:
            for block in range(BLOCKS):
                await self.insist(lambda block=block: self.read(block))  # type: ignore[misc]
            await self.insist(self._check_originals)
        if patience.cancelled_caught:
            kind = "lost" if isinstance(self._refusal, DataLossError) else "no progress"
            self._problems.append(f"{kind}: {self.alias} cannot read: {self._refusal}")

    async def _check_originals(self) -> bool:
        """Check that the copied file is unchanged. Returns whether it could be read."""
        try:
            data = bytes(await self._fs.read(self._originals, 0, 1 << 30))
        except WormError as error:
            self._trace.note(self.name, f"cannot read the originals: {type(error).__name__}")
            self._refusal = error
            return False
        if data != original_bytes():
            self._problems.append(f"the copied file has changed: {len(data)} bytes of {sorted(set(data))}")
        return True
