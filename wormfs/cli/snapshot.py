"""`wormfs snapshot`: the files of a share, or all files, as they were at one moment."""

import argparse
import os
import sys
from collections.abc import Sequence
from functools import partial

from wormfs.cli import snapshot_streams
from wormfs.cli.clone import follow_copy
from wormfs.cli.connection import add_cluster_options
from wormfs.cli.habits import SEE_API, add_json, report, report_each
from wormfs.cli.output import print_json, printable, table, time_text
from wormfs.cli.parsing import Subparsers, command, command_with_actions, positive_int
from wormfs.cli.paths import add_snapshot_share, argument_text, snapshot_place, snapshot_target
from wormfs.cli.progress import Progress
from wormfs.cli.retention_text import lock_text
from wormfs.client.calls import call_master, master_map
from wormfs.client.gateway import open_gateway
from wormfs.core.errors import InvalidError
from wormfs.core.features import Feature, check_enabled
from wormfs.core.namespace.snapshots import SHARE_LIMIT, SNAPSHOTS_MAX
from wormfs.core.wording import counted, escaped, human_bytes
from wormfs.fs.replication.changes import changes_between, lines_of, list_snapshots
from wormfs.rpc import methods
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import snapshots_pb2 as pb

_SIGNS = {"added": "+", "removed": "-", "modified": "M", "renamed": "R"}
_INCOMPLETE = "it may lack data that was not synced, because a client could not flush or did not answer"


def add_parsers(subparsers: Subparsers) -> None:
    """Add `snapshot` with its actions."""
    actions = command_with_actions(subparsers, "snapshot")
    parsers = [*_add_keeping_parsers(actions), *_add_setting_parsers(actions)]
    for parser in parsers:
        add_snapshot_share(parser, "of this share (default: of the whole cluster)")
        add_cluster_options(parser)
    add_json(*parsers, *_add_tree_parsers(actions), text=SEE_API)
    snapshot_streams.add_parser(actions)


def _add_keeping_parsers(actions: Subparsers) -> list[argparse.ArgumentParser]:
    create = command(
        actions,
        "create",
        _create,
        "keep a share, or all files, as they are now; each directory shows them in .snapshots/NAME",
        examples=[
            "wormfs snapshot create before-upgrade --share photos",
            "ls /mnt/wormfs/photos/.snapshots/before-upgrade",
        ],
    )
    create.add_argument("name", nargs="?", default="", metavar="NAME", help="(made from the time)")
    create.add_argument("--note", default="", metavar="TEXT", help="a line that `snapshot list` shows")
    listing = command(
        actions,
        "list",
        _list,
        "list snapshots with what removing each would free, and the schedule",
        examples=["wormfs snapshot list --share photos", "wormfs snapshot list --all"],
    )
    listing.add_argument("--all", action="store_true", help="those of the cluster and of all shares")
    remove = command(
        actions,
        "remove",
        _remove,
        "remove snapshots; their space is freed in the background",
        examples=["wormfs snapshot remove monday tuesday", "wormfs snapshot remove --all --share old"],
        alias="delete",
    )
    remove.add_argument("names", nargs="*", metavar="NAME")
    remove.add_argument("--all", action="store_true", help="all that the share has, and its schedule")
    return [create, listing, remove]


def _add_setting_parsers(actions: Subparsers) -> list[argparse.ArgumentParser]:
    schedule = command(
        actions,
        "schedule",
        _schedule,
        "take snapshots regularly, and keep the newest ones of each period",
        examples=[
            "wormfs snapshot schedule hourly=24,daily=30 --share photos",
            "wormfs snapshot schedule 10m=36   # a trash of six hours",
            "wormfs snapshot schedule off      # the snapshots stay",
        ],
    )
    schedule.add_argument(
        "schedule",
        metavar="PERIOD=COUNT,...",
        help="periods: hourly, daily, weekly, monthly, or a time such as 15m; or off",
    )
    limit = command(
        actions,
        "limit",
        _limit,
        "set how many snapshots a share may have",
        examples=["wormfs snapshot limit 500 --share photos"],
    )
    limit.add_argument(
        "limit", type=positive_int(SNAPSHOTS_MAX), metavar="COUNT", help=f"a new share may have {SHARE_LIMIT}"
    )
    return [schedule, limit]


