"""Expires whole directories in the kernel's cache, because another mount takes them over.

Nothing has changed yet, so the mount may keep any directory: the other mount then goes on without the lease.
"""

import logging
from collections.abc import Sequence

import trio

from fuse_client.kernel_tables import KernelTables
from fuse_client.notify import KernelNotifier
from wormfs.rpc.v1.metadata_pb2 import WantedDirectory

_log = logging.getLogger(__name__)
_LIMIT_S = 0.5
"""A directory may be locked for long. Then all are kept."""


async def expire(
    tables: KernelTables,
    notifier: KernelNotifier,
    directories: Sequence[WantedDirectory],
    threads: trio.CapacityLimiter,
) -> list[int]:
    """As KernelCache.expire."""
    kept: list[int] = []
    cached: list[tuple[int, list[tuple[bytes, int]]]] = []
    for each in directories:
        inodes = [each.inode, *each.inodes]
        # The kernel takes no lock to revalidate a name: a reply that it has not seen yet would renew it.
        if each.inode in tables.directories or tables.recent_lookups.has_any(each.inodes):
            kept += inodes
            continue
        for listing in tables.listings:
            listing.note(inodes, each.names if listing.inode == each.inode else ())
        tables.acls.expired(inodes)
        entries = zip(each.names, each.inodes, strict=True)
        cached.append((each.inode, [entry for entry in entries if entry[1] in tables.lookups]))

    def run() -> None:
        for directory, entries in cached:
            for name, inode in entries:
                notifier.expire_entry(directory, name)
                notifier.invalidate_inode(inode, data=False)
            notifier.invalidate_inode(directory, data=False)

    try:
        with trio.move_on_after(_LIMIT_S):
            await trio.to_thread.run_sync(run, abandon_on_cancel=True, limiter=threads)
            return kept
    except OSError:
        _log.exception("the kernel refused an invalidation")
    return [inode for each in directories for inode in (each.inode, *each.inodes)]
