"""A search for a master that answers too slowly does not flood it with relayed connections."""

from types import SimpleNamespace

import trio

from wormfs.client.master import search
from wormfs.core.errors import UnavailableError
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2


async def relays_asked(nursery, monkeypatch, refuses):
    found, asked = cluster_pb2.ClusterMap(closed=True), []
    for number in range(1, 9):
        found.nodes.add(number=number, addresses=[f"10.0.0.{number}:7400"], master=number == 1)

    async def connect(_, addresses, **__):
        async def call(method, *_, **__):
            if method is m.RELAYS_REACH:
                asked.append(addresses[0])
                await trio.sleep(0 if refuses else 60)
            if method is not m.CLUSTER_GET_CLUSTER_MAP:
                raise UnavailableError("not now")
            return SimpleNamespace(message=found)

        await trio.sleep(60 if addresses == ["10.0.0.1:7400"] else 0)
        return SimpleNamespace(address=addresses[0], call=call, close=bool, is_local=False, is_relayed=False)

    monkeypatch.setattr(search, "connect", connect)
    monkeypatch.setattr(search, "own", object)
    await search.MasterSearch(nursery, limit_s=2).run([list(node.addresses) for node in found.nodes])
    return asked


async def test_two_relays_are_tried_at_a_time(nursery, monkeypatch, autojump_clock):
    assert len(await relays_asked(nursery, monkeypatch, refuses=False)) == 2


async def test_each_relay_is_tried_if_the_others_refuse(nursery, monkeypatch, autojump_clock):
    assert len(set(await relays_asked(nursery, monkeypatch, refuses=True))) == 7
