"""Tables in a temporary file, for work whose lists may not fit into memory."""

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from wormfs.core.errors import NoSpaceError


class ScratchError(NoSpaceError):
    """The temporary file has failed. It has no journal, so its tables must not be used any more."""


@contextmanager
def _translated() -> Iterator[None]:
    """Elsewhere an error of SQLite means that the metadata state has failed."""
    try:
        yield
    except sqlite3.ProgrammingError:
        raise
    except sqlite3.Error as error:
        raise ScratchError(
            f"a temporary database of the master fails ({error}): free some space in its $TMPDIR "
            "(/var/tmp if that is not set), and try again"
        ) from error


class Scratch:
    """An SQLite database that ends with `close`. All else raises ScratchError."""

    def __init__(self, schema: str) -> None:
        with _translated():
            self._connection = sqlite3.connect("", isolation_level=None)  # "": a temporary file
            try:
                self._connection.executescript(
                    f"PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF;{schema}"
                )
                self._connection.execute("BEGIN")  # else each change would be a transaction
            except BaseException:
                self.close()
                raise

    def run(self, statement: str, values: Sequence[object] = ()) -> list[Any]:
        """Execute a statement, and return all its rows."""
        with _translated():
            return self._connection.execute(statement, values).fetchall()

    def run_for_each(self, statement: str, rows: Iterable[Sequence[object]]) -> None:
        """Execute a statement once for each row of values."""
        with _translated():
            self._connection.executemany(statement, rows)

    def close(self) -> None:
        """Remove the file."""
        self._connection.close()
