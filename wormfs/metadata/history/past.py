"""The files of old log entries: FOLDER/{first entry}-{last entry}.past, each a compressed PastEntries.

A scrub reads all old entries that only the history needs. It reports each damage once: afterwards the file is
sound, or no longer part of the history.
"""

import os
import re
import zlib
from collections.abc import Sequence
from contextlib import suppress
from mmap import PAGESIZE
from pathlib import Path
from typing import NamedTuple

import trio
from google.protobuf.message import DecodeError

from wormfs.core.errors import DataLossError, UnavailableError
from wormfs.metadata.log import disks
from wormfs.metadata.log.embedded import EmbeddedLog
from wormfs.metadata.log.segment import SEGMENT_HEADER_BYTES, header_matches, merge, scan
from wormfs.rpc.v1 import audit_pb2
from wormfs.system import damage
from wormfs.system.durable import NO_SPACE, write_file

_NAME = re.compile(r"(\d{20})-(\d{20})\.past")
_REMOVED = "removed"
_RESTORED = "restored"
_RECORDS_AT_ONCE = 256
"""As in log/increments.py."""


class LogSpan(NamedTuple):
    """A part of the log: from the first entry to the last one."""

    first: int
    last: int


def file_of(folder: Path, span: LogSpan) -> Path:
    """The file of a part."""
    return folder / f"{span.first:020d}-{span.last:020d}.past"


def spans(folder: Path) -> list[LogSpan]:
    """The parts that there are, in order. They may overlap."""
    with suppress(FileNotFoundError):
        found = map(_NAME.fullmatch, os.listdir(folder))
        return sorted(LogSpan(int(each[1]), int(each[2])) for each in found if each is not None)
    return []


def save(folder: Path, past: audit_pb2.PastEntries) -> None:
    """Store a part durably."""
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    span = LogSpan(past.first_sequence, past.last_sequence)
    write_file(file_of(folder, span), zlib.compress(past.SerializeToString()), mode=0o600)


def load(folder: Path, span: LogSpan) -> audit_pb2.PastEntries:
    """Read a part. Raises DataLossError, OSError."""
    path = file_of(folder, span)
    try:
        return audit_pb2.PastEntries.FromString(zlib.decompress(path.read_bytes()))
    except (zlib.error, DecodeError) as error:
        raise DataLossError(f"{path} is damaged: {error}") from error


def gaps(found: Sequence[LogSpan], through: int) -> list[LogSpan]:
    """What these parts lack of the entries from 1 to `through`."""
    missing = []
    last = 0
    for span in sorted(found):
        if span.first > last + 1:
            missing.append(LogSpan(last + 1, span.first - 1))
        last = max(last, span.last)
    if last < through:
        missing.append(LogSpan(last + 1, through))
    return missing


def prune(folder: Path, keep_bytes: int) -> None:
    """Remove the oldest parts when all together are larger than this."""
    found = spans(folder)
    sizes = [file_of(folder, span).stat().st_size for span in found]
    total = sum(sizes)
    for span, size in zip(found[:-1], sizes, strict=False):
        if total <= keep_bytes:
            return
        write_file(folder / _REMOVED, str(span.last).encode(), mode=0o600)
        file_of(folder, span).unlink()
        total -= size


def follow_restore(folder: Path, sequence: int, stripe_id: int) -> None:
    """Set aside the entries that a restore since the last call has undone: their numbers are given out again.

    `sequence` and `stripe_id`: those of the state's `Restored`. Call it before a part is saved.
    """
    file, note = folder / _RESTORED, f"{sequence} {stripe_id}".encode()
    if not file.exists():  # release 0.5.0 noted nothing, so its parts may be from after the restore
        with suppress(OSError):  # a full disk must not keep anybody from reading
            write_file(file, note, mode=0o600)
    elif sequence and file.read_bytes() != note:
        for span in spans(folder):
            if span.last > sequence:
                _cut(folder, span, sequence)
        # The restore counts as an entry, and changes no file.
        save(folder, audit_pb2.PastEntries(first_sequence=sequence + 1, last_sequence=sequence + 1))
        write_file(file, note, mode=0o600)


