"""Dirty bytes of one stripe: what was written and is not committed yet.

They are kept as sorted, disjoint pieces, so scattered writes take only as much memory as they have bytes.
When a sequential writer has filled a part of the stripe, the pieces move into a buffer of its whole length. A
writer that has just filled the stripe before gets the buffer at once, and so costs one copy for each byte.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from operator import attrgetter, itemgetter

from wormfs.core.layout.file_map import MERGE_MAX_BYTES
from wormfs.core.limits import INLINE_MAX_BYTES

Buffer = bytes | bytearray | memoryview
Runs = list[tuple[int, int]]
"""Sorted ranges (start, end) that do not touch each other."""
PIECES_MAX = 1_000
"""The limit for one stripe, dirty and committed pieces together. With more, none become inline data."""
BUFFER_SHARE = 4
"""A stripe gets a buffer when its length divided by this is dirty."""


@dataclass(slots=True)  # not frozen: that triples the time to make one
class Piece:
    """Bytes at an offset within a stripe. Never changed."""

    start_bytes: int
    data: bytes
    end_bytes: int  # one past the last byte, in the stripe

    def __init__(self, start_bytes: int, data: bytes) -> None:
        self.start_bytes = start_bytes
        self.data = data
        self.end_bytes = start_bytes + len(data)


_START = attrgetter("start_bytes")
_END = attrgetter("end_bytes")
_DATA = attrgetter("data")


def _laid_over(pieces: Sequence[Piece], new: Piece) -> tuple[int, int, list[Piece]]:
    """Lay `new` over sorted, disjoint pieces. Returns (first, end, list) to replace pieces[first:end]."""
    if pieces and pieces[-1].end_bytes == new.start_bytes:  # in sequence: joined as the master does
        last = pieces[-1]
        if len(last.data) + len(new.data) <= MERGE_MAX_BYTES:
            return len(pieces) - 1, len(pieces), [Piece(last.start_bytes, last.data + new.data)]
    first = bisect_right(pieces, new.start_bytes, key=_END)
    end = bisect_left(pieces, new.end_bytes, first, key=_START)
    laid = [new]
    if first < end:
        left, right = pieces[first], pieces[end - 1]
        if left.start_bytes < new.start_bytes:
            laid.insert(0, Piece(left.start_bytes, left.data[: new.start_bytes - left.start_bytes]))
        if right.end_bytes > new.end_bytes:
            laid.append(Piece(new.end_bytes, right.data[new.end_bytes - right.start_bytes :]))
    return first, end, laid


def overlay(pieces: Sequence[Piece], new: Piece) -> list[Piece]:
    """Lay `new` over sorted, disjoint `pieces`; the result is sorted and disjoint."""
    first, end, laid = _laid_over(pieces, new)
    return [*pieces[:first], *laid, *pieces[end:]]


def pieces_of(data: bytes) -> list[Piece]:
    """The first bytes of a stripe, in pieces that are short enough for inline ranges."""
    return [Piece(at, data[at : at + INLINE_MAX_BYTES]) for at in range(0, len(data), INLINE_MAX_BYTES)]


def total_bytes(pieces: Sequence[Piece]) -> int:
    """Bytes in all pieces."""
    return sum(map(len, map(_DATA, pieces)))


def cut_at(pieces: Sequence[Piece], length_bytes: int) -> list[Piece]:
    """Drop what lies at or past `length_bytes`."""
    kept = []
    for piece in pieces:
        if piece.end_bytes <= length_bytes:
            kept.append(piece)
        elif piece.start_bytes < length_bytes:
            kept.append(Piece(piece.start_bytes, piece.data[: length_bytes - piece.start_bytes]))
    return kept


def merge_range(ranges: list[tuple[int, int]], start: int, end: int) -> list[tuple[int, int]]:
    """Add [start, end) to sorted, disjoint, non-touching ranges."""
    first = bisect_left(ranges, start, key=itemgetter(1))
    last = bisect_right(ranges, end, first, key=itemgetter(0))
    if first < last:
        start, end = min(start, ranges[first][0]), max(end, ranges[last - 1][1])
    return [*ranges[:first], (start, end), *ranges[last:]]


def union(ranges: Iterable[tuple[int, int]]) -> Runs:
    """The bytes of ranges (start, end), which may overlap."""
    runs: Runs = []
    for start, end in sorted(ranges):
        if not runs or start > runs[-1][1]:
            runs.append((start, end))
        elif end > runs[-1][1]:
            runs[-1] = runs[-1][0], end
    return runs


def runs_bytes(runs: Runs) -> int:
    """Bytes in all runs."""
    return sum([end - start for start, end in runs])


@dataclass(slots=True)
class DirtyStripe:
    """Uncommitted bytes of one stripe; `buffer` is set once there are many."""

    since_s: float = 0.0  # when the first byte was written
    pieces: list[Piece] = field(default_factory=list)
    buffer: bytearray | None = None
    ranges: list[tuple[int, int]] = field(default_factory=list)  # of `buffer`
    last_write: int = 0  # the mount's number of the last write to this stripe
    first_kept: int = 0  # the journal's number of the first write (content/kept_writes.py)
    _piece_bytes: int = 0
    _run_end: int = -1  # where the last write ended
    _run_bytes: int = 0  # bytes written up to `_run_end` without a gap

    @property
    def end_bytes(self) -> int:
        """One past the last dirty byte, in the stripe."""
        if self.buffer is not None:
            return self.ranges[-1][1] if self.ranges else 0
        return self.pieces[-1].end_bytes if self.pieces else 0

    @property
    def dirty_bytes(self) -> int:
        """How many bytes are dirty."""
        return self._piece_bytes if self.buffer is None else runs_bytes(self.ranges)

    @property
    def held_bytes(self) -> int:
        """The memory that the dirty bytes take."""
        return self._piece_bytes if self.buffer is None else len(self.buffer)

    @property
    def weight_bytes(self) -> int:
        """What counts against `dirty_bytes`. A buffer counts as when it was given, so that it may fill."""
        return self._piece_bytes if self.buffer is None else len(self.buffer) // BUFFER_SHARE

    @property
    def has_short_pieces(self) -> bool:
        """Whether the bytes are in pieces that are short enough for inline ranges."""
        return self.buffer is None and (
            self._piece_bytes <= INLINE_MAX_BYTES
            or max(map(len, map(_DATA, self.pieces))) <= INLINE_MAX_BYTES
        )

    def wants_buffer(self, start_bytes: int, length_bytes: int) -> bool:
        """Whether a write needs a buffer: the writer is sequential, or there are too many pieces."""
        if self.buffer is not None:
            return False
        run_bytes = self._run_bytes if start_bytes == self._run_end else 0
        return run_bytes + length_bytes > INLINE_MAX_BYTES or len(self.pieces) >= PIECES_MAX

    def give_buffer(self, buffer: bytearray) -> None:
        """Move the pieces into `buffer` (of at least the stripe's length)."""
        self.buffer = buffer
        for piece in self.pieces:
            buffer[piece.start_bytes : piece.end_bytes] = piece.data
            self.ranges = merge_range(self.ranges, piece.start_bytes, piece.end_bytes)
        self.pieces = []
        self._piece_bytes = 0

    def inline_pieces(self) -> list[Piece]:
        """The bytes for inline ranges. If they begin at 0 and have no gap, in as few pieces as possible.

        Other bytes must be in short pieces already.
        """
        return pieces_of(self.joined()) if self.covers(0, self.end_bytes) else self.pieces

    def write(self, start_bytes: int, data: Buffer) -> None:
        """Lay `data` over what is here."""
        end = start_bytes + len(data)
        if self.buffer is None:
            first, last, laid = _laid_over(self.pieces, Piece(start_bytes, bytes(data)))
            self._piece_bytes += (
                len(data) if first == last else total_bytes(laid) - total_bytes(self.pieces[first:last])
            )
            self.pieces[first:last] = laid
            self._run_bytes = (self._run_bytes if start_bytes == self._run_end else 0) + len(data)
            self._run_end = end
            return
        memoryview(self.buffer)[start_bytes:end] = data  # a bytearray itself would copy `data` twice
        self.ranges = merge_range(self.ranges, start_bytes, end)

    def cut(self, length_bytes: int) -> None:
        """Forget what lies at or past `length_bytes`."""
        self.pieces = cut_at(self.pieces, length_bytes)
        self._piece_bytes = total_bytes(self.pieces)
        self.ranges = [(low, min(high, length_bytes)) for low, high in self.ranges if low < length_bytes]

    def covers(self, start_bytes: int, end_bytes: int) -> bool:
        """Whether every byte of [start, end) is dirty."""
        if self.buffer is not None:
            return any(low <= start_bytes and end_bytes <= high for low, high in self.ranges)
        if self._piece_bytes < end_bytes - start_bytes:
            return False
        for piece in self.pieces:
            if piece.start_bytes <= start_bytes < piece.end_bytes:
                start_bytes = piece.end_bytes
        return start_bytes >= end_bytes

    def spans(self) -> Iterator[tuple[int, memoryview]]:
        """Every dirty span as (start, bytes), in order."""
        if self.buffer is None:
            for piece in self.pieces:
                yield piece.start_bytes, memoryview(piece.data)
        else:
            view = memoryview(self.buffer)
            for low, high in self.ranges:
                yield low, view[low:high]

    def joined(self) -> bytes:
        """All dirty bytes, without their gaps."""
        if self.buffer is None:
            return b"".join(map(_DATA, self.pieces))  # a lone piece is not copied
        return b"".join([span for _, span in self.spans()])

    def held_ranges(self) -> list[tuple[int, int]]:
        """Every dirty range as (start, end), in order."""
        return [(start, start + len(data)) for start, data in self.spans()]

    def overlay_into(self, out: memoryview, out_start_bytes: int) -> None:
        """Copy what is dirty into `out`, which stands for the stripe from `out_start_bytes` on."""
        out_end = out_start_bytes + len(out)
        for start, data in self.spans():
            low, high = max(start, out_start_bytes), min(start + len(data), out_end)
            if low < high:
                out[low - out_start_bytes : high - out_start_bytes] = data[low - start : high - start]
