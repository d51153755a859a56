"""`wormfs workers`: what the master does in the background, and whether it fails."""

import argparse

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.output import print_json, table
from wormfs.cli.parsing import Subparsers, command
from wormfs.client.calls import call_master
from wormfs.core.escaping import escaped
from wormfs.core.wording import human_time
from wormfs.rpc import methods
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import cluster_pb2


def add_parsers(subparsers: Subparsers) -> None:
    """Add `workers`."""
    examples = ["wormfs workers", "wormfs workers --json | jq '.workers[] | select(.state == \"failing\")'"]
    parser = command(subparsers, "workers", _workers, examples=examples)
    parser.add_argument("--json", action="store_true", help="for programs; the fields are in cluster.proto")
    add_cluster_options(parser)


def _workers(arguments: argparse.Namespace) -> int:
    reply = call_master(target_of(arguments), methods.CLUSTER_LIST_WORKERS, cluster_pb2.ListWorkersRequest())
    if arguments.json:
        print_json(to_plain(reply))
        return 0
    rows = [
        [
            each.name,
            each.state,
            f"{each.round_count:,}",
            human_time(each.busy_s),
            f"{human_time(each.last_round_ago_s)} ago" if each.round_count else "-",
            ": ".join(filter(None, (each.purpose, each.progress))),
        ]
        for each in reply.workers
    ]
    print(
        table(["WORKER", "STATE", "ROUNDS", "BUSY", "LAST ROUND", "WORK"], rows, right=frozenset({2, 3, 4}))
    )
    for each in reply.workers:
        if each.last_error:
            print(f"{each.name} failed {human_time(each.last_error_ago_s)} ago: {escaped(each.last_error)}")
    return 0
