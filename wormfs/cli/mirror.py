"""`wormfs mirror`: a read-only copy of a share at a second site, which follows by itself."""

import argparse
import os
import sys
import time
from collections.abc import Callable
from contextlib import suppress

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.habits import SEE_API, add_json, add_yes, report, report_each, types_yes
from wormfs.cli.mirror_text import lag_text, mirrors_text, removed_text
from wormfs.cli.output import print_json, time_text
from wormfs.cli.parsing import (
    Subparsers,
    argument,
    command,
    command_with_actions,
    size_bytes,
    validity,
    whole_seconds,
)
from wormfs.cli.paths import argument_text
from wormfs.cli.progress import Progress
from wormfs.client.calls import Target, call_master, master_map
from wormfs.client.gateway import open_gateway
from wormfs.core.errors import BusyError, InvalidError, NotFoundError, UnavailableError, WormError
from wormfs.core.features import Feature, check_enabled
from wormfs.core.limits import NUMBER_MAX
from wormfs.core.wording import counted, escaped, human_bytes
from wormfs.fs.replication.changes import REPLY_TIMEOUT_S
from wormfs.rpc import methods as m
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import mirrors_pb2 as pb
from wormfs.settings.kinds import rate
from wormfs.workers.mirroring.tokens import PREFIX, REFUSAL, TOKEN_MAX, parse_token

_POLL_S = 0.1
_CONTACT_S = 30.0
_GOES_ON = "the master goes on trying"
_QUIET_S, _FAILING_S = 3.0, 60.0
"""When the mirror has failed for so long, a command says why, and then stops waiting."""
_DAY_S = 86400


def add_parsers(subparsers: Subparsers) -> None:
    """Add `mirror` with its actions."""
    actions = command_with_actions(subparsers, "mirror")
    parsers = [
        _token_parser(actions),
        *_setup_parsers(actions),
        *_ending_parsers(actions),
        *_role_parsers(actions),
    ]
    for parser in parsers:
        add_cluster_options(parser)
    add_json(*parsers, text=SEE_API)


def _token_parser(actions: Subparsers) -> argparse.ArgumentParser:
    parser = command(
        actions,
        "token",
        _token,
        "at the second site: print a token with which one other cluster can make mirrors here",
        examples=[
            "wormfs mirror token",
            "wormfs mirror token --address backup.example.org:7450 --path /mirrors --users",
            "wormfs mirror token --connect office.example.org:7450   # this site opens no port",
        ],
    )
    add = parser.add_argument
    add("--path", default="/", help="the directory for the new shares (/)")
    add("--prefix", default="", type=argument_text, help="of their names, if this cluster has the same names")
    add("--schedule", type=argument_text, help="of their snapshots here, or off (hourly=24,daily=30)")
    add("--users", action="store_true", help="accept the users of those shares; they get no other rights")
    add("--listen", default="", type=argument_text, metavar="[HOST:]PORT", help="of the master (7450)")
    hosts = {"action": "append", "default": [], "type": argument_text, "metavar": "HOST:PORT"}
    add("--address", help="under which the other site reaches that port (the nodes' own)", **hosts)  # type: ignore[arg-type]
    add("--connect", help="connect to this server of the other site instead; once for each", **hosts)  # type: ignore[arg-type]
    add("--valid", type=validity, default=86400, metavar="TIME", help="it must be used within this time (1d)")
    return parser


def _add_limits(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "--bandwidth",
        type=argument(rate(NUMBER_MAX)),
        metavar="RATE",
        help="such as 10MB/s, for all mirrors to the peer; 0: no limit",
    )
    add("--every", type=whole_seconds(_DAY_S), metavar="TIME", help="from one snapshot to the next (5s)")
    add("--max-lag", type=whole_seconds(30 * _DAY_S), metavar="TIME", help="beyond it the alert fires (5m)")
    add(
        "--keep",
        type=size_bytes,
        metavar="SIZE",
        help="the most old data to keep for an absent target (a tenth of the cluster)",
    )
    add(
        "--users",
        action=argparse.BooleanOptionalAction,
        help="send the share's users, with passwords and keys",
    )


