"""Makes join tokens, and certifies the machines that show them or have an identity already.

The same code serves the master, which keeps everything in the metadata, and the first server of a cluster
that has no master yet (first_servers.py).
"""

import datetime
import logging
import secrets
from collections.abc import Callable, Sequence
from typing import Protocol

from wormfs.core.auth.identities import Identity, Kind, check_name
from wormfs.core.auth.tokens import (
    REUSABLE,
    Certificate,
    JoiningView,
    JoinToken,
    JoinView,
    Token,
    decide_join,
    hash_secret,
    with_addresses,
)
from wormfs.core.errors import InvalidError, NotFoundError, RefusedError, UnavailableError
from wormfs.rpc.enrollment_messages import kind_of, token_message
from wormfs.rpc.v1 import enrollment_pb2 as pb
from wormfs.security.ca import (
    CLOCKS_DIFFER,
    VALID_DAYS,
    CertificateAuthority,
    fingerprint,
    issued_s,
    public_key_hash,
)
from wormfs.security.credentials import TlsCredentials, is_ca_unknown, own, split_pem
from wormfs.security.renewal import verify_renewal
from wormfs.security.trusted import first_certificates, why_invalid, with_renewals
from wormfs.system.clocks import wall_time_ns

_NUMBER_BYTES = 5
_SECRET_BYTES = 20
_VALID_MAX_S = 366 * 86400
_S_NS = 10**9
_WITH_TOKEN = "this server needs a token of `wormfs token create --role node`"
log = logging.getLogger(__name__)


class EnrollmentRecords(JoiningView, Protocol):
    """Where tokens and certificates are kept."""

    def tokens(self) -> list[Token]:
        """All tokens, the newest first."""

    def revoked_s(self, identity: str) -> int:
        """This identity's certificates up to this time are refused (core/auth/rights.py)."""

    def trusted(self) -> str:
        """Certificates of the trusted CAs, PEM; empty: those that this node trusts."""

    def share_number(self, name: str) -> int:
        """The number of a share. Raises NotFoundError."""

    async def keep(self, tokens: Sequence[Token], certificates: Sequence[Certificate] = ()) -> None:
        """Make or replace them; durable at the return. They are made before another task runs.

        A client that has used a token for a share gets access to that share, and no more.
        """


