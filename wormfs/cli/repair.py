"""`wormfs repair now`: rebuild the chunks of offline disks without waiting for the disks."""

import argparse

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.habits import add_json, report
from wormfs.cli.parsing import Subparsers, command, command_with_actions
from wormfs.client.calls import call_master
from wormfs.rpc import methods
from wormfs.rpc.v1 import cluster_pb2


def add_parsers(subparsers: Subparsers) -> None:
    """Add `repair now`."""
    actions = command_with_actions(subparsers, "repair")
    now = command(
        actions,
        "now",
        _now,
        "rebuild what lies on offline disks at once, when you know that they will not come back",
        examples=["wormfs repair now", "wormfs status    # how far it is"],
    )
    add_cluster_options(now)
    add_json(now)


def _now(arguments: argparse.Namespace) -> int:
    request = cluster_pb2.RepairNowRequest()
    disks = call_master(target_of(arguments), methods.CLUSTER_REPAIR_NOW, request).disks
    if disks:
        word = "disk" if len(disks) == 1 else "disks"
        text = (
            f"rebuilding what lay on {word} {', '.join(map(str, disks))}; `wormfs status` says how far it is"
        )
    else:
        text = "no offline disk is waited for: there is nothing to start"
    return report(arguments, {"disks": list(disks)}, text)
