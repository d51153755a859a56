"""System calls and constants that some builds of Python lack, although every supported kernel has them.

A Python has only what the headers had where it was built, and conda-forge builds with very old ones.
"""

import ctypes
import errno
import os
from contextlib import ExitStack
from pathlib import Path

P_PIDFD = 3
"""For os.waitid (linux/wait.h)."""
TCP_NOTSENT_LOWAT = 25
"""For setsockopt (linux/tcp.h)."""
_RWF_NOWAIT, _RENAME_NOREPLACE = 8, 1  # linux/fs.h
_SYNC_FILE_RANGE_WRITE, _SYNC_FILE_RANGE_WRITE_AND_WAIT = 2, 7  # linux/fs.h
_MFD_CLOEXEC = 1  # linux/memfd.h
_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434  # the same on every architecture but Alpha and MIPS
_OPEN_TREE, _MOVE_MOUNT, _FSCONFIG, _FSPICK, _MOUNT_SETATTR = 428, 429, 431, 433, 442
_AT_FDCWD, _AT_EMPTY_PATH = -100, 0x1000  # linux/fcntl.h
_OPEN_TREE_CLONE, _MOVE_MOUNT_F_EMPTY_PATH, _MOUNT_ATTR_RDONLY = 1, 4, 1  # linux/mount.h
_FSPICK_CLOEXEC, _FSPICK_EMPTY_PATH, _FSCONFIG_SET_FLAG, _FSCONFIG_CMD_RECONFIGURE = 1, 8, 0, 7
_libc = ctypes.CDLL(None, use_errno=True)


def pidfd_open(pid: int) -> int:
    """As os.pidfd_open: a descriptor that becomes readable when the process ends. Raises OSError."""
    return _system_call(_PIDFD_OPEN, pid, 0)


def pidfd_send_signal(descriptor: int, number: int) -> None:
    """As signal.pidfd_send_signal. Raises OSError."""
    _system_call(_PIDFD_SEND_SIGNAL, descriptor, number, 0, 0)


def memfd_create(name: str) -> int:
    """As os.memfd_create: the descriptor of a new file in memory. Raises OSError."""
    return _checked(_libc.memfd_create(name.encode(), _MFD_CLOEXEC))


def pread_nowait(descriptor: int, into: bytearray, position: int) -> int:
    """Read only what is in the page cache, and return its length. Raises BlockingIOError, OSError."""
    if hasattr(os, "RWF_NOWAIT"):  # faster than ctypes
        return os.preadv(descriptor, (into,), position, _RWF_NOWAIT)
    target = (ctypes.c_char * len(into)).from_buffer(into)
    vector = (ctypes.c_size_t * 2)(ctypes.addressof(target), len(into))  # struct iovec
    return _checked(_libc.preadv64v2(descriptor, vector, 1, ctypes.c_int64(position), _RWF_NOWAIT))


def write_out(descriptor: int, *, wait: bool) -> None:
    """Send a file's dirty pages to the disk (sync_file_range). This makes nothing durable.

    Raises OSError; a later fsync does not report this error again.
    """
    flags = _SYNC_FILE_RANGE_WRITE_AND_WAIT if wait else _SYNC_FILE_RANGE_WRITE
    result = _libc.sync_file_range(descriptor, ctypes.c_int64(0), ctypes.c_int64(0), flags)
    if result and ctypes.get_errno() not in (errno.ENOSYS, errno.EOPNOTSUPP):
        _checked(result)


def rename_new(source: str, target: str) -> None:
    """As os.rename, but raises FileExistsError for a target that exists, if the file system can do that."""
    rename = getattr(_libc, "renameat2", None)
    if rename is not None:
        result = rename(_AT_FDCWD, os.fsencode(source), _AT_FDCWD, os.fsencode(target), _RENAME_NOREPLACE)
        if not result or ctypes.get_errno() not in (errno.EINVAL, errno.ENOSYS):
            _checked(result)
            return
    os.rename(source, target)


def bind_mount(source: Path, target: Path, *, read_only: bool) -> None:
    """Make a bind mount in one step (Linux 5.12). Raises OSError.

    mount(2) needs a second call for `read_only`, which does not propagate to other mount namespaces.
    """
    tree = _system_call(_OPEN_TREE, _AT_FDCWD, bytes(source), _OPEN_TREE_CLONE | os.O_CLOEXEC)
    try:
        if read_only:
            attributes = bytes((ctypes.c_uint64 * 4)(_MOUNT_ATTR_RDONLY))  # struct mount_attr
            _system_call(_MOUNT_SETATTR, tree, b"", _AT_EMPTY_PATH, attributes, len(attributes))
        _system_call(_MOVE_MOUNT, tree, b"", _AT_FDCWD, bytes(target), _MOVE_MOUNT_F_EMPTY_PATH)
    finally:
        os.close(tree)


def set_read_only(point: Path, device: str) -> None:
    """Make the file system at a mount point read-only, with all its bind mounts (Linux 5.2). Raises OSError.

    `device`: its MAJOR:MINOR. If the mount point has another file system by now, that stays as it is.
    """
    with ExitStack() as stack:
        stack.callback(os.close, top := os.open(point, os.O_PATH))
        if os.fstat(top).st_dev != os.makedev(*map(int, device.split(":"))):
            raise OSError(errno.ENODEV, "another file system is mounted there")
        stack.callback(
            os.close, picked := _system_call(_FSPICK, top, b"", _FSPICK_CLOEXEC | _FSPICK_EMPTY_PATH)
        )
        _system_call(_FSCONFIG, picked, _FSCONFIG_SET_FLAG, b"ro", 0, 0)
        _system_call(_FSCONFIG, picked, _FSCONFIG_CMD_RECONFIGURE, 0, 0, 0)


def _system_call(*arguments: int | bytes) -> int:
    words = [each if isinstance(each, bytes) else ctypes.c_long(each) for each in arguments]
    return _checked(_libc.syscall(*words))


def _checked(result: int) -> int:
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result
