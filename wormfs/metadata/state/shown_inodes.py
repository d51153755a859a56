"""Looks up virtual inodes (core/model/snapshot_inodes.py): those in snapshots, and `.snapshots` itself."""

import stat
from collections.abc import Callable

from wormfs.core.model.records import Inode, Snapshot
from wormfs.core.model.snapshot_inodes import BY_TIME, BY_TIME_NAME, Shown, parts_of, slot_of, time_name
from wormfs.core.namespace.snapshots import TEMPORARY
from wormfs.metadata.state.undo_records import SqliteUndoRecords


def shown_row(kept: SqliteUndoRecords, number: int) -> Inode | None:
    """The row of a made-up number. The top of a snapshot has the snapshot's time as its birth time."""
    shown = parts_of(number)
    if not shown.slot:
        return _row_of_slot_0(kept, shown) if kept.snapshots.last_number else None
    snapshot = kept.snapshots.by_slot.get(shown.slot)
    row = None if snapshot is None else kept.row_in(snapshot, shown.inode)
    if snapshot is None or row is None or (shown.depth and not row.is_dir):
        return None
    if not row.is_dir:
        return row._replace(inode=number)
    if shown.depth == BY_TIME and _is_share_root(row, kept.row_in(snapshot, row.parent)):
        return row._replace(inode=number, parent=shown._replace(slot=0).number, birth_ns=snapshot.taken_ns)
    birth_ns = row.birth_ns if shown.depth else snapshot.taken_ns
    return row._replace(inode=number, parent=shown.parent(row.parent).number, birth_ns=birth_ns)


def _is_share_root(row: Inode, above: Inode | None) -> bool:
    return row.is_dir and row.share != 0 and above is not None and above.share != row.share


def _row_of_slot_0(kept: SqliteUndoRecords, shown: Shown) -> Inode | None:
    row = kept.last_row(shown.inode)
    if shown.depth and not (
        shown.depth == BY_TIME and row and _is_share_root(row, kept.last_row(row.parent))
    ):
        return None
    if row is None or not row.is_dir:
        # The mover needs the policy and the stripe size of a file's kept stripes. No share may read them.
        return row._replace(inode=shown.number, share=0) if row is not None and row.is_file else None
    # Nothing here follows the directory, so no change of it must recall this row. Link count 1: unknown.
    times = (row.birth_ns,) * 3
    mode = stat.S_IFDIR | 0o555
    parent = Shown(row.inode).number if shown.depth else row.inode
    return Inode(shown.number, parent, mode, 1, 0, 0, 0, 0, 0, *times, 0, 1, b"", times[0], 0, 0, row.share)


def top_of(kept: SqliteUndoRecords, directory: int, snapshot: Snapshot | None) -> int | None:
    """The made-up number of a real directory's `.snapshots/NAME`; None if `.snapshots` does not list it.

    It leaves out snapshots from before the directory was in its share: the share's users may not see them.
    """
    if snapshot is None or snapshot.period == TEMPORARY:
        return None
    then, now = kept.row_in(snapshot, directory), kept.last_row(directory)
    if then is None or now is None or not then.is_dir or then.share != now.share:
        return None
    return Shown(directory, slot_of(snapshot.number)).number


def _tops_by_time(
    kept: SqliteUndoRecords, directory: int, wanted: Callable[[bytes], bool]
) -> dict[bytes, int]:
    """The wanted entries of `.by-time`. Of the snapshots of one second it has the last."""
    tops = {}
    for snapshot in kept.snapshots.by_name.values():
        if wanted(name := time_name(snapshot.taken_ns)) and top_of(kept, directory, snapshot):
            tops[name] = Shown(directory, slot_of(snapshot.number), BY_TIME).number
    return tops


def shown_page(kept: SqliteUndoRecords, parent: int, after: bytes, limit: int) -> list[tuple[bytes, int]]:
    """As Names.page, for a made-up number."""
    shown = parts_of(parent)
    if shown.slot:
        query = "SELECT name, inode FROM entries WHERE parent = ? AND name > ? ORDER BY name LIMIT ?"
        page = kept.select(query, (parent, after, limit)).fetchall()
        return [(name, _child(kept, shown, inode)) for name, inode in page]
    if shown.depth:
        return sorted(_tops_by_time(kept, shown.inode, lambda name: name > after).items())[:limit]
    named = sorted((name.encode(), snapshot) for name, snapshot in kept.snapshots.by_name.items())
    tops = [(name, top_of(kept, shown.inode, snapshot)) for name, snapshot in named if name > after]
    return [(name, top) for name, top in tops if top is not None][:limit]


def shown_entry(kept: SqliteUndoRecords, parent: int, name: bytes) -> int | None:
    """As Names.get, for a made-up number."""
    shown = parts_of(parent)
    if not shown.slot:
        if shown.depth:
            return _tops_by_time(kept, shown.inode, lambda each: each == name).get(name)
        if name == BY_TIME_NAME:
            by_time = shown._replace(depth=BY_TIME)
            return by_time.number if _row_of_slot_0(kept, by_time) else None
        return top_of(kept, shown.inode, kept.snapshots.by_name.get(name.decode(errors="replace")))
    row = kept.select("SELECT inode FROM entries WHERE parent = ? AND name = ?", (parent, name)).fetchone()
    return None if row is None else _child(kept, shown, row[0])


def _child(kept: SqliteUndoRecords, directory: Shown, inode: int) -> int:
    row = kept.last_row(inode)  # the type of an inode never changes
    return directory.child(inode, is_directory=row is not None and row.is_dir).number
