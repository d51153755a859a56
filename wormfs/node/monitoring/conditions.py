"""Finds the problems that alerts are about. Most are those of `wormfs status`. Pure."""

from collections.abc import Iterable, Iterator

from wormfs.core.model.jobs import SCRUBS
from wormfs.core.placement.free_space import space_of
from wormfs.core.wording import counted, human_bytes, human_time
from wormfs.node.monitoring.forecast import DAY_S, online_disks
from wormfs.rpc.v1 import job_pb2
from wormfs.rpc.v1.cluster_pb2 import StatusReply
from wormfs.rpc.v1.monitoring_pb2 import Alert, LedgerCopy
from wormfs.settings.alerts import AlertsConfig

CRITICAL = "critical"
WARNING = "warning"
CERTIFICATE_LEFT_S = 14 * DAY_S
"""Certificates are renewed long before this."""


def no_master(why: str) -> Alert:
    """The alert of a node that gets no status."""
    remedy = "`wormfs status` says which servers to start"
    return Alert(name="NoMaster", severity=CRITICAL, text=why, remedy=remedy)


def stripes_at_risk(status: StatusReply) -> int:
    """Stripes that have lost all their redundancy. Those of a policy without parity never had any."""
    return sum(each.stripes_one_loss_from_loss for each in status.policies if each.policy.m)


def last_scrub(status: StatusReply) -> job_pb2.Job | None:
    """The scrub that was completed last."""
    jobs = (each.job for each in status.jobs if each.job.kind in SCRUBS)
    done = (job for job in jobs if job.state == job_pb2.JOB_STATE_DONE)
    return max(done, key=lambda job: job.ended_ns, default=None)


def kind_of(job: job_pb2.Job) -> str:
    """Such as `scrub`."""
    known = job.kind in job_pb2.JobKind.values()
    return job_pb2.JobKind.Name(job.kind).removeprefix("JOB_KIND_").lower() if known else "job"


def of_status(status: StatusReply, config: AlertsConfig, now_s: float) -> Iterator[Alert]:
    """The problems in a status."""
    for each in status.problems:
        if each.alert:
            severity = CRITICAL if each.severity == CRITICAL else WARNING
            yield Alert(
                name=each.alert, subject=each.subject, severity=severity, text=each.text, remedy=each.remedy
            )
    if status.health != "healthy" and status.problems and not status.problems[0].severity:
        worst = status.problems[0]  # of a master with an older program, which names no alerts
        severity = CRITICAL if status.health == "failed" else WARNING
        yield Alert(name="Unhealthy", severity=severity, text=worst.text, remedy=worst.remedy)
    if (count := stripes_at_risk(status)) and not status.repair_held:  # else the stop was planned
        text = f"the loss of one more disk can make {counted(count, 'stripe')} of files unreadable"
        remedy = "bring disks back, or start the repair: `wormfs repair now`"
        yield Alert(name="NoRedundancy", severity=CRITICAL, text=text, remedy=remedy)
    yield from _space(status, config)
    yield from _jobs(status, now_s)
    age_s = now_s - status.backup_ns / 1e9
    if status.backup_ns and 0 < config.backup_age_s < age_s:
        text = f"the last backup of the metadata is {human_time(age_s)} old"
        yield Alert(name="BackupOld", severity=WARNING, text=text, remedy="`wormfs metadata backup FILE`")
    if status.backup_stale:
        text = f"the last backup of the metadata is stale: {status.backup_stale}"
        yield Alert(name="BackupStale", severity=WARNING, text=text, remedy="`wormfs metadata backup FILE`")


def _space(status: StatusReply, config: AlertsConfig) -> Iterator[Alert]:
    remedy = "add disks, or delete files"
    total_bytes, free_bytes = space_of(online_disks(status))
    if 100 * free_bytes < config.free_percent * total_bytes:
        text = f"only {human_bytes(free_bytes)} of {human_bytes(total_bytes)} on the disks are free"
        yield Alert(name="SpaceLow", severity=WARNING, text=text, remedy=remedy)
    if 0 < status.full_in_s < config.full_within_s:
        growth = human_bytes(status.growth_bytes_per_day)
        text = f"files grow by {growth} a day: the disks are full in {human_time(status.full_in_s)}"
        yield Alert(name="SpaceRunsOut", severity=WARNING, text=text, remedy=remedy)


def _jobs(status: StatusReply, now_s: float) -> Iterator[Alert]:
    """The texts leave out what the jobs say themselves: that may have names of files."""
    for job in (each.job for each in status.jobs):
        if job.state == job_pb2.JOB_STATE_RUNNING and job.problem and not status.repair_held:
            text, remedy = f"job {job.number} ({kind_of(job)}) cannot go on", "`wormfs status` says why"
            yield Alert(
                name="JobStuck", subject=f"job {job.number}", severity=WARNING, text=text, remedy=remedy
            )
    scrub = last_scrub(status)
    if scrub is not None and scrub.found and now_s - scrub.ended_ns / 1e9 < DAY_S:
        text = f"the last scrub found {counted(len(scrub.found), 'problem')}"
        remedy = "the master's log names the disks: check them, and replace a disk that keeps failing"
        yield Alert(name="ScrubFoundDamage", severity=WARNING, text=text, remedy=remedy)


def of_nodes(nodes: Iterable[LedgerCopy], now_s: float) -> Iterator[Alert]:
    """The problems that nodes report about themselves."""
    for each in nodes:
        left_s = each.certificate_ends_s - now_s
        if each.certificate_ends_s and left_s < CERTIFICATE_LEFT_S:
            when = f"expires in {human_time(left_s)}" if left_s > 0 else "has expired"
            yield Alert(
                name="CertificateExpires",
                subject=each.node,
                severity=WARNING,
                text=f"the certificate of {each.node}, or of its CA, {when}",
                remedy="see `wormfs security status`; the node's log says why a renewal fails",
            )
