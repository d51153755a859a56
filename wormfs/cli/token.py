"""`wormfs token create|list|remove`: what lets machines into the cluster."""

import argparse
import sys
import time

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.habits import add_json, report, report_each
from wormfs.cli.output import print_json, table, time_text
from wormfs.cli.parsing import Subparsers, command, command_with_actions, validity
from wormfs.client.calls import call_any_node
from wormfs.core.auth.identities import Kind
from wormfs.core.auth.tokens import REUSABLE
from wormfs.rpc import methods
from wormfs.rpc.enrollment_messages import kind_number, kind_of
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import enrollment_pb2 as pb

_USE = {
    Kind.NODE: "on the new server:  wormfs join TOKEN --disks FOLDER...",
    Kind.CLIENT: "on that machine:  wormfs mount --cluster HOST:PORT --join TOKEN /mnt/wormfs --hard",
    Kind.HOST: "on the owner's machine:  wormfs-node --config FILE --join TOKEN",
}
_NO_OWNER = (
    "this node will be its own owner: if one person has several nodes, name the person with --owner, or that "
    "person can hold more chunks of a stripe than the cluster can spare"
)


def add_parsers(subparsers: Subparsers) -> None:
    """Add the actions of `token`."""
    actions = command_with_actions(subparsers, "token")
    create = command(
        actions,
        "create",
        _create,
        "print a token that lets one machine join the cluster, once",
        examples=[
            "wormfs token create --role client",
            "wormfs token create --role node --name server-4 --valid 1h",
            "wormfs token create --share photos --read-only",
            "wormfs token create --role host --owner anna",
        ],
    )
    add_cluster_options(create)
    create.add_argument(
        "--role",
        choices=[*_USE],
        default=Kind.CLIENT,
        help="node: serves disks; client: mounts; host: keeps encrypted chunks, and is not trusted (client)",
    )
    create.add_argument("--owner", default="", metavar="USER", help="with --role host: who owns the node")
    create.add_argument("--name", default="", help="the machine's name in the cluster (that of its host)")
    create.add_argument(
        "--valid", type=validity, default=86400, metavar="TIME", help="until when it can be used (24h)"
    )
    create.add_argument("--reusable", action="store_true", help="with --role node: for any number of servers")
    create.add_argument("--share", default="", metavar="NAME", help="the only share that the client may use")
    create.add_argument(
        "--read-only", action="store_true", help="with --share: the client may change nothing"
    )
    listed = command(
        actions, "list", _list, "show tokens, and who joined with them", examples=["wormfs token list"]
    )
    add_cluster_options(listed)
    remove = command(
        actions,
        "remove",
        _remove,
        "let nobody use a token any more; who joined with it before stays in the cluster",
        examples=["wormfs token list", "wormfs token remove 4f0c2a91be"],
        alias="revoke",
    )
    add_cluster_options(remove)
    remove.add_argument("numbers", nargs="+", metavar="NUMBER", help="as `wormfs token list` shows it")
    add_json(create, listed, remove)


def _create(arguments: argparse.Namespace) -> int:
    kind = Kind(arguments.role)
    request = pb.CreateTokenRequest(
        kind=kind_number(kind),
        valid_s=arguments.valid,
        name=arguments.name,
        share=arguments.share,
        reusable=arguments.reusable,
        read_only=arguments.read_only,
        owner=arguments.owner.removeprefix(f"{Kind.USER}/"),
    )
    reply = call_any_node(target_of(arguments), methods.ENROLLMENT_CREATE_TOKEN, request)
    report(arguments, to_plain(reply.token) | {"token": reply.text}, reply.text)
    whom = f"any number of {kind}s" if arguments.reusable else f"one {kind}"
    print(f"\nfor {whom}, until {time_text(reply.token.until_ns)}; {_USE[kind]}", file=sys.stderr)
    if kind is Kind.HOST and not arguments.owner:
        print(_NO_OWNER, file=sys.stderr)
    return 0


def _list(arguments: argparse.Namespace) -> int:
    reply = call_any_node(target_of(arguments), methods.ENROLLMENT_LIST_TOKENS, pb.ListTokensRequest())
    if arguments.json:
        print_json([to_plain(token) for token in reply.tokens])
        return 0
    rows = [
        [token.number, kind_of(token.kind), time_text(token.made_ns), _state(token, time.time_ns())]
        for token in reply.tokens
    ]
    print(table(["NUMBER", "FOR A", "MADE", "STATE"], rows) if rows else "there are no join tokens")
    return 0


def _state(token: pb.Token, now_ns: int) -> str:
    if token.used_by:
        return f"used by {token.used_by}"
    if token.revoked:
        return "revoked"
    until = time_text(token.until_ns)
    again = " again and again" if token.name == REUSABLE else ""
    return f"expired {until}" if now_ns > token.until_ns else f"can be used{again} until {until}"


def _remove(arguments: argparse.Namespace) -> int:
    target = target_of(arguments)

    def remove(number: str) -> str:
        token = call_any_node(target, methods.ENROLLMENT_REVOKE_TOKEN, pb.RevokeTokenRequest(number=number))
        text = f"join token {token.number} is revoked"
        if token.used_by:
            text += (
                f"\n{token.used_by} has joined with it: `wormfs security remove {token.used_by}` shuts it out"
            )
        return text

    return report_each(arguments, arguments.numbers, remove)
