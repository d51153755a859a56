"""The OwnDisks service: a running node follows a change of the setting `disks`.

A request names only a path that the configuration file confirms. So no caller can make the node write
anywhere else, and what the node does now is what it would do after a restart.
"""

import os
import sqlite3
from contextlib import suppress
from pathlib import Path

import trio

from wormfs.audit.records import RecordKind
from wormfs.core.auth.access import Permission
from wormfs.core.errors import DiskError, InvalidError, NotFoundError
from wormfs.node.chunks.disks import NodeDisks
from wormfs.rpc import methods as m
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import own_disks_pb2 as pb
from wormfs.rpc.v1.types_pb2 import Empty

_OTHER_SOURCE = "the node was started with another file, or has its disks from a flag or a variable"


class OwnDisksService:
    """Of one node."""

    def __init__(self, disks: NodeDisks, registry: Registry) -> None:
        self._disks = disks
        self._registry = registry
        self._changing = trio.Lock()

    def register(self) -> None:
        """Add the handlers."""
        self._registry.add(m.OWNDISKS_ADD_DISK, self._add, permission=Permission.OPERATE)
        self._registry.add(m.OWNDISKS_DETACH_DISK, self._detach, permission=Permission.OPERATE)

    async def _is_listed(self, path: Path) -> bool:
        config = await trio.to_thread.run_sync(self._disks.listed.reload)
        self._disks.listed.classes = config.disk_classes  # for a disk that is added now
        self._disks.listed.drives = config.disk_drives
        return path in (each.absolute() for each in config.disks)

    async def _add(
        self, context: RequestContext, request: pb.AddDiskRequest, _: DataBuffer | None
    ) -> pb.AddDiskReply:
        path, disks = Path(request.path), self._disks
        async with self._changing:
            if not await self._is_listed(path):
                raise InvalidError(f"{path} is not in the running node's `disks`: {_OTHER_SOURCE}")
            await trio.to_thread.run_sync(_check_same_view, path, request.device, abandon_on_cancel=True)
            before = disks.at(path)
            if not request.only_asks:
                await disks.add(path)
            disk = disks.at(path)
        if disk is None:
            raise DiskError(_with_remedy(disks.missing.get(path, f"{path}: the node cannot open it")))
        if disk is not before:
            self._registry.trail.add(RecordKind.ADMIN, context.principal, f"AddDisk path={path}", "")
        if not disk.online:
            raise DiskError(disk.problem)
        return pb.AddDiskReply(number=disk.number if disks.serve(disk) else 0, waiting=disk.refusal)

    async def _detach(
        self, context: RequestContext, request: pb.DetachDiskRequest, _: DataBuffer | None
    ) -> Empty:
        path = Path(request.path)
        async with self._changing:
            if not request.only_metadata and await self._is_listed(path):
                raise InvalidError(f"{path} is still in the running node's `disks`: {_OTHER_SOURCE}")
            if path not in (each.absolute() for each in self._disks.listed.paths):
                raise NotFoundError(f"{path} is no disk of this node: `wormfs disk list` shows the paths")
            try:
                await (self._disks.vacate if request.only_metadata else self._disks.detach)(path)
            except (OSError, sqlite3.Error) as error:
                raise DiskError(f"{path}: the node's metadata cannot leave it: {error}") from error
        if not request.only_metadata:
            self._registry.trail.add(RecordKind.ADMIN, context.principal, f"DetachDisk path={path}", "")
        return Empty()


def _check_same_view(path: Path, device: int) -> None:
    """Else the node would begin a disk in the folder beneath the mount point."""
    with suppress(FileNotFoundError):
        try:
            if os.stat(path).st_dev == device:
                return
        except PermissionError:
            raise DiskError(
                f"{path}: the node's user may not enter a folder above it: run `chmod o+x`"
            ) from None
    raise DiskError(
        f"{path}: the node does not see what is mounted there: give its service or container access to the "
        "folder, and restart it"
    )


def _with_remedy(problem: str) -> str:
    if "Read-only file system" in problem:
        return f"{problem}: mount it read-write, or add it to ReadWritePaths if the node's unit has them"
    return problem
