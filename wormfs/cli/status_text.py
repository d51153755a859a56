"""The text of `wormfs status`: which failures the cluster survives, problems and remedies, then figures."""

from collections.abc import Callable
from datetime import UTC, datetime

from wormfs.cli.job_text import job_text
from wormfs.cli.mirror_text import summary_text
from wormfs.cli.output import table, time_text
from wormfs.cli.savings_text import savings_text, snapshots_text
from wormfs.cli.terminal import PLAIN, Paint, wrapped
from wormfs.client.status import survival_text
from wormfs.core.placement.free_space import space_of
from wormfs.core.wording import counted, escaped, human_bytes, human_time
from wormfs.rpc.v1 import cluster_pb2, job_pb2, types_pb2

_LABEL_WIDTH = 11
_VERSION_MIN = 10**12  # smaller versions are not times
_COLORS = {"healthy": "green", "degraded": "yellow", "failed": "red"}


def status_text(reply: cluster_pb2.StatusReply, *, paint: Paint = PLAIN, width: int = 0) -> str:
    """The whole text. Lines are wrapped to `width` columns; 0: not wrapped."""
    lines: list[str] = []

    def say(label: str, text: str, color: str = "") -> None:
        lines.append(wrapped(label.ljust(_LABEL_WIDTH), paint(text, color), width))

    found = reply.map
    health = paint(reply.health, _COLORS.get(reply.health, ""))
    say("cluster", f"{found.name or found.cluster_id}: {health}")
    if reply.HasField("survival"):
        say("survives", survival_text(reply))
        if reply.trial:
            say("trial", reply.trial)
    elif reply.master:  # the master runs an older program
        for warning in reply.warnings:
            say("problem", escaped(warning))
    for problem in reply.problems:
        is_note = reply.health == "healthy" or problem.severity == "note"
        say("note" if is_note else "problem", escaped(problem.text))
        if problem.remedy:
            say("  remedy", escaped(problem.remedy), "bold")
    if reply.master:
        _figures(reply, say)
    old = not reply.master
    if old:
        lines += ["", wrapped("", f"Nodes and disks as they last were known{_begun(found)}:", width)]
    lines += ["", node_table(reply, old=old), "", disk_table(reply, old=old)]
    return "\n".join(lines)


def _begun(known: cluster_pb2.ClusterMap) -> str:
    """When the map's master started. Map versions count from that time in milliseconds. Empty: unknown."""
    if known.version < _VERSION_MIN:
        return ""
    began = datetime.fromtimestamp(known.version / 1000, UTC)
    return f", under the master that began {began:%Y-%m-%d %H:%M:%S} UTC"


def _figures(reply: cluster_pb2.StatusReply, say: Callable[[str, str], None]) -> None:
    found = reply.map
    online = [disk for disk in found.disks if _online(disk)]
    total, free = space_of(online)
    policy = found.policy
    space = human_bytes(reply.room_bytes) if reply.room_bytes else "none, but for files up to 64 KiB"
    if reply.HasField("encrypted_room_bytes"):
        space += f", in encrypted shares {human_bytes(reply.encrypted_room_bytes)}"
    say(
        "free space",
        f"{space}"
        f" (policy {policy_name(policy)}; {human_bytes(free)} of {human_bytes(total)} on disks are free)",
    )
    if reply.HasField("savings") and not reply.savings.counted_ns:
        say("saved", "is still being counted, ask again")
    elif saved := savings_text(reply.savings.saved):
        say("saved", saved)
    if reply.savings.snapshots_bytes:
        say("snapshots", snapshots_text(reply.savings.snapshots_bytes))
    if reply.trash_bytes:
        say("trash", human_bytes(reply.trash_bytes))
    if reply.growth_bytes_per_day:
        say("growth", _growth_text(reply))
    files = counted(reply.inode_count, "file or directory", "files and directories")
    say("files", f"{files}, {counted(reply.session_count, 'client')} connected")
    _say_policies(say, reply)
    _say_metadata(say, reply)
    if reply.waiting_features:
        say("upgrade", f"waiting for `wormfs upgrade finalize`: {', '.join(reply.waiting_features)}")
    _say_services(say, reply)
    if reply.backup_ns:
        say("backup", _backup_text(reply))
    for report in reply.jobs:
        if report.job.state == job_pb2.JOB_STATE_RUNNING:
            say("job", job_text(report))
    repair = _repair_text(reply)
    if repair:
        say("repair", repair)


