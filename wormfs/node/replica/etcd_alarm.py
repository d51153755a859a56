"""Ends etcd's NOSPACE alarm, with or without a master.

Under the alarm etcd takes no put and grants no lease, so there is no election, no lock, and no ordinary trim.
The replicas ask each other instead which entries they hold durably, and those entries are deleted.
"""

import logging
from contextlib import suppress

import trio

from wormfs.core.auth.access import Permission
from wormfs.core.errors import WormError
from wormfs.core.repeats import RepeatFilter
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.space import EtcdSpace
from wormfs.metadata.log.election import current_leader
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.metadata.log.replica_table import majority_of
from wormfs.metadata.replica import Replica, TrimmedError
from wormfs.node.replica.checkpoints import peers_of
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import replication_pb2 as pb
from wormfs.system.machine import reaches

CALL_S = 2.0
PAUSE_S = 1.0
DELETE_S = 60.0
TURN_S = 30.0
"""Without a master the replica with the first name clears the alarm. Each next one begins so much later."""
log = logging.getLogger(__name__)


class AlarmClearer:
    """One node's part."""

    def __init__(self, name: str, replica: Replica, client: EtcdClient, keys: EtcdKeys) -> None:
        self._name = name
        self._replica = replica
        self._client = client
        self._keys = keys
        self.space = EtcdSpace(client)
        self.vouches = False
        """Set it once the replica is known to hold entries of etcd's log, and of no other history."""

    def register(self, registry: Registry) -> None:
        """Add the handler. Every replica has it, in any role."""
        registry.add(m.REPLICATION_GET_DURABLE, self._get_durable, permission=Permission.VIEW)

    async def _get_durable(
        self, _: RequestContext, __: pb.GetDurableRequest, ___: DataBuffer | None
    ) -> pb.GetDurableReply:
        sequence = self._replica.durable_sequence if self.vouches else 0
        return pb.GetDurableReply(name=self._name, durable_sequence=sequence)

    async def clear(self) -> None:
        """Clear the alarm now, as the master does. Raises as EtcdClient says."""
        await self._clear(await self._durable_sequences())

    async def outlast(self) -> None:
        """Return when the alarm has ended; clear it if no master does. For a node without a role.

        Also returns when etcd has not reported its alarms for TURN_S: an admin may have disarmed it.
        """
        began_s = seen_s = trio.current_time()
        failing = RepeatFilter()
        log.warning("etcd is full, and takes no change until space is reclaimed")
        while trio.current_time() < seen_s + TURN_S:
            await trio.sleep(PAUSE_S)  # etcd raises the alarm only after it has refused a write
            try:
                if not any(each.alarmed for each in await self.space.measure()):
                    return
                seen_s = trio.current_time()
                with suppress(TrimmedError):  # it fetches a checkpoint afterwards
                    await self._replica.catch_up(self._client, self._keys)
                if (await current_leader(self._client, self._keys))[0] is None:
                    await self._clear_in_turn(trio.current_time() - began_s)
            except WormError as error:
                if failing.is_news(error.message):
                    log.warning("etcd's NOSPACE alarm stays for now: %s", error.message)

    async def _clear_in_turn(self, waited_s: float) -> None:
        durable = await self._durable_sequences()
        if waited_s >= TURN_S * sum(name < self._name for name, held in durable.items() if held):
            await self._clear(durable)

    async def _clear(self, durable: dict[str, int]) -> None:
        held = sorted(durable.values(), reverse=True)[majority_of(len(durable)) - 1]
        for kv in (await self._client.range(self._keys.head)).kvs:
            # The last batch stays: `read_floor` learns from the first batch what was deleted before it.
            end = min(held + 1, pb.LogHead.FromString(kv.value).sequence)
            await self._client.delete_range(self._keys.log, self._keys.batch(end), timeout_s=DELETE_S)
        await self.space.clear_alarm()

    async def _durable_sequences(self) -> dict[str, int]:
        """The last durable entry of each replica, by name; 0 for those that do not answer."""
        peers = await peers_of(self._client, self._keys, self._name)
        if not self._replica.keeper.is_lost:  # etcd keeps the records of forgotten nodes
            members = {node.name for node in self._replica.keeper.read(lambda state: state.cluster.nodes())}
            peers = [peer for peer in peers if peer.name in members]
        found = dict.fromkeys((peer.name for peer in peers), 0)
        found[self._name] = self._replica.durable_sequence

        async def ask(peer: pb.ReplicaRecord) -> None:
            addresses = [each for each in peer.addresses if reaches(each, peer.machine_id)]
            with suppress(WormError):
                async with open_connection(addresses, timeout_s=CALL_S) as connection:
                    request = pb.GetDurableRequest()
                    reply = await connection.call(m.REPLICATION_GET_DURABLE, request, timeout_s=CALL_S)
                    if reply.message.name == peer.name:  # another node may have its address now
                        found[peer.name] = reply.message.durable_sequence

        async with trio.open_nursery() as nursery:
            for peer in peers:
                nursery.start_soon(ask, peer)
        return found
