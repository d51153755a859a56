"""What a node knows of its S3 processes: their requests, their refusals, and how often they end."""

from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from contextlib import contextmanager
from copy import copy
from http import HTTPStatus

import trio

from wormfs.core.auth.access import Link, Principal
from wormfs.core.auth.identities import user_uri
from wormfs.core.lru import LruDict
from wormfs.core.timings import Timing
from wormfs.metrics.page import MetricsPage
from wormfs.rpc import methods as m
from wormfs.rpc.registry import Registry, RequestContext
from wormfs.rpc.v1 import s3_gateways_pb2 as pb
from wormfs.rpc.v1.monitoring_pb2 import Activity
from wormfs.rpc.v1.types_pb2 import Empty
from wormfs.settings.node import NodeConfig

PORT_REMEDY = "free the port, or change s3.listen"
ADDRESS_REMEDY = "S3 starts when this machine has the address; if that is wrong, change s3.listen"
KEYS_MAX = 500
"""So many pairs of key and bucket have counters of their own; those that were idle longest make way."""
_REPORTED_S = 2.0
"""A process with requests reports more often than this."""
_RECENT_S = 300
_EXITS_MIN = 3
_FAILURES_MIN = 10
_FAILED_SHARE_MIN = 0.05


def is_s3_failure(status: int) -> bool:
    """Clients probe for features, so NotImplemented is an ordinary answer."""
    return status >= HTTPStatus.INTERNAL_SERVER_ERROR and status != HTTPStatus.NOT_IMPLEMENTED


class _Recent:
    """A count over the last _RECENT_S."""

    def __init__(self) -> None:
        self._seconds = deque[tuple[int, int]](maxlen=_RECENT_S)

    def add(self, count: int) -> None:
        second = int(trio.current_time())
        if self._seconds and self._seconds[-1][0] == second:
            count += self._seconds.pop()[1]
        self._seconds.append((second, count))

    def total(self) -> int:
        oldest_s = trio.current_time() - _RECENT_S
        return sum(count for second, count in self._seconds if second > oldest_s)