def trusted_ca() -> tuple[TlsCredentials, CertificateAuthority]:
    """This node's identity, and the CA that it keeps. Raises UnavailableError, InvalidError."""
    credentials = own()
    if credentials is None:
        raise InvalidError("the cluster is open, and has no CA: `wormfs security enforce` closes it")
    ca = credentials.ca()
    if ca is None:
        raise UnavailableError(
            "this server does not have the key of the cluster's CA, so it cannot let machines in"
        )
    now = datetime.datetime.fromtimestamp(wall_time_ns() // _S_NS, datetime.UTC)
    if why := why_invalid(ca.certificate_pem, now):
        raise UnavailableError(f"the master issues no certificate now: {why}")
    return credentials, ca


class Enroller:
    """Answers requests of the Enrollment service."""

    def __init__(self, records: EnrollmentRecords) -> None:
        self._records = records

    async def create_token(
        self, request: pb.CreateTokenRequest, servers: Sequence[str] = ()
    ) -> pb.CreateTokenReply:
        """Make a join token; one for a node names these `servers`.

        Raises InvalidError, NotFoundError, UnavailableError.
        """
        _, ca = self._issuer()
        kind, now_ns = kind_of(request.kind), wall_time_ns()
        if not 0 < request.valid_s <= _VALID_MAX_S:
            raise InvalidError("a join token can be valid for up to a year")
        if request.name:
            check_name(request.name, "machine")
        if request.owner:
            self._check_owner(kind, request.owner)
        if request.share and kind is not Kind.CLIENT:
            raise InvalidError("a node serves all shares: only a client can be held to one")
        if request.read_only and not request.share:
            raise InvalidError("name the share that the client may read")
        if request.reusable and (kind is not Kind.NODE or request.name):
            raise InvalidError("only a token for servers can be reusable, and it cannot name them")
        number, secret = secrets.token_hex(_NUMBER_BYTES), secrets.token_hex(_SECRET_BYTES)
        secret = with_addresses(secret, servers if kind is Kind.NODE else ())
        name = REUSABLE if request.reusable else request.name
        token = Token(
            number,
            hash_secret(secret),
            kind,
            now_ns,
            now_ns + request.valid_s * _S_NS,
            f"{request.owner}/{name}" if request.owner else name,
            share=self._records.share_number(request.share) if request.share else 0,
            read_only=request.read_only,
        )
        await self._records.keep([token])
        text = JoinToken(ca.fingerprint, number, secret).text
        return pb.CreateTokenReply(text=text, token=_shown(token))

    def _check_owner(self, kind: Kind, owner: str) -> None:
        if kind is not Kind.HOST:
            raise InvalidError("only a hosted node has an owner: add `--role host`")
        check_name(owner, "user")
        if not self._records.has_rights(f"{Kind.USER}/{owner}"):
            raise NotFoundError(f"there is no user {owner}: `wormfs user add {owner}` makes the account")

    def list_tokens(self) -> pb.ListTokensReply:
        """All tokens, without what is secret."""
        return pb.ListTokensReply(tokens=[_shown(token) for token in self._records.tokens()])

    async def revoke_token(self, number: str) -> pb.Token:
        """Nobody can use the token any more. Raises NotFoundError."""
        token = self._records.token(number)
        if token is None:
            raise NotFoundError(f"there is no join token {number}: `wormfs token list` shows all")
        token = token._replace(revoked=True)
        await self._records.keep([token])
        return _shown(token)

    async def join(
        self, request: pb.JoinRequest, check: Callable[[str], None] = lambda _: None
    ) -> pb.IdentityReply:
        """Certify a machine that shows a join token. Raises RefusedError, InvalidError.

        `check` gets the name of a machine with a good token, and may refuse it before the token is used up.
        """
        if not request.number:
            raise RefusedError(f"this cluster exists already: {_WITH_TOKEN}")
        credentials, ca = self._issuer()
        key_hash = public_key_hash(request.signing_request)
        joining = JoinView(request.number, request.secret, kind_of(request.kind), request.name, key_hash)
        token = decide_join(self._records, joining, wall_time_ns())
        if self._records.token(token.number) == token:  # it was used before, by the same machine
            known = self._records.certificate(token.used_by)
            self._refuse_revoked(token.used_by, known.made_ns // _S_NS if known is not None else 0)
        name = token.used_by.partition("/")[2]
        check(name)
        identity = Identity(credentials.identity.cluster_id, token.kind, name, restricted=token.share != 0)
        reply = await self._certify(credentials, ca, identity, request.signing_request, token)
        log.info("%s has joined with token %s", identity.short, token.number)
        return reply

    async def join_by_address(self, host: str, request: pb.JoinRequest) -> pb.IdentityReply:
        """Certify a server of a new cluster, which its address admits: once, for one key.

        Raises RefusedError, InvalidError.
        """
        credentials, ca = self._issuer()
        key_hash, short = public_key_hash(request.signing_request), f"{Kind.NODE}/{request.name}"
        before, known = self._records.token(host), self._records.certificate(short)
        if before is not None and before.key_hash != key_hash:
            raise RefusedError(f"{before.used_by} has joined from {host} before: {_WITH_TOKEN}")
        if before is None and known is not None:
            raise RefusedError(f"another server is named {request.name}: give this one another name")
        now_ns = wall_time_ns()
        # Without the hash of a secret nobody else can use it.
        token = Token(host, "", Kind.NODE, now_ns, now_ns, used_by=short, key_hash=key_hash)
        identity = Identity(credentials.identity.cluster_id, Kind.NODE, request.name)
        reply = await self._certify(credentials, ca, identity, request.signing_request, token)
        log.info("%s has joined from %s, which metadata.endpoints names", identity.short, host)
        return reply

    async def renew(self, request: pb.RenewRequest) -> pb.IdentityReply:
        """Certify the new key of a machine that proves who it is. Raises RefusedError, InvalidError."""
        credentials, ca = self._issuer()
        identity, certificate = verify_renewal(
            split_pem(self._trusted(credentials)),
            request.certificate,
            request.signing_request,
            request.signature,
        )
        self._refuse_revoked(identity.short, issued_s(certificate.not_valid_before_utc.timestamp()))
        reply = await self._certify(credentials, ca, identity, request.signing_request)
        log.info("%s has a new certificate", identity.short)
        return reply

    def _issuer(self) -> tuple[TlsCredentials, CertificateAuthority]:
        """This node's identity, and the CA that issues. Raises UnavailableError, InvalidError.

        An old CA issues nothing more: who looks whether it can be given up goes by the times.
        """
        credentials, ca = trusted_ca()
        if ca.fingerprint != fingerprint(first_certificates(self._trusted(credentials))[0]):
            raise UnavailableError(
                "the master does not have the key of the cluster's new CA yet: try again; if the "
                "server that made the key is lost, run `wormfs security rotate` again"
            )
        return credentials, ca

    def _trusted(self, credentials: TlsCredentials) -> bytes:
        known = credentials.trusted_pem
        return with_renewals(self._records.trusted().encode("ascii") or known, split_pem(known))

    def _refuse_revoked(self, identity: str, made_s: float) -> None:
        revoked_s = self._records.revoked_s(identity)
        if revoked_s and made_s <= revoked_s:
            raise RefusedError(f"{identity} was shut out: it needs another token of `wormfs token create`")

    async def _certify(
        self,
        credentials: TlsCredentials,
        ca: CertificateAuthority,
        identity: Identity,
        signing_request: bytes,
        token: Token | None = None,
    ) -> pb.IdentityReply:
        # An identity that was revoked just now gets a later certificate.
        now_s = wall_time_ns() // _S_NS
        made_s = max(now_s, self._records.revoked_s(identity.short) + 1)
        made = datetime.datetime.fromtimestamp(made_s, datetime.UTC)
        if made_s - now_s > CLOCKS_DIFFER.total_seconds():  # the certificate would not be valid yet
            raise UnavailableError(
                f"{identity.short} is revoked until {made:%Y-%m-%d %H:%M} UTC, because a clock is or was "
                "wrong: set the master's clock; if it is right, join under another name"
            )
        certificate = ca.issue(signing_request, identity, made)
        known = self._records.certificate(identity.short)
        until_ns = max((made_s + VALID_DAYS * 86400) * _S_NS, known.until_ns if known is not None else 0)
        record = Certificate(identity.short, public_key_hash(signing_request), made_s * _S_NS, until_ns)
        tokens = [token] if token is not None else []
        await self._records.keep(tokens, [record])
        return pb.IdentityReply(
            certificate=certificate,
            trusted=self._trusted(credentials),
            authority_unknown=identity.kind is Kind.NODE and is_ca_unknown(credentials.folder),
        )


def _shown(token: Token) -> pb.Token:
    return token_message(token._replace(secret_hash=""))
