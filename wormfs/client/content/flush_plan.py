"""Plans a flush: which dirty bytes become inline data, a part of a pack, patches in an overlay, or stripes.

A flush sends what is dirty. A range becomes a stripe if that costs about the same as a patch, or once, when
it has grown full and the client still has its earlier bytes. Stored bytes are read again only if a range or a
page of the map has too many patches, and the writes that made these patches pay for that. The master compacts
the rest when it is cold.

Everything here is pure, and plans one page of a file's map.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from wormfs.client.content.inode_state import InodeState, MapSegment
from wormfs.client.content.patch_map import PatchPage
from wormfs.client.content.pieces import PIECES_MAX, DirtyStripe, Piece, Runs, runs_bytes, total_bytes, union
from wormfs.client.master.pack_files import PackKind
from wormfs.core.content.packs import FILE_MIN_BYTES, file_max_bytes, save_max_bytes
from wormfs.core.layout.file_map import inline_limit_bytes
from wormfs.core.layout.holes import holes_between, is_dense
from wormfs.core.limits import (
    FILE_MAP_PAGE_DEFAULT,
    INLINE_MAX_BYTES,
    PAGE_INLINE_MAX_BYTES,
    PAGE_OVERLAYS_MAX,
    RANGE_PATCHES_MAX,
)
from wormfs.core.model.patches import OVERLAY_PAGES, PATCH_BYTES, overlays_in, page_of, unpack

WASTE_FACTOR = 2
"""Overwritten bytes may take up to so many times the space of the bytes that a range or a page needs."""
WASTE_STRIPES = 16
"""The overlays of a page may waste so many stripes more."""
COMPACTIONS_PER_OVERLAY = 2
"""While a page has too many overlays, each new one pays for so many rewrites that empty the oldest one."""
COMMIT_SLACK_BYTES = 1 << 20
"""Space kept free on a page of the map: the master also counts the commit's inline ranges on other pages."""
NEW_PIECES_MAX = 64
"""One delegated command commits so many pieces."""
_STAGGER = 16


class Reason(Enum):
    """Why dirty data is flushed."""

    WRITE_BACK = auto()  # it is old, or memory is short; no program waits
    SYNC = auto()  # a program waits until it is durable
    COMMIT = auto()  # the file is closed, recalled, or changed in another way


class SmallForm(Enum):
    """Where the bytes of a new, small file go, or the tail of a longer one."""

    INLINE = auto()
    PACK = auto()


class Conditions(NamedTuple):
    """What the cluster and the client's settings allow now."""

    overlay_min_bytes: int
    has_overlays: bool
    replaces_ranges: bool  # an overlay can take the place of a stripe
    scatters_inline: bool  # a long stripe may have more than INLINE_MAX_BYTES of inline data
    are_disks_slow: bool  # a new stripe would wait for a spinning disk, or behind a stream
    is_cached: Callable[[MapSegment], bool]


class Range(NamedTuple):
    """What is flushed of one stripe's range."""

    index: int  # type: ignore[assignment]  # hides tuple.index
    dirty: DirtyStripe  # empty if the range is only compacted
    inline: Sequence[Piece]  # committed; a stripe or a patch replaces it, and so must have its bytes

    def runs(self) -> Runs:
        """Where a patch would have bytes."""
        inline = [(piece.start_bytes, piece.end_bytes) for piece in self.inline]
        return union([*inline, *self.dirty.held_ranges()])


@dataclass(slots=True)
class FlushPlan:
    """Each dirty range is in one of the lists."""

    inline: list[Range] = field(default_factory=list)
    overlays: list[list[Range]] = field(default_factory=list)  # each list fits into one stripe
    stripes: list[Range] = field(default_factory=list)
    sparse: list[Range] = field(default_factory=list)  # rewritten, each as an overlay without the holes


