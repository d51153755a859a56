"""Rules for holes: ranges of a file that hold no bytes and read as zeros.

A range without a stripe, a patch or an inline range is a hole. Within a stripe, `Stripe.holes` lists the
ranges that were punched after the write. The stripe's chunks stay unchanged until all of its data is punched.
Invariants: holes of a stripe are sorted, do not touch each other and end below its `valid_bytes`.

Only whole blocks of the file (HOLE_BLOCK_BYTES) become holes, as on ext4, so a stripe has few of them. A
hole is shorter than a block only where the block continues in the next stripe.
To clear a part of a block, the client writes zeros there.
"""

from collections.abc import Iterable, Sequence

from wormfs.core.errors import InvalidError, NotSupportedError, TooLargeError
from wormfs.core.events import HolePunched, RangeCopied
from wormfs.core.layout.overlays import cut_patches
from wormfs.core.limits import FILE_SIZE_MAX_BYTES, HOLE_BLOCK_BYTES
from wormfs.core.model.inline_xattrs import without_capability
from wormfs.core.model.records import InlineRange, Inode, Span, Stripe
from wormfs.core.state import At, ContentChange, StateView

KEEP_SIZE, PUNCH_HOLE, ZERO_RANGE = 1, 2, 16
"""Modes of fallocate(2)."""
NEEDLESS_SHARE = 16
"""A new stripe may have its length divided by this in bytes that a patch would not have to store."""


def check_allocation(mode: int, offset_bytes: int, length_bytes: int) -> None:
    """Check the arguments of fallocate(2), as Linux does.

    Raises InvalidError, NotSupportedError (other modes than those above), TooLargeError.
    """
    if length_bytes < 1 or offset_bytes < 0:
        raise InvalidError(f"{length_bytes} bytes at {offset_bytes} cannot be allocated")
    if mode not in (0, KEEP_SIZE, PUNCH_HOLE | KEEP_SIZE, ZERO_RANGE, ZERO_RANGE | KEEP_SIZE):
        raise NotSupportedError(f"allocation mode {mode}: extending, punching and zeroing are supported")
    if offset_bytes + length_bytes > FILE_SIZE_MAX_BYTES:
        raise TooLargeError(f"no file may reach past {FILE_SIZE_MAX_BYTES} bytes")


