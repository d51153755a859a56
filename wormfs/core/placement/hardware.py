"""Which nodes share a machine, and which disks share a drive, from what the nodes report. Pure.

- Nodes share a machine if they have the same boot id, or if their kernels began in the same nanosecond. The
  second finds containers that have boot ids of their own. Only a container that no known manager has made is
  taken for the machine that it imitates.
- Disks share a drive if they are on one machine, and some drive lies under both. Volumes that overlap only in
  part count as one drive.

Boot ids and the names of drives change at a restart. So only what is online is compared, and the other nodes
and disks keep the numbers that they had.

A cluster is a *trial* if it has no second real machine, and no second file system on a real drive. It could
survive no loss of hardware, so it is taken as a model of a cluster. Nodes stand for servers if all are in one
operating system. The folders and image files in that file system stand for drives, and so do plain folders
that all lie in one image.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Mapping
from typing import NamedTuple


class NodeHardware(NamedTuple):
    """What a node knows of its machine."""

    boot_id: str = ""
    boot_times_ns: frozenset[int] = frozenset()
    is_simulated: bool = False
    """Its container was made by hand, to stand for a machine."""
    container: int = 0
    """Tells the system containers of one kernel apart, such as those of LXC; 0 outside of them."""

    @property
    def system(self) -> tuple[str, int]:
        """Equal for the nodes of one operating system."""
        return self.boot_id, self.container

    def machine_keys(self) -> set[Hashable]:
        """Nodes that have one of these in common are on one machine."""
        return {self.system} if self.is_simulated else {self.boot_id, *self.boot_times_ns} - {""}


class DiskHardware(NamedTuple):
    """What lies under a disk; the names mean something only on its machine. Empty: it is not known."""

    drives: frozenset[str] = frozenset()
    trial_drives: frozenset[str] = frozenset()
    """The same, with the lowest folder or image file in the place of the drives under it."""
    file_systems: frozenset[str] = frozenset()
    """Those that lie directly on real drives."""
    folder: str = ""
    """Its own name, if it is a plain folder and no mount point."""
    folder_in: str = ""
    """The file system that holds this folder."""


class Counting(NamedTuple):
    """What counts as a drive in a cluster. `all_in`: the file system, if all disks are folders in one."""

    is_trial: bool = False
    all_in: str = ""

    def drives_of(self, disk: DiskHardware) -> frozenset[str]:
        """The drives that count for a disk, or for another folder."""
        if not self.is_trial:
            return disk.drives
        return (
            frozenset({disk.folder}) if self.all_in and self.all_in == disk.folder_in else disk.trial_drives
        )


class Findings(NamedTuple):
    """By node, the number of its machine, and by disk, that of its drive; 0 if it was found with no other."""

    machines: dict[int, int]
    drives: dict[int, int]
    counting: Counting
    """As far as the nodes and disks that are online show."""
    has_stand_ins: bool
    """Some nodes or disks count as independent only because it is a trial."""


def find_shared(
    machines: Mapping[int, int],
    drives: Mapping[int, int],
    nodes: Mapping[int, NodeHardware],
    disks: Mapping[int, Mapping[int, DiskHardware]],
) -> Findings:
    """Compare the reports of the nodes that are online. `disks`: by node, and then by disk.

    `machines` and `drives`: the last findings, for all trusted nodes and disks.
    """
    together = connected({node: each.machine_keys() for node, each in nodes.items()})
    machine_of = {node: group[0] for group in together for node in group}
    reports = {disk: (node, each) for node, own in disks.items() for disk, each in own.items() if each.drives}
    real = {machine for node, machine in machine_of.items() if not nodes[node].is_simulated}
    file_systems = {name for _, each in reports.values() for name in each.file_systems}
    is_trial = len(real) <= 1 and len(file_systems) <= 1

    holders = {each.folder_in for _, each in reports.values()}
    counting = Counting(is_trial, holders.pop() if len(holders) == 1 else "")

    def sharing(counting: Counting) -> list[list[int]]:
        keys: dict[int, set[Hashable]] = {
            disk: {(machine_of.get(node, node), name) for name in counting.drives_of(each)}
            for disk, (node, each) in reports.items()
        }
        if counting.is_trial and len(reports) < len(drives):  # the rest of a real cluster may be away
            keys = {disk: own | ({drives[disk]} - {0}) for disk, own in keys.items()}
        return connected(keys)

    on_drives = sharing(counting)
    are_stand_ins = is_trial and len({each.system for each in nodes.values() if each.boot_id}) < 2
    has_stand_ins = is_trial and (
        len(on_drives) > len(sharing(Counting())) or len(machine_of if are_stand_ins else together) > 1
    )
    found = dict(machines) if are_stand_ins else renumbered(machines, together)
    return Findings(found, renumbered(drives, on_drives), counting, has_stand_ins)


def connected(keys: Mapping[int, Iterable[Hashable]]) -> list[list[int]]:
    """Sorted groups of the numbers that share keys, also through others. One without keys is in no group."""
    owners: defaultdict[Hashable, list[int]] = defaultdict(list)
    for number, own in keys.items():
        for key in own:
            owners[key].append(number)
    group_of: dict[int, frozenset[int]] = {}
    for numbers in owners.values():
        group = frozenset(numbers).union(*{group_of[each] for each in numbers if each in group_of})
        group_of.update(dict.fromkeys(group, group))
    return sorted(map(sorted, set(group_of.values())))


def renumbered(before: Mapping[int, int], groups: Iterable[list[int]]) -> dict[int, int]:
    """`before` with a number of its own for each group. The members of no group keep theirs."""
    found, taken = dict(before), set[int]()
    # The largest group keeps the number that a member has left by moving elsewhere.
    for group in sorted(groups, key=len, reverse=True):
        kept = sorted({before[member] for member in group} - taken - {0})
        number = kept[0] if kept else max([*found.values(), *before.values()]) + 1 if len(group) > 1 else 0
        taken.add(number)
        found.update(dict.fromkeys(group, number))
    return found
