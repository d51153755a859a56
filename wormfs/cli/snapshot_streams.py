"""`wormfs snapshot send` and `receive`: a snapshot, or what changed since an earlier one, as a stream."""

import argparse
import os
import sys
from contextlib import ExitStack

import trio

from wormfs.cli.connection import add_cluster_options
from wormfs.cli.habits import add_json, report
from wormfs.cli.output import printable
from wormfs.cli.parsing import Subparsers, command
from wormfs.cli.paths import add_snapshot_share, snapshot_place
from wormfs.cli.progress import Progress
from wormfs.client.calls import master_map, share_path
from wormfs.client.gateway import open_gateway
from wormfs.core.errors import InvalidError, NotFoundError
from wormfs.fs.replication.receiver import (
    SnapshotOwner,
    SnapshotReceiver,
    prepare,
    receipt_of,
    snapshot_names,
)
from wormfs.fs.replication.sender import SnapshotSender, spool_changes, stream_head
from wormfs.fs.tree import clean_path, open_tree

SHARE_HELP = "paths begin at this share, and its own snapshots come before those of the cluster"


def add_parser(actions: Subparsers) -> None:
    """Add `snapshot send` and `receive`."""
    parser = command(
        actions,
        "send",
        _send,
        "write a snapshot to standard output, for `snapshot receive` on another cluster",
        examples=[
            "wormfs snapshot send monday | ssh backup wormfs snapshot receive /copy",
            "wormfs snapshot send --since monday tuesday | ssh backup wormfs snapshot receive /copy",
            "wormfs snapshot send tuesday --path /photos | zstd > photos.wormfs.zst",
        ],
    )
    parser.add_argument("name", metavar="NAME")
    parser.add_argument(
        "--since", default="", metavar="OLD", help="send only what changed since this snapshot"
    )
    parser.add_argument("--path", default="/", help="send this directory only")
    parser.add_argument(
        "--resume", default="", metavar="TOKEN", help="go on where `snapshot receive` stopped"
    )
    parser.add_argument(
        "--without-retention", action="store_true", help="leave out retention rules, locks and legal holds"
    )
    add_snapshot_share(parser, SHARE_HELP)
    add_cluster_options(parser)
    parser = command(
        actions,
        "receive",
        _receive,
        "make a directory equal to the snapshot on standard input, and take a snapshot of that name",
        examples=[
            "ssh main wormfs snapshot send --since monday tuesday | wormfs snapshot receive /copy",
            "wormfs snapshot receive /copy --token   # after a break: for `snapshot send --resume`",
        ],
    )
    parser.add_argument(
        "path", nargs="?", metavar="PATH", help="empty or missing, the first time (the path that was sent)"
    )
    parser.add_argument(
        "--name", default="", help="of the snapshot here (the name that it has at the sender)"
    )
    parser.add_argument("--token", action="store_true", help="only print where an interrupted receive stands")
    parser.add_argument("--yes", action="store_true", help="confirm the stream's locks in compliance mode")
    add_snapshot_share(parser, "PATH begins at this share, and the snapshot here belongs to it")
    add_cluster_options(parser)
    add_json(parser)


def _send(arguments: argparse.Namespace) -> int:
    if sys.stdout.isatty():
        raise InvalidError("the stream is binary: pipe it to `wormfs snapshot receive`, or into a file")
    target, share, path = snapshot_place(arguments, arguments.path)
    with open_gateway(target) as gateway, ExitStack() as stack:
        cluster_id = master_map(target).cluster_id
        head = stream_head(
            gateway, clean_path(path), arguments.name, arguments.since, arguments.resume, share
        )
        head.cluster_id = cluster_id
        with Progress("comparing", unit="paths") as progress:
            changes = stack.enter_context(
                spool_changes(gateway, head, progress.update, with_retention=not arguments.without_retention)
            )
        with Progress("sending") as progress:
            trio.run(SnapshotSender(gateway, changes, sys.stdout.buffer, progress.advance).run, target)
    return 0


def _receive(arguments: argparse.Namespace) -> int:
    target, share, given = snapshot_place(arguments, arguments.path or "/")
    owner = SnapshotOwner(share, share_path(target, share))

    def whole(below: bytes) -> bytes:
        return clean_path(owner.top + clean_path(below))

    with open_gateway(target) as gateway, open_tree(target) as tree:
        if arguments.token:
            last = receipt_of(tree, whole(os.fsencode(given)))
            if last is None or not last.is_cut_off(snapshot_names(gateway, last.share)):
                raise NotFoundError(f"no receive into {arguments.path or '/'} is interrupted")
            return report(arguments, {"token": last.token}, last.token)
        if sys.stdin.isatty():
            raise InvalidError("pipe the output of `wormfs snapshot send` into this command")
        receiver = SnapshotReceiver(gateway, tree, sys.stdin.buffer, confirmed=arguments.yes)
        head = receiver.head
        path = whole(os.fsencode(given) if arguments.path else head.path)
        with Progress("comparing", unit="paths") as progress:
            receipt = prepare(
                gateway, tree, head, path, arguments.name or head.snapshot.name, progress.update, owner
            )
        with Progress("receiving") as progress:
            receiver.receive(target, path, receipt, progress.update)
    return report(
        arguments,
        {"received": head.snapshot.name, "path": os.fsdecode(path), "snapshot": receipt.name},
        f"received {head.snapshot.name} into {printable(path)}; the snapshot {receipt.name} keeps it",
    )
