"""Entries of the metadata log: what they hold, their bytes, and the one function that applies them.

The master applies the entries that it logs, replicas those that they receive; a node that starts, a restored
backup and a verification read the log again. All of them call apply_entry, so their states are equal.

An entry that a session replays is tried on the state before the log gets it. Such a kept entry may be damaged
by the client's memory, or come from a newer program. An entry in the log that cannot be applied would end
this mastership and every later one, so no unusable entry may get there. For every such entry the master
answers that it is lost. If the master refused the request instead, the client would send the same entry again
for ever.
"""

import sqlite3
from collections.abc import Iterable
from typing import NamedTuple

from google.protobuf.message import DecodeError

from wormfs.core import events as ev
from wormfs.core.apply import apply
from wormfs.core.errors import DataLossError, InlineChecksumError, NewerProgramError
from wormfs.core.leases.ordering import EntryOrigin, is_maintenance, next_tail
from wormfs.core.limits import NUMBER_MAX
from wormfs.core.retention.effects import follow
from wormfs.core.state import At, ContentChange
from wormfs.core.trash.keeping import follow_size, keep_removed
from wormfs.metadata.state.convert import event_record, fill_event
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import event_pb2

UNSETTLED_MAX = 200
"""So many changed inodes are added to the totals at once. All requests wait for that."""
_OF_SESSIONS = frozenset(
    (
        ev.InodeMade,
        ev.UnnamedMade,
        ev.EntryLinked,
        ev.EntryRemoved,
        ev.EntryRenamed,
        ev.ObjectChanged,
        ev.InodesMarked,
        ev.AttributesSet,
        ev.FlagsSet,
        ev.AccessTimesSet,
        ev.XattrSet,
        ev.XattrRemoved,
        ev.StripesAllocated,
        ev.StripesAbandoned,
        ev.FileWritten,
        ev.FilesPacked,
        ev.LongFileInlined,
        ev.NewFormatUsed,
        ev.FileTruncated,
        ev.HolePunched,
        ev.RangeCopied,
        ev.NewerProgramNeeded,
    )
)
"""What operations of sessions log. No client may get other changes into the log, as rights for itself."""


class Done(NamedTuple):
    """The command of a client that an entry is the result of."""

    session_id: int
    operation: int
    """The client's number for the command."""
    acknowledged: int
    """The client never repeats commands up to this number: their replies may be forgotten."""
    reply: bytes
    """The serialized reply, for a client that repeats the command."""
    further: tuple[tuple[int, bytes], ...] = ()
    """The number and the reply of each of the session's other commands that share the entry."""


class LogEntry(NamedTuple):
    """An entry of the metadata log."""

    sequence: int
    epoch: int
    """Number of the mastership that logged it."""
    time_ns: int
    """When it was decided, in nanoseconds since 1970 UTC."""
    events: tuple[ev.Event, ...]
    done: Done | None = None
    """None: the master decided this by itself."""
    origin: EntryOrigin | None = None
    """The entry's place in the log of an earlier mastership, if a session replayed it to this one."""

    @property
    def place(self) -> EntryOrigin:
        """Where the entry was logged first."""
        return self.origin or EntryOrigin(self.epoch, self.sequence)


def pack_entry(entry: LogEntry) -> bytes:
    """An entry as the log holds it: a serialized LogEntry."""
    message = event_pb2.LogEntry()
    message.sequence, message.epoch, message.time_ns = entry.sequence, entry.epoch, entry.time_ns
    for event in entry.events:
        fill_event(message.events.add(), event)
    if entry.done is not None:
        done = message.operation
        done.session_id, done.operation, done.acknowledged, done.reply, further = entry.done
        for operation, reply in further:
            done.further.add(operation=operation, reply=reply)
    if entry.origin is not None:
        message.origin.epoch, message.origin.sequence = entry.origin
    return message.SerializeToString()


