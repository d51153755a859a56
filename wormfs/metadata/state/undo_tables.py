"""The SQL of undo records. Each table that snapshots show has a twin: `entries` has `kept_entries`.

An undo record has the key of the real row, the number of a snapshot, and the values that this snapshot shows.
NULL values mean that the snapshot has no such row. *A snapshot shows, for each key, the undo record with the
lowest number that is not below its own; without one it shows the real row.*

A kept stripe has no values of its own. It points to a row of `stripes` under a made-up inode
(core/model/snapshot_inodes.py). So repair, jobs, fsck and garbage take it for one more owner of the stripe.
"""

from typing import NamedTuple

from wormfs.core.model.records import Inode
from wormfs.core.model.snapshot_inodes import MADE_UP

_NAMING_FILE = (
    "stripe_id, codec, k, m, chunk_length_bytes, length_bytes, valid_bytes, disks, holes, policy, "
    "iif(file, file, s.inode) AS file, seal"
)
"""The values of row `s` of `stripes`, for an owner with another inode."""


class UndoTable(NamedTuple):
    """A real table, as its twin has it."""

    name: str
    keys: tuple[str, ...]  # the first one is an inode
    values: tuple[str, ...]  # the first one is never NULL in the real table

    def same_key(self, one: str, other: str) -> str:
        """The condition that the rows with these aliases have one key."""
        return " AND ".join(f"{one}.{key} = {other}.{key}" for key in self.keys)

    @property
    def given_key(self) -> str:
        """The condition that a row has the key in the parameters ?2 and ?3."""
        return " AND ".join(f"{key} = ?{at}" for at, key in enumerate(self.keys, 2))

    @property
    def is_kept(self) -> str:
        """Finds a row that snapshot ?1 shows for the key."""
        return f"SELECT 1 FROM kept_{self.name} WHERE {self.given_key} AND snapshot >= ?1"

    @property
    def keep(self) -> str:
        """Keeps the real row with the key for snapshot ?1, unless a row is kept already."""
        return (
            f"INSERT INTO kept_{self.name} SELECT ?2, ?3, ?1, {', '.join(self.values)} FROM (SELECT 1) "
            f"LEFT JOIN {self.name} ON {self.given_key} WHERE NOT EXISTS ({self.is_kept})"
        )

    @property
    def shown(self) -> str:
        """Put before a query of the real table, it makes the query read snapshot ?1 instead."""
        name, keys = self.name, ", ".join(f"o.{key}" for key in self.keys)
        later = f"FROM kept_{name} n WHERE {self.same_key('n', 'o')} AND n.snapshot >= ?1"
        values = ", ".join(self.values)
        real, kept = f"{values} FROM main.{name} o", f"{values} FROM kept_{name} o"
        if self is STRIPES:
            real = f"{_NAMING_FILE.replace('s.inode', 'o.inode')} FROM main.stripes o"
            kept = (
                f"{_NAMING_FILE} FROM kept_stripes o CROSS JOIN main.stripes s "
                f"ON s.inode = o.inode + {MADE_UP} AND s.stripe_index = o.kept_index"
            )
        return (
            f"{name} AS NOT MATERIALIZED (SELECT {keys}, {real} WHERE NOT EXISTS (SELECT 1 {later}) "
            f"UNION ALL SELECT {keys}, {kept} WHERE o.{self.values[0]} IS NOT NULL "
            f"AND o.snapshot = (SELECT min(n.snapshot) {later}))"
        )


INODES = UndoTable("inodes", ("inode",), Inode._fields[1:])
ENTRIES = UndoTable("entries", ("parent", "name"), ("inode",))
XATTRS = UndoTable("xattrs", ("inode", "name"), ("value",))
STRIPES = UndoTable("stripes", ("inode", "stripe_index"), ("kept_index",))
EXTENTS = UndoTable("extents", ("inode", "offset_bytes"), ("length_bytes", "data", "sealed_start"))
CHECKED_EXTENTS = EXTENTS._replace(values=(*EXTENTS.values, "checksum"))
"""The same table with the feature `inline-checksums`."""
PATCHES = UndoTable("patches", ("inode", "stripe_index"), ("packed",))
TABLES = (STRIPES, EXTENTS, PATCHES, XATTRS, ENTRIES, INODES)
"""In the order of a purge. Inodes are last: they tell which snapshots need the other rows."""

IN_SNAPSHOT = f"WITH {', '.join(table.shown for table in TABLES if table is not INODES)} "
"""Put before a query, it makes the query read a snapshot, whose number is one more, first parameter."""
IN_CHECKED_SNAPSHOT = IN_SNAPSHOT.replace(EXTENTS.shown, CHECKED_EXTENTS.shown)

COPY_STRIPE = (
    f"INSERT INTO stripes SELECT inode + {MADE_UP}, ?3, {_NAMING_FILE} FROM stripes s "
    "WHERE inode = ?1 AND stripe_index = ?2"
)
"""Makes the kept stripes of file ?1 an owner of its stripe ?2, at their index ?3."""
