"""Rules for a file's content: stripes, the inline ranges over them, truncation.

Invariants kept: inline ranges of a file never overlap, never cross a stripe border and lie below its
size; a stripe's `valid_bytes` never reach past the size; `allocated_bytes` is what all hold.
core/layout/segments.py says where a byte is read from.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from wormfs.core.errors import InvalidError, TooLargeError
from wormfs.core.events import FileTruncated, FileWritten, PatchesFolded
from wormfs.core.layout.holes import check_holes, cut_stripe
from wormfs.core.layout.overlays import add_patches, cut_patches, replace_patches, swap_patches
from wormfs.core.limits import (
    FILE_MAP_PAGE_DEFAULT,
    FILE_SIZE_MAX_BYTES,
    INLINE_MAX_BYTES,
    PAGE_INLINE_MAX_BYTES,
    SCATTERED_MAX_BYTES,
)
from wormfs.core.model.encryption import (
    ENCRYPTED_INLINE_MAX_BYTES,
    INLINE_OVERHEAD_BYTES,
    EncryptedBytes,
    InlineData,
    coded_length_bytes,
)
from wormfs.core.model.inline_xattrs import without_capability
from wormfs.core.model.patches import OVERLAY_FIRST_INDEX, patches_end_bytes
from wormfs.core.model.records import InlineRange, Inode, Span, Stripe
from wormfs.core.model.stripes import chunk_length_bytes
from wormfs.core.state import At, ContentChange, ContentView, StateView

MERGE_MAX_BYTES = 4096
"""Adjacent inline ranges are merged up to this length, so that many small appends need few rows."""
SCATTERED_SHARE = 4
"""Inline ranges may take the length of their stripe divided by this. With more, the stripe is rewritten."""


class WrittenStripe(NamedTuple):
    """What a client reports of a stripe that it wrote. The allocation has the rest."""

    index: int  # type: ignore[assignment]  # hides tuple.index
    stripe_id: int
    length_bytes: int
    valid_bytes: int
    holes: tuple[Span, ...] = ()
    encryption: bytes = b""
    compressed_bytes: int = 0


class _RangeEdit:
    """Inline ranges of one stripe's range while new ones are laid over them."""

    def __init__(self, content: ContentView, inode: int, spans: Sequence[Span]) -> None:
        self._content = content
        self._inode = inode
        self.old: dict[int, int] = dict(spans)  # rows that stay: their lengths by offset
        self.before_bytes = sum(self.old.values())
        self.new: dict[int, InlineData] = {}
        self.given: dict[int, InlineRange] = {}  # as the writer sent them
        self.removed: list[Span] = []
        self._offsets = sorted(self.old)  # offsets of `old` and `new`; there may be tens of thousands

    def _take(self, offset: int) -> InlineData:
        """Take an inline range out, with its bytes."""
        del self._offsets[bisect_left(self._offsets, offset)]
        data = self.new.pop(offset, None)
        if data is None:
            data = self._content.inline_data(self._inode, offset)
            self.removed.append(Span(offset, self.old.pop(offset)))
        return data

    def _put(self, offset: int, data: InlineData) -> None:
        insort(self._offsets, offset)
        self.new[offset] = data

    def _near(self, offset: int, end: int) -> list[int]:
        """Offsets of the inline ranges that may overlap or touch [offset, end)."""
        first = bisect_left(self._offsets, offset)
        return self._offsets[max(0, first - 1) : bisect_right(self._offsets, end)]

    def lay(self, offset: int, data: InlineData) -> None:
        """Lay bytes over whatever is there, joining small touching inline ranges that are not encrypted."""
        end = offset + len(data)
        left = right = -1
        for at in self._near(offset, end):
            length = self._length(at)
            if at < end and at + length > offset:
                if offset <= at and at + length <= end and at in self.old:
                    del self._offsets[bisect_left(self._offsets, at)]
                    self.removed.append(Span(at, self.old.pop(at)))
                    continue
                piece = self._take(at)
                if at < offset:
                    self._put(at, piece[: offset - at])
                    left = at
                if at + length > end:
                    self._put(end, piece[end - at :])
                    right = end
            elif at + length == offset:
                left = at
            elif at == end:
                right = at
        if left >= 0 and end - left <= MERGE_MAX_BYTES:
            before = self._take(left)
            if isinstance(data, bytes) and isinstance(before, bytes):
                data = before + data
                offset = left
            else:
                self._put(left, before)
        if right >= 0 and len(data) + self._length(right) <= MERGE_MAX_BYTES:
            data = self._joined_right(data, right)
        self._put(offset, data)

    def _joined_right(self, data: InlineData, right: int) -> InlineData:
        """Join `data` with the inline range behind it, unless one of them is encrypted."""
        after = self._take(right)
        if isinstance(data, bytes) and isinstance(after, bytes):
            return data + after
        self._put(right, after)
        return data

    def _length(self, offset: int) -> int:
        return len(self.new[offset]) if offset in self.new else self.old[offset]

    @property
    def total_bytes(self) -> int:
        """Bytes of all inline ranges in the range."""
        removed_bytes = sum([span.length_bytes for span in self.removed])
        return self.before_bytes - removed_bytes + sum(map(len, self.new.values()))


