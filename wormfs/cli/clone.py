"""`wormfs clone`: a writable copy of a tree, which the master makes without moving any data."""

import argparse
import os
import sys

from wormfs.cli.connection import add_cluster_options
from wormfs.cli.habits import SEE_API, add_json
from wormfs.cli.output import print_json, printable
from wormfs.cli.parsing import Subparsers, command
from wormfs.cli.paths import places_of
from wormfs.cli.progress import Progress
from wormfs.client.gateway import GrpcConnection, open_gateway
from wormfs.core.errors import UnavailableError
from wormfs.core.wording import counted
from wormfs.fs.replication.changes import REPLY_TIMEOUT_S
from wormfs.rpc import methods
from wormfs.rpc.methods import Method, Request
from wormfs.rpc.v1 import snapshots_pb2 as pb


def add_parsers(subparsers: Subparsers) -> None:
    """Add `clone`."""
    parser = command(
        subparsers,
        "clone",
        _clone,
        examples=["wormfs clone /vm/base /vm/test", "wormfs clone /db/.snapshots/monday /db-of-monday"],
    )
    parser.add_argument("source", metavar="SRC", help="a directory or a file; also one in a snapshot")
    parser.add_argument("target", metavar="DST", help="a path that does not exist yet")
    add_json(parser, text=SEE_API)
    add_cluster_options(parser)


def _clone(arguments: argparse.Namespace) -> int:
    cluster, (source, target) = places_of(arguments, [arguments.source, arguments.target])
    request = pb.CloneRequest(source=os.fsencode(source), target=os.fsencode(target))
    with open_gateway(cluster) as gateway:
        return follow_copy(gateway, methods.SNAPSHOTS_CLONE, request, "cloned", as_json=arguments.json)


def follow_copy(
    gateway: GrpcConnection,
    method: Method[Request, pb.CopyProgress],
    request: Request,
    done: str,
    *,
    as_json: bool,
) -> int:
    """Run a clone or a restore, show how it goes, and return the exit code. `done`: the verb for the end."""
    last, problems = run_copy(gateway, method, request, is_quiet=as_json)
    if as_json:
        print_json(
            {"compared": last.compared, "changed": last.changed, "problems": problems, "before": last.before}
        )
    else:
        failed = f"; {counted(len(problems), 'path')} failed" if problems else ""
        print(f"{done} {counted(last.changed, 'path')}{failed}")
    return 1 if problems else 0


def run_copy(
    gateway: GrpcConnection, method: Method[Request, pb.CopyProgress], request: Request, *, is_quiet: bool
) -> tuple[pb.CopyProgress, list[str]]:
    """Run a clone or a restore with a progress bar. Returns its last report, and all problems."""
    last = pb.CopyProgress()
    problems: list[str] = []
    with Progress("copying", unit="paths") as progress:
        for report in gateway.stream(method, request, timeout_s=REPLY_TIMEOUT_S):
            if report.before != last.before and not is_quiet:
                print(f"the snapshot {report.before} keeps the files as they were before", flush=True)
            last = report
            progress.update(report.compared)
            problems += report.problems
            for problem in (*report.warnings, *report.problems):
                print(f"wormfs: {printable(problem.encode())}", file=sys.stderr)
    if not last.end:
        raise UnavailableError(f"the copy ended after {counted(last.changed, 'path')}, and is not complete")
    return last, problems
