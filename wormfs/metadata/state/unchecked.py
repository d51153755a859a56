"""Stripes of which chunks may be missing, because nobody has confirmed their flush."""

import sqlite3
from collections.abc import Iterable

from wormfs.core.model.records import StripePlace


class UncheckedRows:
    """Implements wormfs.core.state.UncheckedStripes."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._execute = connection.execute
        self._executemany = connection.executemany

    def all(self) -> list[StripePlace]:
        """By stripe id."""
        return list(
            map(StripePlace._make, self._execute("SELECT * FROM unchecked_stripes ORDER BY stripe_id"))
        )

    def owned(self) -> list[StripePlace]:
        """All places at which files have one of these stripes now, copies included."""
        rows = self._execute(
            "SELECT inode, stripe_index, stripe_id "
            "FROM unchecked_stripes CROSS JOIN stripes USING (inode, stripe_index, stripe_id) WHERE file = 0 "
            "UNION ALL SELECT stripes.inode, stripes.stripe_index, stripe_id "
            "FROM unchecked_stripes CROSS JOIN stripes USING (stripe_id) WHERE file != 0"
        )
        return list(map(StripePlace._make, rows))

    def put(self, places: Iterable[StripePlace]) -> None:
        """Make or replace."""
        self._executemany("INSERT OR REPLACE INTO unchecked_stripes VALUES (?, ?, ?)", list(places))

    def delete(self, stripe_ids: Iterable[int]) -> None:
        """Unknown ones are ignored."""
        self._executemany(
            "DELETE FROM unchecked_stripes WHERE stripe_id = ?", [(each,) for each in stripe_ids]
        )
