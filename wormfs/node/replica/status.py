"""What `status` says of the metadata's replicas."""

from collections.abc import Callable, Mapping

from wormfs.core.wording import counted, human_bytes
from wormfs.metadata.etcd_trim import LogTrimmer
from wormfs.metadata.log.replica_table import ReplicaTable
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1.replication_pb2 import ReplicaSpace

LONG_LOG_BYTES = 64 << 20
"""While every replica is up, the log stays shorter than this."""


class ReplicationStatus:
    """One mastership's replicas, for people."""

    def __init__(
        self,
        table: ReplicaTable,
        trimmer: LogTrimmer,
        committed: Callable[[], int],
        etcd_low: Callable[[], str] = lambda: "",
        low_followers: Callable[[], Mapping[str, ReplicaSpace]] = dict,
    ) -> None:
        """`etcd_low` says how full etcd is; nothing while it has space."""
        self.low_followers = low_followers
        self.etcd_low = etcd_low
        self._table = table
        self._trimmer = trimmer
        self._committed = committed

    def fill(self, reply: pb.StatusReply) -> None:
        """Set the fields about replicas; `map` is set. A replica is online if its node is, and it reports."""
        up = {node.name for node in reply.map.nodes if node.online}
        for view in self._table.views():
            reply.replicas.add(
                name=view.name,
                online=view.online and view.name in up,
                applied_sequence=view.applied,
                durable_sequence=view.durable,
                lags=view.lags and view.name in up,
            )
        for node in reply.map.nodes:
            if node.online and not node.master:
                node.silent_s = max(node.silent_s, round(self._table.silent_s(node.name), 3))
        reply.replicas_needed = self._table.needed
        reply.replicas_holding = self._table.holding()
        reply.log_floor = self._trimmer.floor
        reply.log_bytes = self._trimmer.log_bytes

    @property
    def names(self) -> list[str]:
        """The nodes that have a replica."""
        return [view.name for view in self._table.views()]

    @property
    def current(self) -> list[str]:
        """Those of them that report, and have the newest metadata."""
        views = () if self.settling else self._table.views()
        return [view.name for view in views if view.online and view.applied and not view.lags]

    @property
    def settling(self) -> bool:
        """Whether the master started too recently to know how far the replicas are."""
        return self._table.settling

    def problems(self, reply: pb.StatusReply) -> list[tuple[str, str]]:
        """The replicas' problems, each with its remedy. Offline nodes are reported elsewhere."""
        if self._table.settling:
            return []
        found = []
        up = {node.name for node in reply.map.nodes if node.online}
        for replica in reply.replicas:
            if replica.lags:
                behind = counted(self._committed() - replica.durable_sequence, "change")
                found.append((f"the metadata copy of {replica.name} is {behind} behind", ""))
            elif not replica.online and replica.name in up:
                text = f"the metadata copy of {replica.name} does not report"
                found.append((text, f"the log of wormfs-node on {replica.name} says why"))
        if reply.replicas_holding < reply.replicas_needed and reply.log_bytes >= LONG_LOG_BYTES:
            text = (
                f"{reply.replicas_holding} of {len(reply.replicas)} copies of the metadata are up to date, "
                f"{reply.replicas_needed} should be: etcd keeps what they lack, "
                + human_bytes(reply.log_bytes)
            )
            found.append((text, "start the servers that are offline, or forget the disks of lost ones"))
        return found
