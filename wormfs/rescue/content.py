"""The bytes of files, put together by the code that mounts use, from a state and from chunk files."""

import os
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import pairwise

import trio

from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.file_reader import FileReader, ReadPattern
from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.keyring import Keyring
from wormfs.client.content.packs_ahead import PacksAhead
from wormfs.client.content.stripe_cache import StripeCache
from wormfs.client.content.stripe_content import StripeContent
from wormfs.client.content.stripe_reader import StripeReader
from wormfs.client.content.stripes_ahead import StripesAhead
from wormfs.client.options import ClientOptions
from wormfs.core.errors import NoKeyError, WormError
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES, FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.patches import visible
from wormfs.core.model.records import Inode
from wormfs.core.model.stripes import StripeRange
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
from wormfs.security.sealing import ShareKey

_CACHE_BYTES = 32 << 20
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
        self, inode: int, stripe: types_pb2.Stripe, chunk: int, start: int, end: int
    ) -> bytearray:
        return bytearray(self._stored(inode, stripe).read_chunk(chunk, start, end))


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


async def _have_map(_: InodeState, __: int) -> None:
    """The page of the map is always there."""


class RescuedContent:
    """Reads files of a state."""

    def __init__(self, state: SqliteState, disks: Disks, keys: ClusterKeys, nursery: trio.Nursery) -> None:
        self._state = state
        self._keys = _GivenKeys(state, keys)
        pool, files = BytesPool(_CACHE_BYTES), _ChunkFiles(disks)
        cache = StripeCache(pool, _CACHE_BYTES, _CACHE_BYTES)
        ahead, packs = StripesAhead(files, nursery, _CACHE_BYTES), PacksAhead(_CACHE_BYTES)
        stripes = StripeContent(files, ahead, packs, cache, pool, self._keys)
        self._reader = FileReader(stripes, cache, pool, nursery, ClientOptions())

    async def copy(self, row: Inode, descriptor: int) -> Copied:
        """Write a file's content into an empty file. Raises OSError."""
        copied = Copied()
        os.ftruncate(descriptor, row.size_bytes)
        size = row.stripe_size_bytes
        for held, index, problem in self._held_stripes(row):
            part = StripeRange(index, 0, min(size, row.size_bytes - index * size))
            if problem:
                copied.miss(index * size, part.length_bytes, problem)
                continue
            try:
                copied.write(descriptor, index * size, await self._read(held, part))
            except NoKeyError as error:
                copied.miss(index * size, part.length_bytes, error.message)
            except WormError:
                await self._salvage(held, part, descriptor, copied)
            self._reader.drop(row.inode)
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
                    held.adopt_map(page, self._keys.opened(page.extents, row.stripe_size_bytes))
                except (WormError, InlineDamageError) as error:
                    held.adopt_map(FileMapReply(first_index=first, count=FILE_MAP_PAGE_DEFAULT))
                    problem = str(error)
            yield held, index, problem
            more = (index + 1) * row.stripe_size_bytes < row.size_bytes
            index = self._state.content.next_held_stripe(row, index + 1) if more else None

    async def _read(self, held: InodeState, part: StripeRange) -> bytes | bytearray | memoryview:
        data = await self._reader.read_part(held, part, ReadPattern(), _have_map, sequential=False, tries=1)
        assert data is not None  # nothing changes the map
        return data

    async def _salvage(self, held: InodeState, whole: StripeRange, descriptor: int, copied: Copied) -> None:
        """Copy what is left of a stripe's range, in parts so small that each has one source."""
        base = whole.index * held.stripe_size_bytes
        extents = held.extents.get(whole.index, [])
        for start, end in pairwise(_borders(held, whole)):
            extent = next((each for each in extents if each.start_bytes <= start < each.end_bytes), None)
            if extent is not None:
                data = extent.data[start - extent.start_bytes : end - extent.start_bytes]
                copied.write(descriptor, base + start, data)
                continue
            try:
                copied.write(
                    descriptor,
                    base + start,
                    await self._read(held, StripeRange(whole.index, start, end - start)),
                )
            except WormError as error:
                copied.miss(base + start, end - start, error.message)


def _borders(held: InodeState, whole: StripeRange) -> list[int]:
    """Where checksum blocks, holes, patches and extents begin and end in a stripe's range."""
    end = whole.length_bytes
    borders = {0, end}
    stripe = held.stripes.get(whole.index)
    if stripe is not None:
        length = end if stripe.seal or stripe.compressed_bytes else stripe.chunk_length_bytes
        for chunk_start in range(0, end, length):
            borders.update(range(chunk_start, chunk_start + length, CHECKSUM_BLOCK_BYTES))
        borders.add(stripe.valid_bytes)
        for hole in stripe.holes:
            borders.update((hole.offset_bytes, hole.offset_bytes + hole.length_bytes))
    for patch in visible(held.patches(whole.index).packed, 0, end):
        borders.update((patch.start_bytes, patch.end_bytes))
    for extent in held.extents.get(whole.index, ()):
        borders.update((extent.start_bytes, extent.end_bytes))
    return sorted(border for border in borders if border <= end)