def _add_tree_parsers(actions: Subparsers) -> list[argparse.ArgumentParser]:
    diff = command(
        actions,
        "diff",
        _diff,
        "list the paths that were added (+), removed (-), modified (M) or renamed (R)",
        examples=["wormfs snapshot diff monday", "wormfs snapshot diff monday tuesday --path /photos"],
    )
    diff.add_argument("old", metavar="OLD")
    diff.add_argument("new", nargs="?", default="", metavar="NEW", help="(the files as they are now)")
    diff.add_argument("--path", default="/", help="compare this directory only")
    restore = command(
        actions,
        "restore",
        _restore,
        "make a path what it is in a snapshot; a new snapshot keeps what was there before",
        examples=[
            "wormfs snapshot restore monday /photos/2026",
            "wormfs snapshot restore monday / --share photos",
        ],
    )
    restore.add_argument("name", metavar="NAME")
    restore.add_argument("path", metavar="PATH", help="from the cluster's root or below a mount")
    for parser in (diff, restore):
        add_snapshot_share(parser, snapshot_streams.SHARE_HELP)
        add_cluster_options(parser)
    return [diff, restore]


def _create(arguments: argparse.Namespace) -> int:
    target, share = snapshot_target(arguments), arguments.share
    request = pb.CreateSnapshotRequest(
        name=argument_text(arguments.name), share=share, note=argument_text(arguments.note)
    )
    if request.note:
        check_enabled(Feature.SHARE_SNAPSHOTS, master_map(target).features)
    snapshot = call_master(target, methods.SNAPSHOTS_CREATE_SNAPSHOT, request)
    where = f"every directory{f' of {share}' if share else ''}"
    text = f"took {snapshot.name}; {where} shows it in .snapshots/{snapshot.name}"
    if snapshot.incomplete:
        remedy = "see `wormfs status` and `wormfs client list`, and take another one"
        print(f"wormfs: warning: {snapshot.name} is incomplete: {_INCOMPLETE}; {remedy}", file=sys.stderr)
    return report(arguments, to_plain(snapshot), text)


def _remove(arguments: argparse.Namespace) -> int:
    names, share = list(map(argument_text, arguments.names)), arguments.share
    if arguments.all == bool(names) or (arguments.all and not share):
        raise InvalidError("name the snapshots to remove, or give --all with --share")
    target = snapshot_target(arguments)
    if arguments.all:
        left = call_master(target, methods.SNAPSHOTS_SET_SCHEDULE, pb.SetScheduleRequest(share=share))
        names = [each.name for each in left.snapshots]

    def remove(name: str) -> str:
        call_master(
            target, methods.SNAPSHOTS_DELETE_SNAPSHOT, pb.DeleteSnapshotRequest(name=name, share=share)
        )
        return f"removed {name}"

    return report_each(arguments, names, remove)


def _list(arguments: argparse.Namespace) -> int:
    if arguments.all and arguments.share:
        raise InvalidError("give either --all or --share")
    target = snapshot_target(arguments)
    request = pb.ListSnapshotsRequest(share=arguments.share, all_shares=arguments.all, with_sizes=True)
    reply = list_snapshots(partial(call_master, target), request)
    if arguments.json:
        print_json([to_plain(each) for each in reply.snapshots])
        return 0
    option = f" --share {arguments.share}" if arguments.share else ""
    empty = f"there are no snapshots: `wormfs snapshot create{option}` takes one"
    if reply.of_shares and not arguments.all:
        empty = "there are no snapshots of the whole cluster"
    print(_table(reply.snapshots) if reply.snapshots else empty)
    if reply.schedule:
        print(f"schedule: {reply.schedule}")
    if arguments.share:
        print(f"limit: {counted(reply.limit, 'snapshot')}")
    elif reply.of_shares and not arguments.all:
        print(f"shares have {counted(reply.of_shares, 'snapshot')}: see --share and --all")
    if reply.purging:
        print(f"the space of {counted(reply.purging, 'deleted snapshot')} is being freed")
    return 0


