"""Builds packs from the bytes of files, and lets files share them although each writer waits for its own.

For such writers, as S3's, this is group commit: files that arrive while a pack is being written go into the
next one together. A lone writer never waits for others. Nor do writers who have few bytes among them: their
files go into the write buffer, whose drain makes full packs.
"""

import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from math import inf
from typing import NamedTuple

import trio

from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.keyring import Keyring
from wormfs.client.content.pieces import Buffer
from wormfs.client.content.stripe_writer import STRIPE_SLACK_BYTES, StripeWriter
from wormfs.client.master.pack_files import PackKind
from wormfs.core.content.packs import FILE_MIN_BYTES, FILES_MAX, FILES_MIN, has_space, lay_out
from wormfs.core.errors import (
    BucketChangedError,
    InvalidError,
    NoKeyError,
    NotSupportedError,
    S3Error,
    StaleError,
    WormError,
)
from wormfs.core.limits import INLINE_MAX_BYTES, PACK_WAIT_S
from wormfs.core.lru import LruDict
from wormfs.rpc.v1 import types_pb2

log = logging.getLogger(__name__)

GATHER_S = 0.05
"""The first file of a pack waits at most so long for others."""
CROWDED_S = 0.25
"""Small files wait for others for so long after there were enough of them for a pack."""
EXPECTED_S = 1.0
"""An upload is expected to share a pack for so long after it began. Older ones are long, or slow."""
WORTH_BYTES = INLINE_MAX_BYTES
"""A shorter pack is not written. Its flushes and chunk files would cost more than the write buffer does."""
CROWD_BYTES = 2 * WORTH_BYTES
"""With so much under way, half of the writers fill a pack while the others commit."""
ENOUGH_BYTES = 1 << 20
"""A pack of this length does not wait for the one before."""
RARE_S = 1.0
"""If a crowd has too few files of one kind for a pack, short files of that kind do not wait for so long."""
PAUSE_S = 30.0
"""After a pack has failed, small files go into the metadata for so long."""
_RARE_KINDS_MAX = 1024
_REFUSALS = (StaleError, NotSupportedError, InvalidError, NoKeyError)
"""The session, the policy or the key has changed, the pack is gone, or a program is too old for packs."""
_FINAL = (S3Error, BucketChangedError)
"""These are among _REFUSALS by their types, but refuse the object. A second try could evade a denial."""


class WrittenPack(NamedTuple):
    """A durable pack that no file uses yet."""

    stripe: types_pb2.Stripe
    offsets_bytes: list[int]  # of each file


class PackBuilder:
    """The pack builder of mounts, the library, S3 and the master."""

    def __init__(self, stripes: StripeWriter, keys: Keyring, pool: BytesPool) -> None:
        self._stripes = stripes
        self._keys = keys
        self._pool = pool
        self.give_up = stripes.give_up
        self.rest = stripes.done_with_packs

    async def write(self, kind: PackKind, inode: int, contents: Sequence[Buffer]) -> WrittenPack:
        """Store files that fit into one stripe together. `inode` names the chunks, and need not exist.

        The caller commits the pack, or gives it up. Raises as StripeWriter.store, and NoKeyError.
        """
        offsets, length_bytes = lay_out(list(map(len, contents)), kind.k, kind.stripe_size_bytes)
        if len(contents) == 1:  # no padding: an older master takes an object's pack only with its length
            length_bytes = len(contents[0])
        key = await self._keys.for_writing(kind.share)
        buffer = self._pool.acquire(kind.stripe_size_bytes + STRIPE_SLACK_BYTES)
        view, end = memoryview(buffer), 0
        for offset, data in sorted(zip(offsets, contents, strict=True), key=lambda each: each[0]):
            view[end:offset] = bytes(offset - end)  # the buffer has bytes of other files
            end = offset + len(data)
            view[offset:end] = data
        view[end:length_bytes] = bytes(length_bytes - end)
        stripe = await self._stripes.store_pack(kind, inode, buffer, length_bytes, key)
        self._pool.release(buffer)
        return WrittenPack(stripe, offsets)


class PackPlace(NamedTuple):
    """Where a durable pack has the bytes of a file."""

    stripe: types_pb2.Stripe
    offset_bytes: int


@dataclass(slots=True, eq=False)
class _Batch:
    kind: PackKind
    contents: list[Buffer] = field(default_factory=list)
    content_bytes: int = 0
    users: int = 0  # files that may still be committed
    is_used: bool = False
    is_written: trio.Event = field(default_factory=trio.Event)  # or has failed, or was not worth it
    pack: WrittenPack | None = None
    error: WormError | None = None

    @property
    def is_worth_writing(self) -> bool:
        return self.content_bytes >= WORTH_BYTES


