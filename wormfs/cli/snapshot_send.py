"""`wormfs snapshot send`: a snapshot, or what changed since an earlier one, as a stream."""

import argparse
import sys
import tempfile

import trio

from wormfs.cli.connection import add_cluster_options
from wormfs.cli.parsing import Subparsers, command
from wormfs.cli.paths import places_of
from wormfs.cli.progress import Progress
from wormfs.client.calls import master_map
from wormfs.client.gateway import open_gateway
from wormfs.core.errors import InvalidError
from wormfs.fs.replication.retention import RetentionSpool
from wormfs.fs.replication.sender import (
    SnapshotSender,
    snapshot_named,
    spool_changes,
)
from wormfs.fs.replication.stream import place_in
from wormfs.fs.tree import clean_path
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamHead


def add_parser(actions: Subparsers) -> None:
    """Add `snapshot send`."""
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
    add_cluster_options(parser)


def _send(arguments: argparse.Namespace) -> int:
    if sys.stdout.isatty():
        raise InvalidError("the stream is binary: pipe it to `wormfs snapshot receive`, or into a file")
    target, (path,) = places_of(arguments, [arguments.path])
    with (
        open_gateway(target) as gateway,
        tempfile.TemporaryFile() as spool,
        tempfile.TemporaryFile() as locks,
    ):
        head = StreamHead(cluster_id=master_map(target).cluster_id, path=clean_path(path))
        head.snapshot.CopyFrom(snapshot_named(gateway, arguments.name))
        if arguments.since:
            head.since.CopyFrom(snapshot_named(gateway, arguments.since))
        if arguments.resume:
            head.start.CopyFrom(place_in(arguments.resume, head.since.taken_ns, head.snapshot.taken_ns))
        if arguments.without_retention:
            head.snapshot.ClearField("lock")
        retention = None if arguments.without_retention else RetentionSpool(head, locks)
        with Progress("comparing", unit="paths") as progress:
            bases, names = spool_changes(gateway, head, spool, progress.update, retention)
        with Progress("sending") as progress:
            trio.run(
                SnapshotSender(gateway, head, bases, sys.stdout.buffer, progress.advance).run,
                target,
                spool,
                names,
                retention,
            )
    return 0
