"""A machine's certificate is replaced long before its end, in the running process.

The machine proves with its old key who it is, and connects without a certificate. So a machine that was off
for a year gets its next certificate in the same way; until then it may do nothing else. If the certificate
of the CA has expired meanwhile, too, the machine first takes its renewal (security/trusted.py).
"""

import datetime
import logging
import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import NoReturn

import trio
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from wormfs.core.auth.identities import Kind
from wormfs.core.errors import UnavailableError, WormError
from wormfs.core.repeats import RepeatFilter
from wormfs.core.wording import human_time
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.v1 import enrollment_pb2 as pb
from wormfs.security.ca import (
    CLOCKS_DIFFER,
    VALID_DAYS,
    is_valid_at,
    key_pem,
    load_certificate,
    new_key,
    signing_request,
)
from wormfs.security.credentials import (
    TlsCredentials,
    find_identity,
    hidden_identity,
    own,
    save_identity,
    unauthenticated_context,
    use,
)
from wormfs.security.renewal import sign_renewal
from wormfs.security.trusted import first_certificates, why_invalid
from wormfs.settings.client import ClientConfig, identity_folders
from wormfs.settings.known_servers import note_servers

TIMEOUT_S = 5.0
CHECK_S = 60.0
_ASKED = 3
"""So many nodes are asked for the CAs until one answers."""
_LIFE = datetime.timedelta(days=VALID_DAYS)
_SHARE_USED = 1 / 3
"""A certificate is replaced after this share of its time."""
_BEHIND = datetime.timedelta(days=1)
"""A clock in the wrong time zone is behind by less. Its machine must not renew again and again."""
log = logging.getLogger(__name__)


def is_due(certificate: x509.Certificate, now: datetime.datetime, life: datetime.timedelta = _LIFE) -> bool:
    """Whether it is time for the next certificate. One that a clock ahead has dated is due, too.

    `life`: for how long such certificates are issued. That of a node may be dated back.
    """
    end = certificate.not_valid_after_utc
    begin = max(certificate.not_valid_before_utc, end - life)
    return not begin - _BEHIND <= now <= begin + (end - begin) * _SHARE_USED


async def ask_trusted(
    addresses: Sequence[str], ca_pem: bytes | None = None, *, timeout_s: float = TIMEOUT_S
) -> pb.TrustedReply:
    """The CAs and the clock of a node of this CA. None: of anybody, so nothing proves the reply."""
    tls, request = unauthenticated_context(ca_pem), pb.GetTrustedRequest()
    async with open_connection(addresses, timeout_s=timeout_s, tls=tls) as connection:
        return (await connection.call(m.ENROLLMENT_GET_TRUSTED, request, timeout_s=timeout_s)).message


@contextmanager
def explained(address: str, told: pb.TrustedReply, trusted_pem: bytes) -> Iterator[None]:
    """If the block cannot connect to a node, say whether a clock or the end of the CA is the cause.

    `told`: what the node has just answered to ask_trusted().
    """
    try:
        yield
    except UnavailableError as error:
        now = datetime.datetime.now(datetime.UTC)
        if told.now_s and abs(ahead_s := now.timestamp() - told.now_s) > CLOCKS_DIFFER.total_seconds():
            raise UnavailableError(
                f"the clock here shows {now:%Y-%m-%d %H:%M} UTC, which is {human_time(abs(ahead_s))} "
                f"{'ahead of' if ahead_s > 0 else 'behind'} that of {address}: set the one that is wrong"
            ) from error
        if why := why_invalid(trusted_pem, now):
            if any(is_valid_at(load_certificate(each), now) for each in told.certificates):
                remedy = f"{address} has another CA now: join with a token"
            elif told.now_s:
                remedy = f"the log of {address} says why it does not renew the CA"
            else:
                remedy = "if the date is right, upgrade WormFS on the servers: they then renew the CA"
            raise UnavailableError(f"{why}: {remedy}") from error
        raise


