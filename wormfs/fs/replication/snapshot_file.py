"""Reads files of snapshots for a stream."""

from wormfs.client.filesystem import FileSystem, Handle


async def read_fully(filesystem: FileSystem, handle: Handle, offset: int, length_bytes: int) -> bytes:
    """Shorter only at the end of the file."""
    data = b""
    while len(data) < length_bytes and (
        more := await filesystem.read(handle, offset + len(data), length_bytes - len(data))
    ):
        data += more
    return data
