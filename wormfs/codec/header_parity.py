"""Reed-Solomon parity over one 4,096-byte header block, in 16 interleaved codewords.

Byte i of the protected area (3,056 bytes) belongs to codeword i % 16, so each codeword is
191 bytes of it and 64 bytes of parity: RS(255, 191) with reedsolo's defaults (field 0x11d,
first consecutive root 0, generator 2). A codeword can be repaired when at most 32 of its 255
bytes are wrong; a block therefore survives 32 wrong bytes wherever they are, or any run of
512 consecutive wrong bytes, for example one lost sector.

reedsolo's encoder takes milliseconds. Encoding is linear: the parity of a codeword is the sum of its bytes,
each times the parity of a 1 at its position. ISA-L computes these sums in microseconds. Decoding runs on
damage only and is left to reedsolo.
"""

from functools import cache, reduce
from operator import xor
from typing import Final

import reedsolo

from wormfs.codec import isal
from wormfs.codec.buffers import Buffer
from wormfs.codec.galois import multiply
from wormfs.core.errors import ChunkCorruptError

CODEWORDS: Final = 16
PARITY_PER_CODEWORD_BYTES: Final = 64
DATA_PER_CODEWORD_BYTES: Final = 255 - PARITY_PER_CODEWORD_BYTES
PROTECTED_BYTES: Final = CODEWORDS * DATA_PER_CODEWORD_BYTES
PARITY_BYTES: Final = CODEWORDS * PARITY_PER_CODEWORD_BYTES
REPAIRABLE_PER_CODEWORD_BYTES: Final = PARITY_PER_CODEWORD_BYTES // 2


@cache
def _reedsolo() -> reedsolo.RSCodec:
    return reedsolo.RSCodec(PARITY_PER_CODEWORD_BYTES, nsize=255)


@cache
def _times(factor: int) -> bytes:
    """The table with which bytes.translate multiplies by `factor`."""
    return bytes(multiply(factor, value) for value in range(256))


def _generator() -> bytes:
    """The generator polynomial, without its leading 1."""
    return bytes(_reedsolo().gen[PARITY_PER_CODEWORD_BYTES][1:])


@cache
def generator_multiples() -> bytes:
    """The generator times 0, 1, ... 255. The data threads divide by it (native/formats.c)."""
    generator = _generator()
    return bytes(multiply(factor, each) for factor in range(256) for each in generator)


@cache
def _unit_parities() -> list[bytes]:
    """For each data position, the parity of the codeword that has a 1 there and zeros elsewhere."""
    generator = _generator()
    rows = [generator]
    for _ in range(DATA_PER_CODEWORD_BYTES - 1):  # one position earlier: the polynomial times x, reduced
        lead, *rest = rows[-1]
        rows.append(bytes(map(xor, [*rest, 0], [multiply(lead, each) for each in generator])))
    return rows[::-1]


@cache
def _isal_rows() -> isal.Rows:
    return isal.Rows(_unit_parities())


def _parities(codewords: list[bytes]) -> bytes:
    """The parities of codewords of one length, one after the other. Zeros at their end may be left out."""
    if isal.library() is not None:
        return _isal_rows().sums(codewords)
    products = (map(bytes.translate, _unit_parities(), map(_times, codeword)) for codeword in codewords)
    sums = (reduce(xor, map(int.from_bytes, each)) for each in products)
    return b"".join(each.to_bytes(PARITY_PER_CODEWORD_BYTES) for each in sums)


def parity_of(protected: Buffer, used_bytes: int = PROTECTED_BYTES) -> bytes:
    """Return the 1,024 parity bytes of a protected area that is zero from `used_bytes` on.

    Parity byte j of codeword c lies at c + 16 * j, interleaved like the data.
    """
    depth = max(1, -(-used_bytes // CODEWORDS))
    used = bytes(memoryview(protected)[: depth * CODEWORDS])
    parities = _parities([used[codeword::CODEWORDS] for codeword in range(CODEWORDS)])
    return b"".join([parities[j::PARITY_PER_CODEWORD_BYTES] for j in range(PARITY_PER_CODEWORD_BYTES)])


def repair(protected: Buffer, parity: Buffer) -> tuple[bytes, int]:
    """Return the repaired protected area, and how many of its bytes and of the parity were wrong.

    Raises ChunkCorruptError when a codeword has more wrong bytes than parity can mend. The
    caller must check the CRC of the result: too much damage may also look like another codeword.
    """
    mended = bytearray(protected)
    parity_view = bytes(parity)
    made = parity_of(mended)
    repaired = 0
    for codeword in range(CODEWORDS):
        if made[codeword::CODEWORDS] == parity_view[codeword::CODEWORDS]:
            continue  # sound: not worth reedsolo's milliseconds
        damaged = mended[codeword::CODEWORDS] + parity_view[codeword::CODEWORDS]
        try:
            data, _, positions = _reedsolo().decode(damaged)
        except (reedsolo.ReedSolomonError, ZeroDivisionError, IndexError, ValueError) as error:
            raise ChunkCorruptError(f"header damaged beyond repair: {error}") from None
        mended[codeword::CODEWORDS] = data
        repaired += len(positions)
    return bytes(mended), repaired
