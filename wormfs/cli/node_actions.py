"""`wormfs node`: the list of its actions, and `drain`, `remove` and `readdress`.

node.py has the options of `wormfs-node`.
"""

import argparse
import os
import sys
import time
from pathlib import Path

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.habits import add_json, add_yes, report, report_each, types_yes
from wormfs.cli.jobs import LOOK_S, MASTER_S, add_job_options, run_job
from wormfs.cli.node_maintenance import add_maintenance_parsers, add_ready_parser
from wormfs.cli.parsing import Subparsers, argument, command, command_with_actions
from wormfs.cli.security import ca_key_warning
from wormfs.cli.status import add_node_list_parser
from wormfs.client.calls import Target, call_master
from wormfs.core.auth.identities import owner_of
from wormfs.core.errors import InvalidError, WormError
from wormfs.core.wording import escaped
from wormfs.node.setup.files import SYSTEM_FILE, NodeUnit
from wormfs.node.setup.readdress import readdress_client, readdress_server
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2, enrollment_pb2, job_pb2, servers_pb2
from wormfs.settings.kinds import ADDRESS, list_of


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


# --- remove and readdress -------------------------------------------------------------------------


def add_change_parsers(actions: Subparsers) -> None:
    """Add `remove` and `readdress` to the actions of `node`."""
    remove = command(
        actions,
        "remove",
        _remove,
        "take a server out for good, dead or alive: its chunks, its etcd member and its identity",
        examples=["wormfs node remove server-2", "wormfs node remove server-2 --cancel"],
    )
    remove.add_argument("nodes", nargs="+", metavar="NAME", help="as `wormfs node list` shows it")
    remove.add_argument("--cancel", action="store_true", help="end a removal that is under way")
    remove.add_argument("--no-wait", action="store_true", help="return at once; the master goes on")
    add_yes(remove, "do not ask on a terminal")
    add_cluster_options(remove)
    readdress = command(
        actions,
        "readdress",
        _readdress,
        "tell this server or client the servers' new addresses; run it on each machine, in any order",
        examples=[
            "wormfs node readdress 10.1.0.1 10.1.0.2 10.1.0.3",
            "wormfs node readdress fs1.example.com fs2.example.com",
        ],
    )
    readdress.add_argument(
        "servers",
        type=argument(list_of(ADDRESS)),
        nargs="+",
        metavar="HOST[:PORT]",
        help="new addresses of servers",
    )
    readdress.add_argument(
        "--address", type=argument(ADDRESS), metavar="HOST", help="this server's (found among them)"
    )
    readdress.add_argument("--node-config", type=Path, metavar="FILE", help=f"of a server ({SYSTEM_FILE})")
    readdress.add_argument("--config", type=Path, metavar="FILE", help="the client.yaml of a client")
    add_json(remove, readdress)


def _remove(arguments: argparse.Namespace) -> int:
    target = target_of(arguments)
    if arguments.cancel:
        return report_each(arguments, arguments.nodes, lambda name: _cancel(target, name), "cancelled")
    if not arguments.yes and sys.stdin.isatty():
        print(f"Remove {', '.join(arguments.nodes)} for good?", file=sys.stderr)
        if not types_yes():
            raise InvalidError("nothing was changed")

    identities = call_master(
        target, m.ENROLLMENT_GET_IDENTITIES, enrollment_pb2.GetIdentitiesRequest(), patience_s=MASTER_S / 4
    )

    def remove(name: str) -> str:
        request = servers_pb2.RemoveNodeRequest(name=name)
        job = call_master(target, m.SERVERS_REMOVE_NODE, request, patience_s=MASTER_S / 4).job
        if identities.authorities and not owner_of(name):
            print(ca_key_warning(escaped(name)), file=sys.stderr)
        if arguments.no_wait and job.state == job_pb2.JOB_STATE_RUNNING:
            return f"{name} is being removed: `wormfs status` says how far that is"
        _wait(target, job)
        return f"{name} is removed"

    return report_each(arguments, arguments.nodes, remove)


def _wait(target: Target, job: job_pb2.Job) -> None:
    """The job's row goes with the last of its disks."""
    said, done = "", job_pb2.Job(state=job_pb2.JOB_STATE_DONE)
    while job.state == job_pb2.JOB_STATE_RUNNING:
        if job.problem not in ("", said):
            said = job.problem
            print(f"{escaped(said)} ...", file=sys.stderr)
        time.sleep(LOOK_S)
        jobs = call_master(
            target, m.CLUSTER_LIST_JOBS, cluster_pb2.ListJobsRequest(), patience_s=MASTER_S
        ).jobs
        same = (
            each.job for each in jobs if (each.job.number, each.job.began_ns) == (job.number, job.began_ns)
        )
        job = next(same, done)
    if job.state == job_pb2.JOB_STATE_CANCELLED:
        raise WormError(f"the removal of {job.found[0]} was cancelled")


def _cancel(target: Target, name: str) -> str:
    call_master(target, m.SERVERS_REMOVE_NODE, servers_pb2.RemoveNodeRequest(name=name, cancel=True))
    return f"{name} stays in the cluster"


def _readdress(arguments: argparse.Namespace) -> int:
    servers = list(dict.fromkeys(each for given in arguments.servers for each in given))
    if any(each.startswith("unix:") for each in (*servers, arguments.address or "")):
        raise InvalidError("name hosts, not unix sockets")
    file = Path(os.path.abspath(arguments.node_config or SYSTEM_FILE))
    if not arguments.node_config and (arguments.config or not file.exists()):
        file = readdress_client(servers, arguments.config)
        text = f"{file} has the new addresses; running mounts find them, too"
        return report(arguments, {"config": str(file), "servers": servers}, text)
    if not file.exists():
        raise InvalidError(f"{file} does not exist")
    config, service = readdress_server(file, servers, arguments.address or ""), NodeUnit(file)
    if service.is_managed:
        service.start()
    then = "its node restarts" if service.is_managed else f"start `{service.start_command}`"
    return report(
        arguments,
        {"name": config.name, "address": config.address, "servers": servers},
        f"{config.name} is at {config.address} now: {then}; `wormfs node ready --wait 5m` waits for all",
    )
