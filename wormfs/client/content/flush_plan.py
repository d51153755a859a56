"""Decides which dirty bytes go into overlays or inline ranges, and which stripes are written anew.

Few bytes are cheapest as inline ranges. Many bytes of one stripe are cheapest as a new stripe, which also
compacts its patches. Overlays take what lies between. Each page of the map is planned by itself.

A long stripe may have more inline ranges than a short one. Otherwise a flush after scattered writes would
have to read, merge and rewrite each stripe that the writes touch. When a page of the map has too many inline
ranges, some stripes are rewritten, which makes room for inline ranges of other stripes.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from typing import NamedTuple

from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.patch_map import PatchPage
from wormfs.client.content.pieces import DirtyStripe, Piece, total_bytes
from wormfs.core.layout.file_map import inline_limit_bytes
from wormfs.core.limits import (
    FILE_MAP_PAGE_DEFAULT,
    INLINE_MAX_BYTES,
    PAGE_INLINE_MAX_BYTES,
    PAGE_OVERLAYS_MAX,
    RANGE_PATCHES_MAX,
)
from wormfs.core.model.patches import OVERLAY_PAGES, overlays_in, page_of, unpack

SCATTERED_SHARE = 4
"""Bytes go into an overlay only if their stripe is at least so many times as long."""
SWEEP_FACTOR = 4
"""The inline data of a page moves into overlays when it is so many times the least bytes of an overlay."""
WASTE_FACTOR = 2
"""Overlays of a page may take so many times the bytes of its patches, plus WASTE_STRIPES stripes."""
WASTE_STRIPES = 16
COMPACTIONS_PER_OVERLAY = 2
"""While a page has too many overlays, each new one pays for so many compacts that empty the oldest one."""
_STAGGER = 16


COMMIT_SLACK_BYTES = 1 << 20
"""Space kept free on a page of the map: the master also counts the commit's inline ranges on other pages."""


class Scattered(NamedTuple):
    """The bytes of one stripe's range that go into an overlay."""

    index: int  # type: ignore[assignment]  # hides tuple.index
    inline: Sequence[Piece]  # all committed ones: the patches replace them
    dirty: DirtyStripe  # over the inline ranges; may be empty
    total_bytes: int


@dataclass(slots=True)
class OverlayPlan:
    """What to store. Stripes that it does not name become inline ranges or stripes, as without overlays."""

    overlays: list[list[Scattered]] = field(default_factory=list)
    compactions: list[int] = field(default_factory=list)  # indexes of stripes; some may have no dirty bytes


def plan_overlays(state: InodeState, indexes: Iterable[int], min_bytes: int) -> OverlayPlan:
    """Plan how these dirty stripes are flushed. None of them is being stored.

    `min_bytes`: fewer new bytes on a page become inline ranges, if they fit there.
    """
    plan = OverlayPlan()
    known = [index for index in sorted(indexes) if state.has_map(index)]
    for page, of_page in groupby(known, page_of):
        found = _scattered(state, of_page)
        if page < OVERLAY_PAGES and found:
            _plan_page(plan, state, page, _worth_an_overlay(state, page, found, min_bytes))
    return plan


def _scattered(state: InodeState, indexes: Iterable[int]) -> list[Scattered]:
    """Those ranges whose inline ranges and dirty bytes are few for their stripe, and are no append."""
    found = []
    for index in indexes:
        dirty, inline = state.dirty.get(index) or DirtyStripe(), state.inline.get(index, ())
        held_bytes = dirty.dirty_bytes + total_bytes(inline)
        base_end, end = state.base_end_bytes(index), dirty.end_bytes
        appends = end > base_end and dirty.covers(base_end, end)
        if not appends and 0 < held_bytes * SCATTERED_SHARE <= max(base_end, end):
            found.append(Scattered(index, inline, dirty, held_bytes))
    return found


def _worth_an_overlay(
    state: InodeState, page: int, found: list[Scattered], min_bytes: int
) -> list[Scattered]:
    """The ranges that go into overlays now: none, or `found`, perhaps with all inline ranges of the page."""
    if sum([each.dirty.dirty_bytes for each in found]) >= min_bytes:
        return found
    if all(each.total_bytes <= INLINE_MAX_BYTES for each in found):
        return []
    indexes = range(page * FILE_MAP_PAGE_DEFAULT, (page + 1) * FILE_MAP_PAGE_DEFAULT)
    swept = found + _scattered(
        state, [each for each in indexes if each in state.inline and _is_idle(state, each)]
    )
    are_many = sum([each.total_bytes for each in swept]) >= SWEEP_FACTOR * min_bytes
    return swept if are_many or not all(_fits_inline(state, each) for each in found) else []


