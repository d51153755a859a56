"""`wormfs retention`: files and snapshots that nobody can change or remove until a date."""

import argparse
import os
import sys
import time
from collections.abc import Iterator

from wormfs.cli.connection import add_cluster_options
from wormfs.cli.habits import for_each, types_yes
from wormfs.cli.output import print_json, printable, table
from wormfs.cli.parsing import Subparsers, argument, command, command_with_actions
from wormfs.cli.paths import add_snapshot_share, argument_text, places_of, snapshot_target
from wormfs.cli.retention_text import lock_text, rule_text
from wormfs.client.calls import Target, call_master
from wormfs.core.errors import InvalidError
from wormfs.core.model.retention import PERIOD_MAX_S, date_text
from wormfs.core.values.amounts import parse_duration_s
from wormfs.core.values.dates import parse_time_ns
from wormfs.core.wording import counted, escaped, period_text
from wormfs.rpc import methods
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import retention_pb2 as pb
from wormfs.settings.kinds import ValueKind

_MODES = {"governance": pb.RETENTION_MODE_GOVERNANCE, "compliance": pb.RETENTION_MODE_COMPLIANCE}
_CHANGES: dict[str, tuple[pb.LockAction, str, *tuple[str, ...]]] = {
    "set": (
        pb.LOCK_ACTION_SEAL,
        "give a directory a rule for its files, or lock a file or a snapshot now",
        "/records --for 7y --mode compliance   # `chmod -w` seals a file there",
        "/scans --for 90d --mode governance --quiet-period 1h",
        "/archive --recursive --until 2040-01-01 --mode governance",
        "--snapshot monday --for 30d --mode compliance --yes",
    ),
    "extend": (pb.LOCK_ACTION_EXTEND, "give a lock a later date", "/records/tax.pdf --until 2040-01-01"),
    "hold": (pb.LOCK_ACTION_HOLD, "begin a legal hold, which has no date", "--recursive /mail/anna"),
    "release": (pb.LOCK_ACTION_RELEASE, "end a legal hold; a date still holds", "--recursive /mail/anna"),
    "lift": (pb.LOCK_ACTION_LIFT, "end a governance lock early, with an audit record", "/scans/wrong.pdf"),
}


def add_parsers(subparsers: Subparsers) -> None:
    """Add `retention` with its actions."""
    actions = command_with_actions(subparsers, "retention")
    parsers = {}
    for name, (action, summary, *examples) in _CHANGES.items():
        parser = parsers[name] = command(
            actions, name, _change, summary, examples=[f"wormfs retention {name} {each}" for each in examples]
        )
        parser.set_defaults(
            lock_action=action, mode=None, period=None, until=None, quiet_period=None, yes=False
        )
        what = parser.add_mutually_exclusive_group(required=True)
        what.add_argument("path", nargs="?", metavar="PATH", help="from the cluster's root or below a mount")
        what.add_argument("--snapshot", metavar="NAME", help="a snapshot")
        add_snapshot_share(parser, "the share that the snapshot belongs to")
        parser.add_argument("-r", "--recursive", action="store_true", help="each file that is below PATH now")
    for parser in (parsers["set"], parsers["extend"]):
        when = parser.add_mutually_exclusive_group(required=True)
        when.add_argument(
            "--for", dest="period", type=_period, metavar="TIME", help="such as 30d, or 7y of 365 days"
        )
        when.add_argument("--until", type=_date, metavar="DATE", help="such as 2040-01-01; not for a rule")
        parser.add_argument("--yes", action="store_true", help="confirm compliance mode without a question")
    parsers["set"].add_argument(
        "--mode",
        required=True,
        type=str.lower,
        choices=list(_MODES),
        help="governance: an administrator can lift locks; compliance: nobody can",
    )
    parsers["set"].add_argument(
        "--quiet-period",
        type=_period,
        metavar="TIME",
        help="also seal files that nobody has written for so long",
    )
    parsers["remove"] = command(
        actions,
        "remove",
        _remove,
        "remove the rules of directories; sealed files keep their locks",
        examples=["wormfs retention remove /records"],
        alias="unset",
    )
    parsers["remove"].add_argument("paths", nargs="+", metavar="PATH")
    for name, run, summary in (
        ("show", _show, "show the lock and the rule that hold at a path"),
        ("list", _list, "list all rules, or the sealed files below a directory"),
    ):
        parsers[name] = command(actions, name, run, summary, examples=[f"wormfs retention {name} /records"])
        parsers[name].add_argument("path", nargs="?" if name == "list" else None, metavar="PATH")
    for parser in parsers.values():
        add_cluster_options(parser)
        parser.add_argument("--json", action="store_true", help="for programs; see retention.proto")


def _parse_period(value: object) -> int:
    period_s = parse_duration_s(value)
    if str(value).strip().isdecimal():  # who writes `--for 7` does not mean seconds
        raise ValueError("it needs a unit")
    if not 1 <= period_s <= PERIOD_MAX_S:
        raise ValueError("it must be from 1 second to 100 years")
    return round(period_s)


def _parse_date(value: object) -> int:
    now_ns = time.time_ns()
    if (until_ns := parse_time_ns(value, now_ns, None)) <= now_ns:
        raise ValueError("it must be in the future; --for takes a duration")
    return until_ns


_period = argument(ValueKind("a duration such as 30d or 7y", _parse_period))
_date = argument(ValueKind("a date such as 2040-01-01", _parse_date))


def _place(arguments: argparse.Namespace) -> tuple[Target, bytes]:
    target, paths = places_of(arguments, [arguments.path] if arguments.path else [])
    return target, os.fsencode(paths[0]) if paths else b""


