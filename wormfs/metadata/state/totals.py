"""The totals of directories and users, and the directories in which each file has names (its *homes*).

Only the quotas are set by events. The rest is derived: no digest knows of it, and each replica computes its
own.

- A change only leaves a note: `SqliteInodes.replaced` has the rows as they were, `SqliteNames.changes` the
  names that came and went. `settle` adds all notes up, so a thousand changes in a directory climb the tree
  once. It must not be called in the middle of an event.
- A state that another program has changed is *counted* anew, page by page, while changes go on. Only names
  and inodes up to the count's place are in the sums, and only their changes are added.
"""

import sqlite3
from collections import defaultdict
from collections.abc import Mapping, Sequence
from heapq import heapify, heappop, heappush
from operator import attrgetter
from typing import NamedTuple

from wormfs.core.limits import NUMBER_MAX
from wormfs.core.model.records import Amount, Inode
from wormfs.core.model.totals import Totals
from wormfs.core.quotas.subjects import uid_of
from wormfs.metadata.state.head import StateHead
from wormfs.metadata.state.inodes import SqliteInodes
from wormfs.metadata.state.names import NameChange, SqliteNames
from wormfs.metadata.state.xattr_totals import XattrTotals
from wormfs.metadata.warming import misses

_NOTHING = Totals()
_SUMMED = attrgetter("size_bytes", "allocated_bytes", "ctime_ns")


class _CountCursor(NamedTuple):
    """The last name, and the last inode, that are counted."""

    parent: int
    name: bytes
    inode: int


_BEGIN = _CountCursor(0, b"", 0)
_END = _CountCursor(NUMBER_MAX, b"", NUMBER_MAX)


def _column(number: int) -> int | str:
    """Sums of the sizes of sparse files may pass SQLite's 63 bits."""
    return number if number <= NUMBER_MAX else str(number)


class _Deltas:
    """What is to be added to the three tables."""

    def __init__(self) -> None:
        self.directories: defaultdict[int, list[int]] = defaultdict(lambda: [0, 0, 0, 0, 0])  # as Totals
        self.users: defaultdict[int, list[int]] = defaultdict(lambda: [0, 0])  # bytes, inodes
        self.homes: list[tuple[int, int, int]] = []  # inode, directory, names
        self.left: list[tuple[int, int]] = []  # homes that have no name any more

    def add_file(self, directory: int, row: Inode, names: int) -> None:
        sums = self.directories[directory]
        sums[0] += names * row.size_bytes
        sums[1] += names * row.allocated_bytes
        sums[2] += names
        if names > 0 and row.ctime_ns > sums[4]:
            sums[4] = row.ctime_ns

    def add_tree(self, directory: int, below: Totals, sign: int) -> None:
        sums = self.directories[directory]
        for at in range(4):
            sums[at] += sign * below[at]
        if sign > 0:
            sums[4] = max(sums[4], below.changed_ns)

    def add_owner(self, row: Inode | None, sign: int) -> None:
        if row is not None and row.nlink:
            sums = self.users[row.uid]
            sums[0] += sign * row.size_bytes
            sums[1] += sign


