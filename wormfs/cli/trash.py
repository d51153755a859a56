"""`wormfs trash`: shows and empties the trash, and sets how long it keeps deleted files."""

import argparse
import os
import stat
import sys
from collections.abc import Iterable

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.habits import add_json, add_yes, for_each, report
from wormfs.cli.output import printable, table, time_text
from wormfs.cli.parsing import Subparsers, argument, command, command_with_actions, positive_int
from wormfs.cli.paths import share_places_of
from wormfs.cli.progress import Progress
from wormfs.client.calls import Target, call_master, master_map
from wormfs.client.gateway import open_gateway
from wormfs.core.errors import InvalidError, NotFoundError, UnavailableError
from wormfs.core.features import Feature, check_enabled
from wormfs.core.limits import TRASH_KEEP_MAX_S, TRASH_LIST_MAX
from wormfs.core.values.amounts import parse_duration_s
from wormfs.core.wording import counted, human_bytes
from wormfs.fs.replication.changes import REPLY_TIMEOUT_S
from wormfs.fs.tree import clean_path
from wormfs.rpc import methods
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import trash_pb2 as pb
from wormfs.settings.kinds import ValueKind

_OFF, _CLUSTER = "off", "cluster"
_UNITS = (("d", 86400), ("h", 3600), ("m", 60), ("s", 1))


def add_parsers(subparsers: Subparsers) -> None:
    """Add `trash list`, `status`, `set`, `remove` and `empty`."""
    actions = command_with_actions(subparsers, "trash")
    examples = ["wormfs trash list", "wormfs trash list /mnt/wormfs/photos --limit 1000"]
    listing = command(actions, "list", _list, "list what was deleted, the newest first", examples=examples)
    listing.add_argument("path", nargs="?", metavar="PATH", help="only this path, and what is below it")
    listing.add_argument(
        "--limit", type=positive_int(TRASH_LIST_MAX), default=100, metavar="COUNT", help="default: 100"
    )
    summary = "show how long deleted files are kept, and how much the trash has"
    status = command(actions, "status", _status, summary, examples=["wormfs trash status"])
    examples = ["wormfs trash set 24h", "wormfs trash set 7d --share home", "wormfs trash set off --share ci"]
    setting = command(actions, "set", _set, "set how long deleted files are kept", examples=examples)
    setting.add_argument(
        "time", type=_keep, metavar="TIME", help=f"up to 365d; {_OFF}; or for a share: {_CLUSTER}"
    )
    setting.add_argument("--share", nargs="+", metavar="NAME", help="for these shares; else for the cluster")
    add_yes(setting, "also if the trash has older entries, which are then lost")
    summary = "remove deleted paths from the trash for good, with all below them"
    examples = ["wormfs trash remove /photos/2026 /keys/old.pem --yes"]
    removing = command(actions, "remove", _remove, summary, examples=examples)
    removing.add_argument("paths", nargs="+", metavar="PATH", help="all versions of it go")
    summary = "remove all that is in the trash for good"
    examples = ["wormfs trash empty --yes", "wormfs trash empty --share home --yes"]
    emptying = command(actions, "empty", _remove, summary, examples=examples)
    emptying.set_defaults(paths=[])
    for parser in (listing, removing, emptying):
        parser.add_argument(
            "--share", default="", metavar="NAME", help="only in this share; paths begin there"
        )
    for parser in (removing, emptying):
        add_yes(parser, "needed: nothing brings these entries back")
    for parser in (listing, status, setting, removing, emptying):
        add_json(parser)
        add_cluster_options(parser)


def parse_time_s(value: object) -> int:
    """Whole seconds up to the longest time of the trash. Raises ValueError."""
    time_s = parse_duration_s(value)
    if not (0 <= time_s <= TRASH_KEEP_MAX_S and time_s.is_integer()):
        raise ValueError(f"it must be whole seconds, and at most {TRASH_KEEP_MAX_S // 86400} days")
    return int(time_s)


def _parse_keep(value: object) -> int | None:
    return None if value == _CLUSTER else 0 if value == _OFF else parse_time_s(value)


_keep = argument(ValueKind(f"a time such as 24h or 7d, {_OFF}, or {_CLUSTER}", _parse_keep))


def _time_text(time_s: int) -> str:
    unit, length_s = next(
        each for each in _UNITS if time_s % each[1] == 0 and (each[1], time_s) != (86400,) * 2
    )
    return f"{time_s // length_s}{unit}" if time_s else _OFF


