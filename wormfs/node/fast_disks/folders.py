"""The folders outside of its data disks in which a node may keep metadata. All functions block."""

import errno
import fcntl
import os
import shutil
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

from wormfs.core.errors import DiskError
from wormfs.core.placement.fast_disks import system_reserve_bytes
from wormfs.metadata.log import pointers
from wormfs.metadata.log.disk_guard import touch, wait_for_sync
from wormfs.metadata.log.disks import CopyList, read_copy_list
from wormfs.settings.node import NodeConfig
from wormfs.store.layout import TEMPORARY_NAME
from wormfs.store.mounting import refuse_unmounted
from wormfs.system.durable import fsync_folder


def folder_on(disk: Path, config: NodeConfig) -> Path:
    """Where the node keeps metadata on a fast disk. Nodes may share a home, so the folder has its name."""
    if disk.absolute() in (each.absolute() for each in config.disks):
        return disk.absolute()
    return disk.absolute() / f"metadata-{quote(config.name, safe='')}"


def configured(config: NodeConfig) -> list[Path]:
    """Those of the setting, and the one in `home`."""
    roots = [*config.metadata.fast_folders, *([config.home] if config.home else [])]
    folders = dict.fromkeys(folder_on(root, config) for root in roots)
    return [each for each in folders if each not in (disk.absolute() for disk in config.disks)]


def remembered(config: NodeConfig, found: Sequence[pointers.Pointer]) -> list[Path]:
    """The configured ones, and those that the data disks name."""
    named = [Path(folder) for pointer in found for folder in pointer.folders]
    disks = [disk.absolute() for disk in config.disks]
    outside = (each for each in named if each not in disks and each.name.startswith("metadata-"))
    return list(dict.fromkeys([*configured(config), *outside]))


def has_own_copy(folder: Path, config: NodeConfig, found: Sequence[pointers.Pointer]) -> bool:
    """Whether it has a copy of the log. One that the node once used may be another node's by now."""
    copy_list = read_copy_list(folder)
    if copy_list is None:
        return False
    return folder in configured(config) or any(each.log_id == copy_list.log_id for each in found)


def probe(folder: Path) -> CopyList | None:
    """The copy of the log in a folder, if there is one. Returns only when its disk answers."""
    wait_for_sync(folder)
    return read_copy_list(folder)


def with_copies(config: NodeConfig) -> list[Path]:
    """Those that have a copy of a stopped node's log."""
    found = pointers.read_all(config.disks)
    return [each for each in remembered(config, found) if has_own_copy(each, config, found)]


def reserve_bytes(folder: Path, config: NodeConfig) -> int:
    """The space that the metadata leave to others there. Raises OSError."""
    device = folder.parent.stat().st_dev
    for other in filter(None, (Path("/"), config.home, config.metadata.folder)):
        with suppress(FileNotFoundError):
            if other.stat().st_dev == device:
                return system_reserve_bytes(shutil.disk_usage(folder.parent).total)
    return 0


def remove_if_emptied(folder: Path) -> None:
    """Remove a folder from which the metadata has gone. Raises OSError while it has not."""
    if not (folder / "metadata").exists():
        shutil.rmtree(folder / TEMPORARY_NAME, ignore_errors=True)
    with suppress(FileNotFoundError):
        folder.rmdir()


class FolderLocks:
    """Keeps other nodes out of this node's folders."""

    def __init__(self) -> None:
        self._held: dict[Path, int] = {}

    def __contains__(self, folder: Path) -> bool:
        return folder in self._held

    def take(self, folder: Path) -> None:
        """Lock a folder that exists. Waits while its file system is frozen. Raises OSError."""
        touch(folder)
        if folder in self._held and os.path.samestat(os.fstat(self._held[folder]), folder.stat()):
            return
        descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            raise OSError(errno.EBUSY, "another node with this name uses it") from None
        self.release(folder)
        self._held[folder] = descriptor
        shutil.rmtree(folder / TEMPORARY_NAME, ignore_errors=True)  # what a crash has left

    def make(self, folder: Path) -> None:
        """Make a folder durably if it is missing, and lock it. Raises OSError."""
        try:
            refuse_unmounted(folder.parent, has_identity=False, was_mounted=False, only_mounted=False)
        except DiskError:
            raise OSError(errno.ENODEV, "its disk is not mounted") from None
        folder.mkdir(mode=0o700, exist_ok=True)
        fsync_folder(folder.parent)
        self.take(folder)

    def release(self, folder: Path) -> None:
        """Unlock a folder, so that its disk can be unmounted."""
        if folder in self._held:
            os.close(self._held.pop(folder))

    def close(self) -> None:
        """Unlock all."""
        for folder in list(self._held):
            self.release(folder)
