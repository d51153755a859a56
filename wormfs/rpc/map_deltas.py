"""Sends a page of a file's map as its difference from a page that the client has.

After each recall a client fetches its page again, and a page can hold megabytes of inline data and patches.
So the master remembers the hashes of the pages that it has sent, and the client keeps their messages. The
client puts together exactly the reply that it would have got. If either side has forgotten, all is sent.
A client also names the inline data that it has committed since, so that this does not travel back.
"""

import struct
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from xxhash import xxh3_128_digest

from wormfs.core.lru import SizedLru
from wormfs.rpc.v1.metadata_pb2 import FileMapReply, MapDelta
from wormfs.rpc.v1.types_pb2 import Extent

PAGE_MIN_BYTES = 512
"""A shorter reply is always sent whole."""
SENT_MAX_BYTES = 32 << 20
KNOWN_MAX_BYTES = 32 << 20
"""Of the pages that a client keeps. The longest one fits."""
KNOWN_MAX = 1024
OWN_MAX = 64
"""A client keeps so many of the last extents that it has committed to a file, and OWN_MAX_BYTES in all."""
OWN_MAX_BYTES = 16 << 20
BLOCK_BYTES = 4096
"""Inline data is compared in aligned blocks, so that a write into a long extent costs only its blocks."""
_MARK = struct.Struct("<BQI16s")  # of one part: its kind, key, length and hash
_EXTENT = struct.Struct("<3I")  # the fields of an extent beside its offset and data
_LISTS = "stripes", "patches", "extents"


def _parts(reply: FileMapReply) -> Iterator[tuple[tuple[int, int], bytes]]:
    """The lists of a page as bytes, by kind and key."""
    for stripe in reply.stripes:
        yield (MapDelta.STRIPE, stripe.index), stripe.SerializeToString()
    for patches in reply.patches:
        yield (MapDelta.PATCHES, patches.index), patches.packed
    for each in reply.extents:
        fields = _EXTENT.pack(each.sealed_bytes, each.sealed_start, each.checksum)
        yield (MapDelta.EXTENT, each.offset_bytes), fields
        for at, block in _blocks(each):
            yield (MapDelta.BLOCK, at), block


def _blocks(extent: Extent) -> Iterator[tuple[int, bytes]]:
    """Ciphertext stays whole, because it is longer than the bytes that it covers."""
    at, data = extent.offset_bytes, extent.data
    start, end = 0, len(data) if extent.sealed_bytes else BLOCK_BYTES - at % BLOCK_BYTES
    while start < len(data):
        yield at + start, data[start:end]
        start, end = end, end + BLOCK_BYTES


class SentPages:
    """The master's side."""

    def __init__(self) -> None:
        # By inode and digest: a client can name no page of a file that it may not read.
        self._marks = SizedLru[tuple[int, bytes], bytes](SENT_MAX_BYTES, lambda marks: len(marks) + 256)

    def shorten(self, reply: FileMapReply, request: Any) -> None:
        """Give a reply its digest, and leave out what the client has, as its request says."""
        if reply.ByteSize() < PAGE_MIN_BYTES:
            return
        inode, delta = reply.attributes.inode, reply.delta
        base = self._marks.get((inode, request.known_digest))
        old = {each[:2]: each[2:] for each in _MARK.iter_unpack(base or b"")}
        own = {digest: number for number, digest in enumerate(request.own_blocks)}
        has_delta, marks = base is not None or bool(own), []
        for name, data in _parts(reply):
            mark = len(data), xxh3_128_digest(data)
            marks.append(_MARK.pack(*name, *mark))
            if not has_delta or (before := old.pop(name, None)) == mark:
                continue
            part = delta.parts.add(kind=name[0], key=name[1])
            if mark[1] in own:
                part.own = own[mark[1]]
            elif before and xxh3_128_digest(data[: before[0]]) == before[1]:
                part.grows, part.data = True, data[before[0] :]
            else:
                part.data = data
        reply.digest = xxh3_128_digest(packed := b"".join(marks))
        self._marks.put((inode, reply.digest), packed)
        if has_delta:
            delta.SetInParent()
            delta.is_whole = base is None
            for kind, key in old:
                delta.parts.add(kind=kind, key=key)
            for each in _LISTS:
                reply.ClearField(each)


class DeltaBase(NamedTuple):
    """What a request has named."""

    key: tuple[int, int]
    page: bytes
    own_blocks: list[bytes]


class KnownPages:
    """The client's side. What it keeps needs no lease."""

    def __init__(self) -> None:
        # By inode and first stripe index: the digest and the serialized reply.
        self._pages = SizedLru[tuple[int, int], tuple[bytes, bytes]](
            KNOWN_MAX_BYTES, lambda each: len(each[1]), KNOWN_MAX
        )
        self._own = SizedLru[int, list[bytes]](OWN_MAX_BYTES, lambda each: sum(map(len, each)), KNOWN_MAX)

    def committed(self, inode: int, extents: Iterable[Extent]) -> None:
        """This client has committed inline data."""
        added = [each.SerializeToString() for each in extents]
        self._own.put(inode, [*self._own.get(inode, ()), *added][-OWN_MAX:])

    def forget(self, inode: int, first_index: int) -> None:
        """The next request for this page gets all of it."""
        self._pages.pop((inode, first_index))

    def name_in(self, request: Any) -> DeltaBase:
        """Let a request say what the client has."""
        key = request.inode, getattr(request, "first_index", 0)
        request.known_digest, page = self._pages.get(key) or (b"", b"")
        extents = map(Extent.FromString, self._own.pop(request.inode) or ())
        own_blocks = [block for each in extents for _, block in _blocks(each)]
        request.own_blocks[:] = map(xxh3_128_digest, own_blocks)
        return DeltaBase(key, page, own_blocks)

    def complete(self, reply: FileMapReply, base: DeltaBase) -> None:
        """Undo `SentPages.shorten`, and keep the page."""
        if reply.HasField("delta"):
            _apply_delta(reply, base)
        if reply.digest:
            self._pages.put(base.key, (reply.digest, reply.SerializeToString()))


def _apply_delta(reply: FileMapReply, base: DeltaBase) -> None:
    parts = {} if reply.delta.is_whole else dict(_parts(FileMapReply.FromString(base.page)))
    for part in reply.delta.parts:
        before = parts.pop((part.kind, part.key), b"")
        if data := base.own_blocks[part.own] if part.HasField("own") else part.data:
            parts[part.kind, part.key] = before * part.grows + data
    reply.ClearField("delta")
    for key, kind in sorted([(key, kind) for kind, key in parts]):  # an extent comes before its blocks
        data = parts[kind, key]
        if kind == MapDelta.STRIPE:
            reply.stripes.add().ParseFromString(data)
        elif kind == MapDelta.PATCHES:
            reply.patches.add(index=key, packed=data)
        elif kind == MapDelta.EXTENT:
            extent = reply.extents.add(offset_bytes=key)
            extent.sealed_bytes, extent.sealed_start, extent.checksum = _EXTENT.unpack(data)
        else:
            extent.data += data