def _setup_parsers(actions: Subparsers) -> list[argparse.ArgumentParser]:
    add = command(
        actions,
        "add",
        _add,
        "keep a copy of a share at the site that has made the token",
        examples=[
            "wormfs mirror add photos --to TOKEN",
            "wormfs mirror add --all --to - --bandwidth 10MB/s < token",
        ],
    )
    add.add_argument("share", nargs="?", default="", type=argument_text, metavar="SHARE")
    add.add_argument("--all", action="store_true", help="all shares, also future ones")
    add.add_argument(
        "--to", required=True, type=argument_text, metavar="TOKEN", help="or the name of a peer; -: read it"
    )
    add.add_argument(
        "--listen",
        default="",
        type=argument_text,
        metavar="[HOST:]PORT",
        help="for a token made with --connect",
    )
    listing = command(
        actions,
        "list",
        _list,
        "show all mirrors with their lag, and the peers",
        examples=["wormfs mirror list"],
    )
    change = command(
        actions,
        "set",
        _set,
        "change the limits of a mirror",
        examples=["wormfs mirror set photos --bandwidth 2MB/s"],
    )
    change.add_argument("share", type=argument_text, metavar="SHARE")
    change.add_argument(
        "--address",
        action="append",
        default=[],
        type=argument_text,
        metavar="HOST:PORT",
        help="new ones of the peer",
    )
    change.add_argument("--resend", action="store_true", help="send all of the share again")
    for parser in (add, change):
        _add_limits(parser)
    return [add, listing, change]


def _ending_parsers(actions: Subparsers) -> list[argparse.ArgumentParser]:
    remove = command(
        actions,
        "remove",
        _remove,
        "end mirrors at this site; the files of both sites stay",
        examples=[
            "wormfs mirror remove photos   # `mirror add` can go on from the last common state",
            "wormfs mirror remove photos --discard --yes",
        ],
    )
    remove.add_argument("shares", nargs="+", type=argument_text, metavar="SHARE")
    remove.add_argument(
        "--discard",
        action="store_true",
        help="also free the old data that is kept for `mirror add`, which then sends all of the share",
    )
    add_yes(remove, "do not ask; a script needs it for a target, which becomes an ordinary, writable share")
    unpair = command(
        actions,
        "unpair",
        _unpair,
        "end all mirrors to a peer and refuse it, or revoke a token",
        examples=["wormfs mirror unpair backup"],
    )
    unpair.add_argument("peers", nargs="+", type=argument_text, metavar="PEER", help="its name, id or token")
    unpair.add_argument(
        "--only-new-shares", action="store_true", help="keep the mirrors, but end `add --all`"
    )
    return [remove, unpair]


def _role_parsers(actions: Subparsers) -> list[argparse.ArgumentParser]:
    parsers = []
    for name, run, summary in (
        ("promote", _promote, "after a disaster: make a target writable with the last state that it has"),
        ("switch", _switch, "at the source: change the roles of the two sites, and lose nothing"),
        (
            "failback",
            _fail_back,
            "at the old source: follow the promoted site; a snapshot keeps what is here",
        ),
    ):
        parser = command(
            actions,
            name,
            run,
            summary,
            examples=[f"wormfs mirror {name} photos", f"wormfs mirror {name} --all"],
        )
        parser.add_argument("shares", nargs="*", type=argument_text, metavar="SHARE")
        parser.add_argument("--all", action="store_true", help="all shares that it applies to")
        parsers.append(parser)
    verify = command(
        actions,
        "verify",
        _verify,
        "at the source: compare checksums; exit with 1 if the sites differ, or the mirror fails or is late",
        examples=["wormfs mirror verify photos"],
    )
    verify.add_argument("share", type=argument_text, metavar="SHARE")
    return [*parsers, verify]


def _target(arguments: argparse.Namespace) -> Target:
    target = target_of(arguments)
    check_enabled(Feature.MIRRORS, master_map(target).features)
    return target


def _all(target: Target) -> pb.ListMirrorsReply:
    return call_master(target, m.MIRRORS_LIST_MIRRORS, pb.ListMirrorsRequest())


def _status(target: Target, share: str) -> pb.MirrorStatus:
    for each in _all(target).mirrors:
        if each.share == share:
            return each
    raise NotFoundError(f"there is no mirror of {share!r}: `wormfs mirror list` shows all")


