"""Start a cluster's log in etcd behind the last entry of one replica, for a move to etcd or a restore.

Other nodes may still hold older replicas, with entries that this replica never had. The key `begun` shows
which entries belong to the new log: those up to its sequence, and those of its epoch or a later one.
"""

import sqlite3

import trio

from wormfs.core.errors import DataLossError, DiskError, ExistsError, InvalidError
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.types import compare_absent, put
from wormfs.metadata.log.checkpoints import take
from wormfs.metadata.log.disks import checkpoint_path, state_path
from wormfs.metadata.log.etcd import head_value
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.metadata.replica import Replica
from wormfs.metadata.state.files import epoch_at
from wormfs.metadata.state.restored import EPOCH_STEP, skip_numbers
from wormfs.rpc.v1 import replication_pb2


async def refuse_log(client: EtcdClient, keys: EtcdKeys) -> None:
    """Raise ExistsError when etcd has anything of a cluster of this name; UnavailableError."""
    for key in (keys.head, keys.epoch, keys.leader, keys.floor):
        if (await client.range(key, keys_only=True)).kvs:
            raise ExistsError(
                f"etcd holds the metadata log of a cluster named {keys.cluster_name} already; "
                "nothing was changed"
            )


def is_just_restored(replica: Replica) -> bool:
    """Whether its last entry is a restore, or `skip_lost_numbers`. That entry has an epoch of its own."""
    restored = replica.keeper.state.head.restored
    return restored.sequence > 0 and replica.sequence == restored.sequence + 1


async def skip_lost_numbers(replica: Replica) -> None:
    """Before `seed`, for a stopped node's replica that may be behind: the disks may have newer chunks.

    As after a restore, no new chunk gets the name of one of them, and fsck tells them from leftovers. But
    sessions and logins go on. A crash leaves the replica as it was, or done.
    Raises DiskError, UnavailableError.
    """
    if not replica.cluster_id or is_just_restored(replica):
        return
    state, incoming = replica.keeper.state, replica.incoming()
    try:
        state.begin()
        skip_numbers(state, state.head.tail)
        state.commit()  # a state that is ahead of its log is rebuilt at the next start
        stage = incoming.parents[1] / "copy"  # that start removes this, too
        stage.mkdir(exist_ok=True)
        taken = await trio.to_thread.run_sync(take, state_path(replica.keeper.disk), [stage])
        for problem in taken.failed.values():
            raise DiskError(f"the metadata cannot be stored: {problem}")
        (stage / checkpoint_path(stage, taken.info.sequence).name).replace(incoming)
    except (OSError, sqlite3.Error) as error:
        raise DiskError(f"the metadata cannot be stored in {incoming.parents[1]}: {error}") from error
    await replica.install(incoming)


async def seed(client: EtcdClient, keys: EtcdKeys, replica: Replica) -> None:
    """Start etcd's log behind the last entry of this replica, as if etcd had trimmed the entries before.

    Only this replica holds them, until others have installed its checkpoint. Raises ExistsError when etcd has
    a log of this name already, InvalidError for an empty replica, UnavailableError (etcd did nothing or all
    of it: call again).
    """
    state = replica.keeper.state
    if not replica.sequence or not replica.cluster_id:
        raise InvalidError("this node holds no metadata that etcd's log could go on behind")
    head = head_value(replica.sequence, state.cluster.epoch)
    if is_just_restored(replica):
        common, epoch = state.head.restored.sequence, state.cluster.epoch
    else:
        common, epoch = replica.sequence, state.cluster.epoch + EPOCH_STEP
    names = (keys.head, keys.epoch, keys.leader, keys.floor)
    answer = await client.txn(
        [compare_absent(name) for name in names],
        [
            put(keys.head, head),
            put(keys.epoch, str(epoch).encode()),
            put(keys.floor, str(replica.sequence).encode()),
            put(keys.begun, head_value(common, epoch)),
        ],
    )
    if answer.succeeded:
        return
    found = (await client.range(keys.head)).kvs
    if [kv.value for kv in found] != [head]:  # ours, when an earlier try had no answer
        raise ExistsError(
            f"etcd holds the metadata log of a cluster named {keys.cluster_name} already; nothing was changed"
        )


async def refuse_other_history(client: EtcdClient, keys: EtcdKeys, replica: Replica) -> None:
    """Raise DataLossError when the replica holds or held entries that etcd's log lacks; UnavailableError.

    Call it only while nothing is appended to the replica.
    """
    found = (await client.range(keys.head)).kvs
    if not found:
        return  # etcd is empty: no other history to mix with
    head = replication_pb2.LogHead.FromString(found[0].value)
    begun = replication_pb2.LogHead()
    for kv in (await client.range(keys.begun)).kvs:
        begun = replication_pb2.LogHead.FromString(kv.value)
    if replica.sequence > begun.sequence and _epoch_of(replica) < begun.epoch:
        raise DataLossError(
            f"the log in etcd was begun anew behind entry {begun.sequence}, this node's metadata replica "
            f"holds entries up to {replica.sequence} of the log before: they cannot be mixed; {_WHAT_TO_DO}"
        )
    if replica.sequence > head.sequence:
        raise DataLossError(
            f"this node's metadata replica ends at entry {replica.sequence}, the log in etcd at "
            f"{head.sequence}: etcd has lost data, or was set up anew; {_WHAT_TO_DO}"
        )
    if replica.promised_sequence > head.sequence:  # a master would delete newer chunks, and the catalog
        raise DataLossError(
            f"the log in etcd ends at entry {head.sequence}, and there were {replica.promised_sequence}: "
            "etcd and this node's fast disk were put back to an earlier time; get the newer metadata with "
            "`wormfs rescue --metadata-only`, or give it up with `wormfs-node --forget-missing-disks`"
        )


def _epoch_of(replica: Replica) -> int:
    """The epoch of the replica's last entry; without a state, the log alone shows it."""
    if replica.keeper.is_lost:
        return epoch_at(replica.log, replica.sequence)
    return replica.keeper.state.head.applied_epoch


_WHAT_TO_DO = (
    "if the replica is not needed, move the folder `metadata` of this node's disks away and start it again; "
    "do the same with `metadata-NAME` in its `home` or on its fast disks; or run `wormfs join TOKEN` here"
)
