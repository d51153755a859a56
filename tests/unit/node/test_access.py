"""The access table reaches all nodes, and counts there: for new connections and for open ones."""

import datetime
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.unit.node.closed_cluster import closed_cluster
from tests.unit.node.serving import cluster_parts, cluster_registry, serving
from tests.unit.security.machines import CLUSTER, make_machine
from wormfs.core.auth.identities import Identity, Kind
from wormfs.core.auth.rights import AccessTable, Rights, Role, ShareGrant
from wormfs.core.auth.tokens import Certificate
from wormfs.core.errors import NotFoundError, RefusedError
from wormfs.core.events import AccessEnforced, AuthoritiesSet, CertificateIssued, RightsSet
from wormfs.core.state import Decision
from wormfs.node.registration import NodeRegistration, NodeReport
from wormfs.rpc import methods as m
from wormfs.rpc.access_copy import AccessCopy, changes_after_restore
from wormfs.rpc.admission import Admission
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.registry import Registry
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import access_pb2, cluster_pb2, metadata_pb2, types_pb2
from wormfs.security.ca import CertificateAuthority
from wormfs.security.offline import give_identity
from wormfs.store.disk import Disk

pytestmark = pytest.mark.timeout(60)
CALL_S = 10.0
LAPTOP = "client/laptop"
SET_POLICY = cluster_pb2.SetPolicyRequest(policy=types_pb2.Policy(k=1, m=0))


async def test_rights_count_on_every_node(tmp_path: Path) -> None:
    async with closed_cluster(tmp_path) as cluster:
        for address in (cluster.master, cluster.node):
            async with cluster.dial(address) as laptop:
                await laptop.call(m.CLUSTER_GET_POLICY, cluster_pb2.GetPolicyRequest(), timeout_s=CALL_S)
                with pytest.raises(RefusedError, match="client/laptop may not do this"):
                    await laptop.call(m.CLUSTER_SET_POLICY, SET_POLICY, timeout_s=CALL_S)
        async with cluster.dial(cluster.node) as before:
            grant = access_pb2.SetRightsRequest(identity=LAPTOP, role=access_pb2.ROLE_ADMIN)
            await cluster.local.call(m.ACCESS_SET_RIGHTS, grant, timeout_s=CALL_S)
            with trio.fail_after(CALL_S):
                await before.closed.wait()  # its rights are old
        assert cluster.copy.table.rights[LAPTOP] == Rights(LAPTOP, Role.ADMIN)
        async with cluster.dial(cluster.node) as laptop:
            await laptop.call(m.CLUSTER_SET_POLICY, SET_POLICY, timeout_s=CALL_S)
        assert ("admin", LAPTOP, "Cluster/SetPolicy policy=(k=1)", "") in cluster.trail.records


async def test_a_revoked_identity_loses_its_connections_and_sessions(tmp_path: Path) -> None:
    async with closed_cluster(tmp_path) as cluster:
        async with cluster.dial(cluster.master) as to_master, cluster.dial(cluster.node) as to_node:
            opening = metadata_pb2.OpenSessionRequest(label="a mount")
            session = (await to_master.call(m.METADATA_OPEN_SESSION, opening, timeout_s=CALL_S)).message
            assert cluster.served.machine.sessions.has(session.session_id)
            revoke = access_pb2.RevokeRequest(identity="client/lapdog")
            with pytest.raises(NotFoundError, match="no machine is client/lapdog"):
                await cluster.local.call(m.ACCESS_REVOKE, revoke, timeout_s=CALL_S)
            revoke.identity = LAPTOP
            await cluster.local.call(m.ACCESS_REVOKE, revoke, timeout_s=CALL_S)
            assert not cluster.served.machine.sessions.has(session.session_id)
            with trio.fail_after(2.0):
                await to_master.closed.wait()
                await to_node.closed.wait()
        for address in (cluster.master, cluster.node):
            async with cluster.dial(address) as again:
                with pytest.raises(RefusedError, match="client/laptop was revoked"):
                    await again.call(
                        m.CLUSTER_GET_CLUSTER_MAP, cluster_pb2.GetClusterMapRequest(), timeout_s=CALL_S
                    )


