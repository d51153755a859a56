"""Sends a directory of a snapshot to another directory of the same cluster.

Unlike a clone it rewrites all bytes, so it can cross the border of an encrypted share. Unlike `cp` it keeps
hard links, extended attributes and special files.
"""

import os
from concurrent.futures import ThreadPoolExecutor

import trio

from wormfs.client.calls import Target
from wormfs.client.filesystem import open_filesystem
from wormfs.client.gateway import open_gateway
from wormfs.core.errors import WormError
from wormfs.fs.replication.parallel_files import parallel_files
from wormfs.fs.replication.sender import SnapshotSender, spool_changes, stream_head
from wormfs.fs.replication.stream import StreamReader
from wormfs.fs.replication.writer import TreeWriter


def copy_from_snapshot(target: Target, snapshot: str, source: bytes, into: bytes, share: str = "") -> None:
    """Fill the empty directory `into` with what the snapshot has at `source`, durably. Raises WormError.

    `share`: as in DiffRequest.
    """
    reading, writing = os.pipe()
    with ThreadPoolExecutor(1) as pool:
        sending = pool.submit(_send, target, snapshot, source, share, writing)
        try:
            with open(reading, "rb") as stream:
                trio.run(_receive, target, into, StreamReader(stream))
        except WormError:
            failure = sending.exception()
            if failure is None or isinstance(failure, BrokenPipeError):
                raise
            raise failure from None  # it is the reason why the stream has ended


def _send(target: Target, snapshot: str, source: bytes, share: str, descriptor: int) -> None:
    with (
        open(descriptor, "wb") as stream,
        open_gateway(target) as gateway,
        spool_changes(
            gateway, stream_head(gateway, source, snapshot, share=share), with_retention=False
        ) as changes,
    ):
        trio.run(SnapshotSender(gateway, changes, stream).run, target)


async def _receive(target: Target, path: bytes, reader: StreamReader) -> None:
    await trio.to_thread.run_sync(reader.read)  # the head
    async with open_filesystem(target.addresses, label="copy of a snapshot") as filesystem:
        writer = TreeWriter(filesystem, (await filesystem.resolve(path)).attributes.inode, 0)
        async with parallel_files(writer) as files:
            while not (record := await trio.to_thread.run_sync(reader.read)).end:
                await files.follow(record)
            await files.sync()
