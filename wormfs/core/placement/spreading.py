"""Which chunks move to which disks, so that the loss of servers costs least and disks fill evenly.

Pure planning for one stripe at a time, against the levels of all disks. Rules, in order:

1. Chunks leave drained disks and lost disks. Those of lost disks are rebuilt from other chunks.
2. Servers: a chunk moves from one server to another if that one has at least two chunks of the stripe less.
   When no such move is left, no placement outlives the loss of more servers.
3. Space: a chunk moves from a disk above its share to one below its share, unless that crowds a server.

Each move is needed by one of the rules, and none is taken back by a later one. All hosted disks of one
owner count as one server, and take only what core/placement/hosts.py allows.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from wormfs.core.model.records import Stripe
from wormfs.core.placement.hosts import chunks_per_owner
from wormfs.core.placement.moving import Move
from wormfs.core.placement.new_stripes import FREE_RESERVE_BYTES, DiskView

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
    ) -> None:
        """`used_bytes`: bytes of chunks on each disk.

        Disks without space for `chunk_size_bytes` take none.
        """
        self.drained = frozenset(drained)
        self.node_of = {disk.number: disk.domain for disk in disks}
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

    def excess(self, disk: int) -> float:
        """How far a disk is above its share, as a part of the share; below 0: it wants more."""
        wanted = self._wanted_bytes.get(disk, 0.0)
        return (self.used_bytes[disk] - wanted) / max(1.0, wanted)

    def gains(self, source: int, target: int, length_bytes: int) -> bool:
        """Whether a chunk's move brings both disks nearer to their shares."""
        over = self.used_bytes[source] - self._wanted_bytes.get(source, 0.0)
        under = self._wanted_bytes[target] - self.used_bytes[target]
        return min(over, under) > length_bytes / 2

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
        self._per_owner = chunks_per_owner(stripe.k, stripe.m) if stripe.seal else 0
        self.on_node = Counter(levels.node_of[disk] for disk in self.disks)

    def may_take(self, disk: int) -> bool:
        """Whether the disk's owner, if it has one, may have one more chunk."""
        owner = self.levels.owner_of.get(disk)
        return owner is None or self.on_node[owner] < self._per_owner

    def targets(self, crowd: int = 0) -> list[int]:
        """Disks that may take a chunk, the best first.

        The disk that was named comes first if its server has no more than `crowd` chunks of the stripe.
        """
        free = filter(self.may_take, self.levels.open.difference(self.disks))
        node_of = self.levels.node_of
        return sorted(
            free,
            key=lambda disk: (
                disk != self._target or self.on_node[node_of[disk]] > crowd,
                self.on_node[node_of[disk]],
                self.levels.excess(disk),
                disk,
            ),
        )

    def move(self, index: int, target: int) -> Move:
        move = Move(index, self.disks[index], target)
        self.disks[index] = target
        self.on_node[self.levels.node_of[move.old_disk]] -= 1
        self.on_node[self.levels.node_of[target]] += 1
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
        if disk in plan.levels.drained:
            node = plan.levels.node_of[disk]
            plan.on_node[node] -= 1  # its own place does not count against its server
            targets = plan.targets(crowd=plan.on_node[node])
            plan.on_node[node] += 1
            if targets:
                yield plan.move(index, targets[0])


def _spread(plan: _Plan) -> Iterator[Move]:
    while max(plan.on_node.values()) > 1 and (targets := plan.targets()) and (sources := plan.readable()):
        index = max(sources, key=plan.crowd)
        if plan.crowd(index)[0] < plan.on_node[plan.levels.node_of[targets[0]]] + 2:
            return
        yield plan.move(index, targets[0])


def _even_out(plan: _Plan) -> Iterator[Move]:
    levels, node_of = plan.levels, plan.levels.node_of
    for index in sorted(plan.readable(), key=lambda index: -levels.excess(plan.disks[index])):
        disk = plan.disks[index]
        for target in levels.emptiest():
            if levels.excess(disk) - levels.excess(target) <= TOLERANCE:
                break  # as all that follow
            here, there = node_of[disk], node_of[target]
            crowds = here != there and plan.on_node[there] >= plan.on_node[here]
            is_free = target not in plan.disks and plan.may_take(target)
            if is_free and not crowds and levels.gains(disk, target, plan.length_bytes):
                yield plan.move(index, target)
                break


def plan_moves(
    stripe: Stripe, levels: Levels, *, spread: bool = False, even: bool = False, target: int = 0
) -> list[Move]:
    """The moves for one stripe; `levels` counts them as done. None while a chunk is on a forgotten disk.

    `spread` and `even`: apply the rules for servers and for space. `target`: a disk that is taken before
    others, unless the stripe would outlive the loss of fewer servers then.
    """
    if not spread and not even and levels.drained.isdisjoint(stripe.disks):
        return []
    if not levels.node_of.keys() >= set(stripe.disks):
        return []
    plan = _Plan(stripe, levels, target)
    moves = list(_leave_drained(plan))
    if spread:
        moves += _spread(plan)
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