def _table(snapshots: Sequence[pb.Snapshot]) -> str:
    columns = {
        "SNAPSHOT": [each.name for each in snapshots],
        "TAKEN": [time_text(each.taken_ns) for each in snapshots],
        "PERIOD": [each.period or "-" for each in snapshots],
    }
    if any(each.HasField("lock") for each in snapshots):
        columns["LOCK"] = [lock_text(each.lock) for each in snapshots]
    if any(each.share for each in snapshots):
        columns["SHARE"] = [each.share or "-" for each in snapshots]
    if any(each.incomplete for each in snapshots):
        columns["STATE"] = ["incomplete" if each.incomplete else "-" for each in snapshots]
    columns["FREES"] = [
        human_bytes(each.frees_bytes) if each.HasField("frees_bytes") else "?" for each in snapshots
    ]
    right = frozenset({len(columns) - 1})
    if any(each.note for each in snapshots):
        columns["NOTE"] = [escaped(each.note) for each in snapshots]
    text = table(list(columns), list(map(list, zip(*columns.values(), strict=True))), right=right)
    if "STATE" in columns:
        text += f"\nincomplete: {_INCOMPLETE}"
    return text + ("\n?: still being counted; list them again later" if "?" in columns["FREES"] else "")


def _schedule(arguments: argparse.Namespace) -> int:
    schedule = "" if arguments.schedule == "off" else argument_text(arguments.schedule)
    request = pb.SetScheduleRequest(schedule=schedule, share=arguments.share)
    reply = call_master(snapshot_target(arguments), methods.SNAPSHOTS_SET_SCHEDULE, request)
    text = f"schedule: {reply.schedule or 'off; the snapshots that it took stay'}"
    return report(arguments, {"schedule": reply.schedule}, text)


def _limit(arguments: argparse.Namespace) -> int:
    if not arguments.share:
        raise InvalidError(f"add --share: the whole cluster can always have {SNAPSHOTS_MAX} snapshots")
    request = pb.SetSnapshotLimitRequest(share=arguments.share, limit=arguments.limit)
    reply = call_master(snapshot_target(arguments), methods.SNAPSHOTS_SET_LIMIT, request)
    text = f"{arguments.share} may have {counted(reply.limit, 'snapshot')}, and has {len(reply.snapshots)}"
    return report(arguments, {"limit": reply.limit}, text)


def _restore(arguments: argparse.Namespace) -> int:
    target, share, path = snapshot_place(arguments, arguments.path)
    request = pb.RestoreRequest(name=argument_text(arguments.name), path=os.fsencode(path), share=share)
    with open_gateway(target) as gateway:
        return follow_copy(gateway, methods.SNAPSHOTS_RESTORE, request, "restored", as_json=arguments.json)


def _diff(arguments: argparse.Namespace) -> int:
    target, share, path = snapshot_place(arguments, arguments.path)
    old, new = argument_text(arguments.old), argument_text(arguments.new)
    request = pb.DiffRequest(old=old, new=new, path=os.fsencode(path), share=share, follow_moves=True)
    with open_gateway(target) as gateway, Progress("comparing", unit="paths") as progress:
        lines = list(lines_of(changes_between(gateway, request, progress.update)))

    def whole(below: bytes) -> bytes:
        return os.path.normpath(os.path.join(b"/", request.path, below))

    if arguments.json:
        print_json(
            [
                {
                    "change": line.kind,
                    "path": os.fsdecode(whole(line.path)),
                    "is_directory": line.is_directory,
                    "old_path": os.fsdecode(whole(line.old_path)) if line.old_path else "",
                }
                for line in lines
            ]
        )
        return 0
    for line in lines:
        shown = [
            printable(os.path.join(whole(each), b"") if line.is_directory else whole(each))
            for each in (line.old_path, line.path)
        ]
        print(_SIGNS[line.kind], " -> ".join(shown) if line.old_path else shown[1])
    return 0
