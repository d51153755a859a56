"""Counts the requests of one process. The node adds up the counts of all (metrics/s3_figures.py)."""

import logging
from collections import defaultdict
from collections.abc import Iterable
from http import HTTPStatus
from typing import Any

from wormfs.core.timings import Timing
from wormfs.core.wording import printable
from wormfs.daemon.visitors import OwnNode
from wormfs.metrics.s3_figures import KEYS_MAX, is_s3_failure
from wormfs.rpc import methods as m
from wormfs.rpc.link_meter import LinkMeter
from wormfs.rpc.v1.s3_gateways_pb2 import S3Counts
from wormfs.system.worker import NodeWorker

_REPORT_EVERY_S = 1.0
_BUCKET_MAX = 63
log = logging.getLogger(__name__)


class _Count(Timing):
    __slots__ = ("link", "received_bytes", "sent_bytes")

    def __init__(self) -> None:
        super().__init__()
        self.received_bytes = self.sent_bytes = 0
        self.link = LinkMeter()

    def fields(self) -> dict[str, Any]:
        return {name: getattr(self, name) for name in ("buckets", "total_s", "received_bytes", "sent_bytes")}


class RequestMeter:
    """The requests since the last report."""

    def __init__(self) -> None:
        self._counts = defaultdict[tuple[str, int], _Count](_Count)
        self._by_key = defaultdict[tuple[str, str], _Count](_Count)

    def record(
        self, operation: str, status: int, seconds: float, received_bytes: int, sent_bytes: int
    ) -> None:
        """Count an answered request. `operation` becomes a label, so it must come from a fixed set."""
        count = self._counts[operation, status]
        count.add(seconds)
        count.received_bytes += received_bytes
        count.sent_bytes += sent_bytes

    def record_key(
        self,
        key: str,
        bucket: str,
        status: int,
        seconds: float,
        received_bytes: int,
        sent_bytes: int,
        *,
        links: Iterable[LinkMeter] = (),
    ) -> None:
        """Count the same request for `wormfs top`. `key`: the name of the key that the client has proved.

        `links`: of the sessions that it has used. It is charged with all that they have counted since another
        request ended, so the keys of one user share their costs if they work at the same time.
        """
        is_failure = is_s3_failure(status)
        # A refused request may name any bucket.
        names = key, bucket if status < HTTPStatus.BAD_REQUEST or (key and is_failure) else ""
        count = self._by_key[names if len(self._by_key) < KEYS_MAX or names in self._by_key else (key, "")]
        count.add(seconds)
        count.failures += is_failure
        for link in links:
            link.move_to(count.link)
        count.received_bytes += received_bytes
        count.sent_bytes += sent_bytes

    def take(self) -> S3Counts:
        """Return the counts, and begin again at zero."""
        report = S3Counts()
        for (operation, status), count in self._counts.items():
            report.counts.add(operation=operation, status=status, **count.fields())
        for (key, bucket), count in self._by_key.items():
            shown = printable(bucket, _BUCKET_MAX)
            added = report.by_key.add(key=key, bucket=shown, failures=count.failures, **count.fields())
            added.to_cluster_bytes = count.link.sent_bytes
            added.from_cluster_bytes = count.link.received_bytes
        self._counts.clear()
        self._by_key.clear()
        return report

    async def keep_reporting(self, node: OwnNode) -> None:
        """Report until cancelled. A failed report is not repeated, because it might then count twice."""
        is_known = False  # the first report tells the node that this process serves

        async def report() -> None:
            nonlocal is_known
            if self._counts or not is_known:
                await node.call(m.S3GATEWAYS_ADD_S3_COUNTS, self.take())
                is_known = True

        worker = NodeWorker(
            "s3-counts",
            "reports the counts of requests to the node",
            log,
            level=logging.DEBUG,
            failing="some requests are missing from the metrics",
        )
        await worker.run(report, _REPORT_EVERY_S, at_once=True)
