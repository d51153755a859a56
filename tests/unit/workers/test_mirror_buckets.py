"""A target's bucket has the configuration of the instant that it shows, wherever a transfer is cut off."""

from itertools import count
from unittest.mock import Mock

from tests.unit.workers.two_sites import SHARE, two_sites
from wormfs.node.admin.buckets import get_bucket
from wormfs.rpc.v1.buckets_pb2 import BucketRequest

POLICY = b"trusted.s3.policy"


async def seen(site):
    cluster, name = Mock(machine=site.machine, master=site.master), site.site.share(SHARE).name
    details = await get_bucket(cluster, Mock(), BucketRequest(name=name))
    return await site.names(), dict(details.documents)


async def test_a_policy_does_not_go_before_the_objects_that_it_guards(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        await a.fs.setxattr(await a.inode(), POLICY, b"denies")
        await a.write("secret", b"secret")
        await a.send(b)
        before = await seen(a)
        assert await seen(b) == before == (["secret"], {"policy": b"denies"})
        await a.remove("secret")
        await a.fs.removexattr(await a.inode(), POLICY)
        for records in count(1):
            if await a.send(b, records):
                break
            assert await seen(b) == before, records
        assert records > 2
        assert await seen(b) == ([], {})
