"""`wormfs status`: asks the master, or else any node that answers. status_text.py formats the reply."""

import argparse
import sys
from typing import Any

import trio

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.output import print_json
from wormfs.cli.parsing import Subparsers, command
from wormfs.cli.status_text import status_text
from wormfs.cli.terminal import paint_for, width_of
from wormfs.client.status import ask_status, raw_space
from wormfs.core.errors import UnavailableError
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import cluster_pb2
from wormfs.system.mounts import lacking_mounts

STATUS_LIMIT_S = 10.0
"""The time limit of the whole command."""
EXIT_CODES = {"healthy": 0, "degraded": 4, "failed": 5}
"""Exit codes by health; without a master it is 3."""


def add_parsers(subparsers: Subparsers) -> None:
    """Add `status`."""
    parser = command(
        subparsers,
        "status",
        _status,
        examples=[
            "wormfs status",
            "wormfs status --json | jq .survival",
            "wormfs status > /dev/null || mail ...   # 0 healthy, 4 degraded, 5 failed, 3 no master",
        ],
    )
    add_cluster_options(parser)
    parser.add_argument(
        "--json", action="store_true", help="for programs; the fields are in docs/reference/api.md"
    )


def _status(arguments: argparse.Namespace) -> int:
    target = target_of(arguments)
    reply = trio.run(ask_status, target.addresses, min(target.deadline_s, STATUS_LIMIT_S))
    if arguments.json:
        print_json(status_json(reply))
    else:
        print(status_text(reply, paint=paint_for(sys.stdout), width=width_of(sys.stdout)))
        for line in lacking_mounts():
            print(line)
    return EXIT_CODES.get(reply.health, 1) if reply.master else UnavailableError.exit_code


def status_json(reply: cluster_pb2.StatusReply) -> dict[str, Any]:
    """The fields of StatusReply with those of its map beside them; disks name their node.

    `map_is_old`: there is no master, so nodes and disks are as they last were known.
    """
    plain = to_plain(reply)
    found: dict[str, Any] = plain.pop("map")
    names = {node.number: node.name for node in reply.map.nodes}
    for disk in found["disks"]:
        disk["node_number"] = disk["node"]
        disk["node"] = names.get(disk["node"], "")
    total, free = raw_space(reply)
    return found | plain | {"total_bytes": total, "free_bytes": free, "map_is_old": not reply.master}
