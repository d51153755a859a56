"""Keeps a node's identity usable: its certificate, and key and certificate of the CA if it may be master."""

import datetime
import logging
import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import chain

import trio

from wormfs.client.joining import fetch_ca
from wormfs.client.renewal import CHECK_S, TIMEOUT_S, ask_trusted, is_due, renew
from wormfs.core.auth.identities import Kind
from wormfs.core.errors import UnavailableError, WormError
from wormfs.node.trust.file_records import note_certificate
from wormfs.node.trust.joining import enrollment_addresses
from wormfs.node.trust.lost_ca import is_newer_than
from wormfs.node.trust.waiting import WaitForServers
from wormfs.rpc import methods as m
from wormfs.rpc.access_copy import kept_table
from wormfs.rpc.cluster_map import trusted_nodes, usable_addresses
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.v1 import cluster_pb2
from wormfs.security.ca import (
    CertificateAuthority,
    fingerprint,
    is_issued_by,
    is_valid_at,
    made_at,
    pinned,
)
from wormfs.security.clock_jump import current_jump
from wormfs.security.credentials import TlsCredentials, own
from wormfs.security.offline import give_identity
from wormfs.security.trusted import by_ca, why_invalid
from wormfs.settings.known_servers import known_servers
from wormfs.settings.node import NodeConfig
from wormfs.system.worker import NodeWorker

_PAUSE_S = 1.0
_RETRY_S = 5.0
"""After a failure: the cluster could lose the key of a new CA while one node has it alone."""
_LOOK_S = 2.0
"""How often the node looks for other CAs in its access table."""
log = logging.getLogger(__name__)


class IdentityMaintenance:
    """Looks after the identity of this process, if it has one."""

    def __init__(
        self,
        config: NodeConfig,
        seeds: Sequence[str] = (),
        known: Callable[[], cluster_pb2.ClusterMap] = cluster_pb2.ClusterMap,
    ) -> None:
        """`seeds`: addresses where a cluster map can be had, while the node runs. `known`: else this map."""
        self._known = known
        self._config = config
        self._seeds = seeds

    async def wait_usable(self) -> None:
        """Return when a node that starts can serve: other nodes may have to help with its identity first."""
        waiting = WaitForServers("for a node that completes the identity of this one")
        while (credentials := own()) is not None:
            try:
                return await self._mend(credentials, "")
            except (WormError, OSError) as error:
                if not self._needs_help(credentials):
                    return None
                waiting.note_failure(str(error))
            await trio.sleep(_PAUSE_S * (0.5 + random.random()))

    async def run(self, trusted: Callable[[], str]) -> None:
        """Renew what is due, until cancelled. `trusted`: the CAs of the node's access table."""
        was_valid = True
        handled, until = "", trio.current_time() + CHECK_S * random.random()

        async def look() -> None:
            nonlocal was_valid, handled, until
            credentials, wanted = own(), trusted()
            if credentials is None:
                return
            is_valid = _is_valid(credentials)
            has_jumped, was_valid = was_valid and not is_valid, is_valid  # the clock, most likely
            if worker.problem or wanted != handled or trio.current_time() >= until or has_jumped:
                await self._mend(credentials, wanted)
                was_valid = _is_valid(credentials)
                handled, until = wanted, trio.current_time() + CHECK_S * (0.5 + random.random())

        worker = NodeWorker(
            "identity",
            "renews the node's certificate",
            log,
            level=logging.WARNING,
            errors=(WormError, OSError),
            failing="the identity of this node cannot be renewed now",
        )
        await worker.run(look, lambda: _RETRY_S * (0.5 + random.random()) if worker.problem else _LOOK_S)

    def _needs_help(self, credentials: TlsCredentials) -> bool:
        """Whether the node cannot serve: its certificate has expired, or its etcd member cannot get one."""
        expired = datetime.datetime.now(datetime.UTC) > credentials.certificate.not_valid_after_utc
        return expired or (self._config.metadata.managed and credentials.ca() is None)

    async def _others(self) -> list[str]:
        """Addresses of other nodes: as configured, as last seen, and as the cluster map has them."""
        config, found = self._config, self._known()
        seen = known_servers(config.security_folder) if config.security_folder else ()
        configured = [*enrollment_addresses(config), *(each for each in seen if each != config.address)]
        with suppress(WormError):
            async with open_connection(self._seeds, timeout_s=TIMEOUT_S) as connection:
                request = cluster_pb2.GetClusterMapRequest()
                call = connection.call(m.CLUSTER_GET_CLUSTER_MAP, request, timeout_s=TIMEOUT_S)
                found = (await call).message
        nodes = (node for node in trusted_nodes(found) if node.online and node.name != self._config.name)
        return list(dict.fromkeys(chain(configured, *map(usable_addresses, nodes))))

    async def _mend(self, credentials: TlsCredentials, trusted: str) -> None:
        if is_newer_than(credentials, trusted):
            trusted = ""
        if trusted and trusted.encode("ascii") != b"".join(credentials.trusted()):
            credentials.trust(trusted.encode("ascii"))
        now = datetime.datetime.now(datetime.UTC)
        credentials.note_jump(current_jump(credentials, now.timestamp()))  # before the certificate changes
        if renew_ca(credentials, now):
            log.warning("the certificate of the cluster's CA is renewed: see `wormfs security status`")
        issuer = credentials.trusted()[0]
        due = is_due(credentials.certificate, now) or not _is_valid(credentials)
        if not due:  # with the key it needs no master for its certificate
            await self._fetch_key(credentials, issuer)
        if due or not is_issued_by(credentials.certificate, issuer):
            await self._renew(credentials, issuer)
        await self._fetch_key(credentials, issuer)
        if any(newest.not_valid_after_utc < now for newest, *_ in by_ca(credentials.trusted_pem)):
            await self._fetch_renewals(credentials)

    async def _fetch_renewals(self, credentials: TlsCredentials) -> None:
        """In the middle of a rotation, other nodes may have renewed a CA whose key is no longer here."""
        others, answers = await self._others(), []
        for address in others:
            with suppress(WormError):
                answers.append(await ask_trusted([address]))
        if others and not answers:
            raise UnavailableError(
                "an old CA has expired, and no other node answers that may have renewed it"
            )
        credentials.take_renewals(each for answer in answers for each in answer.certificates)

    async def _fetch_key(self, credentials: TlsCredentials, issuer: bytes) -> None:
        """Get the key of the CA that issues, if this node lacks it.

        A node needs the key without etcd, too: the metadata may go there one day.
        """
        if credentials.identity.kind is not Kind.HOST and not _is_of(credentials.ca(), issuer):
            await fetch_ca(credentials, await self._others(), fingerprint(issuer))
            log.info("this node has the key of the cluster's CA: as master it can let machines in")

    async def _renew(self, credentials: TlsCredentials, issuer: bytes) -> None:
        """A node with the CA's key needs no other: all nodes may have been off for a year.

        The key of an older CA does, too, if that is still trusted, and the certificate is due.
        """
        ca, now = credentials.ca(), datetime.datetime.now(datetime.UTC)
        if ca is None or not _is_of(ca, issuer):
            try:
                return await renew(credentials, await self._others())
            except WormError:
                if ca is None or pinned(credentials.trusted(), ca.fingerprint) is None:
                    raise
                if not is_due(credentials.certificate, now):
                    raise
        if why := why_invalid(ca.certificate_pem, now):
            raise UnavailableError(
                f"{why}: set the clock; if it is right, the CA was made under a wrong one: run `wormfs "
                "security renew` on each server, and restart its node"
            )
        trusted_pem, dated = credentials.trusted_pem, _date_of_next(credentials, now)
        give_identity(credentials.folder, ca, credentials.identity, now, trusted_pem=trusted_pem, dated=dated)
        credentials.reload()
        note_certificate(credentials)
        log.info("%s has a new certificate", credentials.identity.short)


