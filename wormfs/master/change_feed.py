"""Serves the change feed (docs/use/python.md). It is read from the log, so writers pay nothing for it.

Another process turns log entries into batches of changes, for the whole cluster. All watchers share the
batches, and each gets the changes below its directory. Only durable entries count, so none is taken back.

Webhooks and listeners get the feed as events about objects, and share its batches likewise.
"""

import logging
import re
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Set
from itertools import pairwise
from typing import NamedTuple

import trio

from wormfs.core.errors import (
    CursorExpiredError,
    InvalidError,
    NotDirectoryError,
    NotFoundError,
    NotSupportedError,
    UnavailableError,
    WormError,
)
from wormfs.core.namespace.own_names import is_upload_name
from wormfs.core.namespace.paths import split_path
from wormfs.core.objects.object_event import EventBatch, EventQuery
from wormfs.metadata.history.feed import BATCH_CHANGES, LoggedChange, Way
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.changes import drop_hidden_side
from wormfs.rpc.v1 import filesystem_pb2 as pb
from wormfs.system.worker import Worker

log = logging.getLogger(__name__)
WAIT_S = 0.5
"""A request waits this long for its batch. Then its reply is empty, and the client asks again."""
REPLY_CHANGES = 1000
REPLY_BYTES = 1 << 20
CACHED_CHANGES = 3 * BATCH_CHANGES
WANTED_MAX = 64
IDLE_S = 60.0
Source = Callable[[int], Awaitable[tuple[list[LoggedChange], int]]]
"""Gives the first changes after a log entry, and the last entry that they cover. Raises WormError."""
KEPT_S = 10.0
"""A batch has the rights of directories as they were when it was read, so it is not kept for long."""
_CACHED_EVENTS = 3 * BATCH_CHANGES
_REST_S = 0.2
EventSource = Callable[[int, EventQuery], Awaitable[EventBatch]]
"""Gives the first events after a log entry. Raises WormError, OSError."""


class _FeedPage(NamedTuple):
    after: int
    through: int
    changes: list[LoggedChange]
    error: WormError | None = None


