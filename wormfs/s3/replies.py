"""The XML of responses, and S3's codes and statuses for errors."""

import re
import time
from functools import lru_cache
from typing import NamedTuple

from wormfs.core import errors
from wormfs.core.times import unpack_time

DECLARATION = b'<?xml version="1.0" encoding="UTF-8"?>\n'
NAMESPACE = "http://s3.amazonaws.com/doc/2006-03-01/"
_UNSAFE = re.compile("[&<>\x00-\x08\x0b-\x1f\ufffe\uffff]")
_ENTITIES = {"&": "&amp;", "<": "&lt;", ">": "&gt;"}
_STATUSES = {
    "AccessDenied": 403,
    "AccessForbidden": 403,
    "InvalidAccessKeyId": 403,
    "RequestTimeTooSkewed": 403,
    "SignatureDoesNotMatch": 403,
    "MethodNotAllowed": 405,
    "BucketAlreadyExists": 409,
    "BucketAlreadyOwnedByYou": 409,
    "BucketNotEmpty": 409,
    "InvalidBucketState": 409,
    "PathConflict": 409,
    "MissingContentLength": 411,
    "PreconditionFailed": 412,
    "InvalidRange": 416,
    "InternalError": 500,
    "NotImplemented": 501,
    "ServiceUnavailable": 503,
    "InsufficientStorage": 507,
    "QuotaExceeded": 403,
}
"""Codes for missing things have 404, and all others 400."""
_CODES: dict[type[errors.WormError], str] = {
    errors.WormError: "InternalError",
    errors.UnknownCallerError: "InvalidAccessKeyId",
    errors.AccessDeniedError: "AccessDenied",
    errors.NotPermittedError: "AccessDenied",
    errors.ReadOnlyError: "AccessDenied",
    errors.ConditionError: "PreconditionFailed",
    errors.InvalidError: "InvalidArgument",
    errors.IsADirectoryWormError: "InvalidRequest",
    errors.ExistsError: "PathConflict",
    errors.TooLargeError: "EntityTooLarge",
    errors.QuotaError: "QuotaExceeded",
    errors.NoSpaceError: "InsufficientStorage",
    errors.NotSupportedError: "NotImplemented",
    # Clients try these again.
    errors.UnavailableError: "ServiceUnavailable",
    errors.TooFewDisksError: "ServiceUnavailable",
    errors.ProtocolError: "ServiceUnavailable",
    errors.StaleError: "ServiceUnavailable",
    errors.BusyError: "ServiceUnavailable",
    errors.NotFoundError: "ServiceUnavailable",
    errors.CrossShareError: "ServiceUnavailable",
}


class Failure(NamedTuple):
    """An error as S3 reports it."""

    status: int
    code: str
    message: str


def failure_of(error: errors.WormError) -> Failure:
    """Translate an error."""
    if isinstance(error, errors.S3Error):
        code, _, message = error.message.partition(": ")
    else:
        code, message = next(_CODES[kind] for kind in type(error).__mro__ if kind in _CODES), error.message
        if error.reason and error.path is None:  # an inode's number means nothing to an S3 client
            message = error.reason
    is_missing = code.startswith("NoSuch") or code.endswith("NotFoundError")
    return Failure(404 if is_missing else _STATUSES.get(code, 400), code, message)


def escape(text: str) -> str:
    """Text within an element."""
    return _UNSAFE.sub(lambda found: _ENTITIES.get(found[0]) or f"&#x{ord(found[0]):x};", text)


def fields(**values: str | int | None) -> str:
    """One element for each value that is not None."""
    return "".join(
        [
            f"<{name}>{escape(value) if isinstance(value, str) else str(value).lower()}</{name}>"
            for name, value in values.items()
            if value is not None
        ]
    )


def element(tag: str, /, *children: str, **values: str | int | None) -> str:
    """An element with `fields`, and then with `children`, which are XML already."""
    return f"<{tag}>{fields(**values)}{''.join(children)}</{tag}>"


def document(tag: str, /, *children: str, **values: str | int | None) -> bytes:
    """As `element`, for the root of a response."""
    return DECLARATION + f'<{tag} xmlns="{NAMESPACE}">{fields(**values)}{"".join(children)}</{tag}>'.encode()


@lru_cache(maxsize=256)
def account_element(account: str, tag: str = "Owner") -> str:
    """An account's name is also its canonical id."""
    return element(tag, ID=account, DisplayName=account)


def seconds_of(packed_ns: int) -> int:
    """A time of an inode, in whole seconds: headers have no more, and listings must agree with them."""
    return unpack_time(packed_ns) // 10**9


@lru_cache(maxsize=4096)
def iso_time(seconds: int, microseconds: int = 0) -> str:
    """A time in XML."""
    whole = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(min(max(seconds, 0), 253_402_300_799)))
    return f"{whole}.{f'{microseconds:06}'.removesuffix('000')}Z"
