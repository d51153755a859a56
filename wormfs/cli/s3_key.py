"""`wormfs s3-key`: the keys with which S3 clients sign their requests."""

import argparse
import shlex
import sys
from contextlib import suppress

from wormfs.cli.acting_as import ROLES
from wormfs.cli.api_key import expiry_text
from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.output import print_json, table, time_text
from wormfs.cli.parsing import Subparsers, command, command_with_actions, validity
from wormfs.client.calls import call_master
from wormfs.core.auth.rights import Role
from wormfs.core.auth.s3_keys import is_access_key
from wormfs.core.errors import ExistsError, InvalidError
from wormfs.rpc import methods
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import s3_keys_pb2 as pb
from wormfs.rpc.v1.access_pb2 import ROLE_ADMIN, MappedUser
from wormfs.rpc.v1.accounts_pb2 import AddAccountRequest, ListAccountsRequest
from wormfs.rpc.v1.types_pb2 import Empty

_DEFAULT_USER = "s3"


def add_parsers(subparsers: Subparsers) -> None:
    """Add `s3-key create|list|revoke`."""
    actions = command_with_actions(subparsers, "s3-key")
    create = command(
        actions,
        "create",
        _create,
        "print a new access key and its secret, this once; a client may do what the user may, or less",
        examples=[
            "wormfs s3-key create   # for all buckets; it can also create them",
            "wormfs s3-key create anna/backup --share backups --valid 365d",
            "(umask 077; wormfs s3-key create anna --read-only --env > s3.env)",
        ],
    )
    create.add_argument(
        "name",
        nargs="?",
        metavar="USER[/NAME]",
        help=f"the user, and a name for the key ({_DEFAULT_USER}: an admin who uses all files as root, "
        "added at first use)",
    )
    create.add_argument(
        "--role",
        choices=ROLES,
        default="admin",
        help="no higher role than this one; only an admin creates and deletes buckets (that of the user)",
    )
    create.add_argument("--read-only", action="store_true", help="the client can change nothing")
    create.add_argument(
        "--share", "--bucket", default="", metavar="SHARE", help="the only bucket that the client may use"
    )
    create.add_argument(
        "--valid", type=validity, metavar="TIME", help="how long the key is valid (ten years)"
    )
    form = create.add_mutually_exclusive_group()
    form.add_argument("--env", action="store_true", help="as `export` lines for a shell")
    form.add_argument("--json", action="store_true", help="for programs")
    listed = command(
        actions, "list", _list, "show all S3 keys, without their secrets", examples=["wormfs s3-key list"]
    )
    listed.add_argument("--json", action="store_true", help="for programs")
    revoke = command(
        actions,
        "revoke",
        _revoke,
        "let nobody use an S3 key any more, nor the URLs that it has signed",
        examples=["wormfs s3-key revoke anna/backup", "wormfs s3-key revoke WORMEXAMPLEEXAMPLE22"],
    )
    revoke.add_argument("name", metavar="KEY", help="its name, such as anna/backup, or its access key")
    for parser in (create, listed, revoke):
        add_cluster_options(parser)


def _create(arguments: argparse.Namespace) -> int:
    request = pb.CreateS3KeyRequest(
        name=_default_user(arguments) if arguments.name is None else arguments.name,
        valid_s=arguments.valid,
        role=int(Role[arguments.role.upper()]),  # type: ignore[arg-type]
        read_only=arguments.read_only,
        share=arguments.share,
    )
    reply = call_master(target_of(arguments), methods.S3KEYS_CREATE_S3_KEY, request)
    key, urls = reply.key, [each.url for each in reply.endpoints]
    if arguments.json:
        print_json(to_plain(key) | {"secret_key": reply.secret_key, "endpoints": urls})
    elif arguments.env:
        print(f"export AWS_ACCESS_KEY_ID={key.access_key}\nexport AWS_SECRET_ACCESS_KEY={reply.secret_key}")
        if urls:
            print(f"export AWS_ENDPOINT_URL={shlex.quote(urls[0])}")
            print(f"export AWS_DEFAULT_REGION={shlex.quote(reply.endpoints[0].region)}")
    else:
        print(f"name:        {key.name}\naccess key:  {key.access_key}\nsecret key:  {reply.secret_key}")
        print(f"endpoint:    {', '.join(urls) or 'none'}")
        print(f"may:         {_rights(key)}\nvalid until: {time_text(key.until_ns)}", flush=True)
        print("\nKeep the secret key now: it is not shown again.", file=sys.stderr)
    if not urls:
        print("wormfs: warning: no server serves S3 now: set s3.listen in node.yaml", file=sys.stderr)
    if not key.has_files:
        grant = f"wormfs share grant {key.share or 'SHARE'} user/{key.name.partition('/')[0]}"
        print(f"wormfs: warning: the key can use no files until its user can: `{grant}`", file=sys.stderr)
    return 0


def _default_user(arguments: argparse.Namespace) -> str:
    """Add the user if it is missing. Raises ExistsError if the name belongs to somebody else."""
    target = target_of(arguments)
    listed = call_master(target, methods.ACCOUNTS_LIST_ACCOUNTS, ListAccountsRequest())
    rights = next((each for each in listed.rights if each.identity == f"user/{_DEFAULT_USER}"), None)
    if rights is None:
        request = AddAccountRequest(name=_DEFAULT_USER, role=ROLE_ADMIN, user=MappedUser())
        with suppress(ExistsError):  # another command was faster
            call_master(target, methods.ACCOUNTS_ADD_ACCOUNT, request)
            print(
                f"added the user {_DEFAULT_USER}: an admin for all files, with no password", file=sys.stderr
            )
    elif rights.role != ROLE_ADMIN:
        raise ExistsError(f"the user {_DEFAULT_USER} is no admin: name a user, `wormfs s3-key create USER`")
    return _DEFAULT_USER


def _list(arguments: argparse.Namespace) -> int:
    keys = call_master(target_of(arguments), methods.S3KEYS_LIST_S3_KEYS, Empty()).keys
    if arguments.json:
        print_json([to_plain(key) for key in keys])
    elif keys:
        rows = [[key.name, key.access_key, _rights(key), expiry_text(key.until_ns)] for key in keys]
        print(table(["NAME", "ACCESS KEY", "MAY", "VALID UNTIL"], rows))
    else:
        print("there are no S3 keys: `wormfs s3-key create` makes one")
    return 0


def _rights(key: pb.S3Key) -> str:
    access = f"{'read' if key.read_only else 'read and write'} {key.share or 'the buckets of its user'}"
    return (access if key.has_files else "use no files") + (
        "; create buckets" if key.role == ROLE_ADMIN else ""
    )


def _revoke(arguments: argparse.Namespace) -> int:
    if "/" not in arguments.name and not is_access_key(arguments.name):  # a secret must not be audited
        raise InvalidError("give the key's name (USER/NAME) or its access key: `wormfs s3-key list` has both")
    call_master(
        target_of(arguments), methods.S3KEYS_REVOKE_S3_KEY, pb.RevokeS3KeyRequest(name=arguments.name)
    )
    print(f"the S3 key {arguments.name} is revoked")
    return 0
