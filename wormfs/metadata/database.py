"""Further connections to an SQLite file that exists, such as the live state."""

import sqlite3
from pathlib import Path


def connect(path: Path, *, writable: bool = False) -> sqlite3.Connection:
    """Open a database in autocommit mode; never make one. Raises sqlite3.Error.

    Only a URI can say so, and in a URI `#`, `%` and `?` of the path must be escaped.
    """
    uri = f"{path.absolute().as_uri()}?mode={'rw' if writable else 'ro'}"
    return sqlite3.connect(uri, uri=True, isolation_level=None)
