"""The one place where errors of handlers become errnos.

A `WormError` knows its errno (wormfs/core/errors.py). Any other error of a handler is a bug: it is logged
with its traceback and becomes EIO, because pyfuse3 would end the whole mount.
"""

import errno
import functools
import logging
import time
from collections.abc import Callable, Coroutine
from time import perf_counter
from typing import Any

from pyfuse3 import FUSEError

from fuse_client import counters, interrupts
from wormfs.core.errors import WormError
from wormfs.core.repeats import RepeatFilter
from wormfs.rpc import hops

_log = logging.getLogger(__name__)
_AGAIN_S = 60.0


class _Recent:
    """Limits the log to about one line a minute for each cause of EIO: programs retry again and again."""

    def __init__(self) -> None:
        self._causes = RepeatFilter()
        self._begun_s = time.monotonic()

    def is_news(self, cause: str) -> bool:
        now_s = time.monotonic()
        if now_s - self._begun_s > _AGAIN_S:
            self._causes.ends()
            self._begun_s = now_s
        return self._causes.is_news(cause)


_recent = _Recent()


def answers_errno[**Args, Result](
    handler: Callable[Args, Coroutine[Any, Any, Result]],
) -> Callable[Args, Coroutine[Any, Any, Result]]:
    """Make a pyfuse3 handler raise only `FUSEError`, and count it. The cause of an EIO goes to the log."""
    name = handler.__name__
    timing = counters.timings[name]

    @functools.wraps(handler)
    async def answer(*args: Args.args, **kwargs: Args.kwargs) -> Result:
        task = interrupts.begin()
        trace = counters.profile.begin() if hops.listener else None
        began_s = perf_counter()
        try:
            result = await handler(*args, **kwargs)
            interrupts.check_heard()
        except Exception as error:
            number = as_fuse_error(error, name, args[1:]).errno
            timing.note_error(number)
            raise FUSEError(number) from None
        finally:
            interrupts.end(task)
            took_s = perf_counter() - began_s
            timing.add(took_s)
            if trace:
                counters.profile.end(trace, name, took_s)
        return result

    return answer


def as_fuse_error(error: Exception, name: str, arguments: object) -> FUSEError:
    """Convert an error of a handler to a FUSEError with the right errno."""
    if isinstance(error, FUSEError):
        return error
    if isinstance(error, ExceptionGroup):  # from tasks that ran at the same time
        bugs = error.split(WormError)[1]
        return as_fuse_error((bugs or error).exceptions[0], name, arguments)
    if not isinstance(error, WormError):
        _log.error("%s: a bug in WormFS; answered EIO", name, exc_info=error)
        return FUSEError(errno.EIO)
    if error.errno == errno.EIO:
        if _recent.is_news(f"{type(error).__name__}: {error.message}"):
            _log.warning("a program got EIO (%s): %s", name, error.message)
    else:
        _log.debug("%s%s: %s: %s", name, arguments, type(error).__name__, error.message)
    return FUSEError(error.errno)
