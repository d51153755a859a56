"""Further connections to, and copies of, an SQLite file that exists, such as the live state."""

import os
import sqlite3
from contextlib import closing, suppress
from pathlib import Path

CHECKED_AT_START_MAX_BYTES = 64 << 20


def is_checked_at_start(length_bytes: int) -> bool:
    """Whether a state or a checkpoint is read whole before it is used. Else late_checks.py reads it."""
    return length_bytes <= CHECKED_AT_START_MAX_BYTES


def corruption(connection: sqlite3.Connection) -> str:
    """Read a whole database; returns what is wrong with its pages, or nothing. Raises sqlite3.Error."""
    found = connection.execute("PRAGMA quick_check(1)").fetchone()[0]
    return "" if found == "ok" else f"corrupt: {found}"


def connect(path: Path, *, writable: bool = False) -> sqlite3.Connection:
    """Open a database in autocommit mode; never make one. Raises sqlite3.Error.

    Only a URI can say so, and in a URI `#`, `%` and `?` of the path must be escaped.
    """
    uri = f"{path.absolute().as_uri()}?mode={'rw' if writable else 'ro'}"
    return sqlite3.connect(uri, uri=True, isolation_level=None)


def copy_compact(source: Path, target: Path) -> None:
    """Copy what is committed in a database to a new file, without its free pages. Blocks.

    The writer goes on meanwhile. Raises sqlite3.Error, OSError; the caller removes `target` then.
    """
    remove(target)
    with closing(connect(source)) as connection:
        connection.execute("PRAGMA synchronous=OFF")
        connection.execute("VACUUM INTO CAST(? AS TEXT)", (os.fsencode(target.absolute()),))


def remove(path: Path) -> None:
    """Remove a database and its side files, as far as the disk allows."""
    for suffix in ("", "-wal", "-shm", "-journal"):
        with suppress(OSError):
            path.with_name(path.name + suffix).unlink()