def whole_blocks(offset_bytes: int, end_bytes: int, size_bytes: int) -> Span:
    """The whole blocks in [offset, end) of a file; the one at the file's end may be short."""
    start = -(-offset_bytes // HOLE_BLOCK_BYTES) * HOLE_BLOCK_BYTES
    end = end_bytes if end_bytes >= size_bytes else end_bytes // HOLE_BLOCK_BYTES * HOLE_BLOCK_BYTES
    return Span(start, max(0, end - start))


def holes_between(held: Iterable[tuple[int, int]], end_bytes: int) -> tuple[Span, ...]:
    """The whole blocks below `end_bytes` that no range of `held` (start, end; sorted) touches."""
    holes = []
    position = 0
    for start, end in (*held, (end_bytes, end_bytes)):
        hole = whole_blocks(position, start, end_bytes + 1)
        if hole.length_bytes:
            holes.append(hole)
        position = max(position, end)
    return tuple(holes)


def is_dense(data_bytes: int, length_bytes: int) -> bool:
    """Whether data that ends at `length_bytes` of a range is worth a stripe, which stores holes as zeros."""
    return (length_bytes - data_bytes) * NEEDLESS_SHARE <= length_bytes


def first_data(held: Iterable[tuple[int, int]], position_bytes: int) -> Span | None:
    """The first data that ends after a position, in whole blocks. `held`: sorted ranges (start, end)."""
    found = None
    for start, end in held:
        low = start // HOLE_BLOCK_BYTES * HOLE_BLOCK_BYTES
        high = -(-end // HOLE_BLOCK_BYTES) * HOLE_BLOCK_BYTES
        if high <= position_bytes:
            continue
        if found is None:
            found = Span(low, high - low)
        elif low <= found.end_bytes:
            found = Span(found.offset_bytes, max(found.end_bytes, high) - found.offset_bytes)
        else:
            break
    return found


def check_holes(stripe_id: int, holes: Sequence[Span], valid_bytes: int) -> None:
    """Check the holes that a client reports for a stripe. Raises InvalidError unless the invariants hold."""
    if len(holes) > valid_bytes // HOLE_BLOCK_BYTES + 1:
        raise InvalidError(f"stripe {stripe_id}: {len(holes)} holes in {valid_bytes} bytes are too many")
    position = -1
    for hole in holes:
        if hole.offset_bytes <= position or hole.length_bytes < 1:
            raise InvalidError(
                f"stripe {stripe_id}: the hole at {hole.offset_bytes} is empty or out of order"
            )
        position = hole.end_bytes
    if position >= valid_bytes:
        raise InvalidError(f"stripe {stripe_id}: its last hole reaches the end of its bytes")


def cut_stripe(stripe: Stripe, valid_bytes: int) -> Stripe | None:
    """The stripe, cut to its first `valid_bytes` bytes; None when no data is left."""
    valid = min(valid_bytes, stripe.valid_bytes)
    holes = [
        Span(hole.offset_bytes, min(hole.length_bytes, valid - hole.offset_bytes))
        for hole in stripe.holes
        if hole.offset_bytes < valid
    ]
    if holes and holes[-1].end_bytes == valid:
        valid = holes.pop().offset_bytes
    return stripe._replace(valid_bytes=valid, holes=tuple(holes)) if valid > 0 else None


def punch_stripe(stripe: Stripe, start_bytes: int, end_bytes: int) -> Stripe | None:
    """The stripe with one more hole at [start, end); None when no data is left."""
    apart = []
    for hole in stripe.holes:
        if hole.end_bytes < start_bytes or hole.offset_bytes > end_bytes:
            apart.append(hole)
        else:
            start_bytes = min(start_bytes, hole.offset_bytes)
            end_bytes = max(end_bytes, hole.end_bytes)
    holes = tuple(sorted((*apart, Span(start_bytes, end_bytes - start_bytes))))
    return cut_stripe(stripe._replace(holes=holes), stripe.valid_bytes)


def rewritten(
    before: Inode,
    event: HolePunched | RangeCopied,
    at: At,
    allocated_bytes: int,
    removed: Iterable[Span],
    added: Iterable[InlineRange],
) -> Inode:
    """A file's row after a range got other content. `allocated_bytes`: before its inline ranges changed."""
    allocated_bytes += sum([len(each.data) for each in added]) - sum([span.length_bytes for span in removed])
    return before._replace(
        target=without_capability(before.inline_xattrs),
        size_bytes=event.size_bytes,
        allocated_bytes=allocated_bytes,
        mtime_ns=event.mtime_ns,
        ctime_ns=max(at.time_ns, event.mtime_ns),
        change=at.sequence,
    )


def plan_punch(view: StateView, before: Inode, event: HolePunched, at: At) -> ContentChange:
    """Compute the effect of a HolePunched: stripes to free, new holes in stripes, inline ranges to cut."""
    size = before.stripe_size_bytes
    start, end = event.offset_bytes, event.offset_bytes + event.length_bytes
    freed: list[Stripe] = []
    stripes: list[Stripe] = []
    removed: list[Span] = []
    inline: list[InlineRange] = []
    allocated = before.allocated_bytes
    if start < min(end, before.size_bytes):
        for stripe in view.content.stripes_from(before.inode, start // size, end_index=-(-end // size)):
            base = stripe.index * size
            low, high = max(0, start - base), min(stripe.valid_bytes, end - base)
            left = punch_stripe(stripe, low, high) if low < high else stripe
            if left is None:
                freed.append(stripe)
            elif left != stripe:
                stripes.append(left)
            allocated -= stripe.held_bytes - (left.held_bytes if left is not None else 0)
        for span in view.content.inline_spans(before.inode, start // size * size, end):
            if span.end_bytes > start:
                removed.append(span)
                inline += _around(view, before.inode, span, start, end)
    after = rewritten(before, event, at, allocated, removed, inline)
    change = ContentChange(after, tuple(freed), tuple(stripes), tuple(removed), tuple(inline))
    return cut_patches(view, change, start, min(end, before.size_bytes))


def _around(view: StateView, inode: int, span: Span, start: int, end: int) -> list[InlineRange]:
    """The parts of an inline range outside of [start, end)."""
    if start <= span.offset_bytes and span.end_bytes <= end:
        return []
    data = view.content.inline_data(inode, span.offset_bytes)
    parts = (
        InlineRange(span.offset_bytes, data[: max(0, start - span.offset_bytes)]),
        InlineRange(end, data[end - span.offset_bytes :] if end < span.end_bytes else b""),
    )
    return [part for part in parts if part.data]
