"""The file descriptors of this process: their limit, and a reserve that connections leave to the disks."""

import errno
import os
import resource

RESERVE_PART = 8
"""One in so many descriptors is kept free of incoming connections."""


def limit() -> int:
    """How many descriptors the process may have now."""
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def raise_limit() -> None:
    """Raise the soft limit to the hard one."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def is_reserved(descriptor: int) -> bool:
    """Whether a new descriptor comes out of the reserve. The kernel hands out the lowest free number."""
    return descriptor >= limit() - limit() // RESERVE_PART


def is_shortage(error: BaseException) -> bool:
    """Whether an error, its cause or a part of it says that no descriptor was free: the disk may be sound."""
    if isinstance(error, BaseExceptionGroup):
        return any(map(is_shortage, error.exceptions))
    if isinstance(error, OSError) and error.errno in (errno.EMFILE, errno.ENFILE):
        return True
    return error.__cause__ is not None and is_shortage(error.__cause__)


def can_open(count: int) -> bool:
    """Whether so many more files can be opened now."""
    opened: list[int] = []
    try:
        while len(opened) < count:
            opened.append(os.open("/", os.O_PATH | os.O_CLOEXEC))
    except OSError as error:
        return not is_shortage(error)
    finally:
        for descriptor in opened:
            os.close(descriptor)
    return True


def in_use() -> int:
    """How many descriptors are open; 0 when that is unknown."""
    try:
        return len(os.listdir("/proc/self/fd"))
    except OSError as error:
        return limit() if is_shortage(error) else 0
