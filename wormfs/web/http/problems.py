"""Errors as `application/problem+json` (RFC 9457), with the sentence that the command line shows."""

import re
from collections.abc import Mapping
from http import HTTPStatus

from fastapi import Request, Response
from fastapi.exceptions import RequestValidationError
from pydantic import BaseModel, Field
from starlette.exceptions import HTTPException

from wormfs.core import errors
from wormfs.core.errors import WormError
from wormfs.rpc.errors_wire import status_name

MEDIA_TYPE = "application/problem+json"
_OF_GRPC = {
    "INVALID_ARGUMENT": 400,
    "OUT_OF_RANGE": 400,
    "UNIMPLEMENTED": 400,
    "UNAUTHENTICATED": 401,
    "PERMISSION_DENIED": 403,
    "NOT_FOUND": 404,
    "ALREADY_EXISTS": 409,
    "FAILED_PRECONDITION": 409,
    "UNAVAILABLE": 503,
    "DEADLINE_EXCEEDED": 504,
    "RESOURCE_EXHAUSTED": 507,
}
_OF_CLASS: dict[type[WormError], int] = {
    errors.PaymentError: 402,
    errors.ConditionError: 412,
    errors.TooLargeError: 413,
    errors.TooManyAttemptsError: 429,
    errors.ProtocolError: 502,
    errors.TooFewChunksError: 503,
    errors.TooFewDisksError: 503,
}
_REMEDIES = {
    400: "correct the input, and try again",
    401: "log in, or send an API key as `Authorization: Bearer KEY`",
    402: "check the balance and the means of payment",
    403: "ask an administrator for the right",
    404: "check the name; somebody may have moved or removed the item",
    405: "/api/v1/openapi.json names the methods of each path",
    409: "choose another name or place, or first remove what is in the way",
    412: "get the file and its ETag again, and decide anew",
    413: "send less at once",
    416: "ask for a range within the file",
    429: "wait, then try again",
    500: "read the log of this server's node",
    502: "upgrade all nodes to the same version",
    507: "delete files, add disks, or raise the quota",
}
_WAIT = "try again; `wormfs status` says what is wrong with the cluster"
_OWN_REMEDY = re.compile(
    r"[:;.] ((?:`|an administrator |(?:add|ask|bring|check|choose|delete|give|join|log in|make|name|remove|"
    r"revoke|run|send|set|start|try|upgrade|use|wait|write)\b).*)",
    re.IGNORECASE,
)
"""Messages of WormFS end with what to do, where there is something: a command, or an imperative."""


class ProblemDetails(BaseModel):
    """Why a request failed, and what to do."""

    type: str = Field(description="the kind of error", examples=["urn:wormfs:NotFoundError"])
    title: str = Field(description="the name of the HTTP status", examples=["Not Found"])
    status: int = Field(description="the HTTP status", examples=[404])
    detail: str = Field(
        description="the line that the command line shows",
        examples=["there is no user bob: `wormfs user list` shows all"],
    )
    remedy: str = Field(description="what to do", examples=["`wormfs user list` shows all"])


def details_of(error: Exception) -> ProblemDetails:
    """What the caller learns of an error. Of a bug the caller learns nothing."""
    if isinstance(error, RequestValidationError):  # never with the input, which may be a password
        first = error.errors()[0]
        place = ".".join(map(str, first["loc"][1:] or first["loc"]))
        error = errors.InvalidError(f"{place}: {first['msg']}")
    if isinstance(error, WormError):
        status = _OF_CLASS.get(type(error)) or _OF_GRPC.get(status_name(error), 500)
        kind, text = f"urn:wormfs:{type(error).__name__}", error.message
    elif isinstance(error, HTTPException):
        status, kind, text = error.status_code, "about:blank", error.detail
    else:
        status, kind, text = 500, "about:blank", "internal error"
    text = text.encode(errors="backslashreplace").decode()
    own = _OWN_REMEDY.search(text)
    remedy = own[1] if own else _REMEDIES.get(status, _WAIT)
    title = HTTPStatus(status).phrase
    return ProblemDetails(type=kind, title=title, status=status, detail=text, remedy=remedy)


async def problem_response(_: Request, error: Exception) -> Response:
    """The handler of all exceptions."""
    found = details_of(error)
    headers: Mapping[str, str] | None = error.headers if isinstance(error, HTTPException) else None
    if found.status == HTTPStatus.UNAUTHORIZED:
        headers = {"WWW-Authenticate": "Bearer"}
    return Response(found.model_dump_json(), found.status, headers, MEDIA_TYPE)