def renew_ca(credentials: TlsCredentials, now: datetime.datetime, *, backwards: bool = False) -> bool:
    """Extend the certificate of the CA whose key is here; returns whether that was due. Raises OSError.

    It needs no master, so it also brings back a cluster that was off when the certificate ended.
    """
    ca = credentials.ca()
    return ca is not None and credentials.take_renewals(
        [ca.renewed(now, backwards=backwards).certificate_pem]
    )


def _date_of_next(credentials: TlsCredentials, now: datetime.datetime) -> datetime.datetime:
    """The date of a certificate that a node issues to itself. Raises UnavailableError.

    Revocations go by this date. So it must not advance, or a removed server would get in again by waiting.
    A date in the future goes back to the last revocation that the server knows, so that all others hold.
    It never crosses that one, after which the server has joined again.
    """
    dated_s, table = made_at(credentials.identity_pem), kept_table(credentials.folder)
    rights = table.rights.get(credentials.identity.short) if table is not None else None
    revoked_s = rights.revoked_s if rights is not None else 0
    if int(now.timestamp()) <= revoked_s < dated_s:
        raise UnavailableError(
            f"this server joined after {now:%Y-%m-%d %H:%M} UTC: set its clock; if that is right, it joined "
            "under a wrong one, and must join again under another name"
        )
    if dated_s > now.timestamp():
        dated_s = min(dated_s, revoked_s + 1)
    return min(now, datetime.datetime.fromtimestamp(dated_s, datetime.UTC))


def _is_valid(credentials: TlsCredentials) -> bool:
    return is_valid_at(credentials.certificate, datetime.datetime.now(datetime.UTC))


def _is_of(ca: CertificateAuthority | None, certificate: bytes) -> bool:
    return ca is not None and ca.fingerprint == fingerprint(certificate)
