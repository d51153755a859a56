"""Collects the counters of all nodes and clients. Clients send theirs when they renew their leases."""

import logging
import math
import re
from collections import deque
from collections.abc import Callable, Iterator

import trio
from google.protobuf.message import DecodeError

from wormfs.core.errors import ProtocolError, WormError
from wormfs.core.timings import BOUNDS_S
from wormfs.master.clients import kind_of
from wormfs.master.service import MasterService
from wormfs.node.monitoring.neighbours import Neighbours
from wormfs.node.monitoring.shared_ledger import SharedLedger
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import monitoring_pb2 as pb
from wormfs.system.worker import NodeWorker

log = logging.getLogger(__name__)

ASK_S = 1.0
FRESH_S = 0.3
"""Callers within this time get the same reply: many viewers cost the nodes no more than a few."""
PAST_STEP_S, PAST_COUNT, PAST_MOUNTS_MAX = 5.0, 60, 100
_PAST_FIELDS = (
    "uptime_s",
    "read_bytes",
    "written_bytes",
    "loop_lag_s",
    "cpu_s",
    "memory_bytes",
    "to_cluster_bytes",
    "from_cluster_bytes",
)
_OPERATION = re.compile(r"[a-z0-9_]{1,32}")
_FOR_PROGRAMS = ("Metadata/", "FileSystem/", "Chunks/GetChunk", "Chunks/Put", "Chunks/ForwardChunk")
_Key = tuple[str, str, int]


def _key_of(sample: pb.Activity) -> _Key:
    """A program may have several sessions of one name."""
    return sample.name, sample.identity, 0 if sample.kind == "mount" else sample.client_id


def is_background(method: str) -> bool:
    """Whether nodes get this request without any program that uses files."""
    return not method.startswith(_FOR_PROGRAMS) or method == m.METADATA_RENEW_SESSION.short_name


def mount_activity(report: bytes) -> pb.Activity:
    """Parse what a mount sent. The mount may be hostile, and terminals and web pages show the result."""
    unusable = pb.Activity(problem="its report cannot be read")
    try:
        found = pb.Activity.FromString(report)
    except DecodeError:
        return unusable
    times_s = [found.uptime_s, found.loop_lag_s, found.cpu_s, *(each.total_s for each in found.operations)]
    is_sound = all(0 <= each < 1e15 for each in times_s) and all(
        _OPERATION.fullmatch(each.operation) and len(each.buckets) == len(BOUNDS_S) + 1
        for each in found.operations
    )
    found.problem, found.master = "", False
    del found.past[:]
    return found if is_sound else unusable


def mounts_of(master: MasterService) -> Iterator[pb.Activity]:
    """The last report of each client."""
    shares = master.clients.share_names()
    for session, notes, is_silent in master.sessions.watch_mounts():
        found = pb.Activity(problem="silent") if is_silent else mount_activity(notes.activity)
        found.name, found.identity = notes.label, notes.identity
        found.client_id, found.kind, found.s3_key = session, kind_of(notes.label), ""
        found.share = shares.get(notes.share, "")
        yield found


class PastActivity:
    """Recent samples of this node and, on the master, of the mounts. Charts start with them."""

    def __init__(self) -> None:
        self._samples: dict[_Key, deque[pb.ActivitySample]] = {}

    async def run(self, sample: Callable[[], pb.ActivityReply]) -> None:
        """Take samples until cancelled."""
        worker = NodeWorker("activity", "samples the node's rates", log)
        await worker.run(lambda: self.add(sample()), PAST_STEP_S, at_once=True)

    def add(self, reply: pb.ActivityReply) -> None:
        """Keep the sums of a sample. A process that is gone is forgotten."""
        before, self._samples = self._samples, {}
        for each in (*reply.nodes, *reply.mounts[:PAST_MOUNTS_MAX]):
            key = _key_of(each)
            samples = self._samples[key] = before.get(key) or deque(maxlen=PAST_COUNT)
            if not each.problem:
                busy = [operation for operation in each.operations if not operation.background]
                small = pb.ActivitySample(**{name: getattr(each, name) for name in _PAST_FIELDS})
                count = min(sum(one.count for one in busy), (1 << 64) - 1)  # a mount may send any number
                small.operations.add(count=count, total_s=sum(one.total_s for one in busy))
                samples.append(small)

    def added_to(self, reply: pb.ActivityReply) -> pb.ActivityReply:
        """The reply, with the past of each process."""
        for each in (*reply.nodes, *reply.mounts):
            each.past.extend(self._samples.get(_key_of(each), ()))
        return reply


class ClusterActivity:
    """Asks all nodes for their counters."""

    def __init__(self, neighbours: Neighbours, shared: SharedLedger) -> None:
        self._neighbours = neighbours
        self._shared = shared
        self._asking = trio.Lock()
        self._reply = pb.ActivityReply()
        self._replied_s = -math.inf

    async def collected(self) -> pb.ActivityReply:
        """The counters. A node that does not answer delays them by ASK_S, until it counts as offline."""
        async with self._asking:
            if trio.current_time() - self._replied_s > FRESH_S:
                self._reply = await self._collect()
                self._replied_s = trio.current_time()
            return self._reply

    async def with_past(self) -> pb.ActivityReply:
        """As `collected`, with earlier samples."""
        async with self._asking:
            return await self._collect(past=True)

    async def _collect(self, *, past: bool = False) -> pb.ActivityReply:
        found = await self._shared.find_nodes()
        offline = {node.name for node in (found.nodes if found else ()) if not node.online}
        own, others = self._neighbours.own, self._neighbours.others
        asked = [own, *(name for name in others if name not in offline)]
        request = pb.GetActivityRequest(local=True, past=past)
        replies = await self._neighbours.call_all(asked, m.MONITORING_GET_ACTIVITY, request, ASK_S)
        whole = pb.ActivityReply(bounds_s=BOUNDS_S)
        mounts: dict[_Key, pb.Activity] = {}
        for name in sorted([own, *others], key=lambda name: (len(name), name)):
            reply = replies.get(name)
            if reply is None:
                whole.nodes.add(name=name, problem="offline")
            elif isinstance(reply, WormError):
                is_older = isinstance(reply, ProtocolError)
                whole.nodes.add(name=name, problem="runs an older program" if is_older else "does not answer")
            else:
                whole.nodes.extend(reply.nodes)
                mounts |= {_key_of(each): each for each in reply.mounts}
                whole.s3.extend(reply.s3)
        whole.mounts.extend(mounts[key] for key in sorted(mounts))
        return whole
