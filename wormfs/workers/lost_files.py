"""Finds the files that cannot be read whole from some disks: their paths, their snapshots, their lost ranges.

It reads only the metadata, of the master or of a stopped node. The work is the stripes on the missing disks,
two scans of all names, and each version of a lost file; no snapshot is walked. Lists are in a scratch file.
"""

from bisect import bisect_left
from collections.abc import AsyncGenerator, Collection
from dataclasses import dataclass, field
from functools import partial

import trio

from wormfs.core.layout.owners import owners_of
from wormfs.core.layout.slices import segments_of
from wormfs.core.limits import ROOT_INODE
from wormfs.core.lru import LruDict
from wormfs.core.model.records import Inode, Snapshot
from wormfs.core.model.snapshot_inodes import number_in, real_inode
from wormfs.core.namespace.snapshots import HIDDEN, full_name
from wormfs.core.placement.loss import is_lost
from wormfs.core.retention.rules import is_sealed
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.state.scans import kept_versions, names_after, stripes_page
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1.loss_pb2 import LostFile
from wormfs.system.scratch import Scratch

RANGES_MAX = 100
PAGE = 200
NAMES_PAGE = 2000
TURN_S = 0.01
"""After so much work the master serves others for as long."""
_PATHS_CACHED = 100_000
_DEPTH_MAX = 1 << 16  # renames during the search may seem to make a loop


@dataclass(slots=True)
class _Version:
    """A file as some snapshots have it, or as it is now."""

    lost: LostFile
    names: list[tuple[int, bytes]] = field(default_factory=list)  # each with its directory


