"""The metrics of a node, and those that the master has for the whole cluster."""

from collections.abc import Iterable

from wormfs.client.stopping import members_in_maintenance
from wormfs.core.placement.free_space import space_of
from wormfs.master.service import MasterService
from wormfs.metrics.page import MetricsPage
from wormfs.node.chunks.service import ChunkCounts
from wormfs.node.monitoring.conditions import kind_of, last_scrub, stripes_at_risk
from wormfs.node.monitoring.forecast import DAY_S, online_disks
from wormfs.rpc.v1 import job_pb2
from wormfs.rpc.v1.cluster_pb2 import DISK_STATE_ONLINE, StatusReply
from wormfs.rpc.v1.monitoring_pb2 import Ledger
from wormfs.store.disk import Disk


def add_chunks(page: MetricsPage, counts: ChunkCounts, disks: Iterable[Disk]) -> None:
    """This node's chunks and disks."""
    for maintenance, purpose in enumerate(("files", "upkeep")):
        read_bytes, written_bytes = counts.read_bytes[maintenance], counts.written_bytes[maintenance]
        page.counter("node_read_bytes_total", "Bytes of chunks read.", read_bytes, purpose=purpose)
        page.counter("node_written_bytes_total", "Bytes of chunks written.", written_bytes, purpose=purpose)
    page.counter("node_chunks_written_total", "Chunks stored.", counts.written)
    page.counter("node_chunks_deleted_total", "Chunks deleted.", counts.deleted)
    page.counter(
        "node_chunks_damaged_total", "Reads and checks that met a bad or missing chunk.", counts.damaged
    )
    for status in (disk.status() for disk in disks):
        if status.number and status.online:
            disk = str(status.number)
            page.gauge(
                "node_disk_size_bytes", "Size of the disk's file system.", status.total_bytes, disk=disk
            )
            page.gauge(
                "node_disk_free_bytes", "Bytes that chunks may still take.", status.free_bytes, disk=disk
            )


def add_leases(page: MetricsPage, master: MasterService) -> None:
    """The master's sessions, leases and recalls."""
    leases = master.leases
    reads = sum(len(session.reads) for session in leases.sessions.values())
    page.gauge(
        "sessions",
        "Mounts and gateways with valid leases.",
        len(leases.sessions) - len(leases.expired_sessions),
    )
    for kind, count in (("read", reads), ("write", len(leases.writers))):
        page.gauge("leases", "Leases that sessions hold; for reads an upper bound.", count, kind=kind)
    page.counter("recalls_total", "Recalls of leases sent by this master.", master.recalls.sent_count)
    page.gauge("recalls_pending", "Recalls that sessions have not answered yet.", len(leases.recalls))


def add_alerts(page: MetricsPage, ledger: Ledger) -> None:
    """The built-in alerts."""
    firing = [entry.alert.severity for entry in ledger.entries if not entry.alert.ended_ns]
    for severity in ("critical", "warning"):
        page.gauge("alerts_firing", "Built-in alerts that fire.", firing.count(severity), severity=severity)
    failing = sum(bool(each.problem) for each in ledger.receivers)
    page.gauge("alert_receivers_failing", "Receivers that did not take their last message.", failing)


def add_status(page: MetricsPage, status: StatusReply) -> None:
    """The figures of `wormfs status`."""
    _add_health(page, status)
    _add_space(page, status)
    _add_repair(page, status)
    _add_jobs(page, status)
    _add_metadata(page, status)
    _add_disk_care(page, status)
    _add_retention(page, status)
    _add_oidc(page, status)
    _add_webhooks(page, status)
    _add_mirrors(page, status)


def _add_mirrors(page: MetricsPage, status: StatusReply) -> None:
    for each in status.mirrors:
        share = each.share
        if each.HasField("lag_s") and each.state != "ended":
            text = "How long ago the source was as the target is."
            page.gauge("mirror_lag_seconds", text, each.lag_s, share=share, role=each.role)
        page.counter(
            "mirror_link_bytes_total", "Bytes of streams at this master.", each.link_bytes, share=share
        )
        page.gauge("mirror_kept_bytes", "Old data that is kept for the target.", each.kept_bytes, share=share)


def _add_webhooks(page: MetricsPage, status: StatusReply) -> None:
    for each in status.webhooks:
        name = each.name
        page.gauge("webhook_lag_seconds", "Age of the oldest event that waits.", each.lag_s, webhook=name)
        page.counter("webhook_events_total", "Events delivered by this master.", each.delivered, webhook=name)
        page.counter("webhook_losses_total", "How often events had to be skipped.", each.losses, webhook=name)


