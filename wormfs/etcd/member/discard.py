"""Gets rid of a server's member that is in no cluster any more."""

import shutil
import signal
from pathlib import Path

import trio

from wormfs.core.errors import DiskError
from wormfs.etcd.member.command import data_argument
from wormfs.etcd.member.process import find_running
from wormfs.settings.membership import member_folder
from wormfs.settings.node import NodeConfig
from wormfs.system.durable import fsync_folder

REMOVED_NAME = "data.removed"


async def end_member(config: NodeConfig) -> None:
    """End the member's process, if one has outlived its node. Its log makes a kill as safe as a stop."""
    folder = member_folder(config)
    if folder and (running := find_running(folder / "pid", data_argument(folder.absolute() / "data"))):
        running.send(signal.SIGKILL)
        await running.wait()


async def discard_member(config: NodeConfig) -> None:
    """Set aside the data of a member that is in no cluster any more. Raises DiskError."""
    await end_member(config)
    if (folder := member_folder(config)) is not None:
        try:
            await trio.to_thread.run_sync(_set_aside, folder)
        except OSError as error:
            raise DiskError(f"{folder}: the etcd member's data cannot be moved: {error.strerror}") from None


def _set_aside(folder: Path) -> None:
    """Only the database is kept: it may have entries that a recovery elsewhere has lost."""
    if (folder / "data" / "member").exists():
        shutil.rmtree(folder / REMOVED_NAME, ignore_errors=True)
        (folder / "data").rename(folder / REMOVED_NAME)
        fsync_folder(folder)
        shutil.rmtree(folder / REMOVED_NAME / "member" / "wal", ignore_errors=True)
    (folder / "replacing").unlink(missing_ok=True)
