"""copy_file_range(2). A Python built for old C libraries, such as conda-forge's, lacks it in `os`."""

import ctypes
import os

_call = ctypes.CDLL(None, use_errno=True).copy_file_range
_call.restype = ctypes.c_ssize_t


def copy_file_range(source, target, count, source_offset=None, target_offset=None):
    """As os.copy_file_range."""
    start, to = (
        None if each is None else ctypes.byref(ctypes.c_int64(each))
        for each in (source_offset, target_offset)
    )
    if (copied := _call(source, start, target, to, ctypes.c_size_t(count), 0)) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return copied