def _say_services(say: Callable[[str, str], None], reply: cluster_pb2.StatusReply) -> None:
    if reply.s3_gateways:
        say("S3", ", ".join(dict.fromkeys(each.endpoint for each in reply.s3_gateways)))
    if reply.mirrors:
        say("mirrors", summary_text(reply.mirrors))


def _growth_text(reply: cluster_pb2.StatusReply) -> str:
    """Such as `2.0 GiB more a day: full in 40 days`."""
    growth = reply.growth_bytes_per_day
    text = f"{human_bytes(abs(growth))} {'more' if growth > 0 else 'less'} a day"
    return f"{text}: full in {human_time(reply.full_in_s)}" if reply.full_in_s else text


def policy_name(policy: types_pb2.Policy | types_pb2.ColdPolicy) -> str:
    """Such as `4+2` or `1+2@ssd`."""
    return "@".join(filter(None, (f"{policy.k}+{policy.m}", policy.disk_class)))


def _class_text(found: cluster_pb2.ClassStatus) -> str:
    """Such as `ssd: 1.0 TiB of 4.0 TiB free`."""
    return f"{found.name}: {human_bytes(found.free_bytes)} of {human_bytes(found.total_bytes)} free"


def _policy_text(found: cluster_pb2.PolicyStatus) -> str:
    """Such as `8+3: 120 stripes, 2 of them survive no further loss`."""
    text = f"{policy_name(found.policy)}: {counted(found.stripe_count, 'stripe')}"
    if found.stripes_one_loss_from_loss and found.policy.m:
        text += f", {found.stripes_one_loss_from_loss:,} of them survive no further loss"
    return f"{text}, {found.stripes_lost:,} cannot be read" if found.stripes_lost else text


def _say_policies(say: Callable[[str, str], None], reply: cluster_pb2.StatusReply) -> None:
    if len(reply.policies) > 1:
        say("policies", "; ".join(map(_policy_text, reply.policies)))
    if reply.classes:
        say("classes", "; ".join(map(_class_text, reply.classes)))


def _say_metadata(say: Callable[[str, str], None], reply: cluster_pb2.StatusReply) -> None:
    say("metadata", _metadata_text(reply))
    if reply.metadata_places:
        say("kept on", _places_text(reply))


def _metadata_text(reply: cluster_pb2.StatusReply) -> str:
    if reply.replicas:
        current = sum(replica.online and not replica.lags for replica in reply.replicas)
        copies = counted(len(reply.replicas), "copy", "copies")
        return f"{current} of {copies} up to date; {reply.master} is master"
    copies = counted(len(reply.metadata_disks), "copy", "copies")
    return f"{copies} ({reply.metadata_copies_wanted} needed), on {reply.master}"


def _places_text(reply: cluster_pb2.StatusReply) -> str:
    """Such as `the fast disk of a (/var/lib/wormfs/metadata-a); the data disks of b, c`."""
    places = sorted(reply.metadata_places, key=lambda each: each.node)
    texts = [f"the fast disk of {each.node} ({each.state_folder})" for each in places if each.is_fast]
    others = ", ".join(each.node for each in places if not each.is_fast)
    return "; ".join([*texts, f"the data disks of {others}"] if others else texts)


def _backup_text(reply: cluster_pb2.StatusReply) -> str:
    text = f"of the metadata, last on {time_text(reply.backup_ns)}"
    if reply.backup_stale:
        return f"{text}; it is stale, so take a new one: {reply.backup_stale}"
    if reply.backup_kept_until_ns:
        return (
            f"{text}; its chunks are kept until {time_text(reply.backup_kept_until_ns)}, while there is space"
        )
    return text


