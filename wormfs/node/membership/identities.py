"""Which identities nodes have, and had.

A node's name does not tell: a renamed node keeps its identity, a server may join again under another name,
and the nodes of one machine may share one. So the master logs what heartbeats report, for later masters.
"""

from wormfs.core.auth.identities import Kind, owner_of, proper_name
from wormfs.core.auth.rights import AccessTable
from wormfs.core.events import NodeIdentified
from wormfs.core.features import Feature
from wormfs.core.model.records import NodeIdentity
from wormfs.core.state import Decision
from wormfs.master.nodes import Nodes
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1.cluster_pb2 import NodeInfo


def identity_of(node_name: str) -> str:
    """The identity that a node got when it joined."""
    return node_name if owner_of(node_name) else f"{Kind.NODE}/{proper_name(node_name)}"


def is_revoked(table: AccessTable, node_name: str) -> bool:
    """Whether an admin or a removal has ever revoked a node's identity."""
    rights = table.rights.get(identity_of(node_name))
    return rights is not None and bool(rights.revoked_s)


class NodeIdentities:
    """What a master knows, from the log and from heartbeats. The methods raise UnavailableError."""

    def __init__(self, machine: Machine, nodes: Nodes) -> None:
        self._machine = machine
        self._nodes = nodes

    def _logged(self) -> list[NodeIdentity]:
        return self._machine.read(lambda state: state.cluster.node_identities())

    def log_new(self) -> None:
        """Log what has changed. Raises NoSpaceError, too."""
        if not self._machine.cluster.has(Feature.NODE_IDENTITIES):
            return
        logged, reported = set(self._logged()), self._nodes.identities
        events = tuple(
            NodeIdentified(node.number, node.name, identity)
            for node in self._nodes.trusted()
            if (identity := reported.get(node.number))
            if NodeIdentity(node.number, node.name, identity, is_current=True) not in logged
        )
        if events:
            self._machine.change(lambda _: Decision(events))

    def was_issued(self, identity: str) -> bool:
        """Whether an identity has ever had a certificate."""
        return self._machine.read(lambda state: state.enrollment.certificate(identity)) is not None

    def of_node(self, name: str, number: int = 0) -> set[str]:
        """All identities that a node has had. Without `number`: the nodes that have left under this name."""
        present = {node.number for node in self._nodes.trusted()}
        if not number:
            left = (each for each in self._logged() if each.name == name and each.node not in present)
            return {identity_of(name), *(each.identity for each in left)}
        found = {each.identity for each in self._logged() if each.node == number}
        if number in present and (reported := self._nodes.identities.get(number)):  # a host may report any
            found.add(reported)
        return found or {identity_of(name)}

    def user_of(self, identity: str, *, besides: int = 0) -> str:
        """The name of a node of the cluster that may have this identity now; empty if there is none."""
        others = (node for node in self._nodes.trusted() if node.number != besides)
        return next((node.name for node in others if self._may_use(node, identity)), "")

    def _may_use(self, node: NodeInfo, identity: str) -> bool:
        known = self._nodes.identities.get(node.number)
        if known is None:
            logged = (each for each in self._logged() if each.node == node.number and each.is_current)
            known = next((each.identity for each in logged), None)
        if known is not None:
            return known == identity
        own = identity_of(node.name)  # it has been offline since before the feature was enabled
        return own == identity or not self.was_issued(own)
