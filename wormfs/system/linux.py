"""System calls and constants that some builds of Python lack, although every supported kernel has them.

A Python has only what the headers had where it was built, and conda-forge builds with very old ones.
"""

import ctypes
import os

P_PIDFD = 3
"""For os.waitid (linux/wait.h)."""
TCP_NOTSENT_LOWAT = 25
"""For setsockopt (linux/tcp.h)."""
_RWF_NOWAIT = 8  # linux/fs.h
_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434  # the same on every architecture but Alpha and MIPS
_libc = ctypes.CDLL(None, use_errno=True)


def pidfd_open(pid: int) -> int:
    """As os.pidfd_open: a descriptor that becomes readable when the process ends. Raises OSError."""
    return _system_call(_PIDFD_OPEN, pid, 0)


def pidfd_send_signal(descriptor: int, number: int) -> None:
    """As signal.pidfd_send_signal. Raises OSError."""
    _system_call(_PIDFD_SEND_SIGNAL, descriptor, number, 0, 0)


def pread_nowait(descriptor: int, into: bytearray, position: int) -> int:
    """Read only what is in the page cache, and return its length. Raises BlockingIOError, OSError."""
    if hasattr(os, "RWF_NOWAIT"):  # faster than ctypes
        return os.preadv(descriptor, (into,), position, _RWF_NOWAIT)
    target = (ctypes.c_char * len(into)).from_buffer(into)
    vector = (ctypes.c_size_t * 2)(ctypes.addressof(target), len(into))  # struct iovec
    return _checked(_libc.preadv64v2(descriptor, vector, 1, ctypes.c_int64(position), _RWF_NOWAIT))


def _system_call(*arguments: int) -> int:
    return _checked(_libc.syscall(*map(ctypes.c_long, arguments)))


def _checked(result: int) -> int:
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result
