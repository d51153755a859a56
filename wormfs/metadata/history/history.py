"""The history of one replica: condensed parts of the log, and the segments that are not condensed yet.

A node that keeps a history has a folder `metadata/past` on each of its metadata disks. There the log leaves
the segments that it needs no more (metadata/log/disks.py), until they are condensed.
"""

import fcntl
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from wormfs.audit.search import AuditQuery
from wormfs.core.errors import CursorExpiredError, DataLossError, WormError
from wormfs.core.objects.object_event import EventQuery
from wormfs.metadata.database import connect
from wormfs.metadata.history import past
from wormfs.metadata.history.changes import condense, records
from wormfs.metadata.history.feed import Unnamed, changes_between
from wormfs.metadata.history.object_events import events_between
from wormfs.metadata.history.past import LogSpan
from wormfs.metadata.history.places import PastPaths
from wormfs.metadata.log import disks
from wormfs.metadata.log.port import LogRecord
from wormfs.metadata.log.segment import header_matches, scan
from wormfs.rpc.v1 import audit_pb2, event_pb2

SEARCH_S = 600
"""For one task: as long as it runs, SQLite cannot shorten its write-ahead log."""
BACKLOG_MAX = 2_000_000
"""Events about objects reach back so many entries. A walk over many more would never end within SEARCH_S."""


