"""Replaces a file atomically: the new content gets the name only when all of it is durable."""

import os
import secrets
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Self

import trio

from wormfs.core import errors
from wormfs.core.namespace.conditions import Condition
from wormfs.core.namespace.own_names import PUT_PREFIX
from wormfs.core.namespace.renaming import RENAME_NOREPLACE
from wormfs.core.namespace.replacement import Destination, check_upload, inherited_access
from wormfs.fs.backend import CLEANUP_S, Backend, Handle
from wormfs.fs.namespace import Namespace, rename_flags
from wormfs.fs.reading import next_data
from wormfs.rpc.v1.types_pb2 import Attributes

COPY_BYTES = 1 << 30
"""One request copies at most this much data, so that progress can be shown."""
_OLDER_NODE = errors.ProtocolError
"""The answer of release 0.5.0 to CreateUnnamed and Publish. Uploads to it need a temporary name."""


def destination(parent: int, name: bytes, *, overwrite: bool, condition: Condition | None) -> Destination:
    """Where an upload with these options goes."""
    return Destination(parent, name, bool(rename_flags(overwrite=overwrite, condition=condition)), condition)


async def check_replaceable(backend: Backend, to: Destination) -> None:
    """Raise what `publish` would raise now. This only spares a transfer that would fail."""
    try:
        await backend.check_publish(to)
    except _OLDER_NODE:
        await _inherits_from(backend, to)


@dataclass(slots=True)
class NewFile:
    """An open file without a name. Call `publish` if it is complete, and `aclose` in any case.

    If this process ends before, the cluster frees the file.
    """

    backend: Backend
    handle: Handle
    made: Attributes
    to: Destination
    _temporary: bytes = b""

    @classmethod
    async def begin(
        cls, backend: Backend, to: Destination, mode: int, owner: tuple[int, int], umask: int = 0
    ) -> Self:
        """`mode`, `owner` and `umask` count if the file replaces none."""
        try:
            entry, handle = await backend.make_unnamed(to.parent, mode, *owner, os.O_RDWR, umask=umask)
        except _OLDER_NODE:
            # Nobody may read the new content of a private file before it inherits the mode.
            mode = mode if await _inherits_from(backend, to) is None else 0o600
            name, flags = _temporary_name(), os.O_RDWR | os.O_CREAT | os.O_EXCL
            entry, handle = await backend.create(to.parent, name, mode, *owner, flags, umask=umask)
            return cls(backend, handle, entry.attributes, to, name)
        return cls(backend, handle, entry.attributes, to)

    async def publish(self) -> Attributes:
        """Make the content durable, and give it its name. The name is durable after the next sync."""
        backend, to = self.backend, self.to
        await backend.fsync(self.handle)
        if not self._temporary:
            with suppress(_OLDER_NODE):
                return (await backend.publish(self.handle, to)).attributes
        await _inherit(backend, self.made.inode, to)
        if not self._temporary:
            self._temporary = _temporary_name()
            await backend.link(self.made.inode, to.parent, self._temporary)
        made = await _rename(backend, self.made.inode, (to.parent, self._temporary), to)
        self._temporary = b""
        return made

    async def aclose(self) -> None:
        """Close the file. Errors are ignored: it is durable, or another error says more."""
        with trio.move_on_after(CLEANUP_S, shield=True):
            if self._temporary:
                with suppress(errors.WormError):
                    await self.backend.unlink(self.to.parent, self._temporary)
            with suppress(errors.WormError):
                await self.backend.release(self.handle)


async def publish_named(
    backend: Backend, handle: Handle, source: tuple[int, bytes], to: Destination
) -> Attributes:
    """As `NewFile.publish`, for a durable file that is open and has the name `source`."""
    with suppress(_OLDER_NODE):
        return (await backend.publish(handle, to, source)).attributes
    inode = (await backend.lookup(*source)).attributes.inode
    await _inherit(backend, inode, to)
    return await _rename(backend, inode, source, to)


# --- the same in several steps, for an older master ---------------------------------------------


def _temporary_name() -> bytes:
    return PUT_PREFIX + secrets.token_hex(8).encode()


async def _inherits_from(backend: Backend, to: Destination) -> Attributes | None:
    old, holder = await Namespace(backend).lookup(to.parent, to.name), await backend.getattr(to.parent)
    return old if check_upload(None, holder.attributes, old, to) else None


async def _inherit(backend: Backend, inode: int, to: Destination) -> None:
    """Set the mode, ACL and owner of the replaced file, as far as the user may."""
    if (old := await _inherits_from(backend, to)) is not None:
        new = (await backend.getattr(inode)).attributes
        alone, with_group = (inherited_access(old, (new.uid, gid)) for gid in (new.gid, old.gid))
        await backend.setattr(inode, mode=alone.mode, access_acl=alone.acl)
        with suppress(errors.NotPermittedError):  # the rights of a group come only with the group
            await backend.setattr(inode, gid=old.gid, mode=with_group.mode, access_acl=with_group.acl)
            await backend.setattr(inode, uid=old.uid)


async def _rename(backend: Backend, inode: int, source: tuple[int, bytes], to: Destination) -> Attributes:
    made = (await backend.getattr(inode)).attributes
    flags = RENAME_NOREPLACE if to.is_exclusive else 0
    await backend.rename(*source, to.parent, to.name, flags, condition=to.condition)
    with suppress(errors.StaleError):
        # The rename has changed the version. Never report one with bytes that another writer added since.
        named = (await backend.getattr(inode)).attributes
        if (named.mtime_ns, named.size_bytes) == (made.mtime_ns, made.size_bytes):
            made = named
    return made


# --- copies -------------------------------------------------------------------------------------


async def copy_content(
    backend: Backend, source: Handle, target: Handle, size_bytes: int, copied: Callable[[int], object] = int
) -> None:
    """Copy an open file into an empty one. They share their stripes where they can.

    `copied` is called with the number of bytes since its last call.
    """
    offset = 0
    while offset < size_bytes:
        is_far = size_bytes - offset > COPY_BYTES
        data = await next_data(backend, source, offset, size_bytes) if is_far else offset  # holes are quick
        count = await backend.copy_range(
            source, offset, target, offset, min(data + COPY_BYTES, size_bytes) - offset
        )
        if not count:
            raise errors.BusyError("its source was cut while it was copied; copy it again")
        offset += count
        copied(count)
