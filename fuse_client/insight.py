"""What a mount tells about itself: to the master, to Prometheus, and to `wormfs profile` and `debug`."""

import json
import logging
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

import trio

from fuse_client import counters, threads
from fuse_client.supervised import Supervised
from wormfs.client.filesystem import FileSystem
from wormfs.core.errors import ConfigError
from wormfs.core.repeats import RepeatFilter
from wormfs.exports.folder import export_states
from wormfs.metrics.endpoint import JSON_TYPE, METRICS_TYPE, Endpoint, EndpointRoute
from wormfs.metrics.page import new_page
from wormfs.metrics.process import ProcessFigures
from wormfs.metrics.report import process_report
from wormfs.rpc import hops
from wormfs.settings.metrics import MetricsConfig
from wormfs.system.machine import package_version
from wormfs.system.mounts import socket_path

_log = logging.getLogger(__name__)
PROFILE_S = 5.0
"""The mount notes remote calls for this long after each request for /profile."""
_RETRY_S = 1.0
_SETTLED_S = 60.0


class Insight:
    """Of one mount. `settings`: a dataclass, for bug reports."""

    def __init__(
        self,
        filesystem: FileSystem,
        point: Path,
        metrics: MetricsConfig,
        settings: object,
        supervised: Supervised | None = None,
    ) -> None:
        self._supervised = supervised
        self._filesystem = filesystem
        self._point = point
        self._config = metrics
        self._settings = settings
        self._figures = ProcessFigures(counters.timings)
        self._profile_until_s = 0.0

    async def run(self) -> None:
        """Serve until cancelled."""
        self._filesystem.session.link.report_activity = self._activity
        public = {"/metrics": EndpointRoute(METRICS_TYPE, self._metrics)}
        local = public | {
            "/profile": EndpointRoute(JSON_TYPE, self._profile),
            "/report": EndpointRoute(JSON_TYPE, self._report),
        }
        with suppress(OSError):  # the endpoint reports it
            socket_path(self._point).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._figures.run)
            nursery.start_soon(_serve, Endpoint(local, MetricsConfig()), f"unix:{socket_path(self._point)}")
            if self._config.listen:
                nursery.start_soon(_serve, Endpoint(public, self._config), self._config.listen)
            await trio.sleep(_SETTLED_S)
            package_version()  # not at the start, which it would slow down, but before an upgrade changes it

    def _activity(self) -> bytes:
        traffic, link = counters.traffic, self._filesystem.peers.meter
        return self._figures.activity(traffic.read_bytes, traffic.written_bytes, link).SerializeToString()

    async def _metrics(self) -> bytes:
        page = await new_page(self._figures, "mount")
        filesystem, traffic = self._filesystem, counters.traffic
        session = filesystem.session
        page.operations("mount_operation", "operation", counters.timings)
        page.counter("mount_read_bytes_total", "Bytes of files that the kernel read.", traffic.read_bytes)
        page.counter(
            "mount_written_bytes_total", "Bytes of files that the kernel wrote.", traffic.written_bytes
        )
        link = filesystem.peers.meter
        page.counter("mount_to_cluster_bytes_total", "Bytes sent to nodes.", link.sent_bytes)
        page.counter("mount_from_cluster_bytes_total", "Bytes fetched from nodes.", link.received_bytes)
        page.counter(
            "mount_hidden_callers_total",
            "Requests that needed a caller that /proc does not show.",
            threads.hidden_callers.total(),
        )
        page.gauge(
            "mount_connected", "1 if the master renews the mount's leases.", session.lease_left_s() > 0
        )
        page.counter("mount_connects_total", "Attempts to open or resume the session.", session.link.attempts)
        page.counter("mount_recalls_total", "Leases that the master recalled.", session.recall_count)
        page.gauge(
            "mount_unsaved_bytes", "Bytes that wait for write-back.", filesystem.write_back.dirty_bytes
        )
        own = self._supervised
        page.gauge(
            "mount_supervised",
            "1 if another process would take over after a crash.",
            bool(own and own.is_protected),
        )
        upgrades, crashes, lost = (
            (own.history.upgrades, own.history.crashes, own.lost_files) if own else (0, 0, 0)
        )
        page.counter("mount_upgrades_total", "Upgrades of the running mount.", upgrades)
        page.counter("mount_crashes_total", "Mount processes that were killed or failed.", crashes)
        page.counter("mount_lost_files_total", "Files that lost dirty data in such a crash.", lost)
        for export, is_up in await trio.to_thread.run_sync(export_states, self._point):
            text = "1 if the server of an export of this mount listens on its port."
            page.gauge("mount_export_up", text, is_up, protocol=export.protocol, share=export.share)
        return page.text()

    async def _profile(self) -> bytes:
        self._profile_until_s = trio.current_time() + PROFILE_S
        hops.listener = self._note_hop
        return json.dumps([[*key, *sums] for key, sums in counters.profile.sums.items()]).encode()

    def _note_hop(self, hop: hops.Hop) -> None:
        counters.profile.note_hop(hop)
        if trio.current_time() > self._profile_until_s:  # an idle mount makes calls, too: it renews leases
            hops.listener = None

    async def _report(self) -> bytes:
        return process_report(self._settings).encode()


async def _serve(endpoint: Endpoint, address: str) -> NoReturn:
    """The mount works without its endpoint. Another mount may have the address."""
    trouble = RepeatFilter()
    with suppress(ConfigError):  # after a takeover, the last process has it for a moment
        await endpoint.serve(address, task_status=trio.TASK_STATUS_IGNORED)
    while True:
        await trio.sleep(_RETRY_S)
        try:
            await endpoint.serve(address, task_status=trio.TASK_STATUS_IGNORED)
        except ConfigError as error:
            if trouble.is_news(error.message):
                _log.warning("metrics are not served: %s", error.message)
