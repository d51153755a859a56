"""Which servers serve S3, and which of them have trouble, according to their heartbeats."""

from collections.abc import Iterable, Iterator

from wormfs.master.nodes import Nodes
from wormfs.node.admin.problems import Grade, Problem
from wormfs.rpc.v1.s3_gateways_pb2 import S3Gateway


def online_gateways(nodes: Nodes) -> list[S3Gateway]:
    """Only those of trusted nodes: a hosted node could lead clients to a server of its own."""
    reports = (nodes.s3_gateways.get(node.number) for node in nodes.trusted() if node.online)
    return [report for report in reports if report is not None and report.endpoint]


def gateway_problems(gateways: Iterable[S3Gateway]) -> Iterator[Problem]:
    """These are notes, because no data is at risk."""
    for each in gateways:
        if each.problem:
            yield Problem(Grade.NOTE, f"on {each.node}, {each.problem}", each.remedy, "S3Failing", each.node)
