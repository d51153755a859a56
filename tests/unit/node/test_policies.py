"""The admin operations on policies: what holds where, and what is refused."""

import contextlib
import re
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trio

from tests.unit.node.serving import POLICY, cluster_parts, join, serving
from wormfs.core.auth.access import Principal
from wormfs.core.errors import InvalidError, NotDirectoryError, NotFoundError
from wormfs.core.events import FileWritten
from wormfs.core.model.records import Stripe
from wormfs.core.state import Decision
from wormfs.node.admin.operations import Cluster
from wormfs.node.admin.policy import get_policy, list_policies, set_policy
from wormfs.node.admin.status import get_status
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1.types_pb2 import Policy

ADMIN = Principal("a test")
FOLDER = 0o040755


@contextlib.asynccontextmanager
async def twelve_disks(folder: Path) -> AsyncIterator[Cluster]:
    """Three servers with four disks each. There is /a/b, and the file /a/file."""
    async with serving(folder) as served, trio.open_nursery() as nursery:
        for node in range(3):
            join(served.nodes, f"n{node}", [f"disk-{node}-{disk}" for disk in range(4)])
        inode = 1
        for name, mode in ((b"a", FOLDER), (b"b", FOLDER)):
            made = served.machine.execute(fs.MakeNodeRequest(parent=inode, name=name, mode=mode)).reply
            inode = made.attributes.inode  # type: ignore[attr-defined]
        served.machine.execute(fs.MakeNodeRequest(parent=2, name=b"file", mode=0o100644))
        yield cluster_parts(served.machine, served.nodes, served.master, nursery)
        nursery.cancel_scope.cancel()


def wanted(path: str, k: int, m: int, chunk_size_bytes: int = 0) -> pb.SetPolicyRequest:
    return pb.SetPolicyRequest(path=path.encode(), policy=Policy(k=k, m=m, chunk_size_bytes=chunk_size_bytes))


async def all_policies(cluster: Cluster, path: str = "") -> list[tuple[str, str, int, int]]:
    reply = await list_policies(cluster, ADMIN, pb.ListPoliciesRequest(path=path.encode()))
    return [
        (each.path.decode(), f"{each.policy.k}+{each.policy.m}", each.disks, each.servers)
        for each in reply.policies
    ]


async def test_policies_are_set_listed_and_unset(tmp_path: Path) -> None:
    async with twelve_disks(tmp_path) as cluster:
        assert await all_policies(cluster) == [("/", "2+1", 1, 1)]
        assert (await set_policy(cluster, ADMIN, wanted("/a/b", 8, 4))).chunk_size_bytes == 65536
        await set_policy(cluster, ADMIN, wanted("a/", 1, 2))
        await set_policy(cluster, ADMIN, wanted("", 4, 2))
        assert await all_policies(cluster) == [("/", "4+2", 2, 1), ("/a", "1+2", 2, 2), ("/a/b", "8+4", 4, 1)]
        assert await all_policies(cluster, "/a/file") == [("/a/file", "2+1", 1, 1)]  # made before
        assert (await get_policy(cluster, ADMIN, pb.GetPolicyRequest())).k == 4
        after = await set_policy(cluster, ADMIN, pb.SetPolicyRequest(path=b"/a/b"))
        assert (after.k, after.m) == (1, 2)
        assert await all_policies(cluster, "/a/b") == [("/a", "1+2", 2, 2)]


@pytest.mark.parametrize(
    ("request_", "error", "why"),
    [
        (wanted("/a", 9, 4), InvalidError, "9+4 needs 13 disks, and the cluster has 12: add disks"),
        (wanted("/a", 0, 2), InvalidError, "k is 0"),
        (wanted("/a", 10, 2, 4 << 20), InvalidError, "a stripe holds at most 32 MiB"),
        (wanted("/a/file", 2, 1), NotDirectoryError, "/a/file is not a directory"),
        (wanted("/none", 2, 1), NotFoundError, "/none: no such file or directory"),
        (pb.SetPolicyRequest(), InvalidError, "the root always has a policy"),
    ],
)
async def test_what_cannot_be_is_refused(
    tmp_path: Path, request_: pb.SetPolicyRequest, error: type[Exception], why: str
) -> None:
    async with twelve_disks(tmp_path) as cluster:
        with pytest.raises(error, match=re.escape(why)):
            await set_policy(cluster, ADMIN, request_)
        assert cluster.machine.cluster.policy == POLICY


async def test_the_weakest_policy_with_data_decides_what_the_cluster_survives(tmp_path: Path) -> None:
    async with twelve_disks(tmp_path) as cluster, trio.open_nursery() as nursery:
        nursery.start_soon(cluster.health.run)
        await set_policy(cluster, ADMIN, wanted("/a", 1, 0))
        reply = await get_status(cluster, ADMIN, pb.GetStatusRequest())
        assert (reply.survival.disks, len(reply.policies)) == (1, 0)
        stripe = Stripe(0, 99, 1, 1, 0, 64, 10, 10, (1,), policy=1)
        written = FileWritten(4, (stripe,), (), 10, 1)  # /a/file
        cluster.machine.change(lambda _: Decision((written,)))
        reply = await get_status(cluster, ADMIN, pb.GetStatusRequest())  # not counted since
        assert reply.survival.disks == 0
        cluster.health.note_change()
        reply = await get_status(cluster, ADMIN, pb.GetStatusRequest())
        (found,) = reply.policies
        assert (found.policy.k, found.policy.m, found.stripe_count) == (1, 0, 1)
        assert found.stripes_one_loss_from_loss == 1
        nursery.cancel_scope.cancel()


async def test_a_policy_can_be_sent_back_as_json_shows_it(tmp_path: Path) -> None:
    """JSON has zeros for a cold policy that is absent, and the web page returns them."""
    async with twelve_disks(tmp_path) as cluster:
        request = wanted("/a", 2, 1)
        request.policy.cold.SetInParent()
        assert not (await set_policy(cluster, ADMIN, request)).HasField("cold")
        request.policy.cold.m = 2
        with pytest.raises(InvalidError, match="cold policy: k is 0"):
            await set_policy(cluster, ADMIN, request)
