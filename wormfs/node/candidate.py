"""A node with the etcd engine while there is no master: it runs for master, and leads if it wins."""

import logging
from contextlib import suppress

import trio

from wormfs.core.errors import (
    DataLossError,
    UnavailableError,
    WormError,
)
from wormfs.etcd.leader import keep_leader_away
from wormfs.master.nodes import Nodes
from wormfs.metadata.etcd_trim import LogTrimmer, QuotaGuard
from wormfs.metadata.log.election import Mastership, campaign, standing_in
from wormfs.metadata.log.etcd import EtcdLog
from wormfs.metadata.log.replica_table import ReplicaTable
from wormfs.metadata.replica import TrimmedError, read_floor
from wormfs.node.handover import leaves_to_others
from wormfs.node.master_role import MasterRole
from wormfs.node.own_replica import OwnReplica
from wormfs.node.replica.followers import Followers
from wormfs.node.replica.status import ReplicationStatus
from wormfs.node.trust.first_start import was_formed
from wormfs.rpc.access_copy import is_revoked_here
from wormfs.rpc.registry import Registry
from wormfs.rpc.v1 import replication_pb2
from wormfs.security import credentials

_HEAD_START_S = 2.0
"""Nodes that would be worse masters than others run for master so much later."""
log = logging.getLogger(__name__)


