"""Join tokens, certificates and CAs, as the master keeps them: in the metadata.

One CA issues certificates, and those before it stay trusted for a while.
"""

import datetime
import logging
import time
from collections.abc import Sequence
from functools import partial

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.auth.identities import Kind
from wormfs.core.auth.rights import ShareGrant
from wormfs.core.auth.tokens import Certificate, Token, outdated_tokens
from wormfs.core.errors import InvalidError, UnavailableError, WrongClusterError
from wormfs.core.events import AuthoritiesSet, CertificateIssued, Event, NewFormatUsed, TokenRemoved, TokenSet
from wormfs.core.features import Feature
from wormfs.core.shares.membership import share_named
from wormfs.core.shares.share_access import decide_grant
from wormfs.core.state import Decision
from wormfs.master.registration_rules import check_new_server
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.node.admin.access import revoke_before
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.membership.identities import NodeIdentities, identity_of
from wormfs.node.trust.enroller import Enroller, trusted_ca
from wormfs.node.trust.lost_ca import is_newer_than
from wormfs.rpc import methods as m
from wormfs.rpc.enrollment_messages import certificate_message, certificate_record, token_record
from wormfs.rpc.v1 import enrollment_pb2 as pb
from wormfs.rpc.v1.types_pb2 import Empty
from wormfs.security.ca import (
    VALID_DAYS,
    CertificateAuthority,
    fingerprint,
    identity_in,
    load_certificate,
    made_at,
)
from wormfs.security.clock_jump import deletion_time_ns
from wormfs.security.credentials import own, split_pem
from wormfs.security.trusted import newest_certificates, with_renewals
from wormfs.settings.known_servers import valid_servers

_SERVERS_IN_TOKEN = 2
"""Each makes the token 25 characters longer."""
_NEW_MASTER_S = 15.0
"""For this long after an election, other servers may hand over tokens that they made without a master."""
log = logging.getLogger(__name__)


class MetadataRecords:
    """Implements wormfs.node.trust.enroller.EnrollmentRecords."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine

    def token(self, number: str) -> Token | None:
        """One token."""
        return self._machine.read(lambda state: state.enrollment.token(number))

    def tokens(self) -> list[Token]:
        """All tokens, the newest first."""
        return self._machine.read(lambda state: state.enrollment.tokens())

    def certificate(self, identity: str) -> Certificate | None:
        """The newest certificate of an identity."""
        return self._machine.read(lambda state: state.enrollment.certificate(identity))

    def has_rights(self, identity: str) -> bool:
        """Whether the access table names this identity."""
        return identity in self._machine.cluster.access.rights

    def revoked_s(self, identity: str) -> int:
        """Certificates of this identity that were made up to this time are refused."""
        rights = self._machine.read(lambda state: state.access.table).rights.get(identity)
        return rights.revoked_s if rights is not None else 0

    def trusted(self) -> str:
        """The trusted CAs, PEM."""
        return self._machine.cluster.access.trusted

    def share_number(self, name: str) -> int:
        """The number of a share. Raises NotFoundError."""
        return self._machine.read(lambda state: share_named(state, name)).number

    async def keep(self, tokens: Sequence[Token], certificates: Sequence[Certificate] = ()) -> None:
        """Make or replace them, in one log entry; durable at the return."""
        events: list[Event] = [NewFormatUsed()] if any(token.kind is Kind.HOST for token in tokens) else []
        events += [TokenSet(token) for token in tokens]
        events += [CertificateIssued(certificate) for certificate in certificates]
        for token in tokens:
            if token.share and token.used_by and token != self.token(token.number):
                grant = ShareGrant(token.share, token.read_only)
                events += self._machine.read(partial(_grant, token.used_by, grant)).events
        old = outdated_tokens(self.tokens(), deletion_time_ns(self._machine.now_ns()))
        events += [TokenRemoved(token.number) for token in old if token not in tokens]
        self._machine.change(lambda _: Decision(tuple(events)))
        await self._machine.log.wait_durable(self._machine.sequence)


def _grant(identity: str, grant: ShareGrant, state: SqliteState) -> Decision:
    return decide_grant(state, identity, grant, only=True)


def enroller_of(cluster: Cluster) -> Enroller:
    """Lets machines into the master's cluster."""
    return Enroller(MetadataRecords(cluster.machine))


