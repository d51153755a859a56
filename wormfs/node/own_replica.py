"""A node's replica of the log in etcd: what the node needs both as a follower and as a candidate."""

import logging
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import NoReturn

import trio

from wormfs.core.errors import (
    DataLossError,
    NewerProgramError,
    UnavailableError,
    WrongClusterError,
)
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.member.managed import ManagedMember
from wormfs.etcd.types import put
from wormfs.metadata.etcd_seed import seed
from wormfs.metadata.log import pointers
from wormfs.metadata.log.disk_guard import DiskGuard
from wormfs.metadata.log.disks import read_copy_list
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.metadata.log.evacuation import evacuate
from wormfs.metadata.replica import Replica
from wormfs.node.chunks.inspection import FORGET
from wormfs.node.fast_disks.survey import Calls
from wormfs.node.membership.state import MembershipState
from wormfs.node.not_master import NOBODY, serve_as_not_master
from wormfs.node.parts import NodeParts
from wormfs.node.replica.checkpoints import ReplicaService, fetch_checkpoint, peers_of
from wormfs.node.replica.etcd_alarm import AlarmClearer
from wormfs.node.replica.etcd_health import EtcdHealth
from wormfs.node.replica.follower import Follower
from wormfs.node.replica.history_gaps import GapFiller
from wormfs.node.space import places_of
from wormfs.rpc.v1 import cluster_pb2, replication_pb2
from wormfs.system import descriptors
from wormfs.system.worker import NodeWorker

_MARK_S = 3600.0
_UNMARKED_S = 2.0
log = logging.getLogger(__name__)


def open_replica(parts: NodeParts) -> Replica:
    """Recover the node's replica. Blocks, and raises as Replica.open."""
    disks, places = [disk.path for disk in parts.disks], places_of(parts.config, parts.fast_disks)
    guard = DiskGuard()
    if is_seeding := parts.membership.state.now.is_seeding:  # no other server has the metadata yet
        pointers.refuse_outdated(places.fast, disks, FORGET, guard)
    try:
        return Replica.open(
            disks, places=places, has_peers=True, standby=() if is_seeding else disks, guard=guard
        )
    except (DataLossError, UnavailableError, OSError) as error:
        answering = [disk for disk in disks if is_seeding or not guard.hangs(disk)]
        has_alternative = bool(places.fast) or answering != disks
        if not has_alternative or isinstance(error, NewerProgramError) or descriptors.is_shortage(error):
            raise
        guard = guard.renewed()
        for folder in places.fast:
            parts.fast_disks.fail(folder, str(error))
            evacuate(folder, answering, guard)
    return Replica.open(answering, places=replace(places, fast=()), has_peers=True, guard=guard)


