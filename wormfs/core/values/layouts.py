"""The forms in which `wormfs plan` takes servers and disks that do not exist yet."""

import re
from typing import NamedTuple

from wormfs.core.values.amounts import parse_size_bytes
from wormfs.core.values.labels import parse_label

DISKS_MAX = 1000
_SIZE_MIN_BYTES, _SIZE_MAX_BYTES = 10**8, 10**16
_DISKS = re.compile(r"(?:([0-9]{1,4})x)?([^@]+)(?:@(.*))?")


class NewDisk(NamedTuple):
    """A disk that is not bought yet."""

    size_bytes: int
    disk_class: str


class NewServers(NamedTuple):
    """Equal servers that are not bought yet."""

    zone: str
    server_count: int
    disks: tuple[NewDisk, ...]  # of each


def parse_disks(text: str) -> tuple[NewDisk, ...]:
    """Such as `8TB`, `4x8TB` or `4x8TB+2x1TB@ssd`. Without a class a disk is an hdd. Raises ValueError."""
    disks: list[NewDisk] = []
    for part in text.split("+"):
        if (found := _DISKS.fullmatch(part.strip())) is None:
            raise ValueError
        count, size_bytes = int(found[1] or 1), parse_size_bytes(found[2])
        if not _SIZE_MIN_BYTES <= size_bytes <= _SIZE_MAX_BYTES:
            raise ValueError("a disk has from 100MB to 10PB")
        if not 0 < count <= DISKS_MAX - len(disks):
            raise ValueError(f"give from 1 to {DISKS_MAX} disks")
        disks += [NewDisk(size_bytes, "hdd" if found[3] is None else parse_label(found[3]))] * count
    return tuple(disks)


def parse_servers(value: object) -> NewServers:
    """`[ZONE:][COUNTx]DISKS`: `rack-1:3x4x8TB` is three servers with four disks each. Raises ValueError."""
    zone, colon, text = str(value).rpartition(":")
    found = re.fullmatch(r"([0-9]{1,4})x([0-9]{1,4}x.*)", text)
    count, disks = (int(found[1]), parse_disks(found[2])) if found else (1, parse_disks(text))
    if not 0 < count * len(disks) <= DISKS_MAX:
        raise ValueError(f"give from 1 to {DISKS_MAX} disks")
    return NewServers(parse_label(zone) if colon else "", count, disks)


def parse_node_disks(value: object) -> tuple[str, tuple[NewDisk, ...]]:
    """`NODE:DISKS`. Raises ValueError."""
    node, _, text = str(value).rpartition(":")
    if not node:
        raise ValueError
    return node, parse_disks(text)


def parse_node_zone(value: object) -> tuple[str, str]:
    """`NODE:ZONE`. Raises ValueError."""
    node, _, zone = str(value).rpartition(":")
    if not node:
        raise ValueError
    return node, parse_label(zone)
