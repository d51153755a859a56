"""Connections from the master to the nodes, by node number, made on demand."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

import trio

from wormfs.core.auth.identities import owner_of
from wormfs.core.errors import NotFoundError
from wormfs.core.placement.doubts import SLOW_S, ChunkTimes
from wormfs.master.nodes import Nodes
from wormfs.rpc.cluster_map import usable_addresses
from wormfs.rpc.peer import Peer
from wormfs.settings.client import ClientOptions


class NodeLinks:
    """The peers of all registered nodes, with the master's own node: its disks are reached alike."""

    def __init__(self, nodes: Nodes, nursery: trio.Nursery) -> None:
        self._nodes = nodes
        self._times = ChunkTimes()
        self._nursery = nursery
        self._options = ClientOptions()
        self._peers: dict[int, Peer] = {}

    def of_node(self, number: int) -> Peer:
        """The node's peer; NotFoundError for one that never registered."""
        for node in self._nodes.map().nodes:
            if node.number == number:
                addresses = usable_addresses(node)
                peer = self._peers.get(number)
                if peer is None or not peer.follow(addresses):
                    peer = self._peers[number] = Peer(
                        addresses, self._nursery, self._options, node.owner, for_chunks=True
                    )
                return peer
        raise NotFoundError(f"node number {number} is not registered")

    def has_hosted(self, disks: Iterable[int]) -> bool:
        """Whether one of these disks is a hosted one."""
        return not self._nodes.hosted.keys().isdisjoint(disks)

    @contextmanager
    def timed(self, disk: int) -> Iterator[None]:
        """The block reads or writes one chunk on this disk. A hosted disk that takes too long is doubted."""
        began_s, limit_s = trio.current_time(), SLOW_S
        try:
            yield
            if node := self._nodes.hosted.get(disk):
                self._times.note(owner_of(node), trio.current_time() - began_s)
                limit_s = self._times.limit_s(owner_of(node))
        finally:
            if trio.current_time() - began_s > limit_s:
                self._nodes.doubt(disk)

    def doubted(self) -> set[int]:
        """Hosted disks that were slow a short time ago."""
        return self._nodes.doubted()

    def of_disk(self, disk: int) -> Peer:
        """The peer of the disk's node."""
        return self.of_node(self._nodes.node_of(disk))