def _with_trash(target: Target) -> Target:
    """Raises NotSupportedError during an upgrade: an older master would not know the request."""
    check_enabled(Feature.TRASH, master_map(target).features)
    return target


def entry_table(entries: Iterable[pb.TrashEntry]) -> str:
    """One line for each entry."""
    rows = [
        [
            str(each.id),
            time_text(each.deleted_ns),
            str(each.uid),
            "-" if stat.S_ISDIR(each.mode) else human_bytes(each.size_bytes),
            printable(each.path) + "/" * stat.S_ISDIR(each.mode) + " (replaced)" * each.replaced,
        ]
        for each in entries
    ]
    return table(["ID", "DELETED", "OWNER", "SIZE", "PATH"], rows, right=frozenset({0, 2, 3}))


def _list(arguments: argparse.Namespace) -> int:
    target, share, paths = share_places_of(arguments, [arguments.path] if arguments.path else [])
    request = pb.ListTrashRequest(
        path=clean_path(paths[0] if paths else "/"), share=share, limit=arguments.limit
    )
    reply = call_master(_with_trash(target), methods.TRASH_LIST_TRASH, request)
    if reply.complete and not reply.entries:
        return report(arguments, to_plain(reply), "Nothing here. `wormfs trash status` says what is kept.")
    if not (reply.complete or arguments.json):
        print("There may be more entries: raise --limit, or give a longer path.", file=sys.stderr)
    return report(arguments, to_plain(reply), entry_table(reply.entries))


def _status(arguments: argparse.Namespace) -> int:
    target = _with_trash(target_of(arguments))
    return _report(arguments, call_master(target, methods.TRASH_GET_TRASH_STATUS, pb.GetTrashStatusRequest()))


def _report(arguments: argparse.Namespace, status: pb.TrashStatus) -> int:
    rows = [
        [
            each.share or "(cluster)",
            _time_text(each.keep_s) + " (cluster)" * bool(each.share and not each.own),
            f"{each.entries:,}",
            human_bytes(each.size_bytes),
            time_text(each.oldest_ns) if each.oldest_ns else "-",
        ]
        for each in status.shares
    ]
    lines = [table(["SHARE", "KEEPS FOR", "ENTRIES", "SIZE", "OLDEST"], rows, right=frozenset({2, 3}))]
    if status.shortage:
        lines.append(f"The trash drops entries before their time, because {status.shortage}.")
    return report(arguments, to_plain(status), *lines)


def _set(arguments: argparse.Namespace) -> int:
    target = _with_trash(target_of(arguments))

    def set_one(share: str) -> None:
        request = pb.SetTrashRequest(share=share, keep_s=arguments.time, confirmed=arguments.yes)
        call_master(target, methods.TRASH_SET_TRASH, request)

    if "" in (arguments.share or ()):
        raise InvalidError("a share's name is not empty: leave out --share to set the cluster's time")
    for_each(arguments.share or [""], set_one)
    return _report(arguments, call_master(target, methods.TRASH_GET_TRASH_STATUS, pb.GetTrashStatusRequest()))


def _remove(arguments: argparse.Namespace) -> int:
    target, share, given = share_places_of(arguments, arguments.paths)
    paths, counts = [os.fsdecode(clean_path(each)) for each in given], list[int]()
    if not arguments.yes:
        raise InvalidError("what is removed from the trash is lost for good: confirm with --yes")

    def remove(path: str) -> None:
        request, last = pb.EmptyTrashRequest(path=os.fsencode(path), share=share), pb.EmptyTrashProgress()
        for last in gateway.stream(methods.TRASH_EMPTY_TRASH, request, timeout_s=REPLY_TIMEOUT_S):
            progress.update(sum(counts) + last.removed)
        if not last.end:
            raise UnavailableError("the removal was interrupted: run the command again")
        if path and not last.removed:
            raise NotFoundError(f"{printable(request.path)}: it is not in the trash; see `wormfs trash list`")
        counts.append(last.removed)

    with open_gateway(_with_trash(target)) as gateway:
        try:
            with Progress("removing", unit="entries") as progress:
                return for_each(paths or [""], remove)
        finally:
            if counts:
                text = f"removed {counted(sum(counts), 'entry', 'entries')} for good"
                report(arguments, {"removed": sum(counts)}, text)
