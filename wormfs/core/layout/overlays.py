"""Rules for overlays and their patches (core/model/patches.py has the words).

An overlay is a row of its file's stripes like any other. So repair, jobs, fsck and garbage need no rules
for it. Invariants:
- Each patch names an overlay of its own page, and lies within that overlay, its stripe's range and the file.
- At least one patch names each overlay. The event that removes the last one frees the overlay.
- `allocated_bytes` counts the patches, not the overlays.
"""

from collections.abc import Collection, Mapping, Sequence

from wormfs.core.errors import InvalidError, NotSupportedError
from wormfs.core.features import Feature
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT, PAGE_OVERLAYS_MAX, RANGE_PATCHES_MAX
from wormfs.core.model.patches import (
    OVERLAY_FIRST_INDEX,
    OVERLAY_PAGES,
    PATCH_BYTES,
    overlay_index,
    overlay_number,
    overlays_in,
    page_of,
    patched_bytes,
    unpack,
    unused,
    without,
)
from wormfs.core.model.records import Inode, RangePatches, Stripe
from wormfs.core.state import ContentChange, StateView


def check_patches(
    view: StateView, row: Inode, overlay: Stripe, patches: Sequence[RangePatches], *, replace: bool = False
) -> int:
    """Check a new overlay and its patches. Returns the file offset where the last patch ends.

    `replace`: they take the place of all that their ranges have.
    Raises InvalidError; NotSupportedError if the map has no space for them, or the cluster lacks the feature.
    """
    if replace and not view.features.has(Feature.DENSE_OVERLAYS):
        raise NotSupportedError.at(row.inode, "patches replace no range until `wormfs upgrade finalize`")
    page, number = page_of(overlay.index), overlay_number(overlay.index)
    indexes = {each.index for each in patches}
    if overlay.index < OVERLAY_FIRST_INDEX or len(indexes) < len(patches):
        raise InvalidError.at(row.inode, "patches need an overlay, and name each stripe once")
    if not (
        has_space(view, row.inode, [overlay]) or (replace and _frees_space(view, row.inode, overlay, indexes))
    ):
        raise NotSupportedError.at(row.inode, f"page {page} of its map takes no more overlays")
    size, end = row.stripe_size_bytes, 0
    for index, packed in patches:
        if index // FILE_MAP_PAGE_DEFAULT != page or not packed or len(packed) % PATCH_BYTES:
            raise InvalidError.at(row.inode, f"the patches of stripe {index} are cut, or on another page")
        old = b"" if replace else view.content.patches(row.inode, index, index + 1).get(index, b"")
        if len(old) + len(packed) > RANGE_PATCHES_MAX * PATCH_BYTES:
            raise NotSupportedError.at(row.inode, f"stripe {index} takes no more patches")
        for start, length, named, at in unpack(packed):
            if named != number or not length or start + length > size or at + length > overlay.valid_bytes:
                raise InvalidError.at(row.inode, f"a patch is outside of stripe {index} or its overlay")
            end = max(end, index * size + start + length)
    return end


def _frees_space(view: StateView, inode: int, overlay: Stripe, replaced: Collection[int]) -> bool:
    """As `has_space`, for an overlay whose patches replace those of the ranges with these indexes."""
    first = page_of(overlay.index) * FILE_MAP_PAGE_DEFAULT
    ranges = view.content.patches(inode, first, first + FILE_MAP_PAGE_DEFAULT)
    staying = overlays_in(b"".join([ranges[index] for index in ranges if index not in replaced]))
    is_free = overlay_number(overlay.index) not in staying and page_of(overlay.index) < OVERLAY_PAGES
    return is_free and len(staying) < PAGE_OVERLAYS_MAX


def has_space(view: StateView, inode: int, overlays: Sequence[Stripe]) -> bool:
    """Whether a file can take these overlays: no page gets too many, and no other overlay has their place."""
    pages = [page_of(overlay.index) for overlay in overlays]
    for page in set(pages):
        held = view.content.stripe_count(inode, overlay_index(page), overlay_index(page + 1))
        if page >= OVERLAY_PAGES or held + pages.count(page) > PAGE_OVERLAYS_MAX:
            return False
    return all(
        (view.content.stripe(inode, each.index) or each).stripe_id == each.stripe_id for each in overlays
    )