async def test_an_identity_is_revoked_whatever_clock_its_certificate_has(tmp_path: Path) -> None:
    async with closed_cluster(tmp_path) as cluster:
        machine, later_s = cluster.served.machine, 3600
        made_ns = machine.now_ns() + later_s * 10**9  # by a master whose clock was ahead
        certificate = Certificate(LAPTOP, "", made_ns, 2 * made_ns)
        machine.change(lambda _: Decision((CertificateIssued(certificate),)))
        for _ in range(2):  # the second one within the same second, after the machine has joined again
            revoke = access_pb2.RevokeRequest(identity=LAPTOP)
            rights = (await cluster.local.call(m.ACCESS_REVOKE, revoke, timeout_s=CALL_S)).message
            newest = machine.read(lambda state: state.enrollment.certificate(LAPTOP))
            assert newest is not None
            assert newest.made_ns // 10**9 <= rights.revoked_s
            again = newest._replace(made_ns=(rights.revoked_s + 1) * 10**9)
            machine.change(lambda _, again=again: Decision((CertificateIssued(again),)))  # type: ignore[misc]


async def test_a_closed_node_stays_closed_whatever_the_master_says(tmp_path: Path) -> None:
    async def joined(*_: object) -> cluster_pb2.RegisterNodeReply:
        return cluster_pb2.RegisterNodeReply(cluster_id=CLUSTER, node=2)

    async def get_map(*_: object) -> cluster_pb2.ClusterMap:
        return cluster_pb2.ClusterMap()

    async with closed_cluster(tmp_path) as cluster, trio.open_nursery() as nursery:
        cluster.copy.take(replace(cluster.copy.table, version=1, enforced=True))
        registry = Registry()  # without a method that tells the table: its mastership has ended just now
        registry.add(m.CLUSTER_REGISTER_NODE, joined)
        registry.add(m.CLUSTER_GET_CLUSTER_MAP, get_map)
        (no_master,) = await nursery.start(serve_streams, registry, [f"unix:{tmp_path}/none"])
        await NodeRegistration([no_master], NodeReport(cluster_pb2.NodeInfo(), [], access=cluster.copy)).join(
            nursery
        )
        assert cluster.copy.table.enforced
        cluster.copy.take(AccessTable(2))
        assert cluster.copy.table.enforced
        nursery.cancel_scope.cancel()


async def test_a_node_starts_with_the_table_that_it_had(tmp_path: Path) -> None:
    async with closed_cluster(tmp_path) as cluster, cluster.dial(cluster.node) as laptop:
        grant = access_pb2.SetRightsRequest(identity=LAPTOP, role=access_pb2.ROLE_VIEWER)
        await cluster.local.call(m.ACCESS_SET_RIGHTS, grant, timeout_s=CALL_S)
        revoke = access_pb2.RevokeRequest(identity=LAPTOP)
        await cluster.local.call(m.ACCESS_REVOKE, revoke, timeout_s=CALL_S)
        with trio.fail_after(CALL_S):
            await laptop.closed.wait()
        kept = AccessCopy(Admission(cluster.second))
        assert kept.table == cluster.copy.table
        assert kept.table.rights[LAPTOP].revoked_s > 0


async def test_a_new_identity_waits_until_a_node_knows_its_rights(tmp_path: Path) -> None:
    async with closed_cluster(tmp_path) as cluster, trio.open_nursery() as nursery:
        identity = Identity(CLUSTER, Kind.CLIENT, "new", restricted=True)
        new = give_identity(
            tmp_path / "new", cluster.authority, identity, datetime.datetime.now(datetime.UTC)
        )
        asked = trio.Event()

        async def view() -> None:
            context = new.client_context()
            async with open_connection([cluster.node], timeout_s=CALL_S, tls=context) as connection:
                asked.set()
                await connection.call(m.CLUSTER_GET_POLICY, cluster_pb2.GetPolicyRequest(), timeout_s=CALL_S)

        nursery.start_soon(view)
        await asked.wait()
        grant = access_pb2.SetRightsRequest(identity="client/new", role=access_pb2.ROLE_VIEWER)
        await cluster.local.call(m.ACCESS_SET_RIGHTS, grant, timeout_s=CALL_S)


