"""Puts paths into errors. The backends know only inode numbers, which mean nothing to users."""

import errno
import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from wormfs.core import errors
from wormfs.core.escaping import escaped

PATH_SHOWN_BYTES = 1000
"""Messages leave out the middle of a longer path."""
_NAMELESS = (
    errors.AccessDeniedError,
    errors.ExistsError,
    errors.IsADirectoryWormError,
    errors.NotDirectoryError,
    errors.NotEmptyError,
    errors.NotFoundError,
    errors.StaleError,
)
"""The cluster's text for these has only inode numbers to add to the errno."""
_INODE_AS_SUBJECT = re.compile(r"^(?:inode|directory) \d+(?= (?:is|has|was|belongs|ended) )", re.IGNORECASE)
_INODE_AS_LABEL = re.compile(r"^(?:inode|directory) \d+: ")


class FileChangedError(OSError):
    """The file is not at the version that `if_match` asked for. Nothing was changed."""


def shown(path: bytes) -> str:
    """A path for a message: on one line, and without control characters."""
    half = PATH_SHOWN_BYTES // 2
    if len(path) > PATH_SHOWN_BYTES:
        path = path[:half] + b"..." + path[-half:]
    return escaped(os.fsdecode(path))


def reason_of(error: errors.WormError) -> str:
    """Why an operation failed, in words that can follow a path."""
    if (reason := vars(error).get("reason")) is not None:
        return str(reason)
    if isinstance(error, _NAMELESS):
        return os.strerror(error.errno).lower()
    return _INODE_AS_LABEL.sub("", _INODE_AS_SUBJECT.sub("it", error.message))


def is_about_inode(error: errors.WormError) -> bool:
    """Whether an error is about one file, so that its message should name a path."""
    is_labelled = _INODE_AS_SUBJECT.match(error.message) or _INODE_AS_LABEL.match(error.message)
    return (
        isinstance(error, (*_NAMELESS, errors.ConditionError)) or "path" in vars(error) or bool(is_labelled)
    )


def named(error: errors.WormError, path: bytes, reason: str = "") -> errors.WormError:
    """Make an error's message begin with a path, unless it has one already."""
    if "path" not in vars(error):
        reason = reason or reason_of(error)
        vars(error).update(path=path, reason=reason)
        error.args = (f"{shown(path)}: {reason}",)
    return error


@contextmanager
def naming(path: bytes | Callable[[], bytes]) -> Iterator[None]:
    """Put a path into the errors of a block. Pass a function if the path is expensive to build."""
    try:
        yield
    except errors.UnavailableError:
        raise  # no fault of this path
    except errors.WormError as error:
        named(error, path() if callable(path) else path)
        raise


def os_error(error: errors.WormError, path: str | None = None, other: str | None = None) -> OSError:
    """The OSError that Python's own functions would raise. `other`: the second path of a rename or a copy."""
    reason = reason_of(error)
    number, kind = error.errno, OSError
    if isinstance(error, errors.DeadlineError | errors.NoQuorumError):
        number = errno.ETIMEDOUT
    elif isinstance(error, errors.UnavailableError):
        kind = ConnectionError
    elif isinstance(error, errors.ConditionError):
        kind = FileChangedError
    elif reason == os.strerror(number).lower():
        reason = os.strerror(number)
    return kind(number, reason) if path is None else kind(number, reason, path, None, other)
