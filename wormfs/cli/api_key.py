"""`wormfs api-key`: API keys, with which programs act for a user."""

import argparse
import sys
import time

from wormfs.cli.acting_as import ROLES
from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.habits import add_json, report, report_each
from wormfs.cli.output import print_json, table, time_text
from wormfs.cli.parsing import Subparsers, command, command_with_actions, validity
from wormfs.client.calls import call_master
from wormfs.core.auth.rights import Role
from wormfs.rpc import methods
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import access_pb2
from wormfs.rpc.v1 import accounts_pb2 as pb

_NAME = "the user and the key's own name, such as anna/backup"
_YEAR_S = 365 * 86400


def add_parsers(subparsers: Subparsers) -> None:
    """Add the actions of `key`."""
    actions = command_with_actions(subparsers, "api-key")
    create = command(
        actions,
        "create",
        _create,
        "print an API key for a program, this once; the program may do what the user may, or less",
        examples=[
            "(umask 077; wormfs api-key create anna/backup --read-only > /etc/backup/key)",
            "wormfs api-key create ci/photos --share photos --valid 30d",
        ],
    )
    create.add_argument("name", metavar="USER/NAME", help=_NAME)
    create.add_argument(
        "--role",
        choices=ROLES,
        default="admin",
        help="no higher role than this one (that of the user)",
    )
    create.add_argument(
        "--read-only", action="store_true", help="the program can change nothing: it is a viewer at most"
    )
    create.add_argument(
        "--share", default="", metavar="SHARE", help="the only share that the program may use; it has no role"
    )
    create.add_argument(
        "--valid", type=validity, default=_YEAR_S, metavar="TIME", help="how long the key is good (365d)"
    )
    listed = command(
        actions, "list", _list, "show all API keys, without their secrets", examples=["wormfs api-key list"]
    )
    remove = command(
        actions,
        "remove",
        _remove,
        "let nobody use an API key any more, at once",
        examples=["wormfs api-key remove anna/backup"],
        alias="revoke",
    )
    remove.add_argument("names", nargs="+", metavar="USER/NAME", help=_NAME)
    for parser in (create, listed, remove):
        add_cluster_options(parser)
        add_json(parser)


def _create(arguments: argparse.Namespace) -> int:
    request = pb.CreateKeyRequest(
        name=arguments.name,
        valid_s=arguments.valid,
        role=int(Role[arguments.role.upper()]),  # type: ignore[arg-type]
        read_only=arguments.read_only,
        share=arguments.share,
    )
    reply = call_master(target_of(arguments), methods.ACCOUNTS_CREATE_KEY, request)
    report(arguments, to_plain(reply.api_key) | {"key": reply.text}, reply.text)
    until = time_text(reply.api_key.until_ns)
    print(f"\nkeep it secret; good until {until}; limits: {_limits(reply.api_key)}", file=sys.stderr)
    return 0


def _list(arguments: argparse.Namespace) -> int:
    reply = call_master(target_of(arguments), methods.ACCOUNTS_LIST_KEYS, pb.ListKeysRequest())
    if arguments.json:
        print_json([to_plain(each) for each in reply.api_keys])
        return 0
    rows = [
        [each.name, _limits(each), time_text(each.made_ns), expiry_text(each.until_ns)]
        for each in reply.api_keys
    ]
    print(table(["KEY", "LIMITS", "MADE", "GOOD UNTIL"], rows) if rows else "there are no API keys")
    return 0


def _limits(key: access_pb2.ApiKey) -> str:
    role = Role(key.role)
    limits = [f"role {role.name.lower()}"] if role is not Role.ADMIN else []
    limits += [f"share number {key.share}"] if key.share else []
    limits += ["read only"] if key.read_only else []
    return ", ".join(limits) or "those of the user"


def expiry_text(until_ns: int) -> str:
    """When a key expires, or has expired."""
    until = time_text(until_ns)
    return f"{until} (expired)" if time.time_ns() >= until_ns else until


def _remove(arguments: argparse.Namespace) -> int:
    target = target_of(arguments)

    def remove(name: str) -> str:
        call_master(target, methods.ACCOUNTS_REVOKE_KEY, pb.RevokeKeyRequest(name=name))
        return f"the API key {name} is revoked"

    return report_each(arguments, arguments.names, remove)
