"""Calls that `os` lacks in a Python that was built for old C libraries, such as conda-forge's."""

import ctypes
import os

_libc = ctypes.CDLL(None, use_errno=True)


def _checked(result):
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def copy_file_range(source, target, count, source_offset=None, target_offset=None):
    """As os.copy_file_range."""
    start, to = (
        None if each is None else ctypes.byref(ctypes.c_int64(each))
        for each in (source_offset, target_offset)
    )
    return _checked(_libc.copy_file_range(source, start, target, to, ctypes.c_size_t(count), 0))


def pwrite_with(descriptor, data, offset, flags):
    """As os.pwritev with flags, for one buffer."""
    buffer = ctypes.create_string_buffer(data)
    vector = (ctypes.c_size_t * 2)(ctypes.addressof(buffer), len(data))  # struct iovec
    return _checked(_libc.pwritev64v2(descriptor, vector, 1, ctypes.c_int64(offset), flags))
