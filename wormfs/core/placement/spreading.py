"""Which chunks move to which disks, so that the loss of servers costs least and disks fill evenly.

Pure planning for one stripe at a time, against the levels of all disks. Rules, in order:

1. Chunks leave drained disks and lost disks. Those of lost disks are rebuilt from other chunks.
2. Classes: a chunk that has spilled moves to a disk of its policy's class.
3. Zones: chunks leave a zone that has more of them than a new stripe would have there.
4. Servers: a chunk moves from one server to another if that one has at least two chunks of the stripe less.
   When no such move is left, no placement outlives the loss of more servers.
5. Drives: chunks leave a drive that has more of them than a new stripe would, unless that crowds a server.
6. Space: a chunk moves from a disk above its share to one below its share, unless that crowds a server.

Each move is needed by one of the rules, and none is taken back by a later one: only rule 1 may crowd a zone
or a drive, or move a chunk to another class than that of its policy. All hosted disks of one
owner count as one server, and take only what core/placement/hosts.py allows.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from wormfs.core.model.records import Stripe
from wormfs.core.placement.domains import FailureDomains
from wormfs.core.placement.drives import drive_limit
from wormfs.core.placement.hosts import chunks_per_owner
from wormfs.core.placement.moving import Move
from wormfs.core.placement.new_stripes import FREE_RESERVE_BYTES, DiskView
from wormfs.core.types import Policy

TOLERANCE = 0.04
"""Disks may differ by this part of their share: disks of one size differ by less than 5 percent."""


class Levels:
    """How full the disks are, in bytes of chunks. `moved` keeps the levels up to date while chunks move."""

    def __init__(
        self,
        disks: Sequence[DiskView],
        used_bytes: Mapping[int, int],
        *,
        drained: Collection[int] = (),
        chunk_size_bytes: int = 0,
        policies: Mapping[int, Policy] | None = None,
    ) -> None:
        """`used_bytes`: bytes of chunks on each disk.

        Disks without space for `chunk_size_bytes` take none. `policies`: by number, for their classes.
        """
        self.drained = frozenset(drained)
        self.node_of = {disk.number: disk.domain for disk in disks}
        self.zone_of = {disk.number: disk.zone for disk in disks if disk.zone}
        self.drive_of = {disk.number: disk.drive for disk in disks if disk.drive}
        self._disks = disks
        self._classes = {number: each.disk_class for number, each in (policies or {}).items()}
        self._allowed: dict[tuple[str, int, int], tuple[frozenset[int] | None, int]] = {}
        self._drive_limits: dict[tuple[str, int], int] = {}
        self.owner_of = {disk.number: disk.owner for disk in disks if disk.owner}
        self.used_bytes = {disk.number: used_bytes.get(disk.number, 0) for disk in disks}
        needed = FREE_RESERVE_BYTES + chunk_size_bytes
        self.online = frozenset(disk.number for disk in disks if disk.online)
        self.open = frozenset(
            disk.number for disk in disks if disk.online and not disk.suspect and disk.free_bytes >= needed
        ).difference(self.drained)
        size = _sizes([disk for disk in disks if disk.number in self.open], self.used_bytes)
        held_bytes = sum(self.used_bytes[disk] for disk in self.open | self.drained & self.node_of.keys())
        share = held_bytes / max(1, sum(size.values()))
        self._emptiest: Sequence[int] = ()
        self._wanted_bytes = {disk: share * size[disk] for disk in size}

    def allowed(self, stripe: Stripe) -> tuple[frozenset[int] | None, int]:
        """The disks of the stripe's class, or None if any will do; how many chunks a zone may get."""
        key = wanted, k, m = self._classes.get(stripe.policy, ""), stripe.k, stripe.m
        if key not in self._allowed:
            domains = FailureDomains.of(self._open_in(wanted), m)
            numbers = (
                frozenset(disk.number for disk in self._disks if disk.disk_class == wanted)
                if wanted
                else None
            )
            self._allowed[key] = numbers, domains.zone_limit(k, m) or m or k
        return self._allowed[key]

    def drive_limit(self, stripe: Stripe) -> int:
        """How many of the stripe's chunks a drive may get."""
        key = wanted, m = self._classes.get(stripe.policy, ""), stripe.m
        if key not in self._drive_limits:
            self._drive_limits[key] = drive_limit(self._open_in(wanted), m)
        return self._drive_limits[key] or len(stripe.disks)

    def _open_in(self, disk_class: str) -> list[DiskView]:
        """The trusted disks of a class that take chunks; of any class if it is empty."""
        trusted = (disk for disk in self._disks if disk.number in self.open and not disk.owner)
        return [disk for disk in trusted if disk_class in ("", disk.disk_class)]

    def excess(self, disk: int) -> float:
        """How far a disk is above its share, as a part of the share; below 0: it wants more."""
        wanted = self._wanted_bytes.get(disk, 0.0)
        return (self.used_bytes[disk] - wanted) / max(1.0, wanted)

    def gains(self, source: int, target: int, length_bytes: int) -> bool:
        """Whether a chunk's move brings both disks nearer to their shares."""
        over = self.used_bytes[source] - self._wanted_bytes.get(source, 0.0)
        under = self._wanted_bytes[target] - self.used_bytes[target]
        return min(over, under) > length_bytes / 2

    def evens(self, source: int, target: int, length_bytes: int) -> bool:
        """Whether the source stays the fuller disk. All disks of a class may be far from their shares."""
        steps = sum(length_bytes / max(1.0, self._wanted_bytes.get(disk, 0.0)) for disk in (source, target))
        return self.excess(source) - self.excess(target) > steps

    def moved(self, move: Move, length_bytes: int) -> None:
        """A chunk moves."""
        self.used_bytes[move.old_disk] -= length_bytes
        self.used_bytes[move.new_disk] += length_bytes
        self._emptiest = ()

    def emptiest(self) -> Sequence[int]:
        """Disks that take chunks, the one that wants most first."""
        if not self._emptiest:
            self._emptiest = sorted(self.open, key=self.excess)
        return self._emptiest


