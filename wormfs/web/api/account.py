"""What users do for their own account: change the password, manage API keys, end sharing links."""

from fastapi import APIRouter, Request, Response
from pydantic import BaseModel, Field

from wormfs.core.errors import NotPermittedError, UnknownCallerError
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import accounts_pb2 as pb
from wormfs.web.api.callers import Caller, Parts
from wormfs.web.api.people import Credentials, Password, hashed, log_in
from wormfs.web.models import Input

router = APIRouter(tags=["account"])


class PasswordChange(Input):
    """The caller's password, and the next one."""

    old_password: Password = Field(description="a stolen cookie alone must not take the account over")
    password: Password


class OwnLogin(BaseModel):
    """How the caller's user logs in."""

    oidc: bool = Field(description="by OpenID Connect; such a user has no password here")


@router.get("/account/login")
async def get_own_login(caller: Caller, services: Parts) -> OwnLogin:
    """How the caller logs in."""
    person = await caller.admit()
    if person.name != person.account:
        raise NotPermittedError("an API key has no login: log in")
    known = await services.node.call(m.ACCOUNTS_LIST_ACCOUNTS, pb.ListAccountsRequest())
    return OwnLogin(oidc=person.name in known.oidc_users)


@router.put("/account/password", status_code=204)
async def change_own_password(
    body: PasswordChange, request: Request, response: Response, caller: Caller, services: Parts
) -> None:
    """Change the caller's password.

    All sharing links and logins end; the answer has the cookie of a new login.
    """
    person = await caller.admit()
    if person.name != person.account:
        raise NotPermittedError("an API key cannot change a password: log in")
    if (await get_own_login(caller, services)).oidc:
        raise NotPermittedError("you log in by OpenID Connect: set your password at the provider")
    try:  # as a login, so that wrong guesses are counted and audited
        await log_in(Credentials(name=person.name, password=body.old_password), request, Response(), services)
    except UnknownCallerError:
        raise NotPermittedError("the old password is wrong: try again") from None
    change = pb.SetPasswordRequest(password_hash=await hashed(body.password))
    await caller.call(m.ACCOUNTS_SET_OWN_PASSWORD, change)
    await log_in(Credentials(name=person.name, password=body.password), request, response, services)
