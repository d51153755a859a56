"""Moves bytes of files under their snapshots, so that these need no old copy (see undo_tables.py)."""

import sqlite3
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from typing import TypeVar

from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT, NUMBER_MAX
from wormfs.core.model.patches import PACK_NUMBER, is_pack, overlay_index, overlays_in, page_of
from wormfs.core.model.records import Inode, RangePatches, Span, Stripe
from wormfs.core.model.relocation import PatchRow
from wormfs.core.model.snapshot_inodes import MADE_UP, real_inode
from wormfs.metadata.state.content import SqliteContent
from wormfs.metadata.state.undo_records import SqliteUndoRecords

T = TypeVar("T")
_NOW = NUMBER_MAX
"""Among the numbers of snapshots: the real rows."""
_HAS_KEPT = "SELECT " + " OR ".join(
    f"EXISTS (SELECT 1 FROM kept_{table} WHERE inode = ?1)" for table in ("extents", "patches", "stripes")
)
_PLACES = (
    "SELECT iif(s.inode < ?2, s.inode, s.inode - ?2), iif(s.inode < ?2, s.stripe_index, "
    "(SELECT k.stripe_index FROM kept_stripes k "
    "WHERE k.inode = s.inode - ?2 AND k.kept_index = s.stripe_index)) "
    "FROM stripes s WHERE s.stripe_id = ?1 AND s.file != 0"
)
_KEPT_PATCHES = (
    "SELECT stripe_index, snapshot, packed FROM kept_patches "
    "WHERE inode = ? AND stripe_index >= ? AND stripe_index < ?"
)
_KEPT_PACKS = (
    "SELECT k.snapshot, s.stripe_id FROM kept_stripes k LEFT JOIN stripes s "
    f"ON s.inode = k.inode + {MADE_UP} AND s.stripe_index = k.kept_index "
    "WHERE k.inode = ? AND k.stripe_index = ?"
)


def _shown(versions: Mapping[int, T], snapshot: int) -> int:
    """Which of the versions of a row a snapshot shows."""
    return min([number for number in versions if number >= snapshot], default=_NOW)


class SqliteRelocation:
    """Implements wormfs.core.model.relocation.Relocation."""

    def __init__(
        self, connection: sqlite3.Connection, content: SqliteContent, kept: SqliteUndoRecords
    ) -> None:
        self._execute = connection.execute
        self._content = content
        self._kept = kept

    def last_row(self, inode: int) -> Inode | None:
        """The row of an owner of a stripe, or the newest kept one if only snapshots have the file."""
        return self._kept.last_row(real_inode(inode))

    def pack_uses(self, stripe_id: int) -> list[PatchRow] | None:
        """All rows whose patches name a pack. None: they cannot be told from those of other packs now."""
        snapshots = self._kept.snapshots
        if snapshots.deleted:  # a purge hands the rows of one table on before those of the next
            return None
        uses: list[PatchRow] = []
        for inode, index in sorted(set(self._execute(_PLACES, (stripe_id, MADE_UP)))):
            first = page_of(index) * FILE_MAP_PAGE_DEFAULT
            real = self._content.patches(inode, first, first + FILE_MAP_PAGE_DEFAULT)
            found: list[PatchRow] | None = [PatchRow(inode, at, 0, packed) for at, packed in real.items()]
            if snapshots.by_name and self._has_kept(inode):
                found = self._with_snapshots(stripe_id, inode, page_of(index), real)
            if found is None or not is_pack(index):
                return None
            uses += [row for row in found if PACK_NUMBER in overlays_in(row.packed)]
        return uses

    def _has_kept(self, inode: int) -> bool:
        return bool(self._execute(_HAS_KEPT, (inode,)).fetchone()[0])

    def _with_snapshots(
        self, stripe_id: int, inode: int, page: int, real: Mapping[int, bytes]
    ) -> list[PatchRow] | None:
        """The rows of a page that are shown together with this pack. None: one is shown with another, too."""
        first, now = page * FILE_MAP_PAGE_DEFAULT, self._content.stripe(inode, overlay_index(page))
        packs: dict[int, int | None] = dict(self._execute(_KEPT_PACKS, (inode, overlay_index(page))))
        packs[_NOW] = now and now.stripe_id
        ranges = defaultdict[int, dict[int, bytes]](dict, {at: {_NOW: each} for at, each in real.items()})
        for at, snapshot, packed in self._execute(
            _KEPT_PATCHES, (inode, first, first + FILE_MAP_PAGE_DEFAULT)
        ):
            ranges[at][snapshot] = packed or b""
        found = []
        for at, versions in ranges.items():
            shown_with = defaultdict[int, set[int | None]](set)
            for snapshot in versions.keys() | packs:
                shown_with[_shown(versions, snapshot)].add(packs[_shown(packs, snapshot)])
            for snapshot, packed in versions.items():
                if stripe_id in shown_with[snapshot] and PACK_NUMBER in overlays_in(packed):
                    if len(shown_with[snapshot]) > 1:
                        return None
                    found.append(PatchRow(inode, at, snapshot % _NOW, packed))
        return found

    def move_patches(self, row: PatchRow) -> None:
        """Replace a row by one that names the same bytes. Snapshots show the new one, too."""
        change = "patches SET packed = ? WHERE inode = ? AND stripe_index = ?"
        if row.snapshot:
            self._execute(f"UPDATE kept_{change} AND snapshot = ?", (row.packed, *row[:3]))
        else:
            self._execute(f"UPDATE {change}", (row.packed, *row[:2]))

    def replace_extents(
        self, inode: int, spans: Sequence[Span], overlays: Sequence[Stripe], patches: Sequence[RangePatches]
    ) -> None:
        """See the protocol. A snapshot with some older rows of the file would mix them with the new ones."""
        is_shown_alike = bool(self._kept.snapshots.by_name) and not self._has_kept(inode)
        with self._kept.keeping_nothing() if is_shown_alike else nullcontext():
            for overlay in overlays:
                self._content.put_stripe(inode, overlay)
            self._content.delete_extents(inode, spans)
            self._content.put_patches(inode, patches)
