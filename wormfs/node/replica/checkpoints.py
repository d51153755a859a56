"""Metadata checkpoints between nodes.

A node serves its newest checkpoint in pieces, for backups and for other replicas; a replica does so in any
role, and also gives its digest. A replica fetches another's checkpoint when etcd has trimmed entries that it
lacks.
"""

import logging
import os
from collections.abc import Callable, Sequence
from pathlib import Path

import trio

from wormfs.client.checkpoint_download import download_checkpoint, find_checkpoint
from wormfs.core.auth.access import Permission
from wormfs.core.errors import (
    DataLossError,
    DiskError,
    InvalidError,
    NotFoundError,
    UnavailableError,
    WormError,
)
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.types import prefix_end
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.log import disks as files
from wormfs.metadata.log.checkpoints import verify
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.metadata.replica import Replica
from wormfs.metadata.state_copy import StateCopies
from wormfs.node.replica.follower import Follower
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.registry import Answer, DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import replication_pb2 as pb
from wormfs.system import damage
from wormfs.system.machine import reaches

PIECE_MAX_BYTES = 4 << 20
_CHECKPOINT_PAUSE_S = 0.2
CONNECT_S = 2.0
log = logging.getLogger(__name__)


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
                await keeper.checkpointer.store()
                await trio.sleep(0 if keeper.log.checkpoint is not found else _CHECKPOINT_PAUSE_S)


def _read(path: Path, offset_bytes: int, length_bytes: int) -> tuple[int, bytes]:
    """The file's length, and a piece of it. Blocks."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return os.fstat(descriptor).st_size, os.pread(descriptor, length_bytes, offset_bytes)
    finally:
        os.close(descriptor)


class ReplicaService:
    """Handlers over a replica; `replica` is called at each request."""

    def __init__(self, replica: Callable[[], Replica]) -> None:
        self._checkpoints = CheckpointService(lambda: replica().keeper)
        self._copies = StateCopies(replica)

    def register(self, registry: Registry) -> None:
        """Add the handlers."""
        self._checkpoints.register(registry)
        registry.add(m.REPLICATION_DIGEST, self._digest, permission=Permission.VIEW)

    async def _digest(
        self, _: RequestContext, request: pb.DigestRequest, __: DataBuffer | None
    ) -> pb.DigestReply:
        if not request.copy_id:
            copy_id, sequence = await self._copies.take()
            return pb.DigestReply(copy_id=copy_id, sequence=sequence)
        digest = await self._copies.digest(request.copy_id, request.at_sequence)
        return pb.DigestReply(copy_id=request.copy_id, sequence=request.at_sequence, digest=digest)


async def peers_of(client: EtcdClient, keys: EtcdKeys, own_name: str) -> list[pb.ReplicaRecord]:
    """All other replicas that were ever registered. Raises UnavailableError."""
    found = await client.range(keys.replicas, prefix_end(keys.replicas))
    records = [pb.ReplicaRecord.FromString(kv.value) for kv in found.kvs]
    return [record for record in records if record.name != own_name]


async def fetch_checkpoint(
    replica: Replica, peers: Sequence[pb.ReplicaRecord], floor: int, follower: Follower | None
) -> None:
    """Install a checkpoint of entry `floor` or later, from the first peer that has one.

    `follower` keeps the master from trimming the entries behind the checkpoint. Raises UnavailableError when
    no peer has one; as Replica.install() when it cannot be installed.
    """
    reasons = []
    for peer in peers:
        holding = trio.CancelScope()
        async with trio.open_nursery() as nursery:

            async def hold(sequence: int, scope: trio.CancelScope = holding) -> None:
                with scope:
                    if follower is not None:
                        await follower.hold(sequence)

            fetched = False
            path = replica.incoming()
            try:
                await _fetch_from(peer, floor, path, lambda sequence: nursery.start_soon(hold, sequence))
                fetched = True
            except WormError as error:
                reasons.append(f"{peer.name}: {error.message}")
            if fetched:
                await replica.install(path)
                log.warning("the metadata replica begins anew with the checkpoint of %s", peer.name)
            holding.cancel()
        if fetched:
            return
    raise UnavailableError(
        f"this replica lacks entries that etcd no longer has (up to {floor}), and no other one gives its "
        f"checkpoint: {'; '.join(reasons) or 'there is no other one'}; start more nodes"
    )


async def _fetch_from(
    peer: pb.ReplicaRecord, floor: int, path: Path, found_one: Callable[[int], None]
) -> None:
    """Write a peer's checkpoint to `path` and check it. Before that, call `found_one` with its sequence."""
    addresses = [each for each in peer.addresses if reaches(each, peer.machine_id)]
    async with open_connection(addresses, timeout_s=CONNECT_S) as connection:
        found = await find_checkpoint(connection, floor)
        if found.sequence < floor:
            raise NotFoundError(f"its newest checkpoint is of entry {found.sequence}")
        log.info("fetching the checkpoint of entry %d from %s", found.sequence, peer.name)
        found_one(found.sequence)
        try:
            with path.open("wb") as file:  # what a failure leaves is overwritten by the next try
                await download_checkpoint(connection, found, file)
            info = await trio.to_thread.run_sync(verify, path)
        except OSError as error:
            raise DiskError(f"{path}: {error.strerror}") from error
    if info.sequence != found.sequence:
        raise DataLossError(f"its checkpoint of entry {found.sequence} says that it is of {info.sequence}")
