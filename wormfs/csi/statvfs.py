"""statvfs(3) with a time limit: hard mounts would take all threads of the plug-in in an outage."""

import errno
import os
import threading
from concurrent.futures import Future, wait
from pathlib import Path

LIMIT_S = 10.0
_waiting: dict[Path, Future[os.statvfs_result]] = {}


def statvfs(point: Path) -> os.statvfs_result:
    """Raises OSError, with ETIMEDOUT after LIMIT_S. At most one thread waits for each mount point."""
    new = Future[os.statvfs_result]()
    if (asked := _waiting.setdefault(point, new)) is new:
        threading.Thread(target=_ask, args=(point,), daemon=True).start()
    if not wait([asked], LIMIT_S).done:
        raise OSError(errno.ETIMEDOUT, os.strerror(errno.ETIMEDOUT), str(point))
    return asked.result()


def _ask(point: Path) -> None:
    try:
        found = os.statvfs(point)
    except OSError as error:
        _waiting.pop(point).set_exception(error)
    else:
        _waiting.pop(point).set_result(found)
