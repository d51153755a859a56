"""What files hold: committed stripes, and the patches and inline ranges over them."""

import sqlite3
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cache
from typing import Any

from wormfs.core.content.packs import PACK_INDEX
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT, NUMBER_MAX
from wormfs.core.model.encryption import EncryptedBytes, InlineData
from wormfs.core.model.patches import OVERLAY_FIRST_INDEX, is_pack
from wormfs.core.model.records import FileStripe, InlineRange, Inode, RangePatches, Span, Stripe
from wormfs.core.model.snapshot_inodes import MADE_UP, parts_of
from wormfs.core.model.stripes import with_parity_bytes
from wormfs.core.state import ContentChange
from wormfs.metadata.inline_checks import ROW, InlineDamageError, row_checksum
from wormfs.metadata.state.cluster import SqliteFeatures
from wormfs.metadata.state.columns import make_span, pack_disks, pack_holes, unpack_disks, unpack_holes
from wormfs.metadata.state.head import StateHead
from wormfs.metadata.state.schema import NEW_FORMAT_VERSION
from wormfs.metadata.state.stripe_index import Key, StripeIndex
from wormfs.metadata.state.undo_records import (
    CHECKED_EXTENTS,
    EXTENTS,
    PATCHES,
    STRIPES,
    SqliteUndoRecords,
)
from wormfs.rpc.inline_ranges import checksum_of

_STRIPE_COLUMNS = (
    "stripe_index, stripe_id, codec, k, m, chunk_length_bytes, length_bytes, valid_bytes, disks, holes, "
    "policy, file, seal, "
    "coalesce((SELECT compressed_bytes FROM compressed_stripes c WHERE c.stripe_id = stripes.stripe_id), 0)"
)
_INDEXES = "WHERE inode = ? AND stripe_index >= ? AND stripe_index < ?"
_IN_RANGE = "FROM extents WHERE inode = ? AND offset_bytes >= ? AND offset_bytes < ? ORDER BY offset_bytes"
_EXTENTS, _CHECKED_EXTENTS = f"SELECT {ROW}, NULL {_IN_RANGE}", f"SELECT {ROW}, checksum {_IN_RANGE}"
_SPANS = f"SELECT offset_bytes, length_bytes {_IN_RANGE}"


def _stripe(row: Sequence[Any]) -> Stripe:
    """A stripe from its row's _STRIPE_COLUMNS."""
    return Stripe._make((*row[:8], unpack_disks(row[8]), unpack_holes(row[9]) if row[9] else (), *row[10:]))


def _extents_of(inode: int) -> tuple[str, int]:
    """The table for an inode of `inline_files`, and what is added to the numbers in it."""
    return ("extents", 0) if inode < MADE_UP else ("kept_extents", MADE_UP)


