"""The Oidc service: the master turns a provider's codes and access tokens into logins."""

import logging
import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING

import trio

from wormfs.audit.records import RecordKind
from wormfs.core.auth.access import Link, Principal
from wormfs.core.auth.accounts import Account
from wormfs.core.auth.identities import user_uri
from wormfs.core.auth.oidc import CLOCK_SKEW_S
from wormfs.core.errors import ProviderError, RefusedError, WormError
from wormfs.master.speculative_replies import confirming
from wormfs.node.admin.accounts import wait_known
from wormfs.node.admin.logins import begin_login
from wormfs.node.admin.operations import Cluster
from wormfs.node.oidc.rechecks import NO_SETTINGS, ROUND_S, Rechecks
from wormfs.node.oidc.users import OidcUsers
from wormfs.node.registration import FORWARD_TIMEOUT_S
from wormfs.rpc import methods as m
from wormfs.rpc.registry import Registry, RequestContext
from wormfs.rpc.v1 import oidc_pb2 as pb
from wormfs.rpc.v1.accounts_pb2 import Login, LogInReply
from wormfs.security.cluster_keys import ClusterKeys
from wormfs.settings.oidc import OidcConfig
from wormfs.system.worker import Worker

if TYPE_CHECKING:
    from wormfs.security.oidc.client import OidcClient

_SECRET_BYTES = 32
_EXCHANGES_MAX = 16
"""Anybody can send a code, and each takes a connection to the provider."""
_WAIT_S = FORWARD_TIMEOUT_S - 2
"""A node that gets no reply in time drops its connection to the master."""
_LOOK_S = 0.05
_TOKEN_KEPT_S = 60.0
"""A node has a token checked again after this time: its key may be withdrawn."""
log = logging.getLogger(__name__)


def _new_client(config: OidcConfig) -> OidcClient:
    from wormfs.security.oidc.client import OidcClient  # noqa: PLC0415 - most clusters never need it

    return OidcClient(config)


