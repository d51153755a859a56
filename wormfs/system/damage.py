"""The damage that this process has found in a node's own files. Heartbeats report it to the master."""

import logging
import time
from collections import deque
from collections.abc import Sequence
from pathlib import Path

REPORTED_S = 86400.0
_found: deque[tuple[float, Path, str]] = deque(maxlen=32)
log = logging.getLogger(__name__)


def note(path: Path, problem: str) -> None:
    """Log and remember that this file, or one in this folder, is damaged. The caller repairs it."""
    line = problem if problem.startswith(str(path)) else f"{path}: {problem}"
    log.warning("damaged metadata: %s", line)
    _found.append((time.monotonic(), path, line))


def found(folders: Sequence[Path], within_s: float = REPORTED_S) -> list[str]:
    """One line for each recent damage in these folders, the newest last."""
    since_s = time.monotonic() - within_s
    return [
        line
        for at_s, path, line in list(_found)
        if at_s >= since_s and any(map(path.is_relative_to, folders))
    ]
