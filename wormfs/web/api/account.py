"""What users do for their own account: change the password, manage API keys, end sharing links."""

from fastapi import APIRouter, Request, Response
from pydantic import Field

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
    try:  # as a login, so that wrong guesses are counted and audited
        await log_in(Credentials(name=person.name, password=body.old_password), request, Response(), services)
    except UnknownCallerError:
        raise NotPermittedError("the old password is wrong: try again") from None
    change = pb.SetPasswordRequest(password_hash=await hashed(body.password))
    await caller.call(m.ACCOUNTS_SET_OWN_PASSWORD, change)
    await log_in(Credentials(name=person.name, password=body.password), request, response, services)
