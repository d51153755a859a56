"""Uploads: a file appears under its name only when all its bytes are durable.

An upload in one request is a file without a name. One in parts goes on after any restart, and through any
server. So its state is a hidden directory beside the file, with the same policy, share and encryption:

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
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Self
from weakref import WeakValueDictionary

import trio
from pydantic import BaseModel, Field, ValidationError

from wormfs.client.filesystem import FileSystem, Handle
from wormfs.core import errors
from wormfs.core.auth.acls import access_of_copy
from wormfs.core.leases.locks import LAST_BYTE, LockOwner, RangeLock
from wormfs.core.limits import FILE_SIZE_MAX_BYTES
from wormfs.core.namespace.conditions import Condition
from wormfs.core.namespace.own_names import UPLOAD_PREFIX
from wormfs.core.namespace.replacement import Destination
from wormfs.core.wording import human_bytes, name_bytes
from wormfs.fs.backend import Backend, released
from wormfs.fs.replacing import NewFile, check_replaceable, copy_content, destination, publish_named
from wormfs.fs.spools import Spool, step_bytes, store
from wormfs.rpc.v1.types_pb2 import Attributes
from wormfs.security.clock_jump import deletion_time_ns

PREFIX = UPLOAD_PREFIX
UMASK = 0o022
"""For what people make through a server."""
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


class UploadPlan(BaseModel):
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
class UploadDirectory:
    """A directory, as the account that uploads into it sees it."""

    backend: Backend
    """It checks modes and owners."""
    client: FileSystem
    """The one below `backend`, for locks."""
    inode: int
    account: str
    owners: frozenset[int | None]
    """The uids that the account's new files may have."""

    async def make(self, parent: int, name: bytes, mode: int) -> Attributes:
        """Make a directory or an empty file. The owner is the account's user, else root."""
        return (await self.backend.make_node(parent, name, mode, 0, 0, umask=UMASK)).attributes

    async def prepare(self, to: Destination, size_bytes: int) -> None:
        """Refuse now what would fail at the end of an upload. Removes abandoned uploads beside it."""
        await check_replaceable(self.backend, to)
        with suppress(*_NOT_MINE):
            await _remove_abandoned(self)
        free_bytes = (await self.client.statfs(self.inode)).free_bytes
        if size_bytes > free_bytes:
            raise errors.TooLargeError(
                f"the file has {human_bytes(size_bytes)}, and {human_bytes(free_bytes)} are free: "
                "delete files, add disks, or raise the quota"
            )

    @asynccontextmanager
    async def at_once(
        self, name: bytes, size_bytes: int, *, overwrite: bool, condition: Condition | None
    ) -> AsyncIterator[NewFile]:
        """An upload that nobody resumes. The block publishes it, which is durable at the block's end."""
        to = destination(self.inode, name, overwrite=overwrite, condition=condition)
        await self.prepare(to, size_bytes)
        async with aclosing(await NewFile.begin(self.backend, to, 0o666, (0, 0), UMASK)) as new:
            yield new
        await self.client.session.sync()

    async def copy_into(self, new: NewFile, source: Handle, found: Attributes) -> None:
        """Store the bytes, the mode and the ACL of an open file, which has these attributes."""
        await copy_content(self.client, source, new.handle, found.size_bytes)
        holder = (await self.backend.getattr(self.inode)).attributes
        mode, acl = access_of_copy(found, holder.inline_xattrs)
        await self.backend.setattr(new.made.inode, mode=mode, access_acl=acl)