async def test_an_open_cluster_names_who_would_be_shut_out(tmp_path: Path) -> None:
    (tmp_path / "disk").mkdir()
    async with serving(tmp_path) as served, trio.open_nursery() as nursery:
        admission = Admission()
        parts = cluster_parts(served.machine, served.nodes, served.master, nursery)
        registry = cluster_registry(replace(parts, access=AccessCopy(admission), form_ca=lambda: None))
        serve = partial(serve_streams, admission=admission)
        local, public = await nursery.start(serve, registry, [f"unix:{tmp_path}/master", "127.0.0.1:0"])
        own = cluster_pb2.NodeInfo(name="one", addresses=["192.0.2.1:1"])
        reporting = AccessCopy(admission)  # the master's node, which reports its clients
        disks = [Disk.open(tmp_path / "disk")]
        registration = NodeRegistration([local], NodeReport(own, disks, access=reporting))
        await registration.join(nursery)
        async with (
            open_connection([local], timeout_s=CALL_S) as root,
            open_connection([public], timeout_s=CALL_S) as plain,
        ):

            async def report() -> None:
                """As the node does with each heartbeat."""
                message = NodeReport(own, disks, reporting).heartbeat(registration.cluster_id)
                assert (await root.call(m.CLUSTER_HEARTBEAT, message, timeout_s=CALL_S)).message.known

            await plain.call(m.CLUSTER_GET_POLICY, cluster_pb2.GetPolicyRequest(), timeout_s=CALL_S)
            await report()
            request = access_pb2.EnforceRequest()
            served.nodes.identities[own.number] = None
            reply = (await plain.call(m.ACCESS_ENFORCE, request, timeout_s=CALL_S)).message
            assert reply.left == ["one: it runs an older program"]
            assert not served.machine.cluster.access.closing  # that program could not read the event
            served.nodes.identities[own.number] = "node/one"  # an earlier master certified it
            reply = (await plain.call(m.ACCESS_ENFORCE, request, timeout_s=CALL_S)).message
            assert [each.partition(",")[0] for each in reply.left] == [
                "one: it has an identity of a CA that the master does not know: stop the node"
            ]
            assert not served.machine.cluster.access.closing
            await report()
            reply = (await plain.call(m.ACCESS_ENFORCE, request, timeout_s=CALL_S)).message
            assert not reply.closed
            assert reply.left == [
                "one: it has no identity yet",
                "127.0.0.1: it connects without encryption",
            ]
            assert served.machine.cluster.access.closing
            assert served.nodes.map().closing
            request.anyway = True
            assert (await root.call(m.ACCESS_ENFORCE, request, timeout_s=CALL_S)).message.closed
            with trio.fail_after(CALL_S):
                await plain.closed.wait()
        assert served.nodes.map().closed
        nursery.cancel_scope.cancel()


def test_restored_metadata_let_nobody_in_who_was_shut_out() -> None:
    share = ShareGrant(3)
    stolen, bound = (
        Rights("client/stolen", revoked_s=7),
        Rights("client/bound", all_files=False, shares=(share,)),
    )
    kept = AccessTable(9, enforced=True, rights={each.identity: each for each in (stolen, bound)})
    backup = AccessTable(2, rights={"client/stolen": Rights("client/stolen", Role.ADMIN)})
    assert changes_after_restore(kept, backup) == [
        AccessEnforced(enforced=True),
        RightsSet(Rights("client/stolen", Role.ADMIN, revoked_s=7)),
        RightsSet(bound._replace(shares=())),
    ]
    assert changes_after_restore(kept, kept) == []
    rotated = AccessTable(9, trusted="the new CA")
    assert changes_after_restore(rotated, AccessTable(2)) == [AuthoritiesSet("the new CA")]
    assert changes_after_restore(AccessTable(2), rotated) == []


def test_without_a_table_a_node_with_an_identity_is_closed(tmp_path: Path) -> None:
    authority = CertificateAuthority.form("c", datetime.datetime.now(datetime.UTC))
    node = make_machine(tmp_path, authority, Kind.NODE, "one")
    assert AccessCopy(Admission(node)).table.enforced
    assert not AccessCopy(Admission()).table.enforced
    (node.folder / "access").write_bytes(b"\xff damaged")
    assert AccessCopy(Admission(node)).table.enforced
    node.allow_plain(True)  # its cluster is about to be closed
    assert not AccessCopy(Admission(node)).table.enforced
