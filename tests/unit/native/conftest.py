from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

import pytest
import trio
import trio.testing

from tests.unit.native.chunk_node import ROOT, Node
from tests.unit.store.samples import CLUSTER, open_disk
from wormfs.core.auth.access import Permission
from wormfs.core.errors import (
    WormError,
)
from wormfs.node.chunks import service
from wormfs.rpc import methods as m
from wormfs.rpc import stream_server
from wormfs.rpc.admission import Admission
from wormfs.rpc.dialing import connect
from wormfs.rpc.native_link import NativeLink, use_threads
from wormfs.store.chunk_store import ChunkStore


async def run_store(store, task_status):
    async with trio.open_nursery() as nursery:
        await nursery.start(store.run)
        task_status.started(nursery.cancel_scope)


@pytest.fixture
def serving(tmp_path, monkeypatch):
    """`async with serving(principal) as node`: the connection has moved to the threads."""
    monkeypatch.setattr(service, "WINDOW_S", 0.01)

    @asynccontextmanager
    async def serve(principal=ROOT, *, is_hosted=False, options=None):
        async def admit(sock, _):
            return sock, principal

        async def counted(handler, *arguments):
            node.in_python += 1
            return await handler(*arguments)

        monkeypatch.setattr(stream_server, "admit", admit)
        use_threads(2)
        store = ChunkStore(
            [open_disk(tmp_path / "d1"), open_disk(tmp_path / "d2", 2)], cluster_id=CLUSTER, options=options
        )
        node = Node(store)
        for disk in store.served_disks():
            disk.spins = False
        node.chunks = service.ChunkService(
            lambda: store,
            store.pool,
            node.drain,
            lambda *found: node.damaged.append(found),
            lambda: node.keys,
        )
        node.chunks.register(node.registry, rebuilds=not is_hosted)
        for number in {each.number for each in m.SERVED_IN_THREADS} & node.registry.by_number.keys():
            entry = node.registry.by_number[number]
            node.registry.by_number[number] = replace(entry, handler=partial(counted, entry.handler))
        async with trio.open_nursery() as nursery:
            node.running = await nursery.start(run_store, store)
            nursery.start_soon(node.chunks.serve_in_threads, node.registry)
            admission = Admission()
            streams = partial(stream_server.serve_streams, admission=admission)
            addresses = await nursery.start(streams, node.registry, ["127.0.0.1:0"])

            async def reconnect():
                node.connection = await connect(nursery, addresses, timeout_s=20, for_chunks=True)
                first = m.CHUNKS_GET_CHUNK if Permission.READ in principal.permissions else m.CHUNKS_PUT_CHUNK
                with pytest.raises(WormError):
                    await node.connection.call(first, first.request(), timeout_s=20)
                assert all(isinstance(each._link, NativeLink) for each in admission.admitted)
                return node.connection

            node.reconnect = reconnect
            await reconnect()
            node.in_python = 0
            yield node
            nursery.cancel_scope.cancel()
        store.close()

    return serve
