"""Whose identity `wormfs node remove` revokes."""

from pathlib import Path

import pytest

from tests.unit.master.test_share_gate import ADMIN, shared
from tests.unit.node.serving import join
from wormfs.core.auth.tokens import Certificate
from wormfs.core.errors import NotFoundError
from wormfs.core.events import CertificateIssued
from wormfs.core.state import Decision
from wormfs.node.admin import servers
from wormfs.node.membership.identities import NodeIdentities, is_revoked
from wormfs.rpc.v1.servers_pb2 import RemoveNodeRequest


async def test_a_name_that_only_resembles_a_node_revokes_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(servers, "_COUNT_PATIENCE_S", 0)
    async with shared(tmp_path) as world:
        machine, nodes, names = world.served.machine, world.served.nodes, ("s2", "box", "gone")
        issued = tuple(CertificateIssued(Certificate(f"node/{each}", "", 1, 2)) for each in names)
        machine.change(lambda _: Decision(issued))
        join(nodes, "s2", ["a"])
        nodes.identities[join(nodes, "box-b", ["b"])] = "node/box"
        for name in ("s2,", "box"):
            with pytest.raises(NotFoundError, match=f"there is no node {name};"):
                await servers.remove_node(world.cluster, ADMIN, RemoveNodeRequest(name=name))
        await servers.remove_node(world.cluster, ADMIN, RemoveNodeRequest(name="gone"))
        assert [each for each in names if is_revoked(machine.cluster.access, each)] == ["gone"]


@pytest.mark.parametrize("after_failover", [False, True])
async def test_a_shared_identity_is_revoked_with_its_last_node(tmp_path: Path, after_failover: bool) -> None:
    async with shared(tmp_path) as world:
        machine, nodes = world.served.machine, world.served.nodes
        machine.change(lambda _: Decision((CertificateIssued(Certificate("node/box", "", 1, 2)),)))
        first, second = join(nodes, "box", ["a"]), join(nodes, "box-b", ["b"])
        nodes.identities.update({} if after_failover else {first: "node/box", second: "node/box"})
        for node in nodes.trusted():
            node.online = False
        await servers._shut_out(world.cluster, ADMIN, "box", first)
        assert not is_revoked(machine.cluster.access, "box")
        machine.cluster.forget_disk(1)
        nodes.touch()
        nodes.identities[second] = "node/box"
        await servers._shut_out(world.cluster, ADMIN, "box-b", second)
        assert is_revoked(machine.cluster.access, "box")


def _reported(world, **identities):
    """Nodes report these identities, and then another node becomes master."""
    machine, nodes = world.served.machine, world.served.nodes
    issued = tuple(CertificateIssued(Certificate(f"node/{each}", "", 1, 2)) for each in identities.values())
    machine.change(lambda _: Decision(issued))
    numbers = {node.name: node.number for node in nodes.trusted()}
    for name, identity in identities.items():
        nodes.identities[numbers.get(name) or join(nodes, name, [name])] = f"node/{identity}"
    NodeIdentities(machine, nodes).log_new()
    nodes.identities.clear()


def _revoked(world):
    return {name for name, each in world.served.machine.cluster.access.rights.items() if each.revoked_s}


@pytest.mark.parametrize("has_left", [False, True])
async def test_a_new_master_revokes_all_identities_that_a_node_has_had(tmp_path, monkeypatch, has_left):
    monkeypatch.setattr(servers, "_COUNT_PATIENCE_S", 0)
    async with shared(tmp_path) as world:
        _reported(world, one="first", two="other")
        _reported(world, one="given-away")
        _reported(world, one="last", two="given-away")
        if has_left:
            world.served.machine.cluster.forget_disk(1)
            world.served.nodes.touch()
            await servers.remove_node(world.cluster, ADMIN, RemoveNodeRequest(name="one", successor="two"))
        else:
            await servers._shut_out(world.cluster, ADMIN, "one", 1)
        assert _revoked(world) == {"node/first", "node/last"}


async def test_a_new_master_knows_that_offline_nodes_share_an_identity(tmp_path, monkeypatch):
    monkeypatch.setattr(servers, "_COUNT_PATIENCE_S", 0)
    async with shared(tmp_path) as world:
        _reported(world, one="one", two="two")
        _reported(world, one="box", two="box")
        with pytest.raises(NotFoundError, match="there is no node box;"):
            await servers.remove_node(world.cluster, ADMIN, RemoveNodeRequest(name="box"))
        assert _revoked(world) == set()