class TotalsTables:
    """The SQLite tables of directory and user totals. Figures are right only while `are_counted`."""

    def __init__(
        self, connection: sqlite3.Connection, head: StateHead, inodes: SqliteInodes, names: SqliteNames
    ) -> None:
        self._connection = connection
        self._execute = connection.execute
        self._head = head
        self._inodes = inodes
        self._names = names
        self.xattrs = XattrTotals(connection, head, inodes, self._stored_homes, self.homes)
        self._place: _CountCursor | None = None  # None: the tables are of another state
        self._stored: tuple[int, _CountCursor | None] = (0, None)

    def load(self) -> None:
        """Find out how far the tables can be trusted. Drops all notes; writes nothing."""
        self._inodes.replaced.clear()
        self._names.changes.clear()
        applied = self._head.applied
        found = self._execute("SELECT parent, name, inode FROM counted WHERE applied = ?", (applied,))
        row = found.fetchone()
        self._place = _CountCursor._make(row) if row else None if applied else _END
        self._stored = (applied, self._place)
        self.xattrs.load(has_homes=self.are_counted)

    def flush(self) -> None:
        """Settle, and store the entry up to which the tables are right."""
        self.settle()
        self.xattrs.flush()
        now = (self._head.applied, self._place)
        if self._place is not None and now != self._stored:
            self._execute("INSERT OR REPLACE INTO counted VALUES (1, ?, ?, ?, ?)", (now[0], *self._place))
            self._stored = now

    # --- reading ------------------------------------------------------------------------------

    @property
    def are_counted(self) -> bool:
        """Whether all names and inodes are in the sums."""
        return self._place == _END

    @property
    def are_xattrs_counted(self) -> bool:
        """Whether the extended attributes of all inodes are in their sums."""
        return self.xattrs.are_counted

    def of(self, directory: int) -> Totals:
        """A directory's totals. Its own ctime counts as a change."""
        self.settle()
        row = self._inodes.get(directory)
        return self._below(directory).plus(Totals(changed_ns=row.ctime_ns if row else 0))

    def of_user(self, uid: int) -> tuple[int, int]:
        """The bytes and the number of a user's inodes that have a name. Each counts once."""
        self.settle()
        return self._owned(uid)

    def xattr_bytes(self, subject: int) -> int:
        """What extended attributes need below a directory, or of a user, as far as they are counted."""
        self.settle()
        return self.xattrs.of(subject)

    def own_xattr_bytes(self, inode: int) -> int:
        """The names and values of an inode's extended attributes, without those in its row."""
        return self.xattrs.ordinary_bytes(inode)

    def homes(self, inode: int) -> dict[int, int]:
        """How many names a file has in which directory. Empty for a directory: it has `parent`."""
        homes = self._stored_homes(inode)
        for parent, _, sign in self._names.changes.get(inode, ()):
            homes[parent] = homes.get(parent, 0) + sign
        return {parent: names for parent, names in homes.items() if names}

    def _below(self, directory: int) -> Totals:
        row = self._execute("SELECT * FROM totals WHERE directory = ?", (directory,)).fetchone()
        return _NOTHING if row is None else Totals._make(map(int, row[1:]))

    def _owned(self, uid: int) -> tuple[int, int]:
        row = self._execute("SELECT bytes, inodes FROM user_totals WHERE uid = ?", (uid,)).fetchone()
        return (0, 0) if row is None else (int(row[0]), row[1])

    def _stored_homes(self, inode: int) -> dict[int, int]:
        return dict(self._execute("SELECT directory, names FROM homes WHERE inode = ?", (inode,)).fetchall())

    # --- following changes --------------------------------------------------------------------

    def settle(self) -> None:
        """Add the noted changes to the tables."""
        if self._inodes.replaced or self._names.changes:
            with misses.uninterrupted():
                self._settle()

    def _settle(self) -> None:
        replaced, changes, place = self._inodes.replaced, self._names.changes, self._place
        if place is not None:
            deltas, get = _Deltas(), self._inodes.get
            for inode in changes.keys() - replaced.keys():
                replaced[inode] = get(inode)
            self.xattrs.settle(replaced)
            for inode, old in replaced.items():
                new = get(inode)
                row = new or old
                if row is None:
                    continue
                if inode <= place.inode:
                    deltas.add_owner(old, -1)
                    deltas.add_owner(new, 1)
                noted = changes.get(inode, ())
                if noted and place.parent < NUMBER_MAX:
                    noted = [each for each in noted if each[:2] <= place[:2]]
                if row.is_dir:
                    self._directory_changed(deltas, old, new, noted)
                else:
                    self._file_changed(deltas, inode, old, new, noted)
            self._write(deltas)
        replaced.clear()
        changes.clear()
        self._inodes.xattrs_changed.clear()

    def _directory_changed(
        self, deltas: _Deltas, old: Inode | None, new: Inode | None, noted: Sequence[NameChange]
    ) -> None:
        for parent, _, sign in noted:
            deltas.directories[parent][3] += sign
        was, now = _above(old), _above(new)
        if old is not None and was != now:  # deltas of the directory itself climb along the new way
            below = self._below(old.inode)
            deltas.add_tree(was, below, -1)
            deltas.add_tree(now, below, 1)
        if new is not None and now:
            sums = deltas.directories[now]
            sums[4] = max(sums[4], new.ctime_ns)

    def _file_changed(
        self, deltas: _Deltas, inode: int, old: Inode | None, new: Inode | None, noted: Sequence[NameChange]
    ) -> None:
        homes = {}
        if old is not None and old.nlink:
            if not noted and new and _SUMMED(old) == _SUMMED(new):
                return
            lost_only_name = old.nlink == 1 and noted and noted[0][2] < 0  # saves most removals a query
            homes = {noted[0][0]: 1} if lost_only_name else self._stored_homes(inode)
            for directory, names in homes.items():
                deltas.add_file(directory, old, -names)
        changed = set()
        for parent, _, sign in noted:
            homes[parent] = homes.get(parent, 0) + sign
            changed.add(parent)
        for directory, names in homes.items():
            if names and new is not None:
                deltas.add_file(directory, new, names)
                if directory in changed:
                    deltas.homes.append((inode, directory, names))
            elif old is not None:
                deltas.left.append((inode, directory))

    def _write(self, deltas: _Deltas) -> None:
        write = self._connection.executemany
        write("INSERT OR REPLACE INTO homes VALUES (?, ?, ?)", deltas.homes)
        write("DELETE FROM homes WHERE inode = ? AND directory = ?", deltas.left)
        for uid, (size_bytes, count) in deltas.users.items():
            if size_bytes or count:
                had_bytes, had = self._owned(uid)
                row = (uid, _column(had_bytes + size_bytes), had + count)
                self._execute("INSERT OR REPLACE INTO user_totals VALUES (?, ?, ?)", row)
        for directory, change in self._climbed(deltas).items():
            totals = self._below(directory).plus(change)
            if totals.files or totals.directories:
                values = (directory, *map(_column, totals))
                self._execute("INSERT OR REPLACE INTO totals VALUES (?, ?, ?, ?, ?, ?)", values)
            else:
                self._execute("DELETE FROM totals WHERE directory = ?", (directory,))

    def _climbed(self, deltas: _Deltas) -> dict[int, Totals]:
        """The deltas with those of all directories below.

        Any order is right. High numbers go first, because most directories are younger than their parents.
        """
        pending, climbed = deltas.directories, dict[int, Totals]()
        waiting = [-directory for directory in pending]
        heapify(waiting)
        while waiting:
            directory = -heappop(waiting)
            change = Totals._make(pending.pop(directory))
            if directory:
                climbed[directory] = climbed[directory].plus(change) if directory in climbed else change
                if parent := _above(self._inodes.get(directory)):
                    if parent not in pending:
                        heappush(waiting, -parent)
                    deltas.add_tree(parent, change, 1)
        return climbed

    # --- counting anew ------------------------------------------------------------------------

    def distrust(self) -> None:
        """Have everything counted anew."""
        self._place = None
        self.xattrs.distrust()
        self._execute("DELETE FROM counted")
        self._stored = (0, None)

    def count_page(self, page_size: int) -> None:
        """Count the next names, after them inodes, and last their attributes. Needs an open transaction."""
        self.settle()
        if self.are_counted:
            self.xattrs.count_page(page_size)
            return
        if self._place is None:
            self.xattrs.distrust()
            for table in ("totals", "user_totals", "homes"):
                self._execute(f"DELETE FROM {table}")
            self._place = _BEGIN
        place, deltas = self._place, _Deltas()
        self._inodes.flush()
        if place.parent < NUMBER_MAX:
            place = self._count_names(deltas, place, page_size)
        elif place != _END:
            place = self._count_inodes(deltas, place, page_size)
        self._write(deltas)
        self._place = place

    def _count_names(self, deltas: _Deltas, place: _CountCursor, page_size: int) -> _CountCursor:
        page = self._execute(
            "SELECT e.parent, e.name, i.* FROM entries e JOIN inodes i USING (inode) "
            "WHERE (e.parent, e.name) > (?, ?) ORDER BY e.parent, e.name LIMIT ?",
            (place.parent, place.name, page_size),
        ).fetchall()
        linked: defaultdict[int, dict[int, int]] = defaultdict(dict)
        for found in page:
            parent, row = found[0], Inode._make(found[2:])
            if row.is_dir:
                deltas.add_tree(parent, Totals(directories=1, changed_ns=row.ctime_ns), 1)
                continue
            deltas.add_file(parent, row, 1)
            homes = linked[row.inode]
            if row.nlink > 1 and not homes:
                homes.update(self._stored_homes(row.inode))
            homes[parent] = homes.get(parent, 0) + 1
            deltas.homes.append((row.inode, parent, homes[parent]))
        return _CountCursor(page[-1][0], page[-1][1], 0) if len(page) == page_size else _END._replace(inode=0)

    def _count_inodes(self, deltas: _Deltas, place: _CountCursor, page_size: int) -> _CountCursor:
        query = "SELECT * FROM inodes WHERE inode > ? ORDER BY inode LIMIT ?"
        page = self._execute(query, (place.inode, page_size)).fetchall()
        for found in page:
            deltas.add_owner(Inode._make(found), 1)
        return place._replace(inode=page[-1][0]) if len(page) == page_size else _END


def _above(row: Inode | None) -> int:
    """The directory that has a directory's name; 0: none."""
    return 0 if row is None else row.above


class QuotaRows:
    """Implements wormfs.core.state.QuotaTable. Can be read when the database is closed."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._execute = connection.execute
        self.all: Mapping[int, Amount] = {}
        self.limited_uids: Sequence[int] = ()
        """The users that have a quota."""

    def _set(self, quotas: Mapping[int, Amount]) -> None:
        self.all, self.limited_uids = quotas, [uid_of(subject) for subject in quotas if subject < 0]

    def load(self) -> None:
        """Read the table."""
        self._set({subject: Amount(*limits) for subject, *limits in self._execute("SELECT * FROM quotas")})

    def put(self, subject: int, limits: Amount) -> None:
        """Replace a quota; remove it if it has no limit."""
        if any(limits):
            self._execute("INSERT OR REPLACE INTO quotas VALUES (?, ?, ?)", (subject, *limits))
            self._set({**self.all, subject: limits})
        elif subject in self.all:
            self._execute("DELETE FROM quotas WHERE subject = ?", (subject,))
            self._set({each: kept for each, kept in self.all.items() if each != subject})