def _retained(target: Target, path: bytes) -> pb.Retained:
    return call_master(target, methods.RETENTION_GET_RETENTION, pb.GetRetentionRequest(path=path))


def _confirms(arguments: argparse.Namespace, mode: int | None, what: str) -> bool:
    """Ask a person about compliance mode. The master refuses that mode without a confirmation."""
    if arguments.yes or mode != pb.RETENTION_MODE_COMPLIANCE or not sys.stdin.isatty():
        return bool(arguments.yes)
    span = (
        f"for {period_text(arguments.period)}" if arguments.period else f"until {date_text(arguments.until)}"
    )
    print(f"Nobody, not even an administrator, can change or remove {what} {span}.", file=sys.stderr)
    if not types_yes():
        raise InvalidError("compliance mode was not confirmed: nothing has changed")
    return True


def _change(arguments: argparse.Namespace) -> int:
    if arguments.share and not arguments.snapshot:
        raise InvalidError("--share goes with --snapshot: give a PATH from the cluster's root")
    target, path = (snapshot_target(arguments), b"") if arguments.share else _place(arguments)
    now, mode = _retained(target, path) if path else pb.Retained(), _MODES.get(arguments.mode)
    if now.is_directory and mode and not arguments.recursive:
        return _set_rule(arguments, target, path)
    if arguments.quiet_period:
        raise InvalidError("--quiet-period is part of a rule: name a directory, without --recursive")
    snapshot = argument_text(arguments.snapshot or "")
    what = printable(path) if path else f"the snapshot {escaped(snapshot)}"
    extends = arguments.lock_action == pb.LOCK_ACTION_EXTEND
    request = pb.ChangeLockRequest(
        action=arguments.lock_action,
        path=path,
        snapshot=snapshot,
        share=arguments.share,
        mode=mode,
        until_ns=arguments.until,
        period_s=arguments.period,
        recursive=arguments.recursive,
        confirmed=_confirms(arguments, now.lock.mode if extends else mode, what),
    )
    reply = call_master(target, methods.RETENTION_CHANGE_LOCK, request)
    while reply.next:
        request.after = reply.next
        page = call_master(target, methods.RETENTION_CHANGE_LOCK, request)
        reply.changed, reply.next = reply.changed + page.changed, page.next
        reply.problems.extend(page.problems)
    for problem in reply.problems:
        print(f"wormfs: {escaped(problem)}", file=sys.stderr)
    if arguments.json:
        print_json(to_plain(reply))
    else:
        print(
            f"{what}:",
            f"changed {counted(reply.changed, 'lock')}" if now.is_directory else lock_text(reply.lock),
        )
    return 1 if reply.problems else 0


def _set_rule(arguments: argparse.Namespace, target: Target, path: bytes) -> int:
    if arguments.until:
        raise InvalidError("a directory's rule needs --for; with --recursive, --until locks its files now")
    mode = _MODES[arguments.mode]
    request = pb.SetRuleRequest(
        path=path, mode=mode, period_s=arguments.period, quiet_s=arguments.quiet_period
    )
    which = "any file, old or new, that stays unwritten" if request.quiet_s else "a file that is sealed"
    request.confirmed = _confirms(arguments, mode, f"{which} below {printable(path)}")
    return _print(arguments, call_master(target, methods.RETENTION_SET_RULE, request))


def _remove(arguments: argparse.Namespace) -> int:
    target, paths = places_of(arguments, [path for path in arguments.paths if path])

    def remove(path: str) -> None:
        request = pb.SetRuleRequest(path=os.fsencode(path))
        _print(arguments, call_master(target, methods.RETENTION_SET_RULE, request))

    return for_each(paths or [""], remove)


def _show(arguments: argparse.Namespace) -> int:
    return _print(arguments, _retained(*_place(arguments)))


def _print(arguments: argparse.Namespace, found: pb.Retained) -> int:
    if arguments.json:
        print_json(to_plain(found))
        return 0
    if not found.is_directory:
        left = f" ({period_text(found.left_s)} left)" if found.left_s else ""
        print(f"{printable(found.path)}: {lock_text(found.lock)}{left}")
    if found.rule.mode:
        print(f"rule of {printable(found.rule_path)}: {rule_text(found.rule)}")
    elif found.is_directory:
        print(f"{printable(found.path)}: no rule")
    return 0


def _sealed_files(target: Target, path: bytes) -> Iterator[pb.Retained]:
    request = pb.ListSealedRequest(path=path)
    while True:
        page = call_master(target, methods.RETENTION_LIST_SEALED, request)
        yield from page.files
        if not page.next:
            return
        request.after = page.next


def _list(arguments: argparse.Namespace) -> int:
    target, path = _place(arguments)
    if not path:
        _list_rules(target, as_json=arguments.json)
    elif arguments.json:
        print_json(
            [
                {"path": os.fsdecode(each.path), "lock": to_plain(each.lock)}
                for each in _sealed_files(target, path)
            ]
        )
    else:
        for each in _sealed_files(target, path):
            print(f"{printable(each.path)}: {lock_text(each.lock)}")
    return 0


def _list_rules(target: Target, *, as_json: bool) -> None:
    reply = call_master(target, methods.RETENTION_LIST_RULES, pb.ListRulesRequest())
    if as_json:
        print_json(to_plain(reply))
        return
    rows, has = [[printable(each.path), rule_text(each.rule)] for each in reply.rules], reply.figures
    print(table(["DIRECTORY", "RULE"], rows) if rows else "No rules. `wormfs retention set` makes one.")
    counts = {
        "sealed file": has.sealed_files,
        "locked snapshot": has.locked_snapshots,
        "legal hold": has.legal_holds,
    }
    print(", ".join(counted(count, noun) for noun, count in counts.items()))
