"""Compares trees and files of two snapshots. Snapshots never change, so the pages of a walk fit together."""

import posixpath
from collections.abc import Iterator
from functools import partial
from heapq import merge
from itertools import groupby, islice
from typing import NamedTuple

from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.patches import overlay_indexes, overlay_number, overlays_in, unpack
from wormfs.core.model.records import Inode, Span
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.walk import Search, items_of
from wormfs.master.pacer import Pacer
from wormfs.master.snapshots.changed_names import ChangedNames
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.sqlite_state import SqliteState

PAGE = 200
_NAMES_AT_ONCE = 16
"""Each name is a query of its own, and the master serves nobody meanwhile."""
PIECES_MAX = 8192
"""A page of changed ranges ends with the stripe at which so many patches differ."""


class PathPair(NamedTuple):
    """One path in both trees. If both have it, both are directories, or neither is."""

    path: bytes  # below the tops, without a first slash
    old: Inode | None
    new: Inode | None
    leaves: bool = False  # a directory comes a second time, after everything below it
    old_path: bytes = b""  # of `old`, if it is or lies in a directory that has moved
    has_moved: bool = False  # both are one directory, which has another name or parent now

    @property
    def is_dir(self) -> bool:
        """Whether the path names a directory."""
        return any(row is not None and row.is_dir for row in (self.old, self.new))

    @property
    def differs(self) -> bool:
        """Whether the path names another inode, or a changed one. Access times do not count."""
        old, new = self.old, self.new
        return old is None or new is None or not is_unchanged(old, new)


def is_unchanged(old: Inode, new: Inode) -> bool:
    """Whether two rows are one version of one inode."""
    return real_inode(old.inode) == real_inode(new.inode) and old.change == new.change


def pairs(
    machine: Machine, old: Inode | None, new: Inode | None, changed: ChangedNames | None = None
) -> Iterator[PathPair]:
    """The paths of two trees, depth first, in byte order. Raises StaleError if a snapshot is deleted.

    With `changed`, most paths that are equal in both are left out. A directory whose move it knows comes only
    at its new path, and is compared with its own old version.
    """
    return items_of(_pairs_at(machine, changed, PathPair(b"", old, new)))


def _pairs_at(machine: Machine, changed: ChangedNames | None, pair: PathPair) -> Search[PathPair]:
    path, old, new = pair[:3]
    moved_from = b""
    if changed is not None:
        if old is not None and old.is_dir and changed.old_path(real_inode(old.inode)):
            pair = PathPair(path, old := None, new)
        if new is not None and new.is_dir:
            moved_from = changed.old_path(real_inode(new.inode))
    if old is not None and new is not None and (old.is_dir != new.is_dir or moved_from):
        yield from _pairs_at(machine, changed, pair._replace(new=None))
        pair = PathPair(path, None, new)
    if changed is not None and new is not None and moved_from:
        pair = PathPair(path, changed.old_row(real_inode(new.inode)), new, False, moved_from, True)
    if pair.old is not None or pair.new is not None:
        yield pair
    if pair.is_dir:
        yield _pairs_below(machine, changed, pair)


def _pairs_below(machine: Machine, changed: ChangedNames | None, directory: PathPair) -> Search[PathPair]:
    path, old, new = directory[:3]
    if changed is not None and old and new and real_inode(old.inode) == real_inode(new.inode):
        entries = _named_entries(machine, old, new, changed.names_in(real_inode(new.inode)))
    else:
        entries = _all_entries(machine, old, new)
    for name, before, now in entries:
        old_path = posixpath.join(directory.old_path, name) if directory.old_path and before else b""
        yield from _pairs_at(
            machine, changed, PathPair(posixpath.join(path, name), before, now, False, old_path)
        )
    yield directory._replace(leaves=True)


_Entries = Iterator[tuple[bytes, Inode | None, Inode | None]]


def _named_entries(machine: Machine, old: Inode, new: Inode, names: Iterator[bytes]) -> _Entries:
    def rows(state: SqliteState, directory: Inode, page: list[bytes]) -> list[Inode | None]:
        # Also without names: those of a snapshot that was deleted early may be missing.
        existing_inode(state, directory.inode)
        found = [state.names.get(directory.inode, name) for name in page]
        return [None if inode is None else state.inodes.get(inode) for inode in found]

    while True:
        page = list(islice(names, _NAMES_AT_ONCE))
        sides = [machine.read(partial(rows, directory=each, page=page)) for each in (old, new)]
        yield from zip(page, *sides, strict=True)
        if len(page) < _NAMES_AT_ONCE:
            return


def _all_entries(machine: Machine, old: Inode | None, new: Inode | None) -> _Entries:
    sides = merge(_entries(machine, old, 0), _entries(machine, new, 1))
    for name, found in groupby(sides, key=lambda entry: entry[0]):
        rows = {side: row for _, side, row in found}
        yield name, rows.get(0), rows.get(1)


def _entries(machine: Machine, directory: Inode | None, side: int) -> Iterator[tuple[bytes, int, Inode]]:
    if directory is None:
        return
    after = b""

    def read_page(state: SqliteState) -> list[tuple[bytes, Inode]]:
        existing_inode(state, directory.inode)  # a deleted snapshot must not look like an empty one
        return state.names.listing(directory.inode, after, PAGE)

    while True:
        page = machine.read(read_page)
        for name, row in page:
            yield name, side, row
        if len(page) < PAGE:
            return
        after = page[-1][0]


