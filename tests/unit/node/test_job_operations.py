"""What administrators may ask of jobs."""

from pathlib import Path

import pytest

from tests.unit.node.one_node import one_node
from tests.unit.node.serving import cluster_parts
from wormfs.core.auth.access import Principal
from wormfs.core.errors import InvalidError, NotFoundError
from wormfs.node.admin.jobs import cancel_jobs, list_jobs, start_job
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1 import job_pb2

ADMIN = Principal("test")


async def test_jobs_are_started_listed_and_cancelled_by_what_they_are_for(tmp_path: Path) -> None:
    async with one_node(tmp_path) as world:
        cluster = cluster_parts(world.machine, world.nodes, world.master, world.nursery)
        drain = pb.StartJobRequest(kind=job_pb2.JOB_KIND_DRAIN, disks=[4])
        scrub = pb.StartJobRequest(kind=job_pb2.JOB_KIND_SCRUB, path=b"/", deep=True)
        started = [await start_job(cluster, ADMIN, request) for request in (drain, scrub)]
        assert [each.job.number for each in started] == [1, 2]
        listed = (await list_jobs(cluster, ADMIN, pb.ListJobsRequest())).jobs
        assert [(each.job.kind, list(each.job.disks), each.job.deep) for each in listed] == [
            (job_pb2.JOB_KIND_DRAIN, [4], False),
            (job_pb2.JOB_KIND_SCRUB, [], True),
        ]
        other = pb.CancelJobsRequest(kind=job_pb2.JOB_KIND_DRAIN, disks=[3])
        with pytest.raises(NotFoundError, match="no such job"):
            await cancel_jobs(cluster, ADMIN, other)
        of_node = pb.CancelJobsRequest(kind=job_pb2.JOB_KIND_DRAIN, node="node-1")
        (ended,) = (await cancel_jobs(cluster, ADMIN, of_node)).jobs
        assert (ended.job.number, ended.job.state) == (1, job_pb2.JOB_STATE_CANCELLED)
        assert world.nodes.drained == frozenset()


async def test_what_cannot_be_done_is_refused_with_the_reason(tmp_path: Path) -> None:
    async with one_node(tmp_path) as world:
        cluster = cluster_parts(world.machine, world.nodes, world.master, world.nursery)
        for request, error, reason in (
            (pb.StartJobRequest(), InvalidError, "no kind of job with number 0"),
            (pb.StartJobRequest(kind=job_pb2.JOB_KIND_DRAIN), InvalidError, "name the disks or the node"),
            (
                pb.StartJobRequest(kind=job_pb2.JOB_KIND_DRAIN, node="b"),
                NotFoundError,
                "there is no node b; there are node-1",
            ),
            (pb.StartJobRequest(kind=job_pb2.JOB_KIND_SCRUB, path=b"/x"), NotFoundError, "/?x: no such"),
        ):
            with pytest.raises(error, match=reason):
                await start_job(cluster, ADMIN, request)
        assert world.machine.jobs() == []
