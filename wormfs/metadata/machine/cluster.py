"""The registry of the cluster: identity, policy, nodes, disks."""

import math
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from wormfs.core import events as ev
from wormfs.core.auth.capabilities import needs_key
from wormfs.core.auth.identities import owner_of
from wormfs.core.auth.rights import AccessTable
from wormfs.core.content.writing import decide_forget_disk
from wormfs.core.errors import ExistsError, NotFoundError, UnavailableError
from wormfs.core.features import Feature
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.records import DiskRecord, NodeRecord, Restored
from wormfs.core.model.trash import NO_SHARE
from wormfs.core.namespace.changes import directory, existing_inode
from wormfs.core.placement.policies import decide_set_policy, file_policy
from wormfs.core.placement.topology import Place, Topology
from wormfs.core.state import Decision
from wormfs.core.types import Policy
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.machine.sequencer import Sequencer
from wormfs.rpc.v1 import cluster_pb2


class ClusterRegistry:
    """Answers from memory also while there is no state."""

    def __init__(self, keeper: StateKeeper, sequencer: Sequencer) -> None:
        self._keeper = keeper
        self._read = keeper.read
        self._change = sequencer.change
        self._nodes: list[NodeRecord] = []  # as they were read last
        self._disks: list[DiskRecord] = []
        self._topology = Topology()

    @property
    def id(self) -> str:
        """Empty until `form`."""
        return self._keeper.identity.cluster.id

    @property
    def name(self) -> str:
        """For people."""
        return self._keeper.identity.cluster.name

    @property
    def policy(self) -> Policy:
        """The policy that files inherit from the root."""
        return self._keeper.identity.policies.root

    @property
    def policies(self) -> Mapping[int, Policy]:
        """All policies by number."""
        return self._keeper.identity.policies.all

    @property
    def access(self) -> AccessTable:
        """Who may do what."""
        return self._keeper.identity.access.table

    @property
    def settings(self) -> Mapping[str, ev.ConfigSet]:
        """The settings of the whole cluster, by name."""
        return self._keeper.identity.config.settings

    @property
    def maintenance(self) -> list[ev.NodeMaintenanceSet]:
        """The last maintenance of each node that nobody has ended, without the disks that have left the node.

        It may have expired.
        """
        state = self._keeper.identity
        windows = state.config.maintenance()
        node_of = {row.number: row.node for row in state.cluster.disks()} if windows else {}
        return [
            replace(each, disks=tuple(disk for disk in each.disks if node_of.get(disk) == each.node))
            for each in windows
        ]

    def renew_capability_key(self, now_ns: int) -> None:
        """Make the next key of capabilities if it is time (core/auth/capabilities.py)."""
        access = self._keeper.identity.access
        if needs_key(access.table, access.capability_key_ns, now_ns):
            number = access.table.capability_key + 1
            self._change(lambda _: Decision((ev.CapabilityKeyMade(number),)))

    def file_policy(self, inode: int) -> tuple[int, Policy]:
        """The number of a file's policy, and the policy for its new stripes. Raises StaleError."""
        row = self._read(lambda state: existing_inode(state, inode))
        return row.policy, self._read(lambda state: file_policy(state, row))

    @property
    def restored(self) -> Restored:
        """The backup that the metadata came back from last."""
        return self._keeper.identity.head.restored

    @property
    def next_disk(self) -> int:
        """The number that the next new disk gets."""
        return self._keeper.state.cluster.next_disk

    def form(
        self, cluster_id: str, name: str, policy: Policy, *, enforced: bool = False, trash_s: float = 0
    ) -> None:
        """Give the cluster its identity, its root directory and all features. ExistsError when it has one.

        `enforced`: nobody gets in over the network without an identity. `trash_s`: how long deleted files
        are kept.
        """
        if self.id:
            raise ExistsError(f"this is cluster {self.id} already")
        closed = (ev.AccessEnforced(enforced=True),) if enforced else ()
        trash = (ev.TrashSet(NO_SHARE, math.ceil(trash_s)),) if trash_s else ()
        formed = ev.ClusterFormed(cluster_id, name, policy)
        self._change(lambda _: Decision((formed, ev.FeaturesEnabled(tuple(Feature)), *closed, *trash)))

    def has(self, feature: Feature) -> bool:
        """Whether the feature is enabled."""
        return self._keeper.identity.features.has(feature)

    def enable_features(self) -> None:
        """Enable all features of this program. The caller has checked that every node knows them."""
        self._change(lambda _: Decision((ev.FeaturesEnabled(tuple(Feature)),)))

    def set_policy(self, policy: Policy | None, inode: int = ROOT_INODE) -> None:
        """Set the policy for what is made in a directory from now on. The caller has checked the policy.

        None: the directory inherits its policy again. Raises NotFoundError, NotDirectoryError.
        """
        self._change(lambda state: decide_set_policy(state, directory(state, inode), policy))

    def topology(self) -> Topology:
        """Zones, servers and classes. While there is no state: as they were read last."""
        with suppress(UnavailableError):
            self._topology = self._read(lambda state: state.cluster.topology())
        return self._topology

    def nodes(self) -> list[cluster_pb2.NodeInfo]:
        """Every node as it registered, by number; the caller knows which of them are online.

        While there is no state: as they were read last.
        """
        with suppress(UnavailableError):
            self._nodes = self._read(lambda state: state.cluster.nodes())
        labels = self.topology().node
        return [
            cluster_pb2.NodeInfo(
                number=row.number,
                name=row.name,
                addresses=row.addresses,
                grpc_address=row.grpc_address,
                machine_id=row.machine_id,
                owner=owner_of(row.name),
                zone=labels(row.number).zone,
                server=labels(row.number).server,
                machine=labels(row.number).machine,
            )
            for row in self._nodes
        ]

    def disks(self) -> list[cluster_pb2.DiskInfo]:
        """Every disk as it registered, by number. While there is no state: as they were read last."""
        with suppress(UnavailableError):
            self._disks = self._read(lambda state: state.cluster.disks())
        places = self.topology().places
        return [
            cluster_pb2.DiskInfo(
                number=row.number,
                uuid=row.uuid,
                node=row.node,
                path=row.path,
                disk_class=place.disk_class,
                drive=place.drive,
            )
            for row in self._disks
            for place in [places.get(row.number) or Place(row.node, 0)]
        ]

    def register_node(self, node: cluster_pb2.NodeInfo) -> int:
        """Register a node or its changed addresses; returns its number. A known name keeps its number.

        Raises NotFoundError when this cluster does not know the node's number.
        """
        known = {row.number: row for row in self._read(lambda state: state.cluster.nodes())}
        number = node.number or next((row.number for row in known.values() if row.name == node.name), 0)
        if number and number not in known:
            raise NotFoundError(f"node {number} ({node.name}) is not known to this cluster")
        number = number or self._keeper.state.cluster.next_node
        row = NodeRecord(number, node.name, tuple(node.addresses), node.grpc_address, node.machine_id)
        if known.get(number) != row:
            self._change(lambda _: Decision((ev.NodeRegistered(*row),)))
        return number

    def register_disk(self, disk: cluster_pb2.DiskInfo) -> int:
        """Register a disk of a node, known by its uuid; returns its number.

        An unknown disk that has a number keeps it: the caller has checked that it was forgotten.
        """
        known = {row.uuid: row for row in self._read(lambda state: state.cluster.disks())}
        before = known.get(disk.uuid)
        number = before.number if before else disk.number or self.next_disk
        row = DiskRecord(number, disk.uuid, disk.node, disk.path)
        if before != row:
            self._change(lambda _: Decision((ev.DiskRegistered(*row),)))
        return number

    def forget_node(self, node: int) -> None:
        """Remove a node that has no disks."""
        self._change(lambda _: decide_forget_disk(0, node))  # no disk has the number 0

    def forget_disk(self, disk: int, *more: int) -> None:
        """Remove disks from the cluster in one entry, with their garbage; with its last disk also a node.

        Raises NotFoundError when one is not registered.
        """
        nodes = {row.number: row.node for row in self._read(lambda state: state.cluster.disks())}
        events: list[ev.Event] = []
        for each in (disk, *more):
            if each not in nodes:
                raise NotFoundError(f"disk {each} is not registered")
            node = nodes.pop(each)
            events += decide_forget_disk(each, 0 if node in nodes.values() else node).events
        self._change(lambda _: Decision(tuple(events)))