def _add_oidc(page: MetricsPage, status: StatusReply) -> None:
    oidc = status.oidc
    for state, count in (("active", oidc.active_users), ("suspended", oidc.suspended_users)):
        page.gauge("oidc_users", "Users of the OpenID Connect provider.", count, state=state)
    page.counter("oidc_logins_total", "Logins by OpenID Connect at this master.", oidc.logins)
    page.counter("oidc_refusals_total", "Logins and access tokens that this master refused.", oidc.refusals)


def _add_retention(page: MetricsPage, status: StatusReply) -> None:
    has = status.retention
    page.gauge("retention_rules", "Directories with a retention rule.", has.rules)
    page.gauge("retention_sealed_files", "Files with a date or a legal hold.", has.sealed_files)
    page.gauge("retention_locked_snapshots", "Snapshots with a date or a legal hold.", has.locked_snapshots)
    page.gauge("retention_legal_holds", "Legal holds of files and snapshots.", has.legal_holds)
    page.counter("retention_clock_seconds_total", "The clock by which locks expire.", has.clock_s)


def _add_health(page: MetricsPage, status: StatusReply) -> None:
    grade = ("healthy", "degraded", "failed").index(status.health)
    page.gauge("cluster_health", "0: healthy, 1: degraded, 2: failed.", grade)
    page.gauge("sessions_without_acls", "Clients that ignore the ACLs in use.", status.sessions_without_acls)
    alerts = [problem.alert for problem in status.problems if problem.alert]
    for alert in sorted(set(alerts)):
        page.gauge(
            "cluster_problems", "Problems that `wormfs status` shows.", alerts.count(alert), problem=alert
        )
    spare = {"disk": status.survival.disks, "server": status.survival.servers}
    if status.survival.zones_reason:
        spare["zone"] = status.survival.zones
    for unit, count in spare.items():
        page.gauge(
            "cluster_survivable_failures", "So many may fail, and all files stay readable.", count, unit=unit
        )
    names = {node.number: node.name for node in status.map.nodes}
    for node in status.map.nodes:
        page.gauge("cluster_node_online", "1 if the master hears the node.", node.online, name=node.name)
        is_planned = any(each.node == node.name for each in status.maintenance)
        page.gauge("cluster_node_maintenance", "1 if the node is in maintenance.", is_planned, name=node.name)
    for disk in status.map.disks:
        labels = {"disk": str(disk.number), "name": names.get(disk.node, "")}
        page.gauge(
            "cluster_disk_online", "1 if the disk is served.", disk.state == DISK_STATE_ONLINE, **labels
        )


def _add_disk_care(page: MetricsPage, status: StatusReply) -> None:
    if status.catalog.enabled:
        page.gauge(
            "catalog_lag_seconds", "The catalog may lack the changes of so long.", status.catalog.behind_s
        )
        page.gauge("catalog_bytes", "Size of the catalog on all disks.", status.catalog.stored_bytes)
    names = {node.number: node.name for node in status.map.nodes}
    nodes = {disk.number: names.get(disk.node, "") for disk in status.map.disks}
    for disk in status.map.disks:
        labels = {"disk": str(disk.number), "name": nodes[disk.number]}
        page.gauge("cluster_disk_slow", "1: it is slow or hangs, and is avoided.", int(disk.slow), **labels)
    for verdict in status.disk_health:
        history = verdict.history
        labels = {"disk": str(history.disk), "name": nodes.get(history.disk, "")}
        grade = 2 if verdict.taken_out else {"suspect": 1, "failing": 2}.get(verdict.grade, 0)
        if grade or verdict.grade == "good":  # the grade of an offline disk may be unknown
            page.gauge("cluster_disk_grade", "0: good, 1: suspect, 2: failing or taken out.", grade, **labels)
        for kind in ("bad_chunks", "io_errors", "bad_sectors"):
            count = sum(getattr(day, kind) for day in history.days)
            page.gauge("cluster_disk_faults", "In the disk's history.", count, kind=kind, **labels)
        if history.probe_count:
            usual_s = history.usual_probe_us / 1e6
            page.gauge("cluster_disk_probe_seconds", "Median time of a test write.", usual_s, **labels)


