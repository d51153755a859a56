"""What the kernel says of block devices: which one lies under a folder, and whether it is busy or hangs."""

import os
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

_SECTOR_BYTES = 512
_ONLY_CHECKED = ("CRYPT-INTEGRITY-", "CRYPT-VERITY-", "CRYPT-SUBDEV-")
"""cryptsetup begins the UUIDs of all its devices with CRYPT-. These do not encrypt."""


class Completed(NamedTuple):
    """What a device has completed, for all programs."""

    reads: int
    writes: int
    length_bytes: int
    read_bytes: int = 0  # a part of `length_bytes`
    read_s: float = 0.0  # the sum of the times of all reads


def completed(device: int) -> Completed | None:
    """`device`: st_dev. None if that is no block device, as with btrfs and ZFS. Never waits for the disk."""
    try:
        with open(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat", "rb", buffering=0) as file:
            reads, _, read_sectors, read_ms, writes, _, written_sectors, *_ = map(int, file.read().split())
    except OSError, ValueError:
        return None
    read_bytes = read_sectors * _SECTOR_BYTES
    return Completed(reads, writes, read_bytes + written_sectors * _SECTOR_BYTES, read_bytes, read_ms / 1000)


class Drive(NamedTuple):
    """A whole block device. The fields are empty if a folder is not on exactly one."""

    device: str = ""
    kind: str = ""  # "hdd" or "ssd"
    model: str = ""
    serial: str = ""


def drive_of(folder: Path, blocks: Path = Path("/sys/dev/block")) -> Drive:
    """Follows partitions, and device-mapper or RAID devices that have a single device under them. Blocks."""
    with suppress(OSError):
        number = folder.stat().st_dev
        node = (blocks / f"{os.major(number)}:{os.minor(number)}").resolve(strict=True)
        while True:
            if (node / "partition").exists():
                node = node.parent
            below = list(node.glob("slaves/*"))
            if len(below) != 1:
                break
            node = below[0].resolve(strict=True)
        rotates = (node / "queue/rotational").read_text().strip() == "1"
        # NVMe, virtio, and SCSI or SATA. The last file is a page of SCSI, with a header of four bytes.
        serial = (
            _label(node / "device/serial") or _label(node / "serial") or _label(node / "device/vpd_pg80", 4)
        )
        device, kind = "" if below else f"/dev/{node.name}", "hdd" if rotates else "ssd"
        return Drive(device, kind, _label(node / "device/model"), serial)
    return Drive()


def encryption_of(folder: Path, source: str, system: Path = Path("/sys")) -> frozenset[bool]:
    """For each drive under a folder, whether dm-crypt lies between them; empty if no drive is known. Blocks.

    `source`: of the folder's mount. Raises OSError.
    """
    number = folder.stat().st_dev
    devices = devices_of(f"{os.major(number)}:{os.minor(number)}", source, system)
    return frozenset().union(*map(_encryption_below, devices))


def devices_of(device: str, source: str, system: Path = Path("/sys")) -> list[Path]:
    """The block devices of a file system, in sysfs. `device`: MAJOR:MINOR. `source`: of its mount."""
    if device and (node := system / "dev/block" / device).exists():
        return [node]
    name = Path(os.path.realpath(source)).name  # btrfs has a device number of its own, and several devices
    pools = [each for each in system.glob("fs/btrfs/*/devices") if name and (each / name).exists()]
    return [each for pool in pools for each in pool.iterdir()]


def _encryption_below(node: Path) -> frozenset[bool]:
    node = node.resolve(strict=True)
    if (node / "partition").exists():
        node = node.parent
    uuid = _label(node / "dm/uuid")
    if uuid.startswith("CRYPT-") and not uuid.startswith(_ONLY_CHECKED):
        return frozenset({True})
    return frozenset().union(*map(_encryption_below, node.glob("slaves/*"))) or frozenset({False})


def _label(file: Path, header_bytes: int = 0) -> str:
    with suppress(OSError):
        return printable_line(file.read_bytes()[header_bytes:].decode(errors="replace"))
    return ""


def printable_line(text: str) -> str:
    """Text of a drive, fit for a line of output."""
    return " ".join("".join(char if char.isprintable() else " " for char in text).split())[:200]


def in_flight(device: int) -> int:
    """How many requests a device has not completed yet; 0 if it is no block device."""
    with suppress(OSError, ValueError):
        counts = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/inflight").read_bytes()
        return sum(map(int, counts.split()))
    return 0
