"""Builds packs from the bytes of files. One batcher fills them for mounts, the library and S3.

A mount's `close` does not wait for its pack, so such files linger for others. Writers that wait, as S3's do,
get group commit: files that arrive while a pack is being written go into the next one together. A lone writer
never waits for others. Nor do writers who have few bytes among them: their files go into the write buffer,
whose drain makes full packs.
"""

import logging
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import takewhile
from math import inf
from typing import NamedTuple

import trio

from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.held_packs import put_held_pack
from wormfs.client.content.keyring import Keyring
from wormfs.client.content.pieces import Buffer
from wormfs.client.content.stripe_writer import STRIPE_SLACK_BYTES, StripeWriter
from wormfs.client.master.holders import Hold
from wormfs.client.master.pack_files import PackFile, PackKind
from wormfs.core.content.packs import FILE_MIN_BYTES, FILES_MIN, has_space, lay_out
from wormfs.core.errors import (
    BucketChangedError,
    DeadlineError,
    InvalidError,
    NoKeyError,
    NotSupportedError,
    S3Error,
    StaleError,
    WormError,
)
from wormfs.core.limits import INLINE_MAX_BYTES, PACK_WAIT_S, UNCONFIRMED_MAX
from wormfs.core.lru import LruDict
from wormfs.core.wording import counted
from wormfs.rpc.v1 import types_pb2

log = logging.getLogger(__name__)

