"""What this machine shows of its hardware: the drives under a folder, and the kernel under a container.

core/placement/hardware.py compares what the nodes find.
"""

import os
import stat
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

from wormfs.core.placement.hardware import DiskHardware
from wormfs.system.block_devices import devices_of
from wormfs.system.machine import BOOT_ID
from wormfs.system.mount_table import MountEntry, mount_of, read_mounts

_BTRFS_SUBVOLUME_INODE = 256
_CLOCK_REALTIME_COARSE, _CLOCK_MONOTONIC_COARSE = 5, 6
_SYSTEM_MANAGERS = ("lxc", "lxd", "incus", "systemd-nspawn", "openvz")
"""How the names of the managers of system containers begin (systemd's container interface)."""
_OTHER_MANAGERS = ("docker", "podman", "oci", "crio", "rkt", "pouch", "proot", "wsl")
_BOOT_ID_FILES = (".lxc-boot-id", "proc-sys-kernel-random-boot-id")
"""What LXC and systemd-nspawn call the file that they mount over the boot id."""
_VIRTUAL_NVME_MODELS = (b"nvme_card", b"MSFT NVMe", b"VMware", b"QEMU", b"ORCL-VBOX")
"""How the models of the NVMe controllers of Google, Azure and hypervisors begin."""


class _Drive(NamedTuple):
    """A drive under a file, and the lowest of each layer between them. Empty: there is no such layer."""

    name: str
    is_real: bool
    stand_ins: frozenset[str] = frozenset()
    file_system: str = ""


def hardware_of(folder: Path, mounts: list[MountEntry], system: Path = Path("/sys")) -> DiskHardware:
    """Follows partitions, device-mapper, RAID, pools and loop devices. Blocks, and raises OSError."""
    folder = folder.resolve()
    mount, seen = mount_of(folder, mounts), folder.stat()
    is_subvolume = mount.kind == "btrfs" and seen.st_ino == _BTRFS_SUBVOLUME_INODE
    is_volume = is_subvolume or (folder, "/") == (mount.point, mount.root)
    names = frozenset(() if is_volume else [_name_of(seen)])
    drives = list(_Layers(mounts, system).under_file(folder, names))
    return DiskHardware(
        frozenset(each.name for each in drives),
        frozenset(name for each in drives for name in each.stand_ins or [each.name]),
        frozenset(each.file_system for each in drives if each.is_real),
        *(("", "") if is_volume or folder == mount.point else (_name_of(seen), mount.device)),
    )


def _name_of(seen: os.stat_result) -> str:
    """Equal for all paths of a file, also in other containers."""
    return f"inode {seen.st_dev}:{seen.st_ino}"


class _Layers:
    """One walk down from a folder."""

    def __init__(self, mounts: list[MountEntry], system: Path) -> None:
        self._mounts, self._system = mounts, system
        self._open_loops: set[Path] = set()

    def under_file(self, path: Path, names: frozenset[str]) -> Iterator[_Drive]:
        """`names`: of the file, if it can stand for a drive."""
        mount = mount_of(path, self._mounts)
        devices = devices_of(mount.device, mount.source, self._system)
        for each in [drive for device in devices for drive in self._under_device(device)] or [_pool(mount)]:
            yield each._replace(
                stand_ins=each.stand_ins or names, file_system=each.file_system or mount.device
            )

    def _under_device(self, device: Path) -> Iterator[_Drive]:
        device = device.resolve()
        if (device / "partition").exists():
            device = device.parent
        if below := list(device.glob("slaves/*")):
            for each in below:
                yield from self._under_device(each)
        elif (device / "loop").exists():
            yield from self._under_loop(device)
        else:
            whole = _nvme_drive(device) if device.name.startswith("nvme") else device
            yield _Drive(whole.name, is_real=not device.name.startswith(("ram", "zram")))

    def _under_loop(self, device: Path) -> Iterator[_Drive]:
        image = Path(os.fsdecode((device / "loop/backing_file").read_bytes()).removesuffix("\n"))
        is_deleted = image.name.endswith(" (deleted)")
        # Unrelated images can show the same path. Only loop devices that have a part of a file may share it.
        is_part = any(int((device / "loop" / each).read_bytes()) for each in ("offset", "sizelimit"))
        name = ascii(str(image)) if is_part and not is_deleted else device.name
        # In a container the path may be that of the host, and mean nothing here, or a file on this device.
        if device in self._open_loops or (not is_deleted and _is_missing(image)):
            yield _Drive(name, is_real=False)
            return
        self._open_loops.add(device)
        below = None
        with suppress(OSError):
            seen = image.stat()
            name = _name_of(seen)
            if stat.S_ISBLK(seen.st_mode):
                number = f"{os.major(seen.st_rdev)}:{os.minor(seen.st_rdev)}"
                below = self._under_device(self._system / "dev/block" / number)
        yield from below or self.under_file(image, frozenset({name}))
        self._open_loops.discard(device)