class OidcService:
    """Handlers of one mastership. They raise RefusedError and ProviderError."""

    def __init__(self, cluster: Cluster, config: OidcConfig, keys: ClusterKeys) -> None:
        self._cluster = cluster
        self._keys = keys
        self._config = config
        self._users = OidcUsers(cluster, config, keys)
        self._client: OidcClient | None = None
        self._loaded = trio.Event()  # users and client are those of `_config`
        self._changed = trio.Event()
        self._exchanges = trio.CapacityLimiter(_EXCHANGES_MAX)

    def register(self, registry: Registry) -> None:
        """Add the handlers. They need `run`."""
        machine = self._cluster.machine
        registry.add(m.OIDC_BEGIN_LOGIN, self._begin_login)
        registry.add(m.OIDC_FINISH_LOGIN, confirming(machine, self._finish_login))
        registry.add(m.OIDC_CHECK_TOKEN, confirming(machine, self._check_token))

    def configure(self, config: OidcConfig) -> None:
        """Use other settings from now on."""
        if config != self._config:
            self._config = config
            self._changed.set()
            if self._loaded.is_set():
                self._loaded = trio.Event()

    async def run(self) -> None:
        """Keep the accounts in step with the provider, until cancelled."""
        while True:
            config, client, self._changed = self._config, None, trio.Event()
            if config.issuer:
                client = await trio.to_thread.run_sync(_new_client, config, abandon_on_cancel=True)
            if self._changed.is_set():
                continue
            self._client, self._users = client, OidcUsers(self._cluster, config, self._keys)
            self._loaded.set()
            await self._recheck_until_changed(config)

    async def _recheck_until_changed(self, config: OidcConfig) -> None:
        self._cluster.oidc.problem = ""
        del self._cluster.oidc.missing_shares[:]
        with suppress(WormError):  # then the worker reports it
            if self._client is None and not self._users.all():
                return await self._changed.wait()
        rechecks = Rechecks(self._cluster, config, self._users, self._client)
        purpose = "asks the OpenID Connect provider about its users"
        # No answer of a provider, however odd, may end the master.
        worker = Worker("oidc", purpose, log, level=logging.WARNING, errors=(Exception,))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(
                partial(worker.run, at_once=True), rechecks.round, min(ROUND_S, config.recheck_s)
            )
            await self._changed.wait()
            # Not at once: the provider replaces a refresh token, and the new one must be stored.
            rechecks.stop()
            nursery.cancel_scope.deadline = trio.current_time() + _WAIT_S
            while worker.began_s is not None:  # noqa: ASYNC110 - a round has no event for its end
                await trio.sleep(_LOOK_S)
            nursery.cancel_scope.cancel()

    @asynccontextmanager
    async def _asking(self) -> AsyncIterator[tuple[OidcClient, OidcUsers]]:
        """A client, and the users of the same issuer."""
        try:
            with trio.fail_after(_WAIT_S):
                await self._loaded.wait()
                if self._client is None:
                    raise RefusedError(NO_SETTINGS)
                yield self._client, self._users
        except trio.TooSlowError:
            raise ProviderError(
                "the provider is too slow: try again later, or log in as a local user"
            ) from None

    async def _begin_login(
        self, _: RequestContext, request: pb.BeginOidcLoginRequest, __: object
    ) -> pb.BeginOidcLoginReply:
        secret = secrets.token_urlsafe(_SECRET_BYTES)
        async with self._asking() as (client, _users):
            return pb.BeginOidcLoginReply(
                url=await client.login_url(secret, request.redirect_uri), secret=secret
            )

    async def _finish_login(
        self, _: RequestContext, request: pb.FinishOidcLoginRequest, __: object
    ) -> LogInReply:
        cluster = self._cluster
        try:
            async with self._asking() as (client, users), self._exchanges:
                user, grant = await client.redeem(request.secret, request.redirect_uri, request.query)
            await cluster.master.share_keys.ensure_cluster_key()
            account = users.account_for(user)
            # Some providers give a refresh token only at the first login.
            known = users.membership(account)
            encrypted = users.encrypt_token(account, grant.refresh_token) or (
                known.refresh_token if known else ""
            )
            users.confirm(account, users.answer(user, encrypted), user.problem())
            user.check_groups()
        except RefusedError as error:
            cluster.oidc.refusals += 1
            visitor = Principal(request.address, link=Link.TLS)
            cluster.trail.refused(visitor, "log in by OpenID Connect", error.message)
            raise
        reply = begin_login(cluster.machine, account, request.address)
        cluster.oidc.logins += 1
        await self._admit(account, request.address, "logged in by OpenID Connect")
        return reply

    async def _check_token(self, _: RequestContext, request: pb.CheckOidcTokenRequest, __: object) -> Login:
        try:
            account, ends_s = await self._owner_of(request.token)
        except RefusedError:  # the node that asks notes it in its audit trail
            self._cluster.oidc.refusals += bool(self._client)
            raise
        now_ns = self._cluster.machine.now_ns()
        await self._admit(account, request.address, "showed an access token")
        until_s = min(ends_s, now_ns / 1e9 + min(_TOKEN_KEPT_S, self._config.recheck_s))
        return Login(account=account.name, made_ns=now_ns, until_ns=int(until_s * 1e9))

    async def _owner_of(self, token: str) -> tuple[Account, float]:
        """The account, and when the token ends: seconds since 1970 UTC."""
        async with self._asking() as (client, users):
            claims = await client.tokens.access_token(token)
        user, issued_ns = client.tokens.user_in(claims), int(claims["iat"]) * 10**9
        account = users.account_for(user)
        known = users.membership(account)
        # A token without the claim may only lack a scope, so it changes nothing.
        if user.groups is not None and (known is None or known.yields_to_token(issued_ns)):
            users.confirm(account, users.answer(user, issued_ns=issued_ns), user.problem())
        user.check_groups()
        if users.is_suspended(account):
            raise RefusedError(f"{account.name} is suspended: log in on the page, or get a new token")
        return account, claims["exp"] + CLOCK_SKEW_S

    async def _admit(self, account: Account, address: str, what: str) -> None:
        await wait_known(self._cluster)  # the next request may reach any server
        self._cluster.trail.add(
            RecordKind.LOGIN, Principal(address, user_uri(account.name), link=Link.TLS), what
        )
