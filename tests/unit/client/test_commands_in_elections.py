"""A command that is given just after the master has died outlasts a slow election."""

from functools import partial
from unittest.mock import Mock

import pytest
import trio

from wormfs.client import calls
from wormfs.client.master import search
from wormfs.core.errors import NoQuorumError, UnavailableError
from wormfs.fs import remote
from wormfs.rpc.methods import CLUSTER_GET_CLUSTER_MAP, CLUSTER_GET_LOG_MEMBERS
from wormfs.rpc.registry import Registry
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import cluster_pb2

pytestmark = pytest.mark.timeout(30)
SEARCH_S = 0.5
ATTEMPTS_MAX = 5
"""They are 0.2 s apart, so a wait for an election would make over 25."""


async def ask(call, monkeypatch, *, up):
    """Asks a node that is elected only after SEARCH_S, and the dead master. `up` of three members answer."""
    for module in (calls, remote, search):
        monkeypatch.setattr(module, "SEARCH_S", SEARCH_S)
    asked_s = []

    async def get_map(*_):
        asked_s.append(trio.current_time())
        if up < 2 or asked_s[-1] < asked_s[0] + 2 * SEARCH_S:
            raise UnavailableError("no connection to the master")
        return cluster_pb2.ClusterMap(name="elected", nodes=[{"addresses": bound, "master": True}])

    async def get_members(*_):
        return cluster_pb2.LogMembersReply(needed=2, members=[{"answers": n < up} for n in range(3)])

    registry = Registry()
    registry.add(CLUSTER_GET_CLUSTER_MAP, get_map)
    registry.add(CLUSTER_GET_LOG_MEMBERS, get_members)
    async with trio.open_nursery() as nursery:
        bound = await nursery.start(serve_streams, registry, ["127.0.0.1:0"])
        target = calls.Target((*bound, "unix:/nonexistent/node.sock"), 20)
        request = cluster_pb2.GetClusterMapRequest()
        try:
            found = await trio.to_thread.run_sync(partial(call, target, CLUSTER_GET_CLUSTER_MAP, request))
        except UnavailableError as error:
            found = error
        nursery.cancel_scope.cancel()
    return found, len(asked_s)


def call_as_file_commands_do(target, method, request):
    async def call():
        async with remote.open_remote(target.addresses, target.deadline_s) as backend:
            return await backend.call(method, request)

    return trio.run(call)


@pytest.mark.parametrize("call", [calls.call_master, calls.call_any_node, call_as_file_commands_do])
async def test_a_command_waits_for_a_slow_election(monkeypatch, call):
    found, _ = await ask(call, monkeypatch, up=2)
    assert found.name == "elected"


async def test_a_command_does_not_wait_longer_without_a_quorum(monkeypatch):
    found, asked_count = await ask(calls.call_master, monkeypatch, up=1)
    assert isinstance(found, NoQuorumError)
    assert asked_count <= ATTEMPTS_MAX


async def test_a_dead_address_does_not_hide_what_a_node_has_said(monkeypatch):
    monkeypatch.setattr(search, "ELECTION_S", 0)
    found, _ = await ask(calls.call_any_node, monkeypatch, up=1)
    assert found.message == "no connection to the master"


def test_a_command_does_not_wait_longer_if_no_node_runs(monkeypatch):
    monkeypatch.setattr(calls, "SEARCH_S", SEARCH_S)
    monkeypatch.setattr(calls, "open_connection", attempts := Mock(wraps=calls.open_connection))
    target = calls.Target(("unix:/nonexistent/node.sock",), 20)
    with pytest.raises(UnavailableError, match="no such socket"):
        calls.call_any_node(target, CLUSTER_GET_CLUSTER_MAP, cluster_pb2.GetClusterMapRequest())
    assert 0 < attempts.call_count <= ATTEMPTS_MAX