def inline_limit_bytes(stripe_bytes: int) -> int:
    """How many bytes of inline ranges may lie over a stripe of `stripe_bytes` valid bytes (0: no stripe)."""
    return max(INLINE_MAX_BYTES, min(SCATTERED_MAX_BYTES, stripe_bytes // SCATTERED_SHARE))


def _check_inline_data_left(
    view: StateView, before: Inode, event: FileWritten, edits: Mapping[int, _RangeEdit]
) -> None:
    """Raise InvalidError when a stripe's range or a page of the map would get too much inline data."""
    content, pages = view.content, set()
    for index, edit in edits.items():
        total_bytes = edit.total_bytes
        if total_bytes <= max(INLINE_MAX_BYTES, edit.before_bytes):
            continue
        pages.add(index // FILE_MAP_PAGE_DEFAULT)
        stripe = content.stripe(before.inode, index)
        if total_bytes > inline_limit_bytes(stripe.valid_bytes if stripe else 0):
            # Compaction may have replaced the stripe that the writer knows by patches.
            packed = content.patches(before.inode, index, index + 1).get(index, b"")
            if total_bytes > inline_limit_bytes(patches_end_bytes(packed)):
                raise InvalidError.at(before.inode, f"{total_bytes} inline bytes over stripe {index}")
    left_bytes = PAGE_INLINE_MAX_BYTES - sum([len(inline_range.data) for inline_range in event.extents])
    if min(before.allocated_bytes, content.all_inline_bytes) <= left_bytes:
        return  # a page may have thousands of rows to add up
    page_bytes = before.stripe_size_bytes * FILE_MAP_PAGE_DEFAULT
    for page in pages:
        if content.inline_bytes(before.inode, page * page_bytes, (page + 1) * page_bytes) > left_bytes:
            raise InvalidError.at(before.inode, f"too many inline bytes on page {page} of its map")


def plan_write(
    view: StateView, before: Inode, event: FileWritten, at: At, *, limited: bool = False
) -> ContentChange:
    """Compute the effect of a FileWritten. `limited`: InvalidError if a range gets too much inline data."""
    size = before.stripe_size_bytes
    allocated = before.allocated_bytes
    freed: list[Stripe] = []
    removed: list[Span] = []
    compacted: dict[int, bytes] = {}
    if event.patches:
        wiped = [each.index for each in event.patches] if event.replaces_ranges else []
    else:
        wiped = [stripe.index for stripe in event.stripes]
        allocated += sum([stripe.held_bytes for stripe in event.stripes])
    for index in wiped:
        compacted |= {} if event.patches else view.content.patches(before.inode, index, index + 1)
        replaced = view.content.stripe(before.inode, index)
        if replaced is not None:
            freed.append(replaced)
            allocated -= replaced.held_bytes
        removed += view.content.inline_spans(before.inode, index * size, (index + 1) * size)
    edits: dict[int, _RangeEdit] = {}
    for inline_range in event.extents:
        index = inline_range.offset_bytes // size
        edit = edits.get(index)
        if edit is None:
            empty = not before.allocated_bytes or index in wiped  # a new file's first write looks for none
            spans = () if empty else view.content.inline_spans(before.inode, index * size, (index + 1) * size)
            edit = edits[index] = _RangeEdit(view.content, before.inode, spans)
        edit.given[inline_range.offset_bytes] = inline_range
        edit.lay(inline_range.offset_bytes, inline_range.data)
    put: list[InlineRange] = []
    scattered = False
    for edit in edits.values():
        scattered = scattered or edit.total_bytes > INLINE_MAX_BYTES
        removed += edit.removed
        for offset, data in sorted(edit.new.items()):
            whole = edit.given.get(offset)  # it keeps its writer's checksum, unless it was cut or merged
            put.append(whole if whole is not None and whole.data is data else InlineRange(offset, data))
            allocated += len(data)
    if scattered and limited:
        _check_inline_data_left(view, before, event, edits)
    for span in removed:
        allocated -= span.length_bytes
    after = before.written(event.size_bytes, allocated, event.mtime_ns, at.sequence)
    change = ContentChange(after, tuple(freed), event.stripes, tuple(removed), tuple(put), scattered)
    if event.patches:
        return (swap_patches if event.replaces_ranges else add_patches)(view, change, event.patches)
    return replace_patches(view, change, compacted, {})


def plan_compact(view: StateView, before: Inode, event: PatchesFolded, at: At) -> ContentChange:
    """Compute the effect of a PatchesFolded. `change` stays: a mount without a lease must keep its bytes."""
    if event.keeps_stripes:
        return swap_patches(view, ContentChange(before, (), event.stripes, (), ()), event.patches)
    written = FileWritten(event.inode, event.stripes, (), before.size_bytes, 0, event.patches, True)
    change = plan_write(view, before, written, at)
    return change._replace(inode=before._replace(allocated_bytes=change.inode.allocated_bytes))


def plan_truncate(view: StateView, before: Inode, event: FileTruncated, at: At) -> ContentChange:
    """Compute the effect of a FileTruncated: free whole stripes, lower valid_bytes, cut inline ranges."""
    size = event.size_bytes
    freed: list[Stripe] = []
    stripes: list[Stripe] = []
    removed: list[Span] = []
    inline: list[InlineRange] = []
    allocated = before.allocated_bytes
    if size < before.size_bytes:
        index, inside = divmod(size, before.stripe_size_bytes)
        freed += view.content.stripes_from(before.inode, index + (inside > 0))
        cut = view.content.stripe(before.inode, index) if inside else None
        if cut is not None and cut.valid_bytes > inside:
            left = cut_stripe(cut, inside)
            if left is None:
                freed.append(cut)
            else:
                stripes.append(left)
                allocated -= cut.held_bytes - left.held_bytes
        allocated -= sum(stripe.held_bytes for stripe in freed)
        removed += view.content.inline_spans_from(before.inode, size)
        for span in view.content.inline_spans(before.inode, index * before.stripe_size_bytes, size):
            if span.end_bytes > size:
                removed.append(span)
                data = view.content.inline_data(before.inode, span.offset_bytes)
                inline.append(InlineRange(span.offset_bytes, data[: size - span.offset_bytes]))
        allocated -= sum(span.length_bytes for span in removed)
        allocated += sum(len(inline_range.data) for inline_range in inline)
    after = before._replace(
        target=without_capability(before.inline_xattrs),
        size_bytes=size,
        allocated_bytes=allocated,
        mtime_ns=event.mtime_ns,
        ctime_ns=at.time_ns,
        change=at.sequence,
    )
    change = ContentChange(after, tuple(freed), tuple(stripes), tuple(removed), tuple(inline))
    return cut_patches(view, change, size, before.size_bytes) if allocated else change


def check_inline_data(before: Inode, inline: Sequence[InlineRange]) -> int:
    """Check inline ranges that a client sends. Returns the end of the last one (0: none).

    Raises InvalidError (empty, too long, or over a stripe border), TooLargeError (past the largest file).
    """
    end = 0
    size = before.stripe_size_bytes
    for offset, data, _ in inline:
        last = offset + len(data)
        if not data:
            raise InvalidError.at(before.inode, f"an empty inline range at {offset}")
        if len(data) > INLINE_MAX_BYTES:
            raise InvalidError.at(before.inode, f"an inline range of {len(data)} bytes at {offset}")
        if isinstance(data, EncryptedBytes) and (
            len(data.ciphertext) != len(data) + INLINE_OVERHEAD_BYTES
            or offset // ENCRYPTED_INLINE_MAX_BYTES != (last - 1) // ENCRYPTED_INLINE_MAX_BYTES
        ):
            raise InvalidError.at(before.inode, f"the encrypted range at {offset} is cut, or too long")
        if last > FILE_SIZE_MAX_BYTES:
            raise TooLargeError.at(before.inode, f"no file may reach past {FILE_SIZE_MAX_BYTES} bytes")
        if offset // size != (last - 1) // size:
            raise InvalidError.at(before.inode, f"the inline range at {offset} crosses a stripe border")
        end = max(end, last)
    return end


def complete_stripe(view: StateView, before: Inode, session_id: int, written: WrittenStripe) -> Stripe:
    """Complete the record of a committed stripe from its allocation and the lengths that the client gives.

    Raises InvalidError if the stripe was not allocated to this session and inode, or if the lengths are
    impossible.
    """
    index, stripe_id, length, valid, holes, encryption, compressed = written
    allocation = view.allocations.get(stripe_id)
    if allocation is None or allocation.session_id != session_id or allocation.inode != before.inode:
        raise InvalidError(
            f"stripe {stripe_id} is not allocated to session {session_id} for inode {before.inode}"
        )
    size = before.stripe_size_bytes
    if not 0 < length <= size or not 0 < valid <= length:
        raise InvalidError(f"stripe {stripe_id}: {valid} of {length} bytes do not fit a stripe of {size}")
    if compressed and (compressed >= length or not view.content.new_format_used):
        raise InvalidError(f"stripe {stripe_id}: {length} bytes cannot be stored compressed in {compressed}")
    if holes:
        check_holes(stripe_id, holes, valid)
    if index < OVERLAY_FIRST_INDEX and index * size + valid > FILE_SIZE_MAX_BYTES:
        raise TooLargeError.at(before.inode, f"no file may reach past {FILE_SIZE_MAX_BYTES} bytes")
    return Stripe(
        index,
        stripe_id,
        allocation.codec,
        allocation.k,
        allocation.m,
        chunk_length_bytes(coded_length_bytes(compressed or length, encryption), allocation.k),
        length,
        valid,
        allocation.disks,
        holes,
        allocation.policy,
        encryption=encryption,
        compressed_bytes=compressed,
    )
