"""Moves bytes of files under their snapshots, so that these need no old copy (see undo_records.py)."""

import sqlite3
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext

from wormfs.core.errors import DataLossError
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT, NUMBER_MAX
from wormfs.core.model.patches import PACK_NUMBER, is_pack, overlay_index, overlays_in, page_of
from wormfs.core.model.records import Inode, RangePatches, Span, Stripe
from wormfs.core.model.relocation import KeptInline, PatchRow
from wormfs.core.model.snapshot_inodes import MADE_UP, number_in, parts_of, real_inode
from wormfs.metadata.state.content import SqliteContent
from wormfs.metadata.state.undo_records import SqliteUndoRecords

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
_BEFORE = (
    "(SELECT coalesce(max(b.snapshot), 0) FROM kept_extents b "
    "WHERE b.inode = k.inode AND b.offset_bytes = k.offset_bytes AND b.snapshot < k.snapshot)"
)
"""The newest snapshot that is older than the inline range `k`; 0: none."""
_OF_FILE = "FROM kept_extents k WHERE length_bytes IS NOT NULL AND inode = ?"
_KEPT_EXTENTS = (
    f"SELECT {_BEFORE}, snapshot, offset_bytes, length_bytes {_OF_FILE} "
    "AND offset_bytes >= ? AND offset_bytes < ? ORDER BY offset_bytes"
)
_LIFETIME = f"SELECT {_BEFORE} {_OF_FILE} AND offset_bytes = ? AND snapshot = ?"
_MAPS = "SELECT ?3" + "".join(
    f" UNION SELECT snapshot FROM kept_{table} WHERE inode = ?1 AND snapshot > ?2 AND snapshot < ?3"
    for table in ("patches", "stripes")
)


