"""The routes with which visitors register at a cluster with hosting. They need no login."""

from typing import Annotated, Any, Literal

from fastapi import APIRouter, Request
from pydantic import BaseModel, Field

from wormfs.core.errors import NotPermittedError
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import accounts_pb2 as pb
from wormfs.web.api.callers import OPEN, Parts, address_of, check_origin
from wormfs.web.api.people import Name, Password
from wormfs.web.models import Input, reply_model, to_json

router = APIRouter(tags=["hosting"])


class Hosting(BaseModel):
    """What this server's settings say about hosting."""

    enabled: bool = Field(description="false: the cluster has no credits and no hosted nodes")
    registration: Literal["nobody", "invited", "everybody"] = Field(description="who may register")


class Registration(Input):
    """An account that an unauthenticated client wants."""

    name: Name
    password: Password
    invitation: Annotated[
        str, Field(max_length=200, description="needed if only the invited may register")
    ] = ""


@router.get("/hosting", openapi_extra=OPEN, response_model=Hosting)
async def get_hosting(services: Parts) -> dict[str, Any]:
    """Whether hosting is on, and who may register."""
    hosting = services.config.hosting
    return {"enabled": hosting.enabled, "registration": hosting.may_register}


@router.post(
    "/register", status_code=201, openapi_extra=OPEN, response_model=reply_model(pb.SignUpReply.DESCRIPTOR)
)
async def register(body: Registration, request: Request, services: Parts) -> dict[str, Any]:
    """Make a user without a role, with an own encrypted share that this user pays for. Log in afterwards.

    409: the name is taken. 429: too many registrations from this address.
    """
    check_origin(request)
    if services.config.hosting.may_register == "nobody":  # the master need not hear of it
        raise NotPermittedError("nobody can register here: ask an administrator for an account")
    asked = pb.SignUpRequest(**body.model_dump(), address=address_of(request))
    reply = await services.node.call(m.ACCOUNTS_SIGN_UP, asked)
    return to_json(reply)