class SharedPacks:
    """The packs of one session."""

    def __init__(self, builder: PackBuilder, nursery: trio.Nursery) -> None:
        self._builder = builder
        self._nursery = nursery
        self._filling: dict[PackKind, _Batch] = {}
        self._changed = trio.lowlevel.ParkingLot()
        self._small = 0  # files under way that go into a pack only with others
        self._small_bytes = 0
        self._expected: dict[int, float] = {}  # when uploads began, by inode; the oldest first
        self._arriving = 0  # files that are finding out their kind
        self._writing = 0
        self._with_users: set[_Batch] = set()
        self._rare_until_s = LruDict[PackKind, float](_RARE_KINDS_MAX)
        self._crowded_until_s = self._paused_until_s = -inf
        self.files_wanted = 1
        """A pack waits for so many files, up to GATHER_S. Fewer packs cost less, but delay each file."""

    def expect(self, inode: int) -> None:
        """An upload has begun. It counts as under way: inline commits are so quick that few overlap."""
        self._forget_old()
        self._expected[inode] = trio.current_time()

    def forget(self, inode: int) -> None:
        """An upload is flushed or closed."""
        self._expected.pop(inode, None)

    def _forget_old(self) -> None:
        since_s = trio.current_time() - EXPECTED_S
        for inode in list(takewhile(lambda each: self._expected[each] <= since_s, self._expected)):
            del self._expected[inode]

    async def store(
        self,
        data: Buffer,
        inode: int,
        find_kind: Callable[[], Awaitable[PackKind | None]],
        commit: Callable[[PackPlace | None], Awaitable[None]],
        *,
        alone: bool = False,
        only_shared: bool = False,
    ) -> None:
        """Put a file into a pack if that pays, and commit it. `inode`, `data`: as for PackBuilder.write.

        `commit(None)` must store the file in another way; it also follows if the master refuses the place.
        `alone`: the master takes no pack with several files. `only_shared`: it is an upload, and goes into
        a pack only with others, even if it is too long for the metadata.
        Raises what `commit` and PackBuilder raise.
        """
        is_long = len(data) > INLINE_MAX_BYTES and not only_shared
        is_small = not is_long and len(data) >= FILE_MIN_BYTES
        self._forget_old()
        self._count(is_small, len(data), len(self._expected) if only_shared else 0)
        try:
            is_crowded = is_small and self._paused_until_s <= trio.current_time() < self._crowded_until_s
            kind = await self._kind(find_kind) if is_crowded or is_long else None
            if kind is not None and (is_long or self._may_pack(kind, len(data))):
                batch = self._join(kind, data, inode, alone=alone)
                if await self._pack(batch, commit, is_long=is_long):
                    return
            await commit(None)
        finally:
            self._count(-is_small, len(data))

    def _count(self, added: int, size_bytes: int, expected: int = 0) -> None:
        """A small file comes (1) or goes (-1). Expected uploads are taken to be as long as this one."""
        more = max(added, 0) + expected
        if self._small + more >= FILES_MIN and self._small_bytes + more * size_bytes >= CROWD_BYTES:
            self._crowded_until_s = trio.current_time() + CROWDED_S
        self._small += added
        self._small_bytes += added * size_bytes

    def _may_pack(self, kind: PackKind, size_bytes: int) -> bool:
        is_rare = size_bytes < WORTH_BYTES and trio.current_time() < self._rare_until_s.get(kind, -inf)
        return kind.has_parity and not is_rare  # a pack without parity is less safe than the metadata

    async def _kind(self, find_kind: Callable[[], Awaitable[PackKind | None]]) -> PackKind | None:
        self._arriving += 1
        try:
            return await find_kind()
        finally:
            self._arriving -= 1
            self._changed.unpark_all()

    async def _pack(
        self, batch: _Batch, commit: Callable[[PackPlace], Awaitable[None]], *, is_long: bool
    ) -> bool:
        """Wait for the pack of the batch's last file, and commit that file. False: it has no place."""
        position = len(batch.contents) - 1
        try:
            with trio.move_on_after(inf if is_long else PACK_WAIT_S):
                await batch.is_written.wait()
            if batch.error is not None or not batch.is_written.is_set():
                self._paused_until_s = trio.current_time() + PAUSE_S
            if batch.error is not None and is_long:
                raise batch.error.copy()
            if batch.pack is None:
                return False
            await commit(PackPlace(batch.pack.stripe, batch.pack.offsets_bytes[position]))
        except _FINAL:
            raise
        except _REFUSALS:
            return False
        else:
            batch.is_used = True
            return True
        finally:
            if not batch.is_written.is_set():  # the caller may reuse its buffer for other files
                batch.contents[position] = bytes(len(batch.contents[position]))
            batch.users -= 1
            if not batch.users:
                self._with_users.discard(batch)
            self._give_up_unused(batch)

    def _join(self, kind: PackKind, data: Buffer, inode: int, *, alone: bool) -> _Batch:
        batch = None if alone else self._filling.get(kind)
        if batch is None or not has_space(batch.content_bytes, len(data), kind.stripe_size_bytes, kind.k):
            batch = self._filling[kind] = _Batch(kind)
            self._nursery.start_soon(self._write, inode, batch)
        batch.contents.append(data)
        batch.content_bytes += len(data)
        batch.users += 1
        self._with_users.add(batch)
        if alone or len(batch.contents) == FILES_MAX:
            del self._filling[kind]
        self._changed.unpark_all()
        return batch

    def _is_due(self, batch: _Batch) -> bool:
        if self._filling.get(batch.kind) is not batch or batch.content_bytes >= ENOUGH_BYTES:
            return True
        is_enough = batch.is_worth_writing and len(batch.contents) >= self.files_wanted
        return is_enough and not self._writing and not self._arriving

    async def _write(self, inode: int, batch: _Batch) -> None:
        kind = batch.kind
        with trio.move_on_after(GATHER_S):
            while not self._is_due(batch):
                await self._changed.park()
        if self._filling.get(kind) is batch:
            del self._filling[kind]
        self._writing += 1
        try:
            if batch.is_worth_writing:
                batch.pack = await self._builder.write(kind, inode, batch.contents)
            elif self._small <= len(batch.contents):
                self._crowded_until_s = -inf
            elif sum(each.users for each in self._with_users if each.kind == kind) <= len(batch.contents):
                self._rare_until_s.put(kind, trio.current_time() + RARE_S)
        except WormError as error:
            log.info("a pack cannot be written: %s", error.message)
            batch.error = error
        finally:
            self._writing -= 1
            self._changed.unpark_all()
            batch.is_written.set()
        self._give_up_unused(batch)

    def _give_up_unused(self, batch: _Batch) -> None:
        if batch.pack is not None and not batch.users and not batch.is_used:
            self._builder.give_up(batch.pack.stripe)
