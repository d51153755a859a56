"""`wormfs disk`: list, add, watch, drain, replace, detach and remove disks."""

import argparse

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.disk_health import add_health_parser
from wormfs.cli.habits import add_json, report_each
from wormfs.cli.jobs import add_job_options, run_job
from wormfs.cli.own_disks import add_own_disk_parsers
from wormfs.cli.parsing import Subparsers, command, command_with_actions, positive_int
from wormfs.cli.status import add_disk_list_parser
from wormfs.client.calls import call_master
from wormfs.rpc import methods
from wormfs.rpc.v1 import cluster_pb2, job_pb2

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