BATCH_FILES_MAX = UNCONFIRMED_MAX // 4 - 16
"""So many files, with two commands each, take nearly half of a mount's credit. Their pack is written while
the master performs the other half."""
GATHER_S = 0.05
"""A writer waits at most so long for the files of others."""
STORE_S = PACK_WAIT_S - 0.5
"""The pack of closed files must be written within this time: the master waits no longer."""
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
"""After a pack has failed, files are stored in other ways for so long: then `close` reports what is wrong."""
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

    async def write(
        self, kind: PackKind, inode: int, contents: Sequence[Buffer], holds: Sequence[Hold | None] = ()
    ) -> WrittenPack:
        """Store files that fit into one stripe together. `inode` names the chunks, and need not exist.

        `holds`: of each file. Their holder stores the pack if it can.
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
        assemble = (
            partial(put_held_pack, list(zip(offsets, contents, holds, strict=True))) if any(holds) else None
        )
        stripe = await self._stripes.store_pack(kind, inode, buffer, length_bytes, key, assemble=assemble)
        self._pool.release(buffer)
        return WrittenPack(stripe, offsets)


class PackPlace(NamedTuple):
    """Where a durable pack has the bytes of a file."""

    stripe: types_pb2.Stripe
    offset_bytes: int


@dataclass(slots=True, eq=False)
class _Batch:
    kind: PackKind
    is_awaited: bool
    on_tried: Callable[[Sequence[PackFile]], None]
    due_s: float = inf
    files: list[PackFile] = field(default_factory=list)
    contents: list[Buffer] = field(default_factory=list)
    content_bytes: int = 0
    users: int = 0  # files that are not released
    is_tried: trio.Event = field(default_factory=trio.Event)  # written, failed, or not worth it

    @property
    def is_worth_writing(self) -> bool:
        return bool(self.users) and (self.content_bytes >= WORTH_BYTES or not self.is_awaited)


class PackBatcher:
    """Collects files into packs, writes these when they are due, and gives up those that no file takes."""

    def __init__(self, builder: PackBuilder, nursery: trio.Nursery) -> None:
        self._builder = builder
        self._nursery = nursery
        self._filling: dict[PackKind, _Batch] = {}
        self._batches: dict[PackFile, _Batch] = {}
        self._changed = trio.lowlevel.ParkingLot()
        self._arriving = 0
        self._writing = 0
        self._paused_until_s = -inf
        self.files_wanted = 1
        """Writers wait for so many files, up to GATHER_S. Fewer packs cost less, but delay each file."""

    @property
    def is_paused(self) -> bool:
        """Whether a pack has failed lately."""
        return trio.current_time() < self._paused_until_s

    def pause(self) -> None:
        """A pack has failed, or is late."""
        self._paused_until_s = trio.current_time() + PAUSE_S

    def rest(self) -> None:
        """The client is idle: give back the placements for packs, which get out of date."""
        self._builder.rest()

    def count(self, kind: PackKind) -> int:
        """How many files of a kind are not released."""
        return sum([file.kind == kind for file in self._batches])

    @contextmanager
    def arriving(self) -> Iterator[None]:
        """A file may be added after this block, so writers wait for it."""
        self._arriving += 1
        try:
            yield
        finally:
            self._arriving -= 1
            self._changed.unpark_all()

    def add(
        self, file: PackFile, on_tried: Callable[[Sequence[PackFile]], None], *, alone: bool = False
    ) -> None:
        """Put a file into the next pack of its kind. The result is noted in it. It must be released.

        `on_tried` gets the files of the pack. `alone`: no other file may share it.
        """
        kind = file.kind
        batch = None if alone else self._with_space(file)
        if batch is None:
            batch = self._filling[kind] = _Batch(kind, file.is_awaited, on_tried)
            self._nursery.start_soon(self._write, batch)
        batch.files.append(file)
        batch.contents.append(file.data)
        batch.content_bytes += len(file.data)
        batch.users += 1
        self._batches[file] = batch
        if alone or len(batch.files) == BATCH_FILES_MAX:
            self._close(batch)
        if batch.is_awaited or file.due_s < batch.due_s:
            batch.due_s = min(batch.due_s, file.due_s)
            self._changed.unpark_all()

    def _with_space(self, file: PackFile) -> _Batch | None:
        kind = file.kind
        batch = self._filling.get(kind)
        fits = batch and has_space(batch.content_bytes, len(file.data), kind.stripe_size_bytes, kind.k)
        return batch if fits else None

    def neighbours(self, file: PackFile) -> Sequence[PackFile]:
        """The files of the pack that `add` would put this one into."""
        batch = self._with_space(file)
        return () if batch is None else batch.files

    async def flush(self, files: Iterable[PackFile]) -> None:
        """Have the packs of these files written now, and wait for that."""
        batches = dict.fromkeys([self._batches[file] for file in files])
        for batch in batches:
            self._close(batch)
        for batch in batches:
            await batch.is_tried.wait()

    async def wait(self, file: PackFile) -> None:
        """Wait until the pack of a file is written, has failed, or was not worth writing."""
        await self._batches[file].is_tried.wait()

    def release(self, file: PackFile) -> None:
        """A file needs its place in the pack no more, and its bytes may change."""
        batch = self._batches.pop(file)
        batch.users -= 1
        if not file.is_tried:
            batch.contents[batch.files.index(file)] = bytes(len(file.data))
        self._give_up_unused(batch)

    def _close(self, batch: _Batch) -> None:
        if self._filling.get(batch.kind) is batch:
            del self._filling[batch.kind]
            self._changed.unpark_all()

    def _is_due(self, batch: _Batch) -> bool:
        if self._filling.get(batch.kind) is not batch or trio.current_time() >= batch.due_s:
            return True
        is_enough = batch.is_worth_writing and len(batch.files) >= self.files_wanted
        is_next = is_enough and not self._writing and not self._arriving
        return batch.is_awaited and (is_next or batch.content_bytes >= ENOUGH_BYTES)

    async def _write(self, batch: _Batch) -> None:
        while not self._is_due(batch):
            with trio.move_on_at(batch.due_s):
                await self._changed.park()
        self._close(batch)
        self._writing += 1
        try:
            if batch.is_worth_writing:
                await self._store(batch)
        except WormError as error:
            self.pause()
            level = logging.INFO if batch.is_awaited else logging.WARNING
            log.log(level, "a pack of %s cannot be written: %s", counted(batch.users, "file"), error.message)
            for file in batch.files:
                file.error = error
        finally:
            self._writing -= 1
            self._changed.unpark_all()
            for file in batch.files:
                file.is_tried = True
            batch.is_tried.set()
        batch.on_tried(batch.files)
        self._give_up_unused(batch)

    async def _store(self, batch: _Batch) -> None:
        with trio.move_on_after(inf if batch.is_awaited else STORE_S):
            holds = [file.hold for file in batch.files]
            stripe, offsets = await self._builder.write(
                batch.kind, batch.files[0].inode, batch.contents, holds
            )
            for file, offset in zip(batch.files, offsets, strict=True):
                file.stripe, file.offset_bytes = stripe, offset
            return
        raise DeadlineError(f"no success within {STORE_S:g} s")

    def _give_up_unused(self, batch: _Batch) -> None:
        if not batch.users and (stripe := batch.files[0].stripe) is not None:
            self._builder.give_up(stripe)  # nothing, if files use it


class SharedPacks:
    """Decides which files of waiting writers go into packs."""

    def __init__(self, batcher: PackBatcher) -> None:
        self.batcher = batcher
        self._small = 0  # files under way that go into a pack only with others
        self._small_bytes = 0
        self._expected: dict[int, float] = {}  # when uploads began, by inode; the oldest first
        self._rare_until_s = LruDict[PackKind, float](_RARE_KINDS_MAX)
        self._crowded_until_s = -inf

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
            is_crowded = is_small and trio.current_time() < self._crowded_until_s
            kind = None
            if is_long or (is_crowded and not self.batcher.is_paused):
                with self.batcher.arriving():
                    kind = await find_kind()
            if kind is not None and (is_long or self._may_pack(kind, len(data))):
                file = PackFile(kind, inode, data, trio.current_time() + GATHER_S)
                self.batcher.add(file, self._tried, alone=alone)
                if await self._pack(file, commit, is_long=is_long):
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

    def _tried(self, files: Sequence[PackFile]) -> None:
        """If these files were too few for a pack, the next ones do not wait for one."""
        first = files[0]
        if first.stripe is not None or first.error is not None:
            return
        if self._small <= len(files):
            self._crowded_until_s = -inf
        elif self.batcher.count(first.kind) <= len(files):
            self._rare_until_s.put(first.kind, trio.current_time() + RARE_S)

    async def _pack(
        self, file: PackFile, commit: Callable[[PackPlace], Awaitable[None]], *, is_long: bool
    ) -> bool:
        """Wait for the pack of a file, and commit the file. False: it has no place."""
        try:
            with trio.move_on_after(inf if is_long else PACK_WAIT_S):
                await self.batcher.wait(file)
            if not file.is_tried:
                self.batcher.pause()
            if file.error is not None and is_long:
                raise file.error.copy()
            if file.stripe is None:
                return False
            await commit(PackPlace(file.stripe, file.offset_bytes))
        except _FINAL:
            raise
        except _REFUSALS:
            return False
        finally:
            self.batcher.release(file)
        return True
