"""`wormfs disk`: list, add, watch, drain, replace, detach and remove disks."""

import argparse
import os
from datetime import date, timedelta
from pathlib import Path

import trio

from wormfs.cli.boot_mounts import warn_of_mounts
from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.habits import add_json, add_yes, report_each, report_results
from wormfs.cli.jobs import add_job_options, run_job
from wormfs.cli.node_config import add_node_config, use_own_identity
from wormfs.cli.output import print_json, table
from wormfs.cli.parsing import Subparsers, command, command_with_actions, positive_int, seconds
from wormfs.cli.status import STATUS_LIMIT_S, add_disk_list_parser
from wormfs.client.calls import call_master
from wormfs.client.status import ask_status
from wormfs.core.errors import InvalidError, WormError
from wormfs.core.wording import human_latency
from wormfs.node.chunks.disk_changes import add_disk, detach_disk
from wormfs.node.chunks.disks import identity_at
from wormfs.rpc import methods
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import cluster_pb2, disk_care_pb2, job_pb2
from wormfs.settings.node import NodeConfig, load_node_config

disk_number = positive_int(1 << 32)
_HELP = "as `wormfs disk list` shows it"


def add_parsers(subparsers: Subparsers) -> None:
    """Add the actions of `disk`."""
    actions = command_with_actions(subparsers, "disk")
    add_disk_list_parser(actions)
    add_own_disk_parsers(actions)
    add_health_parser(actions)
    drain = command(
        actions,
        "drain",
        _drain,
        "move everything off disks, so that they can be removed",
        examples=["wormfs disk drain 3 4 --watch", "wormfs disk drain 3 --cancel"],
    )
    drain.add_argument("disks", type=disk_number, nargs="+", metavar="NUMBER", help=_HELP)
    add_job_options(drain)
    replace = command(
        actions,
        "replace",
        _replace,
        "move everything from one disk to another one, where it can",
        examples=["wormfs disk replace 3 9 --watch"],
    )
    replace.add_argument("old", type=disk_number, metavar="OLD", help=_HELP)
    replace.add_argument("new", type=disk_number, metavar="NEW", help="the disk that takes its place")
    add_job_options(replace)
    remove = command(
        actions,
        "remove",
        _remove,
        "take lost or drained disks out of the cluster; refused while a file needs what one holds",
        examples=["wormfs disk list", "wormfs disk remove 7 8"],
        alias="forget",
    )
    add_cluster_options(remove)
    remove.add_argument("disks", type=disk_number, nargs="+", metavar="NUMBER", help=_HELP)
    add_json(remove)


def _drain(arguments: argparse.Namespace) -> int:
    request = cluster_pb2.StartJobRequest(kind=job_pb2.JOB_KIND_DRAIN, disks=arguments.disks)
    return run_job(target_of(arguments), arguments, request)


def _replace(arguments: argparse.Namespace) -> int:
    request = cluster_pb2.StartJobRequest(
        kind=job_pb2.JOB_KIND_DRAIN, disks=[arguments.old], target=arguments.new
    )
    return run_job(target_of(arguments), arguments, request)


def _remove(arguments: argparse.Namespace) -> int:
    target = target_of(arguments)

    def remove(disk: int) -> str:
        call_master(target, methods.CLUSTER_FORGET_DISK, cluster_pb2.ForgetDiskRequest(disk=disk))
        return f"disk {disk} is removed"

    return report_each(arguments, arguments.disks, remove)


# --- health: what the master thinks of each disk, and why -----------------------------------------


_HEADER = ["disk", "node", "drive", "grade", "bad chunks", "I/O errors", "test write", "SMART"]


def add_health_parser(actions: Subparsers) -> None:
    """Add the action `health`."""
    parser = command(
        actions,
        "health",
        _health,
        "show the history of each disk, and which disks are failing; the exit code is 1 if one is",
        examples=["wormfs disk health", "wormfs disk drain 3 --cancel   # take a disk back"],
    )
    add_cluster_options(parser)
    parser.add_argument("--json", action="store_true", help="for programs: DiskVerdicts of disk_care.proto")


def _health(arguments: argparse.Namespace) -> int:
    status = call_master(target_of(arguments), methods.CLUSTER_GET_STATUS, cluster_pb2.GetStatusRequest())
    verdicts = status.disk_health
    if arguments.json:
        print_json([to_plain(each) for each in verdicts])
    elif not verdicts:
        print("no node has reported yet: try again in some seconds, unless `disk_health.every` is 0")
    else:
        names = {node.number: node.name for node in status.map.nodes}
        nodes = {disk.number: names.get(disk.node, "") for disk in status.map.disks}
        print(table(_HEADER, [_row(each, nodes.get(each.history.disk, "")) for each in verdicts]))
        for each in verdicts:
            if each.reasons:
                print("\n".join(["", *_story(each)]))
    return int(any(each.grade == "failing" for each in verdicts))


def _row(verdict: disk_care_pb2.DiskVerdict, node: str) -> list[str]:
    history = verdict.history
    return [
        str(history.disk),
        node,
        f"{history.device} {history.kind}".strip() or "-",
        verdict.grade + (", taken out" if verdict.taken_out else ""),
        str(sum(day.bad_chunks for day in history.days)),
        str(sum(day.io_errors for day in history.days)),
        human_latency(history.usual_probe_us / 1e6) if history.probe_count else "-",
        "failing" if history.smart_failure else history.smart_problem or "passed",
    ]


