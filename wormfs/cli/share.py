"""`wormfs share`: directories to which identities are given access."""

import argparse
import os
import re
import sys
import time
from collections.abc import Callable

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.habits import SEE_API, add_json, for_each, report_each
from wormfs.cli.output import print_json, printable, table
from wormfs.cli.parsing import Subparsers, command, command_with_actions
from wormfs.cli.paths import argument_text, places_of
from wormfs.client.calls import Target, call_master, master_map
from wormfs.core.errors import InvalidError, NotFoundError
from wormfs.core.features import Feature, check_enabled
from wormfs.core.wording import counted, escaped
from wormfs.rpc import methods
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import shares_pb2 as pb

_LOOK_S = 0.3


def add_parsers(subparsers: Subparsers) -> None:
    """Add `share create`, `list`, `grant`, `revoke`, `rename` and `remove`."""
    actions = command_with_actions(subparsers, "share")
    create = command(
        actions,
        "create",
        _create,
        "make a directory a share; returns when everything in it is prepared",
        examples=[
            "wormfs share create /photos",
            "wormfs share create /teams/a/photos --name a-photos",
            "wormfs share create /private --encrypted   # then print the key for the safe: wormfs keys print",
        ],
    )
    create.add_argument("path", metavar="PATH", help="a directory, from the cluster's root or below a mount")
    create.add_argument("--name", default="", help="the share's name (the directory's)")
    create.add_argument(
        "--encrypted",
        action="store_true",
        help="disks and metadata get file contents encrypted only; the directory must be empty",
    )
    create.add_argument(
        "--payer",
        default="",
        metavar="USER",
        help="who pays storage credits for it (docs/hosting/credits.md)",
    )
    listing = command(
        actions, "list", _list, "list all shares, and who may use them", examples=["wormfs share list"]
    )
    grant = command(
        actions,
        "grant",
        _grant,
        "let a machine use a share; its mounts show the share as their root",
        examples=[
            "wormfs share grant photos laptop",
            "wormfs share grant photos tv --read-only --only   # takes away that it may use all files",
            "wormfs share grant photos phone --owner 1000:1000",
            "wormfs share grant photos user/anna --manage   # she may also set its S3 policy and lifecycle",
        ],
    )
    _add_names(grant)
    grant.add_argument("--read-only", action="store_true", help="refuse every change")
    grant.add_argument(
        "--manage",
        action="store_true",
        help="also allow changes of the bucket's configuration, such as its policy and versioning",
    )
    grant.add_argument(
        "--owner",
        type=_owner,
        metavar="UID:GID",
        default=(None, None),
        help="the owner of new files; a machine sees it on all files of the share, and a user acts as it",
    )
    grant.add_argument(
        "--only", action="store_true", help="bind a machine to its shares that may use all files so far"
    )
    revoke = command(
        actions,
        "revoke",
        _revoke,
        "end a machine's access to a share, at once",
        examples=["wormfs share revoke photos laptop"],
    )
    _add_names(revoke)
    rename = _rename_parser(actions)
    remove = command(
        actions,
        "remove",
        _remove,
        "make a share an ordinary directory again; its files stay",
        examples=["wormfs share remove photos"],
    )
    remove.add_argument("names", nargs="+", metavar="SHARE", help="as `wormfs share list` shows it")
    for parser in (create, listing, grant, revoke, rename, remove):
        add_cluster_options(parser)
        add_json(parser, text=SEE_API)


def _rename_parser(actions: Subparsers) -> argparse.ArgumentParser:
    parser = command(
        actions,
        "rename",
        _rename,
        "give a share another name; its grants, keys, snapshots, mirror and mounts stay",
        examples=["wormfs share rename photos photos-2026"],
    )
    parser.add_argument("name", type=argument_text, metavar="SHARE", help="as `wormfs share list` shows it")
    parser.add_argument("new_name", type=argument_text, metavar="NEW-NAME", help="also that of its S3 bucket")
    return parser


