"""How near stripes are to loss: counts over many of them."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from wormfs.core.model.records import Stripe
from wormfs.core.placement.drives import on_needed_drives, stripe_outlives
from wormfs.core.placement.stripe_counts import ALL, CountedStripe, StripeCounts, server_of
from wormfs.core.placement.survival import ANY, servers_outlived, zones_outlived


@dataclass(slots=True)
class Danger:
    """Counts of stripes.

    `disks`, `servers` and `zones`: how many more may fail, in the worst case, without the loss of another
    stripe. `zones` stays ANY while zones do not count. A disk fails with all others on its drive.
    """

    stripes: int = 0
    missing_chunks: int = 0  # on offline disks
    at_the_edge: int = 0  # stripes that survive no further loss
    lost: int = 0
    disks: int = ANY
    servers: int = ANY
    needed_disks: Counter[int] = field(default_factory=Counter)  # stripes that each disk's loss would cost
    needed_servers: Counter[int] = field(default_factory=Counter)  # the same for servers
    zones: int = ANY
    accepted: int = 0  # lost for good (loss.py); no other count has them

    def add(
        self,
        stripe: Stripe | CountedStripe,
        node_of: Mapping[int, int],
        times: int = 1,
        *,
        zone_of: Mapping[int, int] | None = None,
        drive_of: Mapping[int, int] | None = None,
    ) -> None:
        """Count a stripe, or so many of one layout. `node_of`: the server of each disk that is online."""
        nodes = [node_of[disk] for disk in stripe.disks if disk in node_of]
        missing = len(stripe.disks) - len(nodes)
        self.stripes += times
        self.missing_chunks += times * missing
        self.at_the_edge += times * (missing == stripe.m)
        if missing > stripe.m:
            self.lost += times
            return
        spare = stripe.m - missing
        if zone_of and self.zones:
            online = [disk for disk in stripe.disks if disk in node_of]
            self.zones = min(self.zones, zones_outlived(online, nodes, spare, zone_of))
        if drive_of and spare:
            online = [disk for disk in stripe.disks if disk in node_of]
            self.disks = min(self.disks, stripe_outlives(online, spare, drive_of))
            self.needed_disks.update(dict.fromkeys(on_needed_drives(online, spare, drive_of), times))
        if spare and spare >= max(self.disks, self.servers) and len(set(nodes)) == len(nodes):
            return  # as most stripes: it outlives `spare` servers, and is no weaker than an earlier one
        on_each = Counter(nodes)
        servers = servers_outlived(on_each.values(), spare)
        self.disks = min(self.disks, spare)
        self.servers = min(self.servers, servers)
        if not servers:
            for node, count in on_each.items():
                self.needed_servers[node] += times * (count > spare)
        if not spare:
            self.needed_disks.update({disk: times for disk in stripe.disks if disk in node_of})

    def remove(self, part: Danger) -> None:
        """Take back stripes that were counted with all disks online. `disks` and `servers` stay."""
        self.stripes = max(0, self.stripes - part.stripes)
        self.at_the_edge = max(0, self.at_the_edge - part.at_the_edge)
        self.needed_disks -= part.needed_disks
        self.needed_servers -= part.needed_servers


def danger_while_online(
    counts: StripeCounts, node_of: Mapping[int, int], *, has_zones: bool = False
) -> dict[int, Danger]:
    """By policy, what `Danger.add` would count if all disks were online. `node_of`: of all disks."""
    found: defaultdict[int, Danger] = defaultdict(Danger)
    chunks = Counter[tuple[int, int, int]]()  # by policy, server, and a stripe's chunks on this server
    for group, count in counts.groups().items():
        danger = found[group.policy]
        if group.list == ALL:
            danger.stripes += count
            danger.at_the_edge += 0 if group.m else count
            danger.disks = min(danger.disks, group.drives)
            danger.servers = min(danger.servers, group.servers)
            danger.zones = min(danger.zones, group.zones) if has_zones else ANY
            continue
        if group.crowd:
            chunks[group.policy, server_of(group.list, node_of), group.crowd] += count
        if group.needs_drive or (group.crowd and not group.m):
            danger.needed_disks[group.list] += count
    for (policy, node, crowd), count in chunks.items():
        found[policy].needed_servers[node] += count // crowd
    return dict(found)


def danger_from_counts(
    counts: StripeCounts, node_of: Mapping[int, int], missing: Collection[int], *, has_zones: bool = False
) -> dict[int, Danger] | None:
    """As `danger_while_online`, but without some disks. None: only the stripes on these disks can tell.

    The counts suffice if the disks are of one server, and their stripes have each chunk on another server,
    and a parity chunk left. With zones, each chunk must be in another zone.
    """
    hit = {group: count for group, count in counts.groups().items() if group.list in missing}
    is_spread = all(
        (group.zones if has_zones else group.servers) == group.drives == group.m > 1 for group in hit
    )
    if not is_spread or len({server_of(disk, node_of) for disk in missing}) > 1:
        return None
    found = danger_while_online(counts, node_of, has_zones=has_zones)
    for group, count in hit.items():
        part = Danger(missing_chunks=count, disks=group.m - 1, servers=group.m - 1)
        part.zones = part.servers if has_zones else ANY
        found[group.policy] = total([found[group.policy], part])
    return found


def total(parts: Iterable[Danger]) -> Danger:
    """The counts of all parts together."""
    whole = Danger()
    for part in parts:
        whole.stripes += part.stripes
        whole.missing_chunks += part.missing_chunks
        whole.at_the_edge += part.at_the_edge
        whole.lost += part.lost
        whole.accepted += part.accepted
        whole.disks = min(whole.disks, part.disks)
        whole.servers = min(whole.servers, part.servers)
        whole.zones = min(whole.zones, part.zones)
        whole.needed_disks += part.needed_disks
        whole.needed_servers += part.needed_servers
    return whole
