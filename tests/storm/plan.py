"""The faults of a seed. Pure: the same seed gives the same waves on every machine.

Each node has one disk, so a stripe has at most one chunk on a node. A wave has at most m *victims*, and only
victims suffer faults of nodes and disks. Faults of chunks hit the victims' chunks, and of each stripe at most
m less the number of victims on other nodes. So no stripe has more than m faults at once.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from random import Random

K, M = 4, 2
NODES = tuple(range(1, 9))
REPLICAS = NODES[:4]
"""Nodes with a replica of the metadata. The first three run the members of etcd."""
MASTER = 0
"""As a victim: the node that is master when the wave begins."""
CHUNK_FAULTS = 100
"""In each wave."""


class Kind(StrEnum):
    """faults.py inflicts those of nodes and disks, and damage.py those of chunk files."""

    KILL = "kill"
    POWER = "power"  # kills the etcd member too, and the disk loses what was not synced
    STOP = "stop"
    RESTART = "restart"
    ISOLATE = "isolate"
    WIPE = "wipe"
    FILL = "fill"
    INODES = "inodes"
    CHECKPOINT = "checkpoint"  # the node is asked for one while its disk is nearly full
    DESCRIPTORS = "descriptors"
    SLOW = "slow"
    CLOCK = "clock"
    CORRUPT = "corrupt"
    TRUNCATE = "truncate"
    DELETE = "delete"
    SWAP = "swap"  # two chunk files of one disk exchange their bytes


OUTAGES = (Kind.KILL, Kind.POWER, Kind.STOP, Kind.RESTART, Kind.ISOLATE, Kind.WIPE)
"""A victim suffers one of these ..."""
TROUBLES = (Kind.FILL, Kind.SLOW, Kind.CLOCK)
"""... and two of these, which begin before the outage and end after it."""
SHORTAGES = (Kind.FILL, Kind.INODES, Kind.CHECKPOINT, Kind.DESCRIPTORS)
"""In TROUBLES, FILL stands for each of these in turn."""
OF_CHUNKS = (Kind.CORRUPT, Kind.TRUNCATE, Kind.DELETE, Kind.SWAP)


@dataclass(frozen=True, slots=True)
class Fault:
    """`seed` decides its details: which chunk, which bytes, how far a clock jumps."""

    kind: Kind
    seed: int


@dataclass(frozen=True, slots=True)
class Victim:
    """The outage begins `after_s` after the troubles, and lasts `for_s`."""

    node: int
    troubles: tuple[Fault, ...]
    outage: Fault
    after_s: float
    for_s: float


@dataclass(frozen=True, slots=True)
class Wave:
    """Faults that overlap. `clocks` are small jumps on hosts that are no victims, mounts too."""

    victims: tuple[Victim, ...]
    clocks: tuple[Fault, ...]
    of_chunks: tuple[Fault, ...]


def waves(seed: int) -> Iterator[Wave]:
    """Waves without end. Kinds are dealt like cards, so the first four waves have every kind."""
    random = Random(seed)
    counts, outages = _dealt(random, (M, M, M, 1)), _dealt(random, OUTAGES)
    spared, of_chunks = _dealt(random, TROUBLES), _dealt(random, OF_CHUNKS)
    shortages = _dealt(Random(f"shortages {seed}"), SHORTAGES)

    def fault(kind: Kind) -> Fault:
        return Fault(kind, random.getrandbits(64))

    def victim(node: int) -> Victim:
        without = next(spared)
        kinds = [next(shortages) if kind is Kind.FILL else kind for kind in TROUBLES if kind is not without]
        troubles = tuple(map(fault, kinds))
        for_s = random.choice((random.uniform(0, 1), random.uniform(1, 3), random.uniform(3, 7)))
        return Victim(node, troubles, fault(next(outages)), random.uniform(0.3, 1.5), for_s)

    while True:
        # One replica at most: etcd keeps its majority.
        nodes = random.sample(NODES[len(REPLICAS) :], next(counts))
        nodes[0] = random.choice((MASTER, MASTER, random.choice(REPLICAS), nodes[0]))
        yield Wave(
            tuple(map(victim, nodes)),
            (fault(Kind.CLOCK), fault(Kind.CLOCK)),
            tuple(fault(next(of_chunks)) for _ in range(CHUNK_FAULTS)),
        )


def _dealt[Card](random: Random, cards: Sequence[Card]) -> Iterator[Card]:
    while True:
        yield from random.sample(cards, len(cards))
