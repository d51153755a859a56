"""Changes of files with their paths at the time, from the log: the source of `wormfs watch`."""

from collections import Counter, deque
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from wormfs.core.limits import ROOT_INODE
from wormfs.metadata.history.places import OF_INODE, PastPaths
from wormfs.rpc.v1 import audit_pb2, event_pb2

BATCH_CHANGES = 20_000
OF_CONTENT = frozenset(("file_written", "file_truncated", "hole_punched", "range_copied", "slices_appended"))

Way = Sequence[tuple[int, str]]
"""A path from the root: each directory with the name in it. Names are Latin-1, so JSON keeps their bytes."""


class LoggedChange(NamedTuple):
    """`kind` is as in `Change` of filesystem.proto. Only a rename has an `old_way`."""

    sequence: int
    time_ns: int
    kind: str
    inode: int
    way: Way
    old_way: Way = ()


def changes_between(
    parts: Iterator[audit_pb2.PastEntries], places: PastPaths, after: int, through: int
) -> tuple[list[LoggedChange], int]:
    """The first changes in the entries (after, through], in order, and the last entry that they cover.

    `parts`: from new to old, beginning with the last entry that the state of `places` has.
    """
    found: deque[LoggedChange] = deque()  # the oldest first
    below, unnamed = float("inf"), Unnamed(places)
    for part in parts:
        for entry in reversed(part.entries):
            if not after < entry.sequence < below:
                continue
            for event in reversed(entry.events):
                kind = event.WhichOneof("kind") or ""
                if entry.sequence <= through:
                    for told in _changes_of(kind, event, places, unnamed):
                        change = LoggedChange(entry.sequence, entry.time_ns, *told)
                        if not (found and _is_replaced(change, found[0])):
                            found.appendleft(change)
                places.undo(kind, event)
                unnamed.undo(kind, event)
            while len(found) > BATCH_CHANGES and found[-1].sequence > entry.sequence:
                through = found[-1].sequence - 1
                while found[-1].sequence > through:
                    found.pop()
        below = min(below, part.first_sequence)
    return list(found), through


def _is_replaced(change: LoggedChange, following: LoggedChange) -> bool:
    """Whether a name is removed only to be given again in the same step: nobody has seen it missing."""
    is_one_step = (change.kind, following.kind, change.sequence) == ("removed", "created", following.sequence)
    return is_one_step and change.way == following.way


class Unnamed:
    """The files that got their first name later than where the walk is. What they did before is no change."""

    def __init__(self, places: PastPaths) -> None:
        self._places = places
        self._more_names: Counter[int] = Counter()  # than in the state, by inode
        self.inodes: set[int] = set()

    def undo(self, kind: str, event: event_pb2.Event) -> None:
        """Go back to the time before this event."""
        if kind == "entry_removed":
            self._lost_name(event.entry_removed.inode)
        elif kind == "entry_renamed" and not event.entry_renamed.exchange:
            self._lost_name(event.entry_renamed.replaced_inode)
        elif kind == "entry_linked":
            inode = event.entry_linked.inode
            self._more_names[inode] -= 1
            if not self._places.link_count(inode) + self._more_names[inode]:
                self.inodes.add(inode)
        elif kind in ("inode_made", "unnamed_made"):  # no older event is about it
            inode = getattr(event, kind).inode
            del self._more_names[inode]
            self.inodes.discard(inode)

    def _lost_name(self, inode: int) -> None:
        self._more_names[inode] += 1
        self.inodes.discard(inode)  # it came back from the trash


def _changes_of(
    kind: str, event: event_pb2.Event, places: PastPaths, unnamed: Unnamed
) -> Iterator[tuple[str, int, Way, Way]]:
    if kind in OF_INODE:
        inode = getattr(event, kind).inode
        if inode in unnamed.inodes:
            return
        if (place := places.of(inode)) is not None or inode == ROOT_INODE:  # else the file has no name
            way = places.way(*place) if place is not None else ()
            yield "modified" if kind in OF_CONTENT else "attributes", inode, way, ()
    elif kind in ("inode_made", "entry_linked", "entry_removed"):
        named = getattr(event, kind)
        way = places.way(named.parent, named.name)
        yield "removed" if kind == "entry_removed" else "created", named.inode, way, ()
    elif kind == "entry_renamed":
        moved = event.entry_renamed
        old, new = places.way(moved.parent, moved.name), places.way(moved.new_parent, moved.new_name)
        if moved.exchange:
            yield "created", moved.inode, new, ()
            yield "created", moved.replaced_inode, old, ()
        else:
            yield "renamed", moved.inode, new, old
