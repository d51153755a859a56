"""The bytes of files, put together by the code that mounts use, from a state and from chunk files."""

import os
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import pairwise

import trio

from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.inode_state import InodeState, MapSegment
from wormfs.client.content.keyring import Keyring
from wormfs.client.content.segment_reader import SegmentReader
from wormfs.client.content.stripe_content import StripeContent
from wormfs.client.content.stripe_reader import StripeReader, block_range, chunk_parts
from wormfs.client.content.stripe_writer import STRIPE_SLACK_BYTES
from wormfs.client.options import ClientOptions
from wormfs.core.errors import NoKeyError, WormError
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES, FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.records import Inode
from wormfs.metadata.inline_checks import InlineDamageError
from wormfs.metadata.operations.replies import map_reply
from wormfs.metadata.state.convert import attributes_message
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rescue.disks import Disks
from wormfs.rescue.report import add_range
from wormfs.rescue.stripes import Shape, StoredStripe
from wormfs.rpc.v1 import types_pb2
from wormfs.rpc.v1.metadata_pb2 import FileMapReply
from wormfs.security.cluster_keys import ClusterKeys, wrapped_by
from wormfs.security.encryption import ShareKey

_CACHE_BYTES = 32 << 20
_CACHES = ClientOptions(
    cache_bytes=_CACHE_BYTES, block_cache_bytes=_CACHE_BYTES, pack_cache_bytes=_CACHE_BYTES
)
_HOLE_BYTES = 64 << 10
"""Zeros of this length are not written, so sparse files stay sparse."""
_ZEROS = bytes(_HOLE_BYTES)


class _ChunkFiles(StripeReader):
    """Stands in for the nodes."""

    def __init__(self, disks: Disks) -> None:
        self._open = lru_cache(maxsize=1024)(lambda *name: StoredStripe(disks, *name))

    def _stored(self, inode: int, stripe: types_pb2.Stripe) -> StoredStripe:
        shape = Shape(stripe.codec, stripe.k, stripe.m, stripe.chunk_length_bytes)
        return self._open(stripe.file or inode, stripe.stripe_id, shape, tuple(stripe.disks))

    async def read_full(self, inode: int, stripe: types_pb2.Stripe, out: memoryview) -> None:
        length = stripe.chunk_length_bytes
        for index, chunk in enumerate(self._stored(inode, stripe).read(0, length)):
            out[index * length : (index + 1) * length] = chunk

    async def read_past_forgery(self, inode: int, stripe: types_pb2.Stripe, key: ShareKey) -> None:
        """`read_full` has compared all chunks already."""

    async def read_range(
        self, inode: int, stripe: types_pb2.Stripe, start: int, end: int, out: memoryview
    ) -> None:
        for chunk, part, view in chunk_parts(stripe, start, end, out):
            low, high = block_range(*part, stripe.chunk_length_bytes)
            view[:] = self._stored(inode, stripe).read_chunk(chunk, low, high)[part[0] - low : part[1] - low]


class _GivenKeys(Keyring):
    """Stands in for the master."""

    def __init__(self, state: SqliteState, cluster_keys: ClusterKeys) -> None:
        self._keys = {}
        self._wrapped = state.share_keys.all
        self._cluster_keys = cluster_keys

    async def _ask(self) -> None:
        """`_known` finds all that there is."""

    def _known(self, number: int) -> ShareKey:
        if number not in self._keys:
            if number not in self._wrapped:
                raise NoKeyError(f"it is encrypted, and the catalog lacks share key {number}")
            wrapped = self._wrapped[number].wrapped
            try:
                self._keys[number] = ShareKey(number, self._cluster_keys.unwrap(number, wrapped))
            except NoKeyError:
                raise NoKeyError(
                    f"it is encrypted: give cluster key {wrapped_by(wrapped)} by --keys"
                ) from None
        return self._keys[number]


