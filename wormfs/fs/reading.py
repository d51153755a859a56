"""Reads and compares open files, at a cost that their holes do not raise."""

import os
from contextlib import AsyncExitStack

from wormfs.core.errors import NoDataError
from wormfs.fs.backend import Backend, Handle

_COMPARED_BYTES = 1 << 20


async def next_data(backend: Backend, handle: Handle, offset: int, end_bytes: int) -> int:
    """The first offset from `offset` on that is in no hole; `end_bytes` if there is none before it."""
    try:
        return min(await backend.seek(handle, offset, hole=False), end_bytes)
    except NoDataError:
        return end_bytes


async def read_fully(filesystem: Backend, handle: Handle, offset: int, length_bytes: int) -> bytes:
    """Shorter only at the end of the file."""
    data = b""
    while len(data) < length_bytes and (
        more := await filesystem.read(handle, offset + len(data), length_bytes - len(data))
    ):
        data += more
    return data


async def are_equal(filesystem: Backend, one: int, other: int, size_bytes: int) -> bool:
    """Whether two files of this size have the same bytes. Their common holes are not read."""
    async with AsyncExitStack() as stack:
        handles, offset = [], 0
        for inode in (one, other):
            handles.append(await filesystem.open(inode, os.O_RDONLY))
            stack.push_async_callback(filesystem.release, handles[-1])
        while True:
            offset = min([await next_data(filesystem, each, offset, size_bytes) for each in handles])
            if offset >= size_bytes:
                return True
            first, second = [await read_fully(filesystem, each, offset, _COMPARED_BYTES) for each in handles]
            if first != second:
                return False
            offset += _COMPARED_BYTES
