"""Files and folders that survive a power loss."""

import ctypes
import errno
import os
from pathlib import Path

_libc = ctypes.CDLL(None, use_errno=True)

NO_SPACE = frozenset({errno.ENOSPC, errno.EDQUOT})
"""The errors of a write to a full file system."""


def fsync_folder(path: str | Path) -> None:
    """Make the entries of a folder durable."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def sync_file_system(path: str | Path) -> None:
    """Make all of the file system that holds `path` durable (syncfs)."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        sync_file_system_of(descriptor)
    finally:
        os.close(descriptor)


def sync_file_system_of(descriptor: int) -> None:
    """Make all of the file system of an open file durable."""
    if _libc.syncfs(descriptor) != 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))


def new_name(name: str) -> str:
    """The name under which `write_file` writes; a crash may leave such a file."""
    return f".{name}.new"


def spare_name(name: str) -> str:
    """The name of a file's spare copy; see spares.py."""
    return f"{name}.spare"


def write_file(path: Path, data: bytes, *, mode: int = 0o666, keep_owner: bool = False) -> None:
    """Make or replace a file atomically and durably. OSError when the disk fails.

    `mode`: who may read and write the file, less the umask; 0o600 for secrets.
    `keep_owner`: when root replaces a file, the new one has the same owner and group.
    """
    temporary = path.with_name(new_name(path.name))
    temporary.unlink(missing_ok=True)  # what a crash left may have another mode
    with open(temporary, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
        if keep_owner and os.geteuid() == 0 and path.exists():
            old = path.lstat()
            if old.st_uid or old.st_gid:
                os.fchown(file.fileno(), old.st_uid, old.st_gid)
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
    path.with_name(spare_name(path.name)).unlink(missing_ok=True)  # it is out of date
    temporary.replace(path)
    fsync_folder(path.parent)
