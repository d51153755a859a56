"""Connections to, and copies of, an SQLite file, such as the live state."""

import os
import sqlite3
from contextlib import closing, suppress
from pathlib import Path

from wormfs.metadata import page_checksums
from wormfs.metadata.background_writes import StateConnection
from wormfs.metadata.inline_checks import inline_damage

CHECKED_AT_START_MAX_BYTES = 64 << 20


def is_checked_at_start(length_bytes: int) -> bool:
    """Whether a state or a checkpoint is read whole before it is used. Else late_checks.py reads it."""
    return length_bytes <= CHECKED_AT_START_MAX_BYTES


def corruption(connection: sqlite3.Connection) -> str:
    """Read a whole database; returns what is wrong with its pages, or nothing. Raises sqlite3.Error."""
    found = connection.execute("PRAGMA quick_check(1)").fetchone()[0]
    if found == "ok" and (damage := next(inline_damage(connection), None)):
        raise damage
    return "" if found == "ok" else f"corrupt: {found.splitlines()[-1]}"  # after a heading


def is_damage(error: object) -> bool:
    """Whether this is an error of SQLite about wrong bytes, and not about a full or failed disk."""
    return getattr(error, "sqlite_errorcode", 0) & 0xFF in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)


def connect(path: Path, *, writable: bool = False, immutable: bool = False) -> sqlite3.Connection:
    """Open a database in autocommit mode; never make one. Raises sqlite3.Error.

    `immutable`: take no locks, and ignore the write-ahead log.
    """
    uri = _uri(path, "rw" if writable else "ro") + ("&immutable=1" if immutable else "")
    return sqlite3.connect(uri, uri=True, isolation_level=None)


def connect_first(path: Path, *, needs_sums: bool = True) -> sqlite3.Connection:
    """Open or make a database that nobody has open, with page checksums. Raises sqlite3.Error, OSError."""
    page_checksums.prepare(path, needs_sums=needs_sums)
    return sqlite3.connect(
        _uri(path, "rwc"),
        uri=True,
        isolation_level=None,
        check_same_thread=False,
        cached_statements=256,
        factory=StateConnection,
    )


def _uri(path: Path, mode: str) -> str:
    """In a URI, `#`, `%` and `?` of the path must be escaped."""
    return f"{path.absolute().as_uri()}?mode={mode}&vfs={page_checksums.VFS or 'unix'}"


def copy_compact(source: Path, target: Path) -> None:
    """Copy what is committed in a database to a new file, without its free pages. Blocks.

    The writer goes on meanwhile. Raises sqlite3.Error, OSError; the caller removes `target` then.
    """
    remove(target)
    with closing(connect(source)) as connection:
        connection.execute("PRAGMA synchronous=OFF")
        connection.execute("VACUUM INTO CAST(? AS TEXT)", (os.fsencode(target.absolute()),))
    with closing(connect(target)) as copied:  # checkpoints and the catalog would keep wrong bytes for good
        if damage := next(inline_damage(copied), None):
            page_checksums.mark_damaged(source, str(damage))
            raise damage


def remove(path: Path) -> None:
    """Remove a database and its side files, as far as the disk allows."""
    for suffix in ("", "-wal", "-shm", "-journal", "-sums", "-damaged"):
        with suppress(OSError):
            path.with_name(path.name + suffix).unlink()
