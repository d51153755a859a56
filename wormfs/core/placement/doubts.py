"""Which hosted disks a writer goes past, because they have failed it (docs/hosting/hosting.md). Pure.

A host may have many disks, and claim any free space for them. So a writer that avoided only the disk that has
just failed would get the next disk of the same host, again and again.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from statistics import median_low

FIRST_S = 15.0
LONGEST_S = 3600.0
EXCUSED_S = 2.5
"""An honest host learns of a new grant with its next heartbeat, and refuses capabilities until then."""
EXCUSE_EVERY_S = 60.0
DISKS_OF_OWNER = 2
"""If so many disks of an owner are suspect, all of them are."""
SLOW_S = 4.0
"""A host that takes longer for one chunk may hold up the repair of all stripes."""
_SLOW_FACTOR = 2
_TIMES_KEPT = 16


def with_their_owners(suspects: Collection[int], owners: Mapping[int, str]) -> set[int]:
    """The suspects, and the other disks of owners who have several. `owners`: of all hosted disks."""
    counts = Counter(owners[disk] for disk in set(suspects) if disk in owners)
    return {*suspects, *(disk for disk, owner in owners.items() if counts[owner] >= DISKS_OF_OWNER)}


@dataclass(slots=True)
class _Doubt:
    length_s: float
    until_s: float
    disks: set[int] = field(default_factory=set)


class Doubts:
    """A doubt lasts FIRST_S. It lasts twice as long each time that its owner fails again within LONGEST_S."""

    def __init__(self) -> None:
        self._by_owner: dict[str, _Doubt] = {}
        self._excused_s = float("-inf")  # since when

    def excuses(self, now_s: float) -> bool:
        """Whether a host that refuses a capability now may be an honest one."""
        if now_s >= self._excused_s + EXCUSE_EVERY_S:
            self._excused_s = now_s
        return now_s < self._excused_s + EXCUSED_S

    def note(self, disk: int, owner: str, now_s: float) -> None:
        """A hosted disk has failed, or was too slow."""
        doubt = self._by_owner.get(owner)
        if doubt is None or now_s >= doubt.until_s:
            is_new = doubt is None or now_s >= doubt.until_s + LONGEST_S
            length_s = FIRST_S if doubt is None or is_new else min(2 * doubt.length_s, LONGEST_S)
            doubt = self._by_owner[owner] = _Doubt(length_s, now_s)
        doubt.until_s = now_s + doubt.length_s
        doubt.disks.add(disk)

    def disks(self, now_s: float) -> set[int]:
        """Those that are doubted now."""
        return {disk for doubt in self._by_owner.values() if now_s < doubt.until_s for disk in doubt.disks}


class ChunkTimes:
    """How long each owner took for its last chunks.

    A host is slow only beside the other hosts: behind a thin line of the caller, all of them take long.
    """

    def __init__(self) -> None:
        self._by_owner: defaultdict[str, deque[float]] = defaultdict(lambda: deque(maxlen=_TIMES_KEPT))

    def note(self, owner: str, took_s: float) -> None:
        """One chunk was read or written."""
        self._by_owner[owner].append(took_s)

    def limit_s(self, owner: str) -> float:
        """The time that this owner may take for a chunk. A minority of slow owners cannot raise it."""
        others_s = [max(times) for name, times in self._by_owner.items() if name != owner]
        return max(SLOW_S, _SLOW_FACTOR * median_low(others_s or [0]))
