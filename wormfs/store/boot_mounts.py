"""Checks that a disk is mounted at each boot, and that the server still boots when the disk is dead."""

import os
import re
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from wormfs.core.wording import escaped, one_of
from wormfs.system.fstab import FstabLine, MountUnit, line_for, unit_for
from wormfs.system.mount_table import MountEntry, mount_of, read_mounts

DEVICE_TIMEOUT = "x-systemd.device-timeout=5min"
"""With `nofail` the boot waits for no disk, but systemd mounts only one that appears within this time."""
_SYSTEM_POINTS = ("/", "/etc", "/tmp", "/usr", "/var", "/var/lib", "/var/tmp")
"""The system needs these, so they must not get `nofail`."""
_CHANGING_NAME = re.compile(r"/dev/((sd|hd|vd|xvd)[a-z]+\d*|(nvme\d+n|mmcblk|loop|md|dm-)\d+(p\d+)?)")
_KEPT_OPTIONS = ("noatime", "nodev", "noexec", "nosuid", "discard", "subvol=", "compress", "logdev=")
_BLKID_S = 10.0


class MountAdvice(NamedTuple):
    """What is wrong with the mount at `path`, what to do, and the line that /etc/fstab should have."""

    path: str
    problem: str
    remedy: str
    line: str

    def __str__(self) -> str:
        return f"{escaped(f'{self.problem}: {self.remedy}')}\n{escaped(self.line)}"


def advice_for(
    disks: Iterable[Path], root: Path = Path("/"), mounts: list[MountEntry] | None = None
) -> list[MountAdvice]:
    """For each mount that holds one of these disks, and is not right."""
    with suppress(OSError):  # no /proc
        boot = _Boot(root, read_mounts() if mounts is None else mounts)
        holders = {mount.point: mount for disk in disks for mount in boot.holders(disk)}
        return [advice for advice in map(boot.advice, holders.values()) if advice]
    return []


