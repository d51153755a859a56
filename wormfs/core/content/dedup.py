"""Rules for dedup: the owners of a stripe become owners of an equal one (docs/use/space.md).

The rules cannot see the bytes. The master compares them before it asks for a merge, and stripes never change.
"""

from collections import Counter
from collections.abc import Callable, Collection
from typing import NamedTuple

from wormfs.core.events import NewFormatUsed, StripeHashed, StripesMerged
from wormfs.core.layout.owners import is_in_snapshot, owners_of, snapshot_shows, tell_owners
from wormfs.core.limits import INLINE_MAX_BYTES
from wormfs.core.model.encryption import Encryption
from wormfs.core.model.patches import (
    OVERLAY_FIRST_INDEX,
    PACK_NUMBER,
    is_pack,
    overlay_index,
    page_of,
    unpack,
)
from wormfs.core.model.records import FileStripe, Inode, Stripe
from wormfs.core.placement.survival import servers_outlived
from wormfs.core.state import Decision, StateView

OWNERS_MAX = 1024
"""Dedup gives a stripe no more owners: the mover switches all of them in one event."""
CANDIDATES_MAX = 32
"""Of stripes with one digest, only the newest are tried."""


class PackedTail(NamedTuple):
    """All bytes of a file's last range, which lie in a pack. It may be the whole file."""

    inode: int
    change: int  # of the file
    range_index: int
    length_bytes: int
    pack: Stripe
    offset_bytes: int  # in the pack

    @property
    def place(self) -> tuple[int, int]:
        """Tails with the same place share their bytes already."""
        return self.pack.stripe_id, self.offset_bytes


def packed_tail(view: StateView, inode: int) -> PackedTail | None:
    """A file's tail, if it is in a pack, unchanged, and long enough for a stripe of its own."""
    row = view.inodes.get(inode)
    if row is None or not row.nlink or is_in_snapshot(inode):
        return None
    index, length_bytes = divmod(row.size_bytes, row.stripe_size_bytes)
    pack = view.content.stripe(inode, overlay_index(page_of(index)))
    if pack is None or length_bytes <= INLINE_MAX_BYTES or view.content.stripe(inode, index) is not None:
        return None
    if snapshot_shows(view, inode, pack):  # a stripe would only add to what the snapshot keeps
        return None
    patches = list(unpack(view.content.patches(inode, index, index + 1).get(index, b"")))
    if [each[:3] for each in patches] != [(0, length_bytes, PACK_NUMBER)]:
        return None
    if view.content.inline_bytes(inode, row.size_bytes - length_bytes, row.size_bytes):
        return None
    return PackedTail(inode, row.change, index, length_bytes, pack, patches[0][3])


def has_twin(view: StateView, row: Inode, digest: bytes) -> bool:
    """Whether a stripe with this digest has the share and the policy of a file, and takes more owners."""
    for noted in view.stripe_notes.with_digest(digest, CANDIDATES_MAX):
        twin = find_stripe(view, noted.inode, noted.stripe_index, noted.stripe_id)
        owner = twin and view.inodes.get(twin.inode)
        is_alike = twin and owner and (owner.share, twin.stripe.policy) == (row.share, row.policy)
        if is_alike and view.content.owner_count(noted.stripe_id, OWNERS_MAX) < OWNERS_MAX:
            return True
    return False


def find_stripe(view: StateView, inode: int, index: int, stripe_id: int) -> FileStripe | None:
    """A stripe as it is now, at a file that has it. It was at this place before. None: no file has it."""
    stripe = None if is_in_snapshot(inode) else view.content.stripe(inode, index)
    if stripe is not None and stripe.stripe_id == stripe_id:
        return FileStripe(inode, stripe)
    return next((each for each in view.content.owners(stripe_id, 1) if not is_in_snapshot(each.inode)), None)


def _key(stripe: Stripe) -> int:
    return Encryption.unpack(stripe.encryption).key if stripe.encryption else 0


def is_candidate(stripe: Stripe) -> bool:
    """Whether dedup looks at a stripe. Of overlays only those that were shared, as in a joined file."""
    return stripe.index < OVERLAY_FIRST_INDEX or (bool(stripe.file) and not is_pack(stripe.index))


def may_merge(view: StateView, one: FileStripe, other: FileStripe) -> bool:
    """Whether two stripes may become one if their bytes are equal.

    They must have one length, policy and key, and all their files must be in one share, or all in none.
    """
    a, b = one.stripe, other.stripe
    if a.stripe_id == b.stripe_id or not (is_candidate(a) and is_candidate(b)):
        return False
    if (a.length_bytes, a.policy, _key(a)) != (b.length_bytes, b.policy, _key(b)):
        return False
    if sum([view.content.owner_count(each.stripe_id, OWNERS_MAX) or 1 for each in (a, b)]) > OWNERS_MAX:
        return False
    files = {owner.inode for each in (one, other) for owner in owners_of(view, *each)}
    rows = [view.inodes.get(inode) for inode in files if not is_in_snapshot(inode)]
    return not view.shares.unmarked and len({row.share for row in rows if row is not None}) == 1


def twins_of(view: StateView, each: FileStripe, digest: bytes) -> list[FileStripe]:
    """The stripes with this digest that a stripe may be merged with."""
    found = [
        find_stripe(view, noted.inode, noted.stripe_index, noted.stripe_id)
        for noted in view.stripe_notes.with_digest(digest, CANDIDATES_MAX)
    ]
    return [twin for twin in found if twin is not None and may_merge(view, each, twin)]


def is_as_safe(kept: Stripe, freed: Stripe, unsound: Collection[int], node_of: Callable[[int], int]) -> bool:
    """Whether `kept` survives the loss of as many disks and nodes as `freed`.

    `unsound`: disks that are offline or are being emptied. `kept` may have no chunk on them.
    """

    def nodes_survived(stripe: Stripe) -> int:
        return servers_outlived(Counter(map(node_of, stripe.disks)).values(), stripe.m)

    if kept.m < freed.m or any(disk in unsound for disk in kept.disks):
        return False
    return any(disk in unsound for disk in freed.disks) or nodes_survived(kept) >= nodes_survived(freed)


def decide_note_hash(view: StateView, each: FileStripe, digest: bytes) -> Decision:
    """Note a stripe's fingerprint. No events if no file has the stripe any more."""
    now = find_stripe(view, each.inode, each.stripe.index, each.stripe.stripe_id)
    if now is None:
        return Decision(())
    return Decision(
        (NewFormatUsed(), StripeHashed(now.inode, now.stripe.index, now.stripe.stripe_id, digest))
    )


def decide_merge(view: StateView, *, freed: FileStripe, kept: FileStripe) -> Decision:
    """Let all owners of one stripe use another one with the same bytes. No file's content or times change.

    Both stripes are given as they were when they were compared. No events if one of the files has another
    stripe by now, if chunks of `kept` have moved, or if the two may not be merged any more.
    """
    old = view.content.stripe(freed.inode, freed.stripe.index)
    new = view.content.stripe(kept.inode, kept.stripe.index)
    if old is None or new is None or old.stripe_id != freed.stripe.stripe_id:
        return Decision(())
    if (new.stripe_id, new.disks) != (kept.stripe.stripe_id, kept.stripe.disks):
        return Decision(())
    if not may_merge(view, FileStripe(freed.inode, old), FileStripe(kept.inode, new)):
        return Decision(())
    event = StripesMerged(freed.inode, old.index, kept.inode, new.index)
    return Decision((NewFormatUsed(), event), touched=tell_owners(view, freed.inode, old))
