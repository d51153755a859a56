"""The page's login by OpenID Connect. The master talks to the provider, and decides (node/oidc)."""

from contextlib import suppress
from typing import Annotated

from fastapi import APIRouter, Request, Response
from pydantic import BaseModel, Field

from wormfs.core.auth.oidc import CALLBACK_PATH, TOKEN_MAX_BYTES
from wormfs.core.errors import NotFoundError, WormError
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import oidc_pb2 as pb
from wormfs.rpc.v1.config_pb2 import GetOidcLabelRequest
from wormfs.web.api.callers import OPEN, Parts, address_of, check_origin
from wormfs.web.api.people import Session, start_session
from wormfs.web.models import Input

router = APIRouter(tags=["session"])
_COOKIE = "__Host-wormfs-oidc"
_LOGIN_S = 600
_LABEL_S = 5.0


class OidcOffer(BaseModel):
    """Whether people can log in at a provider."""

    label: str = Field(description="names the provider; empty: there is none", examples=["Example Corp"])


class OidcRedirect(BaseModel):
    """Where the browser goes to log in."""

    url: str


class OidcAnswer(Input):
    """What the provider has sent the browser back with."""

    query: Annotated[str, Field(max_length=TOKEN_MAX_BYTES, examples=["code=abc&state=def"])]


async def _label(services: Parts) -> str:
    """The node knows the cluster's settings. This process has only the node's own."""
    own = services.config.oidc
    with suppress(WormError):
        return (await services.node.call(m.CONFIG_GET_OIDC_LABEL, GetOidcLabelRequest(), _LABEL_S)).label
    return own.label if own.issuer else ""


async def _redirect_uri(request: Request, services: Parts) -> str:
    """The client chooses the header Host, but the provider accepts only registered addresses."""
    check_origin(request)
    if not await _label(services):
        raise NotFoundError("this server has no oidc settings: log in with a password")
    return f"https://{request.headers.get('host')}{CALLBACK_PATH}"


@router.get("/session/oidc", openapi_extra=OPEN)
async def get_oidc(services: Parts) -> OidcOffer:
    """Whether this server offers a login by OpenID Connect. The provider is not asked."""
    return OidcOffer(label=await _label(services))


@router.post("/session/oidc", openapi_extra=OPEN)
async def begin_oidc_login(request: Request, response: Response, services: Parts) -> OidcRedirect:
    """Begin a login at the provider. A cookie ties it to this browser for ten minutes."""
    asked = pb.BeginOidcLoginRequest(redirect_uri=await _redirect_uri(request, services))
    reply = await services.node.call(m.OIDC_BEGIN_LOGIN, asked)
    response.set_cookie(_COOKIE, reply.secret, _LOGIN_S, secure=True, httponly=True, samesite="strict")
    return OidcRedirect(url=reply.url)


@router.put("/session/oidc", openapi_extra=OPEN)
async def finish_oidc_login(
    body: OidcAnswer, request: Request, response: Response, services: Parts
) -> Session:
    """Finish the login, on any server, and set its cookie."""
    asked = pb.FinishOidcLoginRequest(
        redirect_uri=await _redirect_uri(request, services),
        secret=request.cookies.get(_COOKIE, ""),
        query=body.query,
        address=address_of(request),
    )
    reply = await services.node.call(m.OIDC_FINISH_LOGIN, asked)
    response.delete_cookie(_COOKIE, secure=True, httponly=True, samesite="strict")
    return await start_session(reply, response, services)