def plan_flush(
    state: InodeState, dirty: Mapping[int, DirtyStripe], reason: Reason, conditions: Conditions
) -> FlushPlan:
    """Plan the flush of dirty ranges, by index. They lie on one page, and the state has its map."""
    ranges = [Range(index, each, state.inline.get(index, ())) for index, each in dirty.items()]
    if plan_new_file(state, reason, None, are_disks_slow=conditions.are_disks_slow) is SmallForm.INLINE:
        return FlushPlan(inline=ranges)
    plan, space = FlushPlan(), InlineSpace(state, scattered=conditions.scatters_inline)
    has_overlays = conditions.has_overlays and page_of(ranges[0].index) < OVERLAY_PAGES
    patched = []
    for each in ranges:
        if _becomes_full(state, each) and _is_worth_a_stripe(state, each, conditions):
            plan.stripes.append(each)
        elif space.takes(each):
            plan.inline.append(each)
        elif not has_overlays or _is_worth_a_stripe(state, each, conditions):
            plan.stripes.append(each)
        else:
            patched.append(each)
    if patched or (has_overlays and _are_many(state, plan.inline, conditions)):
        patched, plan.inline = sorted(patched + plan.inline, key=lambda each: each.index), []
        _plan_overlays(plan, state, patched, conditions)
    return plan


def plan_new_file(
    state: InodeState,
    reason: Reason,
    kind: PackKind | None,
    *,
    are_disks_slow: bool = False,
    is_crowded: bool = False,
) -> SmallForm | None:
    """The first rule of `plan_flush`, which needs no map. None: the file is not new, or not small.

    `kind`: of the packs that the caller can write. `is_crowded`: other files would share the pack.
    """
    dirty, size, stripe_bytes = state.dirty.get(0), state.size_bytes, state.stripe_size_bytes
    if dirty is None or state.storing or state.attributes.allocated_bytes:
        return None
    is_small, is_whole = size <= min(INLINE_MAX_BYTES, stripe_bytes), dirty.covers(0, size)
    may_buffer = reason is Reason.SYNC and are_disks_slow and state.buffers_saves
    if is_whole and may_buffer and size <= save_max_bytes(stripe_bytes):
        return SmallForm.INLINE
    # A pack without parity is less safe than the metadata.
    wants_pack = kind is not None and (not is_small or (is_crowded and kind.has_parity))
    if is_whole and wants_pack and size <= file_max_bytes(stripe_bytes):
        return SmallForm.PACK
    return (
        SmallForm.INLINE
        if is_small and dirty.buffer is None and len(dirty.pieces) <= NEW_PIECES_MAX
        else None
    )


def plan_tail(length_bytes: int, kind: PackKind | None) -> SmallForm | None:
    """The same for the bytes behind the full stripes of a new file. None: they become a stripe, too."""
    if length_bytes < FILE_MIN_BYTES:
        return SmallForm.INLINE
    return SmallForm.PACK if kind and length_bytes <= file_max_bytes(kind.stripe_size_bytes) else None


def is_kept(state: InodeState, ranges: Sequence[Range], reason: Reason) -> bool:
    """Whether the client caches the stripe or overlay of these ranges, to merge them once they are full.

    Inline data crosses the link for the second time here. Ranges that are made of it are left to the master.
    """
    return (
        reason is not Reason.COMMIT
        and any(
            state.base_end_bytes(each.index) < each.dirty.end_bytes < state.stripe_size_bytes
            for each in ranges
        )
        and sum([each.dirty.dirty_bytes - total_bytes(each.inline) for each in ranges]) > 0
    )


def _are_many(state: InodeState, small: Sequence[Range], conditions: Conditions) -> bool:
    """Whether small writes are worth an overlay together. A small file is not scattered."""
    if sum([each.dirty.dirty_bytes for each in small]) < conditions.overlay_min_bytes:
        return False
    return not all(_is_worth_a_stripe(state, each, conditions) for each in small)


def _becomes_full(state: InodeState, each: Range) -> bool:
    return each.dirty.end_bytes == state.stripe_size_bytes > state.base_end_bytes(each.index)


def _is_worth_a_stripe(state: InodeState, each: Range, conditions: Conditions) -> bool:
    """Whether a stripe needs no read, and little more than a patch and the cached bytes of a full range."""
    size, base_end, end = state.stripe_size_bytes, state.base_end_bytes(each.index), each.dirty.end_bytes
    at_hand = each.runs()
    patches_bytes = PATCH_BYTES * len(at_hand)
    if _becomes_full(state, each):
        segments = state.segments(each.index, 0, size)
        cached = [one for one in segments if one.source is not None and conditions.is_cached(one)]
        at_hand = union([*at_hand, *[(start, start + length) for start, length, _, _ in cached]])
    if not is_dense(runs_bytes(at_hand) + patches_bytes, max(base_end, end)):
        return False
    return not base_end or union([*at_hand, *state.committed_ranges(each.index)]) == at_hand


