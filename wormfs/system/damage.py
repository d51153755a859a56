"""The damage that a node has found in its own files. Heartbeats report it to the master."""

import logging
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

REPORTED_S = 86400.0
_KEPT = 32
_found: deque[tuple[float, str]] = deque(maxlen=0)
log = logging.getLogger(__name__)


@contextmanager
def remembered() -> Iterator[None]:
    """Remember what any thread notes while the block runs. Outside a node, damage is only logged."""
    global _found  # noqa: PLW0603
    _found = deque(maxlen=_KEPT)
    try:
        yield
    finally:
        _found = deque(maxlen=0)


def note(path: Path, problem: str) -> None:
    """Report that this file, or one in this folder, is damaged. The caller repairs it."""
    line = problem if problem.startswith(str(path)) else f"{path}: {problem}"
    log.warning("damaged metadata: %s", line)
    _found.append((time.monotonic(), line.encode(errors="replace").decode()))


def found_since(monotonic_s: float) -> list[str]:
    """One line for each damage, the newest last."""
    return [line for at_s, line in list(_found) if at_s >= monotonic_s]


def latest() -> str:
    """The last damage within REPORTED_S; empty if there was none."""
    return "".join(found_since(time.monotonic() - REPORTED_S)[-1:])
