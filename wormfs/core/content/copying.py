"""Copying within the metadata: the copy shares the source's stripes (core/layout/owners.py), no data moves.

A copy works on whole stripes: where the files are in one share, have one policy and stripes of one size, and
source and target begin at a stripe's border. The last stripe may be a part of one if both files end there.
Inline ranges are copied with their bytes, holes stay holes, overlays are shared like stripes. Clients copy
the bytes of all other ranges themselves.

A *join* appends slices of files to another file at any alignment, also without moving data. A stripe that
lands on a stripe's border becomes a stripe of the target. Any other becomes an overlay with one or two
patches (core/layout/overlays.py). Source and target then both own it (core/layout/owners.py).

What cannot be shared becomes a *gap*: a hole that the client fills. Inline data always does, because
encrypted inline ranges are bound to their offsets.
"""

from collections.abc import Sequence

from wormfs.core.errors import BusyError, InvalidError, NotFoundError, NotSupportedError
from wormfs.core.events import NewFormatUsed, RangeCopied, SlicesAppended
from wormfs.core.layout.holes import rewritten
from wormfs.core.layout.overlays import copied_patches, has_space, replace_patches
from wormfs.core.layout.segments import Segment
from wormfs.core.layout.slices import Slice, segments_of
from wormfs.core.limits import (
    FILE_MAP_PAGE_DEFAULT,
    PAGE_INLINE_MAX_BYTES,
    PAGE_OVERLAYS_MAX,
    RANGE_PATCHES_MAX,
)
from wormfs.core.model.inode_flags import check_writable
from wormfs.core.model.patches import (
    OVERLAY_FIRST_INDEX,
    OVERLAY_PAGES,
    PACK_NUMBER,
    PATCH_BYTES,
    is_pack,
    overlay_index,
    overlay_number,
    pack,
    page_of,
)
from wormfs.core.model.records import InlineRange, Inode, RangePatches, Span, Stripe
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.core.model.stripes import split_range
from wormfs.core.namespace.changes import check_content, check_size, existing_inode
from wormfs.core.placement.policies import file_policy
from wormfs.core.shares.membership import share_of
from wormfs.core.shares.share_keys import newest_key
from wormfs.core.state import At, ContentChange, Decision, StateView, Touch
from wormfs.core.times import next_written_at

COPY_MAX_STRIPES = 1024
"""The most stripes that one event copies: about 20 ms of work for the master and each replica."""
COPY_MAX_INLINE_RANGES = 1024
COPY_MAX_INLINE_BYTES = 4 << 20
SLICES_MAX = 256
"""Of one request."""
SEGMENTS_MAX = 256
"""Of one event. That bounds the log entry, and the time in which the master answers nobody else."""