def _story(verdict: disk_care_pb2.DiskVerdict) -> list[str]:
    lines = [f"disk {verdict.history.disk} is {verdict.grade}:", *(f"  {each}" for each in verdict.reasons)]
    if verdict.left_in:
        lines.append(f"  it is not taken out: {verdict.left_in}")
    for day in verdict.history.days:
        counts = {
            "bad chunks": day.bad_chunks,
            "I/O errors": day.io_errors,
            "new bad sectors": day.bad_sectors,
        }
        text = ", ".join(f"{name}: {count}" for name, count in counts.items() if count)
        lines.append(f"  {date(1970, 1, 1) + timedelta(min(day.day, 1_000_000))}  {text}")
    return lines


# --- add and detach: the disks of this server -----------------------------------------------------


WAIT_S = 20.0


def add_own_disk_parsers(actions: Subparsers) -> None:
    """Add both to the actions of `disk`."""
    add = command(
        actions,
        "add",
        _add,
        "use more disks on this server, without a restart; a disk of another server keeps its chunks",
        examples=[
            "mount /dev/sdc /srv/wormfs/disk-3",
            "wormfs disk add /srv/wormfs/disk-3   # prints its line for /etc/fstab, with nofail",
        ],
    )
    add.add_argument("--wait", type=seconds, default=WAIT_S, metavar="TIME", help="for the master (20s)")
    detach = command(
        actions,
        "detach",
        _detach,
        "stop using disks on this server, without a restart, so that they can be unmounted",
        examples=["wormfs disk detach /srv/wormfs/disk-3", "umount /srv/wormfs/disk-3"],
    )
    add_yes(detach, "also if files may then be unreadable until the disk is added somewhere")
    for each in (add, detach):
        each.add_argument("paths", nargs="+", type=_path, metavar="PATH", help="a disk's mount point")
        add_node_config(each, "`disks`, which this command changes")
    add_json(add, detach)


def _path(text: str) -> str:
    if not text:
        raise argparse.ArgumentTypeError("expected a path")
    return os.path.abspath(text)


def _add(arguments: argparse.Namespace) -> int:
    use_own_identity(load_node_config(arguments.node_config))

    def add(path: str) -> tuple[object, str]:
        before = identity_at(Path(path))
        number = add_disk(arguments.node_config, Path(path), arguments.wait)
        is_adopted = bool(before and before["number"])
        fstab = warn_of_mounts([Path(path)])
        if number:
            text = f"{path} is disk {number}{', with its chunks' if is_adopted else ''}"
        else:
            text = f"{path} is added to {arguments.node_config}: start or restart the node to use it"
        return {"path": path, "number": number, "adopted": is_adopted} | fstab, text

    return report_results(arguments, arguments.paths, add, "added")


def _detach(arguments: argparse.Namespace) -> int:
    config = load_node_config(arguments.node_config)
    use_own_identity(config)
    if not arguments.yes:
        _refuse_needed(config, arguments.paths)

    def detach(path: str) -> tuple[object, str]:
        identity = identity_at(Path(path))
        is_released = detach_disk(arguments.node_config, Path(path))
        number = identity["number"] if identity else 0
        if not is_released:
            text = f"{path} is taken out of {arguments.node_config}: if the node runs, restart it"
        elif number:
            text = (
                f"{path} is detached, and can be unmounted: `wormfs disk add` it on another server, or run "
                f"`wormfs disk remove {number}` when no file needs it"
            )
        else:
            text = f"{path} is detached"
        return {"path": path, "number": number, "released": is_released}, text

    return report_results(arguments, arguments.paths, detach, "detached")


def _refuse_needed(config: NodeConfig, paths: list[str]) -> None:
    """Raise InvalidError unless the cluster is known to survive without these disks."""
    listed = [path for path in config.disks if str(path.absolute()) in paths]
    present = {found["uuid"]: path for path in listed if (found := identity_at(path)) and found["number"]}
    if not present:
        return
    names = ", ".join(map(str, present.values()))
    try:
        status = trio.run(ask_status, [*config.stream_addresses(), *config.join], STATUS_LIMIT_S)
    except WormError:
        status = cluster_pb2.StatusReply()
    if not status.master:
        raise InvalidError(f"no master says whether files need {names}: start the node, or add --yes")
    drains = [each.job for each in status.jobs if each.job.kind == job_pb2.JOB_KIND_DRAIN]
    empty = {disk for job in drains if job.state == job_pb2.JOB_STATE_DONE for disk in job.disks}
    own = {node.number for node in status.map.nodes if node.name == config.name}
    online = [disk for disk in status.map.disks if disk.state == cluster_pb2.DISK_STATE_ONLINE]
    needed = {disk.number for disk in online if disk.uuid in present and disk.node in own} - empty
    if len(needed) > status.survival.disks:
        raise InvalidError(
            f"files may be unreadable without {names}: first run `wormfs disk drain "
            f"{' '.join(map(str, sorted(needed)))} --watch`, or add --yes"
        )