class LostFiles:
    """One search: `count`, then `files` if wanted, then `close`. Raises ScratchError, UnavailableError."""

    def __init__(self, keeper: StateKeeper, available: Collection[int]) -> None:
        """`available`: the disks that can be read."""
        self._read = keeper.read
        self._available = frozenset(available)
        self._registered = {disk.number for disk in keeper.read(lambda state: state.cluster.disks())}
        self._paths = LruDict[tuple[int, int], bytes](_PATHS_CACHED)  # by snapshot number and directory
        self._turn_ends_s = 0.0
        self._scratch = Scratch(
            "CREATE TABLE files (inode INTEGER PRIMARY KEY);"
            "CREATE TABLE directories (inode INTEGER PRIMARY KEY, is_done INTEGER DEFAULT 0);"
            "CREATE INDEX undone ON directories (is_done);"
            "CREATE TABLE page (parent INTEGER, name BLOB, inode INTEGER);"
            "CREATE TABLE names (inode INTEGER, parent INTEGER, name BLOB,"
            " PRIMARY KEY (inode, parent, name)) WITHOUT ROWID;"
        )

    def close(self) -> None:
        """Remove the scratch file."""
        self._scratch.close()

    async def _rest(self) -> None:
        if trio.current_time() >= self._turn_ends_s:
            await trio.sleep(TURN_S)
            self._turn_ends_s = trio.current_time() + TURN_S

    async def count(self) -> int:
        """How many files have a lost stripe, now or in a snapshot."""
        after, missing = None, self._read(self._missing_disks)
        while True:
            await self._rest()
            page = self._read(partial(stripes_page, after=after, limit=PAGE, lists=missing))
            for inode, stripe in page.stripes:
                if is_lost(stripe, self._available):
                    owners = self._read(partial(owners_of, inode=inode, stripe=stripe))
                    rows = [(real_inode(owner.inode),) for owner in owners]
                    self._scratch.run_for_each("INSERT OR IGNORE INTO files VALUES (?)", rows)
                    await self._rest()
            if (after := page.next) is None:
                return int(self._scratch.run("SELECT count(*) FROM files")[0][0])

    def _missing_disks(self, state: SqliteState) -> set[int] | None:
        index = state.stripe_index
        return index.counts().used_bytes().keys() - self._available if index.is_complete else None

    async def files(self) -> AsyncGenerator[list[LostFile]]:
        """The lost names and versions of each file that was counted."""
        if not self._scratch.run("SELECT 1 FROM files LIMIT 1"):
            return
        await self._scan_names("files")
        await self._find_ancestors()
        await self._scan_names("directories")
        last = 0
        query = "SELECT inode FROM files WHERE inode > ? ORDER BY inode LIMIT ?"
        while rows := self._scratch.run(query, (last, PAGE)):
            for (last,) in rows:
                yield await self._describe(last)

    # Names

    async def _scan_names(self, table: str) -> None:
        """Note all names that the inodes in a scratch table have, now or in any snapshot."""
        for kept in (False, True):
            after = (0, b"")
            while page := self._read(partial(names_after, after=after, limit=NAMES_PAGE, kept=kept)):
                after = page[-1][:2]
                self._scratch.run_for_each("INSERT INTO page VALUES (?, ?, ?)", page)
                found = f"SELECT inode, parent, name FROM page CROSS JOIN {table} USING (inode)"
                self._scratch.run(f"INSERT OR IGNORE INTO names {found}")
                self._scratch.run("DELETE FROM page")
                await self._rest()

    async def _find_ancestors(self) -> None:
        self._scratch.run("INSERT OR IGNORE INTO directories (inode) SELECT parent FROM names")
        # A file in the trash has no name, but a parent.
        self._scratch.run("INSERT OR IGNORE INTO directories (inode) SELECT inode FROM files")
        while rows := self._scratch.run("SELECT inode FROM directories WHERE is_done = 0 LIMIT ?", (PAGE,)):
            for (directory,) in rows:
                parents = self._read(partial(_all_parents, directory=directory))
                self._scratch.run_for_each(
                    "INSERT OR IGNORE INTO directories (inode) VALUES (?)", zip(parents)
                )
            self._scratch.run_for_each("UPDATE directories SET is_done = 1 WHERE inode = ?", rows)
            await self._rest()

    def _names(self, inode: int, snapshot: Snapshot | None) -> list[tuple[int, bytes]]:
        """The names of an inode in a snapshot, or now, or else in the trash; each with its directory."""
        noted = self._scratch.run("SELECT parent, name FROM names WHERE inode = ?", (inode,))
        if snapshot is not None:  # a newer directory has no undo records, so its names would seem old
            noted = [(parent, name) for parent, name in noted if parent <= snapshot.last_inode]

        def names(state: SqliteState) -> list[tuple[int, bytes]]:
            found = [
                (parent, name)
                for parent, name in noted
                if real_inode(state.names.get(_shown(parent, snapshot), name) or 0) == inode
            ]
            deleted = None if found or snapshot else state.trash.of_inode(inode)
            return [(deleted.parent, deleted.name)] if deleted else found

        return self._read(names)

    def _path(self, directory: int, snapshot: Snapshot | None) -> bytes:
        """Without a slash at its end. A part that was renamed during the search is `...`."""
        key = (snapshot.number if snapshot else 0, directory)
        if (path := self._paths.get(key)) is None:
            names: list[bytes] = []
            while directory != ROOT_INODE and len(names) < _DEPTH_MAX:
                found = self._names(directory, snapshot)
                if not found and snapshot is not None and snapshot.share:  # it ends at the share's top
                    found = self._names(directory, snapshot := None)
                directory, name = next(iter(found), (ROOT_INODE, b"..."))
                names.append(b"/" + name)
            self._paths.put(key, path := b"".join(reversed(names)))
        return path

    # Versions

    async def _describe(self, inode: int) -> list[LostFile]:
        snapshots = self._read(lambda state: sorted(state.snapshots.showing(state.kept.share_of(inode))))
        changed = [number for number, _ in self._read(partial(kept_versions, inode=inode))]
        versions: dict[int, _Version] = {}
        found: dict[tuple[bytes, bytes], LostFile] = {}
        for snapshot in (None, *snapshots):
            await self._rest()
            if snapshot is not None and (inode > snapshot.last_inode or snapshot.period in HIDDEN):
                continue
            at = len(changed) if snapshot is None else bisect_left(changed, snapshot.number)
            if at not in versions:
                versions[at] = _Version(await self._lost_part(inode, snapshot), self._names(inode, snapshot))
            lost, names = versions[at].lost, versions[at].names
            if not lost.lost_bytes:
                continue
            paths = [self._path(parent, snapshot) + b"/" + name for parent, name in names]
            for path in paths or [b""] * (snapshot is None):
                if (key := (path, lost.SerializeToString())) not in found:
                    found[key] = LostFile(path=path)
                    found[key].MergeFrom(lost)
                if snapshot is None:
                    row = self._read(lambda state: state.inodes.get(inode))
                    found[key].is_in_trash = bool(path and row and not row.nlink)
                    found[key].is_current = not found[key].is_in_trash
                    found[key].is_retained = bool(row and is_sealed(row))
                else:
                    found[key].snapshots.append(self._read(partial(full_name, snapshot=snapshot)))
        return list(found.values())

    async def _lost_part(self, inode: int, snapshot: Snapshot | None) -> LostFile:
        lost, index = LostFile(inode=inode, is_accepted=True), 0
        number = _shown(inode, snapshot)
        while (row := self._read(lambda state: state.inodes.get(number))) is not None:
            lost.size_bytes = row.size_bytes
            following = self._read(partial(self._add_ranges, lost=lost, row=row, index=index))
            if following is None:
                break
            index = following
            await self._rest()
        return lost

    def _add_ranges(self, state: SqliteState, lost: LostFile, row: Inode, index: int) -> int | None:
        """Look at a page of stripes from an index on. Returns where the next page begins."""
        start_bytes, end_bytes = index * row.stripe_size_bytes, (index + PAGE) * row.stripe_size_bytes
        segments = list(segments_of(state, row, start_bytes, min(end_bytes, row.size_bytes)))
        following = state.content.next_held_stripe(row, index + PAGE) if end_bytes < row.size_bytes else None
        for offset_bytes, length_bytes, stripe, _ in segments:
            if stripe is None or not is_lost(stripe, self._available):
                continue
            lost.lost_bytes += length_bytes
            lost.is_accepted &= is_lost(stripe, self._registered)
            if lost.ranges and (last := lost.ranges[-1]).offset_bytes + last.length_bytes == offset_bytes:
                last.length_bytes += length_bytes
            elif len(lost.ranges) < RANGES_MAX:
                lost.ranges.add(offset_bytes=offset_bytes, length_bytes=length_bytes)
        return following


def _shown(inode: int, snapshot: Snapshot | None) -> int:
    return inode if snapshot is None else number_in(snapshot.number, inode)


def _all_parents(state: SqliteState, directory: int) -> set[int]:
    now = (each.parent for each in (state.inodes.get(directory), state.trash.of_inode(directory)) if each)
    return {*now, *(parent for _, parent in kept_versions(state, directory))} - {0}
