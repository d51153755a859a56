"""The tests of damage and loss prove nothing if their reads come from the kernel's cache."""

import ctypes
import mmap
import os

import pytest

from tests.harness import drop_caches

pytestmark = [pytest.mark.cluster, pytest.mark.fuse]


def cached_pages(descriptor):
    """By mincore(2), which reads nothing."""
    with mmap.mmap(descriptor, 0, access=mmap.ACCESS_COPY) as mapped:
        start = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(mapped)))
        pages = (ctypes.c_ubyte * (len(mapped) // mmap.PAGESIZE))()
        assert ctypes.CDLL(None).mincore(start, ctypes.c_size_t(len(mapped)), pages) == 0
    return sum(page & 1 for page in pages)


def test_no_page_of_a_mount_stays_cached(mounted):
    for name in ("closed", "open"):
        (mounted / name).write_bytes(os.urandom(64 * mmap.PAGESIZE))
        (mounted / name).read_bytes()
    with (mounted / "open").open("rb") as kept:
        kept.read()
        assert cached_pages(kept.fileno()) > 0
        drop_caches()
        assert cached_pages(kept.fileno()) == 0
    with (mounted / "closed").open("rb") as again:
        assert cached_pages(again.fileno()) == 0
