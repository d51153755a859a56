"""Holds the packs whose files a program reads one after the other (docs/dedup.md).

A single packed file costs one request for its blocks. A program such as `tar` gets the whole pack after its
first files. A stripe never changes, so no lease is needed: a reader finds a pack here only if its own map of
the file names it.
"""

from collections import OrderedDict
from dataclasses import dataclass

from wormfs.client.content.inode_state import InodeState
from wormfs.core.patches import PACK_NUMBER, unpack
from wormfs.rpc.v1 import types_pb2

PACKS_MAX = 8
"""Reads are counted for so many packs. So random reads of many packs never fetch a whole one."""
FETCH_SCORE = 16
NEXT_SCORE = 6
"""A read that begins where the last one of its pack ended counts so much; any other read counts 1."""


@dataclass(slots=True)
class _Pack:
    score: int = 0
    end_bytes: int = -1  # of the last read
    data: bytearray | None = None

    def score_after(self, start_bytes: int) -> int:
        return self.score + (NEXT_SCORE if start_bytes == self.end_bytes else 1)


def place_in_pack(state: InodeState, end_bytes: int) -> tuple[types_pb2.Stripe, int] | None:
    """The pack that has all bytes [0, end) of a file without stripes, and the file's offset in it."""
    patches = state.patches(0)
    if patches.count != 1 or state.extents:
        return None
    ((start, length, number, at),) = unpack(patches.packed)
    if start or length < end_bytes or number != PACK_NUMBER:
        return None
    return state.patch_pages[0].overlays[number], at


class PacksAhead:
    """See the module. Beyond `limit_bytes` the packs that were not read for the longest time are dropped."""

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        self._packs: OrderedDict[int, _Pack] = OrderedDict()  # by stripe id

    def get(self, stripe_id: int) -> memoryview | None:
        """The bytes of a pack, if they are here."""
        pack = self._packs.get(stripe_id)
        if pack is None or pack.data is None:
            return None
        self._packs.move_to_end(stripe_id)
        return memoryview(pack.data)

    def missed(self, stripe_id: int, start_bytes: int, end_bytes: int) -> bool:
        """Count a read of a pack that is not here. True, once: fetch the whole pack, and `put` it."""
        pack = self._packs.setdefault(stripe_id, _Pack())
        self._packs.move_to_end(stripe_id)
        if len(self._packs) > PACKS_MAX:
            self._packs.popitem(last=False)
        is_due = self.is_due(stripe_id, start_bytes)
        pack.score, pack.end_bytes = pack.score_after(start_bytes), end_bytes
        return is_due

    def is_due(self, stripe_id: int, start_bytes: int) -> bool:
        """What `missed` would return."""
        pack = self._packs.get(stripe_id)
        return pack is not None and pack.score < FETCH_SCORE <= pack.score_after(start_bytes)

    def put(self, stripe_id: int, data: bytearray) -> None:
        """Keep the bytes of a pack, decrypted. Nobody may change them afterwards."""
        if stripe_id in self._packs:
            self._packs[stripe_id].data = data
            self._packs.move_to_end(stripe_id)
        while len(self._packs) > 1 and self._held_bytes() > self._limit_bytes:
            self._packs.popitem(last=False)

    def _held_bytes(self) -> int:
        return sum([len(each.data or b"") for each in self._packs.values()])

    def read(self, state: InodeState, start_bytes: int, end_bytes: int) -> bytes | None:
        """Bytes [start, end) of a file without stripes, if a pack that is here has all of them."""
        place = place_in_pack(state, end_bytes)
        if place is None:
            return None
        pack, at = place
        data = self.get(pack.stripe_id)
        return None if data is None else bytes(data[at + start_bytes : at + end_bytes])