class Segments:
    """The segments on these disk folders."""

    def __init__(self, folders: Sequence[Path], log_id: str) -> None:
        self._log_id = bytes.fromhex(log_id)
        self._files: dict[int, list[Path]] = {}
        self._left: dict[int, list[Path]] = {}  # those that the log needs no more
        for folder in folders:
            for first in disks.segments(folder):
                self._files.setdefault(first, []).append(disks.segment_path(folder, first))
            for first in disks.past_segments(folder):
                path = disks.past_path(folder, first)
                self._files.setdefault(first, []).append(path)
                self._left.setdefault(first, []).append(path)

    @property
    def firsts(self) -> list[int]:
        """The first entry of each segment, in order. All but the last segment are complete."""
        return sorted(self._files)

    def read(self, first: int, last: int) -> list[LogRecord]:
        """The entries of a segment up to `last`, or those that the best copy has.

        Empty if all copies are gone or damaged.
        """
        best: list[LogRecord] = []
        for path in self._files[first]:
            try:
                data = path.read_bytes()
            except OSError:  # trimmed or moved meanwhile, or its disk failed
                continue
            if not header_matches(data, first, self._log_id):
                continue
            found: list[LogRecord] = []
            for record in scan(data):
                if record.payload is None or record.sequence != first + len(found) or record.sequence > last:
                    break
                found.append(LogRecord(record.sequence, record.payload))
            if len(found) > len(best):
                best = found
            if len(best) > last - first:
                break
        return best

    def drop(self, first: int) -> None:
        """Remove what the log left of a segment."""
        for path in self._left.get(first, ()):
            path.unlink(missing_ok=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class Task:
    """What to do. With `through`: print a part of the log. With `search` or `feed`: print changes."""

    disks: list[str]
    """Folders of the disks that hold the replica."""
    database: str
    """The metadata state."""
    folder: str
    """Where the condensed parts are."""
    keep_bytes: int
    durable: int
    """The last entry of the log that survives a power cut: later ones are read, but not kept here yet."""
    search: dict[str, Any] | None = None
    """Fields of AuditQuery."""
    feed: bool = False
    """The change feed after the entry `after`."""
    objects: list[Any] | None = None
    """With `feed`: the fields of an EventQuery. Print events about objects instead of changes."""
    after: int = 0
    through: int = 0
    idle: bool = False
    """Work only while the processor has nothing else to do."""


class History:
    """Used within `with`; one process at a time changes the folder."""

    def __init__(self, task: Task) -> None:
        self._task = task
        self._folder = Path(task.folder)
        self._folder.mkdir(parents=True, exist_ok=True, mode=0o700)

    def __enter__(self) -> Self:
        self._lock = os.open(self._folder / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        fcntl.flock(self._lock, fcntl.LOCK_EX)
        self._state = connect(Path(self._task.database))
        self._state.execute("BEGIN")
        head = dict(self._state.execute("SELECT key, value FROM head"))
        self._applied = int(head.get("applied", 0))
        self._restored = int(head.get("restored_sequence", 0)), int(head.get("restored_stripe_id", 0))
        self._segments = Segments([Path(disk) for disk in self._task.disks], str(head["log_id"]))
        self._prepared: audit_pb2.PastEntries | None = None
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._state.close()
        os.close(self._lock)

    # --- keeping ------------------------------------------------------------------------------

    def update(self) -> None:
        """Condense all complete segments, and remove the oldest parts if the folder is too large."""
        past.follow_restore(self._folder, *self._restored)
        kept = past.spans(self._folder)
        for span in self._complete():
            if not any(each.first <= span.first and span.last <= each.last for each in kept):
                part = condense(self._segments.read(*span), self._sessions_before(span.first))
                if part.first_sequence:
                    past.save(self._folder, part)
            self._segments.drop(span.first)
        past.prune(self._folder, self._task.keep_bytes)

    def let_others_in(self) -> None:
        """Let other processes change the folder: this one has read what they may move."""
        self._prepared = self._newest()
        fcntl.flock(self._lock, fcntl.LOCK_UN)

    def _complete(self) -> list[LogSpan]:
        """The segments to which the log adds nothing, and which no power cut can shorten."""
        firsts = self._segments.firsts
        spans = [LogSpan(first, following - 1) for first, following in pairwise(firsts)]
        return [span for span in spans if span.last <= self._task.durable]

    def _sessions_before(self, first: int) -> dict[int, event_pb2.SessionOpened]:
        """The sessions that were open before an entry, as far as they are known."""
        for span in past.spans(self._folder):
            if span.last == first - 1:
                try:
                    part = past.load(self._folder, span)
                except DataLossError, FileNotFoundError:  # a scrub reports it, and sets it aside
                    continue
                closed = {
                    event.session_closed.session_id
                    for entry in part.entries
                    for event in entry.events
                    if event.HasField("session_closed")
                }
                return {each.session_id: each for each in part.sessions if each.session_id not in closed}
        return self._sessions_now()

    def _sessions_now(self) -> dict[int, event_pb2.SessionOpened]:
        found = self._state.execute("SELECT session_id, label, identity FROM sessions")
        return {
            row[0]: event_pb2.SessionOpened(session_id=row[0], label=row[1], identity=row[2]) for row in found
        }

    # --- reading ------------------------------------------------------------------------------

    def _newest(self) -> audit_pb2.PastEntries:
        """What is not condensed yet, up to the state's last entry."""
        firsts = self._segments.firsts[len(self._complete()) :]
        entries = [entry for first in firsts for entry in self._segments.read(first, self._applied)]
        if self._task.feed:
            return condense([each for each in entries if each.sequence > self._task.after], {})
        return condense(entries, self._sessions_before(firsts[0])) if firsts else audit_pb2.PastEntries()

    def gaps(self) -> list[LogSpan]:
        """Entries that this replica never had: it took the checkpoint of another one, or joined late."""
        found = past.spans(self._folder)
        removed = past.removed_through(self._folder)
        newest = self._segments.firsts[len(self._complete()) :]
        end = newest[0] - 1 if newest else self._applied
        return [gap for gap in past.gaps(found, end) if gap.last > removed]

    def part(self, after: int, through: int) -> bytes:
        """The first serialized PastEntries with entries of this range; nothing if there is none."""
        self.update()
        for span in past.spans(self._folder):
            if span.last > after and span.first <= through:
                return past.load(self._folder, span).SerializeToString()
        newest = self._newest()
        if newest.last_sequence > after and newest.first_sequence <= through:
            return newest.SerializeToString()
        return b""

    def search(self) -> Iterator[dict[str, Any]]:
        """The wanted changes, from new to old; problems in between."""
        wanted = AuditQuery(**(self._task.search or {}))
        places = PastPaths(self._state)
        unnamed, sessions = Unnamed(places), self._sessions_now()
        below = self._applied + 1
        count = read = 0
        for part in self._parts():
            if isinstance(part, WormError):
                yield {"problem": part.message}
                continue
            if part.last_sequence < below - 1:
                missing = f"{part.last_sequence + 1} to {below - 1}"
                yield {"problem": f"entries {missing} of the metadata log are missing: changes may be, too"}
            if read < 2:  # a short search needs the names of one part only
                places.learn([part] if not read else self._older(below, wanted.since_ns))
            read += 1
            for record in records(part, places, unnamed, wanted, below, sessions):
                yield record
                count += 1
                if count == wanted.limit:
                    return
            below = min(below, part.first_sequence)
            if part.entries and part.entries[0].time_ns < wanted.since_ns:
                return

    def feed(self) -> Iterator[Any]:
        """The first changes after the task's entry, in order, and then the last entry that they cover."""
        after, places = self._task.after, PastPaths(self._state)
        try:
            places.learn(self._parts_after(after))
            through = min(self._applied, self._task.durable)
            changes, through = changes_between(self._parts_after(after), places, after, through)
        except CursorExpiredError as error:
            yield {"expired": error.message}
        else:
            yield from changes
            yield {"through": through}

    def object_events(self) -> Iterator[Any]:
        """The events of an EventBatch, and then its other fields."""
        after, places = self._task.after, PastPaths(self._state)
        begins, count = self._applied, 0
        with suppress(CursorExpiredError):
            for part in self._parts_after(after):
                begins = min(begins, part.first_sequence - 1)
                if (count := count + len(part.entries)) >= BACKLOG_MAX:
                    break
        after, through = max(after, begins), min(self._applied, self._task.durable)
        places.learn(self._parts_after(after))
        query = EventQuery(*self._task.objects or ())
        batch = events_between(
            self._parts_after(after), self._state, places, query, after, max(after, through)
        )
        yield from batch.events
        yield {"batch": batch[1:]}

    def _parts_after(self, after: int) -> Iterator[audit_pb2.PastEntries]:
        """The parts that have all entries after this one, from new to old. Raises CursorExpiredError."""
        below, parts = self._applied + 1, self._parts()
        while below > after + 1:
            part = next(parts, None)
            if not isinstance(part, audit_pb2.PastEntries) or part.last_sequence < below - 1:
                raise CursorExpiredError("the changes after this cursor are not kept any more")
            below = min(below, part.first_sequence)
            yield part

    def _older(self, below: int, since_ns: int) -> Iterator[audit_pb2.PastEntries]:
        """The parts with entries before `below`, from new to old, back to this time."""
        for part in self._parts():
            if isinstance(part, WormError) or part.first_sequence >= below:
                continue
            yield part
            if part.entries and part.entries[0].time_ns < since_ns:
                return

    def _parts(self) -> Iterator[audit_pb2.PastEntries | WormError]:
        newest = self._prepared or self._newest()
        if newest.first_sequence:
            yield newest
        for span in sorted(past.spans(self._folder), key=lambda span: span.last, reverse=True):
            try:
                yield past.load(self._folder, span)
            except FileNotFoundError:  # removed meanwhile, as the oldest one or by a scrub
                continue
            except DataLossError as error:
                yield error
