"""A member that hashes a cold database is silent for so long that the master loses its lease."""

import mmap
import os

import pytest

from tests.page_cache import cached_pages
from tests.unit.etcd.test_etcd_member import Node, free_endpoints, living, settings
from tests.waiting import until
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.member.changes import options_of
from wormfs.etcd.types import put

pytestmark = pytest.mark.process


async def fill_and_drop(client, database, prefix):
    """etcd has not read the new pages yet, so they are not mapped, and the kernel can drop them."""
    before = database.stat().st_blocks
    for number in range(32):
        await client.txn(
            [], [put(b"%b/%02d/%02d" % (prefix, number, each), bytes(20_000)) for each in range(30)]
        )
    await until(lambda: (database.stat().st_blocks - before) * 512 > 32 * 30 * 20_000, "etcd has written it")
    with database.open("rb") as file:
        pages = database.stat().st_blocks * 512 // mmap.PAGESIZE
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        await until(lambda: cached_pages(file.fileno()) > 0.9 * pages, "it is cached again")


async def test_a_dropped_database_is_read_again_also_after_a_defragmentation(tmp_path):
    node = Node(settings(tmp_path, free_endpoints(1)))
    database = node.metadata.folder / "data/member/snap/db"
    async with living(node), EtcdClient(options_of(node.metadata)) as client:
        await fill_and_drop(client, database, b"first")
        await client.defragment(node.metadata.member, timeout_s=60)
        await fill_and_drop(client, database, b"second")
