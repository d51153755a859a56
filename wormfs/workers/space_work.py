"""What workers on file content share: the files below a directory, a client for their bytes, and rests."""

import logging
import stat
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncExitStack,
    asynccontextmanager,
    suppress,
)
from functools import partial
from typing import NamedTuple, Self, TypeAlias

import trio

from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.stripe_content import whole_bytes
from wormfs.client.filesystem import FileSystem, open_filesystem
from wormfs.client.options import ClientOptions
from wormfs.core.errors import WormError
from wormfs.core.pacing import REST_MAX_S
from wormfs.master.mirror_gate import PACKING_LABEL
from wormfs.master.nodes import Nodes
from wormfs.master.pacer import WORK_S
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1.metadata_pb2 import FileMapReply
from wormfs.system.worker import item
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
            self._left = list(dict.fromkeys(each.inode for each in page.entries if stat.S_ISREG(each.mode)))
        found, self._left = self._left[:FILES_AT_ONCE], self._left[FILES_AT_ONCE:]
        return found


class SpaceWork(NamedTuple):
    """The parts of the master that compaction and dedup use."""

    machine: Machine
    nodes: Nodes
    master: MasterService
    connect: Connect

    @asynccontextmanager
    async def shift(
        self,
        tally: JobTally | None = None,
        goes_on: Callable[[], bool] = lambda: True,
        *,
        gently: bool = False,
        is_urgent: Callable[[], bool] = bool,
    ) -> AsyncIterator[Shift]:
        """A pass; for a job with its `tally`. The block ends early once `goes_on` returns False.

        `gently`: nobody waits for the work, so it always rests as if users were busy. It does not rest while
        it `is_urgent`: users would soon have to wait for it.
        """
        with suppress(EndedError):
            async with AsyncExitStack() as stack:
                yield Shift(self, stack, tally, goes_on, gently, is_urgent)


class Shift:
    """One pass of compaction or dedup. Made by `SpaceWork.shift`."""

    def __init__(
        self,
        space: SpaceWork,
        stack: AsyncExitStack,
        tally: JobTally | None,
        goes_on: Callable[[], bool],
        gently: bool,
        is_urgent: Callable[[], bool],
    ) -> None:
        self.machine, self.nodes, self.master, self._connect = space
        self.is_job = tally is not None
        self._gently = gently
        self._is_urgent = is_urgent
        self._stack = stack
        self._tally = tally
        self._goes_on = goes_on
        self._client: FileSystem | None = None
        self._began_s = trio.current_time()
        self.skipped: set[int] = set()

    def item(self, key: str) -> AbstractContextManager[None]:
        """An item of the round. Every expected error ends a job's pass, because the job must report it."""
        return item(key, passes=(WormError, EndedError)) if self.is_job else item(key)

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

    async def rest(self) -> None:
        """Let users come first. Raises EndedError."""
        worked_s = 0.0 if self._is_urgent() else trio.current_time() - self._began_s
        requests = self.machine.request_count
        await trio.sleep(PROBE_REST * worked_s)
        if self._gently or self.machine.request_count != requests:
            await trio.sleep(min(REST * worked_s, REST_MAX_S))
        if not self._goes_on():
            raise EndedError
        self._began_s = trio.current_time()

    async def rest_if_due(self) -> None:
        """As `rest`, after a step that may have been very short."""
        if trio.current_time() - self._began_s >= WORK_S:
            await self.rest()
