"""The nodes as a client sees them: the cluster map, and one connection to each node, made on demand."""

import logging
import random
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from itertools import chain
from typing import NoReturn

import trio

from wormfs.client.master.search import MasterSearch
from wormfs.client.options import ClientOptions
from wormfs.core.errors import NotFoundError, WormError
from wormfs.core.placement.topology import Topology
from wormfs.core.repeats import RepeatFilter
from wormfs.rpc.cluster_map import addresses_of_master, master_of, trusted_nodes, usable_addresses
from wormfs.rpc.link_meter import LinkMeter
from wormfs.rpc.methods import CHUNKS_ECHO, CLUSTER_GET_CLUSTER_MAP
from wormfs.rpc.peer import Peer
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1 import chunk_pb2, cluster_pb2, types_pb2
from wormfs.security.credentials import own
from wormfs.settings.known_servers import known_servers
from wormfs.system.machine import kernel_id, kernel_of

log = logging.getLogger(__name__)


def near_disks(cluster: cluster_pb2.ClusterMap, zone: str) -> frozenset[int]:
    """The disks in `zone`. If that is empty: in the zone of the nodes on this machine, if they have one."""
    if not any(node.zone for node in cluster.nodes):
        return frozenset()
    topology = Topology.of(cluster)
    if not zone:
        here = [node for node in cluster.nodes if kernel_id() and kernel_of(node.machine_id) == kernel_id()]
        zones = {topology.zone_name(node.number) for node in here}
        zone = zones.pop() if len(zones) == 1 else ""
    return frozenset(disk.number for disk in cluster.disks if zone and topology.zone_name(disk.node) == zone)