@dataclass(frozen=True, slots=True)
class Upload:
    """One upload in parts. Methods raise WormError."""

    directory: UploadDirectory
    key: str
    inode: int
    """Of the hidden directory."""
    plan: UploadPlan

    @classmethod
    async def begin(
        cls,
        directory: UploadDirectory,
        name: str,
        size_bytes: int,
        part_size_bytes: int | None,
        *,
        overwrite: bool,
        condition: Condition | None = None,
    ) -> Self:
        """Begin an upload, after `UploadDirectory.prepare`."""
        parent = directory.inode
        to = destination(parent, name_bytes(name), overwrite=overwrite, condition=condition)
        await directory.prepare(to, size_bytes)
        key = secrets.token_hex(12)
        async with _removed_on_failure(directory, key):
            hidden = await directory.make(parent, PREFIX + key.encode(), stat.S_IFDIR | 0o700)
            inode = hidden.inode
            if hidden.mode & stat.S_IRWXU != stat.S_IRWXU:  # by a default ACL such as user::rw-
                await directory.backend.setattr(inode, mode=stat.S_IMODE(hidden.mode) | stat.S_IRWXU)
            for each in _FILES:
                made = await directory.make(inode, each, stat.S_IFREG | 0o666)
            plan = UploadPlan(
                name=name,
                size_bytes=size_bytes,
                part_size_bytes=part_size_bytes or step_bytes(made.stripe_size_bytes, PART_DEFAULT_BYTES),
                overwrite=overwrite,
                account=directory.account,
                condition=condition,
            )
            await _write(directory, inode, b"plan", 0, plan.model_dump_json().encode())
        return cls(directory, key, inode, plan)

    @classmethod
    async def find(cls, directory: UploadDirectory, key: str) -> Self:
        """An upload that the person's account has begun. Raises NotFoundError."""
        found = (await directory.backend.lookup(directory.inode, PREFIX + key.encode())).attributes
        if (
            found.uid in directory.owners
        ):  # another user could have made a directory that looks like an upload
            with suppress(ValidationError):
                plan = UploadPlan.model_validate_json(
                    await _read(directory, found.inode, b"plan", 0, _PLAN_MAX_BYTES)
                )
                if plan.account == directory.account:
                    return cls(directory, key, found.inode, plan)
        raise errors.NotFoundError

    @classmethod
    async def unfinished(cls, directory: UploadDirectory) -> list[Self]:
        """The account's uploads in a directory."""
        found = []
        for key in await _hidden_directories(directory):
            with suppress(*_NOT_MINE):
                found.append(await cls.find(directory, key))
        return found

    @property
    def _lock(self) -> trio.Lock:
        return _locks.setdefault(self.key, trio.Lock())

    async def digests(self, first: int, count: int = PARTS_PAGE) -> dict[int, bytes]:
        """The SHA-256 of those parts from `first` on that have arrived, by number."""
        count = min(count, self.plan.part_count - first)
        if count <= 0:
            return {}
        data = await _read(self.directory, self.inode, b"parts", first * _DIGEST_BYTES, count * _DIGEST_BYTES)
        found = [data[start : start + _DIGEST_BYTES] for start in range(0, len(data), _DIGEST_BYTES)]
        return {number: digest for number, digest in enumerate(found, first) if digest != _MISSING}

    async def put_part(self, number: int, spool: Spool, sha256: bytes) -> None:
        """Store a part, which has this digest, durably. Raises InvalidError if its length is wrong."""
        length_bytes = self.plan.length_bytes(number)
        if spool.size_bytes != length_bytes:
            raise errors.InvalidError(f"part {number} has another length: send {length_bytes} bytes")
        content, offset_bytes, slot = (
            self.directory.client,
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
        async with _opened(self.directory, self.inode, name, os.O_WRONLY) as handle:
            lock = RangeLock(
                LockOwner(0, secrets.randbits(62), flock=False), first_byte, last_byte, exclusive=True
            )
            with trio.move_on_after(_LOCK_S) as waiting:
                await self.directory.client.locks.lock(handle, lock, wait=True)
            if waiting.cancelled_caught:
                raise errors.UnavailableError("another server is still writing this upload: try again")
            yield handle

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
            data = (await self.directory.backend.lookup(self.inode, b"data")).attributes
            if data.size_bytes != self.plan.size_bytes or parts_sha256 not in ("", digest.hexdigest()):
                raise errors.InvalidError("the upload has bytes of another file: start it again")
            self.directory.client.locks.check(parts)
            return await self._publish(self.plan.condition if condition is None else condition)

    async def _publish(self, condition: Condition | None) -> Attributes:
        directory, plan = self.directory, self.plan
        to = destination(
            directory.inode, name_bytes(plan.name), overwrite=plan.overwrite, condition=condition
        )
        async with _opened(directory, self.inode, b"data", os.O_WRONLY) as data:
            made = await publish_named(directory.backend, data, (self.inode, b"data"), to)
        await self.abort()
        return made

    async def abort(self) -> None:
        """Remove all that is left of the upload."""
        await _remove(self.directory, self.key)


async def _hidden_directories(directory: UploadDirectory) -> dict[str, Attributes]:
    """Those of all uploads in a directory, by key."""
    page = await directory.backend.readdir(directory.inode, PREFIX, _LISTED_MAX)
    named = [
        (re.fullmatch(re.escape(PREFIX) + b"([0-9a-f]{24})", name), entry) for name, entry in page.entries
    ]
    return {found[1].decode(): entry.attributes for found, entry in named if found}


async def _remove_abandoned(directory: UploadDirectory) -> None:
    """Also those that a crash left without a plan."""
    limit_ns = deletion_time_ns(directory.client.now_ns()) - ABANDONED_NS
    for key, found in (await _hidden_directories(directory)).items():
        if found.mtime_ns < limit_ns:
            with suppress(errors.WormError):
                inside = (await directory.backend.readdir(found.inode, b"", _LISTED_MAX)).entries
                if all(name in _FILES and entry.attributes.mtime_ns < limit_ns for name, entry in inside):
                    await _remove(directory, key)


async def _remove(directory: UploadDirectory, key: str) -> None:
    """Never recursive: another user could have given this name to any directory."""
    parent, name = directory.inode, PREFIX + key.encode()
    inode = (await directory.backend.lookup(parent, name)).attributes.inode
    for each in _FILES:
        with suppress(errors.NotFoundError):
            await directory.backend.unlink(inode, each)
    await directory.backend.rmdir(parent, name)
    await directory.client.session.sync()


@asynccontextmanager
async def _removed_on_failure(directory: UploadDirectory, key: str) -> AsyncIterator[None]:
    try:
        yield
    except BaseException:
        with trio.move_on_after(_ABORT_S, shield=True), suppress(errors.WormError):
            await _remove(directory, key)
        raise


@asynccontextmanager
async def _opened(directory: UploadDirectory, parent: int, name: bytes, flags: int) -> AsyncIterator[Handle]:
    inode = (await directory.backend.lookup(parent, name)).attributes.inode
    async with released(directory.backend, await directory.backend.open(inode, flags)) as handle:
        yield handle


async def _read(
    directory: UploadDirectory, parent: int, name: bytes, offset_bytes: int, length_bytes: int
) -> bytes:
    async with _opened(directory, parent, name, os.O_RDONLY) as handle:
        return bytes(await directory.client.read(handle, offset_bytes, length_bytes))


async def _write(
    directory: UploadDirectory, parent: int, name: bytes, offset_bytes: int, data: bytes
) -> None:
    async with _opened(directory, parent, name, os.O_WRONLY) as handle:
        await directory.client.write(handle, offset_bytes, data)
        await directory.client.fsync(handle)
