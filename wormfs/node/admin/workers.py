"""The status of the master's background workers."""

import trio

from wormfs.core.auth.access import Permission, Principal
from wormfs.node.admin.operations import Cluster, operation
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2 as pb


@operation(m.CLUSTER_LIST_WORKERS, Permission.VIEW)
async def list_workers(
    cluster: Cluster, principal: Principal, _: pb.ListWorkersRequest
) -> pb.ListWorkersReply:
    """All workers, by name."""
    reply, now_s = pb.ListWorkersReply(), trio.current_time()
    for name, worker in sorted(cluster.workers.items()):
        is_busy = worker.began_s is not None
        listed = reply.workers.add(
            name=name,
            purpose=worker.purpose,
            state="failing" if worker.failures_in_a_row else "busy" if is_busy else "idle",
            progress=worker.progress(),
            round_count=worker.round_count,
            busy_s=worker.busy_s + (0.0 if worker.began_s is None else now_s - worker.began_s),
            failures_in_a_row=worker.failures_in_a_row,
        )
        if worker.ended_s is not None:
            listed.last_round_ago_s = now_s - worker.ended_s
        if worker.last_error:
            # An error may name a file.
            listed.last_error = worker.last_error if principal.sees_all_paths else "see the master's log"
            listed.last_error_ago_s = now_s - worker.last_error_s
    return reply