def _repair_text(reply: cluster_pb2.StatusReply) -> str:
    """Finished repairs. Pending repairs are listed as problems."""
    repair = reply.repair
    done = []
    if repair.rebuilt_stripes:
        size = human_bytes(repair.rebuilt_bytes)
        done.append(
            f"{counted(repair.rebuilt_stripes, 'stripe')} ({size}) rebuilt since {reply.master} is master"
        )
    if repair.widened_stripes:
        done.append(f"{counted(repair.widened_stripes, 'stripe')} spread over more disks")
    if repair.spread.mended_stripes:
        units = "servers or drives" if any(disk.drive for disk in reply.map.disks) else "servers"
        done.append(f"{counted(repair.spread.mended_stripes, 'stripe')} spread over more {units}")
    if 0 < reply.inline.bound_bytes < 4 * reply.inline.waiting_bytes:
        waiting, bound = human_bytes(reply.inline.waiting_bytes), human_bytes(reply.inline.bound_bytes)
        done.append(f"{waiting} of inline data to be drained (bound: {bound})")
    if reply.garbage_chunk_count:
        done.append(f"{counted(reply.garbage_chunk_count, 'chunk')} to be deleted")
    return ", ".join(done)


def _online(disk: cluster_pb2.DiskInfo) -> bool:
    return disk.state == cluster_pb2.DISK_STATE_ONLINE


def node_table(reply: cluster_pb2.StatusReply, *, old: bool) -> str:
    """All nodes. `old`: there is no master, so they are as they last were known."""
    copies = {
        replica.name: "behind" if replica.lags else "copy" if replica.online else "silent"
        for replica in reply.replicas
    }
    nodes = sorted(reply.map.nodes, key=lambda node: (len(node.name), node.name))
    rows = [
        [
            node.name,
            ("SUSPECTED" if node.suspected else "online" if node.online else "OFFLINE")
            + (", maintenance" if any(each.node == node.name for each in reply.maintenance) else ""),
            "master" if node.master else copies.get(node.name, ""),
            f"{node.load:.2f}" if node.online and not old else "",
            next((each.rpartition("@")[2] for each in node.addresses if not each.startswith("unix:")), ""),
            node.grpc_address,
            node.version,
        ]
        for node in nodes
    ]
    header = ["NODE", _state(old), "METADATA", "LOAD", "ADDRESS", "GRPC", "VERSION"]
    if any(node.zone for node in nodes):
        header.append("ZONE")
        rows = [[*row, node.zone] for row, node in zip(rows, nodes, strict=True)]
    return table(header, rows, right=frozenset({3}))


def _state(old: bool) -> str:
    return "WAS" if old else "STATE"


def disk_table(reply: cluster_pb2.StatusReply, *, old: bool) -> str:
    """All disks; `old` as for `node_table`."""
    found = reply.map
    drains = {
        disk: "drained" if report.job.state == job_pb2.JOB_STATE_DONE else "draining"
        for report in reply.jobs
        if report.job.kind == job_pb2.JOB_KIND_DRAIN and report.job.state != job_pb2.JOB_STATE_CANCELLED
        for disk in report.job.disks
    }
    names = {node.number: node.name for node in found.nodes}
    has_classes = len({disk.disk_class for disk in found.disks} - {""}) > 1
    rows = [
        [
            str(disk.number),
            names.get(disk.node, "?"),
            drains.get(disk.number, "online") if _online(disk) else "OFFLINE",
            human_bytes(disk.free_bytes),
            human_bytes(disk.total_bytes),
            disk.path,
            *[disk.disk_class] * has_classes,
        ]
        for disk in sorted(found.disks, key=lambda disk: disk.number)
    ]
    return table(
        ["DISK", "NODE", _state(old), "FREE", "SIZE", "PATH", *["CLASS"] * has_classes],
        rows,
        right=frozenset({0, 3, 4}),
    )
