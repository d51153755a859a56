from collections.abc import Callable

def register_vfs(library: bytes, /) -> str | None:
    """Register the VFS with the SQLite that this loaded library uses; empty: with that of the program.

    Returns the name of the VFS, or None if the library hides SQLite's functions.
    """

def read_uncached_with(function: Callable[[int, int, int], bool | None], /) -> None:
    """After `register_vfs`: before SQLite waits for a disk in this thread, call the function.

    It gets descriptor, length and offset. If it returns False, the read fails. If it returns None, the
    read of a checked page ends with SQLITE_INTERRUPT. Its errors are ignored.
    """

def wal_checksum(data: bytes, before: tuple[int, int], /) -> tuple[int, int]:
    """Continue the running checksum of a write-ahead log, in this machine's byte order."""
