"""Finds the chunks that do not fit their stripe, although their checksums are right.

Any k chunks determine the others. With r chunks more than k, up to r wrong chunks are noticed, and up to r/2
can be named: then only one set of chunks agrees with itself and is that large.
"""

from collections.abc import Mapping, Sequence
from itertools import combinations, islice

from wormfs.codec.buffers import Buffer, length_of
from wormfs.codec.erasure import StripeCodec

GUESSES_MAX = 2000
"""Wide stripes have millions of sets of wrong chunks; the small sets are tried first."""


def find_misfits(codec: StripeCodec, chunks: Mapping[int, Buffer]) -> tuple[int, ...] | None:
    """The indexes of the wrong chunks; None if some are wrong, and it cannot be told which.

    `chunks`: the same range of at least k chunks, by index. With only k nothing can be noticed.
    """
    indexes = sorted(chunks)
    most = (len(indexes) - codec.k) // 2
    guesses = (guess for count in range(most + 1) for guess in combinations(indexes, count))
    for guess in islice(guesses, GUESSES_MAX):
        if _agree(codec, chunks, [index for index in indexes if index not in guess]):
            return guess
    return None


def _agree(codec: StripeCodec, chunks: Mapping[int, Buffer], indexes: Sequence[int]) -> bool:
    sources, others = indexes[: codec.k], indexes[codec.k :]
    made = [bytearray(length_of(chunks[index])) for index in others]
    codec.decode({index: chunks[index] for index in sources}, others, made)
    return all(each == chunks[index] for each, index in zip(made, others, strict=True))
