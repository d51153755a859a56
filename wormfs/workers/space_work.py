"""What workers on file content share: the files below a directory, a client for their bytes, and rests."""

import logging
import stat
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Self, TypeAlias

import trio

from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.stripe_content import whole_bytes
from wormfs.client.filesystem import FileSystem, open_filesystem
from wormfs.client.options import ClientOptions
from wormfs.core.pacing import REST_MAX_S
from wormfs.master.mirror_gate import PACKING_LABEL
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1.metadata_pb2 import FileMapReply
from wormfs.workers.name_walk import NameWalk
from wormfs.workers.tally import JobTally

log = logging.getLogger(__name__)

SESSION_LABEL = PACKING_LABEL
FILES_AT_ONCE = 100
"""Looking at so many files takes some milliseconds, in which the master answers nobody."""
REST = 4.0
"""While users are busy, the work rests so many times as long as it worked."""
PROBE_REST = 0.1
"""A job always rests so many times as long as it worked, to see whether requests of users arrive."""
FOUND_MAX = 20
NOTED_MAX = 250_000
"""So many places that have changed are remembered. A scan finds the others."""
SCAN_S = 86400.0
"""So often everything is looked at, for what no change has reported."""
_OPTIONS = ClientOptions(
    cache_bytes=16 << 20,
    block_cache_bytes=0,
    pack_cache_bytes=16 << 20,
    early_answers=False,
    own_answers=False,
)

Connect: TypeAlias = Callable[[], AbstractAsyncContextManager[FileSystem]]


def connector(addresses: Sequence[str]) -> Connect:
    """Opens clients of the cluster at these addresses."""
    return partial(open_filesystem, addresses, label=SESSION_LABEL, options=_OPTIONS)


async def read_by_map(fs: FileSystem, shown: FileMapReply) -> bytes:
    """The bytes of a file of at most one stripe, without an open or a lease.

    Raises NoKeyError; DataLossError, also if the stripes were replaced after the map was read.
    """
    size_bytes = shown.attributes.size_bytes
    await fs.keys.have_keys(shown.extents)
    file = InodeState.of_map(shown, fs.keys.decrypted(shown.extents, shown.attributes.stripe_size_bytes))
    buffer = bytearray(max([size_bytes, *map(whole_bytes, file.stripes.values())]))
    await fs.reader.fill_base(file, 0, buffer)
    return bytes(memoryview(buffer)[:size_bytes])


class EndedError(Exception):
    """An administrator has ended the job."""


class FilesBelow:
    """`async for inodes in FilesBelow(machine, top)`: a file, or all files below a directory."""

    def __init__(self, machine: Machine, top: int) -> None:
        self._names = NameWalk(machine, top)
        self._left = [top]

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> list[int]:
        if not self._left:
            page = await anext(self._names)
            self._left = [entry.inode for entry in page.entries if stat.S_ISREG(entry.mode)]
        found, self._left = self._left[:FILES_AT_ONCE], self._left[FILES_AT_ONCE:]
        return found


class Shift:
    """One pass of packing or dedup. Made by `shift`."""

    def __init__(
        self,
        machine: Machine,
        connect: Connect,
        stack: AsyncExitStack,
        tally: JobTally | None,
        goes_on: Callable[[], bool],
        gently: bool,
    ) -> None:
        self._gently = gently
        self._machine = machine
        self._connect = connect
        self._stack = stack
        self._tally = tally
        self._goes_on = goes_on
        self._client: FileSystem | None = None
        self._began_s = trio.current_time()
        self.skipped: set[int] = set()

    async def client(self) -> FileSystem:
        """A client, because stripes may be encrypted. The first call connects; it must be in no nursery."""
        if self._client is None:
            self._client = await self._stack.enter_async_context(self._connect())
        return self._client

    def advance(self, length_bytes: int) -> None:
        """Count bytes as done."""
        if self._tally is not None:
            self._tally.advance(trio.current_time(), length_bytes)

    def skip(self, inode: int, why: str) -> None:
        """Report that a file stays as it is."""
        line = f"inode {inode} is left as it is: {why}"
        log.warning("%s", line)
        self.skipped.add(inode)
        tally = self._tally
        if tally is not None and len(tally.found) < FOUND_MAX and line not in tally.found:
            tally.found += (line,)

    async def rest(self, *, is_urgent: bool = False) -> None:
        """Let users come first, unless they would soon have to wait for this work. Raises EndedError."""
        worked_s = 0.0 if is_urgent else trio.current_time() - self._began_s
        requests = self._machine.request_count
        await trio.sleep(PROBE_REST * worked_s)
        if self._gently or self._machine.request_count != requests:
            await trio.sleep(min(REST * worked_s, REST_MAX_S))
        if not self._goes_on():
            raise EndedError
        self._began_s = trio.current_time()


@asynccontextmanager
async def shift(
    machine: Machine,
    connect: Connect,
    tally: JobTally | None = None,
    goes_on: Callable[[], bool] = lambda: True,
    *,
    gently: bool = False,
) -> AsyncIterator[Shift]:
    """A pass; for a job with its `tally`. The block ends early once `goes_on` returns False.

    `gently`: nobody waits for the work, so it always rests as if users were busy.
    """
    try:
        async with AsyncExitStack() as stack:
            yield Shift(machine, connect, stack, tally, goes_on, gently)
    except EndedError:
        return