def decide_copy(
    view: StateView,
    at: At,
    *,
    inode: int,
    offset_bytes: int,
    source: int,
    source_offset_bytes: int,
    length_bytes: int,
) -> Decision:
    """Let a file share stripes of another file, or of itself. The event may cover less than `length_bytes`.

    Raises NotSupportedError when nothing there can be shared: then the client copies the bytes. Raises
    InvalidError when a file would be copied over itself.
    """
    row, from_row = existing_inode(view, inode), existing_inode(view, source)
    check_content(row)
    check_content(from_row)
    check_writable(inode, row.flags, appends=offset_bytes >= row.size_bytes)
    if inode == source and abs(offset_bytes - source_offset_bytes) < length_bytes:
        raise InvalidError.at(inode, "it cannot be copied over itself")
    size = row.stripe_size_bytes
    copied = Span(source_offset_bytes, 0)
    if are_stored_alike(view, row, from_row) and share_of(view, row) == share_of(view, from_row):
        ends = from_row.size_bytes - source_offset_bytes, row.size_bytes - offset_bytes
        length = shareable_bytes(size, source_offset_bytes, offset_bytes, length_bytes, *ends)
        copied = copied._replace(length_bytes=length)
    while copied.length_bytes and not _has_little_inline_data(view, source, copied, row, offset_bytes):
        copied = copied._replace(length_bytes=copied.length_bytes // size // 2 * size)
    length = copied.length_bytes
    if not length:
        raise NotSupportedError(f"inode {inode} cannot share stripes of inode {source} at {offset_bytes}")
    end = max(row.size_bytes, offset_bytes + length)
    check_size(row, end)
    mtime_ns = next_written_at(row.mtime_ns, at.time_ns)
    event = RangeCopied(inode, offset_bytes, source, source_offset_bytes, length, end, mtime_ns)
    change = plan_copy(view, row, event, at)
    if not has_space(view, inode, [each for each in change.stripes if each.index >= OVERLAY_FIRST_INDEX]):
        raise NotSupportedError.about(inode, f"has no space for the overlays of inode {source}")
    return Decision((event,), change.inode, (Touch(inode, (), True, True),), change=change)


def are_stored_alike(view: StateView, one: Inode, other: Inode) -> bool:
    """Whether two files have the same stripe size, policy and key."""
    return (
        one.stripe_size_bytes == other.stripe_size_bytes
        and file_policy(view, one) == file_policy(view, other)
        and newest_key(view, one.share) == newest_key(view, other.share)
    )


def shareable_bytes(
    size: int, source_offset: int, target_offset: int, length: int, source_left: int, target_left: int
) -> int:
    """How many bytes can be copied as whole stripes of `size` bytes in one event; all are numbers of bytes.

    `source_left`, `target_left`: from the offset to the file's end.
    """
    if source_offset % size or target_offset % size:
        return 0
    length = min(length, source_left, COPY_MAX_STRIPES * size)
    both_end = length == source_left and length >= target_left
    return max(0, length if both_end else length // size * size)


def _has_little_inline_data(
    view: StateView, source: int, copied: Span, target: Inode, offset_bytes: int
) -> bool:
    """Whether the inline ranges to copy are few enough for one event and each page of the target's map."""
    spans = view.content.inline_spans(source, copied.offset_bytes, copied.end_bytes)
    inline_bytes = sum([span.length_bytes for span in spans])
    if len(spans) > COPY_MAX_INLINE_RANGES or inline_bytes > COPY_MAX_INLINE_BYTES:
        return False
    page_bytes = FILE_MAP_PAGE_DEFAULT * target.stripe_size_bytes
    first_page = offset_bytes // page_bytes * page_bytes
    return not inline_bytes or all(
        view.content.inline_bytes(target.inode, start, start + page_bytes) + inline_bytes
        <= PAGE_INLINE_MAX_BYTES
        for start in range(first_page, offset_bytes + copied.length_bytes, page_bytes)
    )


def plan_copy(view: StateView, before: Inode, event: RangeCopied, at: At) -> ContentChange:
    """Compute the effect of a RangeCopied on the file that it changes."""
    size = before.stripe_size_bytes
    first, source_first = event.offset_bytes // size, event.source_offset_bytes // size
    count = -(-event.length_bytes // size)
    moved = event.offset_bytes - event.source_offset_bytes
    freed = list(view.content.stripes_from(before.inode, first, end_index=first + count))
    stripes = [
        stripe._replace(index=stripe.index - source_first + first, file=stripe.file or event.source)
        for stripe in view.content.stripes_from(event.source, source_first, end_index=source_first + count)
    ]
    removed = view.content.inline_spans(before.inode, first * size, (first + count) * size)
    inline = [
        InlineRange(span.offset_bytes + moved, view.content.inline_data(event.source, span.offset_bytes))
        for span in view.content.inline_spans(
            event.source, source_first * size, (source_first + count) * size
        )
    ]
    allocated = before.allocated_bytes
    allocated += sum([stripe.held_bytes for stripe in stripes]) - sum([stripe.held_bytes for stripe in freed])
    after = rewritten(before, event, at, allocated, removed, inline)
    patches, overlays = copied_patches(view, event.source, source_first, count, first)
    change = ContentChange(after, tuple(freed), (*stripes, *overlays), tuple(removed), tuple(inline))
    return replace_patches(view, change, view.content.patches(before.inode, first, first + count), patches)


class _Tail:
    """What one event adds to the map of the target."""

    def __init__(self, view: StateView, row: Inode) -> None:
        self._view = view
        self._row = row
        self._end_bytes = row.size_bytes
        self._segment_count = 0
        self._stripes: dict[int, Stripe] = {}
        self._patches: dict[int, bytes] = {}
        self._gaps: list[Span] = []
        self._origins: list[tuple[int, int, int]] = []  # source, index of the stripe, bytes
        self._overlay_counts: dict[int, int] = {}  # by page
        last = row.size_bytes // row.stripe_size_bytes
        self._old_patches = view.content.patches(row.inode, last, last + 1)

    def add(self, source: Inode, offset_bytes: int, length_bytes: int) -> bool:
        """Append a slice. False: the event is full, and has taken only a part of it, or nothing."""
        view, shift = self._view, self._end_bytes - offset_bytes
        is_alike = are_stored_alike(view, self._row, source)
        same_share = share_of(view, self._row) == share_of(view, source)
        for segment in segments_of(view, source, offset_bytes, offset_bytes + length_bytes):
            span = Span(segment.offset_bytes + shift, segment.length_bytes)
            if self._segment_count == SEGMENTS_MAX:
                self._end_bytes = span.offset_bytes
                return False
            self._segment_count += 1
            may_share = is_alike and (same_share or _is_whole_stripe(segment))
            if not (may_share and self._share(source.inode, segment, span)):
                self._leave_gap(span)
        self._end_bytes += length_bytes
        return True

    def _leave_gap(self, span: Span) -> None:
        if self._gaps and self._gaps[-1].end_bytes == span.offset_bytes:
            start = self._gaps.pop().offset_bytes
            span = Span(start, span.end_bytes - start)
        self._gaps.append(span)

    def _share(self, source: int, segment: Segment[Stripe], span: Span) -> bool:
        if segment.source is None:
            return False
        stripe = segment.source._replace(file=segment.source.file or real_inode(source), holes=())
        index, inside = divmod(span.offset_bytes, self._row.stripe_size_bytes)
        # Adjacent slices of one stripe, as in a copy by parts, become that stripe again.
        continues = not inside or self._stripes.get(index) == stripe._replace(index=index, valid_bytes=inside)
        if continues and inside == segment.source_offset_bytes and not is_pack(stripe.index):
            self._stripes[index] = stripe._replace(index=index, valid_bytes=inside + span.length_bytes)
        elif not self._overlay(stripe, segment.source_offset_bytes, span):
            return False
        self._origins.append((source, stripe.index, span.length_bytes))
        return True

    def _overlay(self, stripe: Stripe, start_bytes: int, span: Span) -> bool:
        # A pack keeps its number: by this the master knows that it holds bytes of other files.
        number = PACK_NUMBER if is_pack(stripe.index) else overlay_number(stripe.stripe_id) or PACK_NUMBER + 1
        parts = list(split_range(*span, self._row.stripe_size_bytes))
        if not all(self._has_space(part.index, number, stripe.stripe_id) for part in parts):
            return False
        for part in parts:
            page = page_of(part.index)
            index = overlay_index(page, number)
            if index not in self._stripes:
                self._overlay_counts[page] += 1
                self._stripes[index] = stripe._replace(index=index, valid_bytes=stripe.length_bytes)
            patch = pack([(part.start_bytes, part.length_bytes, number, start_bytes)])
            self._patches[part.index] = self._patches.get(part.index, b"") + patch
            start_bytes += part.length_bytes
        return True

    def _has_space(self, index: int, number: int, stripe_id: int) -> bool:
        """Whether the stripe at an index takes another patch, and its page this overlay."""
        content, inode, page = self._view.content, self._row.inode, page_of(index)
        packed_bytes = len(self._old_patches.get(index, b"")) + len(self._patches.get(index, b""))
        if page >= OVERLAY_PAGES or packed_bytes >= RANGE_PATCHES_MAX * PATCH_BYTES:
            return False
        if page not in self._overlay_counts:
            indexes = overlay_index(page), overlay_index(page + 1)
            self._overlay_counts[page] = content.stripe_count(inode, *indexes)
        place = overlay_index(page, number)
        held = self._stripes.get(place) or content.stripe(inode, place)
        return held.stripe_id == stripe_id if held else self._overlay_counts[page] < PAGE_OVERLAYS_MAX

    def event(self, at: At) -> SlicesAppended:
        """The event for all that was added."""
        return SlicesAppended(
            self._row.inode,
            tuple(self._stripes.values()),
            tuple(map(RangePatches._make, self._patches.items())),
            tuple(self._gaps),
            tuple([source for source, _, _ in self._origins]),
            tuple([index for _, index, _ in self._origins]),
            tuple([length for _, _, length in self._origins]),
            self._end_bytes,
            next_written_at(self._row.mtime_ns, at.time_ns),
        )


def _is_whole_stripe(segment: Segment[Stripe]) -> bool:
    """Only such a segment may enter another share, whose identities can then read all of its chunks."""
    stripe = segment.source
    return stripe is not None and segment.length_bytes == stripe.length_bytes and not is_pack(stripe.index)


def check_slices(target: int, slices: Sequence[Slice]) -> None:
    """Raise InvalidError for slices that no state allows."""
    for inode, offset_bytes, length_bytes in slices:
        if inode == target:
            raise InvalidError(f"inode {inode} cannot be appended to itself")
        if offset_bytes < 0 or length_bytes < 0:
            raise InvalidError.about(inode, f"has no slice of {length_bytes} bytes at {offset_bytes}")


def _source(view: StateView, wanted: Slice) -> Inode:
    row = view.inodes.get(wanted.inode)
    if row is None:
        raise NotFoundError(f"inode {wanted.inode} was removed while it was copied")
    check_content(row)
    if wanted.offset_bytes + wanted.length_bytes > row.size_bytes:
        raise BusyError.about(row.inode, "was cut while it was copied: copy it again")
    return row


def decide_append(
    view: StateView, at: At, *, inode: int, offset_bytes: int, slices: Sequence[Slice]
) -> Decision:
    """Append slices to a file of `offset_bytes`. The event may cover only their beginning.

    Raises NotFoundError if a source is gone; BusyError if it is too short, or the target has another size;
    InvalidError, NotPermittedError, TooLargeError.
    """
    if not 1 <= len(slices) <= SLICES_MAX:
        raise InvalidError(f"{len(slices)} slices to append: send 1 to {SLICES_MAX} at a time")
    check_slices(inode, slices)
    row = existing_inode(view, inode)
    check_content(row)
    check_writable(inode, row.flags, appends=False)  # gaps are filled in place
    if row.size_bytes != offset_bytes:
        raise BusyError.about(inode, "was written while slices were appended: begin again")
    check_size(row, offset_bytes + sum([each.length_bytes for each in slices]))
    tail = _Tail(view, row)
    for each in slices:
        if not tail.add(_source(view, each), each.offset_bytes, each.length_bytes):
            break
    event = tail.event(at)
    change = plan_append(view, row, event, at)
    return Decision((NewFormatUsed(), event), change.inode, (Touch(inode, (), True, True),), change=change)


def plan_append(view: StateView, before: Inode, event: SlicesAppended, at: At) -> ContentChange:
    """Compute the effect of a SlicesAppended on its target."""
    last = before.size_bytes // before.stripe_size_bytes
    old = view.content.patches(before.inode, last, last + 1)
    patches = tuple([RangePatches(index, old.get(index, b"") + packed) for index, packed in event.patches])
    allocated = before.allocated_bytes + sum(event.lengths_bytes)
    after = before.written(event.size_bytes, allocated, event.mtime_ns, at.sequence)
    return ContentChange(after, (), event.stripes, (), (), patches=patches)
