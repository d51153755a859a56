"""A machine gets its identity: it joins with a token once, and renews its certificate later."""

import logging
import socket
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from cryptography import x509

from wormfs.client.renewal import ask_trusted, explained
from wormfs.core.auth.identities import Kind, proper_name
from wormfs.core.auth.tokens import NO_TOKEN, JoinToken
from wormfs.core.errors import InvalidError, NotPermittedError, UnavailableError, WormError, WrongClusterError
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.enrollment_messages import kind_number
from wormfs.rpc.v1 import enrollment_pb2 as pb
from wormfs.security.ca import CertificateAuthority, PrivateKey, identity_in, key_pem, signing_request
from wormfs.security.credentials import (
    TlsCredentials,
    joining_key,
    note_ca,
    save_identity,
    unauthenticated_context,
)
from wormfs.security.trusted import pinned_ca
from wormfs.system.durable import write_file

TIMEOUT_S = 5.0
_GLANCE_S = 2.0
ADMITTED = "admitted"
"""This file is beside a node's new identity until the node serves, if the cluster's etcd runs already."""
log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Joiner:
    """A machine that has a token."""

    token: JoinToken
    kind: Kind
    name: str = field(default_factory=lambda: proper_name(socket.gethostname()))
    cluster_id: str = ""
    """The only cluster that it may join; "" accepts any."""
    server: pb.NewServer | None = None


async def join(joiner: Joiner, addresses: Sequence[str], folder: Path) -> TlsCredentials:
    """Get an identity from one of these nodes, and keep it in `folder`.

    Raises NotPermittedError when the token does not admit this machine, WrongClusterError when the nodes
    belong to another cluster, UnavailableError when no node can answer now: call it again, the key is kept.
    """
    key = joining_key(folder)
    failures: list[WormError] = []
    for address in addresses:
        try:
            reply = await _ask(joiner, address, key)
        except WormError as error:  # another node may know more: the first servers make their own tokens
            failures.append(error)
            continue
        found = identity_in(x509.load_pem_x509_certificate(reply.certificate)).cluster_id
        if joiner.cluster_id not in ("", found):
            raise WrongClusterError(
                f"the disks here belong to cluster {joiner.cluster_id}, and the join token is of {found}"
            )
        note_ca(folder, unknown=reply.authority_unknown)
        if reply.has_etcd:
            write_file(folder / ADMITTED, b"")
        save_identity(
            folder, trusted_pem=reply.trusted, certificate_pem=reply.certificate, private_key_pem=key_pem(key)
        )
        return TlsCredentials(folder)
    raise _worst(failures)


def _worst(failures: Sequence[WormError]) -> WormError:
    """What the user must know first: why the token is refused, else why nobody answers."""
    for error in failures:
        if isinstance(error, NotPermittedError | WrongClusterError | InvalidError):
            return error
    return failures[0] if failures else UnavailableError("no address of a node is given to join")


async def _ask(joiner: Joiner, address: str, key: PrivateKey) -> pb.IdentityReply:
    told = await ask_trusted([address])
    ca = _find_ca(joiner.token, address, told.certificates)
    request = pb.JoinRequest(
        number=joiner.token.number,
        secret=joiner.token.secret,
        kind=kind_number(joiner.kind),
        name=joiner.name,
        signing_request=signing_request(key),
        server=joiner.server,
    )
    tls, as_root = unauthenticated_context(ca), joiner.token == NO_TOKEN
    with explained(address, told, ca):
        async with open_connection([address], timeout_s=TIMEOUT_S, tls=tls, as_root=as_root) as connection:
            return (await connection.call(m.ENROLLMENT_JOIN, request, timeout_s=TIMEOUT_S)).message


def _find_ca(token: JoinToken, address: str, trusted: Sequence[bytes]) -> bytes:
    """The CA that the token names. Any node may send it, because the hash proves it."""
    if token == NO_TOKEN and trusted:
        return trusted[0]
    if (found := pinned_ca(trusted, token.authority)) is not None:
        return found
    raise WrongClusterError(f"{address} is a node of another cluster than the join token's")


async def has_ca(address: str) -> bool:
    """Whether a node with a CA answers at this address. Nothing proves which CA that is."""
    with suppress(WormError):
        return bool((await ask_trusted([address], timeout_s=_GLANCE_S)).certificates)
    return False


async def fetch_ca(credentials: TlsCredentials, addresses: Sequence[str], sha256: str) -> None:
    """Get the key of the CA with this fingerprint from another node; only a node may.

    Raises WormError.
    """
    failure: WormError = UnavailableError("no address of another node is known")
    context = credentials.client_context()
    for address in addresses:
        try:
            async with open_connection([address], timeout_s=TIMEOUT_S, tls=context) as connection:
                request = pb.GetAuthorityRequest()
                reply = await connection.call(m.ENROLLMENT_GET_AUTHORITY, request, timeout_s=TIMEOUT_S)
        except WormError as error:
            failure = error
            continue
        both = reply.message.authority
        ca = CertificateAuthority(both, both)
        if ca.fingerprint == sha256:
            credentials.keep_ca(ca)
            return
        failure = UnavailableError(f"{address} has the key of an older CA")
    raise failure
