"""Tells whether a disk is mounted at its folder, or only the plain folder is there."""

import os
from contextlib import suppress
from pathlib import Path

from wormfs.core.errors import DiskError
from wormfs.system.fstab import line_for
from wormfs.system.mounts import all_mount_points

FSTAB = Path("/etc/fstab")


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
    with suppress(OSError):
        return Path(os.path.realpath(path)) in all_mount_points()
    return False


def is_in_fstab(path: Path) -> bool:
    """Whether /etc/fstab has a line that mounts something at `path`."""
    return line_for(path, FSTAB) is not None