class Candidate:
    """All campaigns and masterships of one node."""

    def __init__(self, own: OwnReplica, services: trio.Nursery) -> None:
        """`services`: for the store, which outlives a mastership."""
        self._own = own
        self._parts, self._replica, self._client, self._keys = own.parts, own.replica, own.client, own.keys
        self._services = services
        self._told_empty = False
        self._told_silent = False
        self.nodes: Nodes | None = None
        """While this node is master."""

    async def campaign(self) -> None:
        """Run for master if this node may, and be master until deposed. Raises as `run_node`."""
        replica, parts = self._replica, self._parts
        try:
            await replica.catch_up(self._client, self._keys)
        except TrimmedError as error:
            await self._own.rescue(error.floor, None)
            return
        self._own.check_cluster()
        if replica.keeper.is_lost or not await self._may_begin():
            return
        self._own.caught_up()
        if await leaves_to_others(
            replica.keeper, parts.config.name, self._client, self._keys, self._head_start_s()
        ):
            return
        await self._own.name()
        candidate = replication_pb2.LeaderRecord(
            name=parts.config.name, addresses=parts.info.addresses, machine_id=parts.info.machine_id
        )
        mastership = self._own.health.mastership = await campaign(self._client, self._keys, candidate)
        if mastership is None:
            return
        try:
            with standing_in(mastership, self._client, lambda: replica.keeper.devices):
                await self._lead(mastership)
        except* TrimmedError as group:
            log.warning("%s", group.exceptions[0])  # the next round fetches a checkpoint
        finally:
            self._own.health.mastership = self.nodes = None
            self._refuse_growth("")
            await mastership.resign()
            self._own.serve_without_master()
            replica.follow()

    def _head_start_s(self) -> float:
        """How much later than the others this node runs for master."""
        keeper = self._replica.keeper
        flaws = [
            not keeper.has_space,  # as master it would refuse all that makes the metadata grow
            self._own.health.is_cut_off,
        ]
        with suppress(UnavailableError):  # without a state it has no table
            table = keeper.identity.access.table
            flaws.append(table.closing and credentials.own() is None)  # the closing needs the CA
            flaws.append(is_revoked_here(table))  # etcd knows no revocations
        return _HEAD_START_S * sum(flaws)

    async def _may_begin(self) -> bool:
        """True if an empty log in etcd is a new cluster's, and no metadata is elsewhere or lost."""
        parts = self._parts
        cluster = self._replica.cluster_id or next(
            (disk.cluster_id for disk in parts.disks if disk.cluster_id), ""
        )
        kept = ""
        if parts.credentials is not None and was_formed(parts.credentials.folder):
            cluster = parts.credentials.identity.cluster_id
            kept = f", and move {parts.credentials.folder} away"
        kept += "".join(f", and move {folder} away" for folder in self._replica.keeper.space.places.fast)
        # The head first: a restore may write both between the two reads, and no floor must be missed.
        has_head = bool((await self._client.range(self._keys.head, keys_only=True)).kvs)
        floor = await read_floor(self._client, self._keys)
        if floor > self._replica.sequence:
            await self._own.rescue(floor, None)
            return False
        if has_head:
            return True
        if not cluster:
            return await self._may_form()
        if not self._told_empty:
            log.error(
                "etcd has no metadata of a cluster named %s, and this node belongs to cluster %s: move its "
                "metadata there (wormfs metadata migrate), or bring etcd's data back; if no node has the "
                "metadata any more, see `wormfs rescue`; to give that cluster up, run "
                "`wormfs-node --config FILE --forget-missing-disks`%s",
                self._keys.cluster_name,
                cluster,
                kept,
            )
        self._told_empty = True
        return False

    async def _may_form(self) -> bool:
        """Whether every etcd member answers. A silent one may be the last server of an older cluster."""
        silent = [status.endpoint for status in await self._client.status() if status.problem]
        if silent and not self._told_silent:
            log.warning(
                "a new cluster %s is formed once all of its etcd members are there: start %s. If this is a "
                "new server of a cluster that has lost others, see `wormfs members recover`",
                self._keys.cluster_name,
                ", ".join(silent),
            )
        self._told_silent = bool(silent)
        return not silent

    async def _agreed_head(self, mastership: Mastership) -> bytes | None:
        """The end of the log in etcd. None: this node was deposed before it began. Raises DataLossError."""
        # A member with a damaged database may have accepted an election that the others refused.
        if [kv.lease for kv in await self._client.agreed(self._keys.leader)] != [mastership.lease_id]:
            return None
        found = await self._client.agreed(self._keys.head)
        head = found[0].value if found else b""
        last = replication_pb2.LogHead.FromString(head)
        if last.epoch > mastership.epoch:
            return None
        if last.sequence != self._replica.sequence:
            raise DataLossError(
                f"the metadata log in etcd ends at {last.sequence}, this node's copy at "
                f"{self._replica.sequence}: etcd has lost data, or was set up anew"
            )
        return head

    async def _lead(self, mastership: Mastership) -> None:
        """Be master until deposed."""
        parts, replica = self._parts, self._replica
        async with trio.open_nursery() as nursery:
            nursery.start_soon(mastership.keep)
            await replica.catch_up(self._client, self._keys)
            head = await self._agreed_head(mastership)
            if head is None:
                mastership.end("another node has become master")
                nursery.cancel_scope.cancel()
                return
            entries = EtcdLog(replica.log, self._client, self._keys, mastership, head)
            table = ReplicaTable(trio.current_time, lambda: machine.cluster.topology().servers_by_name())
            followers = Followers(table, lambda: entries.durable_sequence)
            trimmer = LogTrimmer(
                self._client,
                self._keys,
                mastership.epoch,
                table,
                own=lambda: (parts.config.name, replica.sequence, replica.log.durable_sequence),
                members=lambda: role.may_have_replicas(),  # noqa: PLW0108 (the role is made below)
            )
            entries.quota = guard = QuotaGuard(
                self._own.alarm.space, trimmer, refuse=self._refuse_growth, clear_alarm=self._own.alarm.clear
            )
            entries.listeners += [trimmer.note, followers.push]
            nursery.start_soon(entries.run)
            nursery.start_soon(guard.run)
            machine = replica.lead(entries, mastership.epoch, parts.info.number)
            if not machine.cluster.id:
                machine.cluster.form(
                    parts.new_cluster_id(),
                    parts.config.cluster.name,
                    parts.config.policy.policy(),
                    enforced=parts.credentials is not None,
                    trash_s=parts.config.cluster.trash_s,
                )
            status = ReplicationStatus(
                table, trimmer, lambda: entries.durable_sequence, lambda: guard.low, followers.space.low
            )
            replica.keeper.replicas_full = followers.space.refusal
            role = MasterRole(parts, machine, self._own.seen, status, resign=mastership.end)
            await role.register_self()
            await self._own.start_store(self._services, machine.cluster.id)
            registry = Registry()
            await nursery.start(
                lambda task_status: role.run(registry, confirmed=True, task_status=task_status)
            )
            followers.register(registry)
            parts.registry.set_role(registry)
            nursery.start_soon(trimmer.run)
            self.nodes = role.nodes
            if parts.config.metadata.managed and not parts.config.metadata.local_leader:
                nursery.start_soon(
                    keep_leader_away, self._client, parts.config.metadata.member, self._own.health.complaints
                )
            log.info("serving the metadata from entry %d on", machine.sequence)
            while not mastership.ended:
                await mastership.moved()
            with suppress(WormError):  # without a state the older map is kept
                self._own.seen = role.nodes.map()
            nursery.cancel_scope.cancel()

    def _refuse_growth(self, reason: str) -> None:
        self._replica.keeper.log_full = reason