def read_entry(payload: bytes) -> LogEntry:
    """An entry from its bytes.

    Raises NewerProgramError when it holds an event of a newer program; DecodeError, ValueError and
    InlineChecksumError for damage.
    """
    message = event_pb2.LogEntry.FromString(payload)
    done = message.operation
    further = tuple([(each.operation, each.reply) for each in done.further[:]])
    return LogEntry(
        message.sequence,
        message.epoch,
        message.time_ns,
        tuple(map(event_record, message.events[:])),  # without the slice, iteration ends by a slow IndexError
        Done(done.session_id, done.operation, done.acknowledged, done.reply, further)
        if message.HasField("operation")
        else None,
        EntryOrigin(message.origin.epoch, message.origin.sequence) if message.HasField("origin") else None,
    )


def apply_entry(
    state: SqliteState, entry: LogEntry, change: ContentChange | None = None, *further: ContentChange
) -> None:
    """Change the state by a whole entry.

    `change`, `further`: what its content events do, in order, if the caller has computed that for this state.
    Raises DataLossError when the entry cannot follow this state.
    """
    sequence, epoch, time_ns, events, done, origin = entry
    head = state.head
    if sequence != head.applied + 1:
        raise DataLossError(f"entry {sequence} cannot follow {head.applied}")
    # A replayed entry has the effects that it had at its first place, change numbers included.
    place = origin or tuple.__new__(EntryOrigin, (epoch, sequence))
    at = tuple.__new__(At, (place.sequence, time_ns))
    changes = iter((change, *further))
    state.begin()
    for event in events:
        if state.trash.shares:
            keep_removed(state, event, at)
        apply(state, event, at, next(changes, None) if isinstance(event, ev.ContentEvent) else None)
        if state.trash.shares:
            follow_size(state, event)
        if state.retention.is_used:
            follow(state, event, at)
    if done is not None:
        state.sessions.put_reply(done.session_id, done.operation, done.acknowledged, done.reply)
        for operation, reply in done.further:
            state.sessions.put_reply(done.session_id, operation, done.acknowledged, reply)
    head.set_applied(sequence, epoch, next_tail(head.tail, place, events))
    if len(state.inodes.replaced) >= UNSETTLED_MAX:
        state.totals.settle()


class UnusableEntryError(DataLossError):
    """No master of this program can replay the entry; the message names the entry and the reason."""


def can_replay(events: Iterable[ev.Event]) -> bool:
    """Whether a master takes these events of a session's operation from a client."""
    return _OF_SESSIONS.issuperset(map(type, events))


def read_kept(payload: bytes) -> LogEntry:
    """The entry, if it is an operation of a session, or maintenance. Raises UnusableEntryError."""
    try:
        entry = read_entry(payload)
    except (DecodeError, ValueError, InlineChecksumError) as error:
        raise UnusableEntryError(f"bytes that are no log entry ({error})") from error
    except NewerProgramError as error:
        raise UnusableEntryError("an entry of a newer program: upgrade WormFS on this node") from error
    done = entry.done
    if done is None:
        may_keep = bool(entry.events) and is_maintenance(entry.events)
    elif max(done.session_id, done.operation, done.acknowledged) > NUMBER_MAX:
        raise UnusableEntryError("an entry with a number past 63 bits")
    else:
        may_keep = done.session_id > 0 and done.operation > 0 and can_replay(entry.events)
    if not may_keep:
        raise UnusableEntryError("an entry that no session may keep")
    return entry


def try_kept(state: SqliteState, entry: LogEntry) -> None:
    """Apply the entry and write it to SQLite, within SqliteState.all_or_nothing.

    Raises UnusableEntryError; sqlite3.Error when the disk fails.
    """
    try:
        apply_entry(state, entry)
        state.flush()
    except sqlite3.Error as error:
        if isinstance(error, sqlite3.IntegrityError | sqlite3.DataError):
            raise _unusable(entry, error) from error
        raise
    except Exception as error:  # damage may show as anything: a number out of range, a division by zero
        raise _unusable(entry, error) from error


def _unusable(entry: LogEntry, error: Exception) -> UnusableEntryError:
    place = entry.place
    return UnusableEntryError(
        f"an entry ({place.sequence} of mastership {place.epoch}) that does not fit the metadata: {error}"
    )
