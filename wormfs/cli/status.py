"""`wormfs status`: asks the master, or else any node that answers. status_text.py formats the reply."""

import argparse
import sys
from collections.abc import Sequence
from typing import Any

import trio

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.mounts import lacking_mounts
from wormfs.cli.output import print_json, to_plain
from wormfs.cli.parsing import Subparsers, command
from wormfs.cli.status_text import status_text
from wormfs.cli.terminal import paint_for, width_of
from wormfs.client.master.search import MasterSearch
from wormfs.core.errors import NotMasterError, UnavailableError
from wormfs.core.room import space_of
from wormfs.rpc import methods
from wormfs.rpc.v1 import cluster_pb2

STATUS_LIMIT_S = 10.0
"""The time limit of the whole command."""
ELECTION_S = 5.0
"""A cluster without a master is asked again for this time. An election takes less."""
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
    parser.add_argument("--json", action="store_true", help="for programs; the fields are in docs/api.md")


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


async def ask_status(addresses: Sequence[str], limit_s: float) -> cluster_pb2.StatusReply:
    """Return the master's status. If no master answers within `limit_s`, return a status without a master.

    That status has the newest map that any other node has. Raises UnavailableError if no node has a map.
    """
    deadline_s = trio.current_time() + limit_s
    failure: BaseException | None = None
    async with trio.open_nursery() as nursery:
        search = MasterSearch(nursery, limit_s=min(ELECTION_S, limit_s))
        try:
            return await _ask_master(search, addresses, deadline_s)
        except UnavailableError as error:
            if search.map is not None:
                return without_master(search.map, error)
            failure = error
        finally:
            nursery.cancel_scope.cancel()
    raise failure


async def _ask_master(
    search: MasterSearch, addresses: Sequence[str], deadline_s: float
) -> cluster_pb2.StatusReply:
    while True:
        await search.run([[address] for address in addresses])
        if search.connection is None:
            raise search.explain()
        left_s = deadline_s - trio.current_time()
        try:
            request = cluster_pb2.GetStatusRequest()
            return (
                await search.connection.call(methods.CLUSTER_GET_STATUS, request, timeout_s=left_s)
            ).message
        except NotMasterError:  # it was until now
            if trio.current_time() + ELECTION_S > deadline_s:
                raise
            search.connection = None


def without_master(known: cluster_pb2.ClusterMap, why: UnavailableError) -> cluster_pb2.StatusReply:
    """What another node last heard. Nobody is master."""
    reply = cluster_pb2.StatusReply(map=known, health="failed")
    for node in reply.map.nodes:
        node.master = False
    reply.problems.add(text=why.message)
    reply.warnings.append(why.message)
    return reply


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


def raw_space(reply: cluster_pb2.StatusReply) -> tuple[int, int]:
    """Raw total and free bytes of the disks online."""
    disks = [disk for disk in reply.map.disks if disk.state == cluster_pb2.DISK_STATE_ONLINE]
    return space_of(disks)
