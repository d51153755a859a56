"""The lines of /etc/fstab (fstab(5)), and systemd's mount units in the same form."""

import glob
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from wormfs.system.mount_table import unescaped

_UNIT_FOLDERS = ("etc/systemd/system", "usr/local/lib/systemd/system", "usr/lib/systemd/system")
_ESCAPED = re.compile(r"[\x00-\x20\\\x7f]")


class FstabLine(NamedTuple):
    """What is mounted where, and how. `checks`: the last two columns, for dump and fsck."""

    source: str
    point: str
    kind: str = "auto"
    options: tuple[str, ...] = ("defaults",)
    checks: tuple[str, ...] = ("0", "0")

    def __str__(self) -> str:
        fields = (self.source, self.point, self.kind, ",".join(self.options), *self.checks)
        return " ".join(_ESCAPED.sub(lambda match: f"\\{ord(match[0]):03o}", field) for field in fields)


class MountUnit(NamedTuple):
    """A unit file that mounts a folder. `is_required`: the boot fails if the unit does."""

    file: Path
    line: FstabLine
    is_enabled: bool
    is_required: bool


def line_for(point: Path, fstab: Path) -> FstabLine | None:
    """The first line that mounts something at a folder, which is the one that systemd takes."""
    for text in _lines(fstab):
        fields = [unescaped(each) for each in text.split()]
        if len(fields) > 1 and _is_same(fields[1], point):
            source, named, kind, options, *checks = (
                *fields,
                *("auto", "defaults", "0", "0")[len(fields) - 2 :],
            )
            return FstabLine(source, named, kind, tuple(options.split(",")), tuple(checks[:2]))
    return None


def _is_same(named: str, point: Path) -> bool:
    """Follows symbolic links only to a folder of the same name, because other mounts may hang."""
    path, real = Path(os.path.normpath(named)), Path(os.path.realpath(point))
    if path in (Path(os.path.normpath(point)), real):
        return True
    return (
        path.is_absolute() and path.name == real.name and Path(os.path.realpath(path.parent)) == real.parent
    )


def unit_for(point: Path, root: Path = Path("/")) -> MountUnit | None:
    """The unit file that an admin or a package has written for a folder."""
    folders = [root / each for each in _UNIT_FOLDERS]
    for file in (file for folder in folders for file in sorted(folder.glob("*.mount"))):
        parts = [
            file,
            *(
                each
                for folder in folders[::-1]
                for each in sorted(folder.glob(f"{glob.escape(file.name)}.d/*.conf"))
            ),
        ]
        pairs = (text.partition("=") for part in parts for text in _lines(part))
        values = {key.strip(): value.strip() for key, _, value in pairs}
        if os.path.normpath(values.get("Where", "")) == str(point):
            options = tuple((values.get("Options") or "defaults").split(","))
            line = FstabLine(values.get("What", ""), str(point), values.get("Type") or "auto", options)
            names = (file.name, f"{file.stem}.automount")
            links = [
                link.parent for folder in folders for link in folder.glob("*.*/*mount") if link.name in names
            ]
            return MountUnit(
                file, line, bool(links), any(each.name == "local-fs.target.requires" for each in links)
            )
    return None


def _lines(file: Path) -> list[str]:
    """Without comments; none when the file cannot be read."""
    with suppress(OSError):
        lines = map(os.fsdecode, file.read_bytes().splitlines())
        return [line for line in lines if not line.lstrip().startswith(("#", ";"))]
    return []
