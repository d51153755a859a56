"""`wormfs s3-key`: the keys with which S3 clients sign their requests."""

import argparse
import shlex
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path

from wormfs.cli.acting_as import ROLES
from wormfs.cli.api_key import expiry_text
from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.habits import add_json, report_each
from wormfs.cli.output import print_json, table, time_text
from wormfs.cli.parsing import Subparsers, command, command_with_actions, validity
from wormfs.cli.secrets import read_password
from wormfs.client.calls import Target, call_master
from wormfs.core.auth.rights import Role
from wormfs.core.auth.s3_keys import check_imported, is_access_key
from wormfs.core.errors import ExistsError, InvalidError
from wormfs.core.features import check_enabled
from wormfs.core.objects.policy import POLICY_MAX_BYTES
from wormfs.core.objects.policy_checks import new_key_policy
from wormfs.rpc import methods
from wormfs.rpc.access_messages import feature_for
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import s3_keys_pb2 as pb
from wormfs.rpc.v1.access_pb2 import ROLE_ADMIN, MappedUser
from wormfs.rpc.v1.accounts_pb2 import AddAccountRequest, ListAccountsRequest
from wormfs.rpc.v1.cluster_pb2 import GetClusterMapRequest
from wormfs.rpc.v1.types_pb2 import Empty

_DEFAULT_USER = "s3"


