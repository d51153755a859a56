"""Uploads: a file appears under its name only when all its bytes are durable.

The state of an upload is in the cluster, so an upload goes on after any restart, and through any server.
The state is a hidden directory beside the file's place, with the same policy, share and encryption:

    .wormfs-upload-KEY/plan    JSON: name, size, size of parts
    .wormfs-upload-KEY/data    the file; each part is written at its place
    .wormfs-upload-KEY/parts   32 bytes for each part: its SHA-256, or zeros

Invariant: a digest in `parts` is durable only while `data` durably has the bytes with this digest.

Servers exclude each other with byte-range locks. A server that writes a part locks its bytes in `parts` and
in `data`, and one that completes the upload locks all of `parts`. Writes under a lost lock fail.
"""

import hashlib
import os
import re
import secrets
import stat
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Self
from weakref import WeakValueDictionary

import trio
from pydantic import BaseModel, Field, ValidationError

from wormfs.client.filesystem import Handle
from wormfs.core import errors
from wormfs.core.leases.locks import LAST_BYTE, Lock, LockOwner
from wormfs.core.limits import FILE_SIZE_MAX_BYTES
from wormfs.core.namespace.conditions import Condition, check_condition
from wormfs.core.namespace.renaming import RENAME_NOREPLACE
from wormfs.core.wording import human_bytes
from wormfs.rpc.v1.types_pb2 import Attributes
from wormfs.web.files.places import Place
from wormfs.web.files.transfer import Spool, step_bytes, store
from wormfs.web.models import name_bytes

PREFIX = b".wormfs-upload-"
PART_DEFAULT_BYTES = 8 << 20
PART_MAX_BYTES = 64 << 20
PARTS_PAGE = 4096
ABANDONED_NS = 7 * 86400 * 10**9
_FILES = (b"plan", b"parts", b"data")
_DIGEST_BYTES = 32
_MISSING = bytes(_DIGEST_BYTES)
_PLAN_MAX_BYTES = 8192
_LISTED_MAX = 100
_ABORT_S = 10.0
_LOCK_S = 120.0
_NOT_MINE = (errors.NotFoundError, errors.StaleError, errors.AccessDeniedError, errors.NotDirectoryError)
_locks: WeakValueDictionary[str, trio.Lock] = WeakValueDictionary()