class SqliteContent:
    """Implements wormfs.core.state.ContentTable."""

    def __init__(
        self,
        connection: sqlite3.Connection,
        head: StateHead,
        kept: SqliteUndoRecords,
        index: StripeIndex,
        features: SqliteFeatures,
    ) -> None:
        self._features = features
        self._note = index.note
        self._select = kept.select  # for queries about one inode, which may be in a snapshot
        self._keep = kept.keep
        self._snapshots = kept.snapshots
        self._execute = connection.execute
        self._executemany = connection.executemany
        self._head = head
        self._count = head.count
        self.on_inline: Callable[[int, int], None] | None = None
        """Gets an inode, and by how many bytes its inline ranges have grown or shrunk.

        Here and in `inline_files`, the inode plus MADE_UP stands for the inline ranges that only snapshots
        keep.
        """
        self.on_change: Callable[[ContentChange], None] | None = None

    def stripe(self, inode: int, index: int) -> Stripe | None:
        """The stripe at an index."""
        query = f"SELECT {_STRIPE_COLUMNS} FROM stripes WHERE inode = ? AND stripe_index = ?"
        row = self._select(STRIPES, query, inode, index).fetchone()
        return None if row is None else _stripe(row)

    def stripes_from(
        self, inode: int, first_index: int, limit: int = -1, end_index: int = OVERLAY_FIRST_INDEX
    ) -> Iterator[Stripe]:
        """Stripes in [first, end), in order. The usual end leaves overlays out."""
        query = f"SELECT {_STRIPE_COLUMNS} FROM stripes {_INDEXES} ORDER BY stripe_index LIMIT ?"
        for row in self._select(STRIPES, query, inode, first_index, end_index, limit):
            yield _stripe(row)

    def wholly_packed(self, inodes: Sequence[int]) -> dict[int, tuple[bytes, Stripe]]:
        """Of these real inodes, those that have nothing but a part of a pack: their patches, and the pack."""
        rows = self._execute(
            f"SELECT inode, (SELECT packed FROM patches WHERE inode = stripes.inode), {_STRIPE_COLUMNS} "
            "FROM json_each(?) AS each CROSS JOIN stripes ON inode = each.value AND stripe_index = ? "
            "WHERE (SELECT count(*) FROM stripes WHERE inode = each.value) = 1 "
            "AND (SELECT max(stripe_index) FROM patches WHERE inode = each.value) = 0 "
            "AND NOT EXISTS (SELECT 1 FROM extents WHERE inode = each.value)",
            (str(list(inodes)), PACK_INDEX),
        )
        stripe_of = cache(_stripe)  # neighbours mostly share their pack
        return {row[0]: (row[1], stripe_of(row[2:])) for row in rows}

    def stripe_count(self, inode: int, first_index: int, end_index: int) -> int:
        """How many stripes or overlays a file has in [first, end)."""
        query = f"SELECT count(*) FROM stripes {_INDEXES}"
        return int(self._select(STRIPES, query, inode, first_index, end_index).fetchone()[0])

    def stripe_by_id(self, inode: int, stripe_id: int) -> Stripe | None:
        """A file's stripe of that id; looks at every stripe of the file."""
        row = self._execute(
            f"SELECT {_STRIPE_COLUMNS} FROM stripes WHERE inode = ? AND stripe_id = ?", (inode, stripe_id)
        ).fetchone()
        return None if row is None else _stripe(row)

    def owners(self, stripe_id: int, limit: int = -1) -> list[FileStripe]:
        """The places in files that have this stripe, by inode and index; none unless its `file` is set."""
        rows = self._execute(
            f"SELECT inode, {_STRIPE_COLUMNS} FROM stripes WHERE stripe_id = ? AND file != 0 "
            "ORDER BY inode, stripe_index LIMIT ?",
            (stripe_id, limit),
        )
        return [FileStripe(row[0], _stripe(row[1:])) for row in rows]

    def owner_count(self, stripe_id: int, limit: int) -> int:
        """How many `owners` a stripe has, counted up to `limit`."""
        query = "SELECT count(*) FROM (SELECT 1 FROM stripes WHERE stripe_id = ? AND file != 0 LIMIT ?)"
        return int(self._execute(query, (stripe_id, limit)).fetchone()[0])

    def shared_after(self, stripe_id: int, limit: int) -> list[FileStripe]:
        """Stripes with `file` set and ids above `stripe_id`, by id, each at its first owner."""
        found: list[FileStripe] = []
        while len(found) < limit:
            row = self._execute(  # one seek for each: a stripe may have thousands of owners
                f"SELECT inode, {_STRIPE_COLUMNS} FROM stripes WHERE stripe_id > ? AND file != 0 "
                "ORDER BY stripe_id, inode, stripe_index LIMIT 1",
                (stripe_id,),
            ).fetchone()
            if row is None:
                break
            found.append(FileStripe(row[0], _stripe(row[1:])))
            stripe_id = found[-1].stripe.stripe_id
        return found

    def stripes_after(self, after: tuple[int, int], limit: int) -> list[FileStripe]:
        """Every file's stripes behind (inode, index), in that order."""
        rows = self._execute(
            f"SELECT inode, {_STRIPE_COLUMNS} FROM stripes WHERE (inode, stripe_index) > (?, ?) "
            "ORDER BY inode, stripe_index LIMIT ?",
            (*after, limit),
        )
        return [FileStripe(row[0], _stripe(row[1:])) for row in rows]

    def listed_stripes(self, lists: Collection[int], first: Key, last: Key) -> list[FileStripe]:
        """The stripes with one owner that the index has in any of these lists, from one key to another."""
        rows = self._execute(
            f"SELECT inode, {_STRIPE_COLUMNS} FROM (SELECT DISTINCT inode, stripe_index FROM stripe_lists "
            f"WHERE list IN ({','.join('?' * len(lists))}) "
            "AND (inode, stripe_index) BETWEEN (?, ?) AND (?, ?)) "
            "CROSS JOIN stripes USING (inode, stripe_index) ORDER BY inode, stripe_index",
            (*lists, *first, *last),
        )
        return [FileStripe(row[0], _stripe(row[1:])) for row in rows]

    def has_stripes_of(self, policy: int) -> bool:
        """Whether any stripe was written for a policy other than number 0."""
        query = "SELECT 1 FROM stripes WHERE policy = ? AND policy != 0 LIMIT 1"
        return self._execute(query, (policy,)).fetchone() is not None

    def put_stripe(self, inode: int, stripe: Stripe) -> None:
        """Make or replace the stripe at its index."""
        if self._snapshots.by_number:
            self._keep(STRIPES, inode, [stripe.index])
            if not stripe.file and self.owners(stripe.stripe_id, 1):  # cut or punched: a snapshot has it, too
                stripe = stripe._replace(file=inode)
        self.move_stripe(inode, stripe)

    def move_stripe(self, inode: int, stripe: Stripe) -> None:
        """As `put_stripe`, for a stripe with the same bytes. Snapshots show the new one, too."""
        values = (inode, *stripe[:8], pack_disks(stripe.disks), pack_holes(stripe.holes), *stripe[10:13])
        marks = ",".join("?" * len(values))
        self._note(inode, stripe.index, shared_id=stripe.stripe_id if stripe.file else 0)
        if self._execute(f"INSERT OR IGNORE INTO stripes VALUES ({marks})", values).rowcount:
            self._count("stripes", 1)
        else:
            self._execute(f"INSERT OR REPLACE INTO stripes VALUES ({marks})", values)
        if stripe.compressed_bytes:
            row = stripe.stripe_id, stripe.length_bytes, stripe.compressed_bytes
            if self._execute("INSERT OR IGNORE INTO compressed_stripes VALUES (?, ?, ?)", row).rowcount:
                self._count_compressed(stripe, 1)

    def forget_compressed(self, stripe: Stripe) -> None:
        """A compressed stripe has lost its last owner."""
        if self._execute("DELETE FROM compressed_stripes WHERE stripe_id = ?", (stripe.stripe_id,)).rowcount:
            self._count_compressed(stripe, -1)

    def _count_compressed(self, stripe: Stripe, sign: int) -> None:
        saved_bytes = with_parity_bytes(stripe.length_bytes - stripe.compressed_bytes, stripe.k, stripe.m)
        self._count("compressed_from_bytes", sign * stripe.length_bytes)
        self._count("compressed_to_bytes", sign * stripe.compressed_bytes)
        self._count("compression_saved_bytes", sign * saved_bytes)

    def share_stripes(self, inode: int, first_index: int, end_index: int) -> None:
        """Set `file` of the stripes in [first, end) where it is 0: from now on they may have more owners."""
        rows = self._execute(
            "SELECT inode, stripe_index FROM stripes WHERE inode = ? AND stripe_index >= ? "
            "AND stripe_index < ? AND file = 0",
            (inode, first_index, end_index),
        )
        for row in rows.fetchall():
            self._note(*row, is_copied=True)
            self._execute("UPDATE stripes SET file = inode WHERE inode = ? AND stripe_index = ?", row)

    def delete_stripes(self, inode: int, indexes: Iterable[int]) -> None:
        """Remove stripes that exist."""
        rows = [(inode, index) for index in indexes]
        self._keep(STRIPES, inode, [index for _, index in rows])
        for row in rows:
            self._note(*row)
            self._execute("DELETE FROM stripes WHERE inode = ? AND stripe_index = ?", row)
        self._count("stripes", -len(rows))

    def take_stripe(self, inode: int, index: int) -> Stripe:
        """Remove a row that was kept for a snapshot, and return it."""
        query = f"DELETE FROM stripes WHERE inode = ? AND stripe_index = ? RETURNING {_STRIPE_COLUMNS}"
        self._note(inode, index)
        (row,) = self._execute(query, (inode, index)).fetchall()
        self._count("stripes", -1)
        return _stripe(row)

    @property
    def new_format_used(self) -> bool:
        """Whether the state may hold what release 0.3.0 does not know."""
        return bool(self._head.numbers["new_format_used"])

    def use_new_format(self) -> None:
        """From now on the state may hold what release 0.3.0 does not know, which must refuse it."""
        if not self.new_format_used:
            self._head.set_number("new_format_used", 1)
            self._execute("INSERT OR IGNORE INTO migrations VALUES (?)", (NEW_FORMAT_VERSION,))

    def use_joins(self) -> None:
        """A file was joined, so all nodes have known the event for it."""
        self._head.set_number("joins_used", 1)

    def patches(self, inode: int, first_index: int, end_index: int, limit: int = -1) -> dict[int, bytes]:
        """The packed patches of the stripes [first, end) that have some, by index, in order."""
        if not self.new_format_used:
            return {}
        query = f"SELECT stripe_index, packed FROM patches {_INDEXES} ORDER BY stripe_index LIMIT ?"
        return dict(self._select(PATCHES, query, inode, first_index, end_index, limit))

    def uneven_after(
        self, after: Key, short_bytes: int, limit: int
    ) -> tuple[list[Key], list[int], Key | None]:
        """Of the next rows: the overlays and cut or punched stripes, the short files, and `after`."""
        rows = self._execute(
            "SELECT inode, stripe_index, valid_bytes < length_bytes OR holes != x'', valid_bytes "
            "FROM stripes WHERE (inode, stripe_index) > (?, ?) AND inode < ? "
            "ORDER BY inode, stripe_index LIMIT ?",
            (*after, MADE_UP, limit),
        ).fetchall()
        found = [
            (inode, index)
            for inode, index, is_cut, _ in rows
            if is_cut or (index >= OVERLAY_FIRST_INDEX and not is_pack(index))
        ]
        short = [inode for inode, index, _, valid_bytes in rows if not index and valid_bytes <= short_bytes]
        return found, short, rows[-1][:2] if len(rows) == limit else None

    def put_patches(self, inode: int, patches: Iterable[RangePatches]) -> None:
        """Replace all patches of these stripes; empty ones remove them."""
        for index, packed in patches:
            self._keep(PATCHES, inode, [index])
            if packed:
                self._execute("INSERT OR REPLACE INTO patches VALUES (?, ?, ?)", (inode, index, packed))
            else:
                self._execute("DELETE FROM patches WHERE inode = ? AND stripe_index = ?", (inode, index))

    def inline_spans(self, inode: int, start_bytes: int, end_bytes: int) -> list[Span]:
        """Inline ranges that begin in [start, end), in order."""
        return list(map(make_span, self._select(EXTENTS, _SPANS, inode, start_bytes, end_bytes)))

    @property
    def all_inline_bytes(self) -> int:
        """Bytes of the inline ranges of all files."""
        return self._head.numbers["inline_bytes"]

    def inline_bytes(self, inode: int, start_bytes: int, end_bytes: int) -> int:
        """Bytes of all inline ranges that begin in [start, end)."""
        query = f"SELECT coalesce(sum(length_bytes), 0) {_IN_RANGE}"
        return int(self._select(EXTENTS, query, inode, start_bytes, end_bytes).fetchone()[0])

    def inline_spans_from(self, inode: int, start_bytes: int) -> Iterator[Span]:
        """Inline ranges that begin at `start_bytes` or beyond, in order."""
        for row in self._select(EXTENTS, _SPANS, inode, start_bytes, NUMBER_MAX):
            yield Span._make(row)

    def inline_ranges(self, inode: int, start_bytes: int, end_bytes: int) -> list[InlineRange]:
        """Inline ranges that begin in [start, end), in order, with their bytes. Raises InlineDamageError."""
        if self._features.has_inline_checksums:
            rows = self._select(CHECKED_EXTENTS, _CHECKED_EXTENTS, inode, start_bytes, end_bytes)
        else:
            rows = self._select(EXTENTS, _EXTENTS, inode, start_bytes, end_bytes)
        found = []
        for offset, data, length, start, checksum in rows.fetchall():
            if checksum is not None and checksum != row_checksum(offset, data, length, start):
                raise InlineDamageError(inode, offset)
            found.append(
                InlineRange(
                    offset, data if start is None else EncryptedBytes(data, start, length), checksum or 0
                )
            )
        return found

    def has_encrypted(self, inode: int) -> bool:
        """Whether any bytes of a file are encrypted."""
        query = "SELECT 1 FROM {} WHERE inode = ? AND {} LIMIT 1"
        return any(
            self._select(table, query.format(table.name, encrypted), inode).fetchone()
            for table, encrypted in ((STRIPES, "seal != x''"), (EXTENTS, "sealed_start IS NOT NULL"))
        )

    def listed_bytes(self, inode: int) -> int:
        """The bytes in all inline ranges of an inode of `inline_files`."""
        table, base = _extents_of(inode)
        query = f"SELECT coalesce(sum(length_bytes), 0) FROM {table} WHERE inode = ?"
        return int(self._execute(query, (inode - base,)).fetchone()[0])

    def next_listed(self, inode: int, start_bytes: int) -> int | None:
        """The offset of the first inline range of an inode of `inline_files` at `start_bytes` or beyond."""
        table, base = _extents_of(inode)
        query = (
            f"SELECT offset_bytes FROM {table} WHERE inode = ? AND offset_bytes >= ? "
            "AND length_bytes IS NOT NULL ORDER BY offset_bytes LIMIT 1"
        )
        found = self._execute(query, (inode - base, start_bytes)).fetchone()
        return None if found is None else int(found[0])

    def inline_files(self, after: int, least_bytes: int, limit: int) -> tuple[list[int], int | None]:
        """Files behind the inode `after` with at least so many inline bytes, and the next call's `after`.

        Reads `limit` entries of the inline ranges' index. A file that this cuts off is named whatever it
        holds.
        """
        table, base = _extents_of(after)
        query = (
            f"SELECT inode + ?, coalesce(length_bytes, 0) FROM {table} WHERE inode > ? ORDER BY inode LIMIT ?"
        )
        rows = self._execute(query, (base, after - base, limit)).fetchall()
        last = rows[-1][0] if len(rows) == limit else None
        held = Counter[int]()
        for inode, length_bytes in rows:
            held[inode] += length_bytes
        found = [inode for inode, held_bytes in held.items() if held_bytes >= least_bytes or inode == last]
        return found, last or (None if base else MADE_UP)

    def inline_data(self, inode: int, offset_bytes: int) -> InlineData:
        """The bytes of the inline range that begins there. Raises InlineDamageError."""
        return self.inline_ranges(inode, offset_bytes, offset_bytes + 1)[0].data

    def put_inline(self, inode: int, offset_bytes: int, data: InlineData, checksum: int = 0) -> None:
        """Make; none begins there. Bytes that were cut, merged or moved come without a checksum."""
        stored, start = (data, None) if isinstance(data, bytes) else (data.ciphertext, data.start_bytes)
        values = (inode, offset_bytes, len(data), stored, start)
        is_checked = self._features.has_inline_checksums
        if self._snapshots.by_number:
            self._keep(CHECKED_EXTENTS if is_checked else EXTENTS, inode, [offset_bytes], are_new=True)
        if is_checked:
            checksum = checksum or checksum_of(offset_bytes, data)
            self._execute("INSERT INTO extents VALUES (?, ?, ?, ?, ?, ?)", (*values, checksum))
        else:
            self._execute("INSERT INTO extents VALUES (?, ?, ?, ?, ?)", values)
        self._count("extents", 1)
        self._count("inline_bytes", len(data))
        if self.on_inline is not None:
            self.on_inline(inode, len(data))

    def delete_inline(self, inode: int, spans: Iterable[Span]) -> None:
        """Remove inline ranges that exist."""
        gone = list(spans)
        rows = [(inode, span.offset_bytes) for span in gone]
        table = CHECKED_EXTENTS if self._features.has_inline_checksums else EXTENTS
        kept = set(self._keep(table, inode, [offset_bytes for _, offset_bytes in rows]))
        self._executemany("DELETE FROM extents WHERE inode = ? AND offset_bytes = ?", rows)
        self._count("extents", -len(rows))
        gone_bytes = sum(span.length_bytes for span in gone)
        self._count("inline_bytes", -gone_bytes)
        if self.on_inline is not None:
            self.on_inline(inode, -gone_bytes)
            if kept:
                self.on_inline(inode + MADE_UP, sum([length for offset, length in gone if offset in kept]))

    def next_held_stripe(self, row: Inode, index: int) -> int | None:
        """The first stripe index at or after `index` where the file has data."""
        if row.inode >= MADE_UP and parts_of(row.inode).slot:
            return self.next_held_by_any([row], index)
        return self._first_held(row, index, OVERLAY_FIRST_INDEX)

    def next_held_by_any(self, rows: Sequence[Inode], index: int) -> int | None:
        """As `next_held_stripe`, for several files at once.

        A query of a snapshot steps over the rows of other times until it finds one of its own. So this looks
        at growing ranges: a walk through a file would else read all that follows at each of its steps.
        """
        count, last_end = (
            FILE_MAP_PAGE_DEFAULT,
            max(-(-row.size_bytes // row.stripe_size_bytes) for row in rows),
        )
        while index < last_end:
            end = min(index + count, last_end)
            found = [held for row in rows if (held := self._first_held(row, index, end)) is not None]
            if found:
                return min(found)
            index, count = end, 8 * count
        return None

    def _first_held(self, row: Inode, first_index: int, end_index: int) -> int | None:
        size = row.stripe_size_bytes
        found = [stripe.index for stripe in self.stripes_from(row.inode, first_index, 1, end_index)]
        found += self.patches(row.inode, first_index, end_index, 1)
        query, end_bytes = f"SELECT offset_bytes {_IN_RANGE} LIMIT ?", min(end_index * size, NUMBER_MAX)
        inline = self._select(EXTENTS, query, row.inode, first_index * size, end_bytes, 1)
        return min([*found, *[offset_bytes // size for (offset_bytes,) in inline]], default=None)

    def tail_offset(self, row: Inode, rows: int) -> int:
        """The lowest file offset from which on at most `rows` stripes and `rows` inline ranges begin."""
        # The first row beyond `rows` must stay: cut just behind its start.
        stripe = self._execute(
            "SELECT stripe_index FROM stripes WHERE inode = ? AND stripe_index < ? UNION ALL "
            "SELECT stripe_index FROM patches WHERE inode = ? ORDER BY stripe_index DESC LIMIT 1 OFFSET ?",
            (row.inode, OVERLAY_FIRST_INDEX, row.inode, rows),
        ).fetchone()
        inline_range = self._execute(
            "SELECT offset_bytes FROM extents WHERE inode = ? ORDER BY offset_bytes DESC LIMIT 1 OFFSET ?",
            (row.inode, rows),
        ).fetchone()
        return max(
            0 if stripe is None else (stripe[0] + 1) * row.stripe_size_bytes,
            0 if inline_range is None else inline_range[0] + 1,
        )
