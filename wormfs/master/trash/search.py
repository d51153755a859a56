"""Finds the entries of the trash that one caller may see, by path or by number.

An entry names its directory by inode, so it follows renames. That directory has a name, or an entry itself.
"""

from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from itertools import zip_longest
from typing import NamedTuple

from wormfs.core.auth.permissions import READ, SEARCH
from wormfs.core.errors import InvalidError, NotFoundError
from wormfs.core.limits import NUMBER_MAX, ROOT_INODE
from wormfs.core.model.records import Inode
from wormfs.core.model.trash import TrashRow
from wormfs.core.namespace.changes import check_name, existing_inode
from wormfs.core.namespace.paths import split_path
from wormfs.core.trash.keeping import PAGE
from wormfs.core.trash.restoring import Asker, may_see
from wormfs.master.pacer import Pacer
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.sqlite_state import SqliteState

PATH_MAX_BYTES = 4096
VERSIONS_MAX = 1000
"""Of the entries at one path, only so many of the newest are found by that path."""
LIKELY_ENTRIES = 10_000
"""A search begins with the directories of so many of the newest entries."""
STEP_ROWS = 32


class TrashMatch(NamedTuple):
    """An entry, and its inode."""

    entry: TrashRow
    row: Inode


class AtPath(NamedTuple):
    """What a path leads to."""

    live: Inode | None
    versions: list[TrashMatch]  # the newest first


def names_in(path: bytes) -> list[bytes]:
    """The names in a path. Raises InvalidError, NameTooLongError."""
    if len(path) > PATH_MAX_BYTES:
        raise InvalidError(f"a path has {PATH_MAX_BYTES} bytes at most")
    names = split_path(path)
    for name in names:
        check_name(name)
    return names


