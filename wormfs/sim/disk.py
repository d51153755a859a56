"""The fake disk under a replica: real files on tmpfs, faked where power and space matter.

Files are written by the real code. What is faked is above them, at the calls of
wormfs.metadata.log.disks that touch a log segment and at SQLite's commit: a sync notes how much of a
segment survives a loss of power, and a full disk takes nothing that needs new space, chunks included. The
live SQLite file is a cache; a loss of power may keep, cut, spoil or lose it. A chunk may be lost until its
folder is synced, and torn until it is synced itself.
"""

import errno
import shutil
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from random import Random
from typing import Any

from wormfs.metadata.log import spare_disks
from wormfs.metadata.log.disks import LogCopy, SegmentFile
from wormfs.metadata.state.files import state_path
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.sim.seams import replaced
from wormfs.store import chunk_writer
from wormfs.store.chunk_writer import ChunkWriter, Put
from wormfs.store.disk import Disk
from wormfs.system.durable import fsync_folder

SECTOR_BYTES = 512
AMPLE_BYTES = 1 << 40


class SimDisk:
    """One disk folder of one node."""

    def __init__(self, folder: Path, random: Random) -> None:
        self.folder = folder
        self.is_full = False
        self.was_full = False  # in this life of its process
        self._random = random
        self._durable_bytes: dict[Path, int] = {}  # of segments synced in this life, from their beginning
        self._fresh: set[Path] = set()  # segments made in this life whose folder entry may be lost
        self.unsynced_names: set[Path] = set()  # of chunks
        self.unsynced_chunks: set[Path] = set()
        folder.mkdir(parents=True)
        self.folders = (folder, folder.resolve())  # SQLite reports the real path

    def fill(self) -> None:
        """The disk is full: it takes nothing more."""
        self.is_full = self.was_full = True

    def free(self) -> None:
        """The disk has space again."""
        self.is_full = False

    def synced(self, segment: SegmentFile) -> None:
        """A segment was synced just now."""
        self._durable_bytes[segment.path] = segment.used_bytes
        self._fresh.discard(segment.path)

    def made(self, path: Path) -> None:
        """A segment was made just now."""
        self._durable_bytes[path] = 0
        self._fresh.add(path)

    def begin_life(self) -> None:
        """A process opens what lies here: its recovery syncs all it keeps."""
        self.was_full = self.is_full
        self._durable_bytes.clear()
        self._fresh.clear()
        self.unsynced_names.clear()
        self.unsynced_chunks.clear()

    def image(self) -> Path:
        """Copy all files as a killed process leaves them. Returns the folder of the copy."""
        copy = self.folder.with_name(self.folder.name + ".image")
        shutil.copytree(self.folder, copy)
        return copy

    def become(self, image: Path) -> None:
        """Replace all files by those of an image."""
        shutil.rmtree(self.folder)
        image.rename(self.folder)

    def lose_power(self, image: Path) -> str:
        """Change an image to what a loss of power may leave. Returns a text about the changes."""
        done = []
        for path in sorted((image / "metadata" / "log").glob("*.log")):
            done.append(self._tear(path, self.folder / path.relative_to(image)))
        done.append(self._spoil_state(state_path(image)))
        for original in sorted(self.unsynced_names | self.unsynced_chunks):
            if (path := image / original.relative_to(self.folder.absolute())).exists():
                done.append(self._tear_chunk(path, original))
        return " ".join(done)

    def _tear_chunk(self, path: Path, original: Path) -> str:
        fates = ["chunk-kept"]
        fates += ["chunk-gone"] * (original in self.unsynced_names)
        fates += ["chunk-cut", "chunk-torn"] * (original in self.unsynced_chunks)
        fate, data = self._random.choice(fates), path.read_bytes()
        kept = data[: self._random.randrange(0, len(data) or 1, SECTOR_BYTES)]
        if fate == "chunk-gone":
            path.unlink()
        elif fate != "chunk-kept":
            path.write_bytes(kept if fate == "chunk-cut" else kept.ljust(len(data), b"\0"))
        return fate

    def _tear(self, path: Path, original: Path) -> str:
        """Lose some of the bytes that were written after the last sync."""
        if original in self._fresh and self._random.random() < 0.5:
            path.unlink()
            return "gone"
        data = bytearray(path.read_bytes())
        durable_bytes = min(self._durable_bytes.get(original, len(data)), len(data))
        fate = self._random.choice(("kept", "cut", "torn"))
        data = bytearray(path.read_bytes())
        if fate == "cut":
            data[durable_bytes:] = bytes(len(data) - durable_bytes)
        elif fate == "torn":
            for start in range(durable_bytes, len(data), SECTOR_BYTES):
                if self._random.random() < 0.5:
                    length = min(SECTOR_BYTES, len(data) - start)
                    data[start : start + length] = bytes(length)
        path.write_bytes(data)
        return fate

    def _spoil_state(self, path: Path) -> str:
        """Damage the SQLite file: after a loss of power the node must only notice the damage."""
        if not path.exists():
            return "no-state"
        fate = self._random.choice(("state-kept", "state-gone", "state-cut", "log-gone"))
        if fate == "state-gone":
            shutil.rmtree(path.parent)
        elif fate == "state-cut":
            with path.open("rb+") as file:
                file.truncate(path.stat().st_size // 2)
        elif fate == "log-gone":
            path.with_name(path.name + "-wal").unlink(missing_ok=True)
        return fate


def _no_space(path: Path) -> OSError:
    return OSError(errno.ENOSPC, "No space left on device", path.name)


def _chunk_fakes(holding: Callable[[Path], SimDisk | None]) -> tuple[tuple[Any, str, Any], ...]:
    """Note which chunks a loss of power may harm."""
    place, sync = ChunkWriter._place, ChunkWriter._sync

    def place_noted(writer: ChunkWriter, put: Put) -> None:
        place(writer, put)
        if disk := holding(path := Path(put.path)):
            if put.has_replaced:  # it was synced before, and the name has the old or the new chunk
                disk.unsynced_chunks.discard(path)
            else:
                disk.unsynced_names.add(path)
                disk.unsynced_chunks.add(path)

    def sync_noted(writer: ChunkWriter, put: Put) -> None:
        sync(writer, put)
        if disk := holding(Path(put.path)):
            disk.unsynced_chunks.discard(Path(put.path))

    def sync_folder_noted(folder: str) -> None:
        fsync_folder(folder)
        if disk := holding(Path(folder)):
            disk.unsynced_names -= {path for path in disk.unsynced_names if path.parent == Path(folder)}

    return (
        (ChunkWriter, "_place", place_noted),
        (ChunkWriter, "_sync", sync_noted),
        (chunk_writer, "fsync_folder", sync_folder_noted),
    )


@contextmanager
def faked_disks(disks: list[SimDisk]) -> Iterator[None]:
    """Let the metadata's files lie on these disks; the list may grow."""

    def holding(path: Path) -> SimDisk | None:
        return next((disk for disk in disks if any(map(path.is_relative_to, disk.folders))), None)

    def refuse_if_full(path: Path) -> None:
        disk = holding(path)
        if disk is not None and disk.is_full:
            raise _no_space(path)

    sync, open_segment = SegmentFile.sync, LogCopy.open_segment
    write_copy_list, commit = LogCopy.write_copy_list, SqliteState.commit_flushed

    def sync_noted(segment: SegmentFile) -> None:
        sync(segment)
        disk = holding(segment.path)
        if disk is not None:
            disk.synced(segment)

    def open_with_space(member: LogCopy, first_sequence: int, length_bytes: int) -> None:
        refuse_if_full(member.disk)
        open_segment(member, first_sequence, length_bytes)
        disk = holding(member.disk)
        if disk is not None and member.segment is not None:
            disk.made(member.segment.path)

    def write_with_space(member: LogCopy, generation: int, members: dict[str, str]) -> None:
        refuse_if_full(member.disk)
        write_copy_list(member, generation, members)

    def commit_with_space(state: SqliteState) -> None:
        path = Path(state.connection.execute("PRAGMA database_list").fetchone()[2])
        disk = holding(path)
        if disk is not None and disk.is_full and state.connection.in_transaction:
            state.connection.execute("ROLLBACK")  # as SQLite does by itself
            raise sqlite3.OperationalError("database or disk is full")
        commit(state)

    def measure_space(disk: Disk) -> None:
        disk.total_bytes, disk.free_bytes = AMPLE_BYTES, free_bytes(disk.path)

    def free_bytes(path: Path) -> int:
        disk = holding(path)
        return 0 if disk is not None and disk.is_full else AMPLE_BYTES

    fakes: tuple[tuple[Any, str, Any], ...] = (
        (SegmentFile, "sync", sync_noted),
        (LogCopy, "open_segment", open_with_space),
        (LogCopy, "write_copy_list", write_with_space),
        (SqliteState, "commit_flushed", commit_with_space),
        (spare_disks, "free_bytes", free_bytes),
        (Disk, "_measure_space", measure_space),
    )
    with ExitStack() as stack:
        for owner, name, value in (*fakes, *_chunk_fakes(holding)):
            stack.enter_context(replaced(owner, name, value))
        yield
