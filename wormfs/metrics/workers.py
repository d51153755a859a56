"""What a node reports about its background workers."""

from collections.abc import Iterable

import trio

from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.system.worker import Worker, listings


def worker_statuses(workers: Iterable[Worker]) -> list[pb.WorkerStatus]:
    """The status of each, by name."""
    return [_status(worker) for worker in sorted(workers, key=lambda worker: worker.name)]


def _status(worker: Worker) -> pb.WorkerStatus:
    now_s, is_failing = trio.current_time(), worker.failures_in_a_row or worker.skipped_count
    return pb.WorkerStatus(
        name=worker.name,
        purpose=worker.purpose,
        state="failing" if is_failing else "idle" if worker.began_s is None else "busy",
        progress=worker.progress(),
        round_count=worker.round_count,
        busy_s=worker.busy_s + (0.0 if worker.began_s is None else now_s - worker.began_s),
        last_round_ago_s=0.0 if worker.ended_s is None else now_s - worker.ended_s,
        failures_in_a_row=worker.failures_in_a_row,
        last_error=worker.last_error,
        last_error_ago_s=now_s - worker.last_error_s if worker.last_error else 0.0,
        skipped_items=worker.skipped_count,
    )


def failing_workers() -> list[pb.FailingWorker]:
    """Those of the calling task's node and mastership that raise the alert."""
    return [
        pb.FailingWorker(name=worker.name, unexpected=worker.has_bug)
        for listing in listings()
        for worker in listing.values()
        if worker.alert
    ]
