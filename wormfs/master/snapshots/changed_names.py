"""Finds from the undo records where two snapshots may differ, so that a diff costs what has changed.

The result lists names for each directory. A directory that both snapshots have is equal in them, with all
that is below it, except at these names. The lists may have too many names, but never too few. They are kept
in a temporary file, so memory does not grow with the number of changes.
"""

import posixpath
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from functools import partial

from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.inode_flags import SEALED
from wormfs.core.model.records import Inode, Snapshot
from wormfs.core.model.snapshot_inodes import number_in, real_inode
from wormfs.core.namespace.changes import existing_inode
from wormfs.master.pacer import Pacer
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.metadata.state.undo_records import ENTRIES, INODES, UndoTable
from wormfs.metadata.state.undo_scans import Key, names_among, numbers_from, records_before
from wormfs.system.scratch import Scratch

PAGE = 200
_SCANNED_NAMES = 20_000
"""SQLite looks through so many names in a few milliseconds."""
_FEW_INODES = 500
_SCHEMA = """
CREATE TABLE names (directory, name, inode, PRIMARY KEY (directory, name, inode)) WITHOUT ROWID;
CREATE INDEX names_by_inode ON names (inode);
CREATE TABLE wanted (directory, inode, PRIMARY KEY (directory, inode)) WITHOUT ROWID; -- its names are needed
CREATE TABLE marked (inode INTEGER PRIMARY KEY);      -- directories that are wanted in those above them
CREATE TABLE directories (inode INTEGER PRIMARY KEY); -- that have changed
CREATE TABLE unsettled (inode INTEGER PRIMARY KEY);   -- changed files that have changed again since
CREATE TABLE moved (inode INTEGER PRIMARY KEY, old_path BLOB);
CREATE INDEX moved_by_path ON moved (old_path);
"""
_ADD_NAME = "INSERT OR IGNORE INTO names VALUES (?, ?, ?)"
_ADD_WANTED = "INSERT OR IGNORE INTO names SELECT ?1, ?2, ?3 FROM wanted WHERE directory = ?1 AND inode = ?3"


async def undo_pages(
    machine: Machine, pacer: Pacer, table: UndoTable, share: int, *numbers: int
) -> AsyncGenerator[list[Key]]:
    """The undo records that may be a share's. `numbers`: of the first snapshot, and the end, if any."""
    for each in machine.read(lambda state: numbers_from(state, share, *numbers)):
        last: Key = ()
        while page := machine.read(partial(records_before, table=table, numbers=each, last=last, limit=PAGE)):
            yield page
            last = page[-1]
            await pacer.rest_if_due()