def _is_idle(state: InodeState, index: int) -> bool:
    return index not in state.dirty and index not in state.storing


def _fits_inline(state: InodeState, each: Scattered) -> bool:
    stripe = state.stripes.get(each.index)
    return each.dirty.has_short_pieces and each.total_bytes <= inline_limit_bytes(
        stripe.valid_bytes if stripe else 0
    )


def _plan_page(plan: OverlayPlan, state: InodeState, page: int, chosen: list[Scattered]) -> None:
    if not chosen:
        return
    size = state.stripe_size_bytes
    count = -(-sum([each.total_bytes for each in chosen]) // size)
    indexes = {each.index for each in chosen}
    oldest = _pinning_oldest(state.patch_pages.get(page) or PatchPage(), size)
    compactions = [each for each in oldest if each in indexes or _is_idle(state, each)][
        : count * COMPACTIONS_PER_OVERLAY
    ]
    plan.compactions += compactions
    available_bytes = 0
    for each in chosen:
        if each.index in compactions:
            continue
        if _is_full(state, each):
            plan.compactions.append(each.index)
            continue
        if each.total_bytes > available_bytes:
            plan.overlays.append([])
            available_bytes = size
        plan.overlays[-1].append(each)
        available_bytes -= each.total_bytes


def _is_full(state: InodeState, each: Scattered) -> bool:
    """Whether a stripe would have too many patches: from a half to all of its length.

    The limit differs between stripes. Else all stripes of an evenly written file would be full together.
    """
    patches = state.patches(each.index)
    count = patches.count + len(each.inline) + len(each.dirty.pieces) + len(each.dirty.ranges)
    share = (_STAGGER + 1 + each.index % _STAGGER) / (2 * _STAGGER)
    excess_bytes = patches.total_bytes + each.total_bytes - share * state.stripe_size_bytes
    return count > share * RANGE_PATCHES_MAX / 2 or (
        excess_bytes > 0 and excess_bytes > _joined_bytes(state, each.index)
    )


def _joined_bytes(state: InodeState, index: int) -> int:
    """Bytes that a range has from other files in the place of a stripe. They are no waste."""
    stripe, page = state.stripes.get(index), state.patch_pages.get(page_of(index)) or PatchPage()
    return sum(
        length
        for start, length, number, _ in unpack(state.patches(index).packed)
        if page.overlays[number].file and (stripe is None or start >= stripe.valid_bytes)
    )


def _pinning_oldest(page: PatchPage, stripe_size_bytes: int) -> list[int]:
    """If a page has too many overlays, or they are mostly waste: the stripes with patches in the oldest."""
    if len(page.overlays) < PAGE_OVERLAYS_MAX // 2:
        stored_bytes = sum([each.length_bytes for each in page.overlays.values()])
        needed_bytes = sum([each.total_bytes for each in page.ranges.values()])
        if stored_bytes <= WASTE_FACTOR * needed_bytes + WASTE_STRIPES * stripe_size_bytes:
            return []
    oldest = min(page.overlays, key=lambda number: page.overlays[number].stripe_id)
    return [index for index, each in page.ranges.items() if oldest in overlays_in(each.packed)]


class InlineSpace:
    """The limits for one flush of a file. The caller holds the file's lock."""

    def __init__(self, state: InodeState, *, scattered: bool = True) -> None:
        """`scattered=False`: for an older master, which accepts at most INLINE_MAX_BYTES for a stripe."""
        self._state = state
        self._scattered = scattered
        self._taken: Counter[int] = Counter()  # by page of the map
        self._held: dict[int, int] = {}

    def allows(self, index: int, merged_bytes: int, new_bytes: int) -> bool:
        """Whether a stripe may have `merged_bytes` of inline ranges. Its page of the map must be loaded."""
        page = index // FILE_MAP_PAGE_DEFAULT
        if merged_bytes > INLINE_MAX_BYTES:
            stripe = self._state.stripes.get(index)
            if stripe is None or not self._scattered or merged_bytes > inline_limit_bytes(stripe.valid_bytes):
                return False
            if page not in self._held:
                self._held[page] = self._state.inline_bytes(page)
            available_bytes = PAGE_INLINE_MAX_BYTES - COMMIT_SLACK_BYTES - self._held[page]
            if self._taken[page] + new_bytes > available_bytes:
                return False
        self._taken[page] += new_bytes
        return True
