"""Finds a cluster's problems, each with its remedy, from the figures in the reply to `status`.

The grade is `failed` when files cannot be read or nothing can be written, `degraded` when the cluster is less
safe or slower than configured, and `note` when it is neither, but an admin should know something.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Literal

from wormfs.core.alert_names import AlertName
from wormfs.core.features import Feature
from wormfs.core.placement.new_stripes import FREE_RESERVE_BYTES
from wormfs.core.placement.topology import Topology
from wormfs.core.wording import counted, human_bytes, human_time, one_of
from wormfs.etcd.links import LOSES_LARGE
from wormfs.metadata.etcd_trim import FULL, REMEDY
from wormfs.node.replica.status import ReplicationStatus
from wormfs.rpc.v1 import cluster_pb2 as pb


class Grade(IntEnum):
    """How serious a problem is."""

    FAILED = 0
    DEGRADED = 1
    NOTE = 2


@dataclass(frozen=True, slots=True)
class Problem:
    """What is wrong, and what to do. `remedy` is empty when the cluster repairs the problem by itself."""

    grade: Grade
    text: str
    remedy: str = ""
    alert: AlertName | Literal[""] = ""
    """The alert that fires if the problem lasts; empty: none does."""
    subject: str = ""
    """Tells problems with the same alert apart. Unlike the text, the subject never changes."""

    @property
    def severity(self) -> str:
        """The grade in the words of alerts."""
        return {Grade.FAILED: "critical", Grade.DEGRADED: "warning", Grade.NOTE: "note"}[self.grade]


def judge(problems: Sequence[Problem]) -> str:
    """The cluster's health, as `status` shows it."""
    worst = min((problem.grade for problem in problems), default=Grade.NOTE)
    return {Grade.FAILED: "failed", Grade.DEGRADED: "degraded", Grade.NOTE: "healthy"}[worst]


def find_problems(
    reply: pb.StatusReply, *, disk_count: int, metadata_full: str, replication: ReplicationStatus | None
) -> list[Problem]:
    """All problems, the worst first. `metadata_full`: why no metadata can be added; empty if it can."""
    found = [
        *_lost(reply),
        *_space(reply, metadata_full),
        *_log_members(reply),
        *_away(reply),
        *_copies(reply, disk_count),
        *(
            Problem(Grade.DEGRADED, *each, "ReplicaBehind")
            for each in (replication.problems(reply) if replication else ())
        ),
        *_etcd_space(replication.etcd_low() if replication else ""),
        *_repair(reply),
        *_crowded(reply.repair.spread, Topology.of(reply.map)),
        *_open(reply),
        *_oidc(reply),
    ]
    return sorted(found, key=lambda problem: problem.grade)


def _open(reply: pb.StatusReply) -> Iterator[Problem]:
    """An open cluster is fine on one machine alone."""
    hosts = {host_of(node).strip("[]") for node in reply.map.nodes}
    if not reply.map.closed and any(host != "::1" and not host.startswith("127.") for host in hosts):
        text = "everybody who reaches this cluster over the network may read, change and delete everything"
        yield Problem(Grade.NOTE, text, "close it while it runs: `wormfs security enforce`")


def _oidc(reply: pb.StatusReply) -> Iterator[Problem]:
    if reply.oidc.problem:
        yield Problem(Grade.NOTE, f"OpenID Connect fails: {reply.oidc.problem}", alert="OidcFailing")
    if missing := ", ".join(reply.oidc.missing_shares):
        text = f"oidc.groups names shares that do not exist ({missing})"
        yield Problem(Grade.NOTE, text, "correct the names, or run `wormfs share create`")


def host_of(node: pb.NodeInfo) -> str:
    """The host in the node's TCP address; the node's name when it has only a unix socket."""
    tcp = next((address for address in node.addresses if not address.startswith("unix:")), "")
    return tcp.rpartition("@")[2].rpartition(":")[0] or node.name


def _online(reply: pb.StatusReply) -> list[pb.DiskInfo]:
    return [disk for disk in reply.map.disks if disk.state == pb.DISK_STATE_ONLINE]


def _lost(reply: pb.StatusReply) -> Iterator[Problem]:
    if reply.stripes_lost:
        text = f"{counted(reply.stripes_lost, 'stripe')} of files cannot be read: too many disks are offline"
        remedy = "bring disks back; if they are lost for good, `wormfs loss list`, then `wormfs loss accept`"
        yield Problem(Grade.FAILED, text, remedy, "DataUnreadable")
    if reply.stripes_accepted_lost:
        text = f"the loss of {counted(reply.stripes_accepted_lost, 'stripe')} was accepted"
        yield Problem(Grade.NOTE, text, "restore or remove the files that `wormfs loss list` names")
    if not reply.metadata_disks:
        text = f"no disk of {reply.master} takes the metadata"
        yield Problem(
            Grade.FAILED, text, "bring its disks back, and start wormfs-node there again", "CannotWrite"
        )


