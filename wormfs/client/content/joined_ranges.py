"""The layout of a stripe's range in a joined file (core/content/joining.py).

Such a range is made of stripes that lie side by side, and most of them reach into a neighbouring range.
Sequential readers fetch and cache these stripes whole, so each chunk is read and decoded once.
"""

from typing import NamedTuple

from wormfs.client.content.inode_state import InodeState
from wormfs.core.limits import JOINED_PATCHES_MAX
from wormfs.core.model.patches import is_pack, page_of
from wormfs.rpc.v1 import types_pb2

_BULK_SHARE = 4
"""A patch with this fraction of its overlay is worth fetching all of it."""


class Tile(NamedTuple):
    """The bytes [start, end) of a stripe's range, which one stripe or overlay provides."""

    start_bytes: int
    end_bytes: int
    stripe: types_pb2.Stripe
    shift_bytes: int  # add this to an offset in the range to get that in `stripe`
    is_bulk: bool  # a sequential reader needs much of `stripe`

    @property
    def cache_index(self) -> int:
        """Its stripe's place in the stripe cache. Ranges have the indexes from 0 on."""
        return -self.stripe.stripe_id

    def source(self, start_bytes: int, end_bytes: int) -> slice:
        """Where its stripe has the tile's part of the bytes [start, end) of the range."""
        low, high = max(start_bytes, self.start_bytes), min(end_bytes, self.end_bytes)
        return slice(low + self.shift_bytes, high + self.shift_bytes)


def tiles_of(state: InodeState, index: int) -> list[Tile]:
    """The tiles of a range, without its extents; they do not overlap. Empty if the range is not joined."""
    patches, size = state.patches(index), state.stripe_size_bytes
    if not 0 < patches.count <= JOINED_PATCHES_MAX:
        return []
    stripe, overlays = state.stripes.get(index), state.patch_pages[page_of(index)].overlays
    if stripe is not None and (stripe.holes or patches.shown[0].start_bytes < stripe.valid_bytes):
        return []
    tiles = [] if stripe is None else [Tile(0, stripe.valid_bytes, stripe, 0, True)]
    for start, length, number, at in patches.shown:
        overlay = overlays[number]
        whole_bytes = overlay.length_bytes
        only_borders_cut = not (at and start) and (at + length == whole_bytes or start + length == size)
        is_bulk = (only_borders_cut or length * _BULK_SHARE >= whole_bytes) and not is_pack(overlay.index)
        tiles.append(Tile(start, start + length, overlay, at - start, is_bulk))
    return tiles if any(tile.is_bulk for tile in tiles) else []


def only_tile(
    state: InodeState, index: int, tiles: list[Tile], start_bytes: int, end_bytes: int
) -> Tile | None:
    """The bulk tile that has all bytes [start, end) of a range, with no extent over them."""
    for piece in state.extents.get(index, ()):
        if piece.start_bytes < end_bytes and start_bytes < piece.end_bytes:
            return None
    for tile in tiles:
        if tile.is_bulk and tile.start_bytes <= start_bytes and end_bytes <= tile.end_bytes:
            return tile
    return None
