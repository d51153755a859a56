"""Servers that leave the cluster for good, and the servers that run etcd's members.

The master also changes etcd's members on request. `wormfs members` calls the same functions on a server.
"""

import logging
from collections.abc import Iterator

from wormfs.core.auth.access import EVERYTHING, Permission, Principal
from wormfs.core.errors import InvalidError, NotFoundError
from wormfs.core.events import JobSet
from wormfs.core.features import Feature
from wormfs.core.model.jobs import Job, JobKind, JobState, leaving_nodes
from wormfs.core.state import Decision
from wormfs.core.values.addresses import ETCD_PORT
from wormfs.core.wording import counted
from wormfs.etcd.member.changes import add_learner, remove_member
from wormfs.metadata.state.convert import job_message
from wormfs.node.admin.access import revoke
from wormfs.node.admin.disks import forget_disk, stripes_needing
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.admin.problems import Grade, Problem
from wormfs.node.membership.identities import NodeIdentities, identity_of, is_revoked
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import access_pb2, cluster_pb2, job_pb2
from wormfs.rpc.v1 import servers_pb2 as pb
from wormfs.rpc.v1.types_pb2 import Empty
from wormfs.settings.kinds import address
from wormfs.settings.node import MetadataConfig
from wormfs.system.worker import Worker, item
from wormfs.workers.walk import count_stripes

_OURSELVES = Principal("the removal of a node", permissions=EVERYTHING)
_LOOK_S = 1.0
_COUNT_PATIENCE_S = 10.0
log = logging.getLogger(__name__)


@operation(m.SERVERS_GET_LAYOUT, Permission.VIEW)
async def get_layout(cluster: Cluster, _: Principal, __: pb.GetLayoutRequest) -> pb.LayoutReply:
    """Where the metadata is, and what the master is changing about that."""
    return await cluster.members.fresh_reply() if cluster.members is not None else pb.LayoutReply()


def layout_problems(cluster: Cluster, master: str) -> Iterator[Problem]:
    """For `status`."""
    if cluster.members is None:
        return
    if cluster.members.is_held_back():
        text = f"the metadata stays on {master} alone, although the cluster has three servers"
        yield Problem(Grade.NOTE, text, f"to move it to etcd, run `wormfs init --existing` on {master}")
    if problem := cluster.members.problem:
        yield Problem(Grade.DEGRADED, problem, "mend that, and restart wormfs-node there")
    elif activity := cluster.members.activity:
        yield Problem(Grade.NOTE, activity)


@operation(m.SERVERS_REMOVE_NODE, Permission.ADMINISTER)
async def remove_node(
    cluster: Cluster, principal: Principal, request: pb.RemoveNodeRequest
) -> job_pb2.JobReport:
    """Start the removal of a node, or return the job that is under way.

    Raises NotFoundError; InvalidError or NoSpaceError if the cluster cannot do without the node.
    """
    await cluster.master.admit()
    cluster.master.formats.require(Feature.MEMBERSHIP)
    name = request.name
    if request.cancel:
        return await _cancel(cluster, name)
    lost_count = (await cluster.health.counted(_COUNT_PATIENCE_S)).lost
    known = cluster.nodes.map()
    if (job := _removal_of(cluster, name)) is not None:
        return job_pb2.JobReport(job=job_message(job))
    done = job_pb2.JobReport(job=job_message(Job(0, JobKind.REMOVE, JobState.DONE, found=(name,))))
    node = next((each for each in known.nodes if each.name == name), None)
    if node is None:
        if not _has_left(cluster, name, is_replaced=bool(request.successor)):
            raise NotFoundError(
                f"there is no node {name}; there are {', '.join(n.name for n in known.nodes)}"
            )
        await _shut_out(cluster, principal, name)  # its disks have moved, or their loss is accepted
        return done
    if node.online and request.successor not in ("", name):
        raise InvalidError(f"{name} is online, so nothing replaces it: see `wormfs node remove`")
    stays = request.successor == name
    disks = [each.number for each in known.disks if each.node == node.number]
    disks = [each for each in disks if not (stays and cluster.nodes.is_online(each))]
    if stays:
        await _shut_out(cluster, principal, name, node.number, keeps=identity_of(name))
    if stays and not disks:
        return done
    if not stays:
        _check_leaving(cluster, node, disks, lost_count)
    job = cluster.jobs.start(JobKind.REMOVE, disks=disks, found=(name,), node=0 if stays else node.number)
    cluster.nodes.touch()  # the workers for removals and for etcd's members begin at once
    await cluster.machine.log.wait_durable(cluster.machine.sequence)
    return job_pb2.JobReport(job=job_message(job))


