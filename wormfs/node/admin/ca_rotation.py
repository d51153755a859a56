"""The cluster's CAs: one issues certificates, and those before it stay trusted for a while."""

import datetime
import logging

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.auth.tokens import Certificate
from wormfs.core.errors import InvalidError, UnavailableError
from wormfs.core.events import AuthoritiesSet
from wormfs.core.state import Decision
from wormfs.metadata.machine.machine import Machine
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.trust.enroller import trusted_ca
from wormfs.node.trust.lost_ca import is_newer_than
from wormfs.rpc import methods as m
from wormfs.rpc.enrollment_messages import certificate_message
from wormfs.rpc.v1 import enrollment_pb2 as pb
from wormfs.security.ca import VALID_DAYS, CertificateAuthority, fingerprint, made_at
from wormfs.security.credentials import own, split_pem

log = logging.getLogger(__name__)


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
    if credentials is not None and is_newer_than(credentials, machine.cluster.access.trusted):
        await _trust(machine, [credentials.trusted_pem])
    trusted = _trusted(machine)
    if len(trusted) > 1 and machine.now_ns() > (made_at(trusted[0]) + VALID_DAYS * 86400) * 10**9:
        await _trust(machine, trusted[:1])
        log.warning("the old CA of the cluster is trusted no more: its certificates have expired")


async def _trust(machine: Machine, certificates: list[bytes]) -> None:
    trusted = b"".join(certificates).decode("ascii")
    machine.change(lambda _: Decision((AuthoritiesSet(trusted),)))
    await machine.log.wait_durable(machine.sequence)


def _trusted(machine: Machine) -> list[bytes]:
    """Certificates of the trusted CAs; the first one issues."""
    credentials = own()
    trusted = machine.cluster.access.trusted.encode("ascii")
    return split_pem(trusted or (credentials.trusted_pem if credentials is not None else b""))


def _certificates(machine: Machine) -> list[Certificate]:
    return machine.read(lambda state: state.enrollment.certificates())


def _identities(machine: Machine) -> pb.IdentitiesReply:
    return pb.IdentitiesReply(
        authorities=_trusted(machine), certificates=map(certificate_message, _certificates(machine))
    )
