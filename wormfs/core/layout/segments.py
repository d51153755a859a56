"""The one description of a file's content: a list of segments, each with a single source.

A map stores layers. A byte is read from the inline range over it, else from its newest patch, else from its
stripe if it lies below `valid_bytes` and in no hole, else it is 0. `resolve_range` applies this rule for the
master and for all readers. The idea of one record type is that of JuiceFS (pkg/meta/slice.go).
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Any, Generic, NamedTuple, Protocol, TypeVar

from wormfs.core.model.patches import newest, visible

_END = attrgetter("end_bytes")

Source = TypeVar("Source", covariant=True)  # noqa: PLC0105


class Segment(NamedTuple, Generic[Source]):  # noqa: UP046 - mypy would not infer that it is covariant
    """Consecutive bytes of a file that are consecutive in one stripe, overlay or inline range, or zeros."""

    offset_bytes: int
    length_bytes: int
    source: Source | None  # None: zeros
    source_offset_bytes: int


class _Stripe(Protocol):
    @property
    def valid_bytes(self) -> int: ...
    @property
    def holes(self) -> Sequence[Any]: ...


class _InlineRange(Protocol):
    @property
    def start_bytes(self) -> int: ...
    @property
    def end_bytes(self) -> int: ...


def resolve_range[S: _Stripe, E: _InlineRange](
    stripe: S | None,
    patches: bytes,
    overlay_of: Callable[[int], S | None],
    inline_ranges: Sequence[E],
    start_bytes: int,
    end_bytes: int,
) -> list[Segment[S | E]]:
    """The segments of the bytes [start, end) of a stripe's range, in order and without gaps; start < end.

    All offsets count from the range's start. `inline` are sorted and disjoint. `overlay_of` takes a number.
    """
    inline: list[Segment[S | E]] = []
    if inline_ranges:
        if (
            first := inline_ranges[0]
        ).start_bytes <= start_bytes and end_bytes <= first.end_bytes:  # a small file
            return [Segment(start_bytes, end_bytes - start_bytes, first, start_bytes - first.start_bytes)]
        for inline_range in inline_ranges[bisect_right(inline_ranges, start_bytes, key=_END) :]:
            low, high = max(start_bytes, inline_range.start_bytes), min(end_bytes, inline_range.end_bytes)
            if low >= high:
                break
            inline.append(Segment(low, high - low, inline_range, low - inline_range.start_bytes))
        if inline and inline[0].length_bytes == end_bytes - start_bytes:
            return inline
    if patches and not inline:
        low, count, number, at = newest(patches)
        if low <= start_bytes and end_bytes <= low + count:  # a packed file
            return [Segment(start_bytes, end_bytes - start_bytes, overlay_of(number), at + start_bytes - low)]
    found: list[Segment[S | E]]
    if stripe is not None and end_bytes <= stripe.valid_bytes and not stripe.holes:
        found = [Segment(start_bytes, end_bytes - start_bytes, stripe, start_bytes)]
    else:
        found = [Segment(start_bytes, end_bytes - start_bytes, None, 0)]
        if stripe is not None:
            found = _laid_over(found, _between_holes(stripe, start_bytes, end_bytes))
    if patches:
        shown = sorted(visible(patches, start_bytes, end_bytes))
        found = _laid_over(found, [Segment(low, count, overlay_of(n), at) for low, count, n, at in shown])
    return _laid_over(found, inline) if inline else found


def _between_holes[S: _Stripe](stripe: S, start_bytes: int, end_bytes: int) -> list[Segment[S]]:
    holes = [(hole.offset_bytes, hole.length_bytes) for hole in stripe.holes]
    found = []
    for offset, length in (*holes, (stripe.valid_bytes, 0)):
        if start_bytes < (high := min(offset, end_bytes)):
            found.append(Segment(start_bytes, high - start_bytes, stripe, start_bytes))
        start_bytes = max(start_bytes, offset + length)
    return found


def _laid_over[Source](
    lower: list[Segment[Source]], upper: Sequence[Segment[Source]]
) -> list[Segment[Source]]:
    """`lower` has no gaps, and reaches at least as far as `upper` on both sides."""
    position, end = lower[0].offset_bytes, lower[-1].offset_bytes + lower[-1].length_bytes
    found: list[Segment[Source]] = []
    rest = iter(lower)
    offset, length, source, at = next(rest)
    for top in (*upper, Segment(end, 0, None, 0)):
        while position < top.offset_bytes:
            while offset + length <= position:
                offset, length, source, at = next(rest)
            count = min(offset + length, top.offset_bytes) - position
            found.append(Segment(position, count, source, 0 if source is None else at + position - offset))
            position += count
        found.append(top)
        position += top.length_bytes
    return found[:-1]
