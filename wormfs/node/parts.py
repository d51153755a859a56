"""What every node has, whatever its role: disks, the chunk service, the gateway, the servers."""

import logging
import uuid
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import trio

from wormfs.audit.trail import Trail
from wormfs.core.types import ChunkKey
from wormfs.core.wording import counted
from wormfs.etcd.member.managed import ManagedMember
from wormfs.metadata.keeper import StateKeeper
from wormfs.metrics.s3_figures import S3Figures
from wormfs.node.admin.log_members import LogMembers
from wormfs.node.audit.past_keeper import PastKeeper
from wormfs.node.audit.service import AuditService
from wormfs.node.chunks.catalog_service import CatalogService
from wormfs.node.chunks.disk_records import DiskRecords
from wormfs.node.chunks.disks import NodeDisks
from wormfs.node.chunks.drain import Drain
from wormfs.node.chunks.forwarding import StripeForwarder
from wormfs.node.chunks.held_files import HeldFiles
from wormfs.node.chunks.own_disks import OwnDisksService
from wormfs.node.chunks.service import ChunkService
from wormfs.node.config_copy import ConfigCopy
from wormfs.node.gateways import Gateways
from wormfs.node.hosting_port import NodeHosting
from wormfs.node.listening import listen_as_node, start_when_possible
from wormfs.node.membership.service import MembershipService
from wormfs.node.monitoring.service import MonitoringService
from wormfs.node.own_files import OwnFiles
from wormfs.node.people import People, PeopleService
from wormfs.node.registration import NodeReport
from wormfs.node.space import reserve_for_metadata
from wormfs.node.trust.expiry import ExpiryWatch
from wormfs.node.trust.first_start import note_formed
from wormfs.node.trust.service import register_trust
from wormfs.rpc.access_copy import AccessCopy
from wormfs.rpc.admission import Admission
from wormfs.rpc.grpc_server import serve_grpc
from wormfs.rpc.registry import Registry
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import cluster_pb2
from wormfs.security.credentials import TlsCredentials
from wormfs.settings.node import NodeConfig
from wormfs.store.buffer_pool import BufferPool
from wormfs.store.chunk_store import ChunkStore
from wormfs.store.disk import Disk
from wormfs.system.machine import machine_id, package_version

log = logging.getLogger(__name__)