def _has_left(cluster: Cluster, name: str, *, is_replaced: bool) -> bool:
    """Whether a name that no node has is that of an earlier one. A typo can give a present identity."""
    known, identity = NodeIdentities(cluster.machine, cluster.nodes), identity_of(name)
    if known.of_node(name) != {identity}:
        return True
    resembles = any(identity == identity_of(node.name) for node in cluster.nodes.trusted())
    if not is_replaced and (resembles or known.user_of(identity)):
        return False
    return known.was_issued(identity) or is_revoked(cluster.machine.cluster.access, name)


def _check_leaving(cluster: Cluster, node: cluster_pb2.NodeInfo, disks: list[int], lost_count: int) -> None:
    if node.master and cluster.resign is None:
        raise InvalidError(f"{node.name} alone has the metadata: join servers until there are three others")
    if cluster.replication is not None and not _other_replicas(cluster, node.name):
        raise InvalidError(f"{node.name} has the last replica of the metadata: no other node could be master")
    if lost_count and not node.online:
        raise InvalidError(
            f"{counted(lost_count, 'stripe')} cannot be read now, and may need {node.name}: bring servers "
            "back, or see `wormfs status`"
        )
    if node.online and disks:
        cluster.jobs.check_drain(disks)


def _other_replicas(cluster: Cluster, name: str, *, only_current: bool = False) -> set[str]:
    """The nodes with a replica, without this one and those that are being removed."""
    assert cluster.replication is not None
    leaving = leaving_nodes(cluster.machine.jobs())
    staying = {each.name for each in cluster.nodes.trusted() if each.number not in leaving} - {name}
    return staying.intersection(cluster.replication.current if only_current else cluster.replication.names)


def _removal_of(cluster: Cluster, name: str) -> Job | None:
    running = (job for job in cluster.machine.jobs() if job.kind == JobKind.REMOVE and job.runs)
    return next((job for job in running if job.found == (name,)), None)


async def _cancel(cluster: Cluster, name: str) -> job_pb2.JobReport:
    """End a removal, and the drain that it has begun."""
    if (job := _removal_of(cluster, name)) is None:
        raise NotFoundError(f"{name} is not being removed")
    for each in cluster.machine.jobs():
        is_its = each.began_ns >= job.began_ns and set(each.disks) <= set(job.disks)
        if each.kind == JobKind.DRAIN and each.holds and is_its:
            cluster.jobs.cancel(each.number)
    job = cluster.jobs.cancel(job.number)
    await cluster.machine.log.wait_durable(cluster.machine.sequence)
    return job_pb2.JobReport(job=job_message(job))


async def _shut_out(
    cluster: Cluster, principal: Principal, name: str, number: int = 0, *, keeps: str = ""
) -> None:
    """Revoke all identities that a node has had, except those that another node has now.

    `keeps`: the identity of a successor with the same name. Its joining has revoked the earlier certificates.
    """
    known = NodeIdentities(cluster.machine, cluster.nodes)
    for identity in sorted(known.of_node(name, number) - {keeps}):
        if sharing := known.user_of(identity, besides=number):
            if known.was_issued(identity):
                log.warning("%s is not revoked, because %s may use this identity too", identity, sharing)
            continue
        try:
            await revoke(cluster, principal, access_pb2.RevokeRequest(identity=identity))
        except NotFoundError:
            if cluster.machine.cluster.access.enforced:
                log.warning("the identity of %s is not known: see `wormfs security status`", name)