@operation(m.ENROLLMENT_CREATE_TOKEN, Permission.ADMINISTER)
async def create_token(cluster: Cluster, _: Principal, request: pb.CreateTokenRequest) -> pb.CreateTokenReply:
    """Make a join token."""
    if request.kind == pb.MACHINE_KIND_HOST:
        cluster.hosting.check_new_host()
    if request.reusable:
        cluster.master.formats.require(Feature.MEMBERSHIP)
    online = sorted(
        (node for node in cluster.nodes.trusted() if node.online), key=lambda node: not node.master
    )
    servers = valid_servers(node.addresses[-1] for node in online)[:_SERVERS_IN_TOKEN]
    return await enroller_of(cluster).create_token(request, servers)


@operation(m.ENROLLMENT_LIST_TOKENS, Permission.VIEW)
async def list_tokens(cluster: Cluster, _: Principal, __: pb.ListTokensRequest) -> pb.ListTokensReply:
    """All tokens, without their secrets."""
    return enroller_of(cluster).list_tokens()


@operation(m.ENROLLMENT_REVOKE_TOKEN, Permission.ADMINISTER)
async def revoke_token(cluster: Cluster, _: Principal, request: pb.RevokeTokenRequest) -> pb.Token:
    """Let nobody use a token any more."""
    return await enroller_of(cluster).revoke_token(request.number)


@operation(m.ENROLLMENT_JOIN, Permission.ENROLL)
async def join(cluster: Cluster, _: Principal, request: pb.JoinRequest) -> pb.IdentityReply:
    """Give a machine with a join token its identity."""

    earlier: list[Certificate] = []

    def check(name: str) -> None:
        earlier.extend(filter(None, [MetadataRecords(cluster.machine).certificate(f"{Kind.NODE}/{name}")]))
        if not request.HasField("server"):
            return
        if request.server.cluster_id not in ("", own := cluster.machine.cluster.id):
            raise WrongClusterError(
                f"the disks belong to cluster {request.server.cluster_id}, and the token to {own}"
            )
        if name != request.name:
            raise InvalidError(f"this token is for {name}: add `--name {name}`")
        check_new_server(name, request.server, cluster.nodes.map())

    if request.number and _may_be_handed_over(cluster, request.number):
        raise UnavailableError(  # a refusal would end a node that joins
            f"the master is new and may not have this join token yet: try again in {_NEW_MASTER_S:.0f} s"
        )
    reply = await enroller_of(cluster).join(request, check)
    if earlier and request.kind == pb.MACHINE_KIND_NODE:
        await _revoke_predecessor(cluster, reply.certificate)
    reply.has_etcd = cluster.engine == "etcd" and request.kind == pb.MACHINE_KIND_NODE
    return reply


async def _revoke_predecessor(cluster: Cluster, certificate: bytes) -> None:
    """A server has joined under a name that is not new: the earlier certificates of that name end now.

    They stay if the node of that name is online, or if another node has its identity.
    """
    identity = identity_in(load_certificate(certificate)).short
    offline = (node for node in cluster.nodes.trusted() if not node.online)
    namesake = next((node.number for node in offline if identity_of(node.name) == identity), 0)
    if not NodeIdentities(cluster.machine, cluster.nodes).user_of(identity, besides=namesake):
        await revoke_before(cluster, identity, int(made_at(certificate)))


def _may_be_handed_over(cluster: Cluster, number: str) -> bool:
    """Whether a token is unknown, but another server may be about to hand it over."""
    has_others = cluster.log_members is not None and len(cluster.log_members.metadata.endpoints) > 1
    is_new = time.monotonic() < cluster.began_s + _NEW_MASTER_S
    return has_others and is_new and MetadataRecords(cluster.machine).token(number) is None


@operation(m.ENROLLMENT_RENEW, Permission.ENROLL)
async def renew(cluster: Cluster, _: Principal, request: pb.RenewRequest) -> pb.IdentityReply:
    """Give a machine its next certificate."""
    return await enroller_of(cluster).renew(request)


@operation(m.ENROLLMENT_ADD_ENROLLED, Permission.SERVE)
async def add_enrolled(cluster: Cluster, _: Principal, request: pb.AddEnrolledRequest) -> Empty:
    """Take over what one of the first servers decided before there was a master."""
    await take_over(cluster.machine, request)
    return Empty()


async def take_over(machine: Machine, request: pb.AddEnrolledRequest) -> None:
    """Keep tokens that the metadata does not have yet, and newer certificates."""
    records = MetadataRecords(machine)
    tokens = [token_record(each) for each in request.tokens if records.token(each.number) is None]
    certificates = [certificate_record(each) for each in request.certificates]
    now_ns = machine.now_ns()
    newer = [each for each in certificates if _is_newer(each, records.certificate(each.identity), now_ns)]
    await records.keep(tokens, newer)


