"""Fetches the checkpoint of another replica, when etcd has trimmed entries that this replica lacks."""

import logging
from collections.abc import Callable, Sequence
from pathlib import Path

import trio

from wormfs.client.checkpoint_download import download_checkpoint, find_checkpoint
from wormfs.core.errors import DataLossError, DiskError, NotFoundError, UnavailableError, WormError
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.types import prefix_end
from wormfs.metadata.log.checkpoints import verify
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.metadata.replica import Replica
from wormfs.node.replica.follower import Follower
from wormfs.rpc.stream_client import open_connection
from wormfs.rpc.v1 import replication_pb2 as pb
from wormfs.system.machine import reaches

CONNECT_S = 2.0
log = logging.getLogger(__name__)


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