class Plan(BaseModel):
    """What an upload is to make."""

    name: str
    size_bytes: int = Field(ge=0, le=FILE_SIZE_MAX_BYTES)
    part_size_bytes: int = Field(gt=0, le=PART_MAX_BYTES)
    overwrite: bool
    account: str
    condition: Condition | None = None

    @property
    def part_count(self) -> int:
        """Parts have the numbers from 0 up to this one, without it."""
        return -(-self.size_bytes // self.part_size_bytes)

    def length_bytes(self, number: int) -> int:
        """Of a part. Raises InvalidError if there is no such part."""
        if number >= self.part_count:
            raise errors.InvalidError(f"this upload has {self.part_count} parts, numbered from 0")
        return min(self.part_size_bytes, self.size_bytes - number * self.part_size_bytes)


@dataclass(frozen=True, slots=True)
class Upload:
    """One upload into the directory `place`. Methods raise WormError."""

    place: Place
    key: str
    inode: int
    """Of the hidden directory."""
    plan: Plan

    @classmethod
    async def begin(
        cls,
        place: Place,
        name: str,
        size_bytes: int,
        part_size_bytes: int | None,
        *,
        overwrite: bool,
        condition: Condition | None = None,
    ) -> Self:
        """Begin an upload; refuse now what would fail at its end. Removes abandoned uploads beside it."""
        parent = (await place.attributes()).inode
        await _replaced(place, parent, name_bytes(name), overwrite=overwrite, condition=condition)
        with suppress(*_NOT_MINE):
            await _remove_abandoned(place)
        free_bytes = (await place.content.statfs(parent)).free_bytes
        if size_bytes > free_bytes:
            raise errors.TooLargeError(
                f"the file has {human_bytes(size_bytes)}, and {human_bytes(free_bytes)} are free: "
                "delete files, add disks, or raise the quota"
            )
        key = secrets.token_hex(12)
        async with _removed_on_failure(place, key):
            inode = (await place.make(parent, PREFIX + key.encode(), stat.S_IFDIR | 0o700)).inode
            for each in _FILES:
                made = await place.make(inode, each, stat.S_IFREG | 0o644)
            plan = Plan(
                name=name,
                size_bytes=size_bytes,
                part_size_bytes=part_size_bytes or step_bytes(made.stripe_size_bytes, PART_DEFAULT_BYTES),
                overwrite=overwrite,
                account=place.person.account,
                condition=condition,
            )
            await _write(place, inode, b"plan", 0, plan.model_dump_json().encode())
        return cls(place, key, inode, plan)

    @classmethod
    @asynccontextmanager
    async def at_once(
        cls, place: Place, name: str, size_bytes: int, *, overwrite: bool, condition: Condition | None = None
    ) -> AsyncIterator[Self]:
        """An upload that nobody resumes: it is removed if the block fails."""
        upload = await cls.begin(place, name, size_bytes, None, overwrite=overwrite, condition=condition)
        async with _removed_on_failure(place, upload.key):
            yield upload

    @classmethod
    async def find(cls, place: Place, key: str) -> Self:
        """An upload that the person's account has begun. Raises NotFoundError."""
        parent, user = (await place.attributes()).inode, place.person.rights.user
        found = (await place.checked.lookup(parent, PREFIX + key.encode())).attributes
        owners = {user.uid if user else 0, *(grant.uid for grant in place.person.rights.shares)}
        if found.uid in owners:  # another user could have made a directory that looks like an upload
            with suppress(ValidationError):
                plan = Plan.model_validate_json(await _read(place, found.inode, b"plan", 0, _PLAN_MAX_BYTES))
                if plan.account == place.person.account:
                    return cls(place, key, found.inode, plan)
        raise errors.NotFoundError

    @classmethod
    async def unfinished(cls, place: Place) -> list[Self]:
        """The account's uploads in a directory."""
        found = []
        for key in await _hidden_directories(place):
            with suppress(*_NOT_MINE):
                found.append(await cls.find(place, key))
        return found

    @property
    def _lock(self) -> trio.Lock:
        return _locks.setdefault(self.key, trio.Lock())

    async def digests(self, first: int, count: int = PARTS_PAGE) -> dict[int, bytes]:
        """The SHA-256 of those parts from `first` on that have arrived, by number."""
        count = min(count, self.plan.part_count - first)
        if count <= 0:
            return {}
        data = await _read(self.place, self.inode, b"parts", first * _DIGEST_BYTES, count * _DIGEST_BYTES)
        found = [data[start : start + _DIGEST_BYTES] for start in range(0, len(data), _DIGEST_BYTES)]
        return {number: digest for number, digest in enumerate(found, first) if digest != _MISSING}

    async def put_part(self, number: int, spool: Spool, sha256: bytes) -> None:
        """Store a part, which has this digest, durably. Raises InvalidError if its length is wrong."""
        length_bytes = self.plan.length_bytes(number)
        if spool.size_bytes != length_bytes:
            raise errors.InvalidError(f"part {number} has another length: send {length_bytes} bytes")
        content, offset_bytes, slot = (
            self.place.content,
            number * self.plan.part_size_bytes,
            number * _DIGEST_BYTES,
        )
        async with (
            self._lock,
            self._locked(b"parts", slot, slot + _DIGEST_BYTES - 1) as parts,
            # Looked up behind the first lock: `data` is gone if the upload was completed meanwhile.
            self._locked(b"data", offset_bytes, offset_bytes + length_bytes - 1) as data,
        ):
            if await self.digests(number, 1):
                await content.write(parts, slot, _MISSING)
                await content.fsync(parts)
            await store(spool, content, data, offset_bytes)
            await content.write(parts, slot, sha256)
            await content.fsync(parts)

    @asynccontextmanager
    async def _locked(self, name: bytes, first_byte: int, last_byte: int) -> AsyncIterator[Handle]:
        """One of the upload's files, open for writing, with these bytes locked until it is closed."""
        async with _opened(self.place, self.inode, name, os.O_WRONLY) as handle:
            lock = Lock(
                LockOwner(0, secrets.randbits(62), flock=False), first_byte, last_byte, exclusive=True
            )
            with trio.move_on_after(_LOCK_S) as waiting:
                await self.place.content.locks.lock(handle, lock, wait=True)
            if waiting.cancelled_caught:
                raise errors.UnavailableError("another server is still writing this upload: try again")
            yield handle

    async def put_bytes(self, offset_bytes: int, spool: Spool) -> None:
        """Store bytes of the file durably, without a digest."""
        async with _opened(self.place, self.inode, b"data", os.O_WRONLY) as handle:
            await store(spool, self.place.content, handle, offset_bytes)

    async def put_copy(self, source: Handle, found: Attributes) -> None:
        """Store the bytes and the mode of an open file, which has these attributes, durably."""
        content, done_bytes = self.place.content, 0
        async with _opened(self.place, self.inode, b"data", os.O_WRONLY) as handle:
            while left_bytes := found.size_bytes - done_bytes:
                copied_bytes = await content.copy_range(source, done_bytes, handle, done_bytes, left_bytes)
                if not copied_bytes:
                    raise errors.StaleError
                done_bytes += copied_bytes
            await content.fsync(handle)
            await self.place.checked.setattr(handle.inode, mode=found.mode & 0o777)

    async def complete(self, parts_sha256: str, condition: Condition | None = None) -> Attributes:
        """Give the file its name, durably. `parts_sha256`: of the digests of all parts; empty: not checked.

        A `condition` takes the place of the one that the upload began with.
        Raises BusyError while a part is missing, InvalidError if somebody has added other bytes.
        """
        async with self._lock, self._locked(b"parts", 0, LAST_BYTE) as parts:
            digest = hashlib.sha256()
            for first in range(0, self.plan.part_count, PARTS_PAGE):
                arrived = await self.digests(first)
                wanted = range(first, min(first + PARTS_PAGE, self.plan.part_count))
                if missing := set(wanted).difference(arrived):
                    raise errors.BusyError(f"part {min(missing)} has not arrived: send all parts first")
                digest.update(b"".join(arrived.values()))
            data = (await self.place.checked.lookup(self.inode, b"data")).attributes
            if data.size_bytes != self.plan.size_bytes or parts_sha256 not in ("", digest.hexdigest()):
                raise errors.InvalidError("the upload has bytes of another file: start it again")
            self.place.content.locks.check(parts)
            return await self.publish(condition)

    async def publish(self, condition: Condition | None = None) -> Attributes:
        """As `complete`, without a look at the parts. The file gets mode and owner of a file it replaces."""
        files, name, overwrite = self.place.checked, name_bytes(self.plan.name), self.plan.overwrite
        parent = (await self.place.attributes()).inode
        inode = (await files.lookup(self.inode, b"data")).attributes.inode
        condition = self.plan.condition if condition is None else condition
        old = await _replaced(self.place, parent, name, overwrite=overwrite, condition=condition)
        if old is not None and stat.S_ISREG(old.mode):
            await files.setattr(inode, mode=old.mode & 0o707)  # the rights of a group only with the group
            with suppress(errors.NotPermittedError):
                await files.setattr(inode, gid=old.gid, mode=old.mode & 0o777)
                await files.setattr(inode, uid=old.uid)
        made = (await files.getattr(inode)).attributes
        flags = rename_flags(overwrite=overwrite, condition=condition)
        await files.rename(self.inode, b"data", parent, name, flags, condition=condition)
        with suppress(errors.StaleError):
            # The rename has changed the version. Never report one with bytes that another writer added since.
            named = (await files.getattr(inode)).attributes
            if (named.mtime_ns, named.size_bytes) == (made.mtime_ns, made.size_bytes):
                made = named
        await self.abort()
        return made

    async def abort(self) -> None:
        """Remove all that is left of the upload."""
        await _remove(self.place, self.key)


def rename_flags(*, overwrite: bool, condition: Condition | None) -> int:
    """For the rename that gives a file its name. If-Match names the file to replace, so it may overwrite."""
    return 0 if overwrite or (condition is not None and condition.match is not None) else RENAME_NOREPLACE


async def _hidden_directories(place: Place) -> dict[str, Attributes]:
    """Those of all uploads in a directory, by key."""
    page = await place.checked.readdir((await place.attributes()).inode, PREFIX, _LISTED_MAX)
    named = [
        (re.fullmatch(re.escape(PREFIX) + b"([0-9a-f]{24})", name), entry) for name, entry in page.entries
    ]
    return {found[1].decode(): entry.attributes for found, entry in named if found}


async def _remove_abandoned(place: Place) -> None:
    """Also those that a crash left without a plan."""
    limit_ns = place.content.now_ns() - ABANDONED_NS
    for key, found in (await _hidden_directories(place)).items():
        if found.mtime_ns < limit_ns:
            with suppress(errors.WormError):
                inside = (await place.checked.readdir(found.inode, b"", _LISTED_MAX)).entries
                if all(name in _FILES and entry.attributes.mtime_ns < limit_ns for name, entry in inside):
                    await _remove(place, key)


async def _remove(place: Place, key: str) -> None:
    """Never recursive: another user could have given this name to any directory."""
    parent, name = (await place.attributes()).inode, PREFIX + key.encode()
    inode = (await place.checked.lookup(parent, name)).attributes.inode
    for each in _FILES:
        with suppress(errors.NotFoundError):
            await place.checked.unlink(inode, each)
    await place.checked.rmdir(parent, name)
    await place.sync()


@asynccontextmanager
async def _removed_on_failure(place: Place, key: str) -> AsyncIterator[None]:
    try:
        yield
    except BaseException:
        with trio.move_on_after(_ABORT_S, shield=True), suppress(errors.WormError):
            await _remove(place, key)
        raise


async def _replaced(
    place: Place, parent: int, name: bytes, *, overwrite: bool, condition: Condition | None
) -> Attributes | None:
    """What has the name now. Raises ExistsError, IsADirectoryWormError, ConditionError if it must stay.

    This only spares a transfer that would fail: the master decides at the rename.
    """
    found = None
    with suppress(errors.NotFoundError):
        found = (await place.checked.lookup(parent, name)).attributes
    if found is not None and stat.S_ISDIR(found.mode):
        raise errors.IsADirectoryWormError
    if condition is not None:
        check_condition(condition, found)
    if found is not None and rename_flags(overwrite=overwrite, condition=condition):
        raise errors.ExistsError
    return found


@asynccontextmanager
async def _opened(place: Place, parent: int, name: bytes, flags: int) -> AsyncIterator[Handle]:
    async with place.opened((await place.checked.lookup(parent, name)).attributes.inode, flags) as handle:
        yield handle


async def _read(place: Place, parent: int, name: bytes, offset_bytes: int, length_bytes: int) -> bytes:
    async with _opened(place, parent, name, os.O_RDONLY) as handle:
        return bytes(await place.content.read(handle, offset_bytes, length_bytes))


async def _write(place: Place, parent: int, name: bytes, offset_bytes: int, data: bytes) -> None:
    async with _opened(place, parent, name, os.O_WRONLY) as handle:
        await place.content.write(handle, offset_bytes, data)
        await place.content.fsync(handle)