def _cut(folder: Path, span: LogSpan, restored: int) -> None:
    with suppress(DataLossError, FileNotFoundError):  # a scrub reports it, and sets it aside
        part, path = load(folder, span), file_of(folder, span)
        path.replace(path.with_suffix(".undone"))
        if span.first <= restored:
            del part.entries[sum(each.sequence <= restored for each in part.entries) :]
            part.last_sequence = restored
            save(folder, part)


def removed_through(folder: Path) -> int:
    """Entries up to this one were removed by `prune`."""
    try:
        return int((folder / _REMOVED).read_bytes())
    except FileNotFoundError, ValueError:
        return 0


async def scrub_segments(log: EmbeddedLog) -> None:
    """Check the segments that wait to be condensed. Raises UnavailableError."""
    folders = log.copy_disks()
    try:
        firsts = {first for disk in folders for first in log.guard.call(disk, disks.past_segments, disk)}
        for first in sorted(firsts):
            await _scrub_segment(log, folders, first)
    except OSError as error:
        raise UnavailableError(f"old log entries cannot be checked now: {error}") from error


async def _scrub_segment(log: EmbeddedLog, folders: list[Path], first: int) -> None:
    """A damaged copy gets the entries of all copies, up to the first one that none has whole."""
    log_id, copies = bytes.fromhex(log.log_id), {}
    for disk in folders:
        with suppress(FileNotFoundError):  # it is condensed by now
            copies[disk] = await log.guard.in_thread([disk], _read, disks.past_path(disk, first))
    damaged = [disk for disk, data in copies.items() if not await _is_sound(data, first, log_id)]
    if not damaged:
        return
    merged = await trio.to_thread.run_sync(merge, list(copies.values()), first, log_id)
    for disk in damaged:
        path = disks.past_path(disk, first)
        damage.note(path, f"it is damaged, and keeps the entries up to {merged.last_sequence}")
        await log.guard.in_thread([disk], _replace, path, merged.data)


async def _is_sound(data: bytes, first: int, log_id: bytes) -> bool:
    """The log no longer knows the segment's last entry, so only zeros may follow the records."""
    end = SEGMENT_HEADER_BYTES
    for wanted, record in enumerate(scan(data), first):
        if record.payload is None or record.sequence != wanted:
            return False
        end = record.end
        if wanted % _RECORDS_AT_ONCE == 0:
            await trio.lowlevel.checkpoint()
    return header_matches(data, first, log_id) and data.count(0, end) == len(data) - end


def _replace(path: Path, data: bytes) -> None:
    try:
        write_file(path, data)
    except OSError as error:
        if error.errno not in NO_SPACE:
            raise
        path.unlink(missing_ok=True)  # as the history does on any full disk


async def scrub_parts(folder: Path) -> None:
    """Check the condensed parts. A damaged one is set aside, and becomes a gap. Raises UnavailableError."""
    try:
        for span in await trio.to_thread.run_sync(spans, folder):
            await trio.to_thread.run_sync(_scrub_part, file_of(folder, span))
    except OSError as error:
        raise UnavailableError(f"the history in {folder} cannot be checked now: {error}") from error


def _scrub_part(path: Path) -> None:
    with suppress(FileNotFoundError):  # it was the oldest one
        try:
            zlib.decompress(_read(path))  # the format has a checksum
        except zlib.error:
            damage.note(path, "it is damaged, and set aside; only another replica can have these changes")
            path.replace(path.with_suffix(".damaged"))


def _read(path: Path) -> bytes:
    """A file's bytes from the disk, not from the page cache. Pages that it cannot read are 0xFF."""
    with path.open("rb") as file:
        descriptor, size_bytes = file.fileno(), os.fstat(file.fileno()).st_size
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
        with suppress(OSError):
            if len(data := os.pread(descriptor, size_bytes, 0)) == size_bytes:
                return data
        return b"".join(_read_page(descriptor, offset) for offset in range(0, size_bytes, PAGESIZE))


def _read_page(descriptor: int, offset: int) -> bytes:
    try:
        return os.pread(descriptor, PAGESIZE, offset)
    except OSError:
        return b"\xff" * PAGESIZE
