"""How fast background work goes, and in which batches: users' work comes first. Pure arithmetic."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

BUSY_BYTES_S = 1 << 20
"""Below this speed of the users' reads and writes, background work does not rest."""
SHARE = 0.2
"""The part of the time in which background work goes on while users are busy."""
REPAIR_SHARE = 1 / 3
"""The same for the rebuilding of lost disks. Stripes that can lose no further chunk never wait."""
REST_MAX_S = 10.0
"""The longest rest. Then the background work checks again whether users are busy."""
WINDOW_S = 60.0


def rest_s(worked_s: float, users_bytes_s: float, share: float = SHARE) -> float:
    """How long to rest after `worked_s` of background work, at this speed of the users' reads and writes."""
    return min(worked_s * (1 / share - 1), REST_MAX_S) if users_bytes_s >= BUSY_BYTES_S else 0.0


class Speed:
    """Bytes a second over the last minute."""

    def __init__(self) -> None:
        self._samples: deque[tuple[float, int]] = deque()  # time, bytes done until then

    def note(self, now_s: float, done_bytes: int) -> None:
        """Note how many bytes are done in all."""
        self._samples.append((now_s, done_bytes))
        while len(self._samples) > 2 and self._samples[1][0] < now_s - WINDOW_S:
            self._samples.popleft()

    @property
    def bytes_s(self) -> float:
        """The speed; 0 while it is unknown."""
        if len(self._samples) < 2:
            return 0.0
        (first_s, first), (last_s, last) = self._samples[0], self._samples[-1]
        return (last - first) / max(last_s - first_s, 0.001)


class BatchLimit(NamedTuple):
    """A batch is full when it has so many items, or so many bytes."""

    items: int
    length_bytes: int


def batches[Item](
    items: Iterable[Item], bytes_of: Callable[[Item], int], limit: BatchLimit
) -> Iterator[list[Item]]:
    """The items in their order, in batches."""
    batch: list[Item] = []
    length_bytes = 0
    for item in items:
        batch.append(item)
        length_bytes += bytes_of(item)
        if len(batch) >= limit.items or length_bytes >= limit.length_bytes:
            yield batch
            batch, length_bytes = [], 0
    if batch:
        yield batch