def _token(arguments: argparse.Namespace) -> int:
    if not arguments.valid:
        raise InvalidError("--valid must be at least a second")
    request = pb.CreateMirrorTokenRequest(
        path=os.fsencode(arguments.path),
        prefix=arguments.prefix,
        schedule=arguments.schedule,
        users=arguments.users,
        listen=arguments.listen,
        addresses=arguments.address,
        connect=arguments.connect,
        valid_s=arguments.valid,
    )
    reply = call_master(_target(arguments), m.MIRRORS_CREATE_MIRROR_TOKEN, request)
    if not arguments.json:
        way = (
            f"It connects to {', '.join(reply.addresses)}."
            if reply.addresses
            else "This site connects to it. Add --listen there, unless it is to listen on that port."
        )
        until = time_text(reply.until_ns)
        print(
            f"Until {until}, run at the other site: wormfs mirror add SHARE --to TOKEN\n{way}",
            file=sys.stderr,
        )
    return report(arguments, to_plain(reply), reply.token)


def _limits(arguments: argparse.Namespace) -> pb.MirrorLimits:
    if (arguments.keep or 0) > NUMBER_MAX:
        raise InvalidError("--keep is out of range")
    return pb.MirrorLimits(
        rate_bytes=None if arguments.bandwidth is None else int(arguments.bandwidth),
        every_s=arguments.every,
        lag_limit_s=arguments.max_lag,
        keep_bytes=arguments.keep,
        users=arguments.users,
    )


def _add(arguments: argparse.Namespace) -> int:
    target, token = (
        _target(arguments),
        sys.stdin.readline(TOKEN_MAX) if arguments.to == "-" else arguments.to,
    )
    if not token.strip():
        raise InvalidError(
            "the token is empty: give what `wormfs mirror token` has printed at the other site"
        )
    before = _all(target)
    request = pb.AddMirrorRequest(
        share=arguments.share,
        all_shares=arguments.all,
        token=token.strip(),
        listen=arguments.listen,
        limits=_limits(arguments),
    )
    after = call_master(target, m.MIRRORS_ADD_MIRROR, request)
    shares = {each.share for each in after.mirrors} - {each.share for each in before.mirrors}
    try:
        added = _wait_for_contact(target, shares)
    except WormError as error:
        if any(each.all_shares for each in before.peers):  # a removal would leave the share out for good
            raise type(error)(f"the mirror was added, but does not work yet: {error.message}") from error
        with suppress(WormError):
            known = {each.id: each.all_shares for each in before.peers}
            for peer in [each.id for each in after.peers if each.all_shares != known.get(each.id)]:
                undo = pb.RemovePeerRequest(peer=peer, only_new_shares=peer in known)
                call_master(target, m.MIRRORS_REMOVE_PEER, undo)
        for share in shares:
            with suppress(WormError):
                call_master(target, m.MIRRORS_REMOVE_MIRROR, pb.MirrorRequest(share=share))
        raise type(error)(f"no mirror was added: {error.message}") from error
    for warning in after.warnings:
        print(f"wormfs: warning: {escaped(warning)}", file=sys.stderr)
    lines = [
        f"{each.share}: {escaped(text)}" for each in added for text in (each.problem, each.warning) if text
    ]
    what = "it" if added and all(each.HasField("lag_s") for each in added) else "the first copy"
    done = f"added {counted(len(added), 'mirror')}; `wormfs mirror list` shows how far {what} is"
    return report(arguments, [to_plain(each) for each in added], *lines, done)


def _wait_for_contact(target: Target, shares: set[str]) -> list[pb.MirrorStatus]:
    """Until the other site has accepted one of the new mirrors. Raises WormError."""
    until_s = time.monotonic() + _CONTACT_S
    while True:
        found = [each for each in _all(target).mirrors if each.share in shares]
        if not found or any(each.has_contact for each in found):
            return found
        if all(each.failures for each in found) or time.monotonic() > until_s:
            kind = WormError if found[0].problem.startswith(REFUSAL) else UnavailableError
            raise kind(escaped(found[0].problem) or "the other site does not answer")
        time.sleep(_POLL_S)


def _list(arguments: argparse.Namespace) -> int:
    reply = _all(_target(arguments))
    return report(arguments, to_plain(reply), mirrors_text(reply))


