"""Does the steps of a pattern through real clients, checks each byte, and notes the work asked for."""

import os
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing
from random import Random
from typing import Any

import trio

from wormfs.client.filesystem import FileSystem, Handle
from wormfs.core.layout.holes import KEEP_SIZE, PUNCH_HOLE
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.snapshot_inodes import LIST_NAME
from wormfs.rpc import methods
from wormfs.rpc.v1 import snapshots_pb2
from wormfs.sim.costs.bounds import SMALL_FLUSH_BYTES, AskedWork
from wormfs.sim.costs.model import BLOCK_BYTES, ModelFile
from wormfs.sim.costs.patterns import REQUEST_MAX_BYTES, Step, StepKind
from wormfs.sim.processes import SimulatedProcess, owned_by

WRITE_BACK_S = 2.0
BYTES_PER_S = 200e6
"""The speed of the programs. Without a limit, no timer of a client would ever end between two requests."""
_CALL_S = 30.0
_SESSION_REQUESTS = 32
"""To find the master, get the map of the cluster, and open and close a session costs as much as these."""

Mounter = Callable[[], AbstractAsyncContextManager[FileSystem]]


class WrongBytesError(Exception):
    """A read has returned something else than the model."""


class CountedClient:
    """A mount, and the files that programs have open in it."""

    def __init__(self, process: SimulatedProcess, mounter: Mounter, nursery: trio.Nursery) -> None:
        self.process = process
        self.is_mount = False  # it tries the operations that answer without waiting first
        self.work = AskedWork()
        self.handles: dict[int, Handle] = {}
        self.read_ends: dict[int, int] = {}  # by open file
        self.dirty_since_s: dict[int, float] = {}  # by file
        self.dirty_bytes = Counter[int]()  # by file
        self.small_bytes = Counter[int]()  # of its small flushes since another client used the file
        self.cached: set[int] = set()  # files that it has used since another client changed them
        self.fs: FileSystem
        self._mounter = mounter
        self._nursery = nursery
        self._ending = self._ended = trio.Event()

    async def mount(self) -> None:
        """Begin with empty caches."""
        self._ending, self._ended = trio.Event(), trio.Event()
        self.work.requests += _SESSION_REQUESTS
        with owned_by(self.process):
            await self._nursery.start(self._live)

    async def unmount(self) -> None:
        """End the session."""
        self._ending.set()
        await self._ended.wait()

    async def _live(self, task_status: trio.TaskStatus[None]) -> None:
        async with self._mounter() as self.fs:
            task_status.started()
            await self._ending.wait()
        self._ended.set()

    def must_flush(self, file: int, *, syncs: bool = False) -> None:
        """Count a flush if the file has dirty data."""
        self.work.flushes += self.dirty_since_s.pop(file, None) is not None
        if (dirty_bytes := self.dirty_bytes.pop(file, 0)) < SMALL_FLUSH_BYTES:
            self.small_bytes[file] += dirty_bytes
            self.work.kept_bytes += 0 if syncs else dirty_bytes

    def must_forget(self, file: int) -> None:
        """Another client changes a file. The recall of a lease counts as a request of its holder."""
        self.work.requests += file in self.cached
        self.cached.discard(file)

    async def ask(self, method: methods.Method[Any, Any], request: Any) -> None:
        """Call the master as an administrator."""
        self.work.requests += _SESSION_REQUESTS
        with owned_by(self.process), closing(await self.fs.peers.reach_master()) as master:
            await master.call(method, request, timeout_s=_CALL_S)


def _name(file: int) -> bytes:
    return b"file-%d" % file


def _requests(offset_bytes: int, length_bytes: int) -> Iterator[tuple[int, int]]:
    for done in range(0, length_bytes, REQUEST_MAX_BYTES):
        yield offset_bytes + done, min(REQUEST_MAX_BYTES, length_bytes - done)


