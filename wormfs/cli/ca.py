"""`wormfs security status|rotate`: the cluster's CA, and who has certificates of it."""

import argparse
import time

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.habits import add_json
from wormfs.cli.output import print_json, table, time_text
from wormfs.cli.parsing import Subparsers, command
from wormfs.client.calls import call_master
from wormfs.core.auth.tokens import certificates_before
from wormfs.rpc import methods
from wormfs.rpc.enrollment_messages import certificate_record
from wormfs.rpc.v1 import enrollment_pb2 as pb
from wormfs.security.ca import expires_at, fingerprint, made_at

_S_NS = 10**9


def add_actions(actions: Subparsers) -> None:
    """Add `status` and `rotate` to `security`."""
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
    add_json(status, rotate)


def _status(arguments: argparse.Namespace) -> int:
    request = pb.GetIdentitiesRequest()
    found = call_master(target_of(arguments), methods.ENROLLMENT_GET_IDENTITIES, request)
    behind = _behind(found)
    if arguments.json:
        print_json(_plain(found))
        return 0
    if not found.authorities:
        print("the cluster has no CA: it is open")
        return 0
    _print_cas(found, behind)
    rows = [
        [each.identity, time_text(each.until_ns), "old" if each.identity in behind else ""]
        for each in found.certificates
    ]
    print()
    print(table(["MACHINE", "CERTIFICATE UNTIL", "CA"], rows))
    return 0


def _plain(found: pb.IdentitiesReply) -> dict[str, object]:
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
            }
            for each in found.certificates
        ],
    }


def _rotate(arguments: argparse.Namespace) -> int:
    request = pb.RotateRequest(drop_old=arguments.drop_old)
    found = call_master(target_of(arguments), methods.ENROLLMENT_ROTATE, request)
    if arguments.json:
        print_json(_plain(found))
        return 0
    behind = _behind(found)
    _print_cas(found, behind)
    if arguments.drop_old and behind:
        print(f"shut out until they join with a new token: {', '.join(behind)}")
    return 0


def _print_cas(found: pb.IdentitiesReply, behind: list[str]) -> None:
    newest, *old = found.authorities
    print(f"CA         {fingerprint(newest)[:16]}, until {time_text(int(expires_at(newest)) * _S_NS)}")
    for each in old:
        print(f"old one    {fingerprint(each)[:16]}, still trusted")
    if old and behind:
        print(f"           no new certificate yet for {', '.join(behind)}")
    elif old:
        print("           nobody needs it any more: `wormfs security rotate --drop-old` ends the trust")


def _behind(found: pb.IdentitiesReply) -> list[str]:
    """Identities with certificates of an old CA."""
    if not found.authorities:
        return []
    made_ns = int(made_at(found.authorities[0])) * _S_NS
    certificates = map(certificate_record, found.certificates)
    return [each.identity for each in certificates_before(certificates, made_ns, time.time_ns())]