def _set(arguments: argparse.Namespace) -> int:
    target = _target(arguments)
    request = pb.SetMirrorRequest(
        share=arguments.share, limits=_limits(arguments), addresses=arguments.address, resend=arguments.resend
    )
    call_master(target, m.MIRRORS_SET_MIRROR, request)
    status = _status(target, arguments.share)
    has = status.limits
    bandwidth = f"{human_bytes(has.rate_bytes)}/s" if has.rate_bytes else "no limit"
    text = (
        f"{status.share}: every {has.every_s} s, bandwidth {bandwidth}, alert after {has.lag_limit_s} s, "
        f"keeps up to {human_bytes(has.keep_bytes)} for an absent target"
    )
    if status.role == "source":
        text += f", {'with' if has.users else 'without'} users"
    if arguments.resend:
        text += "\nthe whole share is sent again; `wormfs mirror list` shows the progress"
    if arguments.address:
        text += (
            f"\nall mirrors to {escaped(status.peer)} connect to {escaped(', '.join(arguments.address))} now"
        )
    if has.every_s >= has.lag_limit_s:
        text += "\nthe alert will fire between two snapshots: raise --max-lag at both sites"
    return report(arguments, to_plain(status), text)


def _wait_for(target: Target, share: str, role: str, remedy: str) -> pb.MirrorStatus:
    """The master goes on if the command ends. Raises BusyError, UnavailableError."""
    well_s, has_told = time.monotonic(), False
    with Progress(f"waiting for {share}", unit="changes") as progress:
        while (status := _status(target, share)).role != role:
            if status.role not in ("switching", "promoting"):
                if status.cancelled:
                    raise BusyError(f"{share}: {escaped(status.cancelled)}")
                raise UnavailableError(f"{share} is a {status.role} again: somebody has cancelled the change")
            well_s = well_s if status.failures else time.monotonic()
            if time.monotonic() > well_s + _FAILING_S:
                raise UnavailableError(f"{share}: {escaped(status.problem)}; {remedy}")
            if time.monotonic() > well_s + _QUIET_S and not has_told:
                print(f"wormfs: {share}: {escaped(status.problem)}; {_GOES_ON}", file=sys.stderr)
                has_told = True
            progress.update(status.changes_done)
            time.sleep(_POLL_S)
    return status


def _for_shares(
    arguments: argparse.Namespace,
    applies: Callable[[pb.MirrorStatus], bool],
    act: Callable[[Target, str], str],
    begin: Callable[[Target, str], None] = lambda _target, _share: None,
) -> int:
    """`begin` runs for all shares first: the master then finishes them all, even if the command ends."""
    if arguments.all == bool(arguments.shares):
        raise InvalidError("name the shares, or give --all")
    target = _target(arguments)
    shares = arguments.shares or [each.share for each in _all(target).mirrors if applies(each)]
    if not shares:
        raise NotFoundError("it applies to no share here: see `wormfs mirror list`")
    failures: dict[str, WormError] = {}
    for share in shares:
        try:
            begin(target, share)
        except WormError as error:
            failures[share] = error

    def finish(share: str) -> str:
        if share in failures:
            raise failures[share]
        return act(target, share)

    return report_each(arguments, shares, finish)


def _promote(arguments: argparse.Namespace) -> int:
    lags: dict[str, str] = {}

    def begin(target: Target, share: str) -> None:
        if (before := _status(target, share)).role != "source":
            if not before.HasField("lag_s"):
                raise InvalidError(f"{share} has no complete copy: see `wormfs mirror remove`")
            lags[share] = lag_text(before)
            call_master(target, m.MIRRORS_PROMOTE_MIRROR, pb.MirrorRequest(share=share))

    def wait(target: Target, share: str) -> str:
        if share not in lags:
            return f"{share} is writable already"
        _wait_for(target, share, "source", _GOES_ON)
        return f"{share} is writable, and is as the source was {lags[share]} ago"

    return _for_shares(arguments, lambda each: each.role != "source" and each.state != "ended", wait, begin)


def _switch(arguments: argparse.Namespace) -> int:
    def begin(target: Target, share: str) -> None:
        call_master(target, m.MIRRORS_SWITCH_MIRROR, pb.MirrorRequest(share=share))

    def wait(target: Target, share: str) -> str:
        remedy = f"it is read-only until the switch is done, or until `wormfs mirror promote {share}`"
        peer = _wait_for(target, share, "target", remedy).peer
        return f"{share} is writable at {escaped(peer)} now, and follows here"

    return _for_shares(
        arguments, lambda each: each.role in ("source", "switching") and each.state != "ended", wait, begin
    )


