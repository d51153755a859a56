"""Rules for moving bytes of files to a new stripe: out of the metadata, and out of partly dead packs.

Neither move depends on a file's `change`, only on the bytes that move. So both succeed while programs write
to the file. No row of an inode changes: a patch counts in `allocated_bytes` as the inline range did.

Moving inline ranges needs no recall. It frees no stripe, so a map from before still gives the right bytes. A
writer with such a map may store the moved bytes once more, which replaces or hides the new patches.

Inline ranges that only snapshots keep move in the same way, under the file's number in the newest snapshot
that shows them (KeptInline). The maps of all snapshots that show them change, and no other.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import accumulate
from typing import NamedTuple

from wormfs.core.content.packs import PACK_INDEX, pieces_in_pack
from wormfs.core.errors import DataLossError, InvalidError
from wormfs.core.events import InlineMoved, NewFormatUsed, PacksMerged
from wormfs.core.layout import owners
from wormfs.core.layout.compaction import MOVED_PIECES_MAX
from wormfs.core.layout.file_map import WrittenStripe, complete_stripe
from wormfs.core.limits import PAGE_OVERLAYS_MAX, RANGE_PATCHES_MAX
from wormfs.core.model.patches import (
    OVERLAY_PAGES,
    PACK_NUMBER,
    PATCH_BYTES,
    overlay_index,
    overlay_number,
    pack,
    page_of,
    patched_bytes,
    unpack,
)
from wormfs.core.model.records import InlineRange, Inode, RangePatches, Span, Stripe
from wormfs.core.model.relocation import PatchRow
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.core.model.stripe_notes import Pack
from wormfs.core.shares.share_keys import check_encrypted
from wormfs.core.state import ContentChange, Decision, State, StateView, Touch


class MovedPage(NamedTuple):
    """Inline ranges on one page of a file's map, whose bytes lie one after the other in a new stripe."""

    inode: int
    inline: Sequence[InlineRange]  # as they were read, in order
    offset_bytes: int  # in the stripe


def new_stripe(view: StateView, row: Inode, holder: int, stripe: WrittenStripe) -> Stripe:
    """The record of a stripe that was written as a pack: the file that names its chunks may be gone."""
    allocation = view.allocations.get(stripe.stripe_id)
    if allocation is None:
        raise InvalidError(f"the stripe {stripe.stripe_id} is not allocated to session {holder}")
    check_encrypted(view, row, [stripe.encryption], ())
    named = row._replace(inode=allocation.inode)
    return complete_stripe(view, named, holder, stripe._replace(index=PACK_INDEX))._replace(
        file=allocation.inode
    )


# --- inline data ----------------------------------------------------------------------------------


def takes_overlay(view: StateView, maps: Sequence[int], page: int) -> bool:
    """Whether the master may add an overlay to a page. It leaves half of the limit to the file's writer.

    `maps`: from RelocationView.showing.
    """
    held = [view.content.stripe_count(each, overlay_index(page), overlay_index(page + 1)) for each in maps]
    return bool(held) and page < OVERLAY_PAGES and max(held) < PAGE_OVERLAYS_MAX // 2


def takes_patches(view: StateView, maps: Sequence[int], index: int, count: int) -> bool:
    """The same for more patches over a stripe's range."""
    held = max([len(view.content.patches(each, index, index + 1).get(index, b"")) for each in maps])
    return held // PATCH_BYTES + count <= RANGE_PATCHES_MAX // 2


def is_free(view: StateView, maps: Sequence[int], index: int) -> bool:
    """Whether none of these maps has an overlay at an index."""
    return all(view.content.stripe(each, index) is None for each in maps)


def _patches_for(view: StateView, row: Inode, moved: MovedPage, number: int) -> list[RangePatches]:
    """Patches for those of the inline ranges that the file still has. Neighbours share a patch."""
    last = moved.inline[-1].offset_bytes
    present = {
        each[:2] for each in view.content.inline_ranges(row.inode, moved.inline[0].offset_bytes, last + 1)
    }
    ranges: dict[int, list[tuple[int, int, int, int]]] = {}
    at = moved.offset_bytes
    for offset, data, _ in moved.inline:
        if (offset, data) in present:
            index, start = divmod(offset, row.stripe_size_bytes)
            found = ranges.setdefault(index, [])
            if found and (found[-1][0] + found[-1][1], found[-1][3] + found[-1][1]) == (start, at):
                found[-1] = found[-1][0], found[-1][1] + len(data), number, found[-1][3]
            else:
                found.append((start, len(data), number, at))
        at += len(data)
    if at - moved.offset_bytes > row.stripe_size_bytes:
        raise InvalidError.at(row.inode, "the moved inline data does not fit into a stripe")
    return [RangePatches(index, pack(found)) for index, found in ranges.items()]


