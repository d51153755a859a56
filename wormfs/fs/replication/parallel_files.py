"""Writes the files of a stream in parallel, so that they share the syncs of the disks and of the log.

Files do not depend on each other. A directory is made at once, and gets its times and attributes when the
files below it are written. Hard links, moves and removals wait for all records before them.
"""

import stat
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from itertools import takewhile

import trio

from wormfs.core.errors import NotPermittedError, WormError
from wormfs.fs.replication.writer import TreeWriter
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamRecord
from wormfs.system.nurseries import plain_nursery

FILES_AT_ONCE = 128
BYTES_AT_ONCE = 8 << 20
FILE_MAX_BYTES = 1 << 20
"""A file's records wait in memory until its last one has come. With more bytes it is written alone."""


def _begins_independent_file(record: StreamRecord) -> bool:
    begin, change = record.begin, record.begin.change
    if not change.HasField("new") or stat.S_ISDIR(change.new.mode) or begin.link or change.xattrs_left_out:
        return False
    return not (begin.base and change.new.flags)  # a mirror notes where a sealed file comes from


def _begins_directory(record: StreamRecord) -> bool:
    return stat.S_ISDIR(record.begin.change.new.mode) and not record.begin.change.moved


def _finishes_subdirectory(record: StreamRecord) -> bool:
    return stat.S_ISDIR(record.finish.new.mode) and bool(record.finish.path)


class ParallelFiles:
    """Stands in front of a TreeWriter. Its methods raise WormError, also for an earlier record."""

    def __init__(self, writer: TreeWriter, nursery: trio.Nursery) -> None:
        self._writer = writer
        self._nursery = nursery
        self._arriving: list[StreamRecord] = []  # of one path
        self._arriving_bytes = 0
        self._running: dict[trio.Event, bytes] = {}  # the path of each task, by the event of its end
        self._running_bytes = 0
        self._ended = trio.Event()
        self._refused: list[StreamRecord] = []  # of files that met a flag or lock, then of directories
        self._failure: WormError | None = None

    async def follow(self, record: StreamRecord) -> None:
        """Do what one record says, now or before the next `sync` returns."""
        is_independent = _begins_independent_file(record) or _finishes_subdirectory(record)
        if self._continues_file(record) or (is_independent and not self._arriving):
            self._arriving.append(record)
            self._arriving_bytes += record.ByteSize()
            if record.HasField("finish"):
                await self._start()
            elif self._arriving_bytes > FILE_MAX_BYTES:
                await self._catch_up()
        else:
            if self._arriving or not _begins_directory(record):
                await self._catch_up()
            await self._writer.follow(record)

    async def sync(self) -> None:
        """Make durable what the records so far say."""
        await self._catch_up()
        await self._writer.sync()

    def _continues_file(self, record: StreamRecord) -> bool:
        path = record.content.path or record.finish.path
        return bool(self._arriving) and path == self._arriving[0].begin.change.path

    def _take_arriving(self) -> list[StreamRecord]:
        taken, self._arriving, self._arriving_bytes = self._arriving, [], 0
        return taken

    async def _start(self) -> None:
        """Write the records that have arrived, in a task."""
        last, path = self._arriving[-1], self._arriving[-1].finish.path
        await self._wait(FILES_AT_ONCE - 1)
        below = self._tasks_below(path) if _finishes_subdirectory(last) else []
        sibling, done, size_bytes = self._writer.sibling(path), trio.Event(), self._arriving_bytes
        self._running[done] = path
        self._running_bytes += size_bytes
        self._nursery.start_soon(self._write, sibling, self._take_arriving(), size_bytes, below, done)

    def _tasks_below(self, directory: bytes) -> list[trio.Event]:
        """They were started last, because a stream is depth first."""
        prefix = directory + b"/"
        return list(takewhile(lambda each: self._running[each].startswith(prefix), reversed(self._running)))

    async def _write(
        self,
        writer: TreeWriter,
        records: list[StreamRecord],
        size_bytes: int,
        below: list[trio.Event],
        done: trio.Event,
    ) -> None:
        for each in below:
            if not each.is_set():  # else the wait would still cost a turn of the scheduler
                await each.wait()
        if self._refused and _finishes_subdirectory(records[0]):
            self._refused += records  # a file that is written again changes its directory's mtime
        else:
            await self._attempt(writer, records)
        del self._running[done]
        self._running_bytes -= size_bytes
        done.set()
        self._ended.set()

    async def _attempt(self, writer: TreeWriter, records: list[StreamRecord]) -> None:
        try:
            await writer.follow_path(records)
        except NotPermittedError:
            self._refused += records
            with suppress(WormError):  # the file is written again
                await writer.close()
        except WormError as error:
            self._failure = self._failure or error

    async def _wait(self, running_max: int) -> None:
        while self._failure is None and self._has_more_than(running_max):
            self._ended = trio.Event()
            await self._ended.wait()
        if self._failure is not None:
            raise self._failure
        if self._refused and running_max:  # else they could fill the memory
            await self._wait(0)
        elif self._refused:
            refused, self._refused = self._refused, []
            await self._writer.repeat(refused)

    def _has_more_than(self, running_max: int) -> bool:
        is_full = bool(self._running) and self._running_bytes + self._arriving_bytes > BYTES_AT_ONCE
        return is_full or len(self._running) > running_max

    async def _catch_up(self) -> None:
        await self._wait(0)
        for record in self._take_arriving():
            await self._writer.follow(record)


@asynccontextmanager
async def parallel_files(writer: TreeWriter) -> AsyncIterator[ParallelFiles]:
    """The block ends when the files that it has begun are written, or have failed."""
    async with plain_nursery() as nursery:
        yield ParallelFiles(writer, nursery)
