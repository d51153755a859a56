"""Tells whether a disk is mounted at its folder, or only the plain folder is there."""

import os
import re
from pathlib import Path

from wormfs.core.errors import DiskError

FSTAB = Path("/etc/fstab")
_MOUNT_TABLE = Path("/proc/self/mountinfo")
_ESCAPE = re.compile(r"\\([0-7]{3})")


def refuse_unmounted(path: Path, *, has_identity: bool, was_mounted: bool, only_mounted: bool) -> None:
    """Raise DiskError when a disk belongs at `path`, but is not mounted.

    A disk belongs there when one `was_mounted` there before, or when fstab names the folder. Otherwise a
    folder that is already a WormFS disk (`has_identity`) is used. `only_mounted`: refuse other plain folders.
    """
    if is_mount_point(path):
        return
    if was_mounted or is_in_fstab(path):
        beneath = (
            "; the folder beneath holds a disk that was begun while this one was missing: what was written "
            "there since is in that folder"
            if has_identity
            else ""
        )
        raise DiskError(f"{path}: its disk is not mounted: run `mount {path}`{beneath}")
    if only_mounted and not has_identity:
        raise DiskError(
            f"{path}: nothing is mounted there: mount the disk, or set `mounted_disks: false` to use plain "
            "folders"
        )


def is_mount_point(path: Path) -> bool:
    """Whether `path` is a mount point. Bind mounts count, too."""
    return os.path.realpath(path) in _column(_MOUNT_TABLE, 4)


def is_in_fstab(path: Path) -> bool:
    """Whether /etc/fstab has a line that mounts something at `path`."""
    return not {str(path), os.path.realpath(path)}.isdisjoint(_column(FSTAB, 1))


def _column(table: Path, number: int) -> set[str]:
    """The paths in one column of fstab(5) or of mountinfo (proc(5)); none when it cannot be read."""
    try:
        lines = table.read_text(encoding="utf-8", errors="surrogateescape").splitlines()
    except OSError:
        return set()
    rows = [line.split() for line in lines if not line.lstrip().startswith("#")]
    return {
        _ESCAPE.sub(lambda match: chr(int(match[1], 8)), row[number]) for row in rows if len(row) > number
    }
