"""The layout of packs, and which of two equal stripes may stay."""

from hypothesis import given
from hypothesis import strategies as st

from wormfs.core.dedup import is_as_safe
from wormfs.core.packs import lay_out
from wormfs.core.records import Stripe
from wormfs.core.stripes import chunk_length_bytes


@given(st.lists(st.integers(1, 70_000), min_size=1, max_size=40), st.integers(1, 8))
def test_files_never_overlap_and_cross_chunks_only_to_avoid_much_padding(lengths: list[int], k: int) -> None:
    offsets, length_bytes = lay_out(lengths, k)
    ends = [offset + length for offset, length in zip(offsets, lengths, strict=True)]
    assert all(end <= following for end, following in zip(ends, [*offsets[1:], length_bytes], strict=True))
    assert length_bytes <= 2 * sum(lengths)
    chunk_bytes = chunk_length_bytes(length_bytes, k)
    if any(at // chunk_bytes != (end - 1) // chunk_bytes for at, end in zip(offsets, ends, strict=True)):
        assert sum(lengths) < k * (max(lengths) + 64)


def test_equal_files_fill_their_chunks() -> None:
    assert lay_out([4096] * 256, 4) == (list(range(0, 1 << 20, 4096)), 1 << 20)


def test_a_stripe_stays_only_if_it_survives_as_much() -> None:
    def on(*disks: int, m: int = 1) -> Stripe:
        return Stripe(0, 1, 1, len(disks) - m, m, 64, 64, 64, disks)

    def node_of(disk: int) -> int:
        return disk // 10

    spread, crowded = on(10, 20, 30), on(10, 11, 31)
    assert is_as_safe(spread, crowded, (), node_of)
    assert not is_as_safe(crowded, spread, (), node_of)
    assert not is_as_safe(spread, crowded, (20,), node_of)
    assert not is_as_safe(spread, on(10, 11, 12, m=2), (), node_of)
