"""`wormfs node`: the list of its actions, and `node drain`. (node.py has the options of `wormfs-node`.)"""

import argparse

from wormfs.cli.connection import target_of
from wormfs.cli.jobs import add_job_options, run_job
from wormfs.cli.node_changes import add_change_parsers
from wormfs.cli.node_maintenance import add_maintenance_parsers
from wormfs.cli.node_ready import add_ready_parser
from wormfs.cli.parsing import Subparsers, command, command_with_actions
from wormfs.cli.status import add_node_list_parser
from wormfs.rpc.v1 import cluster_pb2, job_pb2


def add_parsers(subparsers: Subparsers) -> None:
    """Add `node`, with one line for each action."""
    actions = command_with_actions(subparsers, "node")
    add_node_list_parser(actions)
    _add_drain_parser(actions)
    add_ready_parser(actions)
    add_maintenance_parsers(actions)
    add_change_parsers(actions)


def _add_drain_parser(actions: Subparsers) -> None:
    drain = command(
        actions,
        "drain",
        _drain,
        "move everything off a node's disks, so that the node can be removed",
        examples=["wormfs node drain server-3 --watch", "wormfs node drain server-3 --cancel"],
    )
    drain.add_argument("nodes", nargs="+", metavar="NAME", help="as `wormfs node list` shows it")
    add_job_options(drain)


def _drain(arguments: argparse.Namespace) -> int:
    names = dict.fromkeys(arguments.nodes)
    requests = [cluster_pb2.StartJobRequest(kind=job_pb2.JOB_KIND_DRAIN, node=name) for name in names]
    return run_job(target_of(arguments), arguments, *requests)
