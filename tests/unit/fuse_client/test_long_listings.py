"""An open directory with very many names: offsets stay exact, and take little memory."""

import tracemalloc

from fuse_client.given_names import BLOCK_NAMES
from fuse_client.tables import Listing


def name_of(number: int) -> bytes:
    return b"IMG_%07d\xff\n.jpg" % number


def listed(count: int) -> Listing:
    listing = Listing(1)
    for number in range(count):
        listing.advance(name_of(number))
    return listing


def test_old_offsets_lead_back_to_their_names() -> None:
    count = 4 * BLOCK_NAMES + 7
    listing = listed(count)
    for offset in (1, *(block * BLOCK_NAMES + more for block in range(1, 5) for more in (-1, 0, 1)), count):
        listing.seek(offset)
        assert listing.cursor == name_of(offset - 1)
        assert listing.next_offset() == count + 1
    listing.seek(0)
    assert (listing.cursor, listing.next_offset()) == (b"", 1)


def test_a_long_listing_takes_little_memory() -> None:
    tracemalloc.start()
    try:
        listing = listed(50_000)
        used_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert listing.offset == 50_000
    assert used_bytes < 700_000  # a plain list takes 3 MB
