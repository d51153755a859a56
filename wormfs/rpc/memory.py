"""How the C library's allocator treats large blocks, and how often Python looks for cyclic garbage."""

import ctypes
import gc
import threading
import time

_M_TRIM_THRESHOLD = -1
_M_MMAP_THRESHOLD = -3
_THRESHOLD_BYTES = 32 << 20  # glibc's HEAP_MAX / 2: the largest that mallopt takes on 64 bits
FULL_PAUSE_S = 60.0
_FULL_REST_FACTOR = 1000
"""A full collection stops the process. With a large heap it waits so many times as long as it took."""


def raise_mmap_threshold(threshold_bytes: int = _THRESHOLD_BYTES) -> bool:
    """Keep freed megabytes for reuse instead of unmapping them; every process calls this at start.

    The first touch of a fresh page costs far more than a copy on most virtual machines, so a
    process that moves megabytes must not take new pages for each. See mallopt(3). Returns False
    where the C library is not glibc.
    """
    try:
        mallopt = ctypes.CDLL(None).mallopt
    except OSError, AttributeError:
        return False
    mallopt.argtypes = (ctypes.c_int, ctypes.c_int)
    mallopt.restype = ctypes.c_int
    raised = bool(mallopt(_M_MMAP_THRESHOLD, threshold_bytes))
    return bool(mallopt(_M_TRIM_THRESHOLD, threshold_bytes)) and raised


def collect_rarely() -> None:
    """Collect cyclic garbage rarely: requests make little of it. Objects that exist now are never checked.

    Every process that serves requests calls this once it is set up.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(20_000, 20, 50)
    threading.Thread(target=_collect_old, name="collector", daemon=True).start()


def _collect_old() -> None:
    """Python's thresholds count objects, not bytes: the buffers of closed clients would pile up."""
    took_s = 0.0
    while True:
        time.sleep(max(FULL_PAUSE_S, _FULL_REST_FACTOR * took_s))
        began_s = time.thread_time()
        gc.collect()
        took_s = time.thread_time() - began_s