def _add_space(page: MetricsPage, status: StatusReply) -> None:
    total_bytes, free_bytes = space_of(online_disks(status))
    page.gauge("cluster_size_bytes", "Size of all disks that are online.", total_bytes)
    page.gauge("cluster_free_bytes", "Free bytes of all disks that are online.", free_bytes)
    page.gauge("cluster_room_bytes", "Bytes of files that still fit.", status.room_bytes)
    growth = status.growth_bytes_per_day / DAY_S
    page.gauge("cluster_growth_bytes_per_second", "Growth of the files over the last week.", growth)
    full_in_s = status.full_in_s or float("inf")
    page.gauge("cluster_until_full_seconds", "Time until the space is used up at this growth.", full_in_s)
    page.gauge("cluster_inodes", "Files, directories and the like.", status.inode_count)
    page.gauge("cluster_stripes", "Stripes of all files.", status.stripe_count)
    page.gauge("cluster_trash_entries", "Deleted names in the trash.", status.trash_entry_count)
    page.gauge("cluster_trash_bytes", "Content of the files in the trash.", status.trash_bytes)
    page.gauge("cluster_garbage_chunks", "Chunks that wait to be deleted.", status.garbage_chunk_count)
    inline = status.inline
    page.gauge("cluster_inline_bytes", "Bytes of files that lie in the metadata.", inline.total_bytes)
    page.gauge("cluster_inline_waiting_bytes", "Inline data that waits for the drain.", inline.waiting_bytes)
    page.gauge("cluster_inline_bound_bytes", "The bound on inline data that waits.", inline.bound_bytes)
    page.counter(
        "cluster_inline_held_seconds_total", "Delays of writers at the bound.", inline.held_ms / 1000
    )


def _add_repair(page: MetricsPage, status: StatusReply) -> None:
    repair = status.repair
    page.gauge("cluster_missing_chunks", "Chunks on disks that are offline.", status.missing_chunk_count)
    page.gauge("cluster_endangered_stripes", "Stripes without redundancy left.", stripes_at_risk(status))
    page.gauge("cluster_unreadable_stripes", "Stripes with too few chunks online.", status.stripes_lost)
    page.gauge("repair_held", "1 if a maintenance explains all offline disks.", status.repair_held)
    page.gauge("repair_waiting_stripes", "Stripes to be rebuilt now.", repair.waiting_stripes)
    page.gauge("repair_waiting_bytes", "Bytes to be rebuilt now.", repair.waiting_bytes)
    page.gauge("repair_stuck_stripes", "Stripes that cannot be repaired now.", repair.stuck_stripes)
    page.counter("repair_rebuilt_stripes_total", "Stripes rebuilt by this master.", repair.rebuilt_stripes)
    page.counter("repair_rebuilt_bytes_total", "Bytes rebuilt by this master.", repair.rebuilt_bytes)


def _add_jobs(page: MetricsPage, status: StatusReply) -> None:
    running = [each.job for each in status.jobs if each.job.state == job_pb2.JOB_STATE_RUNNING]
    for number in filter(None, job_pb2.JobKind.values()):
        kind = kind_of(job_pb2.Job(kind=job_pb2.JobKind.Name(number)))
        jobs = [job for job in running if job.kind == number]
        page.gauge("jobs_running", "Jobs that run.", len(jobs), kind=kind)
        page.gauge("jobs_stuck", "Jobs that cannot go on.", sum(bool(job.problem) for job in jobs), kind=kind)
        page.gauge("jobs_done_bytes", "Done by running jobs.", sum(job.done_bytes for job in jobs), kind=kind)
        page.gauge(
            "jobs_left_bytes", "Left for running jobs.", sum(job.left_bytes for job in jobs), kind=kind
        )
    if scrub := last_scrub(status):
        page.gauge("scrub_last_timestamp_seconds", "When the last scrub was complete.", scrub.ended_ns / 1e9)
        page.gauge("scrub_last_problems", "Problems that the last scrub found.", len(scrub.found))


def _add_metadata(page: MetricsPage, status: StatusReply) -> None:
    page.counter("metadata_entries_total", "Entries of the metadata log.", status.sequence)
    page.gauge("metadata_copies", "Disks of the master that hold the metadata.", len(status.metadata_disks))
    if status.backup_ns:
        page.gauge(
            "metadata_backup_timestamp_seconds", "When the last backup was made.", status.backup_ns / 1e9
        )
        page.gauge(
            "metadata_backup_stale", "1 if the last backup may not restore whole.", bool(status.backup_stale)
        )
    for replica in status.replicas:
        behind = max(0, status.sequence - replica.applied_sequence)
        page.gauge("metadata_replica_lag_entries", "Entries that a replica lacks.", behind, name=replica.name)
    if status.engine == "etcd":
        page.gauge("etcd_log_bytes", "Size of the log entries that etcd keeps.", status.log_bytes)
        page.gauge("etcd_members_needed", "Members that must answer.", status.log_members.needed)
    planned = members_in_maintenance(status)
    for member in (*status.log_members.members, *status.log_members.joining):
        page.gauge("etcd_member_healthy", "1 if the member works.", not member.problem, member=member.address)
        is_planned = member.address in planned
        page.gauge("etcd_member_maintenance", "1 if its node is in one.", is_planned, member=member.address)
