"""Pieces of a node's newest metadata checkpoint, for replicas that fell behind and for backups."""

import os
from collections.abc import Callable
from pathlib import Path

import trio

from wormfs.core.auth.access import Permission
from wormfs.core.errors import DataLossError, InvalidError, NotFoundError, UnavailableError
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.log import disks as files
from wormfs.metadata.log.checkpoints import verify
from wormfs.rpc import methods as m
from wormfs.rpc.registry import Answer, DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import replication_pb2 as pb
from wormfs.system import damage

PIECE_MAX_BYTES = 4 << 20
_CHECKPOINT_PAUSE_S = 0.2


class CheckpointService:
    """The handler over a node's state, of either engine; `keeper` is called at each request."""

    def __init__(self, keeper: Callable[[], StateKeeper]) -> None:
        self._keeper = keeper
        self._taking = trio.Lock()

    def register(self, registry: Registry) -> None:
        """Add the handler."""
        registry.add(m.REPLICATION_GET_SNAPSHOT, self._get_snapshot, permission=Permission.ADMINISTER)

    async def _get_snapshot(
        self, _: RequestContext, request: pb.GetSnapshotRequest, __: DataBuffer | None
    ) -> Answer[pb.GetSnapshotReply]:
        if request.length_bytes > PIECE_MAX_BYTES:
            raise InvalidError(f"at most {PIECE_MAX_BYTES} bytes of a checkpoint at once")
        sequence = request.sequence or await self._newest(request.at_least)
        path = self._path(sequence)
        try:
            file_bytes, data = await trio.to_thread.run_sync(
                _read, path, request.offset_bytes, request.length_bytes
            )
        except FileNotFoundError:
            raise NotFoundError(f"the checkpoint of entry {sequence} is gone; ask for a newer one") from None
        except OSError as error:
            raise UnavailableError(f"{path} cannot be read: {error.strerror}") from error
        return Answer(pb.GetSnapshotReply(sequence=sequence, file_bytes=file_bytes), (data,) if data else ())

    def _path(self, sequence: int) -> Path:
        for disk in self._keeper().log.copy_disks():
            path = files.checkpoint_path(disk, sequence)
            if path.exists():
                return path
        raise NotFoundError(f"there is no checkpoint of entry {sequence}; ask for a newer one")

    async def _is_sound(self, sequence: int) -> bool:
        """The receiver would refuse a damaged checkpoint, but get the same one at each try."""
        path = self._path(sequence)
        try:
            await trio.to_thread.run_sync(verify, path, abandon_on_cancel=True)
        except DataLossError as error:
            damage.note(path, error.message)
            return False
        except FileNotFoundError:  # a newer one has replaced it
            return False
        except OSError as error:
            raise UnavailableError(f"{path} cannot be read: {error.strerror}") from error
        return True

    async def _newest(self, at_least: int) -> int:
        """The sequence of a checkpoint of `at_least` or later; takes one now if there is none."""
        async with self._taking:
            while True:
                keeper = self._keeper()
                found = keeper.log.checkpoint
                if found is not None and found.sequence >= at_least and await self._is_sound(found.sequence):
                    return found.sequence
                if keeper.state.head.applied < max(at_least, 1):
                    raise UnavailableError(
                        f"this replica is at entry {keeper.state.head.applied} itself, "
                        f"before {at_least}: ask another one"
                    )
                await keeper.checkpoint()
                await trio.sleep(0 if keeper.log.checkpoint is not found else _CHECKPOINT_PAUSE_S)


def _read(path: Path, offset_bytes: int, length_bytes: int) -> tuple[int, bytes]:
    """The file's length, and a piece of it. Blocks."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return os.fstat(descriptor).st_size, os.pread(descriptor, length_bytes, offset_bytes)
    finally:
        os.close(descriptor)
