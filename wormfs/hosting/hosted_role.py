"""A hosted node (docs/hosting/hosting.md): it serves the chunks on its disks, and nothing else.

It has no gateway, no metadata, no catalog and no web page, and it forwards no requests.
"""

import logging
from functools import partial

import trio

from wormfs.audit.trail import Trail
from wormfs.core.errors import ConfigError
from wormfs.core.wording import counted
from wormfs.hosting.network import uplinks
from wormfs.hosting.proof_service import register_proofs
from wormfs.node.chunks.disks import NodeDisks
from wormfs.node.chunks.drain import Drain
from wormfs.node.chunks.service import ChunkService
from wormfs.node.listening import listen_as_node
from wormfs.node.own_files import OwnFiles
from wormfs.node.parts import node_info
from wormfs.node.registration import NodeRegistration, NodeReport
from wormfs.node.trust.maintenance import IdentityMaintenance
from wormfs.rpc.access_copy import AccessCopy
from wormfs.rpc.admission import Admission
from wormfs.rpc.registry import Registry
from wormfs.rpc.relay_choice import relays_in
from wormfs.rpc.relayed import VIA
from wormfs.rpc.sockets import TcpAddress
from wormfs.rpc.stream_server import serve_streams
from wormfs.settings.node import NodeConfig
from wormfs.store.buffer_pool import BufferPool
from wormfs.store.chunk_store import ChunkStore
from wormfs.system.service_manager import tell_ready, tell_stopping

log = logging.getLogger(__name__)


class HostedRole:
    """The whole life of such a node."""

    def __init__(self, config: NodeConfig, disks: NodeDisks, identity: str, trail: Trail) -> None:
        """`identity`: such as `host/anna/box`. Raises ConfigError."""
        if not config.join or config.metadata.engine != "embedded":
            raise ConfigError(
                f"{identity} is a hosted node: it needs `join`, the addresses of servers, and no "
                "`metadata` section"
            )
        self._config = config
        self._disks = disks
        self._identity = identity
        self._pool = BufferPool()
        self._drain = Drain()
        self._store: ChunkStore | None = None
        self._registry = Registry(trail)
        self._admission = Admission()
        self._access = AccessCopy(self._admission)
        self._info = node_info(config, disks.disks)
        self._info.name = identity
        report = NodeReport(self._info, disks.disks, self._access, lambda: disks.missing)
        self._registration = NodeRegistration(list(config.join), report, finds_master=True)
        chunks = self._chunks = ChunkService(
            lambda: self._store,
            self._pool,
            self._drain,
            self._registration.note_damaged,
            lambda: self._access.table.keys,
        )
        chunks.register(self._registry, rebuilds=False)
        register_proofs(self._registry, lambda: self._store)

    async def run(self) -> None:
        """Serve until cancelled, then let running work end. Raises as `run_node`."""
        services = trio.CancelScope(shield=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._serve, services)
            maintenance = IdentityMaintenance(self._config, known=lambda: self._registration.map)
            nursery.start_soon(maintenance.run, lambda: self._access.table.trusted)
            nursery.start_soon(OwnFiles(self._config, self._disks.disks).run)
            nursery.start_soon(self._disks.watch, lambda: self._store)
            try:
                await trio.sleep_forever()
            finally:
                with trio.CancelScope(shield=True):
                    tell_stopping()
                    await self._drain.finish(self._config.drain_s)
                    await self._registration.say_goodbye()
                services.cancel()

    def _relays(self) -> tuple[TcpAddress, ...]:
        return relays_in(self._registration.map, self._identity)

    async def _serve(self, scope: trio.CancelScope) -> None:
        with scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._chunks.serve_in_threads, self._registry)
                streams = partial(serve_streams, admission=self._admission, open_listener=listen_as_node)
                addresses = await nursery.start(streams, self._registry, [self._config.listen])
                tell_ready("waits for the master of its cluster")
                self._info.addresses[:] = await uplinks.find_addresses(self._config, addresses[0])
                await self._registration.join(nursery)
                if VIA in self._info.addresses:
                    nursery.start_soon(uplinks.Uplinks(self._relays, self._admission.take).run)
                disks = [disk for disk in self._disks.disks if disk.number]
                self._store = ChunkStore(disks, cluster_id=self._registration.cluster_id, pool=self._pool)
                await nursery.start(self._store.run)
                tell_ready(f"keeps chunks for cluster {self._registration.cluster_id}")
                log.info("%s serves %s on %s", self._identity, counted(len(disks), "disk"), addresses[0])
                nursery.start_soon(self._registration.beat)
