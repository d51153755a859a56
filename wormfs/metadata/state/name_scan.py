"""Finds names by their inodes, also in snapshots. No index does that, so all names are read, page by page."""

from wormfs.metadata.state.sqlite_state import SqliteState

NameRow = tuple[int, bytes, int]
"""A directory, a name in it, and the inode that has or had this name; 0: none."""


def names_after(state: SqliteState, after: tuple[int, bytes], limit: int, *, kept: bool) -> list[NameRow]:
    """The next names that exist now; with `kept`, those in undo records. All rows of a name come together."""
    table = "kept_entries" if kept else "entries"
    rest = f"FROM {table} WHERE (parent, name) > (?1, ?2)"
    page = f"SELECT DISTINCT parent, name {rest} ORDER BY parent, name LIMIT ?3"
    query = f"SELECT parent, name, coalesce(inode, 0) FROM ({page}) JOIN {table} USING (parent, name)"
    return sorted(state.connection.execute(query, (*after, limit)))


def kept_versions(state: SqliteState, inode: int) -> list[tuple[int, int]]:
    """Snapshot number and parent of each undo record of an inode, oldest first.

    A snapshot shows the first one whose number is not below its own; without one, the inode as it is now.
    """
    query = "SELECT snapshot, coalesce(parent, 0) FROM kept_inodes WHERE inode = ? ORDER BY snapshot"
    return state.connection.execute(query, (inode,)).fetchall()