def _sizes(disks: Sequence[DiskView], used_bytes: Mapping[int, int]) -> dict[int, int]:
    """Space for chunks on each disk, with those that it has; disks on one file system share its space."""
    sharing: dict[str | int, list[DiskView]] = {}
    for disk in disks:
        sharing.setdefault(disk.file_system or disk.number, []).append(disk)
    sizes = {}
    for group in sharing.values():
        free_bytes = min(disk.free_bytes for disk in group) - FREE_RESERVE_BYTES
        total = free_bytes + sum(used_bytes[disk.number] for disk in group)
        sizes.update({disk.number: total // len(group) for disk in group})
    return sizes


class _Plan:
    """One stripe while its moves are planned."""

    def __init__(self, stripe: Stripe, levels: Levels, target: int) -> None:
        self.length_bytes = stripe.chunk_length_bytes
        self.disks = list(stripe.disks)
        self.levels = levels
        self._target = target
        self._per_owner = chunks_per_owner(stripe.k, stripe.m) if stripe.encryption else 0
        self.on_node = Counter(levels.node_of[disk] for disk in self.disks)
        self.in_zone = Counter(map(levels.zone_of.get, self.disks) if levels.zone_of else ())
        self.of_class, self.zone_limit = levels.allowed(stripe)
        self.on_drive = Counter(map(levels.drive_of.get, self.disks) if levels.drive_of else ())
        self.drive_limit = levels.drive_limit(stripe)
        self._m = stripe.m

    def is_foreign(self, disk: int) -> bool:
        """Whether the disk has another class than the stripe's policy wants."""
        return self.of_class is not None and disk not in self.of_class

    def zone_count(self, disk: int) -> int:
        """The stripe's chunks in the disk's zone; 0 if it has none."""
        zone = self.levels.zone_of.get(disk)
        return self.in_zone[zone] if zone else 0

    def drive_count(self, disk: int) -> int:
        """The stripe's chunks on the disk's drive; 0 if the disk shares it with no other."""
        drive = self.levels.drive_of.get(disk)
        return self.on_drive[drive] if drive else 0

    def crowds_server(self, disk: int, target: int) -> bool:
        """Whether a move spreads the stripe less evenly over servers."""
        here, there = self.levels.node_of[disk], self.levels.node_of[target]
        return here != there and self.on_node[there] >= self.on_node[here]

    def may_move(self, disk: int, target: int) -> bool:
        """Whether a move keeps to the class, and crowds no zone and no drive."""
        zone_of, drive_of = self.levels.zone_of, self.levels.drive_of
        if drive_of.get(disk) != drive_of.get(target) and self.drive_count(target) >= self.drive_limit:
            return False
        has_space = zone_of.get(disk) == zone_of.get(target) or self.zone_count(target) < self.zone_limit
        return has_space and not self.is_foreign(target)

    def count(self, disk: int, change: int) -> None:
        """A chunk comes to a disk, or leaves it."""
        self.on_node[self.levels.node_of[disk]] += change
        self.in_zone[self.levels.zone_of.get(disk)] += change
        self.on_drive[self.levels.drive_of.get(disk)] += change

    def best_target(self, disk: int) -> int | None:
        """Where the chunk on this disk goes if it must leave."""
        self.count(disk, -1)  # its own place does not count against its server
        targets = self.targets(crowd=self.on_node[self.levels.node_of[disk]])
        self.count(disk, 1)
        return targets[0] if targets else None

    def may_take(self, disk: int) -> bool:
        """Whether the disk's owner, if it has one, may have one more chunk."""
        owner = self.levels.owner_of.get(disk)
        return owner is None or self.on_node[owner] < self._per_owner

    def targets(self, crowd: int = 0) -> list[int]:
        """Disks that may take a chunk, the best first.

        Surviving a zone, a server, and then drives comes before the class. The disk that was named comes
        next, if its server has no more than `crowd` chunks of the stripe.
        """
        free = filter(self.may_take, self.levels.open.difference(self.disks))
        node_of = self.levels.node_of

        def rank(disk: int) -> tuple[float, ...]:
            on_server, in_zone = self.on_node[node_of[disk]], self.zone_count(disk)
            is_named = disk == self._target and on_server <= crowd and in_zone < self.zone_limit
            return (
                0 < self._m <= in_zone,
                0 < self._m <= on_server and not is_named,
                max(0, self.drive_count(disk) + 1 - self.drive_limit),
                self.is_foreign(disk),
                not is_named,
                in_zone >= self.zone_limit,
                on_server,
                self.levels.excess(disk),
                disk,
            )

        return sorted(free, key=rank)

    def move(self, index: int, target: int) -> Move:
        move = Move(index, self.disks[index], target)
        self.disks[index] = target
        self.count(move.old_disk, -1)
        self.count(target, 1)
        self.levels.moved(move, self.length_bytes)
        return move

    def readable(self) -> list[int]:
        """Indexes of the chunks on disks that are online."""
        return [index for index, disk in enumerate(self.disks) if disk in self.levels.online]

    def crowd(self, index: int) -> tuple[int, float]:
        """How crowded a chunk's server is, and how full its disk."""
        disk = self.disks[index]
        return self.on_node[self.levels.node_of[disk]], self.levels.excess(disk)


def _leave_drained(plan: _Plan) -> Iterator[Move]:
    for index, disk in enumerate(plan.disks):
        if disk in plan.levels.drained and (target := plan.best_target(disk)):
            yield plan.move(index, target)


def _return_to_class(plan: _Plan) -> Iterator[Move]:
    for index in plan.readable():
        disk = plan.disks[index]
        if plan.is_foreign(disk) and (target := plan.best_target(disk)) and plan.may_move(disk, target):
            yield plan.move(index, target)


def _leave_crowded_zones(plan: _Plan) -> Iterator[Move]:
    while crowded := [at for at in plan.readable() if plan.zone_count(plan.disks[at]) > plan.zone_limit]:
        targets = [each for each in plan.targets() if plan.zone_count(each) < plan.zone_limit]
        if not targets or plan.is_foreign(targets[0]):
            return
        yield plan.move(max(crowded, key=plan.crowd), targets[0])


def _spread(plan: _Plan) -> Iterator[Move]:
    node_of = plan.levels.node_of
    while max(plan.on_node.values()) > 1:
        targets = plan.targets()
        helpful = (
            (index, target)
            for index in sorted(plan.readable(), key=plan.crowd, reverse=True)
            for target in targets
            if plan.on_node[node_of[plan.disks[index]]] >= plan.on_node[node_of[target]] + 2
            and plan.may_move(plan.disks[index], target)
        )
        if (found := next(helpful, None)) is None:
            return
        yield plan.move(*found)


def _leave_crowded_drives(plan: _Plan) -> Iterator[Move]:
    for index in plan.readable():
        disk = plan.disks[index]
        if plan.drive_count(disk) > plan.drive_limit:
            free = (each for each in plan.targets() if plan.drive_count(each) < plan.drive_limit)
            fitting = (each for each in free if plan.may_move(disk, each))
            if target := next((each for each in fitting if not plan.crowds_server(disk, each)), 0):
                yield plan.move(index, target)


def _even_out(plan: _Plan) -> Iterator[Move]:
    levels = plan.levels
    gains = levels.gains if plan.of_class is None else levels.evens
    for index in sorted(plan.readable(), key=lambda index: -levels.excess(plan.disks[index])):
        disk = plan.disks[index]
        for target in levels.emptiest():
            if levels.excess(disk) - levels.excess(target) <= TOLERANCE:
                break  # as all that follow
            is_free = target not in plan.disks and plan.may_take(target)
            if (
                is_free
                and not plan.crowds_server(disk, target)
                and plan.may_move(disk, target)
                and gains(disk, target, plan.length_bytes)
            ):
                yield plan.move(index, target)
                break


def plan_moves(
    stripe: Stripe,
    levels: Levels,
    *,
    spread: bool = False,
    even: bool = False,
    target: int = 0,
    classes: bool = False,
) -> list[Move]:
    """The moves for one stripe; `levels` counts them as done. None while a chunk is on a forgotten disk.

    `classes`, `spread` and `even`: apply the rules for classes, for zones, servers and drives, and for space.
    `target`: a disk that is taken before others, unless the stripe would survive fewer losses then.
    """
    if not (spread or even or classes) and levels.drained.isdisjoint(stripe.disks):
        return []
    if not levels.node_of.keys() >= set(stripe.disks):
        return []
    plan = _Plan(stripe, levels, target)
    moves = list(_leave_drained(plan))
    if classes:
        moves += _return_to_class(plan)
    if spread:
        moves += _leave_crowded_zones(plan)
        moves += _spread(plan)
        moves += _leave_crowded_drives(plan)
    if even:
        moves += _even_out(plan)
    return _joined(moves)


def _joined(moves: Sequence[Move]) -> list[Move]:
    """One move for each chunk: from where it is to where it ends."""
    joined: dict[int, Move] = {}
    for move in moves:
        first = joined.get(move.index, move)
        joined[move.index] = Move(move.index, first.old_disk, move.new_disk)
    return [move for move in joined.values() if move.old_disk != move.new_disk]
