"""The state of the cluster: figures, survivable failures, problems (node/admin/problems.py)."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress

import trio

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import WormError
from wormfs.core.placement.danger import Danger, total
from wormfs.core.placement.domains import FailureDomains
from wormfs.core.placement.new_stripes import of_class, usable_count
from wormfs.core.placement.survival import ANY, SurvivalPart, new_stripes, survival
from wormfs.core.trash.keeping import totals
from wormfs.core.types import Policy
from wormfs.core.wording import counted
from wormfs.master.hardware import HardwareSurvey
from wormfs.metadata.state.convert import policy_message
from wormfs.node.admin.clients import add_old_clients, relayed_clients
from wormfs.node.admin.config import config_problems
from wormfs.node.admin.disk_care import add_disk_care
from wormfs.node.admin.hardware import TRIAL, MetadataDrives, add_findings, hardware_notes, unlogged_parts
from wormfs.node.admin.jobs import job_reports
from wormfs.node.admin.log_members import LogMembers
from wormfs.node.admin.maintenance_status import with_maintenance
from wormfs.node.admin.mirrors import mirror_problems, statuses_for
from wormfs.node.admin.node_reports import (
    add_metadata_places,
    damaged_metadata,
    gateway_problems,
    online_gateways,
    running_out,
)
from wormfs.node.admin.notifications import webhook_problems
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.admin.paths import hide_job_paths
from wormfs.node.admin.policy import add_classes, old_parity
from wormfs.node.admin.problems import Grade, Problem, find_problems, judge
from wormfs.node.admin.retention import retention_figures
from wormfs.node.admin.s3_notes import configuration_notes
from wormfs.node.admin.servers import layout_problems
from wormfs.node.admin.survival import member_notes, members_part, replicas_part, topology_notes, weak_points
from wormfs.node.admin.trust_status import trust_problems
from wormfs.node.admin.upgrade import waiting_features
from wormfs.node.admin.workers import worker_problems
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2 as pb

COUNT_PATIENCE_S = 2.0
SHOWN_MAX = 1 << 20
"""The largest number of failures in a reply: more than any cluster has disks."""


@operation(m.CLUSTER_GET_STATUS, Permission.VIEW)
async def get_status(cluster: Cluster, principal: Principal, _: pb.GetStatusRequest) -> pb.StatusReply:
    """The state. Takes seconds while a member of etcd does not answer.

    After a change of master the figures may change until all sessions are back: the reply does not wait.
    """
    reply = pb.StatusReply(engine=cluster.engine)
    async with trio.open_nursery() as nursery:
        if cluster.log_members is not None:
            nursery.start_soon(_add_log_members, cluster, cluster.log_members, reply)
        nursery.start_soon(_add_savings, cluster, reply)
        danger = await cluster.health.counted(COUNT_PATIENCE_S)
    machine, nodes, leases = cluster.machine, cluster.nodes, cluster.master.leases
    counts = machine.counts()
    reply.session_count = len(leases.sessions) - len(leases.expired_sessions)
    reply.map.CopyFrom(nodes.map_with_figures())
    for node in reply.map.nodes:
        node.silent_s = round(nodes.silent_s(node.number), 3)
    reply.master = next((node.name for node in reply.map.nodes if node.master), "")
    reply.sequence = machine.sequence
    reply.durable_sequence = machine.log.durable_sequence
    reply.inode_count = counts.inodes
    reply.stripe_count = counts.stripes
    reply.garbage_chunk_count = counts.garbage_chunks
    trash = totals(cluster.machine.keeper.identity)
    reply.trash_entry_count, reply.trash_bytes = trash.entries, trash.size_bytes
    reply.inline.CopyFrom(_inline_status(cluster))
    reply.retention.CopyFrom(retention_figures(machine))
    reply.missing_chunk_count = danger.missing_chunks
    reply.stripes_one_loss_from_loss = danger.at_the_edge
    reply.stripes_lost = danger.lost
    reply.stripes_accepted_lost = danger.accepted
    reply.metadata_disks.extend(map(str, machine.keeper.copy_disks()))
    reply.metadata_copies_wanted = machine.keeper.log.copies_wanted
    reply.repair.CopyFrom(cluster.repair.status())
    used = _used_policies(cluster)
    reply.write_disks_needed = max(policy.m for policy in used) + 1
    reply.write_disks_usable = usable_count(nodes.views(), machine.cluster.policy)
    if cluster.replication is not None:
        cluster.replication.fill(reply)
    full = machine.keeper.short_of_space
    reply.room_bytes = 0 if full else nodes.available_bytes()
    if nodes.topology.untrusted_disks:
        reply.encrypted_room_bytes = 0 if full else nodes.available_bytes(hosted=True)
    reply.jobs.extend(job_reports(cluster.jobs.shown()))
    hide_job_paths(machine, principal, reply.jobs)
    _add_policies(cluster, reply)
    survey = nodes.hardware.survey()
    reply.trial = TRIAL if survey.has_stand_ins else ""
    _add_survival(cluster, reply, danger, used, survey)
    _add_weak_points(cluster, reply, danger, used)
    _add_services(cluster, principal, reply)
    _add_problems(cluster, reply, full, used, survey)
    add_findings(reply.map, survey.topology)
    cluster.complete_status(reply)
    return reply


def _add_services(cluster: Cluster, principal: Principal, reply: pb.StatusReply) -> None:
    reply.s3_gateways.extend(online_gateways(cluster.nodes))
    reply.waiting_features.extend(waiting_features(cluster))
    reply.oidc.CopyFrom(cluster.oidc)
    reply.webhooks.extend(cluster.webhooks.statuses() if cluster.webhooks else ())
    reply.mirrors.extend(statuses_for(cluster.mirrors, principal) if cluster.mirrors else ())


def _inline_status(cluster: Cluster) -> pb.InlineStatus:
    buffer = cluster.master.inline
    return pb.InlineStatus(
        total_bytes=cluster.machine.counts().inline_bytes,
        waiting_bytes=buffer.waiting_bytes,
        bound_bytes=buffer.bound_bytes,
        held_ms=round(1000 * buffer.held_s),
    )


def _add_problems(
    cluster: Cluster, reply: pb.StatusReply, full: str, used: Sequence[Policy], survey: HardwareSurvey
) -> None:
    """Judge the figures in the reply. `full`: why no metadata can be added; empty if it can."""
    problems = find_problems(
        reply, disk_count=cluster.own_disk_count(), metadata_full=full, replication=cluster.replication
    )
    problems += cluster.hosting.problems()
    problems += _narrowed(cluster)
    problems += old_parity(cluster)
    problems += topology_notes(reply.map)
    problems += hardware_notes(reply.map, survey.topology)
    problems += member_notes(reply)
    problems += add_classes(cluster, reply, used)
    problems += _without_keys(cluster, reply)
    problems += damaged_metadata(cluster.nodes)
    problems += add_metadata_places(cluster.nodes, reply)
    problems += gateway_problems(reply.s3_gateways)
    problems += worker_problems(cluster.nodes)
    problems += config_problems(cluster)
    problems += webhook_problems(reply.webhooks, cluster.machine.now_ns())
    problems += cluster.machine.read(configuration_notes)
    problems += mirror_problems(reply.mirrors)
    problems += running_out(cluster, reply)
    problems += trust_problems(cluster, reply.master)
    problems += relayed_clients(cluster, reply.master)
    problems += layout_problems(cluster, reply.master)
    reply.members_activity = cluster.members.activity if cluster.members is not None else ""
    problems += add_old_clients(cluster, reply)
    problems = with_maintenance(cluster, reply, problems)
    problems = sorted([*problems, *add_disk_care(cluster, reply)], key=lambda problem: problem.grade)
    for problem in problems:
        reply.problems.add(
            text=problem.text,
            remedy=problem.remedy,
            severity=problem.severity,
            alert=problem.alert,
            subject=problem.subject,
        )
        reply.warnings.append(": ".join(filter(None, (problem.text, problem.remedy))))
    reply.health = judge(problems)


def _used_policies(cluster: Cluster) -> list[Policy]:
    """The root's policy, and all others that have data."""
    machine = cluster.machine
    policies = machine.cluster.policies
    # Files written since the last count are seen by a look at the stripes themselves.
    new = machine.read(lambda state: [number for number in policies if state.content.has_stripes_of(number)])
    return [machine.cluster.policy, *(policies[number] for number in {*cluster.health.by_policy, *new})]


