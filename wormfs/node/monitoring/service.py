"""The MonitoringService service. Every node serves it itself, in any role."""

import logging
import math
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress

import trio

from wormfs.audit.records import RecordKind
from wormfs.core.auth.access import Permission
from wormfs.core.errors import NotMasterError, WormError
from wormfs.core.timings import BOUNDS_S
from wormfs.master.service import MasterService
from wormfs.metrics.endpoint import METRICS_TYPE, Endpoint, EndpointRoute
from wormfs.metrics.page import MetricsPage, new_page
from wormfs.metrics.process import ProcessFigures
from wormfs.metrics.report import process_report
from wormfs.metrics.workers import worker_statuses
from wormfs.node.chunks.service import ChunkCounts
from wormfs.node.listening import start_when_possible
from wormfs.node.monitoring import exposition
from wormfs.node.monitoring.activity import ClusterActivity, PastActivity, is_background, mounts_of
from wormfs.node.monitoring.alerts import Alerts
from wormfs.node.monitoring.forecast import add_forecast
from wormfs.node.monitoring.ledger import NS
from wormfs.node.monitoring.neighbours import Neighbours
from wormfs.node.monitoring.receivers import Receivers
from wormfs.node.monitoring.shared_ledger import SharedLedger
from wormfs.rpc import methods as m
from wormfs.rpc.access_copy import AccessCopy
from wormfs.rpc.registry import Registry, RequestContext
from wormfs.rpc.summary import summary_of
from wormfs.rpc.v1 import cluster_pb2, types_pb2
from wormfs.rpc.v1 import monitoring_pb2 as pb
from wormfs.settings.node import NodeConfig
from wormfs.store.disk import Disk
from wormfs.system.clocks import wall_time_ns
from wormfs.system.worker import listings
from wormfs.workers.backup_retention import BackupRecords, BackupRetention

log = logging.getLogger(__name__)

STATUS_FRESH_S = 10.0
"""A scrape uses a status up to this age. The checks for alerts fetch one more often: scrapes need not."""
STATUS_WAIT_S = 6.0


