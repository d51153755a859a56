"""Whether nodes may stop: judges files, writes, the replicas of the metadata, and etcd's quorum. Pure.

The master asks this, with exact counts. So does `wormfs node ok-to-stop` if the master's program is older.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence

from wormfs.core.errors import InvalidError, NotFoundError
from wormfs.core.model.records import NodeRecord
from wormfs.core.placement.new_stripes import FREE_RESERVE_BYTES
from wormfs.core.wording import counted, one_of, printable
from wormfs.etcd.slow_disks import IS_SLOW
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1.maintenance_pb2 import StopVerdict
from wormfs.settings.node import host_of

NODES_MAX = 1000


def named_nodes(known: pb.ClusterMap, names: Sequence[str]) -> list[pb.NodeInfo]:
    """The nodes with these names. Raises InvalidError, NotFoundError."""
    if not 0 < len(names) <= NODES_MAX:
        raise InvalidError(f"name 1 to {NODES_MAX:,} nodes")
    nodes = {node.name: node for node in known.nodes}
    for name in names:
        if name not in nodes:
            raise NotFoundError(f"the cluster has no node {printable(name, 80)}: `wormfs status` lists them")
    return [nodes[name] for name in dict.fromkeys(names)]


def stopping_with(status: pb.StatusReply, names: Collection[str]) -> list[pb.NodeInfo]:
    """The online nodes that would be gone: the named ones, and those in maintenance."""
    gone = {*names, *(each.node for each in status.maintenance)}
    return [node for node in status.map.nodes if node.online and node.name in gone]


def judge_stop(status: pb.StatusReply, names: Collection[str], unreadable_stripes: int) -> StopVerdict:
    """`unreadable_stripes`: how many more could not be read without the nodes of `stopping_with`."""
    stopping = stopping_with(status, names)
    others = [each.node for each in status.maintenance if each.node not in names]
    named = [node for node in status.map.nodes if node.name in names]
    gone = [*named, *(node for node in status.map.nodes if node.name in others)]
    reasons = []
    if any(node.online for node in named):
        reasons += [*_of_metadata(status, stopping), *_of_quorum(status, gone), *_of_writes(status, stopping)]
        if unreadable_stripes:
            reasons.append(f"{counted(unreadable_stripes, 'stripe')} of files could not be read")
    elif members_of(status, named) & _voting(status):  # a node that crashes leaves its member running
        reasons += _of_quorum(status, gone)
    if not reasons:
        return StopVerdict(ok=True)
    offline = [node.name for node in status.map.nodes if not (node.online or node.owner or node in named)]
    for nodes, state in (
        (others, "in maintenance"),
        ([each for each in offline if each not in others], "offline"),
    ):
        if nodes:
            reasons.append(f"{one_of(nodes, 'and')} {'is' if len(nodes) == 1 else 'are'} {state}")
    replicas = {each.name for each in status.replicas}
    more_follow = 0 < len(replicas) < len(status.log_members.members)  # as while the metadata moves to etcd
    is_only_master = status.master in names and replicas <= set(names) and not more_follow
    is_whole = status.health == "healthy" and len(successors(status, ())) == len(status.replicas)
    is_temporary = not is_only_master and bool(others or not is_whole)
    return StopVerdict(reasons=reasons, is_temporary=is_temporary)


def successors(status: pb.StatusReply, leaving: Collection[str]) -> list[str]:
    """The other nodes that could be master at once."""
    return [
        each.name for each in status.replicas if each.online and not each.lags and each.name not in leaving
    ]


def nodes_by_host(nodes: Iterable[pb.NodeInfo | NodeRecord]) -> dict[str, set[int]]:
    """The numbers of the nodes that have an address on each host."""
    on_host: dict[str, set[int]] = {}
    for node in nodes:
        for address in node.addresses:
            on_host.setdefault(host_of(address), set()).add(node.number)
    return on_host


def member_nodes(status: pb.StatusReply) -> dict[str, set[int]]:
    """By an etcd member's address, its node. If the master does not know that, the nodes on its host."""
    named = {node.name: {node.number} for node in status.map.nodes}
    on_host = nodes_by_host(status.map.nodes)
    return {
        each.address: named.get(each.node) or on_host.get(host_of(each.address), set())
        for each in status.log_members.members
    }


def members_of(status: pb.StatusReply, nodes: Sequence[pb.NodeInfo]) -> set[str]:
    """The addresses of the etcd members that surely belong to these nodes."""
    numbers = {node.number for node in nodes}
    return {address for address, own in member_nodes(status).items() if own and own <= numbers}


def members_in_maintenance(status: pb.StatusReply) -> set[str]:
    """The addresses of the etcd members whose nodes surely are in maintenance."""
    names = {each.node for each in status.maintenance}
    return members_of(status, [node for node in status.map.nodes if node.name in names])


def _of_metadata(status: pb.StatusReply, stopping: Sequence[pb.NodeInfo]) -> Iterator[str]:
    names = {node.name for node in stopping}
    if status.master in names and not successors(status, names):
        what = "the newest metadata" if status.replicas else "the metadata"
        yield f"the cluster would stop, because no other server has {what}"


def _voting(status: pb.StatusReply) -> set[str]:
    """The addresses of the etcd members that vote now. A slow one does."""
    members = status.log_members.members
    return {
        each.address for each in members if each.answers and each.problem[: len(IS_SLOW)] in ("", IS_SLOW)
    }


def _of_quorum(status: pb.StatusReply, gone: Sequence[pb.NodeInfo]) -> Iterator[str]:
    """Where the nodes of members are not known, each online replica may run one."""
    members, needed = status.log_members.members, status.log_members.needed
    stopping = [node for node in gone if node.online]
    replicas = {each.name for each in status.replicas}
    if not members:
        if any(node.name in replicas for node in stopping):
            yield "the state of etcd's members is not known"
        return
    voting = _voting(status)
    left = voting - members_of(status, gone)
    elsewhere = {address for address, own in member_nodes(status).items() if len(own) == 1}
    unclear = sum(node.name in replicas and not members_of(status, [node]) for node in stopping)
    unclear -= min(unclear, len(voting - left - elsewhere))
    count = len(left) - min(unclear, len(left - elsewhere))
    if count < needed and count < len(voting):
        yield f"etcd would lose its quorum: it needs {needed} members, and {count} would be left"


def _of_writes(status: pb.StatusReply, stopping: Sequence[pb.NodeInfo]) -> Iterator[str]:
    numbers = {node.number for node in stopping if not node.owner}
    least_bytes = FREE_RESERVE_BYTES + status.map.policy.chunk_size_bytes
    online = (disk for disk in status.map.disks if disk.state == pb.DISK_STATE_ONLINE)
    gone = sum(disk.node in numbers and disk.free_bytes >= least_bytes for disk in online)
    left, needed = max(0, status.write_disks_usable - gone), status.write_disks_needed
    if left < needed <= status.write_disks_usable:
        yield f"writing would stop: it needs {counted(needed, 'disk')} with space, and {left} would be left"
