"""`wormfs disk add` and `detach`: the disks of this server."""

import argparse
import os
import sys
from pathlib import Path

import trio

from wormfs.cli.habits import add_json, add_yes, report_results
from wormfs.cli.node_config import add_node_config, use_own_identity
from wormfs.cli.parsing import Subparsers, command, seconds
from wormfs.cli.status import STATUS_LIMIT_S
from wormfs.client.status import ask_status
from wormfs.core.errors import InvalidError, WormError
from wormfs.node.chunks.disk_changes import add_disk, detach_disk
from wormfs.node.chunks.disks import identity_at
from wormfs.rpc.v1 import cluster_pb2, job_pb2
from wormfs.settings.node import NodeConfig, load_node_config
from wormfs.store.mounting import is_in_fstab, is_mount_point

WAIT_S = 20.0


def add_own_disk_parsers(actions: Subparsers) -> None:
    """Add both to the actions of `disk`."""
    add = command(
        actions,
        "add",
        _add,
        "use more disks on this server, without a restart; a disk of another server keeps its chunks",
        examples=["mount /dev/sdc /srv/wormfs/disk-3", "wormfs disk add /srv/wormfs/disk-3"],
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
        if is_mount_point(Path(path)) and not is_in_fstab(Path(path)):
            print(f"wormfs: warning: {path} is not in /etc/fstab: mount it at each boot", file=sys.stderr)
        if number:
            text = f"{path} is disk {number}{', with its chunks' if is_adopted else ''}"
        else:
            text = f"{path} is added to {arguments.node_config}: start or restart the node to use it"
        return {"path": path, "number": number, "adopted": is_adopted}, text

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
