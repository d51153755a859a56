"""Disks whose sectors are larger than the 4 KiB to which direct I/O is aligned."""

import errno
import fcntl
import os

import pytest

from tests.unit.store.samples import get, put
from wormfs.core.types import ChunkKey

SECTOR_BYTES = 16384
KEY = ChunkKey(12, 34, 5)


@pytest.fixture(autouse=True)
def large_sectors(monkeypatch):
    """The kernel's rule for O_DIRECT. tests/cluster/test_large_sectors.py has a real device."""
    preadv = os.preadv

    def aligned_preadv(descriptor, buffers, position, *flags):
        is_direct = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_DIRECT
        if is_direct and (position % SECTOR_BYTES or len(buffers[0]) % SECTOR_BYTES):
            raise OSError(errno.EINVAL, "Invalid argument")
        return preadv(descriptor, buffers, position, *flags)

    monkeypatch.setattr(os, "preadv", aligned_preadv)


@pytest.mark.parametrize("offset", [0, SECTOR_BYTES], ids=["whole", "range"])
async def test_a_read_that_direct_io_refuses_goes_through_the_page_cache(store, offset):
    data = await put(store, KEY, 1 << 20)
    for _ in ("cold", "cached"):
        assert await get(store, KEY, offset) == data[offset:]
    assert await get(store, KEY, 10, 1) == data[:SECTOR_BYTES]
    assert store.pool.used_bytes == 0
