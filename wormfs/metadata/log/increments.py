"""Increments: what has changed since a checkpoint, in a form that a start need not read.

An increment is a closed segment of the log that was synced, and then found whole and equal on all metadata
disks. No byte is copied for it: the file `log/increments` only lists its length and checksum. The list may be
old, damaged or missing on any disk. A start then reads more of the log, and finds the same entries.

File, little endian: magic "WORMINC1", 16 bytes log id; for each increment: u64 first sequence, u64 last
sequence, u64 length, 16 bytes xxh3-128 of the segment's file; u32 CRC32 of all that.
"""

import logging
import struct
from collections.abc import Iterable, Sequence
from itertools import starmap
from pathlib import Path
from typing import NamedTuple
from zlib import crc32

import trio
import xxhash

from wormfs.core.errors import DataLossError
from wormfs.metadata.log.disk_guard import DiskGuard
from wormfs.metadata.log.disks import segment_path
from wormfs.metadata.log.segment import header_matches, scan
from wormfs.system.descriptors import is_shortage
from wormfs.system.durable import write_file

NAME = "increments"
_MAGIC = b"WORMINC1"
_ROW = struct.Struct("<QQQ16s")
_CRC = struct.Struct("<I")
_RECORDS_AT_ONCE = 256
"""The event loop checks so many records between requests. A thread would hold the GIL for longer."""
logger = logging.getLogger(__name__)


class Increment(NamedTuple):
    """A segment with the entries from `first` to `last`."""

    first: int
    last: int
    length_bytes: int
    checksum: bytes


def list_path(disk: Path) -> Path:
    """The file that lists the increments."""
    return disk / "metadata" / "log" / NAME


def read_lists(disks: Iterable[Path], log_id: str) -> list[Increment]:
    """The increments that any of these disks lists, in order. Some may be older than the checkpoint."""
    head = _MAGIC + bytes.fromhex(log_id)
    found: set[Increment] = set()
    for disk in disks:
        try:
            data = list_path(disk).read_bytes()
        except OSError:
            continue
        listed = data[: -_CRC.size]
        if listed.startswith(head) and data[-_CRC.size :] == _CRC.pack(crc32(listed)):
            found.update(starmap(Increment, _ROW.iter_unpack(listed[len(head) :])))
    return sorted(found)


def write_lists(disks: Iterable[Path], log_id: str, increments: Iterable[Increment]) -> None:
    """Replace the list on each disk that takes it. Blocks."""
    listed = _MAGIC + bytes.fromhex(log_id) + b"".join(starmap(_ROW.pack, increments))
    for disk in disks:
        try:
            write_file(list_path(disk), listed + _CRC.pack(crc32(listed)))
        except OSError as error:
            logger.debug("%s takes no list of increments: %s", disk, error)


def is_present(increment: Increment, disks: Iterable[Path]) -> bool:
    """Whether every disk has a file of the right length for it."""
    try:
        sizes = {segment_path(disk, increment.first).stat().st_size for disk in disks}
    except OSError:
        return False
    return sizes == {increment.length_bytes}


def verify(increment: Increment, disks: Iterable[Path]) -> None:
    """Read all copies. Blocks. Raises DataLossError, and OSError when the process is out of descriptors."""
    for disk in disks:
        path = segment_path(disk, increment.first)
        if xxhash.xxh3_128_digest(_read(path)) != increment.checksum:
            raise DataLossError(f"{path}: the segment's checksum does not match")


async def read_segment(guard: DiskGuard, disk: Path, log_id: str, first: int, last: int) -> bytes:
    """One copy of a segment, checked up to entry `last`. Raises as `verify`."""
    path = segment_path(disk, first)
    data = await guard.in_thread([disk], _read, path)
    wanted = first
    for record in scan(data) if header_matches(data, first, bytes.fromhex(log_id)) else ():
        if record.payload is None or record.sequence != wanted:
            break
        wanted += 1
        if wanted % _RECORDS_AT_ONCE == 0:
            await trio.lowlevel.checkpoint()
    if wanted <= last:
        raise DataLossError(f"{path}: entry {wanted} is damaged")
    return data


async def of_segment(
    guard: DiskGuard, disks: Sequence[Path], log_id: str, first: int, last: int
) -> Increment:
    """Check a closed and synced segment on all disks, and describe it. Raises as `verify`."""
    data = await read_segment(guard, disks[0], log_id, first, last)
    increment = Increment(first, last, len(data), await trio.to_thread.run_sync(xxhash.xxh3_128_digest, data))
    await guard.in_thread(disks[1:], verify, increment, disks[1:])
    return increment


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        if is_shortage(error):
            raise
        raise DataLossError(f"{path}: {error.strerror}") from error
