"""Patches, and the places of overlays in a file's map. Pure arithmetic for the master and for clients.

An *overlay* is a stripe that holds scattered writes to many stripes of one page of a file's map. A *patch*
says which bytes of an overlay lie where over a stripe. The patches of one stripe's range are packed into one
byte string, oldest first. They may overlap: the newest one counts. So a commit only appends.
"""

import struct
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT

OVERLAY_FIRST_INDEX = 1 << 62
"""Overlays are stripes of their file from this index on, far behind the end of the largest file."""
OVERLAY_PAGES = 1 << 29
"""Only so many pages of a map can have overlays. With stripes of 64 KiB that covers the largest file."""
_NUMBERS = 1 << 32
PACK_NUMBER = 0
"""The number of an overlay that is a pack (core/content/packs.py). No stripe has the id 0."""
_PATCH = struct.Struct(">IIII")
PATCH_BYTES = _PATCH.size


class Patch(NamedTuple):
    """Bytes of an overlay that lie over a stripe."""

    start_bytes: int  # in the stripe's range
    length_bytes: int
    overlay: int  # its number on the page
    overlay_start_bytes: int

    @property
    def end_bytes(self) -> int:
        """One past the last byte, in the stripe's range."""
        return self.start_bytes + self.length_bytes


def page_of(index: int) -> int:
    """The page of the map that lists a stripe or an overlay."""
    if index < OVERLAY_FIRST_INDEX:
        return index // FILE_MAP_PAGE_DEFAULT
    return (index - OVERLAY_FIRST_INDEX) // _NUMBERS


def overlay_number(index_or_id: int) -> int:
    """The number of the overlay at an index. A new overlay takes its number from its stripe id."""
    return index_or_id % _NUMBERS


def overlay_index(page: int, number: int = 0) -> int:
    """The index of an overlay among the stripes of its file."""
    return OVERLAY_FIRST_INDEX + min(page, OVERLAY_PAGES) * _NUMBERS + number


def is_pack(index: int) -> bool:
    """Whether the stripe at an index of a file is a pack."""
    return index >= OVERLAY_FIRST_INDEX and overlay_number(index) == PACK_NUMBER


def overlay_indexes(first_index: int, end_index: int) -> tuple[int, int]:
    """The indexes (first, end) of all overlays on the pages with the stripes [first, end)."""
    return overlay_index(page_of(first_index)), overlay_index(page_of(end_index - 1) + 1)


def pack(patches: Iterable[tuple[int, int, int, int]]) -> bytes:
    """The form of patches in messages, events and the state."""
    return b"".join([_PATCH.pack(*patch) for patch in patches])


def unpack(packed: bytes) -> Iterator[tuple[int, int, int, int]]:
    """The fields of each patch, as in Patch. Plain tuples: a range has hundreds."""
    return _PATCH.iter_unpack(packed)


def newest(packed: bytes) -> tuple[int, int, int, int]:
    """The fields of the last patch."""
    return _PATCH.unpack_from(packed, -PATCH_BYTES)


def _column(packed: bytes, field: int) -> tuple[int, ...]:
    return struct.unpack(f">{len(packed) // 4}I", packed)[field::4]


def patched_bytes(packed: bytes) -> int:
    """Bytes of all patches, including those that newer ones hide."""
    return sum(_column(packed, 1))


def patches_end_bytes(packed: bytes) -> int:
    """One past the last patched byte in the stripe's range; 0 without patches."""
    return max([start + length for start, length, _, _ in unpack(packed)], default=0)


def overlays_in(packed: bytes) -> set[int]:
    """The numbers of the overlays that these patches name."""
    return set(_column(packed, 2))


def unused(numbers: set[int], ranges: Iterable[bytes]) -> set[int]:
    """Those of these overlays that no patch of the ranges names."""
    for packed in ranges:
        if not numbers:
            break
        numbers = numbers - overlays_in(packed)
    return numbers


def without(packed: bytes, start_bytes: int, end_bytes: int) -> bytes:
    """The parts of patches outside of [start, end)."""
    left = []
    for start, length, overlay, at in unpack(packed):
        if start < start_bytes:
            left.append((start, min(length, start_bytes - start), overlay, at))
        cut = max(0, end_bytes - start)
        if cut < length:
            left.append((start + cut, length - cut, overlay, at + cut))
    return pack(left)


def patches_over(packed: bytes, starts_bytes: Sequence[int], ends_bytes: Sequence[int]) -> list[bytes]:
    """For each of some ranges, which are in order and do not overlap, the patches that it may show."""
    found: list[list[tuple[int, int, int, int]]] = [[] for _ in starts_bytes]
    is_covered = [False] * len(found)
    for patch in reversed(list(unpack(packed))):
        start, end = patch[0], patch[0] + patch[1]
        for each in range(bisect_right(ends_bytes, start), bisect_left(starts_bytes, end)):
            if not is_covered[each]:
                found[each].append(patch)
                is_covered[each] = start <= starts_bytes[each] and ends_bytes[each] <= end
    return [pack(reversed(each)) for each in found]


def visible(packed: bytes, start_bytes: int, end_bytes: int) -> list[Patch]:
    """The parts of patches in [start, end) that no newer patch hides. They do not overlap."""
    near = [each for each in unpack(packed) if each[0] < end_bytes and each[0] + each[1] > start_bytes]
    found = []
    borders: list[int] = []  # of what newer patches cover: start, end, start, end, ...
    for start, length, overlay, at in reversed(near):
        low, high = max(start, start_bytes), min(start + length, end_bytes)
        first, last = bisect_left(borders, low), bisect_right(borders, high)
        opens, closes = [] if first % 2 else [low], [] if last % 2 else [high]
        gaps = opens + borders[first:last] + closes
        for gap_start, gap_end in zip(gaps[::2], gaps[1::2], strict=True):
            if gap_start < gap_end:
                found.append(Patch(gap_start, gap_end - gap_start, overlay, at + gap_start - start))
        borders[first:last] = opens + closes
    return found