def _new_stripes(cluster: Cluster, policy: Policy) -> list[SurvivalPart]:
    """What new stripes survive."""
    nodes = cluster.nodes
    return new_stripes([view for view in nodes.views() if view.number not in nodes.drained], policy)


def _narrowed(cluster: Cluster) -> Iterator[Problem]:
    """Policies that have enough disks, but too few drives, servers or zones for their width."""
    nodes = cluster.nodes
    disks = [disk for disk in nodes.views() if disk.number not in nodes.drained]
    for name, policy in sorted({str(policy): policy for policy in _used_policies(cluster)}.items()):
        k, parity = policy.k, policy.m
        usable = (policy.disk_class and of_class(disks, policy)) or disks
        domains = FailureDomains.of(usable, parity)
        if (best_k := domains.best_k(k, parity)) < domains.fitting_k(k, parity):
            unit = "zone" if domains.zone_k(k, parity) else "server"
            text = f"policy {name} is written as {best_k}+{parity} to survive a {unit}"
            remedy = f"add {unit}s or disks; a stripe uses up to {counted(parity, 'disk')} of each {unit}"
            yield Problem(Grade.NOTE, f"{text}: files take more space", remedy)
        elif best_k < FailureDomains.of(usable).fitting_k(k, parity):
            text = f"policy {name} is written as {best_k}+{parity}, because disks share drives"
            yield Problem(Grade.NOTE, f"{text}: files take more space", "add drives")


