"""The layout of packs, and which of two equal stripes may stay."""

from itertools import pairwise
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from wormfs.core.content.dedup import is_as_safe
from wormfs.core.content.packs import FILES_MAX, has_space, lay_out
from wormfs.core.model.records import Span, Stripe
from wormfs.core.model.stripes import chunk_length_bytes


@given(st.lists(st.integers(1, 70_000), min_size=1, max_size=40), st.integers(1, 8))
def test_files_never_overlap_and_padding_is_short(lengths: list[int], k: int) -> None:
    offsets, length_bytes = lay_out(lengths, k, 4 << 20)
    spans = sorted(map(Span, offsets, lengths))
    assert all(one.end_bytes <= other.offset_bytes for one, other in pairwise(spans))
    assert spans[-1].end_bytes <= length_bytes <= sum(lengths) * 9 / 8


@pytest.mark.parametrize("longest_bytes", [4000, 64 << 10, 256 << 10])
def test_no_file_of_a_full_pack_crosses_a_chunk_border(longest_bytes: int) -> None:
    random = Random(1)
    for _ in range(30):
        lengths = [random.randint(512, longest_bytes) for _ in range(FILES_MAX)]
        while not has_space(sum(lengths[:-1]), lengths[-1], 4 << 20, 4):
            lengths.pop()
        offsets, length_bytes = lay_out(lengths, 4, 4 << 20)
        chunk_bytes = chunk_length_bytes(length_bytes, 4)
        assert all(
            at % chunk_bytes + length <= chunk_bytes for at, length in zip(offsets, lengths, strict=True)
        )


def test_equal_files_fill_their_chunks() -> None:
    assert lay_out([4096] * 256, 4, 4 << 20) == (list(range(0, 1 << 20, 4096)), 1 << 20)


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
