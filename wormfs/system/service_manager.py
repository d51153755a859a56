"""Reports a service's state to systemd (sd_notify(3), `Type=notify`). Does nothing without systemd."""

import contextlib
import logging
import os
import socket
from collections.abc import Callable, Iterator

from wormfs.core.repeats import RepeatFilter
from wormfs.system.waits import Latch, call_after

READY_S = 10.0
"""How long `systemctl start` waits for a node that does not serve yet."""
_VARIABLE = "NOTIFY_SOCKET"


class _Status:
    """The line that `systemctl status` shows: what the service waits for, or else what it has said last."""

    def __init__(self) -> None:
        self.said = "starts"
        self.waits: dict[object, str] = {}

    def __str__(self) -> str:
        return f"STATUS={'; '.join(self.waits.values()) or self.said}"


_status = _Status()


def tell_ready(status: str) -> None:
    """Report that the service is usable: `systemctl start` returns, and dependent units start."""
    _status.said = status
    _notify(f"READY=1\n{_status}")


def tell_status(status: str) -> None:
    """Set the line that `systemctl status` shows."""
    _status.said = status
    _notify(str(_status))


@contextlib.contextmanager
def ready_at_latest(limit_s: float) -> Iterator[None]:
    """Report that the service has started after this time in the block, whatever holds it up."""
    ended = Latch()
    if _VARIABLE in os.environ:
        call_after(limit_s, lambda: _notify("READY=1"), unless=ended)
    try:
        yield
    finally:
        ended.set()


@contextlib.contextmanager
def reported_wait(purpose: str, log: logging.Logger) -> Iterator[Callable[[str], None]]:
    """Yields a function that takes why the service must wait. Each reason is logged once.

    The last one is the service's status until the block ends. `purpose`: the words after "waiting".
    """
    causes = RepeatFilter()

    def report(cause: str) -> None:
        if causes.is_news(cause):
            log.warning("waiting %s: %s", purpose, cause)
        if _status.waits.get(causes) != (line := f"waiting {purpose}: {cause}"):
            _status.waits[causes] = line
            _notify(str(_status))

    try:
        yield report
    finally:
        if _status.waits.pop(causes, None):
            _notify(str(_status))


@contextlib.contextmanager
def reported_problem(problem: str) -> Iterator[None]:
    """Make this the service's status until the block ends."""
    _status.waits[key := object()] = problem
    _notify(str(_status))
    try:
        yield
    finally:
        del _status.waits[key]
        _notify(str(_status))


def tell_stopping() -> None:
    """Report that the service has begun to stop."""
    _notify("STOPPING=1")


def _notify(message: str) -> None:
    address = os.environ.get(_VARIABLE, "")
    if address.startswith("@"):  # an abstract socket
        address = f"\0{address[1:]}"
    if not address:
        return
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.setblocking(False)
        manager.sendto(message.encode(), address)
