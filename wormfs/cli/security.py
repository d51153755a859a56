"""`wormfs security`: who may do what in the cluster, and the cluster's CA."""

import argparse
import datetime
import sys
import time

from wormfs.cli.acting_as import ROLES, files_text, rights_plain, user_message, user_text
from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.habits import add_json, add_yes, for_each, report, report_each
from wormfs.cli.node_config import add_node_config, load_own_config
from wormfs.cli.output import print_json, table, time_text
from wormfs.cli.parsing import OLDER, Subparsers, command, command_with_actions
from wormfs.client.calls import Target, call_master
from wormfs.core.auth.access import NEEDS_IDENTITY
from wormfs.core.auth.identities import Kind
from wormfs.core.auth.rights import Role
from wormfs.core.auth.tokens import certificates_before
from wormfs.core.errors import NotFoundError, NotPermittedError
from wormfs.core.wording import counted
from wormfs.rpc import methods
from wormfs.rpc.access_messages import rights_record
from wormfs.rpc.enrollment_messages import certificate_record
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import access_pb2 as pb
from wormfs.rpc.v1 import enrollment_pb2
from wormfs.security.ca import expires_at, fingerprint, made_at
from wormfs.security.credentials import own

_IDENTITY = "a machine's identity: client/NAME or node/NAME"
_ANYBODY = f"{_IDENTITY}; or a user of `wormfs user`: user/NAME"
_PATIENCE_S = 30.0


def add_parsers(subparsers: Subparsers) -> None:
    """Add the actions of `security`."""
    actions = command_with_actions(subparsers, "security")
    add_actions(actions)
    rights = command(
        actions,
        "rights",
        _rights,
        "show the identities that have other rights than usual",
        examples=["wormfs security rights"],
    )
    add_cluster_options(rights)
    grant = command(
        actions,
        "grant",
        _grant,
        "change what an identity may do",
        examples=[
            "wormfs security grant client/laptop --role admin",
            "wormfs security grant client/backup --files none --role operator",
            "wormfs security grant client/website --user www-data",
            "wormfs security grant user/anna --create-buckets",
        ],
    )
    grant.add_argument("identities", nargs="+", metavar="IDENTITY", help=_ANYBODY)
    grant.add_argument(
        "--role",
        choices=ROLES,
        help="viewer: see the cluster's state; operator: also look after disks; admin: decide everything",
    )
    grant.add_argument(
        "--files", choices=["all", "none"], help="all: read and write everything; none: only its shares"
    )
    grant.add_argument(
        "--user",
        metavar="USER",
        help="programs act as this user (a name of this machine, or UID:GID[:GROUP...]); it cannot mount "
        "then; all: undo",
    )
    grant.add_argument(
        "--create-buckets",
        action=argparse.BooleanOptionalAction,
        help="whether a user may create S3 buckets, and delete those, without being admin",
    )
    add_cluster_options(grant)
    remove = command(
        actions,
        "remove",
        _remove,
        "shut machines out at once, with all that they have open; they need a new token to join again",
        examples=["wormfs security remove client/laptop"],
        alias="revoke",
    )
    remove.add_argument("identities", nargs="+", metavar="IDENTITY", help=_IDENTITY)
    add_cluster_options(remove)
    enforce = command(
        actions,
        "enforce",
        _enforce,
        "close an open cluster: nodes and mounts get identities, and nobody gets in without one any more",
        examples=["wormfs security enforce"],
    )
    add_yes(enforce, f"shut out the machines that still have no identity after {_PATIENCE_S:.0f} s")
    enforce.add_argument("--anyway", action="store_true", help=f"{OLDER}as --yes, but without the wait")
    add_cluster_options(enforce)
    add_json(rights, grant, remove, enforce)