def _without_keys(cluster: Cluster, reply: pb.StatusReply) -> Iterator[Problem]:
    """Servers without a cluster key, which encrypted shares need."""
    keys = cluster.master.share_keys
    if keys.missing():
        text = (
            f"{reply.master} lacks a cluster key: encrypted files cannot be opened, and S3 keys do not work"
        )
        remedy = "`wormfs keys import` on its server, with the key from the safe"
        yield Problem(Grade.FAILED, text, remedy, "KeyMissing")
    names = {node.number: node.name for node in reply.map.nodes}
    for node in keys.lacking():
        text = f"{names.get(node, node)} may become master, but lacks a cluster key for encrypted files"
        remedy = "its log says why it does not take the key"
        yield Problem(Grade.DEGRADED, text, remedy, "KeyMissing", names.get(node, str(node)))


def _add_policies(cluster: Cluster, reply: pb.StatusReply) -> None:
    """What is at risk, for each k+m and class."""
    policies = cluster.machine.cluster.policies
    alike: defaultdict[str, list[int]] = defaultdict(list)
    for number in sorted(cluster.health.by_policy):
        alike[str(policies[number])].append(number)
    for numbers in alike.values():
        danger = total(cluster.health.by_policy[number] for number in numbers)
        reply.policies.add(
            policy=policy_message(policies[numbers[-1]]),
            stripe_count=danger.stripes,
            stripes_one_loss_from_loss=danger.at_the_edge,
            stripes_lost=danger.lost,
        )


async def _add_savings(cluster: Cluster, reply: pb.StatusReply) -> None:
    with suppress(WormError):  # there is no state: the rest of the status says why
        reply.savings.CopyFrom(await cluster.savings.recent())


async def _add_log_members(cluster: Cluster, nodes: LogMembers, reply: pb.StatusReply) -> None:
    reply.log_members.CopyFrom(await nodes.found())
    for member in reply.log_members.members:
        member.node = cluster.members.node_at(member.address) if cluster.members else ""


def _add_weak_points(cluster: Cluster, reply: pb.StatusReply, danger: Danger, used: Sequence[Policy]) -> None:
    new = [(policy.m, part) for policy in used for part in _new_stripes(cluster, policy)[:1]]
    spare = min((m for m, part in new if not part.servers), default=ANY)
    drive_spare = min((m for m, part in new if not part.disks), default=ANY)
    reply.weak_points.extend(weak_points(reply, danger, spare, drive_spare))


def _add_survival(
    cluster: Cluster, reply: pb.StatusReply, danger: Danger, used: Sequence[Policy], survey: HardwareSurvey
) -> None:
    parts = [part for policy in used for part in _new_stripes(cluster, policy)]
    parts.append(
        SurvivalPart(danger.disks, danger.servers, "files would miss too many chunks", zones=danger.zones)
    )
    if not cluster.health.is_counted:
        parts.append(SurvivalPart(0, 0, "the chunks of files are still being counted, ask again", zones=0))
    if danger.lost:
        parts.append(SurvivalPart(0, 0, "some files cannot be read already", zones=0))
    drives = MetadataDrives(reply, survey, cluster.nodes.metadata_places)
    parts += _metadata_parts(cluster, reply, survival(parts).servers, drives)
    found = survival([*parts, *unlogged_parts(cluster.nodes.topology, survey.topology, survival(parts))])
    reply.survival.disks = min(found.disks, SHOWN_MAX)
    reply.survival.servers = min(found.servers, SHOWN_MAX)
    reply.survival.writable_disks = min(found.writable_disks, SHOWN_MAX)
    reply.survival.writable_servers = min(found.writable_servers, SHOWN_MAX)
    sharing = "; disks that share a drive fail together" if survey.topology.disk_drives else ""
    reply.survival.disks_reason = found.disks_reason + sharing
    reply.survival.servers_reason = found.servers_reason
    if cluster.machine.cluster.topology().has_zones:
        reply.survival.zones = min(found.zones, SHOWN_MAX)
        reply.survival.writable_zones = min(found.writable_zones, SHOWN_MAX)
        reply.survival.zones_reason = found.zones_reason


def _metadata_parts(
    cluster: Cluster, reply: pb.StatusReply, others: int, drives: MetadataDrives
) -> list[SurvivalPart]:
    """How many failures the metadata survives. `others`: how many servers without metadata may fail."""
    copies = drives.of_master
    if cluster.replication is None:
        others = min(others, len(reply.map.nodes) - 1)  # without any stripe there is no other limit
        rest = f"; any {others} of the others may fail" if others > 0 else ""
        return [
            SurvivalPart(max(0, copies - 1), ANY, f"{reply.master} has the only copy of the metadata{rest}"),
            SurvivalPart(ANY, 0, f"the metadata lies on {reply.master} alone{rest}", zones=0),
        ]
    holding = max(1, min(reply.replicas_holding, sum(replica.online for replica in reply.replicas)))
    why = "no other server has the newest metadata"
    if cluster.replication.settling:
        why = "the other servers have not reported their copies of the metadata yet, ask again"
    parts = [replicas_part(reply, max(0, copies - 1), holding, why, drives.first_sharer)]
    return [*parts, members_part(reply)] if reply.log_members.members else parts