class OwnReplica:
    """The replica with its link to etcd. It lasts through all elections."""

    def __init__(
        self, parts: NodeParts, replica: Replica, client: EtcdClient, member: ManagedMember | None
    ) -> None:
        self.parts = parts
        self.replica = replica
        self.client = client
        self.keys = EtcdKeys(parts.config.cluster.name)
        self.alarm = AlarmClearer(parts.config.name, replica, client, self.keys)
        self.health = EtcdHealth(parts.config.metadata, client, self.keys, member)
        self.is_named = False
        self._calls = Calls()
        self._compared: set[str] = set()  # ids of the node's other copies of the log that are not newer
        self.seen: cluster_pb2.ClusterMap | None = None
        """The newest map of an earlier mastership."""

    def start(self, nursery: trio.Nursery) -> None:
        """Serve other replicas, and watch etcd."""
        parts = self.parts
        ReplicaService(lambda: self.replica).register(parts.registry)
        self.alarm.register(parts.registry)
        self.alarm.space.step_down = self.health.step_down
        if parts.log_members is not None:
            parts.log_members.diagnoses = self.health.diagnoses
        nursery.start_soon(self.health.run)
        if parts.past is not None:
            nursery.start_soon(
                GapFiller(parts.config.name, self.replica, parts.past, self.client, self.keys).run
            )
        if parts.credentials is not None:
            nursery.start_soon(self._keep_disks_marked)
        nursery.start_soon(self._follow_members, parts.membership.state)

    def serve_without_master(self) -> None:
        """Refuse what only a master serves."""
        serve_as_not_master(self.parts, NOBODY, seen=self.seen)

    async def _follow_members(self, state: MembershipState) -> NoReturn:
        """Ask the members that etcd has now. A change of this node's own member restarts the node."""
        used = self.parts.config.metadata
        while True:
            changed, wanted = state.changed, state.etcd
            if wanted is not None and wanted != used and wanted.managed == used.managed:
                log.info("etcd's members are at %s now", ", ".join(wanted.endpoints))
                self.client.use_endpoints(wanted.endpoints)
                self.health.use(used := wanted)
                if self.parts.log_members is not None:
                    self.parts.log_members.metadata = wanted
            await changed.wait()

    def _mark_disks(self) -> None:
        """The data disks outlive the system disk, and with it the record that the log is in etcd. Blocks."""
        for disk in list(self.parts.disks):
            with suppress(OSError):  # full and failed disks are reported elsewhere
                if disk.online:
                    pointers.mark_replica(disk.path)

    async def start_store(self, nursery: trio.Nursery, cluster_id: str) -> None:
        """As NodeParts.start_store. The disks are marked first: the server may be lost at any moment."""
        if self.parts.store is None and self.parts.credentials is not None:
            with trio.move_on_after(_UNMARKED_S):  # a disk may hang
                await trio.to_thread.run_sync(self._mark_disks, abandon_on_cancel=True)
        await self.parts.start_store(nursery, cluster_id)

    async def _keep_disks_marked(self) -> None:
        is_marked = False

        async def mark() -> None:
            nonlocal is_marked
            if is_marked := bool(self.replica.sequence):
                await trio.to_thread.run_sync(self._mark_disks, abandon_on_cancel=True)

        worker = NodeWorker("replica-mark", "marks the data disks of a replica", log)
        await worker.run(mark, lambda: _MARK_S if is_marked else _UNMARKED_S, at_once=True)

    async def seed(self) -> None:
        """After the move to etcd: start its log behind the metadata that this server had alone."""
        state = self.parts.membership.state
        if state.now.is_seeding:
            await trio.to_thread.run_sync(self._mark_disks)
            await seed(self.client, self.keys, self.replica)
            await state.change(lambda now: replace(now, is_seeding=False))
            log.info("the metadata is in etcd, from entry %d on", self.replica.sequence)

    async def replace_lost_disk(self) -> None:
        """If the replica has lost its fast disk, begin it again on the data disks."""
        if self.replica.has_lost_its_disk:
            fast = self.parts.fast_disks
            fast.note_failures(self.replica.keeper)
            paths = [disk.path for disk in self.parts.disks if not disk.is_dead]
            await self.replica.begin_again([each for each in paths if not fast.has_failed(each)])

    async def name(self) -> None:
        """Register this replica in etcd, so that it counts before the log is trimmed.

        Call it when the master has let the node in, or when there is no master: a node must not take the
        place of another one with the same name.
        """
        if self.is_named:
            return
        info = self.parts.info
        record = replication_pb2.ReplicaRecord(
            name=info.name, addresses=info.addresses, machine_id=info.machine_id
        )
        await self.client.txn([], [put(self.keys.replica(info.name), record.SerializeToString())])
        self.is_named = True

    async def rescue(self, floor: int, follower: Follower | None) -> None:
        """Get the entries up to `floor`, which etcd has trimmed: from a late disk or another replica."""
        if follower is None and await self._take_newer_copy():  # without a master, no other may have them
            return
        peers = await peers_of(self.client, self.keys, self.parts.config.name)
        await fetch_checkpoint(self.replica, peers, floor, follower)

    async def _take_newer_copy(self) -> bool:
        """Open the replica again if a disk that was away at the start has a newer copy. True if it did."""
        parts, used = self.parts, self.replica.log.used_disks()
        await parts.fast_disks.open_late()
        disks = [disk.path for disk in parts.disks if disk.online]

        def is_newer(folder: Path) -> bool:
            return pointers.last_entry(folder) > max(map(pointers.last_entry, used), default=(0, 0))

        for folder in [each for each in (*parts.fast_disks.with_copies(), *disks) if each not in used]:
            with suppress(OSError):  # it hangs
                found = await self._calls.on(folder, read_copy_list, folder)
                if found is None or found.copy in self._compared:
                    continue
                is_wanted = await self._calls.on(folder, is_newer, folder)
                self._compared.add(found.copy)  # only now: a disk that was too slow is asked again
                if is_wanted:
                    log.warning("%s has come with newer metadata: the replica goes on from there", folder)
                    await self.replica.reopen(disks, places_of(parts.config, parts.fast_disks))
                    return True
        return False

    def caught_up(self) -> None:
        """Call this when the replica has all entries of etcd. Raises as `check_cluster`."""
        self.check_cluster()
        self.replica.keeper.spare_disks.keeps_other_copies = False

    def check_cluster(self) -> None:
        """Raise WrongClusterError if a disk or the identity is of another cluster than the metadata."""
        own = ""
        with suppress(UnavailableError):  # without space for its state it follows, and never leads
            own = self.replica.cluster_id
        for disk in self.parts.disks:
            if own and disk.cluster_id and disk.cluster_id != own:
                raise WrongClusterError(
                    f"{disk.path} is a disk of cluster {disk.cluster_id}; the one named "
                    f"{self.keys.cluster_name} in etcd is {own}"
                )
        trusted = self.parts.credentials
        if own and trusted is not None and trusted.identity.cluster_id != own:
            raise WrongClusterError(
                f"the cluster named {self.keys.cluster_name} in etcd is {own}, and this node has an "
                f"identity of another one: move {trusted.folder} away, and join it with a token"
            )
