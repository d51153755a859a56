"""What a stripe of the catalog holds: a slice of a copy of the metadata state, or records of the log.

Its chunks have the format of all chunks, with the *series* in place of the file, and the stripe's number in
the series as its id. Each master begins a series with a higher number than all that it finds. A rescue takes
the newest complete copy of the newest series that has one, and applies its records up to the first gap.
"""

import struct
from enum import IntEnum
from typing import Final, NamedTuple

from xxhash import xxh3_64, xxh3_64_intdigest

from wormfs.codec.buffers import Buffer
from wormfs.core.errors import DataLossError

_MAGIC: Final = b"WormCat1"
_HEAD = struct.Struct(">8sBQQQq")
_CHECKSUM = struct.Struct(">Q")
"""XXH3-64 of head and content: a wrong chunk with right checksums must not become metadata."""
HEAD_BYTES: Final = _HEAD.size + _CHECKSUM.size


class CatalogKind(IntEnum):
    """What follows the head."""

    STATE = 1  # bytes of an SQLite database
    LOG = 2  # whole records, as in a segment of the log


class CatalogHead(NamedTuple):
    """The first bytes of a stripe. The three values in the middle are 0 for records of the log."""

    kind: int
    copy: int  # names a copy of the state: the number that the next stripe had when the copy began
    offset_bytes: int  # of this slice in the copy
    total_bytes: int  # of the copy
    time_ns: int  # the master's time when it took the content


def pack_head(head: CatalogHead, content: Buffer) -> bytes:
    """The bytes that go before `content`."""
    packed = _HEAD.pack(_MAGIC, *head)
    digest = xxh3_64(content, seed=xxh3_64_intdigest(packed))
    return packed + _CHECKSUM.pack(digest.intdigest())


def unpack(stripe: memoryview) -> tuple[CatalogHead, memoryview]:
    """Head and content of a stripe without its padding. Raises DataLossError."""
    if len(stripe) >= HEAD_BYTES:
        head, content = CatalogHead(*_HEAD.unpack_from(stripe)[1:]), stripe[HEAD_BYTES:]
        if pack_head(head, content) == stripe[:HEAD_BYTES]:
            return head, content
    raise DataLossError("a stripe of the catalog is damaged, or a newer program wrote it")
