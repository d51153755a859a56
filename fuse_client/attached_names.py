"""Finds the names whose loss would detach a submount."""

import os

import trio

from wormfs.system.mounts import all_mount_points, kernel_mounts


async def leads_to_submount(name: bytes) -> bool:
    """Whether a submount in a WormFS mount has this name in its path.

    It sees the submounts of this process's mount namespace only.
    """
    return os.fsdecode(name) in await trio.to_thread.run_sync(_names)


def _names() -> set[str]:
    paths = all_mount_points()
    points = [mount.point for mount in kernel_mounts()]
    below = (path.relative_to(point) for path in paths for point in points if path.is_relative_to(point))
    return {name for path in below for name in path.parts}