class PeerTable:
    """The cluster map and the peers in it, found through any of the given addresses."""

    def __init__(
        self,
        addresses: Sequence[str],
        nursery: trio.Nursery,
        options: ClientOptions,
        *,
        cluster_id: str = "",
    ) -> None:
        """`cluster_id`: only nodes of this cluster are used; "": the cluster that answers first."""
        self.meter = LinkMeter()
        """Of the connections to all nodes, and to the master."""
        self._seeds = list(addresses)
        self._nursery = nursery
        self._options = options
        self._peers: dict[int, Peer] = {}
        self._nodes_by_disk: dict[int, int] = {}
        self._topology: Topology | None = None
        self.disk_paths: dict[int, str] = {}
        """The folder of each disk, on its node's machine."""
        self.offline_disks: frozenset[int] = frozenset()
        self.spinning_disks: frozenset[int] = frozenset()
        self.near_disks: frozenset[int] = frozenset()
        """Those in this client's zone."""
        self._avoided_disks: frozenset[int] = frozenset()  # offline or slow
        self._late_until_s: dict[int, float] = {}  # by disk
        self._refreshed_s = -1e9
        self._refreshing = trio.Lock()
        self.map = cluster_pb2.ClusterMap()
        self.cluster_id = cluster_id
        self._reported_foreign_nodes = False
        self._is_lost = False  # the last search has found no master

    @property
    def topology(self) -> Topology:
        """Of the current map. It is worked out on demand: most clients never need it."""
        if self._topology is None:
            self._topology = Topology.of(self.map)
        return self._topology

    def all(self) -> Iterable[Peer]:
        """Each node of the map."""
        return self._peers.values()

    def peer_of_disk(self, disk: int) -> Peer:
        """Return the node that serves a disk; NotFoundError for a disk the map does not know."""
        try:
            return self._peers[self._nodes_by_disk[disk]]
        except KeyError:
            raise NotFoundError(
                f"disk {disk} is not in the cluster map; it was removed, or is not registered yet"
            ) from None

    def owner_of_disk(self, disk: int) -> str:
        """Empty unless it is a hosted disk."""
        return self.peer_of_disk(disk).owner if self.knows_disk(disk) else ""

    def note_late(self, disk: int) -> None:
        """A write waited for this disk in vain: avoid it for a while, and its node while that is silent."""
        if self.owner_of_disk(disk):
            self.peer_of_disk(disk).mark_suspect()
        else:
            self._late_until_s[disk] = trio.current_time() + self._options.suspect_s
            self.probe_node_of(disk)
            if self.knows_disk(disk):
                self.peer_of_disk(disk).note_trouble(self._options.straggler_s / 2)

    def probe_node_of(self, disk: int) -> None:
        """Find out whether a trusted node is silent. That ends when the master has taken the disk offline."""

        def is_wanted() -> bool:
            return (
                self.knows_disk(disk) and self.peer_of_disk(disk) is peer and disk not in self.offline_disks
            )

        if self.knows_disk(disk) and not (peer := self.peer_of_disk(disk)).owner:
            peer.probe(is_wanted)

    def probe_master(self) -> None:
        """The master does not answer. Find out whether its server still takes chunks."""
        master = master_of(self.map).number
        for disk, node in self._nodes_by_disk.items():
            if node == master and disk not in self.offline_disks:
                self.probe_node_of(disk)

    async def is_node_starting(self) -> bool:
        """Whether a trusted node answers that the map shows as offline: it is about to join the master."""
        answered: list[Peer] = []

        async def ask(peer: Peer) -> None:
            with suppress(WormError), trio.move_on_after(self._options.chunk_read_s):
                await peer.call(CHUNKS_ECHO, chunk_pb2.EchoMessage(), timeout_s=self._options.chunk_read_s)
                answered.append(peer)
                nursery.cancel_scope.cancel()

        with suppress(WormError):
            await self.refresh()
        async with trio.open_nursery() as nursery:
            for node in trusted_nodes(self.map):
                if not node.online:
                    nursery.start_soon(ask, self._peers[node.number])
        return bool(answered)

    def late_disks(self) -> set[int]:
        """Those that would probably keep this client waiting, although the master may not know it."""
        nodes = self._nodes_by_disk.items()
        return {disk for disk, node in nodes if self._peers[node].is_silent or self._is_late(disk)}

    def _is_late(self, disk: int) -> bool:
        return disk in self._late_until_s and trio.current_time() < self._late_until_s[disk]

    def likely_down(self, disk: int) -> bool:
        """True if the disk is offline or slow, or if its node failed lately."""
        if disk in self._avoided_disks or self._is_late(disk):
            return True
        node = self._nodes_by_disk.get(disk)
        return node is None or self._peers[node].suspect

    def nearest_copy(self, stripe: types_pb2.Stripe, chunk: int) -> int:
        """The index of a sound chunk in this client's zone that has the same bytes; else `chunk`."""
        if self.near_disks and stripe.k == 1 and stripe.codec == types_pb2.CODEC_ZFEC:
            for index, disk in enumerate(stripe.disks):
                if disk in self.near_disks and not self.likely_down(disk):
                    return index
        return chunk

    def connection_of_disk(self, disk: int) -> StreamConnection | None:
        """The connection to that disk's node, if it can be asked at once and will probably answer."""
        node = self._nodes_by_disk.get(disk)
        return None if node is None or disk in self._avoided_disks else self._peers[node].ready

    def knows_disk(self, disk: int) -> bool:
        """Whether the map names the disk."""
        return disk in self._nodes_by_disk

    def addresses(self) -> list[str]:
        """Where some node is reached: nodes that are online in any order, then those given at the start."""
        online = [usable_addresses(node) for node in trusted_nodes(self.map) if node.online]
        random.shuffle(online)
        return [*chain.from_iterable(online), *self._seeds]

    def add_addresses(self, addresses: Sequence[str]) -> None:
        """Also look for the cluster at these addresses."""
        self._seeds = list(dict.fromkeys((*addresses, *self._seeds)))

    def master_addresses(self) -> list[str]:
        """Addresses of the master the map names; empty when it names none."""
        return addresses_of_master(self.map)

    def names_as_master(self, found: cluster_pb2.ClusterMap, address: str) -> bool:
        """Whether a map says that the node at this address is master."""
        return address in addresses_of_master(found)

    def learn(self, found: cluster_pb2.ClusterMap) -> None:
        """Adopt a map from another source if it is newer."""
        if found.version > self.map.version and self.cluster_id in ("", found.cluster_id):
            self._adopt(found)

    def _adopt(self, new: cluster_pb2.ClusterMap) -> None:
        for node in new.nodes:
            addresses = usable_addresses(node)
            peer = self._peers.get(node.number)
            if peer is None or not peer.follow(addresses):
                self._peers[node.number] = Peer(
                    addresses, self._nursery, self._options, node.owner, for_chunks=True
                )
                self._peers[node.number].meter = self.meter
        offline_nodes = {node.number for node in new.nodes if not node.online}
        self._nodes_by_disk = {disk.number: disk.node for disk in new.disks}
        self._topology = None
        self.disk_paths = {disk.number: disk.path for disk in new.disks}
        self.offline_disks = frozenset(
            disk.number
            for disk in new.disks
            if disk.node in offline_nodes or disk.state == cluster_pb2.DISK_STATE_OFFLINE
        )
        self.spinning_disks = frozenset(disk.number for disk in new.disks if disk.spins)
        self.near_disks = near_disks(new, self._options.zone)
        self._avoided_disks = self.offline_disks.union(disk.number for disk in new.disks if disk.slow)
        # A new master takes the last one's server for sound at first, and would place stripes there.
        if (last := master_of(self.map).number) != master_of(new).number and last in self._peers:
            self._peers[last].note_trouble(self._options.hedge_s)
        self.map = new
        self.cluster_id = new.cluster_id
        credentials = own()
        if new.closed and credentials is not None and credentials.plain_allowed:
            with suppress(OSError):  # then it is tried again at the next start
                credentials.allow_plain(False)

    async def keep_fresh(self, to_master: Callable[[], StreamConnection | None] = lambda: None) -> NoReturn:
        """Refresh the cluster map until cancelled.

        `to_master`: an open connection, if there is one. A search costs the master a TLS handshake.
        """
        stale = RepeatFilter()
        while True:
            await trio.sleep(self._options.suspect_s / 2)
            try:
                if not await self._refresh_through(to_master()):
                    await self.refresh()
            except WormError as error:
                if stale.is_news(error.message):
                    log.warning("the cluster map is not refreshed: %s", error.message)
            else:
                stale.ends()

    async def _refresh_through(self, connection: StreamConnection | None) -> bool:
        """False if the node does not answer as the master."""
        if connection is None:
            return False
        request = cluster_pb2.GetClusterMapRequest()
        try:
            reply = await connection.call(CLUSTER_GET_CLUSTER_MAP, request, timeout_s=self._options.connect_s)
        except WormError:
            return False
        found = reply.message
        if found.version < self.map.version or not self.names_as_master(found, connection.address):
            return False
        self._adopt(found)
        return True

    async def refresh(self, *, at_most_every_s: float = 0.5) -> None:
        """Fetch the map again, from the master if it answers. UnavailableError if no node answers."""
        async with self._refreshing:
            if trio.current_time() - self._refreshed_s < at_most_every_s:
                return
            search = await self._search()
            if search.connection is not None:
                search.connection.close()
            if search.map is None:
                raise search.explain()

    async def reach_master(self, *, relays: bool = True, election_s: float = 0.0) -> StreamConnection:
        """Connect to the node that says it is master now. The caller owns the connection, and sets `on_push`.

        The arguments are those of MasterSearch. Raises UnavailableError when there is none, or none can be
        reached now; OtherClusterError.
        """
        search = await self._search(relays=relays, election_s=election_s)
        if search.connection is None:
            raise search.explain()
        search.connection.meter = self.meter
        return search.connection

    async def _search(self, *, relays: bool = True, election_s: float = 0.0) -> MasterSearch:
        search = MasterSearch(
            self._nursery,
            limit_s=self._options.connect_s,
            cluster_id=self.cluster_id,
            relays=relays,
            generation=self.map.generation,
            election_s=election_s,
        )
        candidates = [self.master_addresses(), *([seed] for seed in self._seeds)]
        candidates += [peer.addresses for peer in self._peers.values() if not peer.owner]
        if self._is_lost and self.cluster_id and (credentials := own()) is not None:
            # All servers may have new addresses. Nodes of other clusters are not used.
            noted = await trio.to_thread.run_sync(known_servers, credentials.folder, abandon_on_cancel=True)
            candidates = [*([each] for each in noted if not any(each in c for c in candidates)), *candidates]
        try:
            await search.run(candidates)
        except BaseException:
            if search.connection is not None:
                search.connection.close()
            raise
        self._tell_foreign_nodes(search)
        self._is_lost = search.connection is None
        # The master's map always counts. Another node's map may be older than the one here.
        found = search.map
        if found is not None:
            if search.connection is not None or found.version >= self.map.version:
                self._adopt(found)
            self._refreshed_s = trio.current_time()
        return search

    def _tell_foreign_nodes(self, search: MasterSearch) -> None:
        """Log once that nodes of another cluster answer at addresses of this cluster."""
        if search.foreign_nodes and not self._reported_foreign_nodes:
            log.error(
                "this is not cluster %s any more, and is not used: %s; were that server's disks not mounted "
                "when its node was started?",
                self.cluster_id,
                "; ".join(search.foreign_nodes),
            )
        self._reported_foreign_nodes = bool(search.foreign_nodes)