def _space(reply: pb.StatusReply, metadata_full: str) -> Iterator[Problem]:
    policy = reply.map.policy
    online = _online(reply)
    width, least = policy.k + policy.m, policy.m + 1
    needed = FREE_RESERVE_BYTES + policy.chunk_size_bytes
    full = [disk for disk in online if disk.free_bytes < needed]
    if metadata_full:
        what, _, remedy = metadata_full.partition(": ")
        yield Problem(Grade.FAILED, f"{what}, and nothing new can be written", remedy, "CannotWrite")
    if len(online) < least:
        text = f"{len(online)} of {len(reply.map.disks)} disks are online, and writing needs {least}"
        yield Problem(Grade.FAILED, text, "bring disks back, or add some", "CannotWrite")
    elif len(online) - len(full) < least:
        ample = len(online) - len(full)
        text = (
            f"the disks are full: {ample} of {len(online)} have more than the {needed >> 20} MiB that are "
            f"kept free, and writing needs {least}"
        )
        yield Problem(Grade.FAILED, text, "delete files, or add disks", "CannotWrite")
    elif full:
        names = ", ".join(str(disk.number) for disk in full)
        text = (
            f"disk {names} is full" if len(full) == 1 else f"disks {names} are full"
        ) + f": what is written goes to the other {len(online) - len(full)}"
        yield Problem(Grade.DEGRADED, text, "add disks, or delete files", "DiskFull")
    if least <= len(online) == len(reply.map.disks) < width:
        text = f"policy {policy.k}+{policy.m} is made for {width} disks, and there are {len(online)}"
        yield Problem(Grade.NOTE, f"{text}: files take more space", "add disks")


def _etcd_space(low: str) -> Iterator[Problem]:
    if low:
        text = f"{low}; from {FULL:.0%} on nothing new can be written"
        yield Problem(Grade.DEGRADED, text, REMEDY, "EtcdSpaceLow")


def _log_members(reply: pb.StatusReply) -> Iterator[Problem]:
    told = {_dead_member(reply, node) for node in reply.map.nodes if not node.online}
    running = {host_of(node) for node in reply.map.nodes if node.online}
    running -= {host_of(node) for node in reply.map.nodes if not node.online or node.suspected}
    for member in reply.log_members.joining:
        text = f"the etcd member {member.address} has no vote now ({member.problem}){_last_reserve(reply)}"
        yield Problem(Grade.DEGRADED, text, "", "EtcdMemberDown", member.address)
    for member in reply.log_members.members:
        if member.problem and member.address not in told:
            is_known = member.answers or member.is_diagnosed
            state = f"is not well ({member.problem})" if is_known else "does not answer"
            text = f"the etcd member {member.address} {state}{_last_reserve(reply)}"
            remove = f"wormfs members remove {member.address}"
            remedy = f"start wormfs-node there; if its server is lost, `{remove}`"
            if member.address.rpartition(":")[0] in running:
                remedy = "wormfs-node runs there: see its log, and check the network"
            yield Problem(Grade.DEGRADED, text, "" if is_known else remedy, "EtcdMemberDown", member.address)


def _last_reserve(reply: pb.StatusReply) -> str:
    healthy = sum(not member.problem for member in reply.log_members.members)
    return ": with one more gone nothing works" if healthy <= reply.log_members.needed else ""


def _dead_member(reply: pb.StatusReply, node: pb.NodeInfo) -> str:
    """The address of the etcd member that failed with this node; empty when none did or it is unknown."""
    hosts = [host_of(each) for each in reply.map.nodes]
    if hosts.count(host_of(node)) > 1:
        return ""
    dead = (each.address for each in reply.log_members.members if not each.answers and not each.is_diagnosed)
    return next((address for address in dead if address.rpartition(":")[0] == host_of(node)), "")


def _how_to_start(reply: pb.StatusReply, node: pb.NodeInfo) -> str:
    """The remedy for an offline node. One whose etcd member answers may only be waiting for its disks."""
    if node.owner:
        return f"ask {'its owner' if node.owner == node.name else node.owner} to start its wormfs-node"
    remedy = f"start its wormfs-node, on {host_of(node)}"
    is_alone = [host_of(each) for each in reply.map.nodes].count(host_of(node)) == 1
    running = [each.address.rpartition(":")[0] for each in reply.log_members.members if each.answers]
    if is_alone and host_of(node) in running:
        remedy += "; if it runs, `systemctl status wormfs-node` there says what it waits for"
    return remedy