async def has_same_content(machine: Machine, pacer: Pacer, old: Inode, new: Inode) -> bool:
    """Whether two files that nobody writes consist of the same stripes and inline ranges. Raises StaleError.

    False proves no difference: equal bytes may have been written again, compacted or packed.
    """
    if (old.size_bytes, old.stripe_size_bytes) != (new.size_bytes, new.stripe_size_bytes):
        return False

    def compare(state: SqliteState) -> tuple[list[ChangedRange], int]:
        return changes_in(state, existing_inode(state, old.inode), existing_inode(state, new.inode), offset)

    offset = 0
    while True:
        ranges, offset = machine.read(compare)
        if ranges or not offset:
            return not ranges
        await pacer.rest_if_due()


class ChangedRange(NamedTuple):
    """Bytes in which two versions of a file may differ."""

    start_bytes: int
    end_bytes: int
    is_written: bool  # False: the bytes may be the same, and only stored in another way


def changed_ranges(
    state: SqliteState, old: Inode | None, new: Inode, offset_bytes: int
) -> tuple[list[Span], int]:
    """As `changes_in`, without the kind of each change."""
    changes, next_bytes = changes_in(state, old, new, offset_bytes)
    return [Span(start, end - start) for start, end, _ in changes], next_bytes


def changes_in(
    state: SqliteState, old: Inode | None, new: Inode, offset_bytes: int
) -> tuple[list[ChangedRange], int]:
    """Where `new` may differ from `old` on the next page of their maps, and where the page after it begins.

    The files have stripes of one size. The last result is 0 at the end of `new`.
    """
    size = new.stripe_size_bytes
    files = [new] if old is None else [new, old]
    first = state.content.next_held_by_any(files, offset_bytes // size)
    if first is None or first * size >= new.size_bytes:
        return [], 0
    end = first - first % FILE_MAP_PAGE_DEFAULT + FILE_MAP_PAGE_DEFAULT
    found: list[ChangedRange] = []
    for index, changed in _changed_patches(state, old, new, first, end):
        found += changed
        if len(found) >= PIECES_MAX:
            end = index + 1
            break
    now, before = _parts(state, new, first, end), set() if old is None else _parts(state, old, first, end)
    found += [part for part, _ in now - before]
    found += [part._replace(is_written=False) for part, _ in before - now]
    return _merged(found, new.size_bytes), end * size if end * size < new.size_bytes else 0


def _merged(ranges: list[ChangedRange], size_bytes: int) -> list[ChangedRange]:
    """Sorted, cut at the end of the file, and joined where they touch."""
    merged: list[ChangedRange] = []
    for start, end, is_written in sorted([each for each in ranges if each.start_bytes < size_bytes]):
        stop = min(end, size_bytes)
        if merged and start <= (last := merged[-1]).end_bytes:
            merged[-1] = ChangedRange(
                last.start_bytes, max(stop, last.end_bytes), is_written and last.is_written
            )
        else:
            merged.append(ChangedRange(start, stop, is_written))
    return merged


def _parts(state: SqliteState, row: Inode, first: int, end: int) -> set[tuple[ChangedRange, object]]:
    """The stripes [first, end) of a file and their inline ranges, each as the change that it is when new.

    Holes are left out. A new stripe may be the result of a compaction, so it does not count as written.
    """
    content, size = state.content, row.stripe_size_bytes
    parts: set[tuple[ChangedRange, object]] = set()
    for stripe in content.stripes_from(row.inode, first, end_index=end):
        base, start = stripe.index * size, 0
        for hole in (*stripe.holes, Span(stripe.valid_bytes, 0)):
            if start < hole.offset_bytes:
                parts.add((ChangedRange(base + start, base + hole.offset_bytes, False), stripe.stripe_id))
            start = hole.end_bytes
    for offset, data, _ in content.inline_ranges(row.inode, first * size, end * size):
        parts.add((ChangedRange(offset, offset + len(data), True), data))
    return parts


def _changed_patches(
    state: SqliteState, old: Inode | None, new: Inode, first: int, end: int
) -> Iterator[tuple[int, list[ChangedRange]]]:
    """For the stripes [first, end) in order: the index, and the patches that the files do not have in common.

    A patch is common if it has the same position in both lists, and names the same bytes of the same stripe.
    """
    patches, overlays = _patches(state, new, first, end)
    old_patches, old_overlays = ({}, set()) if old is None else _patches(state, old, first, end)
    replaced = {number for number, _ in old_overlays - overlays} & {number for number, _ in overlays}
    for index in sorted(patches.keys() | old_patches.keys()):
        packed, old_packed = patches.get(index, b""), old_patches.get(index, b"")
        if packed.startswith(old_packed) and not (replaced and replaced & overlays_in(old_packed)):
            packed, old_packed = packed[len(old_packed) :], b""  # as usual, commits have only appended
        now, before = set(enumerate(unpack(packed))), set(enumerate(unpack(old_packed)))
        common = {(at, patch) for at, patch in now & before if patch[2] not in replaced}
        base = index * new.stripe_size_bytes
        changed = [
            ChangedRange(base + start, base + start + length, side is now)
            for side in (now, before)
            for _, (start, length, _, _) in side - common
        ]
        yield index, changed


def _patches(
    state: SqliteState, row: Inode, first: int, end: int
) -> tuple[dict[int, bytes], set[tuple[int, int]]]:
    """The patches over the stripes [first, end) by index, and the number and stripe id of each overlay."""
    low, high = overlay_indexes(first, end)
    overlays = state.content.stripes_from(row.inode, low, end_index=high)
    numbers = {(overlay_number(each.index), each.stripe_id) for each in overlays}
    return state.content.patches(row.inode, first, end), numbers
