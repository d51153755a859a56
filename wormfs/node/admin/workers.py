"""The status of the background workers of all nodes."""

from collections.abc import Iterator

import trio

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import WormError
from wormfs.master.nodes import Nodes
from wormfs.metrics.workers import worker_statuses
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.admin.problems import Grade, Problem
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2 as pb

_ASK_S = 3.0
_FORMER_NAMES = {"compaction": ("packing", "repacking")}
"""Workers of earlier releases, by the one that does their work now. Programs may look for their status."""


@operation(m.CLUSTER_LIST_WORKERS, Permission.VIEW)
async def list_workers(
    cluster: Cluster, principal: Principal, request: pb.ListWorkersRequest
) -> pb.ListWorkersReply:
    """The master's workers, and those of each node."""

    async def ask(number: int, into: pb.NodeWorkers) -> None:
        try:
            with trio.fail_after(_ASK_S):
                peer = cluster.links.of_node(number)
                answer = await peer.call(m.MONITORING_GET_WORKERS, request, timeout_s=2 * _ASK_S)
            into.workers.extend(answer.message.workers)
        except (WormError, trio.TooSlowError) as error:
            into.problem = str(error) or "it does not answer"

    reply = pb.ListWorkersReply(workers=worker_statuses(cluster.workers.values()))
    for status in list(reply.workers):
        for name in _FORMER_NAMES.get(status.name, ()):
            reply.workers.append(status)
            reply.workers[-1].name, reply.workers[-1].purpose = name, f"is a part of {status.name}"
    reply.workers.sort(key=lambda status: status.name)
    async with trio.open_nursery() as nursery:
        for node in cluster.nodes.trusted():
            listed = reply.nodes.add(name=node.name, problem="" if node.online else "it is offline")
            if node.online:
                nursery.start_soon(ask, node.number, listed)
    if not principal.sees_all_paths:  # an error may name a file
        for workers, whose in [(reply.workers, "master"), *[(each.workers, "node") for each in reply.nodes]]:
            for worker in workers:
                worker.last_error = worker.last_error and f"see the {whose}'s log"
    return reply


def worker_problems(nodes: Nodes) -> Iterator[Problem]:
    """One for each worker that the last heartbeat of an online node has named."""
    for node in nodes.trusted():
        for each in nodes.failing_workers.get(node.number, ()) if node.online else ():
            subject = f"worker {each.name} on {node.name}"
            grade, what = Grade.NOTE, "keeps failing"
            if each.unexpected:
                grade, what = Grade.DEGRADED, "fails with an unexpected error"
            yield Problem(
                grade, f"the {subject} {what}", "`wormfs workers` shows the error", "WorkerFailing", subject
            )
