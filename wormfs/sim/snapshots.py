"""An administrator who takes and deletes snapshots during the faults. Each must show what it showed first."""

import os
import stat
from collections.abc import Sequence
from contextlib import closing
from random import Random
from typing import Any

import trio

from wormfs.client.filesystem import FileSystem, open_filesystem
from wormfs.core.errors import DataLossError, NoSpaceError, NotFoundError, UnavailableError
from wormfs.core.model.snapshot_inodes import LIST_NAME
from wormfs.rpc import methods
from wormfs.rpc.v1 import snapshots_pb2 as pb
from wormfs.sim.mount import OPTIONS

KEPT = 3
PAUSE_S = 4.0
CALL_S = 30.0


class SnapshotAdmin:
    """A simulated administrator of snapshots.

    Each step has a new session, so nothing that it reads comes from a cache.
    """

    def __init__(self, addresses: Sequence[str], random: Random, problems: list[str]) -> None:
        self._addresses = addresses
        self._random = random
        self._problems = problems
        self._shown: dict[str, object] = {}  # by name, of those that were read once
        self._count = 0
        self.compared_count = 0

    async def run(self, length_s: float) -> None:
        """Work for so long. Faults may keep any step from its end."""
        until_s = trio.current_time() + length_s
        while trio.current_time() < until_s:
            await trio.sleep(self._random.uniform(0, PAUSE_S))
            try:
                async with open_filesystem(self._addresses, label="snapshots", options=OPTIONS) as fs:
                    await self._step(fs)
            except UnavailableError, NoSpaceError, DataLossError:  # too many nodes are away
                continue

    async def compare_all(self) -> None:
        """Read all snapshots once more, when the faults are over."""
        while True:
            try:
                async with open_filesystem(self._addresses, label="snapshots", options=OPTIONS) as fs:
                    for name in self._shown:
                        await self._compare(fs, name)
            except UnavailableError, NoSpaceError, DataLossError:
                await trio.sleep(PAUSE_S)
            else:
                return

    async def _step(self, fs: FileSystem) -> None:
        if len(self._shown) >= KEPT:
            name = self._random.choice(list(self._shown))
            await self._compare(fs, name)
            del self._shown[name]
            await _ask(fs, methods.SNAPSHOTS_DELETE_SNAPSHOT, pb.DeleteSnapshotRequest(name=name))
        self._count += 1
        name = f"s{self._count}"
        await _ask(fs, methods.SNAPSHOTS_CREATE_SNAPSHOT, pb.CreateSnapshotRequest(name=name))
        await self._compare(fs, name)

    async def _compare(self, fs: FileSystem, name: str) -> None:
        try:
            shown = await _read(fs, (await fs.resolve(LIST_NAME + b"/" + name.encode())).attributes.inode)
        except NotFoundError as error:
            self._problems.append(f"the snapshot {name} lacks something: {error.message}")
            return
        self.compared_count += name in self._shown
        if self._shown.setdefault(name, shown) != shown:
            self._problems.append(f"the snapshot {name} has changed")


async def _ask(fs: FileSystem, method: methods.Method[Any, Any], request: Any) -> None:
    with closing(await fs.peers.reach_master()) as master:
        await master.call(method, request, timeout_s=CALL_S)


async def _read(fs: FileSystem, inode: int) -> object:
    """The attributes of an inode, with its bytes or with everything below it."""
    has = (await fs.getattr(inode)).attributes
    if stat.S_ISDIR(has.mode):
        page = await fs.readdir(inode, b"", 1000)
        return has, [(name, await _read(fs, entry.attributes.inode)) for name, entry in page.entries]
    if not stat.S_ISREG(has.mode):
        return has
    handle = await fs.open(inode, os.O_RDONLY)
    try:
        return has, bytes(await fs.read(handle, 0, has.size_bytes))
    finally:
        await fs.release(handle)
