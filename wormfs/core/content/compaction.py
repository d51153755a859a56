"""Reads what the rule of compaction needs from the state, and commits the moves of ranges.

A move does not depend on the file's `change`, only on the layers of its own ranges. So it succeeds while a
program writes elsewhere in the file. The bytes stay the same, so a commit that a writer has planned from the
old map is still right.

If all snapshots show a file's content as it is now, they follow its moves. Otherwise they keep the old
layers, so what the newest one shows counts as shared.
"""

import hashlib
from collections.abc import Collection, Sequence
from typing import NamedTuple

from wormfs.core.content.packs import pieces_in_pack
from wormfs.core.content.relocation import needed_runs, new_stripe
from wormfs.core.errors import InvalidError
from wormfs.core.events import Event, FilesPacked, NewFormatUsed, PatchesFolded
from wormfs.core.features import Feature
from wormfs.core.layout.compaction import Layers, Page, named_overlays, needs_a_look
from wormfs.core.layout.file_map import WrittenStripe, complete_stripe
from wormfs.core.layout.overlays import check_patches
from wormfs.core.layout.owners import snapshot_shows
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.patches import (
    is_pack,
    overlay_index,
    overlay_number,
    overlays_in,
    page_of,
)
from wormfs.core.model.records import Inode, RangePatches, Span, Stripe
from wormfs.core.namespace.space_settings import OFF, settings_for
from wormfs.core.shares.share_keys import check_encrypted
from wormfs.core.state import Decision, StateView, Touch


class MovedRanges(NamedTuple):
    """Ranges on one page of a file whose bytes were copied."""

    inode: int
    digest: bytes  # of their layers when the bytes were read
    patches: tuple[RangePatches, ...] = ()  # none: the new stripe is that of the one range
    keeps_stripes: bool = False


def _snapshots_follow(view: StateView, inode: int) -> bool:
    return view.features.has(Feature.DENSE_OVERLAYS) and view.relocation.is_shown_alike(inode)


def layers_of(view: StateView, row: Inode, indexes: Collection[int]) -> list[Layers]:
    """The layers of some ranges on one page."""
    content, inode, size = view.content, row.inode, row.stripe_size_bytes
    patches = {index: content.patches(inode, index, index + 1).get(index, b"") for index in indexes}
    first = overlay_index(page_of(min(indexes, default=0)))
    named = [content.stripe(inode, first + number) for number in overlays_in(b"".join(patches.values()))]
    overlays = {overlay_number(each.index): each for each in named if each}
    in_snapshot = 0 if _snapshots_follow(view, inode) else view.relocation.in_newest_snapshot(inode)
    return [
        Layers(
            index,
            content.stripe(inode, index),
            packed,
            named_overlays(packed, overlays),
            tuple(
                Span(offset - index * size, length)
                for offset, length in content.inline_spans(inode, index * size, (index + 1) * size)
            ),
            in_snapshot,
        )
        for index, packed in patches.items()
    ]


def digest_of(view: StateView, row: Inode, indexes: Collection[int]) -> bytes:
    """It changes when one of these ranges does, or when a copy or a snapshot begins to share it."""
    digest, size = hashlib.blake2b(digest_size=16), row.stripe_size_bytes
    for layers in layers_of(view, row, indexes):
        digest.update(repr(layers).encode())
        start = layers.range_index * size
        for _, data, _ in view.content.inline_ranges(row.inode, start, start + size) if layers.inline else ():
            digest.update(data if isinstance(data, bytes) else b"%d %b" % (data.start_bytes, data.ciphertext))
    return digest.digest()


def read_page(view: StateView, row: Inode, number: int) -> Page:
    """A page of a file's map, for the rule."""
    content, first = view.content, number * FILE_MAP_PAGE_DEFAULT
    end = first + FILE_MAP_PAGE_DEFAULT
    cut = [each.index for each in content.stripes_from(row.inode, first, -1, end) if needs_a_look(each, b"")]
    ranges = layers_of(view, row, sorted({*cut, *content.patches(row.inode, first, end)}))
    stripes = {each.index: each for layers in ranges for each in (layers.stripe, *layers.overlays) if each}
    settings = settings_for(view, row)
    return Page(
        ranges,
        row.stripe_size_bytes,
        view.policies.all[row.policy].k,
        frozenset([each.stripe_id for each in stripes.values() if _is_shared(view, row, each, ranges)]),
        settings.compression != OFF,
        settings.dedup != OFF,
        view.features.has(Feature.DENSE_OVERLAYS),
    )


def _is_shared(view: StateView, row: Inode, stripe: Stripe, ranges: Sequence[Layers]) -> bool:
    """Whether the file's bytes in a stripe would stay on the disks if the file dropped it."""
    if ranges[0].in_snapshot and snapshot_shows(view, row.inode, stripe):
        return True
    if not is_pack(stripe.index):
        return bool(stripe.file) and view.content.owner_count(stripe.stripe_id, 2) > 1
    uses = view.relocation.pack_uses(stripe.stripe_id)
    if uses is None:
        return True
    others = needed_runs([each for each in uses if (each.inode, each.snapshot) != (row.inode, 0)])
    own = [span for layers in ranges for span in pieces_in_pack(layers.patches)]
    return any(a.offset_bytes < b.end_bytes and b.offset_bytes < a.end_bytes for a in own for b in others)


def decide_compact(
    view: StateView, *, holder: int, share: int, stripe: WrittenStripe, files: Sequence[MovedRanges]
) -> Decision:
    """Let ranges use a new stripe, overlay or pack. Their bytes, times and `change` stay the same.

    Leaves out ranges that have changed, and files with another share or policy by now. No events if none is
    left: then the caller must abandon the stripe. Raises InvalidError, NoKeyError, NotSupportedError.
    """
    allocation = view.allocations.get(stripe.stripe_id)
    folded: list[PatchesFolded] = []
    for inode, digest, patches, keeps_stripes in files:
        row = view.inodes.get(inode)
        if row is None or allocation is None or (row.share, row.policy) != (share, allocation.policy):
            continue
        if digest_of(view, row, [each.index for each in patches] or [stripe.index]) != digest:
            continue
        if patches:
            index = overlay_index(page_of(patches[0].index), min(overlays_in(patches[0].packed)))
            whole = new_stripe(view, row, holder, stripe)._replace(index=index)
            end_bytes = check_patches(view, row, whole, patches, replace=True)
        else:
            check_encrypted(view, row, [stripe.encryption], ())
            whole = complete_stripe(view, row, holder, stripe)
            end_bytes = whole.index * row.stripe_size_bytes + whole.valid_bytes
        if end_bytes > row.size_bytes:
            raise InvalidError.at(inode, f"data up to {end_bytes} in a file of {row.size_bytes} bytes")
        folded.append(PatchesFolded(inode, (whole,), patches, keeps_stripes, _snapshots_follow(view, inode)))
    if not folded:
        return Decision(())
    events: tuple[Event, ...] = (NewFormatUsed(), *folded) if folded[0].patches else tuple(folded)
    if is_pack((whole := folded[0].stripes[0]).index):
        events += (FilesPacked((), (), (whole._replace(index=overlay_index(0)),), share),)
    touched = [Touch(each.inode, (), True, True) for each in folded]
    # Only a change of nothing but the map reaches the file's numbers in snapshots.
    touched += [Touch(each.inode, (), False, True) for each in folded if each.with_snapshots]
    return Decision(events, touched=tuple(dict.fromkeys(touched)))