def _enforce(arguments: argparse.Namespace) -> int:
    """Ask again and again: machines need some seconds to get their identities."""
    target, request = target_of(arguments), pb.EnforceRequest(anyway=arguments.anyway)
    until_s = time.monotonic() + _PATIENCE_S
    shown: list[str] = []
    call_master(target, methods.ACCESS_LIST_RIGHTS, pb.ListRightsRequest())  # refused if it is closed already
    while not (reply := _close(target, request)).closed:
        if shown != list(reply.left):
            shown = list(reply.left)
            print(f"waiting for {'; '.join(shown)}", file=sys.stderr)
        if time.monotonic() > until_s and arguments.yes and not request.anyway:
            request.anyway, until_s = True, time.monotonic() + _PATIENCE_S
        elif time.monotonic() > until_s:
            raise NotPermittedError(
                f"the cluster stays open, because {counted(len(reply.left), 'machine')} would be shut out: "
                f"{'; '.join(reply.left)}. Mount anew what runs an older program, or confirm with --yes"
            )
        time.sleep(1)
    lines = ["closed: nobody gets in over the network without an identity"]
    lines += [f"shut out: {each}" for each in reply.left]
    if own() is None and not any(address.startswith("unix:") for address in target.addresses):
        lines.append("this machine has no identity: run commands on a server, which can make a token for it")
    return report(arguments, to_plain(reply), *lines)


def _close(target: Target, request: pb.EnforceRequest) -> pb.EnforceReply:
    """Ask the master once. The cluster may shut this machine out before the reply has come."""
    try:
        return call_master(target, methods.ACCESS_ENFORCE, request)
    except NotPermittedError as error:
        if error.message != NEEDS_IDENTITY:
            raise
        return pb.EnforceReply(closed=True)


def _rights(arguments: argparse.Namespace) -> int:
    reply = call_master(target_of(arguments), methods.ACCESS_LIST_RIGHTS, pb.ListRightsRequest())
    if arguments.json:
        print_json(to_plain(reply) | {"rights": [rights_plain(each) for each in reply.rights]})
        return 0
    if reply.enforced:
        print("closed: nobody gets in over the network without an identity")
    else:
        print("open: whoever reaches a node may do everything")
    if reply.rights:
        print(table(["IDENTITY", "ROLE", "FILES", "ACTS AS"], [_row(each) for each in reply.rights]))
    return 0


def _row(message: pb.Rights) -> list[str]:
    rights = rights_record(message)
    user = user_text(rights.user) or ("" if rights.identity.startswith("user/") else "all its users")
    role = "revoked" if rights.revoked_s else rights.role.name.lower()
    return [rights.identity, role, files_text(rights), user]


def _grant(arguments: argparse.Namespace) -> int:
    request = pb.SetRightsRequest(creates_buckets=arguments.create_buckets)
    if arguments.role:
        request.role = int(Role[arguments.role.upper()])  # type: ignore[assignment]
    if arguments.files:
        request.all_files = arguments.files == "all"
    if arguments.user == "all":
        request.all_users = True
    elif arguments.user:
        request.user.CopyFrom(user_message(arguments.user))
    target, changed = target_of(arguments), list[pb.Rights]()

    def grant(identity: str) -> None:
        request.identity = identity
        changed.append(call_master(target, methods.ACCESS_SET_RIGHTS, request))

    try:
        return for_each(arguments.identities, grant)
    finally:
        if changed:
            text = table(["IDENTITY", "ROLE", "FILES", "ACTS AS"], [_row(each) for each in changed])
            report(arguments, [rights_plain(each) for each in changed], text)


def ca_key_warning(server: str) -> str:
    """What an admin must know about a server that is revoked. Only a new CA shuts it out of etcd."""
    return (
        f"{server} keeps the key of the cluster's CA, which opens the cluster and its etcd: after the "
        "removal, erase its system disk, or keep it off your network and run `wormfs security rotate`, a "
        "minute later `wormfs security rotate --drop-old`"
    )


def _remove(arguments: argparse.Namespace) -> int:
    target = target_of(arguments)

    def remove(identity: str) -> str:
        revoked = call_master(target, methods.ACCESS_REVOKE, pb.RevokeRequest(identity=identity))
        text = f"{revoked.identity} is shut out; it can join again with a new token"
        if revoked.identity.startswith(f"{Kind.NODE}/"):
            text += f"\n{ca_key_warning('it')}"
        return text

    return report_each(arguments, arguments.identities, remove)


# --- status and rotate: the CA, and who has certificates of it ------------------------------------


_S_NS = 10**9


