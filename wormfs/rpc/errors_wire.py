"""The one table between WormError classes, ErrorReply messages and gRPC status codes.

grpc itself is imported only where a status is asked for: a mount speaks streams and never loads it.
"""

import re
from typing import TYPE_CHECKING

from wormfs.core import errors
from wormfs.core.auth.access import WAS_REVOKED
from wormfs.core.errors import ERRORS_BY_NAME, RefusedError, WormError
from wormfs.rpc.v1 import types_pb2

if TYPE_CHECKING:
    import grpc

ERRNO_KEY = "wormfs-errno"
CODE_KEY = "wormfs-code"
"""Trailing metadata of a gRPC status: the errno in decimal, the name of the WormError class."""

_STATUS_NAMES: dict[type[WormError], str] = {
    WormError: "INTERNAL",
    errors.NotFoundError: "NOT_FOUND",
    errors.ExistsError: "ALREADY_EXISTS",
    errors.NotDirectoryError: "FAILED_PRECONDITION",
    errors.IsADirectoryWormError: "FAILED_PRECONDITION",
    errors.NotEmptyError: "FAILED_PRECONDITION",
    errors.NameTooLongError: "INVALID_ARGUMENT",
    errors.InvalidError: "INVALID_ARGUMENT",
    errors.NotPermittedError: "PERMISSION_DENIED",
    errors.AccessDeniedError: "PERMISSION_DENIED",
    errors.TooManyLinksError: "FAILED_PRECONDITION",
    errors.ConditionError: "FAILED_PRECONDITION",
    errors.BusyError: "FAILED_PRECONDITION",
    errors.CrossShareError: "FAILED_PRECONDITION",
    errors.NoKeyError: "FAILED_PRECONDITION",
    errors.UnknownCallerError: "UNAUTHENTICATED",
    errors.NoXattrError: "NOT_FOUND",
    errors.TooLargeError: "OUT_OF_RANGE",
    errors.RangeError: "OUT_OF_RANGE",
    errors.NoDataError: "OUT_OF_RANGE",
    errors.NotSupportedError: "UNIMPLEMENTED",
    errors.StaleError: "NOT_FOUND",
    errors.BadHandleError: "FAILED_PRECONDITION",
    errors.NoSpaceError: "RESOURCE_EXHAUSTED",
    errors.QuotaError: "RESOURCE_EXHAUSTED",
    errors.ReadOnlyError: "FAILED_PRECONDITION",
    errors.PaymentError: "FAILED_PRECONDITION",
    errors.UnavailableError: "UNAVAILABLE",
    errors.ProviderError: "UNAVAILABLE",
    errors.DeadlineError: "DEADLINE_EXCEEDED",
    errors.DataLossError: "DATA_LOSS",
    errors.WrongClusterError: "FAILED_PRECONDITION",
    errors.ConfigError: "INVALID_ARGUMENT",
}
"""A class that is missing here has the code of its nearest ancestor in the table."""

_CLASS_OF_STATUS: dict[str, type[WormError]] = {
    "NOT_FOUND": errors.NotFoundError,
    "ALREADY_EXISTS": errors.ExistsError,
    "INVALID_ARGUMENT": errors.InvalidError,
    "PERMISSION_DENIED": errors.NotPermittedError,
    "OUT_OF_RANGE": errors.TooLargeError,
    "UNAVAILABLE": errors.UnavailableError,
    "DEADLINE_EXCEEDED": errors.DeadlineError,
    "DATA_LOSS": errors.DataLossError,
    "UNIMPLEMENTED": errors.ProtocolError,
}
"""For a status without our trailing metadata: one that gRPC itself made."""

_INODE_IN_TEXT = re.compile(r"(?:inode|directory) ([0-9]{1,19})(?:(: )| (?=(?:is|has|was|belongs|ended) ))")


def to_reply(error: WormError) -> types_pb2.ErrorReply:
    """The message for an error frame."""
    reply = types_pb2.ErrorReply(code=type(error).__name__, errno=error.errno, message=error.message)
    if error.inode is not None:
        reply.inode, reply.reason = error.inode, error.reason
    elif isinstance(error, RefusedError):
        reply.is_revoked = error.is_revoked
    return reply


def from_reply(reply: types_pb2.ErrorReply) -> WormError:
    """The error that the peer raised. For a newer version's unknown code: the class with the same errno."""
    error = _named(reply.code, reply.errno, reply.message)
    error.is_reply = True
    if reply.reason:
        error.inode, error.reason = reply.inode, reply.reason
    elif reply.is_revoked and isinstance(error, RefusedError):
        error.is_revoked = True
    else:
        _read_fields_from_text(error)
    return error


def _named(code: str, errno: int, message: str) -> WormError:
    found = ERRORS_BY_NAME.get(code)
    if found is None:
        same = (kind for kind in ERRORS_BY_NAME.values() if kind.errno == errno)
        found = next(same, WormError)
    return found(message)


def _read_fields_from_text(error: WormError) -> WormError:
    """For the replies of older programs, and for a gRPC status: these have only the message."""
    message = error.message
    if named := _INODE_IN_TEXT.match(message):
        error.inode, error.reason = int(named[1]), ("" if named[2] else "it ") + message[named.end() :]
    elif isinstance(error, RefusedError):
        error.is_revoked = message.endswith(WAS_REVOKED)
    return error


def status_of(error: WormError) -> grpc.StatusCode:
    """The gRPC status code of an error."""
    import grpc  # noqa: PLC0415 - see the module's docstring

    code: grpc.StatusCode = getattr(grpc.StatusCode, status_name(error))
    return code


def status_name(error: WormError) -> str:
    """The name of an error's gRPC status code. HTTP statuses follow from it, too."""
    return next(_STATUS_NAMES[kind] for kind in type(error).__mro__ if kind in _STATUS_NAMES)


def trailing_metadata(error: WormError) -> tuple[tuple[str, str], ...]:
    """Metadata for the status, from which the caller gets the exact class and errno."""
    return ((CODE_KEY, type(error).__name__), (ERRNO_KEY, str(error.errno)))


def from_status(code: str, details: str, trailing: dict[str, str]) -> WormError:
    """The error behind a gRPC status; `code` is the status code's name."""
    if CODE_KEY in trailing:
        number = trailing.get(ERRNO_KEY, "")
        return _read_fields_from_text(
            _named(trailing[CODE_KEY], int(number) if number.isdecimal() else 0, details)
        )
    if code == "UNIMPLEMENTED" and details == "Method not found!":
        details = "the node does not serve this request: it may be older than its client, so upgrade it"
    return _CLASS_OF_STATUS.get(code, WormError)(details or f"gRPC status {code}")