class MonitoringService:
    """Metrics, activity and alerts of one node."""

    def __init__(
        self,
        config: NodeConfig,
        registry: Registry,
        access: AccessCopy,
        chunks: ChunkCounts,
        disks: Sequence[Disk],
    ) -> None:
        """Adds the handlers to `registry`. Call `start` before the servers listen."""
        self._config = config
        self._trail = registry.trail
        self._chunks = chunks
        self._disks = disks
        self._figures = ProcessFigures(registry.timings)
        self._receivers = Receivers(config.alerts)
        self._neighbours = neighbours = Neighbours(config.name, registry, lambda: access.itself)
        file = config.audit_folder / "monitoring" if config.audit_folder else None
        self._shared = SharedLedger(neighbours, self._receivers.described(), file, self._cluster_id)
        self._alerts = Alerts(config.alerts, neighbours, self._shared)
        self._activity = ClusterActivity(neighbours, self._shared)
        self._past = PastActivity()
        self._workers = next(iter(listings()), {})
        self._master: MasterService | None = None
        self._retention: BackupRetention | None = None
        self.backups: BackupRecords = self._shared
        self.more_metrics: list[Callable[[MetricsPage], None]] = []
        self.s3_samples: Callable[[], Iterable[pb.Activity]] = tuple
        self._status = cluster_pb2.StatusReply()
        self._status_s = -math.inf
        registry.add(m.MONITORING_GET_METRICS, self._get_metrics, permission=Permission.VIEW)
        registry.add(m.MONITORING_GET_ACTIVITY, self._get_activity, permission=Permission.VIEW)
        registry.add(m.MONITORING_LIST_ALERTS, self._list_alerts, permission=Permission.VIEW)
        registry.add(m.MONITORING_TEST_ALERT, self._test_alert, permission=Permission.OPERATE)
        registry.add(m.MONITORING_SILENCE_ALERT, self._silence_alert, permission=Permission.OPERATE)
        registry.add(m.MONITORING_BEGIN_BACKUP, self._begin_backup, permission=Permission.ADMINISTER)
        registry.add(m.MONITORING_NOTE_BACKUP, self._note_backup, permission=Permission.ADMINISTER)
        registry.add(m.MONITORING_GET_REPORT, self._get_report, permission=Permission.ADMINISTER)
        registry.add(m.MONITORING_SHARE_LEDGER, self._share_ledger)
        registry.add(m.MONITORING_DELIVER, self._deliver)
        registry.add(m.MONITORING_GET_WORKERS, self._get_workers)

    def configure(self, config: NodeConfig) -> None:
        """Use other settings for alerts from now on."""
        before, self._config = self._config.alerts, config
        if config.alerts != before:
            self._receivers = Receivers(config.alerts)
            self._shared.receivers = self._receivers.described()
            self._alerts.configure(config.alerts)

    def _cluster_id(self) -> str:
        return next((disk.cluster_id for disk in self._disks if disk.cluster_id), "")

    async def start(self, nursery: trio.Nursery) -> None:
        """Start the tasks. Raises ConfigError when the settings `metrics:` cannot be used."""
        self._neighbours.nursery = nursery
        self._shared.load()
        nursery.start_soon(self._figures.run)
        nursery.start_soon(self._shared.keep_saved)
        nursery.start_soon(self._alerts.run)
        nursery.start_soon(self._past.run, self._own_activity)
        config = self._config.metrics
        if config.listen:
            endpoint = Endpoint({"/metrics": EndpointRoute(METRICS_TYPE, self._metrics)}, config)

            async def serve() -> None:
                log.info("metrics are served on %s", await nursery.start(endpoint.serve, config.listen))

            await start_when_possible(nursery, config.listen, "to serve metrics", serve)

    def lead(
        self, master: MasterService, mastership: trio.Nursery, retention: BackupRetention | None = None
    ) -> None:
        """This node is master until that nursery is cancelled."""
        mastership.start_soon(self._lead, master, retention)

    async def _lead(self, master: MasterService, retention: BackupRetention | None) -> None:
        self._master, self._retention, self._status_s = master, retention, -math.inf
        try:
            await trio.sleep_forever()
        finally:
            self._master = self._retention = None

    def complete_status(self, status: cluster_pb2.StatusReply) -> None:
        """Add the forecast and the last backup to a status of this master, and keep it for scrapes."""
        add_forecast(status, self._shared.ledger.space, wall_time_ns() // NS)
        status.backup_ns = self._shared.ledger.backup_ns
        status.backup_stale = self._shared.backup.stale
        status.backup_kept_until_ns = self._retention.kept_until_ns if self._retention else 0
        self._status, self._status_s = status, trio.current_time()

    def _has_status(self) -> bool:
        return trio.current_time() - self._status_s < STATUS_FRESH_S

    async def _metrics(self) -> bytes:
        page = await new_page(self._figures, "node")
        name = self._config.name
        if self._master is not None and not self._has_status():
            with suppress(WormError):
                await self._neighbours.call(
                    name, m.CLUSTER_GET_STATUS, cluster_pb2.GetStatusRequest(), STATUS_WAIT_S
                )
        master = self._master if self._has_status() else None
        page.gauge(
            "node_master", "1 if this node is the metadata master, and works.", master is not None, name=name
        )
        self._chunks.refresh()
        page.operations("node_request", "method", self._figures.timings)
        exposition.add_chunks(page, self._chunks, self._disks)
        for add in self.more_metrics:
            add(page)
        if master is not None:
            exposition.add_leases(page, master)
            exposition.add_status(page, self._status)
            exposition.add_alerts(page, self._shared.ledger)
        return page.text()

    async def _get_metrics(self, _: RequestContext, __: pb.GetMetricsRequest, ___: object) -> pb.MetricsReply:
        return pb.MetricsReply(text=(await self._metrics()).decode(), content_type=METRICS_TYPE)

    async def _get_activity(
        self, _: RequestContext, request: pb.GetActivityRequest, __: object
    ) -> pb.ActivityReply:
        if not request.local:
            return await (self._activity.with_past() if request.past else self._activity.collected())
        reply = self._own_activity()
        return self._past.added_to(reply) if request.past else reply

    async def _get_workers(
        self, _: RequestContext, __: cluster_pb2.ListWorkersRequest, ___: object
    ) -> cluster_pb2.NodeWorkers:
        return cluster_pb2.NodeWorkers(workers=worker_statuses(self._workers.values()))

    def _own_activity(self) -> pb.ActivityReply:
        self._chunks.refresh()
        own = self._figures.activity(sum(self._chunks.read_bytes), sum(self._chunks.written_bytes))
        own.name, own.master = self._config.name, self._master is not None
        for each in own.operations:
            each.background = is_background(each.operation)
        mounts = mounts_of(self._master) if self._master else ()
        return pb.ActivityReply(nodes=[own], mounts=mounts, s3=self.s3_samples(), bounds_s=BOUNDS_S)

    async def _list_alerts(self, _: RequestContext, __: pb.ListAlertsRequest, ___: object) -> pb.AlertsReply:
        return await self._alerts.listed()

    async def _test_alert(
        self, context: RequestContext, _: pb.TestAlertRequest, __: object
    ) -> pb.TestAlertReply:
        self._trail.add(RecordKind.ADMIN, context.principal, m.MONITORING_TEST_ALERT.short_name, "")
        return await self._alerts.test(context.principal.short or f"an administrator on {self._config.name}")

    async def _silence_alert(
        self, context: RequestContext, request: pb.SilenceAlertRequest, _: object
    ) -> pb.Silence:
        made = await self._alerts.silence(request, context.principal.short or f"root on {self._config.name}")
        what = f"{m.MONITORING_SILENCE_ALERT.short_name} {summary_of(request)}"
        self._trail.add(RecordKind.ADMIN, context.principal, what, "")
        return made

    async def _begin_backup(
        self, _: RequestContext, __: pb.BeginBackupRequest, ___: object
    ) -> pb.BeginBackupReply:
        if self._retention is None:
            raise NotMasterError(f"{self._config.name} is not the master: begin the backup there")
        return pb.BeginBackupReply(ready=await self._retention.begin())

    async def _note_backup(
        self, context: RequestContext, request: pb.NoteBackupRequest, _: object
    ) -> types_pb2.Empty:
        self._trail.add(RecordKind.ADMIN, context.principal, m.MONITORING_NOTE_BACKUP.short_name, "")
        if self._retention is not None and request.sequence:
            self._shared.set_backup(self._retention.record_for(request.sequence, wall_time_ns()))
        else:
            self._shared.set_backup(pb.BackupRecord(taken_ns=wall_time_ns()))
        await self._shared.flush()
        return types_pb2.Empty()

    async def _get_report(
        self, context: RequestContext, _: pb.GetReportRequest, __: object
    ) -> pb.ReportReply:
        self._trail.add(RecordKind.ADMIN, context.principal, m.MONITORING_GET_REPORT.short_name, "")
        return pb.ReportReply(report=process_report(self._config))

    async def _share_ledger(self, _: RequestContext, request: pb.LedgerCopy, __: object) -> pb.LedgerCopy:
        self._shared.take(request)
        return self._shared.own_copy()

    async def _deliver(self, _: RequestContext, request: pb.DeliverRequest, __: object) -> types_pb2.Empty:
        await self._receivers.send(request)
        return types_pb2.Empty()
