"""The kernel's table of mounts (proc(5), mountinfo), for every type of file system."""

import os
import re
from pathlib import Path
from typing import NamedTuple

MOUNT_TABLE = Path("/proc/self/mountinfo")
_ESCAPE = re.compile(r"\\([0-7]{3})")


class MountEntry(NamedTuple):
    """One mount. `device`: MAJOR:MINOR of its file system; all subvolumes of btrfs have the same.

    `root`: the mounted directory of the file system; other than `/` for a bind mount of a subdirectory.
    `options`: those of the mount, and then those of its file system.
    """

    point: Path
    device: str = ""
    root: str = "/"
    kind: str = ""
    source: str = ""
    options: tuple[str, ...] = ()


def read_mounts(table: Path = MOUNT_TABLE) -> list[MountEntry]:
    """The mounts of a mount namespace, ours by default. Raises OSError."""
    found = []
    for line in table.read_bytes().splitlines():
        before, _, after = os.fsdecode(line).partition(" - ")
        _, _, device, root, point, *own = map(unescaped, before.split(" "))
        kind, source, *shared = map(unescaped, after.split(" "))
        options = ",".join([*own[:1], *shared[:1]]).split(",")
        found.append(MountEntry(Path(point), device, root, kind, source, tuple(options)))
    return found


def mount_of(path: Path, mounts: list[MountEntry]) -> MountEntry:
    """The mount that holds a path without symbolic links; an empty one in a chroot that shows none."""
    above = [each for each in reversed(mounts) if path.is_relative_to(each.point)]
    return max(above, key=lambda each: len(each.point.parts), default=MountEntry(Path("/")))


def unescaped(field: str) -> str:
    """A field of the table, or of fstab, with the characters that its octal escapes stand for."""
    return _ESCAPE.sub(lambda match: chr(int(match[1], 8)), field)
