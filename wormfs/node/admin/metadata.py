"""Comparison of the metadata's replicas."""

from collections import Counter
from collections.abc import Sequence

import trio

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import StaleError, WormError
from wormfs.node.admin.operations import Cluster, operation
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1 import replication_pb2

DIGEST_S = 300.0
"""Copying or digesting a state of some GiB."""
_TRIES = 3
_AGAIN = "its copy was gone before it was compared; try again"


@operation(m.CLUSTER_VERIFY_METADATA, Permission.VIEW)
async def verify_metadata(
    cluster: Cluster, _: Principal, __: pb.VerifyMetadataRequest
) -> pb.VerifyMetadataReply:
    """Compare the state of all reachable replicas at one log entry."""
    return await _compare(cluster)


async def replica_digests(cluster: Cluster) -> list[str]:
    """The digest of each replica at one log entry, the master's first; empty if it has given none."""
    master = next(node.name for node in cluster.nodes.trusted() if node.master)
    found = {each.name: "" if each.problem else each.digest for each in (await _compare(cluster)).replicas}
    return [found.pop(master, ""), *found.values()]


async def _compare(cluster: Cluster) -> pb.VerifyMetadataReply:
    master = next(node.name for node in cluster.nodes.trusted() if node.master)
    if cluster.replication is None:  # the embedded engine: fsck compares the copies on the master's disks
        only = pb.ReplicaDigest(name=master)
        return pb.VerifyMetadataReply(sequence=cluster.machine.sequence, replicas=[only])
    numbers = {node.name: node.number for node in cluster.nodes.trusted()}
    replicas = [
        _Replica(cluster, name, numbers[name]) for name in cluster.replication.names if name in numbers
    ]
    for _try in range(_TRIES):
        copied = await _ask(replicas, 0)
        sequence = max((each.sequence for each in copied), default=0)
        await _ask(copied, sequence)
        if not any(each.found.problem == _AGAIN for each in replicas):
            break
    mark_differing([each.found for each in replicas], master)
    return pb.VerifyMetadataReply(sequence=sequence, replicas=[each.found for each in replicas])


def mark_differing(replicas: Sequence[pb.ReplicaDigest], master: str) -> None:
    """Set `differs` where the digest is not that of most replicas. Of a tie, the master's is right."""
    found = [replica for replica in replicas if not replica.problem]
    counts = Counter(replica.digest for replica in found)
    masters = next((replica.digest for replica in found if replica.name == master), "")
    common = max(counts, key=lambda digest: (counts[digest], digest == masters), default="")
    for replica in found:
        replica.differs = replica.digest != common


class _Replica:
    """A replica, and what is known of the copy that it made of its state."""

    def __init__(self, cluster: Cluster, name: str, node: int) -> None:
        self.found = pb.ReplicaDigest(name=name)
        self.sequence = 0
        self._copy_id = 0
        self._peer = cluster.links.of_node(node)

    async def ask(self, sequence: int) -> None:
        """Ask the replica to copy its state (0), or to digest the copy at `sequence`."""
        request = replication_pb2.DigestRequest(
            copy_id=self._copy_id if sequence else 0, at_sequence=sequence
        )
        self.found.problem = ""
        try:
            reply = (await self._peer.call(m.REPLICATION_DIGEST, request, timeout_s=DIGEST_S)).message
        except StaleError:
            self.found.problem = _AGAIN
        except WormError as error:
            self.found.problem = error.message
        else:
            self._copy_id, self.sequence, self.found.digest = reply.copy_id, reply.sequence, reply.digest


async def _ask(replicas: Sequence[_Replica], sequence: int) -> list[_Replica]:
    """Ask all at once; returns those that answered."""
    async with trio.open_nursery() as nursery:
        for replica in replicas:
            nursery.start_soon(replica.ask, sequence)
    return [replica for replica in replicas if not replica.found.problem]
