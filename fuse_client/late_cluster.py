"""What a hard mount needs to appear before its cluster answers, as after a power cut.

Its callers wait as in any outage. But until the first session the mount knows neither the attributes of its
root nor its share, and its servers' addresses may be out of date.
"""

import errno
import logging
import os
import stat
from collections.abc import Sequence
from pathlib import Path

import trio
from pyfuse3 import EntryAttributes, FUSEError, RequestContext

from fuse_client import threads
from fuse_client.handlers import MountOperations
from wormfs.client.filesystem import FileSystem
from wormfs.core.errors import WormError
from wormfs.core.limits import ROOT_INODE
from wormfs.core.repeats import RepeatFilter
from wormfs.discovery.search import WantedCluster, find_servers, last_found
from wormfs.security.credentials import own
from wormfs.system import linux
from wormfs.system.mounts import KernelMount

_log = logging.getLogger(__name__)


class HardOperations(MountOperations):
    """The handlers of a hard mount."""

    _provisional_count = 0

    async def getattr(self, inode: int, ctx: RequestContext) -> EntryAttributes:
        """Before the first session, mountpoint(1) gets provisional attributes of the root.

        Boot scripts and health checks run it, and it uses none of them. All others wait for the real ones.
        """
        if not self._filesystem.session.link.awaits_first_session:
            return await super().getattr(inode, ctx)
        if threads.read(ctx.pid, "comm") == b"mountpoint\n" and ctx.uid == os.getuid():
            self._provisional_count += 1
            return _provisional_root()
        count_before = self._provisional_count
        real = await super().getattr(inode, ctx)
        if self._provisional_count != count_before:
            # The kernel would take the provisional attributes for newer. This makes it ask again.
            raise FUSEError(errno.ESTALE)
        return real


def _provisional_root() -> EntryAttributes:
    made = EntryAttributes()
    made.st_ino, made.st_mode, made.st_nlink = ROOT_INODE, stat.S_IFDIR | 0o700, 2
    made.st_uid, made.st_gid = os.getuid(), os.getgid()
    made.attr_timeout = made.entry_timeout = 0
    return made


async def wait_for_first_session(filesystem: FileSystem, pause_s: float) -> None:
    """Return when the mount has a session. Until then search for its servers, if it found them by itself."""
    given, failing = filesystem.peers.addresses(), RepeatFilter()
    while filesystem.session.link.awaits_first_session:
        if (credentials := own()) is not None and _were_discovered(credentials.folder, given):
            try:
                wanted = WantedCluster(trusted_pem=credentials.trusted_pem)
                filesystem.peers.add_addresses(await find_servers(wanted, 0, last=given))
            except (WormError, OSError) as error:
                if failing.is_news(str(error)):
                    _log.warning("the mount cannot reach its cluster yet: %s", error)
        await trio.sleep(pause_s)


def _were_discovered(identity_folder: Path, addresses: Sequence[str]) -> bool:
    return not set(addresses).isdisjoint(last_found(identity_folder) or ())


async def make_read_only(mount: KernelMount, pause_s: float) -> None:
    """Give a mount the `ro` that it would have had from the start. The master refuses changes in any case.

    Only root may. The kernel is busy until the master has refused the programs that waited to write.
    """
    while True:
        try:
            return await trio.to_thread.run_sync(
                linux.set_read_only, mount.point, mount.device, abandon_on_cancel=True
            )
        except OSError as error:
            if error.errno != errno.EBUSY:
                _log.info("%s is read-only, but the mount table cannot show that: %s", mount.point, error)
                return None
        await trio.sleep(pause_s)