def _away(reply: pb.StatusReply) -> Iterator[Problem]:
    """Problems of offline nodes and disks. Lost disks that no stripe needs any more are no problem."""
    empty = set(reply.repair.empty_disks)
    needed = {disk.node for disk in reply.map.disks if disk.number not in empty}
    nodes = {node.number: node for node in reply.map.nodes}
    lossy = {
        each.address.rpartition(":")[0] for each in reply.log_members.members if each.problem == LOSES_LARGE
    }
    joining = {each.address.rpartition(":")[0] for each in reply.log_members.joining}
    joining -= {host_of(node) for node in reply.map.nodes if node.online}
    for node in reply.map.nodes:
        member = "" if node.online else _dead_member(reply, node)
        if not node.online and (node.number in needed or member):
            disks = [disk.number for disk in reply.map.disks if disk.node == node.number]
            text = f"{node.name} is offline, with {counted(len(disks), 'disk')}"
            remedy = _how_to_start(reply, node)
            if host_of(node) in joining:
                remedy = f"it starts after its etcd member; if this lasts, see its log on {host_of(node)}"
            if host_of(node) in lossy:
                remedy = f"check the MTU of {host_of(node)} and of its network"
            if member:
                text += f" and an etcd member{_last_reserve(reply)}"
            if Feature.MEMBERSHIP in reply.map.features and reply.map.closed and not node.owner:
                remedy += f"; if it is lost, `wormfs join TOKEN --replace {node.name}` on its successor"
            elif member:
                remedy += f"; if it is lost, `wormfs members remove {member}`"
            yield Problem(Grade.DEGRADED, text + _rebuilding(reply, disks), remedy, "NodeOffline", node.name)
    for disk in reply.map.disks:
        if disk.state == pb.DISK_STATE_ONLINE:
            continue
        if disk.number in empty:
            text = f"disk {disk.number} is lost, and nothing on it is needed any more"
            node = nodes[disk.node]
            subject = f"disk {disk.number}" if node.online else node.name
            remedy = f"if it will not come back, `wormfs disk remove {disk.number}`"
            yield Problem(Grade.NOTE, text, remedy, "DiskOffline" if node.online else "NodeOffline", subject)
        elif nodes[disk.node].online:
            text = f"disk {disk.number} ({disk.path} of {nodes[disk.node].name}) is offline: {disk.problem}"
            rebuilding = _rebuilding(reply, [disk.number])
            remedy = "bring it back, or start now: `wormfs repair now`" if rebuilding else ""
            yield Problem(Grade.DEGRADED, text + rebuilding, remedy, "DiskOffline", f"disk {disk.number}")


def _rebuilding(reply: pb.StatusReply, disks: Sequence[int]) -> str:
    """When the rebuild of these disks' chunks starts; empty once it has started."""
    starts_s = [each.starts_in_s for each in reply.repair.pending if each.disk in disks]
    return f"; rebuilding starts in {human_time(min(starts_s))}" if starts_s else ""


def _copies(reply: pb.StatusReply, disk_count: int) -> Iterator[Problem]:
    copies, wanted = len(reply.metadata_disks), reply.metadata_copies_wanted
    if 0 < copies < wanted:
        text = f"{reply.master} keeps the metadata on {counted(copies, 'disk')}, and {wanted} are wanted"
        grade = Grade.DEGRADED if copies < min(wanted, disk_count) else Grade.NOTE
        remedy = f"give {reply.master} more disks"
        if grade is Grade.DEGRADED:
            remedy = f"bring its other disks back or free space on them, or {remedy}"
        yield Problem(grade, text, remedy, "FewMetadataCopies" if grade is Grade.DEGRADED else "")


def _crowded(spread: pb.SpreadStatus, topology: Topology) -> Iterator[Problem]:
    kinds = ["zone"] * topology.has_zones + ["server"] + ["drive"] * bool(topology.disk_drives)
    unit = one_of(kinds if topology.disk_drives else kinds[:1])
    units = one_of([f"{each}s" for each in kinds])
    if spread.crowded_stripes:
        text = f"{counted(spread.crowded_stripes, 'stripe')} could survive the loss of more {units}"
        if spread.failure:
            yield Problem(Grade.DEGRADED, f"{text}, but {spread.failure}", "", "RepairStuck", "spread")
        elif spread.waiting_stripes:
            why = f"{spread.waiting_stripes:,} must wait for disks that are offline or being drained"
            yield Problem(Grade.DEGRADED, f"{text}: {why}")
        else:
            yield Problem(Grade.DEGRADED, f"{text}: the chunks are being spread")
    if spread.stripes_without_space:
        text = (
            f"{counted(spread.stripes_without_space, 'stripe')} would not survive the loss of a {unit}, "
            "and the disks are too full for narrower ones"
        )
        yield Problem(Grade.DEGRADED, text, "add disks, or delete files", "RepairStuck", "space")


def _repair(reply: pb.StatusReply) -> Iterator[Problem]:
    repair = reply.repair
    if repair.waiting_stripes:
        left = f"{counted(repair.waiting_stripes, 'stripe')} ({human_bytes(repair.waiting_bytes)})"
        yield Problem(Grade.DEGRADED, f"files are being repaired: {left} left")
    if repair.stuck_stripes:
        text = f"{counted(repair.stuck_stripes, 'stripe')} cannot be repaired now: {repair.stuck_reason}"
        yield Problem(Grade.DEGRADED, text, alert="RepairStuck")
    elif repair.stuck_reason:
        yield Problem(Grade.NOTE, f"a repair failed, and is tried again: {repair.stuck_reason}")
