"""Rules for replay: which log entries of an earlier master a new master may put into the log again.

A master may answer a session early: before the log's quorum has the entry. The session keeps such entries and
sends them to the next master. The next master may replay an entry only if the result is the same as if the
log had always had it. So the entry must follow the same entry as before, and between the two there may be
only entries whose decisions the replayed one could not have changed.

The *tail* of a state is the place of the last entry that matters for this rule. Places have the epoch and
sequence of the mastership that ordered the entry first.
"""

from collections.abc import Sequence
from typing import NamedTuple

from wormfs.core import events as ev
from wormfs.core.limits import ALLOCATE_MAX


class EntryOrigin(NamedTuple):
    """The first place of an entry: the mastership that ordered it, and its sequence there."""

    epoch: int
    sequence: int


SPECULATIVE_MAX_ENTRIES = 1024
"""Speculative replies stop while this many entries are not committed. Each entry makes one inode at most."""
SKIPPED_INODES = 1 << 16  # enough for what a log that syncs every 0.5 s may lose in a power cut
SKIPPED_STRIPES = SPECULATIVE_MAX_ENTRIES * ALLOCATE_MAX
"""So many stripe ids a master may give out before the log has them: its successor skips them."""


def skip_told(next_inode: int) -> ev.NumbersSkipped:
    """Skip the inode numbers of speculative replies whose entries are lost.

    A new master logs this before it serves. New files must not get these numbers: programs may still have the
    lost files open. `next_inode`: the next free number after the replay.
    """
    return ev.NumbersSkipped(next_inode - 1 + SKIPPED_INODES)


def is_maintenance(events: Sequence[ev.Event]) -> bool:
    """Whether an entry of these events may lie between the entries that a session keeps."""
    return all(isinstance(event, ev.Maintenance) for event in events)


def is_independent(events: Sequence[ev.Event]) -> bool:
    """Whether an entry of these events does not move the tail of an earlier mastership."""
    return all(isinstance(event, ev.Independent) for event in events)


def next_tail(tail: EntryOrigin, place: EntryOrigin, events: Sequence[ev.Event]) -> EntryOrigin:
    """The tail after an entry first ordered at `place`."""
    return tail if place.epoch != tail.epoch and is_independent(events) else place


def is_included(tail: EntryOrigin, place: EntryOrigin) -> bool:
    """Whether the entry of `place` is surely in the log."""
    return place.epoch == tail.epoch and place.sequence <= tail.sequence


def may_follow(tail: EntryOrigin, place: EntryOrigin) -> bool:
    """Whether a kept entry may be replayed now. `place`: its first place."""
    return place == (tail.epoch, tail.sequence + 1)