class TrashSearch:
    """One request's view of the trash. Long searches leave the master time for its users."""

    def __init__(self, machine: Machine, asker: Asker, root: int) -> None:
        """`root`: the directory at which paths begin. Nothing outside of it is found."""
        self.asker = asker
        self.root = root
        self.pacer = Pacer(machine)
        self._read = machine.read
        self._names: dict[int, bytes] = {}  # of directories that have one

    def seen(self, state: SqliteState, entry: TrashRow) -> TrashMatch | None:
        """The entry with its inode; None if the asker may not see it."""
        row = existing_inode(state, entry.inode)
        return TrashMatch(entry, row) if may_see(self.asker, entry, row) else None

    async def at(self, path: bytes) -> AtPath:
        """Follow a path through live and deleted directories. Raises as `names_in`."""
        live: Inode | None = self._read(partial(existing_inode, inode=self.root))
        versions: list[TrashMatch] = []
        for name in names_in(path):
            rows = [*filter(None, [live]), *[each.row for each in versions]]
            holders = [row for row in rows if row.is_dir and self.asker.may(row, SEARCH)]
            live = (
                self._read(partial(live_child, parent=live.inode, name=name))
                if live and live in holders
                else None
            )
            versions = []
            for holder in holders:
                versions += self._read(partial(self._named, parent=holder.inode, name=name))
                versions.sort(key=lambda each: -each.entry.number)
                del versions[VERSIONS_MAX:]
                await self.pacer.rest_if_due()
        return AtPath(live, versions)

    def _named(self, state: SqliteState, parent: int, name: bytes) -> list[TrashMatch]:
        entries = state.trash.named(parent, name, VERSIONS_MAX)
        return [found for entry in entries if (found := self.seen(state, entry))]

    def numbered(self, number: int) -> TrashMatch:
        """The entry with a number. Raises NotFoundError, also if no listing would show it to the asker."""

        def find(state: SqliteState) -> TrashMatch | None:
            entry = state.trash.get(min(number, NUMBER_MAX))
            found = entry and self.seen(state, entry)
            way = found and self._way(state, found.entry.parent)
            is_listed = way and all(self.asker.may(row, READ | SEARCH) for row, _ in way)
            return found if is_listed else None

        found = self._read(find)
        if found is None:
            raise NotFoundError(f"the trash has no entry {number}: `wormfs trash list` shows all")
        return found

    def _way(self, state: SqliteState, directory: int) -> list[tuple[Inode, TrashRow | None]]:
        """The directories from the root down to this one; empty if the asker cannot get there."""
        way: list[tuple[Inode, TrashRow | None]] = []
        while (row := state.inodes.get(directory)) is not None:
            entry = None if row.nlink else state.trash.of_inode(directory)
            if not row.nlink and (entry is None or not may_see(self.asker, entry, row)):
                break
            way.append((row, entry))
            if directory == self.root:
                return way[::-1]
            if directory == ROOT_INODE:
                break
            directory = row.parent if entry is None else entry.parent
        return []

    def way_to(self, found: TrashMatch) -> list[tuple[bytes, TrashMatch | None]]:
        """The names from the root to an entry, each with its entry if it is deleted. Empty: no way."""

        def named(state: SqliteState) -> list[tuple[bytes, TrashMatch | None]]:
            way = self._way(state, found.entry.parent)
            above = [
                (self._name(state, row), None) if entry is None else (entry.name, TrashMatch(entry, row))
                for row, entry in way[1:]
            ]
            return [*above, (found.entry.name, found)] if way else []

        return self._read(named)

    def path_of(self, found: TrashMatch) -> bytes:
        """Where an entry would be now. Empty if a directory above it has just left the trash."""
        return b"".join([b"/" + name for name, _ in self.way_to(found)])

    def _name(self, state: SqliteState, row: Inode) -> bytes:
        if row.inode not in self._names:
            self._names[row.inode] = state.names.of_inode(row.parent, row.inode)
        return self._names[row.inode]

    async def holders_below(self, top: int, oldest: Callable[[], int] = int) -> AsyncIterator[int]:
        """The live directories that have entries, and that the asker can list its way to from `top`.

        Each of two walks finds all of them. They take turns until one ends, so the cost is that of the
        smaller: the tree below `top`, or the trash. `oldest`: no entry below this number is needed.
        """
        seen: set[int] = set()
        for steps in zip_longest(self._walk_tree(top), self._walk_trash(top, oldest), fillvalue=0):
            if 0 in steps:
                return
            for holder in steps:
                if holder and holder not in seen:
                    seen.add(holder)
                    yield holder
            await self.pacer.rest_if_due()

    def _walk_tree(self, top: int) -> Iterator[int | None]:
        """A holder or None for each step, as in `_walk_trash`."""
        waiting = [top]
        while waiting:
            row = self._read(partial(_live_row, inode=waiting.pop()))
            if row is None or not self.asker.may(row, READ | SEARCH):
                continue
            yield row.inode if self._read(partial(_has_entries, parent=row.inode)) else None
            after = b""
            while row.nlink > 2 and (page := self._read(partial(_listing, parent=row.inode, after=after))):
                after = page[-1][0]
                waiting += [each.inode for _, each in page if each.is_dir]
                yield None

    def _walk_trash(self, top: int, oldest: Callable[[], int]) -> Iterator[int | None]:
        """Likely ones come first: a listing may run out of time among the directories of a deleted tree."""
        likely: set[int] = set()
        before = NUMBER_MAX
        for _ in range(LIKELY_ENTRIES // STEP_ROWS):
            if before <= oldest() or not (parents := self._read(partial(_newest_parents, before=before))):
                return
            before = min(parents)
            for each in parents.values():
                if each not in likely:
                    likely.add(each)
                    yield each if self._read(partial(self._is_below, directory=each, top=top)) else None
            yield None
        parent: int | None = NUMBER_MAX
        while parent := self._read(partial(_parent_before, before=parent or 0)):
            is_new = parent not in likely and self._read(partial(self._is_below, directory=parent, top=top))
            yield parent if is_new else None

    def _is_below(self, state: SqliteState, directory: int, top: int) -> bool:
        row = state.inodes.get(directory)
        while row is not None and row.nlink and self.asker.may(row, READ | SEARCH):
            if row.inode == top:
                return True
            row = state.inodes.get(row.above)
        return False

    async def pages(self, parent: int, oldest: Callable[[], int] = int) -> AsyncIterator[list[TrashRow]]:
        """A directory's entries, whoever may see them, the newest first. The caller may remove a page.

        `oldest`: no further page is needed below this number.
        """
        before = NUMBER_MAX
        while before > oldest() and (page := self._read(partial(_page, parent=parent, before=before))):
            before = page[-1].number
            yield page
            await self.pacer.rest_if_due()

    def visible(self, entries: list[TrashRow]) -> list[TrashMatch]:
        """Those that the asker may see. There must be no task switch since they were read."""
        return self._read(lambda state: [found for each in entries if (found := self.seen(state, each))])


def live_child(state: SqliteState, parent: int, name: bytes) -> Inode | None:
    """The inode that has a name now."""
    return state.inodes.get(state.names.get(parent, name) or 0)


def _live_row(state: SqliteState, inode: int) -> Inode | None:
    row = state.inodes.get(inode)
    return row if row is not None and row.nlink else None


def _has_entries(state: SqliteState, parent: int) -> bool:
    return state.trash.has_any(parent)


def _listing(state: SqliteState, parent: int, after: bytes) -> list[tuple[bytes, Inode]]:
    return state.names.listing(parent, after, STEP_ROWS)


def _newest_parents(state: SqliteState, before: int) -> dict[int, int]:
    return state.trash.newest_parents(before, STEP_ROWS)


def _parent_before(state: SqliteState, before: int) -> int | None:
    return state.trash.parent_before(before)


def _page(state: SqliteState, parent: int, before: int) -> list[TrashRow]:
    return state.trash.page(parent, before, PAGE)
