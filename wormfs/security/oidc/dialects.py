"""How well-known providers differ from the standard. tests/oidc/mocks.py names the sources."""

import base64
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

Json = dict[str, Any]
ENDPOINTS = ("authorization_endpoint", "token_endpoint", "jwks_uri")


@dataclass(frozen=True, slots=True, kw_only=True)
class Dialect:
    """The defaults describe a provider that follows the standard."""

    title: str = ""
    endpoints: str = ""
    """A pattern for the URLs of ENDPOINTS, with spaces between them."""
    refused_scopes: tuple[str, ...] = ()
    """A login with one of these fails, unless the provider publishes it."""
    ignored_scopes: tuple[str, ...] = ()
    added_scopes: tuple[str, ...] = ()
    login_parameters: tuple[tuple[str, str], ...] = ()
    takes_consent: bool = True
    name_claims: tuple[str, ...] = ()
    """For tokens that lack `oidc.name_claim`."""
    has_useful_userinfo: bool = True
    id_token_claim: str = "at_hash"
    """No access token has it."""
    is_access_token: Callable[[Json], bool] = lambda claims: bool(claims.keys() & {"scope", "scp"})
    """Whether these claims cannot be those of an ID token."""
    other_issuers: Callable[[str], list[str]] = lambda _: []
    """What its tokens may have in place of the issuer."""
    audience_prefix: str = ""
    """Its access tokens name the audience with or without this."""
    vouches_for_email: Callable[[Json], bool] = lambda _: True
    directory_of: Callable[[str], bytes] = lambda _: b""
    """Where it looks a subject up. One directory may fail while others work."""


def _entra_version_1(issuer: str) -> list[str]:
    """An application gets access tokens of version 1 unless its manifest says otherwise."""
    return [f"https://sts.windows.net/{urlsplit(issuer).path.strip('/').partition('/')[0]}/"]


def _is_managed_by_google(claims: Json) -> bool:
    """A private account keeps its verified address when the mailbox goes to somebody else."""
    is_own = bool(claims.get("hd")) or str(claims.get("email")).endswith("@gmail.com")
    return is_own and claims.get("email_verified") in (True, "true")


def _dex_connector(subject: str) -> bytes:
    """The subject is a protobuf message: the user's id, with a length of one or two bytes; the connector."""
    try:
        packed = base64.urlsafe_b64decode(subject + "==")
        return packed[2 + packed[1] + (packed[1] > 127) :]
    except ValueError, IndexError:
        return b""


STANDARD = Dialect()
KEYCLOAK = Dialect(
    title="Keycloak",
    endpoints="/protocol/openid-connect/token ",
    refused_scopes=("groups",),
    is_access_token=lambda claims: claims.get("typ") == "Bearer",
)
ENTRA = Dialect(
    title="Entra ID",
    endpoints=r" https://[^/]+/[^/]+/oauth2/v2\.0/token ",
    refused_scopes=("groups",),
    takes_consent=False,  # most users may not consent, even after an administrator has
    name_claims=("upn", "unique_name"),
    has_useful_userinfo=False,  # it has no groups, and refuses tokens for other APIs than Microsoft Graph
    is_access_token=lambda claims: bool(claims.keys() & {"azp", "appid"}),
    other_issuers=_entra_version_1,
    audience_prefix="api://",
)
GOOGLE = Dialect(
    title="Google",
    endpoints="/o/oauth2/v2/auth ",
    refused_scopes=("groups", "offline_access"),
    added_scopes=("email",),
    login_parameters=(("access_type", "offline"),),
    name_claims=("email",),
    other_issuers=lambda issuer: [issuer.removeprefix("https://")],
    vouches_for_email=_is_managed_by_google,
)
DEX = Dialect(
    title="Dex",
    endpoints=r"^(\S+)/auth \1/token \1/keys$",
    added_scopes=("email",),
    name_claims=("email",),
    id_token_claim="c_hash",
    is_access_token=lambda _: True,
    directory_of=_dex_connector,
)
AUTHENTIK = Dialect(
    title="Authentik",
    endpoints="/application/o/token/ ",
    ignored_scopes=("groups",),
    is_access_token=lambda claims: "uid" in claims and bool(claims.keys() & {"azp", "cid"}),
)


def dialect_of(metadata: Mapping[str, Any]) -> Dialect:
    """The dialect of the provider with this discovery document."""
    urls = " ".join(str(metadata[name])[:2000] for name in ENDPOINTS)
    known = (KEYCLOAK, ENTRA, GOOGLE, DEX, AUTHENTIK)
    return next((each for each in known if re.search(each.endpoints, urls)), STANDARD)
