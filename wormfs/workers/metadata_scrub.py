"""Has each node read all its metadata files, for a deep scrub and for `fsck --verify-data`."""

from wormfs.core.errors import ProtocolError, WormError
from wormfs.master.links import NodeLinks
from wormfs.master.nodes import Nodes
from wormfs.rpc.methods import REPLICATION_SCRUB_METADATA
from wormfs.rpc.v1.cluster_pb2 import FsckReply
from wormfs.rpc.v1.replication_pb2 import ScrubMetadataRequest

SCRUB_S = 3600.0
"""A state of many GiB on a spinning disk."""


async def scrub_metadata(nodes: Nodes, links: NodeLinks) -> list[FsckReply]:
    """The problems of all online nodes, which repair them. The master is last, because it may step down."""
    found = []
    for node in sorted((each for each in nodes.trusted() if each.online), key=lambda each: each.master):
        try:
            peer = links.of_node(node.number)
            reply = await peer.call(REPLICATION_SCRUB_METADATA, ScrubMetadataRequest(), timeout_s=SCRUB_S)
        except ProtocolError:  # an earlier release
            continue
        except WormError as error:
            found.append(FsckReply(kind="unchecked-metadata", problem=f"{node.name}: {error.message}"))
        else:
            for line in reply.message.damage:
                found += [FsckReply(kind="damaged-metadata", problem=f"{node.name}: {line}; it repairs that")]
    return found