def _is_newer(certificate: Certificate, known: Certificate | None, now_ns: int) -> bool:
    """A record from the future was made under a wrong clock, so it is the older one."""
    return known is None or certificate.made_ns > known.made_ns or known.made_ns > now_ns


@operation(m.ENROLLMENT_GET_IDENTITIES, Permission.VIEW)
async def get_identities(cluster: Cluster, _: Principal, __: pb.GetIdentitiesRequest) -> pb.IdentitiesReply:
    """The CAs, and who has certificates."""
    return _identities(cluster.machine)


@operation(m.ENROLLMENT_ROTATE, Permission.ADMINISTER)
async def rotate(cluster: Cluster, _: Principal, request: pb.RotateRequest) -> pb.IdentitiesReply:
    """Replace the CA, or give up the old one. Raises InvalidError, UnavailableError."""
    credentials, ca = trusted_ca()
    trusted = _trusted(cluster.machine)
    if request.drop_old:
        if len(trusted) == 1:
            raise InvalidError("there is no old CA to give up: `wormfs security rotate` makes a new one")
        if ca.fingerprint != fingerprint(trusted[0]):
            raise UnavailableError("the master does not have the key of the new CA yet: try again")
        if behind := _nodes_behind(cluster, ca.fingerprint):
            raise UnavailableError(
                f"{', '.join(behind)}: the key of the new CA is not there yet: try again in a minute, "
                "or stop the node first"
            )
        await _trust(cluster.machine, trusted[:1])
    else:
        new = CertificateAuthority.form(
            credentials.identity.cluster_id, datetime.datetime.now(datetime.UTC), ca
        )
        # If this node fails before it has saved the key, the old CA still serves.
        await _trust(cluster.machine, [new.certificate_pem, *trusted])
        # First this: a node that starts replaces the key of a CA that it does not trust yet.
        credentials.trust(b"".join([new.certificate_pem, *trusted]))
        credentials.keep_ca(new)
        log.warning("the cluster has a new CA; machines get new certificates within minutes")
    cluster.access.take(cluster.machine.cluster.access)
    return _identities(cluster.machine)


def _nodes_behind(cluster: Cluster, ca: str) -> list[str]:
    """Nodes that are online, and do not have this CA's key. With it they make their certificates.

    They would be shut out. And if the only node with the key were lost, nobody could let machines in.
    """
    known = cluster.nodes.authorities
    online = [node for node in cluster.nodes.trusted() if node.online]
    return [node.name for node in online if known.get(node.number) != ca]


async def mind_cas(machine: Machine) -> None:
    """Trust the old CA no more once all that it issued has expired. Raises WormError.

    If this node's CA replaces a lost one, only the new one is trusted.
    """
    credentials = own()
    if credentials is None:
        return
    named = machine.cluster.access.trusted
    # Where the metadata names no CA, release 0.6.0 would take a renewal for another CA, and drop the first.
    is_renewed = split_pem(credentials.trusted_pem) != credentials.trusted()
    if is_newer_than(credentials, named) or (is_renewed and not named):
        await _trust(machine, credentials.trusted())
    trusted, now_s = _trusted(machine), deletion_time_ns(machine.now_ns()) / 1e9
    if len(trusted) > 1 and now_s > made_at(trusted[0]) + VALID_DAYS * 86400:
        await _trust(machine, trusted[:1])
        log.warning("the old CA of the cluster is trusted no more: its certificates have expired")


async def _trust(machine: Machine, certificates: list[bytes]) -> None:
    trusted = b"".join(certificates).decode("ascii")
    machine.change(lambda _: Decision((AuthoritiesSet(trusted),)))
    await machine.log.wait_durable(machine.sequence)


def _trusted(machine: Machine) -> list[bytes]:
    """The first certificate of each trusted CA; the first CA issues."""
    credentials = own()
    named = split_pem(machine.cluster.access.trusted.encode("ascii"))
    return named or (credentials.trusted() if credentials is not None else [])


def _certificates(machine: Machine) -> list[Certificate]:
    return machine.read(lambda state: state.enrollment.certificates())


def _identities(machine: Machine) -> pb.IdentitiesReply:
    credentials = own()
    known = split_pem(credentials.trusted_pem) if credentials is not None else []
    newest = newest_certificates(with_renewals(b"".join(_trusted(machine)), known))
    return pb.IdentitiesReply(
        authorities=newest, certificates=map(certificate_message, _certificates(machine))
    )