def add_parsers(subparsers: Subparsers) -> None:
    """Add `s3-key create|import|list|remove`."""
    actions = command_with_actions(subparsers, "s3-key")
    create = command(
        actions,
        "create",
        _create,
        "print a new access key and its secret, this once; a client may do what the user may, or less",
        examples=[
            "wormfs s3-key create   # for all buckets; it can also create them",
            "wormfs s3-key create anna/backup --share backups --valid 365d",
            "wormfs s3-key create anna/uploads --policy uploads.json",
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
    _add_limits(create)
    form = create.add_mutually_exclusive_group()
    form.add_argument("--env", action="store_true", help="as `export` lines for a shell")
    form.add_argument("--json", action="store_true", help="for programs")
    listed = command(
        actions, "list", _list, "show all S3 keys, without their secrets", examples=["wormfs s3-key list"]
    )
    remove = command(
        actions,
        "remove",
        _remove,
        "let nobody use an S3 key any more, nor the URLs that it has signed",
        examples=["wormfs s3-key remove anna/backup", "wormfs s3-key remove WORMEXAMPLEEXAMPLE22"],
        alias="revoke",
    )
    remove.add_argument(
        "names", nargs="+", metavar="KEY", help="its name, such as anna/backup, or its access key"
    )
    add_json(listed, remove)
    for parser in (create, _add_import(actions), listed, remove):
        add_cluster_options(parser)


def _add_import(actions: Subparsers) -> argparse.ArgumentParser:
    parser = command(
        actions,
        "import",
        _import,
        "take over an access key and its secret from another S3 server, so that its clients need no new ones",
        examples=[
            "wormfs s3-key import gallery/app GALLERYACCESSKEY   # asks for the secret key",
            "wormfs s3-key import gallery/app gallery --secret-file secret.txt --policy gallery.json",
        ],
    )
    parser.add_argument("name", metavar="USER[/NAME]", help="the user, and a name for the key")
    parser.add_argument("access_key", metavar="ACCESS_KEY", help="as the clients have it")
    parser.add_argument(
        "--secret-file", metavar="FILE", help="read the secret key from a file; -: from the standard input"
    )
    _add_limits(parser)
    add_json(parser)
    return parser


def _add_limits(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--role", choices=ROLES, default="admin", help="no higher role than this one (that of the user)"
    )
    parser.add_argument("--read-only", action="store_true", help="the client can change nothing")
    parser.add_argument(
        "--share", "--bucket", default="", metavar="SHARE", help="the only bucket that the client may use"
    )
    parser.add_argument(
        "--policy",
        metavar="FILE",
        help="JSON as in IAM and MinIO: the client may do only what this allows, too",
    )
    parser.add_argument(
        "--manage",
        action=argparse.BooleanOptionalAction,
        help="whether the client may create and configure buckets, if the user may "
        "(yes, unless --read-only, --bucket or the policy limit it)",
    )
    parser.add_argument(
        "--valid", type=validity, metavar="TIME", help="how long the key is valid (ten years)"
    )


def _read_policy(file: str) -> str:
    """Checked here, too: the request is audited, and this may be the file with the secret."""
    with Path(file).open("rb") as stream:
        document = stream.read(POLICY_MAX_BYTES + 1)
    with suppress(UnicodeDecodeError):
        if len(document) <= POLICY_MAX_BYTES:
            return new_key_policy(document.decode())
    raise InvalidError(f"{file} is no policy: that is JSON in UTF-8, of at most {POLICY_MAX_BYTES} bytes")


def _make(arguments: argparse.Namespace, access_key: str = "", secret_key: str = "") -> pb.CreateS3KeyReply:
    request = pb.CreateS3KeyRequest(
        policy=None if arguments.policy is None else _read_policy(arguments.policy),
        manage=arguments.manage,
        access_key=access_key,
        secret_key=secret_key,
        name=_default_user(arguments) if arguments.name is None else arguments.name,
        valid_s=arguments.valid,
        role=int(Role[arguments.role.upper()]),  # type: ignore[arg-type]
        read_only=arguments.read_only,
        share=arguments.share,
    )
    target = target_of(arguments)
    if feature := feature_for(request):
        check_enabled(
            feature, call_master(target, methods.CLUSTER_GET_CLUSTER_MAP, GetClusterMapRequest()).features
        )
    return call_master(target, methods.S3KEYS_CREATE_S3_KEY, request)


def _import(arguments: argparse.Namespace) -> int:
    secret = read_password(arguments.secret_file, "secret key: ", "secret key", "--secret-file")
    check_imported(arguments.access_key, secret)
    reply = _make(arguments, arguments.access_key, secret)
    if arguments.json:
        print_json(to_plain(reply.key))
    else:
        print(f"{reply.key.access_key} is the S3 key {reply.key.name}; it may {_rights(reply.key)}")
    _warn(reply)
    return 0


def _create(arguments: argparse.Namespace) -> int:
    reply = _make(arguments)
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
    _warn(reply)
    return 0


def _warn(reply: pb.CreateS3KeyReply) -> None:
    key = reply.key
    if not reply.endpoints:
        print("wormfs: warning: no server serves S3 now: set s3.listen in node.yaml", file=sys.stderr)
    if not key.has_files and not key.creates_buckets:
        grant = f"wormfs share grant {key.share or 'SHARE'} user/{key.name.partition('/')[0]}"
        print(f"wormfs: warning: the key can use no files until its user can: `{grant}`", file=sys.stderr)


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
    notes = {
        access if key.has_files else "use no files": True,
        "create buckets": key.creates_buckets or key.role == ROLE_ADMIN,
        "objects only": not (key.manage or key.read_only or key.role == ROLE_ADMIN),
        "within its policy": key.has_policy,
    }
    return "; ".join(text for text, holds in notes.items() if holds)


def _remove(arguments: argparse.Namespace) -> int:
    return report_each(arguments, arguments.names, partial(_revoke, target_of(arguments)))


def _revoke(target: Target, name: str) -> str:
    if "/" not in name and not is_access_key(name):  # a secret must not be audited
        keys = call_master(target, methods.S3KEYS_LIST_S3_KEYS, Empty()).keys
        if name not in [key.access_key for key in keys]:
            raise InvalidError(
                "give the key's name (USER/NAME) or its access key: `wormfs s3-key list` has both"
            )
    call_master(target, methods.S3KEYS_REVOKE_S3_KEY, pb.RevokeS3KeyRequest(name=name))
    return f"the S3 key {name} is revoked"
