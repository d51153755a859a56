"""A process that has an identity acts as that identity on a node's unix socket, too."""

from contextlib import asynccontextmanager
from datetime import UTC, datetime
from functools import partial

import pytest
import trio

from tests.unit.rpc.conftest import ECHO, Server, unix_address
from tests.unit.security.machines import CLUSTER, make_machine
from wormfs.core.auth.access import Link, Permission
from wormfs.core.auth.identities import Kind
from wormfs.core.auth.rights import AccessTable, Rights, Role, ShareGrant
from wormfs.core.errors import NotPermittedError, UnavailableError
from wormfs.rpc.access_copy import AccessCopy
from wormfs.rpc.admission import Admission
from wormfs.rpc.dialing import open_connection, renew_plain_connections
from wormfs.rpc.grpc_client import call
from wormfs.rpc.grpc_server import serve_grpc
from wormfs.rpc.local_identity import as_node
from wormfs.rpc.registry import Registry
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import filesystem_pb2
from wormfs.security.ca import CertificateAuthority
from wormfs.security.credentials import use

LIMIT_S = 30.0
REQUEST = filesystem_pb2.GetAttrRequest(inode=5)
TV = Rights("client/tv", Role.NONE, all_files=False, shares=(ShareGrant(3, read_only=True),))


class Node:
    def __init__(self, folder):
        self.folder, self.address = folder, unix_address(folder)
        self.authority = CertificateAuthority.form(CLUSTER, datetime.now(UTC))
        self.admission = Admission(make_machine(folder, self.authority, Kind.NODE, "node-1"))
        self.access, self.server = AccessCopy(self.admission), Server([])
        self.give(TV)

    def give(self, rights):
        self.access.take(AccessTable(self.access.table.version + 1, True, {rights.identity: rights}))

    def become(self, kind, name):
        use(make_machine(self.folder, self.authority, kind, name))

    def connect(self):
        return open_connection([self.address], timeout_s=LIMIT_S)

    async def over_streams(self):
        async with self.connect() as connection:
            await connection.call(ECHO, REQUEST, timeout_s=LIMIT_S)
        return self.server.asked_by

    async def over_grpc(self):
        await trio.to_thread.run_sync(call, self.address, ECHO, REQUEST, LIMIT_S)
        return self.server.asked_by


@asynccontextmanager
async def running(folder):
    node, registry = Node(folder), Registry()
    registry.add(ECHO, node.server.echo, permission=Permission.READ)
    try:
        async with trio.open_nursery() as nursery:
            await nursery.start(partial(serve_streams, admission=node.admission), registry, [node.address])
            await nursery.start(partial(serve_grpc, admission=node.admission), registry, "127.0.0.1:0")
            yield node
            nursery.cancel_scope.cancel()
    finally:
        use(None)


@pytest.mark.parametrize("ask", [Node.over_streams, Node.over_grpc])
async def test_the_rights_are_those_of_the_identity(tmp_path, ask):
    async with running(tmp_path) as node:
        node.become(Kind.CLIENT, "tv")
        found = await ask(node)
        assert (found.short, found.grants, found.link) == ("client/tv", {3: TV.shares[0]}, Link.LOCAL)
        assert not found.permissions & (Permission.WRITE | Permission.VIEW)
        node.give(TV._replace(revoked_s=1 << 40))
        with pytest.raises(NotPermittedError, match="was revoked"):
            await ask(node)
        node.become(Kind.HOST, "anna/box")
        with pytest.raises(NotPermittedError, match="hosted node"):
            await ask(node)


@pytest.mark.parametrize("ask", [Node.over_streams, Node.over_grpc])
async def test_the_kernel_names_servers_and_machines_of_other_clusters(tmp_path, ask):
    async with running(tmp_path) as node:
        node.become(Kind.NODE, "node-1")
        assert Permission.SERVE in (await ask(node)).permissions
        other = CertificateAuthority.form("other", datetime.now(UTC))
        use(make_machine(tmp_path, other, Kind.CLIENT, "tv", cluster="other"))
        assert not (await ask(node)).identity


async def test_a_node_shows_its_identity_to_other_nodes_only(tmp_path):
    async with running(tmp_path) as node:
        node.become(Kind.NODE, "node-2")
        with as_node([node.address]):
            assert not (await node.over_streams()).identity
        with as_node([]):
            found = await node.over_streams()
            assert (found.short, Permission.SERVE in found.permissions) == ("node/node-2", True)
            node.give(Rights("node/node-2", revoked_s=1 << 40))
            with pytest.raises(NotPermittedError, match="was revoked"):
                await node.over_streams()


@pytest.mark.parametrize("ask", [Node.over_streams, Node.over_grpc])
async def test_an_identity_that_the_node_does_not_trust_gets_nothing(tmp_path, ask):
    async with running(tmp_path) as node:
        use(
            make_machine(
                tmp_path, CertificateAuthority.form(CLUSTER, datetime.now(UTC)), Kind.CLIENT, "dropped"
            )
        )
        with pytest.raises(UnavailableError):
            await ask(node)
        assert node.server.asked_by is None


async def test_only_who_may_read_all_files_opens_chunk_files_and_other_rights_end_the_link(tmp_path):
    async with running(tmp_path) as node:
        node.become(Kind.CLIENT, "tv")
        for rights, opens in ((Rights("client/tv"), True), (TV, False)):
            node.give(rights)
            async with node.connect() as connection:
                await connection.call(ECHO, REQUEST, timeout_s=LIMIT_S)
                assert (connection.is_local, connection.opens_chunk_files) == (True, opens)
                assert node.server.asked_by.pid
                node.give(rights._replace(revoked_s=1 << 40))
                with trio.fail_after(LIMIT_S):
                    await connection.closed.wait()
            async with node.connect() as connection:
                assert not connection.opens_chunk_files


async def test_a_link_from_before_the_process_had_its_identity_is_closed(tmp_path):
    async with running(tmp_path) as node, node.connect() as connection:
        node.become(Kind.CLIENT, "tv")
        renew_plain_connections()
        with trio.fail_after(LIMIT_S):
            await connection.closed.wait()
