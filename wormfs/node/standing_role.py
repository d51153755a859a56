"""The role of a node whose replica cannot go on: only the replica stops.

The replica has met an entry of a newer program, or it is damaged and has no space for its repair.

The node serves chunks, and looks after its etcd member: in a rolling upgrade every old node may meet such an
entry at once, and the cluster must then lose neither its data nor etcd's quorum.
"""

import logging
from typing import NoReturn

import trio

from wormfs.core.errors import NewerProgramError, UnavailableError, WormError
from wormfs.etcd.client import EtcdClient
from wormfs.metadata.log.election import current_leader
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.metadata.log.recovery import RepairNeedsSpaceError, has_space_for_repair, repair_bytes
from wormfs.node.membership.own_member import etcd_member, etcd_options
from wormfs.node.not_master import addresses_of, say_goodbye, serve_as_not_master
from wormfs.node.own_replica import open_replica
from wormfs.node.parts import NodeParts
from wormfs.node.registration import NodeRegistration
from wormfs.rpc.v1 import replication_pb2

LEADER_CHECK_S = 1.0
_SPACE_CHECK_S = 5.0
_REPAIR_AGAIN_S = 60.0
log = logging.getLogger(__name__)


def is_of_newer_program(error: BaseException) -> bool:
    """True if the only problem is data that a newer WormFS wrote."""
    if isinstance(error, BaseExceptionGroup):
        return all(map(is_of_newer_program, error.exceptions))
    return isinstance(error, NewerProgramError)


async def repair_when_space(parts: NodeParts) -> None:
    """Return when the replica no longer lacks space for its repair. Chunks and etcd are served meanwhile."""

    def repair() -> bool:
        for disk in parts.disks:
            disk.metadata_bytes = 2 * repair_bytes(disk.path)  # or new chunks would take the freed space
        if has_space := has_space_for_repair([disk.path for disk in parts.disks]):
            open_replica(parts).close()
        return has_space

    pause_s = _SPACE_CHECK_S
    while True:
        try:
            if await trio.to_thread.run_sync(repair):
                return
        except RepairNeedsSpaceError:  # the disk shows space that it does not have, and each try is costly
            pause_s = min(2 * pause_s, _REPAIR_AGAIN_S)
        except WormError:
            return  # the replica's role reports it
        await trio.sleep(pause_s)


class StandingRole:
    """Serves chunks under any master, without a replica. `why`: the reason why the replica stopped."""

    def __init__(self, parts: NodeParts, why: str) -> None:
        self._parts = parts
        self._why = why
        self._keys = EtcdKeys(parts.config.cluster.name)
        self._registration: NodeRegistration | None = None

    async def run(self, task_status: trio.TaskStatus[None]) -> None:
        """Serve until cancelled; started when the servers listen. Raises as run_node()."""
        parts = self._parts
        member = etcd_member(parts.config, has_run=True)
        log.error(
            "%s: this node's metadata replica stands still, and it cannot be master; its chunks are served%s",
            self._why,
            ", the etcd member goes on" if member is not None else "",
        )
        try:
            async with (
                trio.open_nursery() as nursery,
                EtcdClient(etcd_options(parts.config)) as client,
            ):
                if member is not None:
                    await nursery.start(member.run)
                serve_as_not_master(parts, "nobody yet is")
                await parts.serve(nursery)
                task_status.started()
                await self._serve_masters(client, nursery)
        finally:
            if member is not None:
                with trio.CancelScope(shield=True):
                    await member.stop()

    async def _serve_masters(self, client: EtcdClient, nursery: trio.Nursery) -> NoReturn:
        while True:
            leader = await self._leader(client, None)
            if leader is not None and leader.name != self._parts.config.name:
                await self._belong(leader, client, nursery)
            await trio.sleep(LEADER_CHECK_S)

    async def _leader(
        self, client: EtcdClient, known: replication_pb2.LeaderRecord | None
    ) -> replication_pb2.LeaderRecord | None:
        try:
            return (await current_leader(client, self._keys))[0]
        except UnavailableError as error:  # no other node is elected meanwhile
            log.debug("etcd does not say who is master: %s", error.message)
            return known

    async def _belong(
        self, leader: replication_pb2.LeaderRecord, client: EtcdClient, services: trio.Nursery
    ) -> None:
        """Belong to this master until another one is elected."""
        parts = self._parts
        registration = NodeRegistration(addresses_of(leader), parts.report)
        parts.found_damaged = registration.note_damaged
        serve_as_not_master(parts, f"{leader.name} is", registration)
        log.info("%s is the metadata master (epoch %d)", leader.name, leader.epoch)

        async def belong() -> None:
            await registration.join(nursery)
            await parts.start_store(services, registration.cluster_id)
            self._registration = registration
            await registration.beat()

        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(belong)
                now: replication_pb2.LeaderRecord | None = leader
                while now == leader:
                    await trio.sleep(LEADER_CHECK_S)
                    now = await self._leader(client, leader)
                nursery.cancel_scope.cancel()
        finally:
            self._registration = None

    async def say_goodbye(self) -> None:
        """Report this node's disks as offline to the master."""
        await say_goodbye(self._registration)
