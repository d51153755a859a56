"""Who did what, in the whole cluster."""

import json
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from functools import partial
from typing import Any

import trio

from wormfs.audit.search import AuditQuery
from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import WormError
from wormfs.metadata.history.past import LogSpan
from wormfs.node.admin import witness
from wormfs.node.admin.operations import Cluster, operation, stream_operation
from wormfs.node.audit.service import wanted_of
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import audit_pb2 as pb
from wormfs.rpc.v1 import cluster_pb2

ASK_S = 30.0
CHECK_S = 600.0
REPLY_RECORDS = 200
Record = dict[str, Any]


@stream_operation(m.AUDIT_SEARCH, Permission.ADMINISTER)
async def search(
    cluster: Cluster, _: Principal, request: pb.SearchAuditRequest
) -> AsyncIterator[pb.SearchAuditReply]:
    """The wanted records of all nodes' trails and of the metadata log, from new to old."""
    await cluster.master.admit_to_names()
    wanted = wanted_of(request)
    reply = pb.SearchAuditReply()
    count = 0
    async with aclosing(_newest_first(cluster, request)) as records:
        async for record in records:
            if "problem" in record:
                reply.problems.append(record["problem"])
                continue
            reply.records.append(json.dumps(record))
            count += 1
            if count == wanted.limit:
                break
            if len(reply.records) == REPLY_RECORDS:
                yield reply
                reply = pb.SearchAuditReply()
    yield reply


async def _newest_first(cluster: Cluster, request: pb.SearchAuditRequest) -> AsyncGenerator[Record, None]:
    """All records in the order of their times; what may be missing is a record with `problem`."""
    trails = [_Trail(cluster, node, request) for node in cluster.nodes.trusted()]
    async with trio.open_nursery() as nursery:
        for trail in trails:
            nursery.start_soon(trail.fetch)
    async with aclosing(_changes(cluster, wanted_of(request))) as changes:
        change = await anext(changes, None)
        while True:
            for trail in trails:
                if not trail.records and trail.more:
                    await trail.fetch()
                if trail.problem:
                    yield {"problem": trail.problem}
                    trail.problem = ""
            if change is not None and "problem" in change:
                yield change
                change = await anext(changes, None)
                continue
            newest = max(trails, key=lambda trail: trail.newest, default=None)
            if newest is not None and newest.newest > (change["time"] if change is not None else ""):
                record = newest.records.popleft()
                if "seen_of" not in record:  # those are for `check` only
                    yield record
            elif change is not None:
                yield change
                change = await anext(changes, None)
            else:
                return


class _Trail:
    """The wanted records of one node's trail, fetched page by page."""

    def __init__(self, cluster: Cluster, node: cluster_pb2.NodeInfo, request: pb.SearchAuditRequest) -> None:
        self.records: deque[Record] = deque()
        self.more = True
        self.problem = ""
        self._links = cluster.links
        self._node = node
        self._request = pb.ReadTrailRequest(wanted=request)

    @property
    def newest(self) -> str:
        """The time of the next record; empty if there is none."""
        return str(self.records[0]["time"]) if self.records else ""

    async def fetch(self) -> None:
        """Ask the node for the next page."""
        self.more = False
        try:
            peer = self._links.of_node(self._node.number)
            reply = (await peer.call(m.AUDIT_READ_TRAIL, self._request, timeout_s=ASK_S)).message
        except WormError as error:
            self.problem = f"the records of {self._node.name} are missing: {error.message}"
            return
        self.records.extend(map(json.loads, reply.records))
        if reply.more:
            self.more = True
            self._request.before = self.records[-1]["number"]


async def _changes(cluster: Cluster, wanted: AuditQuery) -> AsyncGenerator[Record, None]:
    """Changes of files, from the metadata log."""
    if cluster.past is None:
        yield {"problem": "changes of files are not kept: set audit.folder, or home, of the master's node"}
        return

    async with aclosing(cluster.past.search(wanted, partial(fill_history, cluster))) as found:
        async for record in found:
            yield record


async def fill_history(cluster: Cluster, gap: LogSpan) -> None:
    """Take a part of the log that the master's replica never had from the other replicas."""
    assert cluster.past is not None
    after = gap.first - 1
    for node in cluster.nodes.trusted():
        while not node.master and node.online and after < gap.last:
            request = pb.ReadPastRequest(after=after, through=gap.last)
            try:
                peer = cluster.links.of_node(node.number)
                part = (await peer.call(m.AUDIT_READ_PAST, request, timeout_s=ASK_S)).message
            except WormError:  # the search reports what is missing
                break
            if part.last_sequence <= after:
                break
            await cluster.past.take(part)
            after = part.last_sequence


@operation(m.AUDIT_CHECK, Permission.ADMINISTER)
async def check(cluster: Cluster, _: Principal, __: pb.CheckAuditRequest) -> pb.CheckAuditReply:
    """Have each node check its trail."""
    found: dict[int, pb.TrailState] = {}

    async def ask(node: cluster_pb2.NodeInfo) -> None:
        try:
            peer = cluster.links.of_node(node.number)
            reply = await peer.call(m.AUDIT_CHECK_TRAIL, pb.CheckTrailRequest(), timeout_s=CHECK_S)
            found[node.number] = reply.message
        except WormError as error:
            found[node.number] = pb.TrailState(node=node.name, problems=[error.message])

    async with trio.open_nursery() as nursery:
        for node in cluster.nodes.trusted():
            nursery.start_soon(ask, node)
    trails = [found[number] for number in sorted(found)]
    await witness.compare(cluster, {trail.node: trail for trail in trails})
    return pb.CheckAuditReply(trails=trails)
