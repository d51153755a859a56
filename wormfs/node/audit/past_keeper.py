"""Keeps the history of this node's replica of the metadata: who changed what.

The work is done by `python -m wormfs.metadata.history`, a process of its own: the node itself only starts it.
"""

import json
import logging
import signal
import subprocess
import sys
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

import trio

from wormfs.audit.search import AuditQuery
from wormfs.core.errors import CursorExpiredError, UnavailableError
from wormfs.core.objects.object_event import EventBatch, EventQuery, ObjectEvent
from wormfs.metadata.history import past
from wormfs.metadata.history.feed import LoggedChange
from wormfs.metadata.history.history import SEARCH_S, Task
from wormfs.metadata.history.past import LogSpan
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.log import disks
from wormfs.metadata.log.spare_disks import free_bytes
from wormfs.metadata.state.files import state_path
from wormfs.rpc.stream_client import CallReply
from wormfs.rpc.v1 import audit_pb2
from wormfs.system.worker import NodeWorker

LOOK_S = 10.0
WAITING_MAX = 16
"""Segments that wait to be condensed. With more, the oldest are given up."""
FREE_BYTES = 1 << 30
"""With less free space on a metadata disk no segment waits there: the log and the state need the space."""
log = logging.getLogger(__name__)


class PastKeeper:
    """The history in `folder`. `keeper` is called at each use: a replica may get another one."""

    def __init__(self, keeper: Callable[[], StateKeeper], folder: Path, keep_bytes: int) -> None:
        self._keeper = keeper
        self.folder = folder
        self._keep_bytes = keep_bytes

    async def run(self) -> None:
        """Condense segments when the log leaves some, until cancelled."""
        worker = NodeWorker(
            "history",
            "condenses old log entries for the audit",
            log,
            level=logging.WARNING,
            errors=(OSError, UnavailableError),
            failing="the history of changes is not kept now",
        )
        await worker.run(self._condense_waiting, LOOK_S, at_once=True)

    async def _condense_waiting(self) -> None:
        if waiting := await trio.to_thread.run_sync(_waiting, self._keeper().copy_disks()):
            await self._condense(idle=waiting < WAITING_MAX / 2)

    async def _condense(self, *, idle: bool) -> list[LogSpan]:
        """Returns the gaps."""
        lines = []
        async with _program(self._task(idle=idle)) as process:
            with suppress(trio.BrokenResourceError):
                lines = [line async for line in _lines(process)]
            if await process.wait():
                raise UnavailableError("the program that condenses the metadata log failed")
        return [LogSpan(*json.loads(line)["gap"]) for line in lines]

    async def gaps(self) -> list[LogSpan]:
        """The parts of the log that this replica never had. Raises UnavailableError."""
        return await self._condense(idle=False)

    def _task(self, **more: Any) -> Task:
        keeper = self._keeper()
        return Task(
            disks=[str(disk) for disk in keeper.copy_disks()],
            database=str(state_path(keeper.disk)),
            folder=str(self.folder),
            keep_bytes=self._keep_bytes,
            durable=keeper.log.durable_sequence,
            **more,
        )

    async def _settled_task(self, **more: Any) -> Task:
        """A task that sees all changes that were answered."""
        keeper = self._keeper()
        async with keeper.source.settled():
            keeper.commit()
        return self._task(**more)

    async def search(
        self, wanted: AuditQuery, fill: Callable[[LogSpan], Awaitable[None]]
    ) -> AsyncGenerator[dict[str, Any]]:
        """The wanted changes, from new to old; a record with `problem` says what may be missing.

        `fill` is called for each part of the log that this replica never had, and may `take` it from others.
        """
        async with aclosing(self._results(await self._settled_task(search=asdict(wanted)), fill)) as results:
            async for result in results:
                yield result

    async def feed(
        self, after: int, fill: Callable[[LogSpan], Awaitable[None]]
    ) -> tuple[list[LoggedChange], int]:
        """A `Source` of the change feed. `fill`: as for `search`."""
        changes = []
        async with aclosing(self._results(await self._settled_task(feed=True, after=after), fill)) as results:
            async for result in results:
                if isinstance(result, list):
                    changes.append(LoggedChange(*result))
                elif "through" in result:
                    return changes, result["through"]
                elif "expired" in result:
                    raise CursorExpiredError(result["expired"])
        raise UnavailableError("the changes cannot be read now; the log of the master's node says why")

    async def object_events(
        self, after: int, query: EventQuery, fill: Callable[[LogSpan], Awaitable[None]]
    ) -> EventBatch:
        """A `Source` of the object feed. `fill`: as for `search`."""
        events, task = [], await self._settled_task(feed=True, after=after, objects=list(query))
        async with aclosing(self._results(task, fill)) as results:
            async for result in results:
                if isinstance(result, list):
                    events.append(ObjectEvent(*result))
                elif "batch" in result:
                    return EventBatch(events, *result["batch"])
        raise UnavailableError("the events cannot be read now; the log of the master's node says why")

    async def _results(self, task: Task, fill: Callable[[LogSpan], Awaitable[None]]) -> AsyncGenerator[Any]:
        async with _program(task) as process, aclosing(_lines(process)) as lines:
            async for line in lines:
                told = json.loads(line)
                if not told:
                    break
                if (gap := LogSpan(*told["gap"])).last > task.after:
                    await fill(gap)
            assert process.stdin is not None
            with suppress(trio.BrokenResourceError):  # it failed already
                await process.stdin.send_all(b"\n")
            async for line in lines:
                yield json.loads(line)
            status = await process.wait()
            if status == -signal.SIGALRM:
                yield {
                    "problem": f"the search took over {SEARCH_S} s: ask for less, for instance with --since"
                }
            elif status:
                yield {"problem": "the search for changes failed; the log of the master's node says why"}

    async def part(self, after: int, through: int) -> bytes:
        """A serialized PastEntries with the first entries of this range; empty if there are none here."""
        async with _program(await self._settled_task(after=after, through=through)) as process:
            assert process.stdout is not None
            return b"".join([piece async for piece in process.stdout])

    async def fetch(
        self,
        gap: LogSpan,
        ask: Callable[[audit_pb2.ReadPastRequest], Awaitable[CallReply[audit_pb2.PastEntries]]],
    ) -> LogSpan:
        """Keep what one other replica has of a gap. Returns the rest, from the first entry that it lacks."""
        first, after = gap.first, gap.first - 1
        while after < gap.last:
            part = (await ask(audit_pb2.ReadPastRequest(after=after, through=gap.last))).message
            if part.last_sequence <= after:
                break
            # A master's newest entries may never be committed.
            del part.entries[sum(each.sequence <= gap.last for each in part.entries) :]
            after = part.last_sequence = min(part.last_sequence, gap.last)
            await self.take(part)
            if part.first_sequence <= first:
                first = after + 1
        return LogSpan(first, gap.last)

    async def take(self, part: audit_pb2.PastEntries) -> None:
        """Keep a part that another replica had."""
        await trio.to_thread.run_sync(past.save, self.folder, part)


