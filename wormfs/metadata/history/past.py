"""The files of old log entries: FOLDER/{first entry}-{last entry}.past, each a compressed PastEntries."""

import os
import re
import zlib
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from google.protobuf.message import DecodeError

from wormfs.core.errors import DataLossError
from wormfs.rpc.v1 import audit_pb2
from wormfs.system.durable import write_file

_NAME = re.compile(r"(\d{20})-(\d{20})\.past")

_REMOVED = "removed"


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


def removed_through(folder: Path) -> int:
    """Entries up to this one were removed by `prune`."""
    try:
        return int((folder / _REMOVED).read_bytes())
    except (FileNotFoundError, ValueError):
        return 0