class Removals:
    """Does the jobs of the kind REMOVE. Each step follows from the present state, so any master can go on.

    The node is shut out last: until then it can come back, if a second fault makes its chunks valuable.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._worker = Worker("removals", "takes removed nodes out of the cluster", log)
        cluster.nodes.listen(self._worker.wake)

    async def run(self) -> None:
        """Work until cancelled, or until this node is no longer master."""
        await self._cluster.master.admit()
        pause_s = lambda: _LOOK_S if self._running() else 60 * _LOOK_S  # noqa: E731
        await self._worker.run(self._round, pause_s, _LOOK_S, share=0.1, at_once=True)

    def _running(self) -> list[Job]:
        return [job for job in self._cluster.machine.jobs() if job.kind == JobKind.REMOVE and job.runs]

    async def _round(self) -> None:
        for job in self._running():
            with item(f"the removal of {job.found[0]}"):
                try:
                    waiting = await self._step(job)
                except InvalidError as error:
                    waiting = error.message
                ended = job._replace(state=JobState.DONE, ended_ns=self._cluster.machine.now_ns(), problem="")
                now = job._replace(problem=waiting) if waiting else ended
                if now != job and job in self._running():
                    self._cluster.machine.change(lambda _, now=now: Decision((JobSet(now),)))  # type: ignore[misc]

    async def _step(self, job: Job) -> str:
        """Returns what the job waits for; nothing when it is done."""
        cluster, known = self._cluster, self._cluster.nodes.map()
        node = next((each for each in known.nodes if each.number == job.cursor_index), None)
        if node is not None:
            disks = [each.number for each in known.disks if each.node == node.number]
        else:  # a disk that has turned up on another server stays
            disks = [each.number for each in known.disks if each.number in job.disks]
            disks = [each for each in disks if not cluster.nodes.is_online(each)]
        if online := [each for each in disks if cluster.nodes.is_online(each)]:
            cluster.jobs.start(JobKind.DRAIN, disks=online)
        counts = (await count_stripes(cluster.machine)).stripes()
        # A drain also moves the last chunks of stripes whose loss is accepted. Nothing rebuilds them.
        used = [each for each in disks if counts[each]]
        if needed := [
            each for each in used if each in online or await stripes_needing(cluster.machine, each)
        ]:
            cluster.repair.start_now(needed)
            return "its chunks are being moved" if online else "its chunks are being rebuilt"
        if job not in self._running():
            return "it was cancelled"
        if node is not None and not node.owner and (waiting := await self._dismiss(node)):
            return waiting
        if job.cursor_index:
            await _shut_out(cluster, _OURSELVES, job.found[0], job.cursor_index)
        for disk in disks:
            await forget_disk(cluster, _OURSELVES, cluster_pb2.ForgetDiskRequest(disk=disk))
        if node is not None and not disks:
            cluster.machine.cluster.forget_node(node.number)
            cluster.nodes.touch()
        log.warning("%s is removed", job.found[0] if job.cursor_index else f"what {job.found[0]} has lost")
        return ""

    async def _dismiss(self, node: cluster_pb2.NodeInfo) -> str:
        """Stop a trusted node that has no chunks any more; as `_step`. A hosted node is only shut out."""
        cluster = self._cluster
        if cluster.members is not None and cluster.members.has_member(node.name):
            return "its etcd member is being removed"
        if not node.online:
            return ""
        if cluster.replication is not None and not _other_replicas(cluster, node.name, only_current=True):
            return "no other server has the newest metadata yet"
        if cluster.members is None or not cluster.nodes.identities.get(node.number):
            return "stop its wormfs-node now"
        await cluster.members.dismiss(node)
        return "its node is stopping"


@operation(m.CLUSTER_ADD_LOG_MEMBER, Permission.ADMINISTER)
async def add_log_member(cluster: Cluster, _: Principal, request: cluster_pb2.LogMemberRequest) -> Empty:
    """Make room for the member of a new server. Raises InvalidError, and as add_member."""
    await add_learner(_metadata(cluster), _address(request))
    return Empty()


@operation(m.CLUSTER_REMOVE_LOG_MEMBER, Permission.ADMINISTER)
async def remove_log_member(cluster: Cluster, _: Principal, request: cluster_pb2.LogMemberRequest) -> Empty:
    """Take a member out for good. Raises InvalidError, and as remove_member."""
    await remove_member(_metadata(cluster), request.address)  # it may be a name or an id
    return Empty()


def _address(request: cluster_pb2.LogMemberRequest) -> str:
    kind = address(ETCD_PORT)
    try:
        return str(kind.parse(request.address))
    except ValueError as error:
        raise InvalidError(f"address: {kind.complaint(request.address, error)}") from None


def _metadata(cluster: Cluster) -> MetadataConfig:
    if cluster.log_members is None:
        raise InvalidError("this cluster keeps its metadata on one server, so it has no etcd members")
    return cluster.log_members.metadata
