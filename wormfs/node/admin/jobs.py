"""Jobs: long work in the background, which is started, shown and ended here."""

from collections.abc import Iterable

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import InvalidError, NotFoundError
from wormfs.core.features import Feature
from wormfs.core.model.jobs import Job, JobKind
from wormfs.metadata.state.convert import job_message
from wormfs.node.admin.files import resolve
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.admin.paths import check_path, hide_job_paths
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1 import job_pb2
from wormfs.workers.jobs import SAVING, JobProgress


@operation(m.CLUSTER_START_JOB, Permission.OPERATE)
async def start_job(cluster: Cluster, principal: Principal, request: pb.StartJobRequest) -> job_pb2.JobReport:
    """Start a job. Raises NotFoundError, and InvalidError or NoSpaceError with the reason."""
    await cluster.master.admit_to_names()
    disks = _disks_of(cluster, request.disks, request.node)
    kind = _kind(request.kind)
    if kind is JobKind.REMOVE:
        raise InvalidError("`wormfs node remove` starts the removal of a node")
    if kind is JobKind.DRAIN and not disks:
        raise InvalidError("name the disks or the node to drain")
    check_path(cluster.machine, principal, request.path)
    path = request.path.strip(b"/")
    inode = resolve(cluster.machine, path) if path else 0
    if kind in SAVING:
        cluster.master.formats.require(Feature.PACKS if kind is JobKind.PACK else Feature.SPACE_SAVING)
    job = cluster.jobs.start(
        kind,
        disks=disks,
        target=request.target,
        path=b"/" + path if path else b"",
        inode=inode,
        deep=request.deep,
    )
    await cluster.machine.log.wait_durable(cluster.machine.sequence)
    report = job_pb2.JobReport(job=job_message(job))
    hide_job_paths(cluster.machine, principal, [report])  # it may be a job that ran already
    return report


@operation(m.CLUSTER_CANCEL_JOBS, Permission.OPERATE)
async def cancel_jobs(cluster: Cluster, principal: Principal, request: pb.CancelJobsRequest) -> pb.JobsReply:
    """End the jobs that the request describes. Raises NotFoundError when there is none."""
    await cluster.master.admit()
    check_path(cluster.machine, principal, request.path)
    disks = set(_disks_of(cluster, request.disks, request.node))
    kind = _kind(request.kind)

    def is_meant(job: Job) -> bool:
        of_disk = not disks or not disks.isdisjoint(job.disks)
        return job.holds and job.kind == kind and job.path.strip(b"/") == request.path.strip(b"/") and of_disk

    meant = [job.number for job in cluster.machine.jobs() if is_meant(job)]
    ended = [cluster.jobs.cancel(number) for number in meant]
    if not ended:
        raise NotFoundError("there is no such job; `wormfs status` shows all")
    await cluster.machine.log.wait_durable(cluster.machine.sequence)
    reply = pb.JobsReply(jobs=[job_pb2.JobReport(job=job_message(job)) for job in ended])
    hide_job_paths(cluster.machine, principal, reply.jobs)
    return reply


@operation(m.CLUSTER_LIST_JOBS, Permission.VIEW)
async def list_jobs(cluster: Cluster, principal: Principal, _: pb.ListJobsRequest) -> pb.JobsReply:
    """All jobs, by number."""
    reply = pb.JobsReply(jobs=job_reports(cluster.jobs.shown()))
    hide_job_paths(cluster.machine, principal, reply.jobs)
    return reply


def job_reports(jobs: Iterable[JobProgress]) -> list[job_pb2.JobReport]:
    """The messages for jobs."""
    return [
        job_pb2.JobReport(
            job=job_message(each.job), bytes_s=round(each.bytes_s), ends_in_s=max(0, round(each.ends_in_s))
        )
        for each in jobs
    ]


def _kind(number: int) -> JobKind:
    if number == JobKind.COMPARE:
        raise InvalidError(
            "the master starts and ends the comparison after a restore: `wormfs status` shows it"
        )
    try:
        return JobKind(number)
    except ValueError:
        raise InvalidError(f"there is no kind of job with number {number}") from None


def _disks_of(cluster: Cluster, disks: Iterable[int], node: str) -> list[int]:
    """The disks, and those of the node. Raises NotFoundError for a node that is not known."""
    if not node:
        return sorted(disks)
    numbers = [each.number for each in cluster.nodes.map().nodes if each.name == node]
    if not numbers:
        names = ", ".join(each.name for each in cluster.nodes.map().nodes)
        raise NotFoundError(f"there is no node {node}; there are {names}")
    of_node = [disk.number for disk in cluster.nodes.map().disks if disk.node == numbers[0]]
    return sorted({*disks, *of_node})
