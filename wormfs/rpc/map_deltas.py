"""Sends a page of a file's map as its difference from a page that the client has.

After each recall a client fetches its page again, and a page can hold megabytes of inline data and patches.
So the master remembers the hashes of the pages that it has sent, and the client keeps their messages. The
client puts together exactly the reply that it would have got. If either side has forgotten, all is sent.
"""

import struct
from collections.abc import Iterator
from typing import Any, NamedTuple

from xxhash import xxh3_128_digest

from wormfs.core.lru import SizedLru
from wormfs.rpc.v1.metadata_pb2 import FileMapReply

PAGE_MIN_BYTES = 512
"""A shorter reply is always sent whole."""
SENT_MAX_BYTES = 32 << 20
_MARK = struct.Struct(
    "<BQI16s3I"
)  # of one item: its list, key, length, hash, and the other fields of an extent
_NO_REST = 0, 0, 0


class _List(NamedTuple):
    """One of the repeated fields of a page. Its items are sorted by their key."""

    name: str
    key: str
    growing: str  # the field of bytes to which commits append; empty: none


_LISTS = (
    _List("stripes", "index", ""),
    _List("patches", "index", "packed"),
    _List("extents", "offset_bytes", "data"),
)


def _items(reply: FileMapReply) -> Iterator[tuple[int, int, bytes, tuple[int, int, int], Any]]:
    """For each item: the number of its list, its key, its bytes, its other fields, and its message."""
    for stripe in reply.stripes:
        yield 0, stripe.index, stripe.SerializeToString(), _NO_REST, stripe
    for patches in reply.patches:
        yield 1, patches.index, patches.packed, _NO_REST, patches
    for each in reply.extents:
        yield 2, each.offset_bytes, each.data, (each.sealed_bytes, each.sealed_start, each.checksum), each


class SentPages:
    """The master's side."""

    def __init__(self) -> None:
        # By inode and digest: a client can name no page of a file that it may not read.
        self._marks = SizedLru[tuple[int, bytes], bytes](SENT_MAX_BYTES, lambda marks: len(marks) + 256)

    def shorten(self, reply: FileMapReply, known: bytes) -> None:
        """Give a reply its digest, and leave out what the page with the digest `known` has, too."""
        if reply.ByteSize() < PAGE_MIN_BYTES:
            return
        inode = reply.attributes.inode
        base = self._marks.get((inode, known))
        old = {each[:2]: each[2:] for each in _MARK.iter_unpack(base or b"")}
        delta, marks = FileMapReply(), []
        for number, key, data, rest, message in _items(reply):
            mark = len(data), xxh3_128_digest(data), *rest
            marks.append(_MARK.pack(number, key, *mark))
            if base is None or (before := old.pop((number, key), None)) == mark:
                continue
            name, _, growing = _LISTS[number]
            sent = getattr(delta, name).add()
            sent.CopyFrom(message)
            if growing and before and xxh3_128_digest(data[: before[0]]) == before[1]:
                setattr(sent, growing, data[before[0] :])
                getattr(reply.delta, name).grown.append(key)
        reply.digest = xxh3_128_digest(packed := b"".join(marks))
        self._marks.put((inode, reply.digest), packed)
        if base is None:
            return
        reply.delta.SetInParent()
        for number, key in old:
            getattr(reply.delta, _LISTS[number].name).dropped.append(key)
        for name, _, _ in _LISTS:
            reply.ClearField(name)
        reply.MergeFrom(delta)


def complete(reply: FileMapReply, known: FileMapReply) -> None:
    """The client's side: undo `shorten`, with the page whose digest the request had."""
    if not reply.HasField("delta"):
        return
    whole = FileMapReply()
    for name, key, growing in _LISTS:
        changes = getattr(reply.delta, name)
        items, grown = {getattr(each, key): each for each in getattr(known, name)}, set(changes.grown)
        for dropped in changes.dropped:
            del items[dropped]
        for each in getattr(reply, name):
            if (at := getattr(each, key)) in grown:
                setattr(each, growing, getattr(items[at], growing) + getattr(each, growing))
            items[at] = each
        getattr(whole, name).extend([items[at] for at in sorted(items)])
        reply.ClearField(name)
    reply.ClearField("delta")
    reply.MergeFrom(whole)
