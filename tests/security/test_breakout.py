"""A machine that is bound to a share tries to get out of it. It speaks the protocol by hand."""

import stat
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio

from tests.security.by_hand import CALL_S, Client, connected, nobody
from tests.security.closed_node import ClosedNode, closed_node
from tests.security.methods import FOR_ALL, FOR_BOUND_MACHINES, FOR_OTHERS, names
from wormfs.core.auth.identities import Kind
from wormfs.core.errors import CapabilityError, ProtocolError, RefusedError, UnavailableError, WormError
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2, types_pb2

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]


@pytest.fixture(scope="module")
def node(short_folder: Callable[[], Path]) -> Iterator[ClosedNode]:
    """A cluster with the share /shared, which the laptop may use."""
    with closed_node(short_folder() / "c", disks=3) as made:
        made.wormfs("mkdir", "/shared")
        made.wormfs("share", "create", "/shared")
        made.wormfs("share", "grant", "shared", "laptop", "--only")
        yield made


async def test_a_stored_reply_of_another_request_gives_no_capability(node: ClosedNode) -> None:
    """A reply to SetAttr, read as one to AllocateStripes: the mode names a stripe, and the ctime a file."""
    async with connected(node.local) as root:
        secret = await root.make(1, b"secret")
    async with connected(node.streams, node.machine(Kind.CLIENT, "laptop").client_context()) as client:
        share = (await client.begin()).share.root
        pipe = await client.make(share, b"pipe", stat.S_IFIFO)
        file = await client.make(share, b"file")
        caller = types_pb2.Caller(operation=7)
        changed = filesystem_pb2.SetAttrRequest(caller=caller, inode=pipe, mode=0o123, ctime_ns=secret)
        await client.call(m.METADATA_SET_ATTR, changed)
        wanted = metadata_pb2.AllocateStripesRequest(caller=caller, inode=file, count=1)
        (stripe,) = (await client.call(m.METADATA_ALLOCATE_STRIPES, wanted)).stripes
        assert (stripe.stripe_id, stripe.file) == (stat.S_IFIFO | 0o123, secret)
        stripe.disks[:] = [1]
        with pytest.raises(CapabilityError):
            await client.first_chunk(secret, stripe, stripe.capability)


async def test_who_gets_a_share_only_is_no_viewer_any_more(node: ClosedNode) -> None:
    """Viewers see the names of shares, machines and directories outside the share."""
    async with connected(node.streams, node.machine(Kind.CLIENT, "laptop").client_context()) as client:
        for show in (m.CLUSTER_LIST_SHARES, m.CLUSTER_GET_STATUS, m.ACCESS_LIST_RIGHTS, m.CLUSTER_LIST_JOBS):
            with pytest.raises(RefusedError):
                await client.call(show, show.request())
    node.wormfs("security", "grant", "client/laptop", "--role", "viewer")
    async with connected(node.streams, node.machine(Kind.CLIENT, "laptop").client_context()) as client:
        await client.call(m.CLUSTER_GET_STATUS, m.CLUSTER_GET_STATUS.request())
        for method in (m.CLUSTER_GET_POLICY, m.CLUSTER_LIST_POLICIES):
            with pytest.raises(RefusedError, match="path"):
                await client.call(method, method.request(path=b"/secret"))
    node.wormfs("security", "grant", "client/laptop", "--role", "none")


async def test_a_client_cannot_take_all_connections_and_memory(node: ClosedNode) -> None:
    laptop = node.machine(Kind.CLIENT, "laptop").client_context()
    async with AsyncExitStack() as stack:
        clients = []
        for _ in range(130):
            clients.append(await stack.enter_async_context(connected(node.streams, laptop)))
            await clients[-1].begin()  # else the node may finish two handshakes in the other order
        for client in clients[:2]:
            with trio.fail_after(CALL_S):
                await client.closed.wait()
        assert not clients[2].closed.is_set()
        endless = metadata_pb2.OpenSessionRequest(label="x" * (5 << 20))
        with pytest.raises(UnavailableError):
            await clients[-1].call(m.METADATA_OPEN_SESSION, endless)
        assert not clients[-2].closed.is_set()


async def test_connections_that_come_at_once_do_not_pass_the_limit(node: ClosedNode) -> None:
    laptop = node.machine(Kind.CLIENT, "laptop").client_context()
    answered: list[Client] = []

    async def stay(*, task_status) -> None:
        async with connected(node.streams, laptop) as client:
            await client.begin()
            answered.append(client)
            task_status.started()
            await trio.sleep_forever()

    async with trio.open_nursery() as staying:
        for _ in range(20):
            async with trio.open_nursery() as burst:
                for _ in range(10):
                    burst.start_soon(staying.start, stay)
        with trio.move_on_after(CALL_S):
            while sum(not each.closed.is_set() for each in answered) > 128:  # noqa: ASYNC110
                await trio.sleep(0.01)
        still_open = sum(not each.closed.is_set() for each in answered)
        staying.cancel_scope.cancel()
    assert still_open == 128


async def _callable(client: Client) -> set[str]:
    """The methods that the node does not refuse to somebody."""
    found = set()
    for method in m.METHODS:
        try:
            await client.call(method, method.request())
        except (RefusedError, ProtocolError) as error:
            if any(
                why in error.message for why in ("may not do this", "needs an identity", "serves no method")
            ):
                continue
        except WormError:
            pass
        found.add(method.name.removeprefix("wormfs.v1."))
    return found


def test_every_method_is_in_one_list() -> None:
    assert not names(FOR_BOUND_MACHINES) & names(FOR_OTHERS)
    known = {method.name.removeprefix("wormfs.v1.") for method in m.METHODS}
    assert names(FOR_BOUND_MACHINES) | names(FOR_OTHERS) == known


async def test_the_node_refuses_all_other_methods(node: ClosedNode) -> None:
    async with connected(node.streams, nobody()) as client:
        assert await _callable(client) == names(FOR_ALL)
    async with connected(node.streams, node.machine(Kind.CLIENT, "laptop").client_context()) as client:
        assert await _callable(client) == names(FOR_BOUND_MACHINES)
