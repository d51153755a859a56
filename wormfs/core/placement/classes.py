"""Disk classes: which policies a cluster can follow, and which chunks have spilled. Pure.

new_stripes.py decides when a stripe spills to disks of other classes.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from wormfs.core.errors import InvalidError
from wormfs.core.limits import NUMBER_MAX
from wormfs.core.placement.domains import FailureDomains
from wormfs.core.placement.new_stripes import DiskView, of_class, writable
from wormfs.core.placement.stripe_counts import ALL, StripeCounts
from wormfs.core.types import Policy
from wormfs.core.wording import counted


class Spilled(NamedTuple):
    """The chunks that lie on disks of another class than their policy wants."""

    length_bytes: Counter[str]  # by the class that they want
    disks: dict[int, set[int]]  # by policy number


def spilled(counts: StripeCounts, disks: Sequence[DiskView], policies: Mapping[int, Policy]) -> Spilled:
    """Find them in the counts."""
    found, classes = Spilled(Counter(), {}), {disk.number: disk.disk_class for disk in disks}
    for group, length_bytes in counts.chunk_bytes().items():
        wanted = policies[group.policy].disk_class
        if group.list > ALL and wanted and classes.get(group.list, wanted) != wanted:
            found.length_bytes[wanted] += length_bytes
            found.disks.setdefault(group.policy, set()).add(group.list)
    return found


def spills(disks: Sequence[DiskView], policy: Policy) -> bool:
    """Whether a new stripe would also use disks of other classes."""
    usable = writable([disk for disk in disks if not disk.suspect], policy)
    return bool(policy.disk_class) and len(usable) > policy.m and not of_class(usable, policy)


def check_class(policy: Policy, disks: Sequence[DiskView]) -> None:
    """Raise InvalidError if a policy's stripes would spill even with all disks online and empty."""
    if not (wanted := policy.disk_class):
        return
    disks = [replace(disk, online=True, free_bytes=NUMBER_MAX) for disk in disks if not disk.owner]
    own, width = [disk for disk in disks if disk.disk_class == wanted], policy.k + policy.m
    if not own:
        known = ", ".join(sorted({disk.disk_class for disk in disks} - {""})) or "none"
        raise InvalidError(
            f"no disk has the class {wanted} (there are: {known}): add some, or set a node's `disk_classes`"
        )
    if len(own) < width:
        raise InvalidError(
            f"policy {policy} needs {width} disks of the class {wanted}, and the cluster has "
            f"{counted(len(own), 'such disk')}: add disks, or choose a policy with fewer chunks"
        )
    if not of_class(disks, policy):
        unit = "zone" if FailureDomains.of(disks).zone_k(policy.k, policy.m) else "server"
        raise InvalidError(
            f"policy {policy} would not survive the loss of a {unit}, since all disks of the class {wanted} "
            f"are in one: add some to another {unit}"
        )
