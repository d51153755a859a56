"""What `wormfs status` says about the catalog and about the health of disks."""

from collections.abc import Iterator

from wormfs.core.wording import human_time
from wormfs.node.admin.operations import Cluster
from wormfs.node.admin.problems import Grade, Problem
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1 import job_pb2
from wormfs.workers.catalog import Catalog

CATALOG_LATE_S = 600.0
"""Longer than a copy of a large state takes."""


def add_disk_care(cluster: Cluster, reply: pb.StatusReply) -> Iterator[Problem]:
    """Add both to a status that has its map and its jobs; yields their problems."""
    if cluster.catalog is not None:
        reply.catalog.CopyFrom(cluster.catalog.status())
        yield from catalog_problems(cluster.catalog)
    if cluster.disk_watch is not None:
        reply.disk_health.extend(cluster.disk_watch.verdicts())
        yield from disk_problems(reply)
    yield from _slow_disks(reply.map)


def _slow_disks(found: pb.ClusterMap) -> Iterator[Problem]:
    nodes = {node.number: node.name for node in found.nodes}
    for disk in found.disks:
        if disk.slow:
            subject = f"disk {disk.number}"
            text = f"{subject} ({disk.path} of {nodes[disk.node]}) is slow or hangs, and is avoided"
            remedy = f"if it does not recover, check it, or `wormfs disk drain {disk.number}`"
            yield Problem(Grade.DEGRADED, text, remedy, "DiskSlow", subject)


def catalog_problems(catalog: Catalog) -> Iterator[Problem]:
    """One if the catalog is old, else none."""
    status = catalog.status()
    if status.behind_s > CATALOG_LATE_S + catalog.every_s:
        text = f"the catalog for `wormfs rescue` lacks the changes of {human_time(status.behind_s)}"
        yield Problem(Grade.NOTE, text, status.problem or "the master is still writing it", "CatalogOld")


def disk_problems(reply: pb.StatusReply) -> Iterator[Problem]:
    """Of disks that are online: an offline disk is a problem already."""
    nodes = {node.number: node.name for node in reply.map.nodes}
    online = {disk.number: disk for disk in reply.map.disks if disk.state == pb.DISK_STATE_ONLINE}
    drains = [each.job for each in reply.jobs if each.job.state != job_pb2.JOB_STATE_CANCELLED]
    for verdict in reply.disk_health:
        disk = online.get(verdict.history.disk)
        if disk is None or not (verdict.reasons or verdict.taken_out):
            continue
        subject = f"disk {disk.number}"
        drain = next((job for job in drains if disk.number in job.disks), None)
        reasons = drain.found if drain is not None and drain.found else verdict.reasons
        is_failing = verdict.grade == "failing" or verdict.taken_out
        text = f"{subject} ({disk.path} of {nodes[disk.node]}) is {'failing' if is_failing else 'suspect'}: "
        text += "; ".join(reasons)
        undo = f"to take it back: `wormfs disk drain {disk.number} --cancel`"
        if not is_failing:
            yield Problem(
                Grade.NOTE, text, "see `wormfs disk health`, and have a spare at hand", "DiskSuspect", subject
            )
        elif drain is None:
            yield Problem(
                Grade.DEGRADED,
                f"{text}; it is not taken out: {verdict.left_in}",
                "replace it",
                "DiskFailing",
                subject,
            )
        elif drain.state == job_pb2.JOB_STATE_RUNNING:
            yield Problem(
                Grade.DEGRADED,
                f"{text}; it is being drained",
                f"get a new disk; {undo}",
                "DiskFailing",
                subject,
            )
        else:
            remedy = f"remove it, then `wormfs disk remove {disk.number}`; {undo}"
            yield Problem(Grade.NOTE, f"{text}; it is empty now", remedy, "DiskFailing", subject)