def _shown[T](versions: Mapping[int, T], snapshot: int) -> int:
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

    def in_newest_snapshot(self, inode: int) -> int:
        """See the protocol."""
        number = self._kept.needed_by(inode) if self._kept.snapshots.by_number else 0
        return number and number_in(number, inode)

    def is_shown_alike(self, inode: int) -> bool:
        """See the protocol."""
        return bool(self._kept.snapshots.by_number) and not self._has_kept(inode)

    def with_snapshots(self) -> AbstractContextManager[None]:
        """See the protocol."""
        return self._kept.keeping_nothing()

    def is_purging(self, inode: int) -> bool:
        """See the protocol."""
        snapshots = self._kept.snapshots
        return bool(snapshots.deleted) and snapshots.is_purging(self._kept.share_of(real_inode(inode)))

    def pack_uses(self, stripe_id: int) -> list[PatchRow] | None:
        """All rows whose patches name a pack. None: they cannot be told from those of other packs now."""
        snapshots = self._kept.snapshots
        uses: list[PatchRow] = []
        for inode, index in sorted(set(self._execute(_PLACES, (stripe_id, MADE_UP)))):
            if self.is_purging(inode):
                return None
            first = page_of(index) * FILE_MAP_PAGE_DEFAULT
            real = self._content.patches(inode, first, first + FILE_MAP_PAGE_DEFAULT)
            found: list[PatchRow] | None = [PatchRow(inode, at, 0, packed) for at, packed in real.items()]
            if snapshots.by_number and self._has_kept(inode):
                found = self._with_snapshots(stripe_id, inode, page_of(index), real)
            if found is None or not is_pack(index):
                return None
            uses += [row for row in found if PACK_NUMBER in overlays_in(row.packed)]
        return uses

    def kept_inline(self, inode: int, start_bytes: int, end_bytes: int) -> list[KeptInline]:
        """See the protocol."""
        groups = defaultdict[tuple[int, int], list[Span]](list)
        rows = self._execute(_KEPT_EXTENTS, (inode, start_bytes, end_bytes))
        for before, number, offset_bytes, length_bytes in rows:
            groups[number, before].append(Span(offset_bytes, length_bytes))
        return [KeptInline(number_in(number, inode), spans) for (number, _), spans in sorted(groups.items())]

    def _lifetime(self, inode: int, offsets_bytes: Sequence[int]) -> tuple[int, int] | None:
        """The snapshots (first, last] that show each of these inline ranges. None: they differ in that."""
        snapshot = self._kept.snapshot_of(parts_of(inode))
        if snapshot is None or self.is_purging(inode):
            return None
        real, last = real_inode(inode), snapshot.number
        found, *others = {self._execute(_LIFETIME, (real, each, last)).fetchone() for each in offsets_bytes}
        return None if found is None or others else (found[0], last)

    def showing(self, inode: int, offsets_bytes: Sequence[int]) -> list[int]:
        """See the protocol."""
        if inode < MADE_UP:
            return [inode]
        if (lifetime := self._lifetime(inode, offsets_bytes)) is None:
            return []
        real = real_inode(inode)
        return [number_in(number, real) for (number,) in self._execute(_MAPS, (real, *lifetime))]

    def replace_kept(self, inode: int, spans: Sequence[Span], overlay: Stripe, patches: RangePatches) -> None:
        """See the protocol. Raises DataLossError if the inline ranges are not kept so."""
        if (lifetime := self._lifetime(inode, [span.offset_bytes for span in spans])) is None:
            raise DataLossError(f"the log moves inline data of inode {inode}, which is not kept so")
        real = real_inode(inode)
        self._add_kept_patches(real, *lifetime, patches)
        self._add_kept_overlay(real, *lifetime, overlay)
        for span in spans:  # a row without values still hides those of later snapshots
            query = "INSERT OR REPLACE INTO kept_extents (inode, offset_bytes, snapshot) VALUES (?, ?, ?)"
            self._execute(query, (real, span.offset_bytes, lifetime[1]))

    def _add_kept_patches(self, inode: int, first: int, last: int, patches: RangePatches) -> None:
        """Lay patches over those of the snapshots (first, last]. A row for `first` shields older ones."""
        index = patches.index
        rows = self._execute(_KEPT_PATCHES, (inode, index, index + 1))
        versions = {number: packed or b"" for _, number, packed in rows}
        versions[_NOW] = self._content.patches(inode, index, index + 1).get(index, b"")
        for number in sorted({first, last, *[each for each in versions if first < each < last]} - {0}):
            packed = versions[_shown(versions, number)] + (b"" if number == first else patches.packed)
            row = inode, index, number, packed or None
            self._execute("INSERT OR REPLACE INTO kept_patches VALUES (?, ?, ?, ?)", row)

    def _add_kept_overlay(self, inode: int, first: int, last: int, overlay: Stripe) -> None:
        """The same for an overlay. Each of these snapshots has none at its index, or has it already."""
        query = "SELECT snapshot, kept_index FROM kept_stripes WHERE inode = ? AND stripe_index = ?"
        versions = dict(self._execute(query, (inode, overlay.index)).fetchall())
        rows: dict[int, Stripe | None] = {}
        if first and first not in versions:
            rows[first] = self._content.stripe(number_in(first, inode), overlay.index)
        for number in sorted({last, *[each for each in versions if first < each < last]}):
            if versions.get(number) is None:
                rows[number] = overlay
        for number, stripe in rows.items():
            kept_index = None
            if stripe is not None:
                kept_index = self._kept.next_kept_index(inode)
                self._content.move_stripe(inode + MADE_UP, stripe._replace(index=kept_index))
            row = inode, overlay.index, number, kept_index
            self._execute("INSERT OR REPLACE INTO kept_stripes VALUES (?, ?, ?, ?)", row)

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

    def replace_inline(
        self, inode: int, spans: Sequence[Span], overlays: Sequence[Stripe], patches: Sequence[RangePatches]
    ) -> None:
        """See the protocol. A snapshot with some older rows of the file would mix them with the new ones."""
        with self.with_snapshots() if self.is_shown_alike(inode) else nullcontext():
            for overlay in overlays:
                self._content.put_stripe(inode, overlay)
            self._content.delete_inline(inode, spans)
            self._content.put_patches(inode, patches)