def _is_missing(file: Path) -> bool:
    """False if it is there, or lies in a folder that this user may not enter."""
    with suppress(PermissionError):
        return not file.exists()
    return False


def _nvme_drive(namespace: Path) -> Path:
    """The controller of a namespace, or with multipath its subsystem, if that is a drive in this machine.

    Hypervisors and storage networks attach independent volumes as the namespaces of one controller.
    """
    owner = (namespace / "device").resolve()
    transports = {
        file.read_bytes().strip() for each in ("", "nvme*/") for file in owner.glob(f"{each}transport")
    }
    is_virtual = (owner / "model").read_bytes().startswith(_VIRTUAL_NVME_MODELS)
    return namespace if is_virtual or transports - {b"pcie"} else owner


def _pool(mount: MountEntry) -> _Drive:
    """What stands for the drives of a file system that shows none."""
    if mount.kind == "zfs":
        return _Drive(f"zfs {mount.source.partition('/')[0]}", is_real=True)
    if mount.kind.startswith("nfs"):
        return _Drive(f"nfs {mount.source.partition(':/')[0]}", is_real=True)
    return _Drive(f"{mount.kind} {mount.device}", is_real=mount.source.startswith("/dev/"))


# --- the machine ----------------------------------------------------------------------------------


class BootTimes:
    """When the kernel began, by its clock. All containers of a machine see the same nanosecond.

    It changes when the clock is set. Nodes notice that one after the other, so the time before is kept.
    """

    def __init__(self) -> None:
        self._times_ns: list[int] = []

    def latest_ns(self) -> list[int]:
        """The time as it is now, and the one before."""
        now_ns = _boot_time_ns()
        # A whole second comes from the hardware clock alone, and machines may share it after a power cut.
        if now_ns % 10**9 and now_ns not in self._times_ns[:1]:
            self._times_ns = [now_ns, *self._times_ns[:1]]
        return self._times_ns


def _boot_time_ns() -> int:
    """The coarse clocks advance together at each tick, so their difference is exact.

    0 in a sandbox such as gVisor, whose coarse clocks never show the same time twice.
    """
    for _ in range(10):
        since_boot_ns = time.clock_gettime_ns(_CLOCK_MONOTONIC_COARSE)
        wall_ns = time.clock_gettime_ns(_CLOCK_REALTIME_COARSE)
        if since_boot_ns == time.clock_gettime_ns(_CLOCK_MONOTONIC_COARSE):
            return wall_ns - since_boot_ns + _namespace_offset_ns()
    return 0


@cache
def _namespace_offset_ns() -> int:
    """What a time namespace adds to the monotonic clock."""
    with suppress(OSError, ValueError):
        _, seconds, nanoseconds, *_ = Path("/proc/self/timens_offsets").read_bytes().split()
        return int(seconds) * 10**9 + int(nanoseconds)
    return 0


class Container(NamedTuple):
    """A container that passes for a whole machine. The fields are as in NodeHardware."""

    number: int = 0
    is_simulated: bool = False


@cache
def own_container() -> Container:
    """`container_of` for this process."""
    try:
        return container_of(read_mounts())
    except OSError:
        return Container()


def container_of(mounts: list[MountEntry], root: Path = Path("/")) -> Container:
    """The manager's name tells most: a unit with ProtectProc may get a /proc with the kernel's own boot id.

    Raises OSError.
    """
    mount, manager = mount_of(BOOT_ID, mounts), next(filter(None, _manager_names(root)), "")
    has_boot_id = mount.point == BOOT_ID and mount.kind != "proc"
    if manager.startswith(_OTHER_MANAGERS) or not (manager or has_boot_id):
        return Container()
    is_known = manager.startswith(_SYSTEM_MANAGERS) or any(name in mount.root for name in _BOOT_ID_FILES)
    return Container((root / "proc/self/ns/pid").stat().st_ino, is_simulated=not is_known)


def _manager_names(root: Path) -> Iterator[str]:
    yield os.environ.get("container", "")  # noqa: SIM112 - that is its name
    for file in ("run/systemd/container", "run/host/container-manager"):
        with suppress(OSError):
            yield os.fsdecode((root / file).read_bytes())
    with suppress(OSError):  # only root may read it
        for entry in os.fsdecode((root / "proc/1/environ").read_bytes()).split("\0"):
            if entry.startswith("container="):
                yield entry.removeprefix("container=")