class ChangeFeed:
    """`run` must be running. Without a `source` the master keeps no history, and refuses watchers."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self.source: Source | None = None
        self._batches: deque[_FeedPage] = deque(maxlen=256)
        self._wanted: dict[int, None] = {}  # the entries after which a batch should begin, in order
        self._arrived = trio.Event()
        self._worker = Worker("change-feed", "reads the log for watchers", log)

    def _cursor(self, sequence: int) -> str:
        # A restore adds 2^32 to the epoch, and gives the numbers of lost entries out again.
        return f"{self._machine.epoch >> 32}-{sequence}"

    def _sequence_of(self, cursor: str) -> int:
        if not re.fullmatch(r"[0-9]{1,10}-[0-9]{1,19}", cursor):
            raise InvalidError("that is no cursor: pass the `cursor` of a change, such as 0-1234")
        sequence = int(cursor.partition("-")[2])
        if cursor != self._cursor(sequence) or sequence > self._machine.sequence:
            raise CursorExpiredError("the cursor is from another cluster, or from before a restore")
        return sequence

    async def read(self, request: pb.ReadChangesRequest) -> pb.ReadChangesReply:
        """One page of the changes below a directory. Raises WormError."""
        if self.source is None:
            raise NotSupportedError(
                "the master keeps no changes: set `audit.keep_changes` and `home` of its node"
            )
        last = self._machine.sequence
        after = self._sequence_of(request.cursor) if request.cursor else last
        if after == last:
            self._check_directory(request.inode)
            await self._machine.log.wait_durable(last)
            return pb.ReadChangesReply(cursor=self._cursor(last), is_current=True)
        with trio.move_on_after(WAIT_S):
            batch = await self._batch_after(after)
            return self._page(batch, _Watched(request), after, last)
        return pb.ReadChangesReply(cursor=request.cursor)

    def _check_directory(self, inode: int) -> None:
        row = self._machine.read(lambda state: state.inodes.get(inode))
        if row is None or not row.nlink:
            raise NotFoundError(f"directory {inode} was removed")
        if not row.is_dir:
            raise NotDirectoryError(f"inode {inode} is not a directory")

    async def _batch_after(self, after: int) -> _FeedPage:
        while (batch := self._cached(after)) is None:
            if len(self._wanted) < WANTED_MAX:
                self._wanted[after] = None
            self._worker.wake()
            await self._arrived.wait()
        if batch.error is not None:
            self._batches.remove(batch)
            raise batch.error
        return batch

    def _cached(self, after: int) -> _FeedPage | None:
        return next((each for each in self._batches if each.after <= after < each.through), None)

    def _page(self, batch: _FeedPage, top: _Watched, after: int, last: int) -> pb.ReadChangesReply:
        reply, through, size_bytes = pb.ReadChangesReply(), batch.through, 0
        for logged, change, following in _below(batch.changes, top, after):
            # An entry may have several changes. Resuming within it repeats them, and loses none.
            is_whole = following != logged.sequence
            change.cursor = self._cursor(logged.sequence - (not is_whole))
            reply.changes.append(change)
            size_bytes += change.ByteSize()
            if is_whole and (len(reply.changes) >= REPLY_CHANGES or size_bytes >= REPLY_BYTES):
                through = logged.sequence
                break
        reply.cursor, reply.is_current = self._cursor(through), through >= last
        return reply

    async def run(self) -> None:
        """Read the batches that watchers wait for, one at a time and at most half of the time."""
        await self._worker.run(self._read_next, IDLE_S, share=0.5)

    async def _read_next(self) -> None:
        if not self._wanted:
            if trio.current_time() - (self._worker.ended_s or 0.0) >= IDLE_S / 2:
                self._batches.clear()
            return
        after = next(iter(self._wanted))
        try:
            if self._cached(after) is None:
                await self._fetch(after)
        finally:
            del self._wanted[after]
            self._arrived.set()
            self._arrived = trio.Event()
            if self._wanted:
                self._worker.wake()

    async def _fetch(self, after: int) -> None:
        assert self.source is not None
        try:
            await self._machine.log.wait_durable(self._machine.sequence)
            changes, through = await self.source(after)
        except OSError as error:
            self._batches.append(
                _FeedPage(after, after + 1, [], UnavailableError(f"the changes cannot be read: {error}"))
            )
        except WormError as error:
            self._batches.append(_FeedPage(after, after + 1, [], error))
        else:
            self._batches.append(_FeedPage(after, through, changes))
        while sum(len(each.changes) for each in self._batches) > CACHED_CHANGES:
            self._batches.popleft()


def _below(
    changes: list[LoggedChange], top: _Watched, after: int
) -> Iterator[tuple[LoggedChange, pb.Change, int]]:
    """The changes below a directory, each with the entry of the next one.

    Of repeated writes only the last.
    """
    seen = (
        _Seen(each, top.place(each), top.place(each, old=True)) for each in changes if each.sequence > after
    )
    wanted = [each for each in seen if each.at is not None or each.old is not None]
    for (logged, at, old), (following, *_) in pairwise([*wanted, _Seen(LoggedChange(0, 0, "", 0, ()))]):
        if logged.kind == following.kind == "modified" and logged.inode == following.inode:
            continue
        change = pb.Change(kind=logged.kind, inode=logged.inode, time_ns=logged.time_ns, at=at, old=old)
        drop_hidden_side(change, new=at is not None, old=old is not None)
        yield logged, change, following.sequence


class _Seen(NamedTuple):
    logged: LoggedChange
    at: pb.ChangedPath | None = None
    old: pb.ChangedPath | None = None


class _Watched:
    """A directory, and those that have had its path before."""

    def __init__(self, request: pb.ReadChangesRequest) -> None:
        self._inode, self._root = request.inode, request.root
        self._names = [name.decode("latin-1") for name in split_path(request.path)]

    def place(self, logged: LoggedChange, *, old: bool = False) -> pb.ChangedPath | None:
        """One side of a change, from the directory. None: it is elsewhere, or in an unfinished upload."""
        way = logged.old_way if old else logged.way
        if (start := _position(way, self._inode)) is not None:
            return _path(way[start:], way[start + 1 :])
        if logged.inode == self._inode and logged.kind == "attributes" and not old:
            return pb.ChangedPath()
        if not self._names or (start := _position(way, self._root)) is None:
            return None
        way, depth = way[start:], len(self._names)
        if [name for _, name in way[:depth]] != self._names[: len(way)]:
            return None
        if len(way) < depth and logged.kind != "renamed":  # only a move above takes the directory along
            return None
        # The watcher's rights are known for its own directory. For any other, all from the root on count.
        return _path(way[depth:], () if logged.inode == self._inode and len(way) == depth else way)


def _position(way: Way, directory: int) -> int | None:
    return next((at for at, (each, _) in enumerate(way) if each == directory), None)


def _path(way: Way, listed: Way) -> pb.ChangedPath | None:
    names = [name.encode("latin-1") for _, name in way]
    if any(map(is_upload_name, names)):
        return None
    return pb.ChangedPath(path=b"/".join(names), directories=[directory for directory, _ in listed])


class _Cached(NamedTuple):
    after: int
    roots: frozenset[int]
    read_s: float
    batch: EventBatch


class ObjectFeed:
    """`run` must be running. It reads only while somebody waits."""

    def __init__(self, machine: Machine, source: EventSource, quiet_s: float) -> None:
        self._machine, self._source, self._quiet_ns = machine, source, int(quiet_s * 1e9)
        self._cached: deque[_Cached] = deque()
        self._roots: dict[int, float] = {}  # the buckets, and when each was last asked for
        self._wanted: dict[int, set[int]] = {}  # by entry, in order: the buckets that wait behind it
        self._arrived = trio.Event()
        self._worker = Worker(
            "object-events",
            "reads the log for bucket notifications",
            log,
            level=logging.WARNING,
            errors=(WormError, OSError),
        )

    async def batch_after(self, after: int, roots: Set[int]) -> EventBatch:
        """A batch that reaches past an entry. It may have earlier events, and those of other buckets.

        The log must have a later entry. While the history cannot be read, this waits.
        """
        while (batch := self._find(after, roots)) is None:
            self._roots |= dict.fromkeys(roots, trio.current_time())
            if (held_s := self._held_s(after, roots)) > 0:
                await trio.sleep(held_s)
                continue
            self._wanted.setdefault(after, set()).update(roots)
            self._worker.wake()
            await self._arrived.wait()
        return batch

    def _usable(self, roots: Set[int]) -> list[_Cached]:
        oldest_s = trio.current_time() - KEPT_S
        return [each for each in self._cached if each.read_s > oldest_s and roots <= each.roots]

    def _find(self, after: int, roots: Set[int]) -> EventBatch | None:
        return next(
            (each.batch for each in self._usable(roots) if each.after <= after < each.batch.through), None
        )

    def _held_s(self, after: int, roots: Set[int]) -> float:
        """How long the quiet period of the next entry still lasts."""
        due_ns = [each.batch.due_ns for each in self._usable(roots) if each.batch.through == after]
        return min(max(due_ns, default=0) - self._machine.now_ns(), self._quiet_ns) / 1e9

    async def run(self) -> None:
        """Read one batch at a time, and at most a third of the time."""
        await self._worker.run(self._read_next, KEPT_S, retry_s=1.0, share=1 / 3, rest_s=self._rest_s)

    def _rest_s(self) -> float:
        return _REST_S if self._cached else 0.0

    async def _read_next(self) -> None:
        oldest_s = trio.current_time() - KEPT_S
        self._cached = deque(self._usable(frozenset()))
        self._roots = {root: asked_s for root, asked_s in self._roots.items() if asked_s > oldest_s}
        try:
            while self._wanted:
                after = next(iter(self._wanted))
                roots = self._wanted.pop(after)
                if self._find(after, roots) is None and self._held_s(after, roots) <= 0:
                    return await self._fetch(after, frozenset((*roots, *self._roots)))
        finally:
            self._arrived.set()
            self._arrived = trio.Event()

    async def _fetch(self, after: int, roots: frozenset[int]) -> None:
        query = EventQuery(sorted(roots), self._machine.now_ns(), self._quiet_ns)
        await self._machine.log.wait_durable(self._machine.sequence)
        batch = await self._source(after, query)
        if batch.begins > after:  # perhaps the log has only moved a segment while it was being read
            batch = await self._source(after, query)
        self._cached.append(_Cached(after, roots, trio.current_time(), batch))
        while len(self._cached) > 1 and sum(len(each.batch.events) for each in self._cached) > _CACHED_EVENTS:
            self._cached.popleft()
