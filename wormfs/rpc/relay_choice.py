"""Which trusted nodes are the relays of a hosted node. The master decides it, and names them in the map."""

import hashlib

from wormfs.rpc.relayed import VIA, RelayedAddress, parse_relayed
from wormfs.rpc.sockets import TcpAddress, parse_address
from wormfs.rpc.v1.cluster_pb2 import ClusterMap, NodeInfo

RELAY_COUNT = 3


def name_relays(made: ClusterMap) -> None:
    """Complete the addresses of hosted nodes that asked for relays, in a new map.

    Each hosted node has its own order of the trusted nodes (rendezvous hashing). It gets the first three that
    are online. So the load is spread, and a server that comes or goes changes one relay of a node at most.
    """
    asking = [node for node in made.nodes if node.owner and node.addresses[-1].endswith(f"@{VIA}")]
    trusted = [node for node in made.nodes if not node.owner] if asking else []
    for node in asking:
        name = node.addresses[-1].partition("@")[0]
        ranked = sorted(trusted, key=lambda each: (not each.online, _rank(name, each)))
        relays = [relay for each in ranked[:RELAY_COUNT] for relay in _tcp_address(each)]
        node.addresses[-1] = str(RelayedAddress(name, tuple(relays)))


def relays_in(found: ClusterMap, node_name: str) -> tuple[TcpAddress, ...]:
    """The relays that a map names for a hosted node."""
    own = (parse_relayed(node.addresses[-1]) for node in found.nodes if node.name == node_name)
    return next((address.relays for address in own if address is not None), ())


def _rank(name: str, relay: NodeInfo) -> bytes:
    return hashlib.sha256(f"{name} {relay.number}".encode()).digest()


def _tcp_address(node: NodeInfo) -> list[TcpAddress]:
    """One, or none."""
    return [each for each in map(parse_address, node.addresses) if isinstance(each, TcpAddress)][:1]