def _plan_overlays(plan: FlushPlan, state: InodeState, ranges: list[Range], conditions: Conditions) -> None:
    size, runs = state.stripe_size_bytes, {each.index: each.runs() for each in ranges}
    count = -(-sum(map(runs_bytes, runs.values())) // size)
    oldest = _pinning_oldest(state.patch_pages.get(page_of(ranges[0].index)) or PatchPage(), size)
    pinning = [index for index in oldest if index in runs or _is_idle(state, index)]
    del pinning[count * COMPACTIONS_PER_OVERLAY :]
    rewritten = [Range(index, DirtyStripe(), ()) for index in pinning if index not in runs]
    available_bytes = 0
    for each in ranges:
        if each.index in pinning or _is_overfull(state, each.index, runs[each.index]):
            rewritten.append(each)
            continue
        if (length_bytes := runs_bytes(runs[each.index])) > available_bytes:
            plan.overlays.append([])
            available_bytes = size
        plan.overlays[-1].append(each)
        available_bytes -= length_bytes
    for each in rewritten:
        (plan.sparse if conditions.replaces_ranges and _is_sparse(state, each) else plan.stripes).append(each)


def _is_idle(state: InodeState, index: int) -> bool:
    return index not in state.dirty and index not in state.storing


def _is_overfull(state: InodeState, index: int, added: Runs) -> bool:
    """Whether more patches would leave a range with too many, or with too many overwritten bytes.

    The limits differ between ranges. Else all ranges of an evenly written file would reach them together.
    """
    patches, stripe = state.patches(index), state.stripes.get(index)
    share = (_STAGGER + 1 + index % _STAGGER) / (2 * _STAGGER)
    if patches.count + len(added) > share * RANGE_PATCHES_MAX:
        return True
    base = [] if stripe is None else [(0, stripe.valid_bytes)]
    waste_factor = WASTE_FACTOR * (1 + share) / 2  # with less, the rewrites would cost more than the writes
    live_min_bytes = (runs_bytes(base) + patches.total_bytes + runs_bytes(added)) / (1 + waste_factor)
    if runs_bytes(base) >= live_min_bytes:  # mostly, and without a look at each patch
        return False
    patched = [(start, start + length) for start, length, _, _ in unpack(patches.packed)]
    return runs_bytes(union([*base, *patched, *added])) < live_min_bytes


def _pinning_oldest(page: PatchPage, stripe_size_bytes: int) -> list[int]:
    """If a page has too many overlays, or they are mostly waste: the ranges with patches in the oldest."""
    if len(page.overlays) < PAGE_OVERLAYS_MAX // 2:
        stored_bytes = sum([each.length_bytes for each in page.overlays.values()])
        needed_bytes = sum([each.total_bytes for each in page.ranges.values()])
        if stored_bytes <= WASTE_FACTOR * needed_bytes + WASTE_STRIPES * stripe_size_bytes:
            return []
    oldest = min(page.overlays, key=lambda number: page.overlays[number].stripe_id, default=None)
    return [index for index, each in page.ranges.items() if oldest in overlays_in(each.packed)]


def _is_sparse(state: InodeState, each: Range) -> bool:
    """Whether a rewritten range has holes that a stripe should not store, and that few patches can skip."""
    held = union([*state.committed_ranges(each.index), *each.dirty.held_ranges()])
    end_bytes = held[-1][1] if held else 0
    holes = holes_between(held, end_bytes)
    data_bytes = end_bytes - sum([hole.length_bytes for hole in holes])
    return len(holes) <= RANGE_PATCHES_MAX // 4 and not is_dense(data_bytes, end_bytes)


class InlineSpace:
    """The master's limits for inline data, during one flush of a file."""

    def __init__(self, state: InodeState, *, scattered: bool = True) -> None:
        """`scattered=False`: for an older master, which accepts at most INLINE_MAX_BYTES for a stripe."""
        self._state = state
        self._scattered = scattered
        self._taken: Counter[int] = Counter()  # by page of the map
        self._held: dict[int, int] = {}

    def takes(self, each: Range) -> bool:
        """Whether the dirty bytes of a range fit. Then they count."""
        dirty = each.dirty
        if not dirty.has_short_pieces or len(each.inline) + len(dirty.pieces) > PIECES_MAX:
            return False
        merged_bytes = dirty.dirty_bytes + total_bytes(each.inline)
        if merged_bytes > INLINE_MAX_BYTES:
            merged_bytes = runs_bytes(each.runs())
        return self.allows(each.index, merged_bytes, dirty.dirty_bytes)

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
