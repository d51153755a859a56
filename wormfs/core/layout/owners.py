"""Who needs a stripe. Files share stripes after a copy; a stripe is garbage when its last owner drops it.

An *owner* is a place in a file: a row of the file's map that names the stripe. Owners of one stripe agree
in all but `index`, `valid_bytes` and `holes`, so each of them can be truncated or punched by itself.

Chunks are named by the inode that they were written for, and keep this name when that file is gone.
`Stripe.file` is this inode. It is 0 as long as a stripe has only ever had one owner: then the owner's inode
names the chunks, and no other owner must be searched for.

A stripe that a file drops while a snapshot shows it gets an owner with a made-up inode number
(core/model/snapshot_inodes.py).
"""

from collections.abc import Iterable

from wormfs.core.model.records import FileStripe, Stripe
from wormfs.core.model.snapshot_inodes import MADE_UP
from wormfs.core.state import State, StateView, Touch
from wormfs.core.types import ChunkKey


def chunk_key(inode: int, stripe: Stripe, chunk_index: int) -> ChunkKey:
    """The name of a chunk. `inode`: any owner's."""
    return ChunkKey(stripe.file or inode, stripe.stripe_id, chunk_index)


def is_in_snapshot(inode: int) -> bool:
    """Whether a number is made up for what a snapshot keeps or shows."""
    return inode >= MADE_UP


def owners_of(view: StateView, inode: int, stripe: Stripe) -> list[FileStripe]:
    """All owners of a stripe of `inode`."""
    return view.content.owners(stripe.stripe_id) if stripe.file else [FileStripe(inode, stripe)]


def snapshot_shows(view: StateView, inode: int, stripe: Stripe) -> bool:
    """Whether a snapshot would keep a stripe of a real file if the file dropped it."""
    number = view.relocation.in_newest_snapshot(inode)
    shown = view.content.stripe(number, stripe.index) if number else None
    return shown is not None and shown.stripe_id == stripe.stripe_id


def is_shared(view: StateView, inode: int, stripe: Stripe) -> bool:
    """Whether a stripe would stay on the disks if a real file dropped it at this place."""
    has_others = bool(stripe.file) and view.content.owner_count(stripe.stripe_id, 2) > 1
    return has_others or snapshot_shows(view, inode, stripe)


def tell_owners(view: StateView, inode: int, stripe: Stripe) -> tuple[Touch, ...]:
    """The file maps that sessions must drop because a stripe's chunks change, although its bytes do not."""
    files = dict.fromkeys([owner.inode for owner in owners_of(view, inode, stripe)])
    return tuple([Touch(each, attributes=False, data=True) for each in files])


def release(state: State, inode: int, stripes: Iterable[Stripe]) -> None:
    """A file does not need these stripes any more: their rows are gone already, or name other stripes.

    The chunks of a stripe are garbage now unless other files need them. Every function that takes stripes out
    of files must call this, and nothing else makes committed chunks garbage.
    """
    for stripe in {stripe.stripe_id: stripe for stripe in stripes}.values():  # a file may have had one twice
        may_have_owners = stripe.file or state.snapshots.by_number  # a snapshot may just have become one
        if not may_have_owners or not state.content.owners(stripe.stripe_id, 1):
            state.garbage.add(stripe.file or inode, stripe.stripe_id, stripe.disks)
            if stripe.compressed_bytes:
                state.content.forget_compressed(stripe)
            state.stripe_notes.forget(stripe.stripe_id)
        else:
            state.stripe_notes.note_released(stripe.stripe_id)


def replace(state: State, inode: int, old: Stripe, new: Stripe) -> None:
    """Put `new`, written for `inode` with the same bytes, in the place of `old` at all of its owners."""
    owners = owners_of(state, inode, old)
    file = inode if len(owners) > 1 or inode >= MADE_UP else 0
    state.stripe_notes.follow(old.stripe_id, new.stripe_id, inode, old.index)
    _switch(state, owners, new._replace(file=file))
    release(state, inode, [old])


def merge(state: State, inode: int, old: Stripe, kept: FileStripe) -> None:
    """Put a stripe of another place, which has the same bytes, in the place of `old` at all of its owners."""
    source, new = kept
    state.content.share_stripes(source, new.index, new.index + 1)
    _switch(state, owners_of(state, inode, old), new._replace(file=new.file or source))
    release(state, inode, [old])


def _switch(state: State, owners: Iterable[FileStripe], new: Stripe) -> None:
    for owner, place in owners:
        here = new._replace(index=place.index, valid_bytes=place.valid_bytes, holes=place.holes)
        state.content.move_stripe(owner, here)
