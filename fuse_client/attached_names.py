"""Finds the names whose loss would detach a submount."""

import os
import re
from pathlib import Path

import trio

from wormfs.cli.mounts import kernel_mounts

_ESCAPE = re.compile(rb"\\([0-7]{3})")  # in mountinfo, see proc(5)


async def leads_to_submount(name: bytes) -> bool:
    """Whether a submount in a WormFS mount has this name in its path.

    It sees the submounts of this process's mount namespace only.
    """
    return os.fsdecode(name) in await trio.to_thread.run_sync(_names)


def _names() -> set[str]:
    paths = [
        Path(os.fsdecode(_ESCAPE.sub(lambda found: bytes((int(found[1], 8),)), line.split(b" ")[4])))
        for line in Path("/proc/self/mountinfo").read_bytes().splitlines()
    ]
    points = [mount.point for mount in kernel_mounts()]
    below = (path.relative_to(point) for path in paths for point in points if path.is_relative_to(point))
    return {name for path in below for name in path.parts}
