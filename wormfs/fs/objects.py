"""The bytes of S3 objects. Their names, versions and conditions are the master's (core/objects)."""

import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress

from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.pieces import Buffer
from wormfs.client.content.stripe_content import whole_bytes
from wormfs.client.content.stripe_writer import STRIPE_SLACK_BYTES
from wormfs.client.filesystem import FileSystem, Handle
from wormfs.client.master.pack_files import PackKind
from wormfs.core.content.packs import file_max_bytes
from wormfs.core.errors import BusyError, TooFewChunksError
from wormfs.core.limits import INLINE_MAX_BYTES
from wormfs.core.model.encryption import ENCRYPTED_INLINE_MAX_BYTES
from wormfs.core.model.stripes import split_range
from wormfs.fs.backend import released
from wormfs.metadata.state.convert import policy_record
from wormfs.rpc.inline_ranges import new_inline_message
from wormfs.rpc.v1.metadata_pb2 import FileMapReply
from wormfs.rpc.v1.objects_pb2 import FindObjectReply
from wormfs.rpc.v1.types_pb2 import Attributes, Extent
from wormfs.security.encryption import encrypt_inline

STEP_BYTES = 1 << 20
POOL = BytesPool(32 << 20)
Send = Callable[[Buffer], Awaitable[None]]
"""Must have copied or sent the bytes before it first waits: they may be a view of the client's cache."""


async def inline_content(client: FileSystem, share: int, data: bytes) -> list[Extent]:
    """The content of a small object, which goes to the master with its name. Raises NoKeyError."""
    assert len(data) <= INLINE_MAX_BYTES
    key = await client.keys.for_writing(share)
    if key is None:
        return [new_inline_message(0, data)] if data else []
    inline = []
    for start in range(0, len(data), ENCRYPTED_INLINE_MAX_BYTES):
        sealed = encrypt_inline(key, start, data[start : start + ENCRYPTED_INLINE_MAX_BYTES])
        inline.append(new_inline_message(start, sealed))
    return inline


def pack_kind(place: FindObjectReply, share: int, size_bytes: int) -> PackKind | None:
    """The kind of pack for a new object. None: no pack takes it."""
    if not place.HasField("packing"):
        return None
    packing, policy = place.packing, policy_record(place.packing.policy)
    if size_bytes > file_max_bytes(policy.stripe_size_bytes):
        return None
    if size_bytes <= INLINE_MAX_BYTES and not packing.is_shared:
        return None
    shape = policy.k, policy.stripe_size_bytes
    return PackKind(packing.policy_number, share, *shape, packing.compress, policy.m > 0, for_objects=True)


@asynccontextmanager
async def unnamed_file(
    client: FileSystem, directory: int, uid: int, *, cold: bool = False
) -> AsyncIterator[Handle]:
    """A file for new content. Unless the block gives it a name it disappears, also after a crash."""
    _, handle = await client.make_unnamed(directory, 0o600, uid, 0, os.O_WRONLY, cold=cold)
    async with released(client, handle):
        yield handle


def check_unchanged(before: Attributes, now: Attributes) -> None:
    """Raise BusyError if a mount has written to a file. A file that was replaced or moved is as it was."""
    if now.change < before.change:
        return  # this session wrote the file, and has cached it as it was before PutObject set its mtime
    if (now.mtime_ns, now.size_bytes) != (before.mtime_ns, before.size_bytes):
        raise BusyError("the file was changed through a mount while it was read: try again")


async def read_object(client: FileSystem, found: FindObjectReply, wanted: range, send: Send) -> None:
    """Send bytes of an object. Raises StaleError if it is gone, BusyError before it would mix two states."""
    if not wanted:
        return
    if found.has_content:
        with suppress(TooFewChunksError):  # repair may have moved them: an open file follows its map
            await _read_by_map(client, found, wanted, send)
            return
    before = found.attributes
    async with released(client, await client.open(before.inode, os.O_RDONLY)) as handle:
        handle.pattern.expect(wanted.start, wanted.stop)
        for step in split_range(wanted.start, len(wanted), STEP_BYTES):
            offset_bytes = step.index * STEP_BYTES + step.start_bytes
            data = await client.read(handle, offset_bytes, step.length_bytes)
            check_unchanged(before, handle.state.attributes)
            await send(data)


async def _read_by_map(client: FileSystem, found: FindObjectReply, wanted: range, send: Send) -> None:
    """Read an object of at most one stripe's length, without opening its file."""
    await client.keys.have_keys(found.extents)
    inline = client.keys.decrypted(found.extents, found.attributes.stripe_size_bytes)
    first = inline[0].data if inline else None
    if isinstance(first, bytes) and len(first) == found.attributes.size_bytes:  # it is the whole object
        await send(first[wanted.start : wanted.stop])
        return
    shown = FileMapReply(attributes=found.attributes, count=1, stripes=found.stripes, patches=found.patches)
    state = InodeState.of_map(shown, inline)
    padded = [each for each in map(whole_bytes, found.stripes) if each <= len(wanted) + STRIPE_SLACK_BYTES]
    buffer = POOL.acquire_at_least(max([len(wanted), *padded]))
    await client.reader.segments.read_range(state, 0, wanted.start, wanted.stop, memoryview(buffer))
    await send(memoryview(buffer)[: len(wanted)])
    POOL.release(buffer)
