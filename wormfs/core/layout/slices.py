"""Resolves a range of a file into the segments of stripes and extents that a read would return."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from wormfs.core.model.patches import overlay_index, pack, page_of, unpack, visible
from wormfs.core.model.records import Inode, Span, Stripe
from wormfs.core.state import StateView

_STEP_STRIPES = 64


class Slice(NamedTuple):
    """A range of a file."""

    inode: int
    offset_bytes: int
    length_bytes: int


class Segment(NamedTuple):
    """Consecutive bytes of a file that are consecutive in one stripe or overlay, or that are all inline."""

    offset_bytes: int  # in the file
    length_bytes: int
    stripe: Stripe | None  # None: inline data
    stripe_offset_bytes: int

    def continues(self, before: "Segment") -> bool:
        """Whether the two are one segment."""
        if before.offset_bytes + before.length_bytes != self.offset_bytes:
            return False
        if self.stripe is None or before.stripe is None:
            return self.stripe is before.stripe
        return (
            self.stripe.stripe_id == before.stripe.stripe_id
            and before.stripe_offset_bytes + before.length_bytes == self.stripe_offset_bytes
        )


def segments_of(view: StateView, row: Inode, start_bytes: int, end_bytes: int) -> Iterator[Segment]:
    """The data in [start, end) of a file, in order, each segment as long as possible. Holes lie between."""
    last = None
    for segment in _by_stripe(view, row, start_bytes, end_bytes):
        if last is not None and segment.continues(last):
            last = last._replace(length_bytes=last.length_bytes + segment.length_bytes)
            continue
        if last is not None:
            yield last
        last = segment
    if last is not None:
        yield last


def _by_stripe(view: StateView, row: Inode, start_bytes: int, end_bytes: int) -> Iterator[Segment]:
    content, size = view.content, row.stripe_size_bytes
    first: int | None = start_bytes // size
    end = -(-end_bytes // size)
    while first is not None and first < end:
        stop = min(first + _STEP_STRIPES, end)
        stripes = {each.index: each for each in content.stripes_from(row.inode, first, -1, stop)}
        patches = content.patches(row.inode, first, stop)
        for index in range(first, stop):
            base = index * size
            layers = _stripe_layers(stripes[index]) if index in stripes else []
            layers += _patch_layers(view, row.inode, index, patches.get(index, b""))
            for offset, length in content.extent_spans(row.inode, base, base + size):
                layers.append(Segment(offset - base, length, None, 0))
            yield from _topmost(layers, base, start_bytes, end_bytes)
        first = content.next_held_stripe(row, stop) if stop < end else None


def _stripe_layers(stripe: Stripe) -> list[Segment]:
    layers, position = [], 0
    for hole in (*stripe.holes, Span(stripe.valid_bytes, 0)):
        if position < hole.offset_bytes:
            layers.append(Segment(position, hole.offset_bytes - position, stripe, position))
        position = hole.end_bytes
    return layers


def _patch_layers(view: StateView, inode: int, index: int, packed: bytes) -> list[Segment]:
    return [
        Segment(start, length, view.content.stripe(inode, overlay_index(page_of(index), number)), at)
        for start, length, number, at in unpack(packed)
    ]


def _topmost(layers: Sequence[Segment], base_bytes: int, start_bytes: int, end_bytes: int) -> list[Segment]:
    """What later layers leave visible. Their offsets count from `base_bytes`; the others are in the file."""
    packed = pack([(start, length, number, at) for number, (start, length, _, at) in enumerate(layers)])
    shown = sorted(visible(packed, start_bytes - base_bytes, end_bytes - base_bytes))
    return [Segment(base_bytes + start, length, layers[each].stripe, at) for start, length, each, at in shown]
