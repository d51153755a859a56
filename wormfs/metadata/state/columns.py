"""How the schema packs lists into one column."""

import struct
from functools import partial

from wormfs.core.model.records import Span

make_span = partial(tuple.__new__, Span)
"""As Span._make, without a call of Python."""


def pack_disks(disks: tuple[int, ...]) -> bytes:
    """Encode disk numbers for the columns `disks`."""
    return struct.pack(f">{len(disks)}I", *disks)


def unpack_disks(data: bytes) -> tuple[int, ...]:
    """Decode disk numbers from the columns `disks`."""
    return struct.unpack(f">{len(data) // 4}I", data)


def pack_holes(holes: tuple[Span, ...]) -> bytes:
    """Encode a stripe's holes for the column `holes`."""
    return b"".join([struct.pack(">II", *hole) for hole in holes])


def unpack_holes(data: bytes) -> tuple[Span, ...]:
    """Decode a stripe's holes from the column `holes`."""
    return tuple(map(make_span, struct.iter_unpack(">II", data)))