class Files:
    """The files of a run. One step ends before the next begins, so each read has only one right result."""

    def __init__(self, clients: dict[str, CountedClient], random: Random) -> None:
        self.models: dict[int, ModelFile] = {}
        self.snapshots: dict[str, dict[int, ModelFile]] = {}
        self._clients = clients
        self._random = random
        self._noise = random.randbytes(2 * REQUEST_MAX_BYTES)

    async def do(self, step: Step) -> None:
        """Raises WrongBytesError, and what the client raises."""
        client = self._clients[step.client]
        with owned_by(client.process):
            match step.action:
                case StepKind.PAUSE:
                    await trio.sleep(step.pause_s)
                case StepKind.REMOUNT:
                    await client.unmount()
                    await client.mount()
                case StepKind.SNAPSHOT:
                    name = f"s{len(self.snapshots)}"
                    self.snapshots[name] = {file: model.copy() for file, model in self.models.items()}
                    request = snapshots_pb2.CreateSnapshotRequest(name=name)
                    await client.ask(methods.SNAPSHOTS_CREATE_SNAPSHOT, request)
                case StepKind.REMOVE:
                    if self.models.pop(step.file, None) is not None:
                        for each in self._clients.values():
                            each.must_forget(step.file)
                        client.work.requests += 1
                        self._name_changes(client)
                        await client.fs.unlink(ROOT_INODE, _name(step.file))
                case StepKind.SYNC | StepKind.CLOSE:
                    await self._flush(client, step)
                case _:
                    await self._access(client, step)

    async def _flush(self, client: CountedClient, step: Step) -> None:
        if (handle := client.handles.get(step.file)) is None:
            return
        client.work.requests += 1
        client.must_flush(step.file, syncs=step.action is StepKind.SYNC)
        if step.action is StepKind.SYNC:
            await client.fs.fsync(handle)
            return
        if not (client.is_mount and client.fs.known_flush(handle)):
            await client.fs.flush(handle)
        await client.fs.release(client.handles.pop(step.file))
        client.read_ends.pop(step.file, None)

    async def _open(self, client: CountedClient, step: Step) -> Handle:
        fs, flags = client.fs, os.O_RDONLY if step.action is StepKind.READ else os.O_RDWR
        client.work.requests += 2
        if step.file in self.models:
            return await fs.open((await fs.lookup(ROOT_INODE, _name(step.file))).attributes.inode, flags)
        self.models[step.file] = ModelFile()
        self._name_changes(client)
        return (await fs.create(ROOT_INODE, _name(step.file), 0o644, 0, 0, flags))[1]

    def _name_changes(self, client: CountedClient) -> None:
        """Other clients that have files of the directory get a recall of its lease, too."""
        for other in self._clients.values():
            other.work.requests += other is not client and bool(other.cached)

    async def _access(self, client: CountedClient, step: Step) -> None:
        file = step.file
        for other in self._clients.values():
            if other is not client and file in other.dirty_since_s:
                other.must_flush(file)
                client.work.requests += 2  # it takes the file over
            if other is not client:
                client.work.shared_bytes += other.small_bytes.pop(file, 0)
            if other is not client and step.action is not StepKind.READ:
                other.must_forget(file)
        client.cached.add(file)
        if file not in client.handles:
            client.handles[file] = await self._open(client, step)
        handle, model = client.handles[file], self.models[file]
        offset = model.size_bytes if step.offset_bytes is None else step.offset_bytes
        if step.action in (StepKind.READ, StepKind.UPDATE):
            client.work.seeks += client.read_ends.get(file) != offset
            client.read_ends[file] = offset + step.length_bytes
            await _compare(client, handle, model, offset, step.length_bytes, what=f"file {file}")
        if step.action in (StepKind.WRITE, StepKind.UPDATE):
            await self._write(client, file, offset, step.length_bytes)
        if step.action is StepKind.PUNCH:  # a part of a block is overwritten with zeros
            zeros_bytes = min(
                -offset % BLOCK_BYTES + (offset + step.length_bytes) % BLOCK_BYTES, step.length_bytes
            )
            client.work.written_bytes += zeros_bytes
            client.dirty_bytes[file] += zeros_bytes
        if step.action in (StepKind.PUNCH, StepKind.TRUNCATE):
            client.must_flush(file)
            client.work.flushes += 1  # it changes the map as a flush does
        if step.action is StepKind.PUNCH:
            model.punch(offset, step.length_bytes)
            await client.fs.allocate(handle, PUNCH_HOLE | KEEP_SIZE, offset, step.length_bytes)
        elif step.action is StepKind.TRUNCATE:
            model.truncate(offset)
            await client.fs.setattr(handle.inode, size_bytes=offset)

    async def _write(self, client: CountedClient, file: int, offset_bytes: int, length_bytes: int) -> None:
        for offset, length in _requests(offset_bytes, length_bytes):
            now_s = trio.current_time()
            if now_s - client.dirty_since_s.get(file, now_s) >= WRITE_BACK_S:
                client.must_flush(file)
            client.dirty_since_s.setdefault(file, now_s)
            start = self._random.randrange(REQUEST_MAX_BYTES)
            data = self._noise[start : start + length]
            self.models[file].write(offset, data)
            client.work.requests += 1
            client.work.written_bytes += length
            client.dirty_bytes[file] += length
            fs, handle = client.fs, client.handles[file]
            is_taken = client.is_mount and fs.known_write(handle, offset, data, handle.flags)
            if not is_taken and await fs.write(handle, offset, data) != length:
                raise WrongBytesError(f"a write of {length} bytes at {offset} of file {file} was short")
            await trio.sleep(length / BYTES_PER_S)

    async def read_all(self, client: CountedClient, snapshot: str = "") -> None:
        """Read each file in order, and compare it. Raises WrongBytesError."""
        folder = LIST_NAME + b"/" + snapshot.encode() + b"/" if snapshot else b""
        for file, model in (self.snapshots[snapshot] if snapshot else self.models).items():
            async with _opened(client, folder + _name(file)) as handle:
                client.work.seeks += 1
                await _compare(client, handle, model, 0, model.size_bytes + 1, what=f"{snapshot} file {file}")

    async def delete_snapshots(self, client: CountedClient) -> None:
        """Delete them all."""
        while self.snapshots:
            request = snapshots_pb2.DeleteSnapshotRequest(name=self.snapshots.popitem()[0])
            await client.ask(methods.SNAPSHOTS_DELETE_SNAPSHOT, request)


@asynccontextmanager
async def _opened(client: CountedClient, path: bytes) -> AsyncIterator[Handle]:
    client.work.requests += 3
    with owned_by(client.process):
        handle = await client.fs.open((await client.fs.resolve(path)).attributes.inode, os.O_RDONLY)
        yield handle
        await client.fs.release(handle)


async def _compare(
    client: CountedClient,
    handle: Handle,
    model: ModelFile,
    offset_bytes: int,
    length_bytes: int,
    *,
    what: str,
) -> None:
    for offset, length in _requests(offset_bytes, length_bytes):
        found, expected = bytes(await client.fs.read(handle, offset, length)), model.read(offset, length)
        if found != expected:
            wrong = [at for at, pair in enumerate(zip(found, expected, strict=False)) if pair[0] != pair[1]]
            where = f"differ from {offset + wrong[0]:,} to {offset + wrong[-1]:,}" if wrong else "are right"
            raise WrongBytesError(
                f"{client.process.name} reads {length:,} bytes at {offset:,} of {what.strip()}, and gets "
                f"{len(found):,} of {len(expected):,}, which {where}"
            )
        client.work.requests += 1
        client.work.read_bytes += len(found)
        await trio.sleep(len(found) / BYTES_PER_S)
