"""Replaces a file atomically: the new content gets the name only when all of it is durable."""

import secrets
import stat
from collections.abc import Callable
from contextlib import suppress

from wormfs.core import errors
from wormfs.core.auth.acls import acl_of_replacement, mode_without_acl
from wormfs.core.namespace.conditions import Condition, check_condition
from wormfs.core.namespace.own_names import PUT_PREFIX
from wormfs.fs.backend import Backend, Handle
from wormfs.fs.namespace import rename_flags
from wormfs.rpc.v1.types_pb2 import Attributes

TEMPORARY_PREFIX = PUT_PREFIX
COPY_BYTES = 1 << 30
"""One request copies at most this much, so that progress can be shown."""


def temporary_name() -> bytes:
    """A hidden name for new content, in the directory of the file that it will replace."""
    return TEMPORARY_PREFIX + secrets.token_hex(8).encode()


async def check_replaceable(
    backend: Backend, parent: int, name: bytes, *, overwrite: bool, condition: Condition | None
) -> Attributes | None:
    """What has the name now. Raises ExistsError, IsADirectoryWormError, ConditionError if it must stay.

    This only spares a transfer that would fail: the master decides at the rename.
    """
    found = None
    with suppress(errors.NotFoundError):
        found = (await backend.lookup(parent, name)).attributes
    if found is not None and stat.S_ISDIR(found.mode):
        raise errors.IsADirectoryWormError
    if condition is not None:
        check_condition(condition, found)
    if found is not None and rename_flags(overwrite=overwrite, condition=condition):
        raise errors.ExistsError
    return found


async def publish(
    backend: Backend,
    source: tuple[int, bytes],
    target: tuple[int, bytes],
    *,
    overwrite: bool,
    condition: Condition | None,
) -> Attributes:
    """Move a finished file to its name. It gets the mode, ACL and owner of the file that it replaces."""
    new = (await backend.lookup(*source)).attributes
    inode = new.inode
    old = await check_replaceable(backend, *target, overwrite=overwrite, condition=condition)
    if old is not None and stat.S_ISREG(old.mode):
        mode = mode_without_acl(old) & 0o777
        # The rights of a group come only with the group.
        await backend.setattr(inode, mode=mode & 0o707, access_acl=acl_of_replacement(old, new.gid))
        with suppress(errors.NotPermittedError):
            await backend.setattr(inode, gid=old.gid, mode=mode, access_acl=acl_of_replacement(old, old.gid))
            await backend.setattr(inode, uid=old.uid)
    made = (await backend.getattr(inode)).attributes
    flags = rename_flags(overwrite=overwrite, condition=condition)
    await backend.rename(*source, *target, flags, condition=condition)
    with suppress(errors.StaleError):
        # The rename has changed the version. Never report one with bytes that another writer added since.
        named = (await backend.getattr(inode)).attributes
        if (named.mtime_ns, named.size_bytes) == (made.mtime_ns, made.size_bytes):
            made = named
    return made


async def copy_content(
    backend: Backend, source: Handle, target: Handle, size_bytes: int, copied: Callable[[int], object] = int
) -> None:
    """Copy an open file into an empty one. They share their stripes where they can.

    `copied` is called with the number of bytes since its last call.
    """
    offset = 0
    while offset < size_bytes:
        count = await backend.copy_range(source, offset, target, offset, min(COPY_BYTES, size_bytes - offset))
        if not count:
            raise errors.BusyError("its source was cut while it was copied; copy it again")
        offset += count
        copied(count)
