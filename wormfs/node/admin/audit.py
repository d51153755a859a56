"""Who did what, in the whole cluster.

The master is also a witness for the trails of the other nodes. Whoever is root on a node can write the node's
whole trail anew, with hashes that fit. So the master notes the hash of each node's newest record in its own
trail from time to time, and a check compares.
"""

import json
import logging
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, suppress
from functools import partial
from hashlib import sha256
from typing import Any

import trio

from wormfs.audit.records import AuditRecord, RecordKind
from wormfs.audit.search import AuditQuery
from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import WormError
from wormfs.metadata.history.past import LogSpan
from wormfs.node.admin.operations import Cluster, operation, stream_operation
from wormfs.node.audit.service import wanted_of
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import audit_pb2 as pb
from wormfs.rpc.v1 import cluster_pb2
from wormfs.system.clocks import wall_time_ns
from wormfs.system.worker import Worker

ASK_S = 30.0
CHECK_S = 600.0
REPLY_RECORDS = 200
Record = dict[str, Any]
INTERVAL_S = 600.0
_ASK_S = 30.0
_COMPARED_MAX = 50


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


async def _newest_first(cluster: Cluster, request: pb.SearchAuditRequest) -> AsyncGenerator[Record]:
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


async def _changes(cluster: Cluster, wanted: AuditQuery) -> AsyncGenerator[Record]:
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
    for node in cluster.nodes.trusted():
        if not node.master and node.online:
            with suppress(WormError):  # the search reports what is missing
                ask = partial(cluster.links.of_node(node.number).call, m.AUDIT_READ_PAST, timeout_s=ASK_S)
                gap = await cluster.past.fetch(gap, ask)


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
    await compare(cluster, {trail.node: trail for trail in trails})
    return pb.CheckAuditReply(trails=trails)


async def keep_witnessing(cluster: Cluster) -> None:
    """Note the newest records of all other nodes, every ten minutes until cancelled."""
    worker = Worker(
        "audit-witness", "notes the newest audit records of other nodes", logging.getLogger(__name__)
    )
    await worker.run(partial(note_newest, cluster, {}), INTERVAL_S)


async def note_newest(cluster: Cluster, noted: dict[str, int]) -> None:
    """One round. `noted`: the last record noted of each node."""
    nodes = cluster.nodes.trusted()
    master = next((node.name for node in nodes if node.master), "")
    for node in nodes:
        line = None if node.master or not node.online else await _newest_before(cluster, node, 0)
        if line is None:
            continue
        number = json.loads(line)["number"]
        if noted.get(node.name) != number:
            noted[node.name] = number
            seen = {"seen_of": node.name, "seen_number": number, "seen_hash": _hash(line)}
            what = f"saw record {number} of {node.name}"
            cluster.trail.note(
                AuditRecord(wall_time_ns(), RecordKind.TRAIL, f"node/{master}", what, details=seen)
            )


async def compare(cluster: Cluster, trails: dict[str, pb.TrailState]) -> None:
    """Add a problem to each trail that is not the one that another node saw."""
    nodes = {node.name: node for node in cluster.nodes.trusted()}
    for witness in nodes.values():
        for seen in await _seen_by(cluster, witness):
            node, trail = nodes.get(seen["seen_of"]), trails.get(seen["seen_of"])
            if node is None or trail is None or not trail.records:
                continue
            number = seen["seen_number"]
            line = await _newest_before(cluster, node, number + 1)
            is_there = line is not None and json.loads(line)["number"] == number
            if trail.last_number < number or (
                is_there and line is not None and _hash(line) != seen["seen_hash"]
            ):
                trail.problems.append(
                    f"record {number} is not the one that {witness.name} saw at {seen['time']}"
                )


async def _seen_by(cluster: Cluster, witness: cluster_pb2.NodeInfo) -> list[dict[str, Any]]:
    wanted = pb.SearchAuditRequest(identity=f"node/{witness.name}", limit=_COMPARED_MAX)
    found = await _read(cluster, witness, pb.ReadTrailRequest(wanted=wanted))
    return [record for record in map(json.loads, found) if "seen_of" in record]


async def _newest_before(cluster: Cluster, node: cluster_pb2.NodeInfo, number: int) -> str | None:
    """The newest record of a node with a smaller number, as its trail has it. `number` 0: the newest one."""
    request = pb.ReadTrailRequest(wanted=pb.SearchAuditRequest(limit=1), before=number)
    return next(iter(await _read(cluster, node, request)), None)


async def _read(cluster: Cluster, node: cluster_pb2.NodeInfo, request: pb.ReadTrailRequest) -> list[str]:
    """The records; none if the node does not answer, which the check itself reports."""
    try:
        peer = cluster.links.of_node(node.number)
        return list((await peer.call(m.AUDIT_READ_TRAIL, request, timeout_s=_ASK_S)).message.records)
    except WormError:
        return []


def _hash(line: str) -> str:
    return sha256(line.encode()).hexdigest()