class NodeParts:
    """The parts of one node. `found_damaged` is called with each unreadable chunk; the role sets it."""

    def __init__(
        self,
        config: NodeConfig,
        disks: NodeDisks,
        credentials: TlsCredentials | None,
        trail: Trail,
        hosting: NodeHosting,
        membership: MembershipService,
        s3: S3Figures | None = None,
    ) -> None:
        """`credentials`: None in an open cluster."""
        self.trail = trail
        self.hosting = hosting
        self.config = config
        self.seeds = _seeds(config)
        self.credentials = credentials
        self.watched = disks
        self.disks = disks.disks
        self.fast_disks = disks.fast
        self.pool = BufferPool()
        self.store: ChunkStore | None = None
        self.drain = Drain()
        self.registry = Registry(trail)
        self.settings = ConfigCopy(
            config, next((disk.cluster_id for disk in self.disks if disk.cluster_id), "")
        )
        self.settings.register(self.registry)
        self.admission = Admission()
        self.access = AccessCopy(self.admission)
        PeopleService(People(self.registry, self.access), self.registry).register()
        self.info = node_info(config, self.disks)
        self.found_damaged: Callable[[int, ChunkKey], None] = lambda _disk, _key: None
        self.before_drain: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        self.before_stop: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        self._add_chunk_services()
        self.disk_records = DiskRecords(self.disks, config.disk_health, config.home)
        self.disk_records.register(self.registry)
        OwnDisksService(disks, self.registry).register()
        self.own_files = OwnFiles(config, self.disks)
        self.own_files.register(self.registry)
        self.monitoring = MonitoringService(
            self.settings.current, self.registry, self.access, self._chunks.counts, self.disks
        )
        self.s3 = s3 or S3Figures(config)
        self.s3.register(self.registry)
        self.expiry = ExpiryWatch(config)
        self.report = NodeReport(
            self.info,
            self.disks,
            self.access,
            lambda: disks.missing,
            self.s3.report,
            self.settings,
            lambda: self.expiry.expiring,
        )
        if config.s3.listen:
            self.monitoring.more_metrics.append(self.s3.add_metrics)
            self.monitoring.s3_samples = self.s3.key_samples
        hosting.add_services(config, self.registry, self.admission, lambda: self.store, self.monitoring)
        self.gateway_label = f"gateway of {config.name}"
        self.gateway = Gateways(lambda: list(self.seeds), self.gateway_label)
        self.gateway.register(self.registry)
        register_trust(self.registry, lambda: self.access.table.trusted)
        self.membership = membership
        self.membership.register(self.registry)
        self.log_members: LogMembers | None = None
        self.past: PastKeeper | None = None
        AuditService(config.name, config.audit_folder, lambda: self.past).register(self.registry)
        if config.metadata.engine == "etcd":
            self.log_members = LogMembers(config.metadata)
            self.log_members.register(self.registry)

    def _add_chunk_services(self) -> None:
        self._chunks = ChunkService(
            lambda: self.store, self.pool, self.drain, self._note_damaged, lambda: self.access.table.keys
        )
        self._chunks.register(self.registry)
        self._forwarder = StripeForwarder(self._chunks, self.pool, lambda: self.seeds)
        self._forwarder.register(self.registry)
        self.held_files = HeldFiles(self._forwarder, self.pool)
        self.held_files.register(self.registry)
        CatalogService(lambda: self.store, self.pool).register(self.registry)

    def renewed(self) -> NodeParts:
        """The end of a role also ends its servers and the store's tasks; the disks are still open."""
        return NodeParts(
            self.config, self.watched, self.credentials, self.trail, self.hosting, self.membership, self.s3
        )

    def _note_damaged(self, disk: int, key: ChunkKey) -> None:
        self.found_damaged(disk, key)

    def _configure(self, config: NodeConfig) -> None:
        self.monitoring.configure(config)
        self.fast_disks.repair_after_s = config.repair_after_s

    def new_cluster_id(self) -> str:
        """The id for a cluster that has no metadata yet: its CA chose one."""
        return self.credentials.identity.cluster_id if self.credentials else str(uuid.uuid4())

    def tend_replica(
        self, nursery: trio.Nursery, keeper: Callable[[], StateKeeper], member: ManagedMember | None = None
    ) -> None:
        """Scrub this node's metadata, keep space for it, and keep its history."""
        self.own_files.add_replica(keeper, member)
        self.keep_past(nursery, keeper)
        nursery.start_soon(reserve_for_metadata, keeper, self.disks)

    def keep_past(self, nursery: trio.Nursery, keeper: Callable[[], StateKeeper]) -> None:
        """Keep who changed which files, from the log of this node's replica."""
        folder, keep_bytes = self.config.history_folder, self.config.audit.keep_changes_bytes
        if folder is not None and keep_bytes:
            self.past = PastKeeper(keeper, folder, keep_bytes)
            nursery.start_soon(self.past.run)

    async def start_store(self, nursery: trio.Nursery, cluster_id: str) -> None:
        """Serve the disks, which have their numbers now, for cluster `cluster_id`.

        Does nothing if called again.
        """
        if self.store is None:
            if self.credentials is not None:
                await trio.to_thread.run_sync(note_formed, self.credentials.folder)
            self.store = ChunkStore(
                [disk for disk in self.disks if disk.number], cluster_id=cluster_id, pool=self.pool
            )
            await nursery.start(self.store.run)

    async def serve(self, nursery: trio.Nursery) -> None:
        """Start the servers; returns when other nodes can reach this one, which may take any time.

        Raises ConfigError for an address that can never be used.
        """
        if self.log_members is not None:
            nursery.start_soon(self.log_members.run)
        nursery.start_soon(self.gateway.run)
        nursery.start_soon(self._forwarder.run)
        nursery.start_soon(self.held_files.run)
        await self.monitoring.start(nursery)
        nursery.start_soon(self.settings.keep_saved)
        nursery.start_soon(self.settings.follow, self._configure)
        self.disk_records.start(nursery)
        nursery.start_soon(self.own_files.run)
        nursery.start_soon(self._chunks.serve_in_threads, self.registry)
        streams = partial(serve_streams, admission=self.admission, open_listener=listen_as_node)
        addresses = await nursery.start(streams, self.registry, self.config.stream_addresses())
        if self.config.grpc_listen:
            public = partial(serve_grpc, admission=self.admission)
            start = partial(nursery.start, public, self.registry, self.config.grpc_listen)
            await start_when_possible(nursery, self.config.grpc_listen, "to serve gRPC", start)
        log.info(
            "%s serves %s on %s",
            self.config.name,
            counted(len(self.disks), "disk"),
            ", ".join(map(str, addresses)),
        )


def node_info(config: NodeConfig, disks: Sequence[Disk]) -> cluster_pb2.NodeInfo:
    """What a node says of itself when it registers."""
    return cluster_pb2.NodeInfo(
        number=next((disk.node for disk in disks if disk.node), 0),
        name=config.name,
        addresses=_advertised(config),
        grpc_address=config.grpc_advertise or config.grpc_listen,
        version=package_version(),
        zone=config.zone,
        server=config.server,
        machine_id=machine_id(config.unix_socket and config.unix_socket.absolute()),
    )


def _seeds(config: NodeConfig) -> list[str]:
    """Addresses where the gateway finds the cluster."""
    joins = bool(config.join) and config.metadata.engine == "embedded"
    return list(config.join) if joins else config.stream_addresses()


def _advertised(config: NodeConfig) -> list[str]:
    """The addresses others reach this node by."""
    tcp = config.advertise or config.listen
    unix = [f"unix:{config.unix_socket.absolute()}"] if config.unix_socket else []
    return [*unix, tcp]
