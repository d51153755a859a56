"""Shares and their keys, all in memory, and the directories whose entries are not marked yet."""

import sqlite3
from collections.abc import Iterable, Mapping
from types import MappingProxyType

from wormfs.core.model.records import Share, Unmarked, WrappedKey
from wormfs.metadata.state.head import StateHead


class SqliteShares:
    """Implements wormfs.core.state.Shares. Can be read when the database is closed."""

    def __init__(self, connection: sqlite3.Connection, head: StateHead) -> None:
        self._execute = connection.execute
        self._head = head
        self._rows: dict[int, Share] = {}
        self._unmarked: dict[int, int] = {}
        self.all: Mapping[int, Share] = MappingProxyType(self._rows)
        self._by_name: dict[str, Share] = {}
        self.by_name: Mapping[str, Share] = MappingProxyType(self._by_name)
        self.unmarked: Mapping[int, int] = MappingProxyType(self._unmarked)
        self.former: Mapping[str, int] = {}

    def load(self) -> None:
        """Read the tables."""
        self._rows.clear()
        for row in self._execute("SELECT number, name, inode FROM shares ORDER BY number"):
            self._rows[row[0]] = Share._make(row)
        self._by_name.clear()
        self._by_name.update({each.name: each for each in self._rows.values()})
        self._unmarked.clear()
        self._unmarked.update(self._execute("SELECT share, count(*) FROM unmarked GROUP BY share").fetchall())
        words = [each.split(",") for each in self._head.texts["former_names"].split()]
        self.former = {name: int(number) for name, number in words}

    def _set_former(self, former: Mapping[str, int]) -> None:
        if list(former.items()) != list(self.former.items()):
            self.former = former
            self._head.set_text("former_names", " ".join(f"{name},{each}" for name, each in former.items()))

    def put_former_names(self, number: int, names: Iterable[str]) -> None:
        """Replace those of a share."""
        others = {name: each for name, each in self.former.items() if each != number}
        self._set_former(others | dict.fromkeys(names, number))

    @property
    def next_number(self) -> int:
        """The next share's number."""
        return self._head.numbers["last_share"] + 1

    def put(self, share: Share) -> None:
        """Make or replace a share."""
        self._execute("INSERT OR REPLACE INTO shares (number, name, inode) VALUES (?, ?, ?)", share)
        self._forget_name(share.number)
        self._rows[share.number] = self._by_name[share.name] = share
        self._head.raise_to("last_share", share.number)
        self._set_former({name: each for name, each in self.former.items() if name != share.name})

    def delete(self, number: int) -> None:
        """Remove a share, with its unmarked directories."""
        self._execute("DELETE FROM shares WHERE number = ?", (number,))
        self._execute("DELETE FROM unmarked WHERE share = ?", (number,))
        self._forget_name(number)
        self._rows.pop(number, None)
        self._unmarked.pop(number, None)
        self.put_former_names(number, ())

    def _forget_name(self, number: int) -> None:
        if (old := self._rows.get(number)) and self._by_name.get(old.name) == old:
            del self._by_name[old.name]

    def next_unmarked(self) -> Unmarked | None:
        """A directory with entries that are not marked yet."""
        row = self._execute("SELECT directory, share, after FROM unmarked ORDER BY directory DESC LIMIT 1")
        found = row.fetchone()
        return None if found is None else Unmarked._make(found)

    def put_unmarked(self, place: Unmarked) -> None:
        """Make or replace the row of an unmarked directory."""
        self.delete_unmarked(place.directory)
        self._execute("INSERT INTO unmarked (directory, share, after) VALUES (?, ?, ?)", place)
        self._unmarked[place.share] = self._unmarked.get(place.share, 0) + 1

    def delete_unmarked(self, directory: int) -> None:
        """All entries of a directory are marked; unknown ones are ignored."""
        if not self._unmarked:
            return
        found = self._execute("SELECT share FROM unmarked WHERE directory = ?", (directory,)).fetchone()
        if found is not None:
            self._execute("DELETE FROM unmarked WHERE directory = ?", (directory,))
            self._unmarked[found[0]] -= 1
            if not self._unmarked[found[0]]:
                del self._unmarked[found[0]]


class SqliteShareKeys:
    """Implements wormfs.core.state.ShareKeys."""

    def __init__(self, connection: sqlite3.Connection, head: StateHead) -> None:
        self._head = head
        self.inherited: Mapping[int, frozenset[int]] = {}
        self._execute = connection.execute
        self._rows: dict[int, WrappedKey] = {}
        self._newest: dict[int, int] = {}
        self.all: Mapping[int, WrappedKey] = MappingProxyType(self._rows)
        self.newest: Mapping[int, int] = MappingProxyType(self._newest)

    def load(self) -> None:
        """Read the table."""
        self._rows.clear()
        self._newest.clear()
        for row in self._execute("SELECT number, share, wrapped FROM share_keys"):
            self._note(WrappedKey._make(row))
        self._load_inherited()

    def _load_inherited(self) -> None:
        lists = [list(map(int, each.split(","))) for each in self._head.texts["inherited_keys"].split()]
        self.inherited = {share: frozenset(removed) for share, *removed in lists}

    def inherit(self, share: int, removed: Iterable[int]) -> None:
        """Let a new share use the keys of these."""
        added = ",".join(map(str, (share, *removed)))
        self._head.set_text("inherited_keys", f"{self._head.texts['inherited_keys']} {added}".lstrip())
        self._load_inherited()

    def put(self, key: WrappedKey) -> None:
        """Make or replace."""
        self._note(key)
        self._execute("INSERT OR REPLACE INTO share_keys VALUES (?, ?, ?)", key)

    def _note(self, key: WrappedKey) -> None:
        self._rows[key.number] = key
        self._newest[key.share] = max(key.number, self._newest.get(key.share, 0))