async def _renew_at(address: str, credentials: TlsCredentials, request: pb.RenewRequest) -> pb.IdentityReply:
    told = await ask_trusted([address])
    credentials.take_renewals(told.certificates)
    tls = unauthenticated_context(credentials.trusted_pem)
    with explained(address, told, credentials.trusted_pem):
        async with open_connection([address], timeout_s=TIMEOUT_S, tls=tls) as connection:
            return (await connection.call(m.ENROLLMENT_RENEW, request, timeout_s=TIMEOUT_S)).message


async def renew(credentials: TlsCredentials, addresses: Sequence[str]) -> None:
    """Get a new key certified by one of these nodes. Raises WormError."""
    key = new_key()
    request = pb.RenewRequest(
        certificate=credentials.certificate.public_bytes(Encoding.PEM), signing_request=signing_request(key)
    )
    request.signature = sign_renewal(credentials.identity_pem, request.signing_request)
    failure: WormError = UnavailableError("no address of a node is known")
    for address in addresses:
        try:
            reply = await _renew_at(address, credentials, request)
        except WormError as error:
            failure = error
            continue
        save_identity(
            credentials.folder,
            trusted_pem=reply.trusted,
            certificate_pem=reply.certificate,
            private_key_pem=key_pem(key),
        )
        credentials.reload()
        log.info("%s has a new certificate", credentials.identity.short)
        return
    raise failure


async def renew_if_due(credentials: TlsCredentials, addresses: Sequence[str]) -> None:
    """Renew a certificate that is due. Raises WormError if that fails, and the certificate has expired."""
    now = datetime.datetime.now(datetime.UTC)
    if not is_due(credentials.certificate, now):
        return
    try:
        await renew(credentials, addresses)
    except (WormError, OSError) as error:
        if now > credentials.certificate.not_valid_after_utc:
            raise
        log.debug("the certificate is not renewed yet: %s", error)


async def show_identity(config: ClientConfig) -> None:
    """Let this process show the machine's identity from now on, if it has one. Raises WormError."""
    folders = identity_folders(config)
    credentials = find_identity(folders)
    use(credentials, hidden=hidden_identity(folders) if credentials is None else None)
    if credentials is not None:
        await renew_if_due(credentials, config.cluster)


async def remember_servers(addresses: Sequence[str]) -> None:
    """Note them for this machine's next start. A node keeps the list beside its identity itself."""
    if (credentials := own()) is not None and credentials.identity.kind is Kind.CLIENT:
        with suppress(OSError):  # a read-only folder
            await trio.to_thread.run_sync(note_servers, credentials.folder, addresses)


async def keep_renewed(addresses: Callable[[], Sequence[str]]) -> NoReturn:
    """As `renew_when_due`, for a process that has reached its servers. It remembers them first."""
    await remember_servers(addresses())
    await renew_when_due(addresses)


def _pause_s() -> float:
    """Short while the certificate is not valid, because the process can do nothing until it is renewed."""
    credentials, now = own(), datetime.datetime.now(datetime.UTC)
    return CHECK_S if credentials is None or is_valid_at(credentials.certificate, now) else TIMEOUT_S


async def renew_when_due(addresses: Callable[[], Sequence[str]]) -> NoReturn:
    """Renew the certificate of this process's identity whenever it is due, until cancelled.

    `addresses`: of nodes. It is also due when the cluster trusts other CAs than this machine.
    """
    failing = RepeatFilter()
    asked_for: Sequence[bytes] = ()
    while True:
        await trio.sleep(_pause_s() * (0.5 + random.random()))
        credentials = own()
        if credentials is None:
            continue
        try:
            credentials.reload()  # another process of this machine may have renewed it
            if is_due(credentials.certificate, datetime.datetime.now(datetime.UTC)):
                await renew(credentials, addresses())  # first: the certificate of the CA may have expired
            told = await ask_trusted(addresses()[:_ASKED], credentials.trusted_pem)
            await remember_servers(addresses())  # only while they answer: an admin may have named new ones
            trusted = first_certificates(b"".join(told.certificates))
            if trusted not in (asked_for, credentials.trusted()):
                await renew(credentials, addresses())
                asked_for = trusted
            failing.ends()
        except (WormError, OSError) as error:
            if failing.is_news(str(error)):
                log.warning(
                    "the certificate is valid until %s, and cannot be renewed now: %s",
                    credentials.certificate.not_valid_after_utc,
                    error,
                )
