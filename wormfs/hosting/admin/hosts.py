"""The reputation of hosted disks, for `wormfs hosts` and for `wormfs status`."""

from collections.abc import Iterator

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.auth.accounts import check_whole_account
from wormfs.core.auth.identities import owner_of
from wormfs.core.errors import NotFoundError, RefusedError
from wormfs.core.wording import human_bytes
from wormfs.hosting.admin.parts import watch_of
from wormfs.hosting.workers.watch import HostWatch
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.admin.problems import Grade, Problem
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import hosts_pb2 as pb
from wormfs.rpc.v1.types_pb2 import Empty

NOTED_BELOW = 900
"""`status` names a disk with a lower reputation."""


def _disks(cluster: Cluster, watch: HostWatch) -> Iterator[pb.HostedDisk]:
    for node, disk in sorted((node, disk) for disk, node in cluster.nodes.hosted.items()):
        reputation = watch.history.reputation(disk)
        yield pb.HostedDisk(
            disk=disk,
            node=node,
            owner=owner_of(node),
            online=cluster.nodes.is_online(disk),
            chunk_bytes=watch.chunk_bytes.get(disk, 0),
            reputation=reputation.score,
            uptime=reputation.uptime,
            shunned=reputation.is_shunned,
            reasons=reputation.reasons,
            days=[pb.HostedDay(**day._asdict()) for day in watch.history.days.get(disk, ())],
        )


@operation(m.HOSTS_LIST_HOSTS, Permission.CONNECT)
async def list_hosts(cluster: Cluster, principal: Principal, _: pb.ListHostsRequest) -> pb.ListHostsReply:
    """All hosted disks, or for a user without a role the own ones. Raises RefusedError, NotSupportedError."""
    check_whole_account(principal.short, cluster.access.table)
    sees_all = Permission.VIEW in principal.permissions
    if not sees_all and not principal.account:
        raise RefusedError(f"{principal.short} may not do this: only users and viewers see hosted disks")
    watch = watch_of(cluster)
    disks = [each for each in _disks(cluster, watch) if sees_all or each.owner == principal.account]
    return pb.ListHostsReply(disks=disks, day=watch.history.progress.day)


@operation(m.HOSTS_PARDON, Permission.ADMINISTER)
async def pardon(cluster: Cluster, _: Principal, request: pb.PardonRequest) -> Empty:
    """Forget the history of a hosted disk. Raises NotFoundError, NotSupportedError."""
    watch = watch_of(cluster)
    if request.disk not in cluster.nodes.hosted:
        raise NotFoundError(f"there is no hosted disk {request.disk}: `wormfs hosts list` shows all")
    watch.history.pardon(request.disk)
    return Empty()


def unproved_hosts(cluster: Cluster) -> Iterator[Problem]:
    """The problem of a master that has hosted nodes, although hosting is off."""
    if cluster.nodes.hosted:
        text = "there are hosted nodes, but hosting is off on the master: nobody asks them for proofs"
        yield Problem(Grade.DEGRADED, text, "set `hosting.enabled` on all servers that may be master")


def host_problems(cluster: Cluster, watch: HostWatch) -> Iterator[Problem]:
    """Which hosted disks have a low reputation, and why."""
    for each in _disks(cluster, watch):
        if each.reputation >= NOTED_BELOW or not (each.online or each.chunk_bytes):
            continue
        subject = f"disk {each.disk}"
        reasons = "; ".join(each.reasons)
        text = f"{subject} of {each.node} has the reputation {each.reputation / 1000:.2f} ({reasons})"
        if not each.shunned:
            yield Problem(Grade.NOTE, f"{text}, so it gets fewer chunks")
        elif each.chunk_bytes:
            text += f", so its {human_bytes(each.chunk_bytes)} move to other disks"
            yield Problem(
                Grade.DEGRADED, text, "if this lasts, add disks of other owners", "DiskFailing", subject
            )
        else:
            remedy = f"`wormfs security remove {each.node}`, or `wormfs hosts pardon {each.disk}`"
            yield Problem(Grade.NOTE, f"{text}, so it gets no chunks", remedy)
