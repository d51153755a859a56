"""Notices file systems with a node's own files that are not mounted yet when the node starts.

Some are named in fstab, with `nofail`. Others, such as a ZFS dataset, are known only from an earlier start.
"""

import logging
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import trio

from wormfs.store.layout import HOME_MOUNTS_NAME
from wormfs.store.mounting import is_in_fstab, is_mount_point
from wormfs.system.durable import write_file
from wormfs.system.mounts import all_mount_points
from wormfs.system.service_manager import reported_wait

_PAUSE_S = 0.5
log = logging.getLogger(__name__)


def missing_mount(path: Path) -> Path | None:
    """The mount point at or above `path` whose file system is not mounted, if `path` is missing or empty.

    A folder with content is in use as it is: a container, for example, mounts nothing of its fstab.
    """
    if _has_content(path):
        return None
    places = (path.absolute(), *path.absolute().parents[:-1])
    return next((each for each in places if is_in_fstab(each) and not is_mount_point(each)), None)


def _has_content(path: Path) -> bool:
    with suppress(OSError):
        return os.path.isfile(path) or bool(os.listdir(path))
    return False


async def wait_mounted(*paths: Path | None) -> None:
    """Return when none of these files and folders has a `missing_mount`."""
    with reported_wait("for a file system", log) as report:
        for path in filter(None, paths):
            while point := missing_mount(path):
                report(f"{point} is not mounted, and the node needs {path}: run `mount {point}`")
                await trio.sleep(_PAUSE_S)


class HomeMounts:
    """The mount points above a node's records and identity, as they are when this object is made.

    Each data disk keeps a list of them. Without it, a home that is late would look like one that is lost.
    """

    def __init__(self, folders: Iterable[Path | None]) -> None:
        self._is_used = {Path(os.path.realpath(each)): _has_content(each) for each in filter(None, folders)}
        self._points: list[Path] = []
        with suppress(OSError):  # no /proc
            self._points = sorted({each for each in all_mount_points() if each.name and self._below(each)})

    def _below(self, point: Path) -> list[Path]:
        return [folder for folder in self._is_used if folder.is_relative_to(point)]

    def missing(self, recorded: Iterable[Path]) -> Path | None:
        """A recorded point without a mount. If the folders there have content, an admin has moved them."""
        for point in sorted(set(recorded).difference(self._points)):
            if (folders := self._below(point)) and not any(self._is_used[each] for each in folders):
                return point
        return None

    def record(self, disk: Path) -> None:
        """Bring the list on a disk up to date. Blocks."""
        if not self._points:
            forget_home_mounts(disk)
        elif read_home_mounts(disk) != self._points:
            with suppress(OSError):  # a full disk is served, too
                write_file(disk / HOME_MOUNTS_NAME, b"\0".join(map(os.fsencode, self._points)))


def read_home_mounts(disk: Path) -> list[Path]:
    """The list on a disk; empty if it has none that can be read."""
    with suppress(OSError):
        listed = (disk / HOME_MOUNTS_NAME).read_bytes().split(b"\0")
        return [Path(os.fsdecode(each)) for each in listed if each]
    return []


def forget_home_mounts(disk: Path) -> None:
    """Remove the list from a disk, if it has one and can be written."""
    with suppress(OSError):
        (disk / HOME_MOUNTS_NAME).unlink()
