"""What every node with an identity answers about the cluster's CA, whatever its role is."""

from collections.abc import Callable

from wormfs.core.auth.access import Permission
from wormfs.core.auth.identities import Kind, parse_identity
from wormfs.core.errors import RefusedError, UnavailableError
from wormfs.node.trust.lost_ca import is_newer_than
from wormfs.rpc import methods as m
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import enrollment_pb2 as pb
from wormfs.security.credentials import own, split_pem
from wormfs.security.trusted import with_renewals
from wormfs.system.clocks import wall_time_ns


def register_trust(registry: Registry, trusted: Callable[[], str]) -> None:
    """Add the handlers. `trusted`: the CAs of the node's access table."""

    async def get_trusted(
        _: RequestContext, __: pb.GetTrustedRequest, ___: DataBuffer | None
    ) -> pb.TrustedReply:
        credentials = own()
        if credentials is None:
            return pb.TrustedReply()
        named = trusted()
        is_own = not named or is_newer_than(credentials, named)
        known = credentials.trusted_pem
        found = known if is_own else with_renewals(named.encode("ascii"), split_pem(known))
        return pb.TrustedReply(certificates=split_pem(found), now_s=wall_time_ns() // 10**9)

    registry.add(m.ENROLLMENT_GET_TRUSTED, get_trusted, permission=Permission.ENROLL)
    registry.add(m.ENROLLMENT_GET_AUTHORITY, _get_ca, permission=Permission.SERVE)


async def _get_ca(
    context: RequestContext, _: pb.GetAuthorityRequest, __: DataBuffer | None
) -> pb.AuthorityReply:
    """The key of the CA. The caller's certificate must be one of a node, whatever its rights are."""
    identity = context.principal.identity
    if not identity or parse_identity(identity).kind is not Kind.NODE:
        raise RefusedError("only nodes get the key of the cluster's CA")
    credentials = own()
    ca = credentials.ca() if credentials is not None else None
    if ca is None:
        raise UnavailableError("this node does not have the key of the cluster's CA")
    return pb.AuthorityReply(authority=ca.pem)
