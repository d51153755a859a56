"""Checkpoints: checksummed copies of the SQLite state at one sequence.

File, little endian: 128 bytes header: magic "WORMSNAP", u64 sequence, u64 epoch of that entry,
16 bytes log id, u64 length of the database, 16 bytes xxh3-128 of the database, u32 CRC32 of all
those; zeros; then the SQLite database.
"""

import os
import sqlite3
import struct
import threading
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple
from zlib import crc32

import xxhash

from wormfs.core.errors import DataLossError, DiskError
from wormfs.metadata.database import connect, copy_compact, remove
from wormfs.metadata.page_checksums import found_damage
from wormfs.system.descriptors import is_shortage
from wormfs.system.durable import fsync_folder

HEADER_BYTES = 128
_HEADER = struct.Struct("<8sQQ16sQ16s")
_CRC = struct.Struct("<I")
_MAGIC = b"WORMSNAP"
_PIECE_BYTES = 1 << 20


class CheckpointInfo(NamedTuple):
    """What a checkpoint's header says."""

    sequence: int
    epoch: int
    log_id: str
    length_bytes: int
    checksum: bytes


def read_header(path: Path) -> CheckpointInfo:
    """A checkpoint's header. DataLossError when it is damaged, OSError when it cannot be read."""
    with path.open("rb") as file:
        head = file.read(HEADER_BYTES)
    (checksum,) = _CRC.unpack_from(head.ljust(HEADER_BYTES, b"\0"), _HEADER.size)
    if len(head) < HEADER_BYTES or crc32(head[: _HEADER.size]) != checksum:
        raise DataLossError(f"{path}: the checkpoint's header is damaged")
    magic, sequence, epoch, log_id, length, digest = _HEADER.unpack_from(head)
    if magic != _MAGIC:
        raise DataLossError(f"{path}: not a checkpoint")
    return CheckpointInfo(sequence, epoch, log_id.hex(), length, digest)


def verify(path: Path, write: Callable[[bytes], object] = len) -> CheckpointInfo:
    """Read a whole checkpoint and check it. DataLossError or OSError when it cannot be used.

    `write` gets the pieces of its database: a second read might return other bytes.
    """
    info = read_header(path)
    digest = xxhash.xxh3_128()
    length = 0
    with path.open("rb") as file:
        file.seek(HEADER_BYTES)
        while piece := file.read(_PIECE_BYTES):
            digest.update(piece)
            write(piece)
            length += len(piece)
    if length != info.length_bytes or digest.digest() != info.checksum:
        raise DataLossError(f"{path}: the checkpoint's checksum does not match")
    return info


def extract(path: Path, database: Path) -> CheckpointInfo:
    """Write the database in a checkpoint to a file, checking it. DataLossError when it is damaged."""
    remove(database)
    with database.open("wb") as target:
        return verify(path, target.write)


class Taken(NamedTuple):
    """A checkpoint that was made, and the disk folders where it could not be stored."""

    info: CheckpointInfo
    failed: dict[Path, str]


def take(database: Path, folders: Sequence[Path], log_end: Callable[[], int] | None = None) -> Taken:
    """Store a checkpoint of the last committed state into each folder, durably. Runs in a thread.

    `folders`: where each metadata disk keeps its checkpoints. Reads through a second connection, so the
    writer goes on meanwhile. `log_end` returns the last entry of the log that the state must follow. The next
    start would take a checkpoint ahead of that entry for the newest metadata; such a checkpoint is refused.
    Each disk needs space for the used pages of the state, once.
    Raises DiskError when no checkpoint can be made, DataLossError when it is refused, and OSError when the
    process is out of descriptors.
    """
    copy, head = _copy_state(database, folders)
    try:
        sequence = int(str(head.get("applied", 0)))
        if log_end is not None and sequence > (end := log_end()):
            raise DataLossError(
                f"{database}: the state holds entry {sequence}, the log ends at {end}: nothing is stored. "
                "Restart the node: that makes the state anew"
            )
        return _store(copy, head, folders)
    finally:
        remove(copy)


def _of_this_thread(path: Path) -> Path:
    """A temporary name. A thread that hung on a disk may go on while another one takes a checkpoint."""
    return path.with_name(f"{path.name}.{threading.get_ident():x}.new")


def _copy_state(database: Path, folders: Sequence[Path]) -> tuple[Path, dict[str, object]]:
    """Copy the state into the first folder that takes it; returns the copy and its table `head`."""
    problem = "there is none"
    for folder in folders:
        copy = _of_this_thread(folder / "checkpoint.db")
        try:
            copy_compact(database, copy)
            with closing(connect(copy)) as copied:
                return copy, dict(copied.execute("SELECT key, value FROM head").fetchall())
        except (OSError, sqlite3.Error) as error:
            remove(copy)
            if found := found_damage(database):
                raise DiskError(f"{database} is damaged ({found}): try again when it is rebuilt") from error
            problem = f"{folder}: {error}"
    raise DiskError(f"no metadata disk takes a checkpoint: {problem}")


def _store(copy: Path, head: dict[str, object], folders: Sequence[Path]) -> Taken:
    digest = xxhash.xxh3_128()
    length = 0
    with copy.open("rb") as file:
        while piece := file.read(_PIECE_BYTES):
            digest.update(piece)
            length += len(piece)
    info = CheckpointInfo(
        int(str(head.get("applied", 0))),
        int(str(head.get("applied_epoch", 0))),
        str(head.get("log_id", "")),
        length,
        digest.digest(),
    )
    packed = _HEADER.pack(
        _MAGIC, info.sequence, info.epoch, bytes.fromhex(info.log_id), info.length_bytes, info.checksum
    )
    packed = (packed + _CRC.pack(crc32(packed))).ljust(HEADER_BYTES, b"\0")
    failed: dict[Path, str] = {}
    for folder in sorted(folders, key=lambda folder: folder == copy.parent):  # the copy itself is used last
        final = folder / f"{info.sequence:020d}.snapshot"
        try:
            if folder == copy.parent:
                _convert(copy, packed, final)
            else:
                copy_checkpoint(copy, final, packed)
        except OSError as error:
            if is_shortage(error):
                raise
            failed[folder] = str(error)
    if len(failed) == len(folders):
        raise DiskError(f"no metadata disk takes a checkpoint: {next(iter(failed.values()))}")
    return Taken(info, failed)


def _convert(copy: Path, header: bytes, final: Path) -> None:
    """Turn a database into a checkpoint in place, durably: a second file would need as much space again."""
    with copy.open("rb+") as file:
        for offset in reversed(range(0, copy.stat().st_size, _PIECE_BYTES)):
            file.seek(offset)
            piece = file.read(_PIECE_BYTES)
            file.seek(offset + len(header))
            file.write(piece)
        file.seek(0)
        file.write(header)
        file.flush()
        os.fsync(file.fileno())
    copy.replace(final)
    fsync_folder(final.parent)


def copy_checkpoint(source: Path, target: Path, header: bytes = b"") -> None:
    """Copy a checkpoint, or a database behind its `header`, to a metadata disk, durably. Raises OSError."""
    temporary = _of_this_thread(target)
    try:
        with source.open("rb") as reader, temporary.open("wb") as writer:
            writer.write(header)
            while piece := reader.read(_PIECE_BYTES):
                writer.write(piece)
            writer.flush()
            os.fsync(writer.fileno())
        temporary.replace(target)
    except OSError:
        with suppress(OSError):
            temporary.unlink()
        raise
    fsync_folder(target.parent)
