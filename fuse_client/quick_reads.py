"""Answers READ requests without a task: at once from memory, or by a plan for the data threads."""

import logging
import struct
from types import EllipsisType
from typing import TYPE_CHECKING

from fuse_client import counters, native, turns
from fuse_client.handlers import MountOperations
from fuse_client.kernel_tables import KernelTables
from fuse_client.notify import find_fuse_descriptor
from fuse_client.raw_requests import Opcode, answers_at_once, runs_beside
from wormfs.rpc.native_link import has_threads

if TYPE_CHECKING:
    from wormfs.client.filesystem import FileSystem

_log = logging.getLogger(__name__)
_READ_IN = struct.Struct("=QQI")  # fh, offset, size; more follows


class QuickReads:
    """The handler of one mount."""

    def __init__(self, filesystem: FileSystem, tables: KernelTables, operations: MountOperations) -> None:
        self._filesystem = filesystem
        self._plans = filesystem.plans
        self._may_fill = filesystem.pages.may_fill
        self._reads = operations.reads
        self._files = tables.files
        self._count = counters.counter("read")
        self._pages = tables.pages
        self._planned: dict[int, tuple[int, bytes]] = {}  # the inode and the request, by `unique`

    @answers_at_once(Opcode.READ)
    def read(self, inode: int, body: bytes) -> bytes | memoryview | EllipsisType | None:
        """Read bytes that are in memory, or in one chunk."""
        number, offset_bytes, length_bytes = _READ_IN.unpack_from(body)
        opened = self._files.get(number)
        self._plans.collect()
        if not self._may_fill(opened.handle):
            return None
        unique, request = native.requests.current()
        content = self._filesystem.read_now(
            opened.handle, offset_bytes, length_bytes, turns.others_wait, unique
        )
        if content is None and unique not in self._plans:
            return None
        self._reads.note(opened)
        if content is None:
            self._planned[unique] = inode, request
            self._pages.add(inode)
            return ...
        counters.traffic.read_bytes += len(content)
        return content

    @runs_beside
    async def run(self) -> None:
        """Let the data threads answer, until cancelled. The device must stay open that long."""
        turns.before_tasks.append(self._plans.before_tasks)
        try:
            if has_threads():
                await self._plans.run(find_fuse_descriptor(), self._ended)
        except OSError as error:
            _log.warning("the mount's main thread answers all reads: %s", error.strerror)
        finally:
            turns.before_tasks.remove(self._plans.before_tasks)

    def _ended(self, unique: int, length_bytes: int, took_s: float) -> None:
        inode, request = self._planned.pop(unique)
        self._pages.remove(inode)
        if length_bytes:
            counters.traffic.read_bytes += length_bytes
            self._count(took_s)
        else:
            turns.serve_again(request)