def _waiting(folders: list[Path]) -> int:
    """How many segments wait. Makes the folder for them on each disk, and gives up the oldest of too many."""
    found = 0
    for folder in folders:
        (folder / "metadata" / "past").mkdir(exist_ok=True)
        waiting = disks.past_segments(folder)
        space = WAITING_MAX if free_bytes(folder) > FREE_BYTES else 0
        for first in waiting[: max(0, len(waiting) - space)]:
            disks.past_path(folder, first).unlink(missing_ok=True)
        found = max(found, min(len(waiting), space))
    return found


@asynccontextmanager
async def _program(task: Task) -> AsyncGenerator[trio.Process]:
    """The program at work on a task; it ends with the block."""
    command = [sys.executable, "-P", "-m", "wormfs.metadata.history"]
    process = await trio.lowlevel.open_process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        assert process.stdin is not None
        await process.stdin.send_all(json.dumps(asdict(task)).encode() + b"\n")
        yield process
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await process.wait()
            for stream in (process.stdin, process.stdout):
                if stream is not None:
                    await stream.aclose()


async def _lines(process: trio.Process) -> AsyncGenerator[bytes]:
    """The lines that the program prints."""
    assert process.stdout is not None
    rest = b""
    async for piece in process.stdout:
        *whole, rest = (rest + piece).split(b"\n")
        for line in whole:
            yield line