class _KeyCounts:
    """The requests of each key to each bucket, for `wormfs top`."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._began_s: float | None = None
        self._counts = LruDict[tuple[str, str], Activity](KEYS_MAX)

    def _uptime_s(self) -> float:
        if self._began_s is None:
            self._began_s = trio.current_time()
        return trio.current_time() - self._began_s

    def add(self, count: pb.S3Count) -> None:
        found = self._counts.get((count.key, count.bucket))
        if found is None:
            found = Activity(name=self._node, s3_key=count.key, share=count.bucket)
            found.operations.add(operation="s3", buckets=Timing().buckets)
        self._counts.put((count.key, count.bucket), found)
        found.uptime_s = self._uptime_s()
        found.read_bytes += count.sent_bytes
        found.written_bytes += count.received_bytes
        found.to_cluster_bytes += count.to_cluster_bytes
        found.from_cluster_bytes += count.from_cluster_bytes
        (total,) = found.operations
        total.count += sum(count.buckets)
        total.total_s += count.total_s
        total.failures += count.failures
        for index, more in enumerate(count.buckets[: len(total.buckets)]):
            total.buckets[index] += more

    def samples(self) -> Iterator[Activity]:
        """A sample has the time of its last report, so that rates do not jump with the phase of reports."""
        now_s = self._uptime_s()
        for each in self._counts.values():
            if each.uptime_s > now_s - _RECENT_S:
                sample = copy(each)
                sample.uptime_s = max(each.uptime_s, now_s - _REPORTED_S)
                yield sample


class S3Figures:
    """Sums since the start of the node, so they do not fall when a process ends."""

    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self._recent_exits, self._recent_requests, self._recent_failures = _Recent(), _Recent(), _Recent()
        self.port_problem, self.port_remedy = "", PORT_REMEDY
        self._process_count = 0
        self._has_started = False
        self._exit_count = 0
        self._requests = Counter[tuple[str, int]]()
        self._timings = defaultdict[str, Timing](Timing)
        self._received_bytes = 0
        self._sent_bytes = 0
        self._to_cluster_bytes = self._from_cluster_bytes = 0
        self._keys = _KeyCounts(config.name)
        self.key_samples = self._keys.samples

    def register(self, registry: Registry) -> None:
        """Add the handlers of the S3Gateways service."""

        async def add_counts(_: RequestContext, request: pb.S3Counts, __: object) -> Empty:
            self.add(request)
            return Empty()

        async def note_refusal(_: RequestContext, request: pb.S3Refusal, __: object) -> Empty:
            client = Principal(request.address, request.name and user_uri(request.name), link=Link.TLS)
            registry.trail.refused(client, request.what, request.reason)
            return Empty()

        registry.add(m.S3GATEWAYS_ADD_S3_COUNTS, add_counts)
        registry.add(m.S3GATEWAYS_NOTE_S3_REFUSAL, note_refusal)

    @contextmanager
    def running(self) -> Iterator[None]:
        """A process runs during the block."""
        self._process_count += 1
        try:
            yield
        finally:
            self._process_count -= 1
            self._exit_count += 1
            self._recent_exits.add(1)

    def add(self, report: pb.S3Counts) -> None:
        """Add the report of a process."""
        self._has_started = True
        for count in report.by_key:
            self._keys.add(count)
            self._to_cluster_bytes += count.to_cluster_bytes
            self._from_cluster_bytes += count.from_cluster_bytes
        for count in report.counts:
            timing = self._timings[count.operation]
            for index, more in enumerate(count.buckets[: len(timing.buckets)]):
                timing.buckets[index] += more
            timing.total_s += count.total_s
            self._requests[count.operation, count.status] += sum(count.buckets)
            self._received_bytes += count.received_bytes
            self._sent_bytes += count.sent_bytes
            self._recent_requests.add(sum(count.buckets))
            if is_s3_failure(count.status):
                self._recent_failures.add(sum(count.buckets))

    def report(self) -> pb.S3Gateway | None:
        """For the node's heartbeat; None if it serves no S3."""
        config = self._config
        if not config.s3.listen:
            return None
        report = pb.S3Gateway(
            node=config.name,
            endpoint=config.s3_endpoint,
            region=config.s3.region,
            process_count=self._process_count,
            has_started=self._has_started,
        )
        if self.port_problem:
            report.problem, report.remedy = self.port_problem, self.port_remedy
        elif trouble := self._trouble():
            report.problem = f"{trouble} in the last {_RECENT_S // 60} minutes"
            report.remedy = "the node's log has the cause"
        return report

    def _trouble(self) -> str:
        if (exits := self._recent_exits.total()) >= _EXITS_MIN:
            return f"S3 processes have ended {exits} times"
        failures, requests = self._recent_failures.total(), self._recent_requests.total()
        if failures >= max(_FAILURES_MIN, _FAILED_SHARE_MIN * requests):
            return f"{failures} of {requests} S3 requests have failed"
        return ""

    def add_metrics(self, page: MetricsPage) -> None:
        """For the node's /metrics."""
        page.gauge("s3_processes", "S3 processes that run.", self._process_count)
        page.counter("s3_process_exits_total", "S3 processes that have ended.", self._exit_count)
        page.counter("s3_received_bytes_total", "Bytes of S3 requests, with headers.", self._received_bytes)
        page.counter("s3_sent_bytes_total", "Bytes of S3 responses, with headers.", self._sent_bytes)
        page.counter("s3_to_cluster_bytes_total", "Bytes sent to nodes for S3.", self._to_cluster_bytes)
        page.counter("s3_from_cluster_bytes_total", "Bytes fetched for S3.", self._from_cluster_bytes)
        failures = sum(count for (_, status), count in self._requests.items() if is_s3_failure(status))
        page.counter("s3_failures_total", "S3 requests answered with a 5xx status other than 501.", failures)
        for (name, status), count in sorted(self._requests.items()):
            page.counter(
                "s3_requests_total", "S3 requests answered.", count, operation=name, status=str(status)
            )
        for name, timing in sorted(self._timings.items()):
            page.histogram(
                "s3_request_duration_seconds", "Time from request to reply.", timing, operation=name
            )