@dataclass(slots=True)
class Copied:
    """The result for one file."""

    written_bytes: int = 0
    missing: list[tuple[int, int]] = field(default_factory=list)
    why: str = ""  # of the first missing range

    def miss(self, offset_bytes: int, length_bytes: int, why: str) -> None:
        """Note a range that cannot be had."""
        add_range(self.missing, offset_bytes, length_bytes)
        self.why = self.why or why

    def write(self, descriptor: int, offset_bytes: int, data: bytes | bytearray | memoryview) -> None:
        """Write into a file that has zeros there so far. Raises OSError."""
        view = memoryview(data)
        for start in range(0, len(view), _HOLE_BYTES):
            part, at = view[start : start + _HOLE_BYTES], offset_bytes + start
            while not _ZEROS.startswith(part):
                count = os.pwrite(descriptor, part, at)
                part, at = part[count:], at + count
        self.written_bytes += len(view)


class RescuedContent:
    """Reads files of a state."""

    def __init__(self, state: SqliteState, disks: Disks, keys: ClusterKeys, nursery: trio.Nursery) -> None:
        self._state = state
        self._keys = _GivenKeys(state, keys)
        self._pool = BytesPool(_CACHE_BYTES)
        stripes = StripeContent(_ChunkFiles(disks), self._keys, self._pool, nursery, _CACHES)
        self._reader = SegmentReader(stripes)

    async def copy(self, row: Inode, descriptor: int) -> Copied:
        """Write a file's content into an empty file. Raises OSError."""
        copied = Copied()
        os.ftruncate(descriptor, row.size_bytes)
        size = row.stripe_size_bytes
        for held, index, problem in self._held_stripes(row):
            length = min(size, row.size_bytes - index * size)
            if problem:
                copied.miss(index * size, length, problem)
                continue
            try:
                await self._copy(held, index, 0, length, descriptor, copied)
            except NoKeyError as error:
                copied.miss(index * size, length, error.message)
            except WormError:
                await self._salvage(held, index, length, descriptor, copied)
            await trio.lowlevel.checkpoint()
        return copied

    def _held_stripes(self, row: Inode) -> Iterator[tuple[InodeState, int, str]]:
        """For each stripe's range with data: its page of the map, its index, and why it is unreadable."""
        held, problem = None, ""
        index = self._state.content.next_held_stripe(row, 0)
        while index is not None and index * row.stripe_size_bytes < row.size_bytes:
            if held is None or not held.has_map(index):
                first = index - index % FILE_MAP_PAGE_DEFAULT
                held, problem = InodeState(attributes_message(row)), ""
                try:
                    page = map_reply(self._state, row, first)
                    held.adopt_map(page, self._keys.decrypted(page.extents, row.stripe_size_bytes))
                except (WormError, InlineDamageError) as error:
                    held.adopt_map(FileMapReply(first_index=first, count=FILE_MAP_PAGE_DEFAULT))
                    problem = str(error)
            yield held, index, problem
            more = (index + 1) * row.stripe_size_bytes < row.size_bytes
            index = self._state.content.next_held_stripe(row, index + 1) if more else None

    async def _copy(
        self, held: InodeState, index: int, start: int, end: int, descriptor: int, copied: Copied
    ) -> None:
        buffer = self._pool.acquire_at_least(end - start + STRIPE_SLACK_BYTES)
        await self._reader.read_range(held, index, start, end, memoryview(buffer))
        copied.write(descriptor, index * held.stripe_size_bytes + start, memoryview(buffer)[: end - start])
        self._pool.release(buffer)

    async def _salvage(
        self, held: InodeState, index: int, length_bytes: int, descriptor: int, copied: Copied
    ) -> None:
        """Copy what is left of a stripe's range, block by block."""
        for segment in held.segments(index, 0, length_bytes):
            for start, end in pairwise(_borders(segment)):
                try:
                    await self._copy(held, index, start, end, descriptor, copied)
                except WormError as error:
                    copied.miss(index * held.stripe_size_bytes + start, end - start, error.message)


def _borders(segment: MapSegment) -> list[int]:
    """Where a segment begins and ends in its range, and the checksum blocks of its stripe in between."""
    offset, length, stripe, at = segment
    inner: list[int] = []
    if isinstance(stripe, types_pb2.Stripe):
        step = stripe.length_bytes if stripe.seal or stripe.compressed_bytes else stripe.chunk_length_bytes
        for first in range(at - at % step, at + length, step):
            inner += range(first, first + step, CHECKSUM_BLOCK_BYTES)
    return [offset, *[offset + each - at for each in inner if at < each < at + length], offset + length]
