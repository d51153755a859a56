"""`wormfs disk`: watch, drain, replace and forget disks."""

import argparse

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.disk_health import add_health_parser
from wormfs.cli.jobs import add_job_options, run_job
from wormfs.cli.parsing import Subparsers, command, command_with_actions, positive_int
from wormfs.client.calls import call_master
from wormfs.rpc import methods
from wormfs.rpc.v1 import cluster_pb2, job_pb2

disk_number = positive_int(1 << 32)
_HELP = "as `wormfs status` shows it"


def add_parsers(subparsers: Subparsers) -> None:
    """Add the actions of `disk`."""
    actions = command_with_actions(subparsers, "disk")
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
    forget = command(
        actions,
        "forget",
        _forget,
        "take a lost or drained disk out of the cluster; refused while a file needs what it holds",
        examples=["wormfs status", "wormfs disk forget 3"],
    )
    add_cluster_options(forget)
    forget.add_argument("disk", type=disk_number, metavar="NUMBER", help=_HELP)


def _drain(arguments: argparse.Namespace) -> int:
    request = cluster_pb2.StartJobRequest(kind=job_pb2.JOB_KIND_DRAIN, disks=arguments.disks)
    return run_job(target_of(arguments), arguments, request)


def _replace(arguments: argparse.Namespace) -> int:
    request = cluster_pb2.StartJobRequest(
        kind=job_pb2.JOB_KIND_DRAIN, disks=[arguments.old], target=arguments.new
    )
    return run_job(target_of(arguments), arguments, request)


def _forget(arguments: argparse.Namespace) -> int:
    request = cluster_pb2.ForgetDiskRequest(disk=arguments.disk)
    call_master(target_of(arguments), methods.CLUSTER_FORGET_DISK, request)
    print(f"disk {arguments.disk} is forgotten")
    return 0
