"""The kernel's counters of a block device. They tell a busy disk from one that hangs."""

import os
from pathlib import Path
from typing import NamedTuple

_SECTOR_BYTES = 512


class Completed(NamedTuple):
    """What a device has completed, for all programs."""

    reads: int
    writes: int
    length_bytes: int


def completed(device: int) -> Completed | None:
    """`device`: st_dev. None if that is no block device, as with btrfs and ZFS. Never waits for the disk."""
    try:
        with open(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat", "rb", buffering=0) as file:
            reads, _, read_sectors, _, writes, _, written_sectors, *_ = map(int, file.read().split())
    except (OSError, ValueError):
        return None
    return Completed(reads, writes, (read_sectors + written_sectors) * _SECTOR_BYTES)


def rotates(device: int) -> bool:
    """Whether the kernel takes the device for a spinning disk. `device`: st_dev. False if that is unknown."""
    node = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").resolve()
    if (node / "partition").exists():
        node = node.parent
    try:  # virtio disks say 1, whatever is behind them
        return not node.name.startswith("vd") and (node / "queue/rotational").read_bytes().strip() == b"1"
    except OSError:
        return False
