"""When the master says that etcd's members are settled. `wormfs join` waits for that."""

from functools import partial
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from wormfs.core.errors import DeadlineError, NotSupportedError, UnavailableError
from wormfs.node.membership import keeper
from wormfs.rpc.v1 import cluster_pb2
from wormfs.rpc.v1 import servers_pb2 as pb
from wormfs.settings.membership import EtcdMembership

WAITING = "the master waits for an answer from s5"


def keeper_with(call):
    """A master with an external etcd, and one further node, which `call` answers for."""
    known = cluster_pb2.ClusterMap(nodes=[{"number": 5, "name": "s5", "online": True, "addresses": ["s5:1"]}])
    cluster = SimpleNamespace(has=lambda _: True, access=SimpleNamespace(version=1), maintenance=())
    log = SimpleNamespace(confirm=trio.lowlevel.checkpoint)
    machine = SimpleNamespace(cluster=cluster, log=log, jobs=list, now_ns=int)
    nodes = SimpleNamespace(trusted=lambda: known.nodes, map=lambda: known, listen=lambda *_, **__: None)
    links = SimpleNamespace(of_node=lambda _: SimpleNamespace(call=call))
    config = SimpleNamespace(metadata=SimpleNamespace(engine="etcd"))
    state = SimpleNamespace(now=EtcdMembership(), config=config, etcd=None, report=pb.ServerReport)
    return keeper.MemberKeeper(machine, nodes, links, state, lost_after_s=float, replicas=list)


@pytest.mark.parametrize("later", [pb.ServerReport(), NotSupportedError("older"), DeadlineError("slow")])
async def test_members_are_not_settled_while_a_new_node_is_slow(autojump_clock, monkeypatch, later):
    monkeypatch.setattr(keeper, "own", object)
    answer = DeadlineError("slow")

    async def call(*_, **__):
        if isinstance(answer, Exception):
            raise answer
        return SimpleNamespace(message=answer)

    members = keeper_with(call)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(members.run)
        await trio.sleep(5)
        assert members.reply().activity == WAITING
        answer = later
        await trio.sleep(5)
        assert members.reply().activity == (WAITING if isinstance(later, DeadlineError) else "")
        await trio.sleep(keeper.STALLED_S)
        assert members.reply().activity == ""
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("start_s", "confirm_s"), [(0, 0), (3, 0), (0, 10)])
async def test_a_restart_ends_a_problem_although_the_node_never_was_offline(
    autojump_clock, monkeypatch, start_s, confirm_s
):
    monkeypatch.setattr(keeper, "own", object)
    start, serves_s = 1, 0

    async def call(*_, **__):
        if trio.current_time() < serves_s:
            raise UnavailableError("refused")
        return SimpleNamespace(message=pb.ServerReport(start=start))

    members = keeper_with(call)
    members._failed["s5"] = keeper._Failure(0, start, "its port is in use")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(members.run)
        await trio.sleep(2)
        reply = await members.fresh_reply()
        assert (reply.activity, reply.problem) == ("", "s5 got no etcd member: its port is in use")
        start, serves_s = 2, trio.current_time() + start_s
        members._machine.log.confirm = partial(trio.sleep, confirm_s)
        while (reply := await members.fresh_reply()).activity:  # noqa: ASYNC110 - as `wormfs join` does
            await trio.sleep(0.2)
        assert not reply.problem
        assert trio.current_time() < serves_s + 2 * confirm_s + 2
        nursery.cancel_scope.cancel()
