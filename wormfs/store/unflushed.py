"""The deferred puts of one disk that are not durable yet, and their tickets. No I/O.

Tickets count up from a random number, which is drawn anew after every lapse of the disk (`Disk.lapses`) and
in every process. So a ticket of a current series that is no longer listed here is durable. The data threads
have a series of their own.
"""

import secrets
from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import Final

import trio

from wormfs.core.errors import StaleError
from wormfs.store.chunk_writer import Put
from wormfs.store.disk import Disk
from wormfs.store.turns import Rank
from wormfs.system import descriptors

AGE_MAX_S: Final = 1.2
"""Then a chunk is flushed although nobody has asked for it. A live writer asks sooner, for all its chunks."""
CHUNKS_MAX: Final = 256
MAX_BYTES: Final = 64 << 20
"""At either limit deferred puts wait. At half of it a flush begins."""
_DESCRIPTOR_SHARE: Final = 16  # each chunk keeps its descriptor, because write errors are reported to it


@dataclass(slots=True, eq=False)
class Deferred:
    """One chunk. `rank`: of the flush that waits for it, since `since_s`; else that is when it arrived."""

    put: Put
    ticket: int
    since_s: float
    rank: Rank | None = None
    is_in_round: bool = False
    done: trio.Event = field(default_factory=trio.Event)


class _Series:
    """The tickets that were given out since one lapse of the disk."""

    def __init__(self) -> None:
        self.lapses = -1
        self.given = range(0)

    def renew(self, lapses: int) -> None:
        if self.lapses != lapses:
            first = 1 + secrets.randbits(62)
            self.lapses, self.given = lapses, range(first, first)

    def extend(self, ticket: int) -> None:
        self.given = range(self.given.start, max(self.given.stop, ticket + 1))


class Unflushed:
    """A chunk is listed from its answer until the end of the round that flushes it."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._chunks: dict[int, Deferred] = {}  # by ticket
        self._size_bytes = 0
        self._chunks_max = max(2, min(CHUNKS_MAX, descriptors.limit() // _DESCRIPTOR_SHARE))
        self._series, self._threads_series = _Series(), _Series()

    def __len__(self) -> int:
        return len(self._chunks)

    @property
    def free_bytes(self) -> int:
        """How much more may be listed, if no chunk counts as shorter than `chunk_min_bytes`."""
        return max(0, int(MAX_BYTES * (1 - self._fill(len(self._chunks), self._size_bytes))))

    @property
    def chunk_min_bytes(self) -> int:
        """Chunks of this length reach both limits together."""
        return -(-MAX_BYTES // self._chunks_max)

    def _fill(self, count: int, size_bytes: int) -> float:
        return max(count / self._chunks_max, size_bytes / MAX_BYTES)

    def _list(self, chunk: Deferred) -> None:
        self._chunks[chunk.ticket] = chunk
        self._size_bytes += chunk.put.length_bytes

    def add(self, put: Put, lapses: int, now_s: float) -> int:
        """List a chunk, and return its ticket. `lapses`: the disk's count from before it was written."""
        self._series.renew(lapses)
        ticket = self._series.given.stop
        self._series.extend(ticket)
        self._list(Deferred(put, ticket, now_s))
        return ticket

    def series_for_threads(self) -> int:
        """The first of the tickets that the data threads give to the chunks that they write from now on."""
        self._threads_series.renew(self._disk.lapses)
        return self._threads_series.given.start

    def add_with_ticket(self, put: Put, series: int, ticket: int, since_s: float) -> None:
        """List a chunk of the data threads."""
        if series == self._threads_series.given.start:
            self._threads_series.extend(ticket)
        self._list(Deferred(put, ticket, since_s))

    def knows(self, ticket: int) -> bool:
        """Whether the ticket was given out since the disk's last lapse."""
        series = self._series if ticket in self._series.given else self._threads_series
        return series.lapses == self._disk.lapses and ticket in series.given

    def check(self, tickets: Iterable[int]) -> None:
        """Raise StaleError unless all tickets were given out since the disk's last lapse."""
        disk = self._disk
        if not disk.online:
            raise StaleError(f"disk {disk.number} is offline ({disk.problem}): write the chunks again")
        if not all(map(self.knows, tickets)):
            raise StaleError(
                f"disk {disk.number} may have lost chunks in a restart or a failed sync: write them again"
            )

    def ask(self, tickets: Sequence[int], now_s: float) -> list[Deferred]:
        """Ask for a flush of these tickets, or of all. Returns the chunks to wait for."""
        chunks = [self._chunks[each] for each in tickets or self._chunks if each in self._chunks]
        rank = Rank.SMALL if all(each.put.rank is Rank.SMALL for each in chunks) else Rank.STREAM
        for each in chunks:
            if each.rank is None or rank < each.rank:
                each.rank, each.since_s = rank, now_s
        return chunks

    def ask_overdue(self, now_s: float) -> float:
        """Ask for the chunks that are too old or too many. Returns when the next one is too old."""
        unasked = [each for each in self._chunks.values() if each.rank is None and not each.is_in_round]
        is_crowded = self._fill(len(unasked), sum([each.put.length_bytes for each in unasked])) >= 0.5
        for each in sorted(unasked, key=lambda each: each.since_s):
            if not is_crowded and now_s < each.since_s + AGE_MAX_S:
                return each.since_s + AGE_MAX_S
            each.rank = Rank.STREAM
        return inf

    def waiting(self) -> list[tuple[Rank, float]]:
        """Rank and time of all that was asked for, and is in no round yet."""
        chunks = self._chunks.values()
        return [
            (each.rank, each.since_s) for each in chunks if each.rank is not None and not each.is_in_round
        ]

    def choose(self, ranks: Container[Rank], limit_bytes: int) -> list[Deferred]:
        """Take the chunks for a round of these ranks, in the order in which they are to lie on the disk.

        A round for streams also takes such chunks that nobody has asked for.
        """
        free = [each for each in self._chunks.values() if not each.is_in_round]
        chunks = [each for each in free if each.rank is not None and each.rank in ranks]
        if Rank.STREAM in ranks:
            chunks += [
                each for each in free if each.rank is None and min(each.put.rank, Rank.STREAM) in ranks
            ]
        places = {file: at for at, file in enumerate(dict.fromkeys(each.put.header.file for each in chunks))}
        chunks.sort(key=lambda each: (places[each.put.header.file], each.put.header.stripe_id))
        for count, each in enumerate(chunks):
            if limit_bytes <= 0:
                return chunks[:count]
            limit_bytes -= each.put.length_bytes
            each.is_in_round = True
        return chunks

    def settle(self, chunks: Sequence[Deferred]) -> None:
        """Their round has ended, well or not."""
        if any(each.put.error is not None for each in chunks):
            self._disk.lapses += 1
        for each in chunks:
            del self._chunks[each.ticket]
            self._size_bytes -= each.put.length_bytes
            each.done.set()
