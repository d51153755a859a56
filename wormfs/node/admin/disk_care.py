"""What `wormfs status` says about the catalog and about the health of disks."""

from collections.abc import Iterator

from wormfs.core.wording import human_time
from wormfs.node.admin.operations import Cluster
from wormfs.node.admin.problems import Grade, Problem
from wormfs.rpc.v1 import cluster_pb2 as pb

CATALOG_LATE_S = 600.0
"""Longer than a copy of a large state takes."""


def add_disk_care(cluster: Cluster, reply: pb.StatusReply) -> Iterator[Problem]:
    """Add both to a status that has its map and its jobs; yields their problems."""
    if cluster.catalog is not None:
        reply.catalog.CopyFrom(cluster.catalog.status())
        if reply.catalog.behind_s > CATALOG_LATE_S + cluster.catalog.every_s:
            text = (
                f"the catalog for `wormfs rescue` lacks the changes of {human_time(reply.catalog.behind_s)}"
            )
            remedy = reply.catalog.problem or "the master is still writing it"
            yield Problem(Grade.NOTE, text, remedy, "CatalogOld")