class ChangedNames:
    """Made by `changed_names`. Inodes are real ones, unless a row is given."""

    def __init__(
        self, machine: Machine, scratch: Scratch, old: Snapshot, new: Snapshot, pacer: Pacer
    ) -> None:
        self._machine = machine
        self._scratch = scratch
        self._pacer = pacer
        self.old, self._new = old, new
        self._first, self._last = sorted((old, new))
        self._share = old.share or new.share
        self._has_moves = False
        self.has_other_moves = False
        """A directory has moved that `old_path` does not know."""

    # --- results ------------------------------------------------------------------------------

    def names_in(self, directory: int) -> Iterator[bytes]:
        """In byte order."""
        query = "SELECT DISTINCT name FROM names WHERE directory = ? AND name > ? ORDER BY name LIMIT ?"
        after = b""
        while page := self._scratch.run(query, (directory, after, PAGE)):
            yield from [name for (name,) in page]
            if len(page) < PAGE:
                return
            (after,) = page[-1]

    def old_path(self, directory: int) -> bytes:
        """Where a directory was that has moved within the tree of `follow_moves`; else nothing."""
        query = "SELECT old_path FROM moved WHERE inode = ?"
        found = self._has_moves and self._scratch.run(query, (directory,))
        return found[0][0] if found else b""

    def moved(self) -> Iterator[tuple[int, bytes]]:
        """Those directories with their old paths, each before the ones above it."""
        query = "SELECT inode, old_path FROM moved {} ORDER BY old_path DESC LIMIT " + str(PAGE)
        page = self._scratch.run(query.format(""))
        while page:
            yield from page
            page = self._scratch.run(query.format("WHERE old_path < ?"), page[-1][1:])

    # --- finding them -------------------------------------------------------------------------

    async def find(self) -> bool:
        """False: the directories of files are not known yet, so all names must be compared."""
        first, last = self._first.number, self._last.number
        async for page in self._records(ENTRIES, first, last):
            self._machine.read(partial(self._add_names, page=page))
        async for page in self._records(INODES, first, last):
            if not self._machine.read(partial(self._add_inodes, page=page)):
                return False
        if self._scratch.run("SELECT 1 FROM unsettled LIMIT 1"):
            async for page in self._records(ENTRIES, last):
                self._machine.read(partial(self._add_former_homes, page=page))
        directory = 0
        while found := self._scratch.run(
            "SELECT min(directory) FROM wanted WHERE directory > ?", (directory,)
        )[0][0]:
            await self._find_names(directory := found)
        return True

    def _records(self, table: UndoTable, *numbers: int) -> AsyncIterator[list[Key]]:
        return undo_pages(self._machine, self._pacer, table, self._share, *numbers)

    def _rows(self, state: SqliteState, inode: int) -> tuple[Inode | None, Inode | None]:
        return state.kept.row_in(self._first, inode), state.kept.row_in(self._last, inode)

    def _add_names(self, state: SqliteState, page: list[Key]) -> None:
        ours = {each for each in {row[1] for row in page} if state.kept.row_in(self._first, each)}
        self._scratch.run_for_each(
            _ADD_NAME, [(at, name, inode or 0) for _, at, name, inode in page if at in ours]
        )

    def _add_inodes(self, state: SqliteState, page: list[Key]) -> bool:
        for _, inode, _ in page:
            before, after = self._rows(state, inode)
            if before is None or after is None:
                continue  # the undo records of its directories tell of an inode that came or went
            if before.change == after.change and not (before.flags | after.flags) & SEALED:
                continue  # a change of a lock leaves the change number as it is
            if after.is_dir:
                self._scratch.run("INSERT OR IGNORE INTO directories VALUES (?)", (inode,))
                self._mark(state, inode)
                continue
            if not state.totals.are_counted:
                return False
            for directory in state.totals.homes(inode):
                self._want(state, directory, inode)
            if (now := state.inodes.get(inode)) is None or now.change != after.change:
                self._scratch.run("INSERT OR IGNORE INTO unsettled VALUES (?)", (inode,))
        return True

    def _add_former_homes(self, state: SqliteState, page: list[Key]) -> None:
        for _, directory, _, inode in page:
            if inode and self._scratch.run("SELECT 1 FROM unsettled WHERE inode = ?", (inode,)):
                self._want(state, directory, inode)

    def _want(self, state: SqliteState, directory: int, inode: int) -> None:
        self._scratch.run("INSERT OR IGNORE INTO wanted VALUES (?, ?)", (directory, inode))
        self._mark(state, directory)

    def _mark(self, state: SqliteState, directory: int) -> None:
        """Want each directory on the way up, in both snapshots."""
        waiting = [directory]
        while waiting:
            inode = waiting.pop()
            if self._scratch.run("INSERT OR IGNORE INTO marked VALUES (?) RETURNING 1", (inode,)):
                parents = {row.above for row in self._rows(state, inode) if row is not None} - {0}
                rows = [(parent, inode) for parent in parents]
                self._scratch.run_for_each("INSERT OR IGNORE INTO wanted VALUES (?, ?)", rows)
                waiting += parents

    async def _find_names(self, directory: int) -> None:
        query = "SELECT inode FROM wanted WHERE directory = ? LIMIT ?"
        few = [inode for (inode,) in self._scratch.run(query, (directory, _FEW_INODES + 1))]
        inodes, limit = (few, _SCANNED_NAMES) if len(few) <= _FEW_INODES else (None, 5 * PAGE)
        for table in ("entries", "kept_entries"):  # a name that is removed meanwhile moves to the second
            scan, after = (
                partial(names_among, table=table, directory=directory, inodes=inodes, limit=limit),
                b"",
            )
            while True:
                found, after = self._machine.read(partial(scan, after=after))
                self._scratch.run_for_each(_ADD_WANTED, [(directory, *each) for each in found])
                await self._pacer.rest_if_due()
                if not after:
                    break

    # --- directories that have moved ----------------------------------------------------------

    async def follow_moves(self, old_top: Inode | None, new_top: Inode | None, left_out: bytes = b"") -> None:
        """Find the directories that have moved within a tree. Without tops, only set `has_other_moves`.

        `left_out`: a name in the top whose directory does not count as part of the tree.
        """
        tops = [real_inode(row.inode) if row else 0 for row in (old_top, new_top)]
        query, last = "SELECT inode FROM directories WHERE inode > ? ORDER BY inode LIMIT 1", ROOT_INODE
        while found := self._scratch.run(query, (last,)):
            ((last,),) = found
            self._machine.read(
                partial(self._add_move, inode=last, old_top=tops[0], new_top=tops[1], left_out=left_out)
            )
            await self._pacer.rest_if_due()

    def _add_move(self, state: SqliteState, inode: int, old_top: int, new_top: int, left_out: bytes) -> None:
        if inode == old_top == new_top or self._place(state, self.old, inode) == self._place(
            state, self._new, inode
        ):
            return
        old_path = self._path(state, self.old, inode, old_top)
        paths = old_path, self._path(state, self._new, inode, new_top)
        if all(path and path.partition(b"/")[0] != left_out for path in paths):
            self._scratch.run("INSERT INTO moved VALUES (?, ?)", (inode, old_path))
            self._has_moves = True
        else:
            self.has_other_moves = True

    def _place(self, state: SqliteState, snapshot: Snapshot, inode: int) -> tuple[int, bytes]:
        """The parent and the name of a marked directory; (0, nothing) at the top of the snapshot."""
        parent = row.above if (row := state.kept.row_in(snapshot, inode)) else 0
        if parent and state.kept.row_in(snapshot, parent):
            query = "SELECT name FROM names WHERE inode = ? AND directory = ?"
            for (name,) in self._scratch.run(query, (inode, parent)):
                if real_inode(state.names.get(number_in(snapshot.number, parent), name) or 0) == inode:
                    return parent, name
        return 0, b""

    def _path(self, state: SqliteState, snapshot: Snapshot, inode: int, top: int) -> bytes:
        """Nothing unless the directory is below `top`."""
        names = []
        while inode and inode != top:
            inode, name = self._place(state, snapshot, inode)
            names.append(name)
        return posixpath.join(b"", *reversed(names)) if inode else b""

    def old_row(self, directory: int) -> Inode:
        """A moved directory in the old snapshot. Raises StaleError if that is deleted."""
        return self._machine.read(lambda state: existing_inode(state, number_in(self.old.number, directory)))


@asynccontextmanager
async def changed_names(
    machine: Machine, old: Snapshot | None, new: Snapshot, pacer: Pacer | None = None
) -> AsyncIterator[ChangedNames | None]:
    """None: all names must be compared. Raises ScratchError.

    If one of the snapshots is deleted meanwhile, names may be missing; the walk then finds that it is gone.
    """
    # The undo records of a snapshot of the cluster tell nothing about its companions.
    if old is None or machine.read(
        lambda state: any(map(state.snapshots.companions, (old.number, new.number)))
    ):
        yield None
        return
    with closing(Scratch(_SCHEMA)) as scratch:
        found = ChangedNames(machine, scratch, old, new, pacer or Pacer(machine))
        yield found if await found.find() else None
