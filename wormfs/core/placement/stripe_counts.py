"""How many stripes of which kind lie on each disk. Pure; metadata/state/stripe_index.py keeps them current.

Stripes are counted in *lists*. A stripe is in the list of each of its disks, which has the disk's number. If
it is narrower than its policy, it is also in `narrow_list(k)`. The list `ALL` has every stripe.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from wormfs.core.model.records import Stripe
from wormfs.core.placement.drives import on_needed_drives, stripe_outlives
from wormfs.core.placement.loss import is_lost
from wormfs.core.placement.survival import Tolerance, servers_outlived, zones_outlived
from wormfs.core.types import Policy

ALL = 0
_ZONES_SHIFT, _SHORTFALL_SHIFT, _NEEDS_DRIVE_SHIFT = 8, 16, 24
"""The table of counts is a released format, so the later fields of a group share the column of `servers`."""


def narrow_list(k: int) -> int:
    """The list of the stripes that have k data chunks, and should have more."""
    return -k


def server_of(disk: int, node_of: Mapping[int, int]) -> int:
    """The server of a disk. A forgotten disk counts as a server of its own."""
    return node_of.get(disk, -disk)


class CountedStripe(NamedTuple):
    """What the counts need to know of a stripe."""

    policy: int
    k: int
    m: int
    is_encrypted: bool
    chunk_length_bytes: int
    disks: Sequence[int]

    @classmethod
    def of(cls, stripe: Stripe) -> CountedStripe:
        """The layout of a stripe."""
        return cls(
            stripe.policy,
            stripe.k,
            stripe.m,
            bool(stripe.encryption),
            stripe.chunk_length_bytes,
            stripe.disks,
        )


class StripeGroup(NamedTuple):
    """Stripes of a list that are counted together. `servers` and `crowd` hold while all disks are online."""

    list: int
    policy: int
    k: int
    m: int
    is_encrypted: bool
    servers: int  # how many servers may fail
    crowd: int  # in the list of a disk: the chunks on its server, if they are more than m; else 0
    zones: int = 0  # how many zones may fail; 0 while zones do not count
    drive_shortfall: int = 0  # so many drives fewer than m may fail, because chunks share them
    needs_drive: bool = False  # in the list of a disk: it shares a drive that has more than m chunks

    @property
    def drives(self) -> int:
        """How many drives may fail."""
        return self.m - self.drive_shortfall

    @property
    def tolerance(self) -> Tolerance:
        """What these stripes survive."""
        return Tolerance(self.zones, self.servers)


class StripeCounts:
    """The counts of a cluster, or changes of them. A shared stripe counts once."""

    def __init__(self) -> None:
        self.sums: defaultdict[tuple[int, ...], list[int]] = defaultdict(lambda: [0, 0])
        """By StripeGroup, as the table has it: its stripes, and the bytes of one chunk of each."""

    def add(
        self,
        layout: CountedStripe,
        node_of: Mapping[int, int],
        policies: Mapping[int, Policy],
        sign: int = 1,
        count: int = 1,
        *,
        zone_of: Mapping[int, int] | None = None,
        drive_of: Mapping[int, int] | None = None,
    ) -> list[int]:
        """Count a stripe, or with `sign` -1 take it back. Returns its lists, without ALL.

        `count`: the layout stands for so many stripes, and has the sum of their lengths.
        `node_of`, `zone_of` and `drive_of`: Topology.disk_servers, disk_zones and disk_drives.
        """
        number, k, m, is_encrypted, length_bytes, disks = layout
        nodes = [server_of(disk, node_of) for disk in disks]
        on_each = {node: nodes.count(node) for node in nodes}
        servers = servers_outlived(on_each.values(), m)
        if zone_of:
            servers |= zones_outlived(disks, nodes, m, zone_of) << _ZONES_SHIFT
        crowds = {disk: on_each[node] for disk, node in zip(disks, nodes, strict=True)}
        needed: Sequence[int] = ()
        if min(nodes, default=0) < 0 and is_lost(layout, node_of):  # accepted: nothing is to be spread
            servers, crowds = m | (m << _ZONES_SHIFT if zone_of else 0), dict.fromkeys(disks, 0)
        elif drive_of:
            servers |= (m - stripe_outlives(disks, m, drive_of)) << _SHORTFALL_SHIFT
            needed = on_needed_drives(disks, m, drive_of)
        policy = policies.get(number)
        if policy is not None and k < policy.k and m == policy.m:  # see core.placement.repair.target_policy
            crowds[narrow_list(k)] = 0
        for each, crowd in (*crowds.items(), (ALL, 0)):
            packed = servers | (each in needed) << _NEEDS_DRIVE_SHIFT
            sums = self.sums[each, number, k, m, is_encrypted, packed, crowd if crowd > m else 0]
            sums[0] += sign * count
            sums[1] += sign * length_bytes
        return list(crowds)

    def groups(self) -> dict[StripeGroup, int]:
        """The number of stripes in each group."""
        return {_group(key): count for key, (count, _) in self.sums.items()}

    def chunk_bytes(self) -> dict[StripeGroup, int]:
        """For each group, the bytes of one chunk of each of its stripes."""
        return {_group(key): length_bytes for key, (_, length_bytes) in self.sums.items()}

    def stripes(self) -> Counter[int]:
        """The number of stripes in each list."""
        return self._by_list(0)

    def used_bytes(self) -> Counter[int]:
        """The bytes of chunks on each disk that has some."""
        return Counter({disk: sum_bytes for disk, sum_bytes in self._by_list(1).items() if disk > ALL})

    def _by_list(self, column: int) -> Counter[int]:
        found = Counter[int]()
        for key, sums in self.sums.items():
            found[key[0]] += sums[column]
        return found


def _group(key: Sequence[int]) -> StripeGroup:
    servers, zones, shortfall, needs_drive = key[5].to_bytes(4, "little")
    return StripeGroup._make((*key[:5], servers, key[6], zones, shortfall, bool(needs_drive)))
