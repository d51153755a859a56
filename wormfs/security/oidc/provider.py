"""HTTPS requests to the provider, and what it publishes: its endpoints and its signing keys."""

import json
import logging
import math
import ssl
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

import httpx
import trio
from joserfc.errors import JoseError
from joserfc.jwk import Key, import_key

from wormfs.core.errors import ProviderError
from wormfs.security.oidc.dialects import ENDPOINTS, STANDARD, Json, dialect_of
from wormfs.security.outside_servers import context_trusting
from wormfs.settings.oidc import OidcConfig

REQUEST_S = 15.0
ANSWER_MAX_BYTES = 1 << 20
_KEYS_MAX = 100
_FETCH_PAUSE_S = 1.0
"""Anybody can cause a fetch, by showing a token that names an unknown key."""


class ProviderAnswer(NamedTuple):
    """A response of the provider."""

    status: int
    json: Json
    """Empty if the body is no JSON object."""
    location: str
    """The target of a redirect."""


class Provider:
    """All methods raise ProviderError, whose message has no token and no secret."""

    def __init__(self, config: OidcConfig) -> None:
        self._config = config
        self._context: ssl.SSLContext | None = None
        self._fetching = trio.Lock()
        self._fetched_s = -math.inf
        self.metadata: Json = {}
        self.dialect = STANDARD
        self.keys: list[Key] = []
        self.problem = ""
        """Why the last fetch failed. Metadata and keys of an earlier one stay in use."""
        for name in ("httpx", "httpcore", "authlib"):  # below this level they quote headers and tokens
            logging.getLogger(name).setLevel(logging.WARNING)

    @property
    def scopes(self) -> list[str]:
        """Those that the provider publishes. It may have more."""
        listed = self.metadata.get("scopes_supported")
        return [str(each) for each in listed] if isinstance(listed, list) else []

    async def fetch(self, max_age_s: float = 0.0) -> None:
        """Fetch metadata and keys, unless they are this fresh. Callers that wait together share a fetch."""
        since_s = trio.current_time() - (0.0 if self.problem else max_age_s)
        if self._fetched_s < since_s:
            async with self._fetching:
                if self._fetched_s < since_s:
                    await trio.sleep_until(self._fetched_s + _FETCH_PAUSE_S)
                    began_s = trio.current_time()
                    try:
                        await self._fetch()
                        self.problem, self._fetched_s = "", began_s
                    except ProviderError as error:
                        self.problem, self._fetched_s = error.message, trio.current_time()
        if self.problem:
            raise ProviderError(self.problem)

    async def _fetch(self) -> None:
        issuer = self._config.issuer
        self._context = await trio.to_thread.run_sync(self._read_cas)
        metadata = await self.get(f"{issuer.rstrip('/')}/.well-known/openid-configuration")
        if "{tenantid}" in str(metadata.get("issuer")):
            raise ProviderError("oidc.issuer is for all tenants of Entra ID: put your tenant's ID into it")
        if metadata.get("issuer") != issuer:
            raise ProviderError(
                f"the provider calls itself {metadata.get('issuer')!r:.200}: set oidc.issuer to exactly that"
            )
        for name in (*ENDPOINTS, *(metadata.keys() & {"userinfo_endpoint"})):
            if not str(metadata.get(name)).startswith("https://"):
                raise ProviderError(f"the provider's {name} is no https:// URL: check its settings")
        listed, keys = (await self.get(metadata["jwks_uri"], may_be_empty=True)).get("keys"), list[Key]()
        for each in listed[:_KEYS_MAX] if isinstance(listed, list) else ():
            with suppress(JoseError, ValueError, TypeError, KeyError):  # RFC 7517, 5: skip unknown kinds
                if isinstance(each, dict) and each.get("use", "sig") == "sig":
                    keys.append(import_key(each))
        self.metadata, self.dialect, self.keys = metadata, dialect_of(metadata), keys
        if not keys:
            raise ProviderError("the provider publishes no signing key: check its settings")

    def _read_cas(self) -> ssl.SSLContext:
        try:
            return context_trusting(self._config.ca_file)
        except OSError as error:
            raise ProviderError(
                f"oidc.ca_file cannot be used ({error.strerror}): check {self._config.ca_file}"
            ) from None

    async def get(
        self, url: str, headers: Mapping[str, str] | None = None, *, may_be_empty: bool = False
    ) -> Json:
        """The JSON object at a URL."""
        status, found, _ = await self.request("GET", url, headers or {})
        if status != 200 or not (found or may_be_empty):
            raise ProviderError(f"{url} gives no usable JSON (status {status}): check the provider")
        return found

    async def request(
        self, method: str, url: str, headers: Mapping[str, str], body: str | None = None
    ) -> ProviderAnswer:
        """Follows no redirect."""
        assert self._context is not None  # all URLs come from a fetch
        headers = {"Accept": "application/json", "Accept-Encoding": "identity", **headers}
        content = bytearray()
        try:
            with trio.fail_after(REQUEST_S):
                async with (
                    httpx.AsyncClient(verify=self._context, trust_env=False, timeout=None) as client,
                    client.stream(method, url, headers=headers, content=body) as response,
                ):
                    async for piece in response.aiter_raw():
                        content += piece[: ANSWER_MAX_BYTES + 1 - len(content)]
        except (httpx.HTTPError, httpx.InvalidURL, trio.TooSlowError, OSError, ValueError) as error:
            raise ProviderError(f"the provider {self._config.issuer} {_failure(error)}") from None
        if len(content) > ANSWER_MAX_BYTES:
            raise ProviderError(f"{url} gives more than {ANSWER_MAX_BYTES} bytes: check the provider")
        found = None
        with suppress(ValueError, RecursionError):
            found = json.loads(content)
        location = response.headers.get("location", "")
        return ProviderAnswer(response.status_code, found if isinstance(found, dict) else {}, location)


def _failure(error: BaseException) -> str:
    """Never the error's own text, which may quote a header."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, ssl.SSLCertVerificationError):
            return f"has a certificate that is not trusted ({cause.verify_message}): check oidc.ca_file"
        cause = cause.__cause__ or cause.__context__
    return "does not answer: try again later, or log in as a local user"