class _Boot:
    """Compares the mounts of a system with what it will mount at its next boot."""

    def __init__(self, root: Path, mounts: list[MountEntry]) -> None:
        self._root, self._mounts = root, mounts

    def holders(self, disk: Path) -> Iterator[MountEntry]:
        """The mount that holds a disk, after the mount that this one is bound from."""
        mount = mount_of(Path(os.path.realpath(disk)), self._mounts)
        for each in filter(None, (self._origin(mount), mount)):
            if str(each.point) not in _SYSTEM_POINTS and each.kind not in ("tmpfs", "overlay"):
                yield each

    def _origin(self, mount: MountEntry) -> MountEntry | None:
        """For a bind mount, the earlier mount that shows the same folder."""
        if mount not in self._mounts or f"subvol={mount.root}" in mount.options:
            return None
        earlier = self._mounts[: self._mounts.index(mount)]
        alike = (each for each in earlier if each.device == mount.device and each.point != mount.point)
        return next((each for each in alike if Path(mount.root).is_relative_to(each.root)), None)

    def advice(self, mount: MountEntry) -> MountAdvice | None:
        point, unit = str(mount.point), unit_for(mount.point, self._root)
        line = unit.line if unit else line_for(mount.point, self._root / "etc/fstab")
        if line is None:
            new = self._new_line(mount)
            problem = f"{point} is not in /etc/fstab, so it is not mounted at the next boot"
            return new and MountAdvice(point, problem, "add this line", str(_mended(new, new.source)))
        source, wrong_source = self._checked_source(line.source, mount)
        faults = [*(_unit_faults(unit) if unit else _line_faults(line)), *wrong_source]
        if not faults:
            return None
        subject = f"the unit {unit.file}" if unit else f"the line for {point} in /etc/fstab"
        remedy = (
            "disable and delete it, and add this line to /etc/fstab" if unit else "replace it with this one"
        )
        return MountAdvice(point, f"{subject} {one_of(faults, 'and')}", remedy, str(_mended(line, source)))

    def _checked_source(self, source: str, mount: MountEntry) -> tuple[str, list[str]]:
        """What a line should name in place of `source`, and why."""
        if _CHANGING_NAME.fullmatch(source) and (now := self._source(mount)) != source:
            return now, [f"names {source}, which may be another drive after a boot"]
        if (named := _uuid_in(source)) and _uuid_in(now := self._source(mount)) not in ("", named):
            return now, ["names another file system than the mounted one"]
        return source, []

    def _new_line(self, mount: MountEntry) -> FstabLine | None:
        """None if something else makes the mount: ZFS, or the manager of a container."""
        point, is_subvolume = str(mount.point), f"subvol={mount.root}" in mount.options
        if origin := self._origin(mount):
            return FstabLine(
                str(origin.point / Path(mount.root).relative_to(origin.root)), point, "none", ("bind",)
            )
        if mount.kind == "zfs" or not (mount.root == "/" or is_subvolume):
            return None
        options = [each for each in dict.fromkeys(mount.options) if each.startswith(_KEPT_OPTIONS)]
        if not mount.source.startswith("/") and mount.kind.startswith(("nfs", "cifs", "ceph")):
            options.append("_netdev")
        checks = ("0", "2" if mount.kind.startswith("ext") and not self._image(mount) else "0")
        return FstabLine(self._source(mount), point, mount.kind, (*options,) or ("defaults",), checks)

    def _source(self, mount: MountEntry) -> str:
        """A name for what is mounted that holds after a boot, if there is one."""
        if not mount.source.startswith("/dev/"):
            return mount.source
        uuid = "" if (image := self._image(mount)) else self._uuid(mount.source)
        return image or (f"UUID={uuid}" if uuid else mount.source)

    def _image(self, mount: MountEntry) -> str:
        """The file of a loop device that has all of it."""
        loop = self._root / "sys/block" / Path(mount.source).name / "loop"
        with suppress(OSError):
            if int((loop / "offset").read_bytes()) == 0:
                return os.fsdecode((loop / "backing_file").read_bytes()).removesuffix("\n")
        return ""

    def _uuid(self, device: str) -> str:
        for link in (self._root / "dev/disk/by-uuid").glob("*"):
            if link.resolve().name == Path(os.path.realpath(device)).name:
                return link.name
        with suppress(OSError, subprocess.SubprocessError):  # there is no udev, as in a container
            command = ["blkid", "--probe", "--match-tag=UUID", "--output=value", device]
            return subprocess.check_output(
                command, text=True, stderr=subprocess.DEVNULL, timeout=_BLKID_S
            ).strip()
        return ""


def _line_faults(line: FstabLine) -> Iterator[str]:
    if "nofail" not in line.options:
        yield "lacks `nofail`, so a dead disk would stop the server's boot"
    if "noauto" in line.options and "x-systemd.automount" not in line.options:
        yield "has `noauto`, so the disk is not mounted at boot"


def _unit_faults(unit: MountUnit) -> Iterator[str]:
    if "nofail" not in unit.line.options or unit.is_required:
        yield "lets a dead disk hold up the server's boot"
    if not unit.is_enabled:
        yield "is not enabled"


def _uuid_in(source: str) -> str:
    found = re.fullmatch(r'(?:UUID=|/dev/disk/by-uuid/)"?([^"]*)"?', source)
    return found[1].lower() if found else ""


def _mended(line: FstabLine, source: str) -> FstabLine:
    """A line that mounts `source` at boot, and lets the boot go on without it."""
    options = [each for each in line.options if each != "noauto" or "x-systemd.automount" in line.options]
    if "nofail" not in options:
        options.append("nofail")
    is_device = source.startswith("/dev/") or "=" in source.partition("/")[0]
    if is_device and not any(each.startswith("x-systemd.device-timeout=") for each in options):
        options.append(DEVICE_TIMEOUT)
    return line._replace(source=source, options=tuple(options))