def add_patches(view: StateView, change: ContentChange, patches: Sequence[RangePatches]) -> ContentChange:
    """Extend a change: these patches lie over older ones. They replace the inline data of their ranges."""
    row, removed, put = change.inode, [], []
    size, allocated = row.stripe_size_bytes, row.allocated_bytes
    for index, packed in patches:
        old = b""
        if row.allocated_bytes:  # a new file has nothing to look for
            removed += view.content.inline_spans(row.inode, index * size, (index + 1) * size)
            old = view.content.patches(row.inode, index, index + 1).get(index, b"")
        put.append(RangePatches(index, old + packed))
        allocated += patched_bytes(packed)
    after = row._replace(allocated_bytes=allocated - sum([span.length_bytes for span in removed]))
    return change._replace(inode=after, removed=tuple(removed), patches=tuple(put))


def swap_patches(view: StateView, change: ContentChange, patches: Sequence[RangePatches]) -> ContentChange:
    """Extend a change that brings an overlay: its patches replace all others of their ranges."""
    inode, old = change.inode.inode, dict[int, bytes]()
    for index, _ in patches:
        old |= view.content.patches(inode, index, index + 1)
    change = replace_patches(view, change, old, dict(patches))
    displaced = view.content.stripe(inode, change.stripes[0].index)  # all packs of a page have one index
    return change._replace(freed=change.freed + ((displaced,) if displaced else ()), patches=tuple(patches))


def replace_patches(
    view: StateView, change: ContentChange, old: Mapping[int, bytes], new: Mapping[int, bytes]
) -> ContentChange:
    """Extend a change: the `old` patches go, the `new` ones come; both by stripe index. Frees overlays."""
    if old == new:
        return change
    row = change.inode
    put = dict.fromkeys(old, b"") | dict(new)
    doubtful: dict[int, set[int]] = {}  # overlays that lose patches, by page
    for index, packed in old.items():
        doubtful.setdefault(page_of(index), set()).update(overlays_in(packed))
    freed = list(change.freed)
    for page, numbers in doubtful.items():
        indexes = range(page * FILE_MAP_PAGE_DEFAULT, (page + 1) * FILE_MAP_PAGE_DEFAULT)
        held = view.content.patches(row.inode, indexes.start, indexes.stop)
        held |= {index: put[index] for index in indexes if index in put}
        gone = sorted(unused(numbers, held.values()))
        freed += filter(None, [view.content.stripe(row.inode, overlay_index(page, each)) for each in gone])
    added_bytes = sum(map(patched_bytes, new.values())) - sum(map(patched_bytes, old.values()))
    return change._replace(
        inode=row._replace(allocated_bytes=row.allocated_bytes + added_bytes),
        freed=tuple(freed),
        patches=tuple(map(RangePatches._make, put.items())),
    )


def cut_patches(view: StateView, change: ContentChange, start_bytes: int, end_bytes: int) -> ContentChange:
    """Extend a change: no patch lies in the bytes [start, end) of the file any more."""
    if start_bytes >= end_bytes:
        return change
    size = change.inode.stripe_size_bytes
    old = view.content.patches(change.inode.inode, start_bytes // size, -(-end_bytes // size))
    new = {
        index: without(old[index], start_bytes - index * size, end_bytes - index * size)
        for index in (start_bytes // size, end_bytes // size)
        if index in old
    }
    return replace_patches(view, change, old, new)


def copied_patches(
    view: StateView, source: int, source_first: int, count: int, first: int
) -> tuple[dict[int, bytes], list[Stripe]]:
    """The patches of `count` stripes of a file, and their overlays, for a copy at index `first`."""
    patches = {}
    places: dict[int, int] = {}  # indexes of overlays: in the copy -> in the source
    for source_index, packed in view.content.patches(source, source_first, source_first + count).items():
        index = source_index - source_first + first
        patches[index] = packed
        to, of = overlay_index(page_of(index)), overlay_index(page_of(source_index))
        for number in overlays_in(packed):
            known = places.setdefault(to + number, of + number)
            if known != of + number and _id_at(view, source, known) != _id_at(view, source, of + number):
                raise NotSupportedError.at(source, "two overlays of a range have one number")
    found = [(index, view.content.stripe(source, places[index])) for index in sorted(places)]
    return patches, [each._replace(index=index, file=each.file or source) for index, each in found if each]


def _id_at(view: StateView, inode: int, index: int) -> int:
    stripe = view.content.stripe(inode, index)
    return stripe.stripe_id if stripe is not None else 0
