"""The authorization code flow with PKCE, and the refresh of its grant.

State, nonce and code verifier are derived from one secret in the browser's cookie. So no server keeps
anything about a login under way, and any web server and any master can finish it.
"""

import hmac
import re
from dataclasses import dataclass, field
from urllib.parse import parse_qsl

from authlib.oauth2 import ClientAuth
from authlib.oauth2.rfc6749.parameters import prepare_grant_uri, prepare_token_request
from authlib.oauth2.rfc7636 import create_s256_code_challenge

from wormfs.core.auth.oidc import TOKEN_MAX_BYTES, Claims
from wormfs.core.errors import ConfigError, ProviderError, RefusedError
from wormfs.security.oidc.provider import Json, Provider
from wormfs.security.oidc.tokens import Tokens
from wormfs.settings.loader import read_secret
from wormfs.settings.oidc import OidcConfig

_FRESH_S = 60.0
_GRANT_ENDED = ("invalid_grant", "access_denied", "interaction_required", "login_required")


@dataclass(frozen=True, slots=True)
class Grant:
    """The tokens in an answer of the token endpoint; those that it lacks are empty."""

    access_token: str = field(repr=False)
    id_token: str = field(repr=False)
    refresh_token: str = field(repr=False)


class OidcClient:
    """Methods raise RefusedError if the user is not let in, and ProviderError if the provider fails."""

    def __init__(self, config: OidcConfig) -> None:
        self._config = config
        self.provider = Provider(config)
        self.tokens = Tokens(config, self.provider)
        self.problem = ""
        """Why the provider did not accept the client's credentials the last time."""

    async def login_url(self, secret: str, redirect_uri: str) -> str:
        """Where a browser logs in."""
        await self.provider.fetch()  # our page explains an outage better than the browser's error page
        return prepare_grant_uri(
            self.provider.metadata["authorization_endpoint"],
            self._config.client_id,
            "code",
            redirect_uri,
            list(self._config.scopes),
            _derived(secret, "state"),
            nonce=_derived(secret, "nonce"),
            code_challenge=create_s256_code_challenge(_derived(secret, "verifier")),
            code_challenge_method="S256",
            prompt=self._config.prompt or None,
        )

    async def redeem(self, secret: str, redirect_uri: str, query: str) -> tuple[Claims, Grant]:
        """Who has logged in. `query`: of the URL at which the browser came back."""
        answer, issuer = dict(parse_qsl(query)), self._config.issuer
        state = answer.get("state", "").encode()
        if not secret or not hmac.compare_digest(state, _derived(secret, "state").encode()):
            raise RefusedError("this login was not begun in this browser, or took too long: log in again")
        if answer.get("iss", issuer) != issuer:  # RFC 9207
            raise RefusedError("another provider has answered: log in again")
        if "code" not in answer:
            raise RefusedError(f"the provider did not log you in ({_error_code(answer)}): try again")
        grant = await self._grant(
            "authorization_code",
            code=answer["code"],
            redirect_uri=redirect_uri,
            code_verifier=_derived(secret, "verifier"),
        )
        claims = await self.tokens.id_token(grant.id_token, grant.access_token, _derived(secret, "nonce"))
        return await self._completed(claims, grant), grant

    async def refresh(self, refresh_token: str) -> Grant:
        """New tokens. If they include a refresh token, the old one may be used up."""
        return await self._grant("refresh_token", refresh_token=refresh_token)

    async def refreshed_user(self, subject: str, grant: Grant) -> Claims:
        """What the provider says of a user now."""
        claims = {"sub": subject}
        if grant.id_token:
            claims = await self.tokens.id_token(grant.id_token, grant.access_token, None)
            _check_subject(claims, subject)
        elif "userinfo_endpoint" not in self.provider.metadata:
            raise ProviderError("the provider has neither an ID token nor userinfo: check its settings")
        return await self._completed(claims, grant)

    async def _completed(self, claims: Json, grant: Grant) -> Claims:
        """Many providers have name and groups only at their userinfo endpoint."""
        user, url = self.tokens.user_in(claims), self.provider.metadata.get("userinfo_endpoint")
        if url is None or (user.name and user.groups is not None):
            return user
        more = await self.provider.get(url, {"Authorization": f"Bearer {grant.access_token}"})
        _check_subject(more, user.subject)
        return self.tokens.user_in(more | claims)

    async def _grant(self, kind: str, **fields: str) -> Grant:
        await self.provider.fetch(_FRESH_S)
        url, headers, body = self._credentials().prepare(
            "POST",
            self.provider.metadata["token_endpoint"],
            {"Content-Type": "application/x-www-form-urlencoded"},
            prepare_token_request(kind, **fields),
        )
        status, answer = await self.provider.request("POST", url, headers, body)
        code = _error_code(answer)
        if code in ("invalid_client", "unauthorized_client"):
            self.problem = f"the provider refuses WormFS ({code}): check oidc.client_id and its secret"
            raise ProviderError(self.problem)
        self.problem = ""
        if code in _GRANT_ENDED and status < 500:
            raise RefusedError("the provider does not accept this login any more: log in again")
        tokens = [answer.get(name) or "" for name in ("access_token", "id_token", "refresh_token")]
        if status != 200 or not tokens[0]:
            raise ProviderError(f"the provider gives no token (status {status}, {code}): check its log")
        if not all(
            isinstance(each, str) and each.isascii() and len(each) <= TOKEN_MAX_BYTES for each in tokens
        ):
            raise ProviderError(f"a token may have {TOKEN_MAX_BYTES} bytes at most: give it fewer groups")
        return Grant(*tokens)

    def _credentials(self) -> ClientAuth:
        client_id, file = self._config.client_id, self._config.client_secret_file
        if file is None:
            return ClientAuth(client_id, None, "none")
        try:
            secret = read_secret(file, "oidc.client_secret_file")
        except ConfigError as error:
            self.problem = error.message
            raise ProviderError(error.message) from None
        offered = self.provider.metadata.get("token_endpoint_auth_methods_supported")
        if isinstance(offered, list) and "client_secret_basic" not in offered:
            return ClientAuth(client_id, secret, "client_secret_post")
        return ClientAuth(client_id, secret, "client_secret_basic")


def _derived(secret: str, purpose: str) -> str:
    return hmac.new(secret.encode(), purpose.encode(), "sha256").hexdigest()


def _check_subject(claims: Json, subject: str) -> None:
    if claims.get("sub") != subject:
        raise RefusedError("the provider has answered about another user: log in again")


def _error_code(answer: Json) -> str:
    """Only the code is shown: descriptions may quote a token."""
    code = str(answer.get("error"))
    return code if re.fullmatch("[a-z_]{1,40}", code) else "no reason given"
