"""Scattered writes that are committed inline: the client never sends more than the master accepts."""

import pytest

from tests.support.work import Work, sizes
from tests.unit.core.content.test_writing import FileWorld
from wormfs.client.content.flush_plan import InlineSpace
from wormfs.client.content.inode_state import InodeState, StripeInFlight
from wormfs.client.content.pieces import DirtyStripe, Piece
from wormfs.core.content.writing import decide_commit_write
from wormfs.core.errors import InvalidError
from wormfs.core.layout.file_map import WrittenStripe
from wormfs.core.limits import INLINE_MAX_BYTES, PAGE_INLINE_MAX_BYTES, SCATTERED_MAX_BYTES
from wormfs.core.model.records import InlineRange
from wormfs.core.types import Policy
from wormfs.rpc.v1 import types_pb2

STRIPE_BYTES = 4 << 20
PIECE = b"x" * INLINE_MAX_BYTES
PIECES = SCATTERED_MAX_BYTES // INLINE_MAX_BYTES  # how many may lie over one stripe
COMMIT = 8  # inline ranges in one commit


class BothSides(FileWorld):
    """A file of whole stripes, with the master's state and the writing client's state."""

    policy = Policy(4, 2, STRIPE_BYTES // 4)

    def __init__(self, stripe_count: int) -> None:
        super().__init__()
        attributes = types_pb2.Attributes(inode=self.inode, stripe_size_bytes=STRIPE_BYTES)
        self.client = InodeState(attributes)
        ids = self.allocate(stripe_count)
        stripes = [
            WrittenStripe(index, ids[index], STRIPE_BYTES, STRIPE_BYTES) for index in range(stripe_count)
        ]
        self.write(stripes, size=stripe_count * STRIPE_BYTES)
        for index in range(stripe_count):
            self.client.committed_stripe(types_pb2.Stripe(index=index, valid_bytes=STRIPE_BYTES))

    def commit(self, indexes: list[int], number: int) -> None:
        """Commit piece `number` of each of these stripes as an inline range."""
        start = 2 * number * INLINE_MAX_BYTES
        self.write(inline=[InlineRange(index * STRIPE_BYTES + start, PIECE) for index in indexes])
        for index in indexes:
            self.client.committed_piece(index, Piece(start, PIECE))


def test_all_that_the_client_has_room_for_is_taken() -> None:
    count = 64
    world = BothSides(count)
    taken = 0
    for number in range(PIECES):
        room = InlineSpace(world.client)  # one for each flush
        merged_bytes = (number + 1) * INLINE_MAX_BYTES
        allowed = [index for index in range(count) if room.allows(index, merged_bytes, INLINE_MAX_BYTES)]
        taken += len(allowed)
        for first in range(0, len(allowed), COMMIT):
            world.commit(allowed[first : first + COMMIT], number)
    assert PAGE_INLINE_MAX_BYTES * 9 // 10 < taken * INLINE_MAX_BYTES < PAGE_INLINE_MAX_BYTES
    last = count - 1
    assert not InlineSpace(world.client).allows(last, 2 * INLINE_MAX_BYTES, INLINE_MAX_BYTES)
    assert InlineSpace(world.client).allows(last, INLINE_MAX_BYTES, INLINE_MAX_BYTES)
    with pytest.raises(InvalidError, match="page 0"):
        world.commit(list(range(count - 20, count)), PIECES - 1)


def test_what_is_on_its_way_behind_the_writer_takes_room_too() -> None:
    world = BothSides(64)
    for number in range(PIECES - 1):
        world.commit(list(range(60)), number)  # 26 MiB
    assert InlineSpace(world.client).allows(60, 2 * INLINE_MAX_BYTES, INLINE_MAX_BYTES)
    for index in range(32):
        dirty = DirtyStripe()
        dirty.write(2 * PIECES * INLINE_MAX_BYTES, PIECE)
        world.client.storing[index] = StripeInFlight(dirty, behind=True)
    assert not InlineSpace(world.client).allows(60, 2 * INLINE_MAX_BYTES, INLINE_MAX_BYTES)


def test_no_stripe_has_more_than_its_share_of_inline_ranges() -> None:
    world = BothSides(1)
    for number in range(PIECES):
        world.commit([0], number)
    assert not InlineSpace(world.client).allows(0, SCATTERED_MAX_BYTES + 1, 1)
    with pytest.raises(InvalidError, match="over stripe 0"):
        world.commit([0], PIECES)


def test_what_no_stripe_lies_below_is_no_scattered_write() -> None:
    world = BothSides(1)
    assert not InlineSpace(world.client).allows(1, INLINE_MAX_BYTES + 1, 1)
    assert InlineSpace(world.client).allows(1, INLINE_MAX_BYTES, 1)


def test_a_full_page_takes_overwrites_and_no_byte_more() -> None:
    world = BothSides(56)
    for number in range(PIECES):
        world.commit(list(range(56)), number)
    assert world.state.content.all_inline_bytes == PAGE_INLINE_MAX_BYTES
    world.write(inline=[InlineRange(100, b"over")])
    with pytest.raises(InvalidError, match=f"{SCATTERED_MAX_BYTES + 1} inline bytes over stripe 0"):
        world.write(inline=[InlineRange(INLINE_MAX_BYTES - 3, b"over")])
    assert world.state.content.all_inline_bytes == PAGE_INLINE_MAX_BYTES


def test_a_write_costs_nothing_for_the_inline_data_of_other_stripes() -> None:
    work = Work()
    for count in sizes(1):
        world = BothSides(1 + count)
        world.commit([0], 0)
        for number in range(PIECES):
            world.commit(list(range(1, 1 + count)), number)
        more = [InlineRange(2 * INLINE_MAX_BYTES, b"more")]
        with work.counting(world.state.connection):
            decide_commit_write(world.state, world.next(), session_id=0, inode=world.inode, inline=more)
    work.assert_flat()
