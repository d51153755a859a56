"""Waits for file systems that fstab names. With `nofail` they may be mounted after the node has started."""

import logging
import os
from contextlib import suppress
from pathlib import Path

import trio

from wormfs.store.mounting import is_in_fstab, is_mount_point
from wormfs.system.service_manager import reported_wait

_PAUSE_S = 0.5
log = logging.getLogger(__name__)


def missing_mount(path: Path) -> Path | None:
    """The mount point at or above `path` whose file system is not mounted, if `path` is missing or empty.

    A folder with content is in use as it is: a container, for example, mounts nothing of its fstab.
    """
    with suppress(OSError):
        if os.path.isfile(path) or os.listdir(path):
            return None
    places = (path.absolute(), *path.absolute().parents[:-1])
    return next((each for each in places if is_in_fstab(each) and not is_mount_point(each)), None)


async def wait_mounted(*paths: Path | None) -> None:
    """Return when none of these files and folders has a `missing_mount`."""
    with reported_wait("for a file system", log) as report:
        for path in filter(None, paths):
            while point := missing_mount(path):
                report(f"{point} is not mounted, and the node needs {path}: run `mount {point}`")
                await trio.sleep(_PAUSE_S)