def _fail_back(arguments: argparse.Namespace) -> int:
    def fail_back(target: Target, share: str) -> str:
        with open_gateway(target) as gateway:
            request = pb.MirrorRequest(share=share)
            kept = gateway.call(m.MIRRORS_FAIL_BACK_MIRROR, request, timeout_s=REPLY_TIMEOUT_S)
        lock = ", and is locked because it has files with a hold or a governance lock" * kept.is_locked
        return (
            f"{share} follows the other site now; its snapshot {kept.snapshot} keeps what it held{lock}. "
            "The master's log names the locks, quotas and retention rules that the other site may lack"
        )

    return _for_shares(arguments, lambda each: each.is_writable_twice, fail_back)


def _remove(arguments: argparse.Namespace) -> int:
    target = _target(arguments)
    can_go_on = Feature.REMOVED_MIRRORS in master_map(target).features and not arguments.discard

    def remove(share: str) -> str:
        listed = _all(target)
        is_removed = arguments.discard and any(each.share == share for each in listed.removed)
        is_target = not is_removed and _status(target, share).role != "source"
        if not arguments.yes:
            _confirm_removal(share, is_target=is_target, can_go_on=can_go_on)
        if is_target:
            call_master(target, m.MIRRORS_PROMOTE_MIRROR, pb.MirrorRequest(share=share))
            _wait_for(target, share, "source", _GOES_ON)
        call_master(target, m.MIRRORS_REMOVE_MIRROR, pb.MirrorRequest(share=share, discard=arguments.discard))
        kept = [each for each in _all(target).removed if each.share == share]
        return "\n".join(
            [f"{share} has no mirror any more; the files of both sites stay", *map(removed_text, kept)]
        )

    return report_each(arguments, arguments.shares, remove)


def _confirm_removal(share: str, *, is_target: bool, can_go_on: bool) -> None:
    """Ask on the terminal. Without one only a target needs --yes, as in earlier releases."""
    if sys.stdin is None or not sys.stdin.isatty():
        if is_target:
            raise InvalidError(f"{share} is a target, and would become writable: add --yes")
        return
    now = (
        f"{share} becomes writable, and stops following"
        if is_target
        else f"The copy of {share} stops following"
    )
    later = "can go on while the old data is kept" if can_go_on else "must send all of the share"
    print(f"{now}. A new mirror {later}.", file=sys.stderr)
    if not types_yes():
        raise InvalidError(f"that was not confirmed: the mirror of {share} stays as it is")


def _unpair(arguments: argparse.Namespace) -> int:
    target = _target(arguments)

    def unpair(peer: str) -> str:
        request = pb.RemovePeerRequest(peer=peer, only_new_shares=arguments.only_new_shares)
        call_master(target, m.MIRRORS_REMOVE_PEER, request)
        outcome = "gets no new shares" if arguments.only_new_shares else "is refused"
        return f"{escaped(peer)} {outcome} from now on"

    # A token is a secret, so it must reach neither the audit trail nor the output.
    peers = [parse_token(each).id if each.strip().startswith(PREFIX) else each for each in arguments.peers]
    return report_each(arguments, peers, unpair)


def _verify(arguments: argparse.Namespace) -> int:
    last, differences = pb.VerifyMirrorReply(), list[str]()
    request = pb.MirrorRequest(share=arguments.share)
    with open_gateway(_target(arguments)) as gateway, Progress("comparing") as progress:
        for last in gateway.stream(m.MIRRORS_VERIFY_MIRROR, request, timeout_s=REPLY_TIMEOUT_S):
            progress.update(last.size_bytes)
            differences += last.differences
    if not last.end:
        raise UnavailableError("the comparison was interrupted: run it again")
    if arguments.json:
        print_json(to_plain(last) | {"differences": differences})
    else:
        remedy = f"`wormfs mirror set {arguments.share} --resend` mends the target"
        verdict = f"{last.difference_count} differ; {remedy}" if differences else "both sites are equal"
        compared = f"{counted(last.paths, 'path')} with {human_bytes(last.size_bytes)}"
        print(*differences, f"{compared}, as of {time_text(last.as_of_ns)}: {verdict}", sep="\n")
        if last.problem:
            print(f"but {escaped(last.problem)}")
    return int(bool(differences or last.problem))
