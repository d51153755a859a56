"""Which ranges of a stripe a read fetches. Pure arithmetic on the stripe's plain bytes."""

from collections.abc import Iterable, Sequence

from wormfs.codec.compression import FRAME_BYTES
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES
from wormfs.core.model.encryption import PLAIN_BLOCK_BYTES, Encryption
from wormfs.core.model.stripes import chunk_length_bytes
from wormfs.rpc.v1 import types_pb2

_GAP_SHARE = 2
"""One request fetches several ranges if their gaps are at most their length divided by this."""
_NEEDLESS_SHARE = 8
"""A stripe is read whole if at most its length divided by this is needless."""

Range = tuple[int, int]
"""Start and end in a stripe."""


def widened(stripe: types_pb2.Stripe, start: int, end: int) -> Range:
    """All that comes with the bytes [start, end) anyway: whole blocks, or whole compressed frames."""
    length = stripe.length_bytes
    if stripe.compressed_bytes:
        part, unit = length, FRAME_BYTES
    elif stripe.seal:
        part, unit = chunk_length_bytes(length, Encryption.unpack(stripe.seal).parts), PLAIN_BLOCK_BYTES
    else:
        part, unit = stripe.chunk_length_bytes, CHECKSUM_BLOCK_BYTES
    within = (end - 1) % part + 1
    return start - start % part % unit, min(end + min(-within % unit, part - within), length)


def is_nearly_whole(stripe: types_pb2.Stripe, start: int, end: int) -> bool:
    """Whether the whole stripe is cheaper to read than the bytes [start, end) of it."""
    return (stripe.length_bytes - (end - start)) * _NEEDLESS_SHARE <= stripe.length_bytes


def plan_fetches(stripe: types_pb2.Stripe, needed: Iterable[Range], held: Sequence[Range]) -> list[Range]:
    """Sorted, disjoint ranges with all `needed` bytes that are not `held`. Those are sorted and disjoint."""
    planned: list[Range] = []
    spare = 0  # how many more needless bytes the last range may take
    for start, end in _without(sorted([widened(stripe, *each) for each in needed]), held):
        earned = (end - start) // _GAP_SHARE
        if planned and (gap := start - planned[-1][1]) <= spare + earned:
            planned[-1], spare = (planned[-1][0], end), spare + earned - gap
        else:
            planned.append((start, end))
            spare = earned
    if any(is_nearly_whole(stripe, *each) for each in planned):
        return [(0, stripe.length_bytes)]
    return planned


def _without(ranges: list[Range], held: Sequence[Range]) -> Iterable[Range]:
    """The bytes of sorted ranges that are not held, each once."""
    position, at = 0, 0
    for start, end in ranges:
        position = max(position, start)
        while position < end:
            while at < len(held) and held[at][1] <= position:
                at += 1
            low, high = held[at] if at < len(held) else (end, end)
            if position < low:
                yield position, min(low, end)
            position = high if low < end else end