def add_actions(actions: Subparsers) -> None:
    """Add `status`, `rotate` and `renew` to `security`."""
    status = command(
        actions,
        "status",
        _status,
        "show the cluster's CA, and until when its machines have certificates",
        examples=["wormfs security status"],
    )
    add_cluster_options(status)
    rotate = command(
        actions,
        "rotate",
        _rotate,
        "replace the cluster's CA, while everything goes on; the old one stays trusted for 90 days",
        examples=["wormfs security rotate", "wormfs security rotate --drop-old   # its key was stolen"],
    )
    rotate.add_argument(
        "--drop-old",
        action="store_true",
        help="make no new CA, but trust the old one no more; who still needs it must join again",
    )
    add_cluster_options(rotate)
    renew = command(
        actions,
        "renew",
        _renew,
        "make the CA's certificate on this server valid today; needed only if a wrong clock has dated it",
        examples=["wormfs security renew && systemctl restart wormfs-node"],
    )
    add_node_config(renew, "its security folder")
    add_json(status, rotate, renew)


def _renew(arguments: argparse.Namespace) -> int:
    from wormfs.node.trust.maintenance import renew_ca  # noqa: PLC0415 - a slow import

    folder, credentials = load_own_config(arguments).security_folder, own()
    if credentials is None or not credentials.ca_sha256:
        raise NotFoundError(f"the key of the cluster's CA is not in {folder}: run this on a server")
    changed = renew_ca(credentials, datetime.datetime.now(datetime.UTC), backwards=True)
    until_s = expires_at(credentials.trusted_pem)
    text = f"the CA's certificate is valid until {time_text(int(until_s) * _S_NS)}"
    then = "restart wormfs-node, and do the same on the other servers" if changed else "nothing was changed"
    return report(arguments, {"changed": changed, "until_s": until_s}, f"{text}: {then}")


def _status(arguments: argparse.Namespace) -> int:
    request = enrollment_pb2.GetIdentitiesRequest()
    target = target_of(arguments)
    found = call_master(target, methods.ENROLLMENT_GET_IDENTITIES, request)
    behind = _behind(found)
    revoked = _revoked(target)
    if arguments.json:
        print_json(_plain(found, revoked))
        return 0
    if not found.authorities:
        print("the cluster has no CA: it is open")
        return 0
    _print_cas(found, behind)
    rows = [
        [
            each.identity,
            "revoked" if each.identity in revoked else time_text(each.until_ns),
            "old" if each.identity in behind else "",
        ]
        for each in found.certificates
    ]
    print()
    print(table(["MACHINE", "CERTIFICATE UNTIL", "CA"], rows))
    return 0


def _revoked(target: Target) -> set[str]:
    rights = call_master(target, methods.ACCESS_LIST_RIGHTS, pb.ListRightsRequest()).rights
    return {each.identity for each in rights if each.revoked_s}


def _plain(found: enrollment_pb2.IdentitiesReply, revoked: set[str]) -> dict[str, object]:
    behind = _behind(found)
    return {
        "authorities": [
            {"sha256": fingerprint(each), "made_s": made_at(each), "until_s": expires_at(each)}
            for each in found.authorities
        ],
        "machines": [
            {
                "identity": each.identity,
                "made_ns": each.made_ns,
                "until_ns": each.until_ns,
                "of_old_authority": each.identity in behind,
                "revoked": each.identity in revoked,
            }
            for each in found.certificates
        ],
    }


def _rotate(arguments: argparse.Namespace) -> int:
    request = enrollment_pb2.RotateRequest(drop_old=arguments.drop_old)
    target = target_of(arguments)
    revoked = _revoked(target)  # first: this machine may not get in after --drop-old
    found = call_master(target, methods.ENROLLMENT_ROTATE, request)
    if arguments.json:
        print_json(_plain(found, revoked))
        return 0
    behind = _behind(found)
    _print_cas(found, behind)
    if arguments.drop_old and behind:
        print(f"shut out until they join with a new token: {', '.join(behind)}")
    return 0


def _print_cas(found: enrollment_pb2.IdentitiesReply, behind: list[str]) -> None:
    newest, *old = found.authorities
    print(f"CA         {fingerprint(newest)[:16]}, until {time_text(int(expires_at(newest)) * _S_NS)}")
    for each in old:
        print(f"old one    {fingerprint(each)[:16]}, still trusted")
    if old and behind:
        print(f"           no new certificate yet for {', '.join(behind)}")
    elif old:
        print("           nobody needs it any more: `wormfs security rotate --drop-old` ends the trust")


def _behind(found: enrollment_pb2.IdentitiesReply) -> list[str]:
    """Identities with certificates of an old CA."""
    if not found.authorities:
        return []
    made_ns = int(made_at(found.authorities[0])) * _S_NS
    certificates = map(certificate_record, found.certificates)
    return [each.identity for each in certificates_before(certificates, made_ns, time.time_ns())]