def _add_names(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("name", metavar="SHARE", help="as `wormfs share list` shows it")
    parser.add_argument(
        "identities", nargs="+", metavar="MACHINE", help="the name that it joined with, such as laptop"
    )


def _owner(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"([0-9]{1,9}):([0-9]{1,9})", text)
    if found is None:
        raise argparse.ArgumentTypeError(f"expected numbers as in 1000:1000, not {text!r}")
    return int(found[1]), int(found[2])


def _create(arguments: argparse.Namespace) -> int:
    target, (path,) = places_of(arguments, [arguments.path])
    name = arguments.name or os.path.basename(os.path.normpath(path))
    if not name or name == "/":
        raise InvalidError("the root cannot be a share: machines without a share may use all files")
    request = pb.CreateShareRequest(
        name=name, path=os.fsencode(path), encrypted=arguments.encrypted, payer=arguments.payer
    )
    share = call_master(target, methods.CLUSTER_CREATE_SHARE, request)
    said = ""
    while share.unmarked_directories:
        time.sleep(_LOOK_S)
        share = _named(target, name)
        if share.problem and share.problem != said:
            said = share.problem
            print(f"waiting: {escaped(said)}", file=sys.stderr)
    return _show(share, as_json=arguments.json)


def _named(target: Target, name: str) -> pb.Share:
    for share in call_master(target, methods.CLUSTER_LIST_SHARES, pb.ListSharesRequest()).shares:
        if share.name == name:
            return share
    raise NotFoundError(f"the share {name} was removed meanwhile")


def _grant(arguments: argparse.Namespace) -> int:
    target, (uid, gid) = target_of(arguments), arguments.owner

    def grant(identity: str) -> pb.Share:
        user = pb.ShareUser(
            identity=identity, read_only=arguments.read_only, uid=uid, gid=gid, manage=arguments.manage
        )
        request = pb.GrantShareRequest(name=arguments.name, user=user, only=arguments.only)
        return call_master(target, methods.CLUSTER_GRANT_SHARE, request)

    return _change_users(arguments, grant)


def _revoke(arguments: argparse.Namespace) -> int:
    target = target_of(arguments)

    def revoke(identity: str) -> pb.Share:
        request = pb.RevokeShareRequest(name=arguments.name, identity=identity)
        return call_master(target, methods.CLUSTER_REVOKE_SHARE, request)

    return _change_users(arguments, revoke)


def _change_users(arguments: argparse.Namespace, change: Callable[[str], pb.Share]) -> int:
    """Change the share for each machine, and show it as the last change left it."""
    shares: list[pb.Share] = []
    try:
        return for_each(arguments.identities, lambda identity: shares.append(change(identity)))
    finally:
        if shares:
            _show(shares[-1], as_json=arguments.json)


def _rename(arguments: argparse.Namespace) -> int:
    target = target_of(arguments)
    check_enabled(Feature.FORMER_NAMES, master_map(target).features)
    request = pb.RenameShareRequest(name=arguments.name, new_name=arguments.new_name)
    return _show(call_master(target, methods.CLUSTER_RENAME_SHARE, request), as_json=arguments.json)


def _remove(arguments: argparse.Namespace) -> int:
    target, names = target_of(arguments), arguments.names
    if len(names) > 1:  # `share remove photos laptop` may mean `share revoke`
        shares = call_master(target, methods.CLUSTER_LIST_SHARES, pb.ListSharesRequest()).shares
        known = {share.name for share in shares}
        if names[0] in known and (unknown := [name for name in names if name not in known]):
            raise NotFoundError(
                f"there is no share {unknown[0]}, so nothing was removed; to end a machine's access, run "
                f"`wormfs share revoke {names[0]} {unknown[0]}`"
            )

    def remove(name: str) -> str:
        call_master(target, methods.CLUSTER_REMOVE_SHARE, pb.RemoveShareRequest(name=name))
        return f"{name} is no share any more; its files stay"

    return report_each(arguments, names, remove)


def _show(share: pb.Share, *, as_json: bool) -> int:
    if as_json:
        print_json(to_plain(share))
    else:
        encrypted = "encrypted; " if share.encrypted else ""
        payer = f"paid by {share.payer}; " if share.payer else ""
        print(f"{_name(share)}: {printable(share.path)}; {encrypted}{payer}{_users(share)}")
    return 0


def _name(share: pb.Share) -> str:
    return share.name + (f" (formerly {', '.join(share.former_names)})" if share.former_names else "")


def _users(share: pb.Share) -> str:
    """Such as `laptop, tv (read only)`."""
    if share.unmarked_directories:
        left = counted(share.unmarked_directories, "directory", "directories")
        return f"being prepared, at least {left} left" + (
            f": {escaped(share.problem)}" if share.problem else ""
        )
    users = ", ".join(map(_user, share.users))
    if share.is_public:
        return f"PUBLIC over S3, by its bucket policy or ACL; {users or 'machines that may use all files'}"
    return users or "no grants yet"


def _user(user: pb.ShareUser) -> str:
    notes = ["read only"] if user.read_only else ["manages"] if user.manage else []
    if user.HasField("uid"):
        notes.append(f"as {user.uid}:{user.gid}")
    return user.identity.removeprefix("client/") + (f" ({', '.join(notes)})" if notes else "")


def _list(arguments: argparse.Namespace) -> int:
    reply = call_master(target_of(arguments), methods.CLUSTER_LIST_SHARES, pb.ListSharesRequest())
    if arguments.json:
        print_json([to_plain(share) for share in reply.shares])
    elif reply.shares:
        rows = [
            [_name(share), printable(share.path), "yes" if share.encrypted else "no", _users(share)]
            for share in reply.shares
        ]
        print(table(["SHARE", "DIRECTORY", "ENCRYPTED", "MACHINES"], rows))
    else:
        print("there are no shares: `wormfs share create PATH` makes one")
    return 0
