"""The upkeep of etcd must not silence its leader: the master would lose its lease."""

import mmap
import os

import pytest

from tests.page_cache import cached_pages
from tests.unit.etcd.test_etcd_member import Node, free_endpoints, living, settings, until_voting
from tests.waiting import until
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.member.changes import options_of
from wormfs.etcd.space import EtcdSpace, MemberSpace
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


async def test_no_member_leads_while_it_defragments(tmp_path, monkeypatch):
    endpoints, leads = free_endpoints(3), {}
    nodes = [Node(settings(tmp_path, endpoints, number)) for number in range(3)]
    async with living(*nodes), EtcdClient(options_of(nodes[0].metadata)) as client:
        await until_voting(nodes[0].metadata, 3)
        defragment = client.defragment

        async def noting(endpoint, **how):
            status = await client.status_at(endpoint)
            leads[endpoint] = status.leader == status.member_id
            await defragment(endpoint, **how)

        monkeypatch.setattr(client, "defragment", noting)
        await EtcdSpace(client).defragment([MemberSpace(each, 90, 1, 100, 1, False) for each in endpoints])
    assert leads == dict.fromkeys(endpoints, False)