def decide_move_inline(
    view: StateView,
    *,
    holder: int,
    share: int,
    stripe: WrittenStripe,
    pages: Sequence[MovedPage],
    is_pack: bool,
) -> Decision:
    """Replace inline ranges by patches in a new pack, or else in a new overlay of one file.

    Leaves out inline ranges that have changed, and files with another share or policy by now. No events if
    nothing is left: then the caller must abandon the stripe. Raises InvalidError, NoKeyError.
    """
    allocation = view.allocations.get(stripe.stripe_id)
    number = PACK_NUMBER if is_pack else overlay_number(stripe.stripe_id)
    taken: list[tuple[Inode, RangePatches]] = []
    added = Counter[tuple[int, int]]()  # patches by file and range: one snapshot may show several of `pages`
    for moved in pages:
        row = view.inodes.get(moved.inode)
        if row is None or allocation is None or (row.share, row.policy) != (share, allocation.policy):
            continue
        if moved.offset_bytes + sum([len(each.data) for each in moved.inline]) > stripe.valid_bytes:
            raise InvalidError(f"inode {row.inode} reaches past the end of the stripe {stripe.stripe_id}")
        page = page_of(moved.inline[0].offset_bytes // row.stripe_size_bytes)
        maps = view.relocation.showing(row.inode, [each.offset_bytes for each in moved.inline])
        if takes_overlay(view, maps, page) and is_free(view, maps, overlay_index(page, number)):
            for each in _patches_for(view, row, moved, number):
                place = real_inode(row.inode), each.index
                added[place] += len(each.packed) // PATCH_BYTES
                if takes_patches(view, maps, each.index, added[place]):
                    taken.append((row, each))
    counts = accumulate([len(each.packed) // PATCH_BYTES for _, each in taken])
    taken = [each for each, count in zip(taken, counts, strict=True) if count <= MOVED_PIECES_MAX]
    if not taken:
        return Decision(())
    rows, patches = zip(*taken, strict=True)
    whole = new_stripe(view, rows[0], holder, stripe)
    event = InlineMoved(tuple([row.inode for row in rows]), patches, (whole,), share)
    return Decision((NewFormatUsed(), event))


def _spans_under(view: StateView, inode: int, ranges: Sequence[RangePatches]) -> list[Span]:
    row = view.inodes.get(inode)
    size = row.stripe_size_bytes if row is not None else 0
    spans = [
        span
        for index, packed in ranges
        for start, length, _, _ in unpack(packed)
        for span in view.content.inline_spans(inode, index * size + start, index * size + start + length)
    ]
    if sum([span.length_bytes for span in spans]) != sum([patched_bytes(each.packed) for each in ranges]):
        raise DataLossError(f"the log moves inline data of inode {inode}, which the state does not have")
    return spans


def apply_inline_moved(state: State, event: InlineMoved) -> None:
    """Raises DataLossError if the files lack the inline ranges."""
    (stripe,) = event.stripes
    number = next(unpack(event.patches[0].packed))[2]
    files: dict[int, list[RangePatches]] = {}
    for inode, patches in zip(event.inodes, event.patches, strict=True):
        if owners.is_in_snapshot(inode):
            overlay = stripe._replace(index=overlay_index(page_of(patches.index), number))
            state.relocation.replace_kept(inode, _spans_under(state, inode, [patches]), overlay, patches)
        else:
            files.setdefault(inode, []).append(patches)
    for inode, ranges in files.items():
        spans, content = _spans_under(state, inode, ranges), state.content
        pages = dict.fromkeys([page_of(each.index) for each in ranges])
        laid = [
            RangePatches(index, content.patches(inode, index, index + 1).get(index, b"") + packed)
            for index, packed in ranges
        ]
        overlays = [stripe._replace(index=overlay_index(page, number)) for page in pages]
        state.relocation.replace_inline(inode, spans, overlays, laid)
        if content.on_change is not None and (row := state.inodes.get(inode)):
            content.on_change(ContentChange(row, (), tuple(overlays), tuple(spans), (), patches=tuple(laid)))
    state.allocations.delete(stripe.stripe_id)
    if number == PACK_NUMBER:
        content_bytes = sum([patched_bytes(each.packed) for each in event.patches])
        state.stripe_notes.put_pack(Pack(stripe.stripe_id, event.share, content_bytes))


# --- merging packs --------------------------------------------------------------------------------


def needed_runs(uses: Iterable[PatchRow]) -> list[Span]:
    """The parts of a pack that files and snapshots need, in order. Each patch lies within one of them."""
    runs: list[Span] = []
    for span in sorted({span for row in uses for span in pieces_in_pack(row.packed)}):
        if runs and span.offset_bytes < runs[-1].end_bytes:
            start = runs[-1].offset_bytes
            runs[-1] = Span(start, max(runs[-1].end_bytes, span.end_bytes) - start)
        else:
            runs.append(span)
    return runs


def _moved_uses(view: StateView, stripe_id: int, runs: bytes) -> list[PatchRow] | None:
    """The rows that name a pack, with the places that `runs` gives. None: some bytes have no new place."""
    uses, table = view.relocation.pack_uses(stripe_id), list(unpack(runs))
    starts, moved = [start for start, *_ in table], []
    for row in uses or ():
        patches = list(unpack(row.packed))
        for position, (start, length, number, at) in enumerate(patches):
            if number == PACK_NUMBER:
                old, run_bytes, _, new = table[bisect_right(starts, at) - 1]
                if at < old or at + length > old + run_bytes:
                    return None
                patches[position] = start, length, number, at - old + new
        moved.append(row._replace(packed=pack(patches)))
    return moved or None


def decide_merge_packs(
    view: StateView, *, holder: int, share: int, stripe: WrittenStripe, packs: Iterable[tuple[int, bytes]]
) -> Decision:
    """Let all owners of some packs, snapshots included, use a new one. `packs`: as ids and runs in the event.

    Leaves out packs that are gone, or of which more is needed by now. No events if none is left: then the
    caller must abandon the new pack. Raises InvalidError, NoKeyError.
    """
    allocation = view.allocations.get(stripe.stripe_id)
    taken: dict[int, bytes] = {}
    touched: list[Touch] = []
    row = None
    for stripe_id, runs in packs:
        note, found = view.stripe_notes.pack(stripe_id), view.content.owners(stripe_id, 1)
        if note is None or allocation is None or not found or not _moved_uses(view, stripe_id, runs):
            continue
        if any(at + length > stripe.valid_bytes for _, length, _, at in unpack(runs)):
            raise InvalidError(f"the bytes of pack {stripe_id} reach past the end of pack {stripe.stripe_id}")
        inode, old = found[0]
        if (note.share, old.policy, bool(old.encryption)) == (
            share,
            allocation.policy,
            bool(stripe.encryption),
        ):
            taken[stripe_id], row = runs, view.relocation.last_row(inode)
            touched += owners.tell_owners(view, inode, old)
    if row is None:
        return Decision(())
    whole = new_stripe(view, row._replace(share=share), holder, stripe)
    event = PacksMerged(tuple(taken), tuple(taken.values()), (whole,), share)
    return Decision((event,), touched=tuple(dict.fromkeys(touched)))


def apply_packs_merged(state: State, event: PacksMerged) -> None:
    """Raises DataLossError if a pack is gone, or if other bytes of it are needed."""
    (new,) = event.stripes
    # All rows first: afterwards a file and its snapshot may have the new pack for two different old ones.
    moved = [_moved_uses(state, *each) for each in zip(event.stripe_ids, event.runs, strict=True)]
    for stripe_id, rows in zip(event.stripe_ids, moved, strict=True):
        if rows is None:
            raise DataLossError(f"the log merges pack {stripe_id}, which the state does not have so")
        for row in rows:
            state.relocation.move_patches(row)
        places = state.content.owners(stripe_id)
        for inode, place in places:
            state.content.move_stripe(inode, new._replace(index=place.index))
        owners.release(state, places[0].inode, [places[0].stripe])
    state.allocations.delete(new.stripe_id)
    state.stripe_notes.put_pack(Pack(new.stripe_id, event.share, sum(map(patched_bytes, event.runs))))
