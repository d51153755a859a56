"""Decides where the inline data of a file goes (docs/use/space.md, "The write buffer")."""

from collections.abc import Iterator, Sequence
from enum import Enum, auto
from itertools import groupby, pairwise
from typing import NamedTuple

from wormfs.core.content import packs
from wormfs.core.content.relocation import is_free, takes_overlay, takes_patches
from wormfs.core.layout.compaction import MOVED_PIECES_MAX
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.patches import overlay_index, page_of
from wormfs.core.model.records import Inode, Span
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.workers.compactor.rewriter import would_decrypt

OVERLAY_MIN_BYTES = 4 << 10
"""Fewer bytes take less space in the metadata than in k+m chunks of their own."""
WRITTEN_OVERLAY_MIN_BYTES = 32 << 10
"""The same while a program has the file open for writing: it would get a tiny overlay in each round."""
REWRITE_FACTOR = 8
"""A long packed file is packed anew only if it is at most so many times as long as its inline data."""


class Way(Enum):
    """What happens to inline data."""

    PACK = auto()  # the inline ranges go into a pack
    OVERLAY = auto()  # they go into an overlay of their own
    WHOLE_FILE = auto()  # all bytes of the file go into a pack, unless it changes meanwhile
    LATER = auto()  # they stay while the file is written


class DrainPart(NamedTuple):
    """Inline ranges on one page of a file's map that go the same way."""

    row: Inode
    way: Way
    spans: Sequence[Span]

    @property
    def length_bytes(self) -> int:
        """What it takes of the new stripe."""
        return self.row.size_bytes if self.way is Way.WHOLE_FILE else _total_bytes(self.spans)


def _total_bytes(spans: Sequence[Span]) -> int:
    return sum([span.length_bytes for span in spans])


def _may_leave(state: SqliteState, row: Inode) -> bool:
    """A stripe without parity is less safe than the metadata, so only `wormfs pack` makes one."""
    policy = state.policies.all.get(row.policy)
    return policy is not None and policy.m > 0 and not would_decrypt(state, row)


def page_around(row: Inode, offset_bytes: int) -> Span:
    """The bytes of a file that one page of its map describes. So much is planned in one step."""
    length_bytes = FILE_MAP_PAGE_DEFAULT * row.stripe_size_bytes
    return Span(offset_bytes - offset_bytes % length_bytes, length_bytes)


def plan_kept(state: SqliteState, row: Inode, page: Span) -> list[DrainPart]:
    """As `plan_file` with `relocates`, for what only snapshots keep of a file."""
    if state.relocation.is_purging(row.inode):
        return [DrainPart(row, Way.LATER, ())]
    kept = state.relocation.kept_inline(real_inode(row.inode), page.offset_bytes, page.end_bytes)
    return [
        part
        for inode, spans in kept
        if _total_bytes(spans) >= packs.FILE_MIN_BYTES
        and (shown := state.inodes.get(inode))
        and _may_leave(state, shown)
        for part in _plan_pages(state, shown, spans, is_written=False)
    ]


def plan_file(
    state: SqliteState, row: Inode, page: Span, *, is_written: bool, relocates: bool
) -> list[DrainPart]:
    """No parts: the inline data stays. `relocates`: the cluster has the feature `relocation`."""
    if not _may_leave(state, row):
        return []
    spans = state.content.inline_spans(row.inode, page.offset_bytes, page.end_bytes)
    inline_bytes = _total_bytes(spans)
    if inline_bytes < packs.FILE_MIN_BYTES:
        return []
    has_pack = state.content.stripe(row.inode, packs.PACK_INDEX) is not None
    is_cheap = row.size_bytes <= max(packs.FILE_MAX_BYTES, REWRITE_FACTOR * inline_bytes)
    if (has_pack or not relocates) and is_cheap and not is_written and packs.fits(state, row):
        return [DrainPart(row, Way.WHOLE_FILE, spans)]
    if not relocates:
        return [DrainPart(row, Way.LATER, spans)] if is_written else []
    return _plan_pages(state, row, spans, is_written)


def _plan_pages(state: SqliteState, row: Inode, spans: list[Span], is_written: bool) -> list[DrainPart]:
    maps = state.relocation.showing(row.inode, [spans[0].offset_bytes])
    return [
        part
        for page, of_page in groupby(spans, lambda span: page_of(span.offset_bytes // row.stripe_size_bytes))
        if takes_overlay(state, maps, page)
        for part in _plan_page(state, row, maps, page, list(of_page), is_written)
    ]


def _plan_page(
    state: SqliteState, row: Inode, maps: list[int], page: int, spans: list[Span], is_written: bool
) -> Iterator[DrainPart]:
    size, ranges = row.stripe_size_bytes, []
    for index, found in groupby(spans, lambda span: span.offset_bytes // size):
        of_range = list(found)
        gaps = sum([one.end_bytes < other.offset_bytes for one, other in pairwise(of_range)])
        if takes_patches(state, maps, index, gaps + 1):  # else the file's writer will compact the range
            ranges.append(of_range)
    spans = [span for each in ranges for span in each]
    total_bytes = _total_bytes(spans)
    if total_bytes < packs.FILE_MIN_BYTES:
        return
    # Many scattered writes will be compacted some day, and would then leave a pack worn.
    is_short = total_bytes <= packs.file_max_bytes(size) and (
        len(ranges) == 1 or total_bytes <= packs.FILE_MAX_BYTES
    )
    is_short &= len(spans) <= MOVED_PIECES_MAX
    if is_short and is_free(state, maps, overlay_index(page)):
        yield DrainPart(row, Way.PACK, spans)
    elif is_written and total_bytes < WRITTEN_OVERLAY_MIN_BYTES:
        yield DrainPart(row, Way.LATER, spans)
    elif total_bytes >= OVERLAY_MIN_BYTES:
        taken: list[Span] = []
        for each in ranges:
            is_many = bool(taken) and len(taken) + len(each) > MOVED_PIECES_MAX
            if is_many or _total_bytes(taken) + _total_bytes(each) > size:
                yield DrainPart(row, Way.OVERLAY, taken)
                taken = []
            taken += each
        yield DrainPart(row, Way.OVERLAY, taken)
