"""The master's duties around a machine: nodes, sessions, health, repair, garbage."""

import logging
import random
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from operator import attrgetter

import trio

from wormfs.core.errors import NoSpaceError, UnavailableError, WormError
from wormfs.core.model.jobs import JobKind
from wormfs.core.state import Decision
from wormfs.master.change_feed import ObjectFeed
from wormfs.master.links import NodeLinks
from wormfs.master.node_service import NodeService
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.master.snapshots.keeper import SnapshotKeeper
from wormfs.metadata.machine.machine import Machine
from wormfs.node.admin.audit import fill_history, keep_witnessing
from wormfs.node.admin.enrollment import mind_cas, take_over
from wormfs.node.admin.logins import LoginService
from wormfs.node.admin.metadata import replica_digests
from wormfs.node.admin.operations import Cluster, register_operations
from wormfs.node.admin.servers import Removals
from wormfs.node.handover import resign_when
from wormfs.node.membership.identities import NodeIdentities
from wormfs.node.membership.keeper import MemberKeeper
from wormfs.node.membership.parity import raise_parity
from wormfs.node.monitoring.receivers import post_events
from wormfs.node.oidc.service import OidcService
from wormfs.node.parts import NodeParts
from wormfs.node.registration import HEARTBEAT_S, must_register, take_number
from wormfs.node.replica.status import ReplicationStatus
from wormfs.node.trust.file_records import hand_over
from wormfs.node.trust.tls_migration import form_ca
from wormfs.node.webhooks import Webhooks
from wormfs.rpc.access_copy import changes_after_restore
from wormfs.rpc.registry import Registry
from wormfs.rpc.v1 import cluster_pb2
from wormfs.security.cluster_keys import ClusterKeys
from wormfs.settings.node import NodeConfig
from wormfs.store.disk import Disk
from wormfs.system.worker import NodeWorker, Worker, listing_workers
from wormfs.workers import mover, space_work
from wormfs.workers.backup_retention import BackupRetention
from wormfs.workers.catalog import Catalog
from wormfs.workers.collector import Collector
from wormfs.workers.compactor.candidates import CandidateKind
from wormfs.workers.compactor.worker import Ages, Compactor
from wormfs.workers.cooling import Cooling
from wormfs.workers.dedup import Dedup
from wormfs.workers.disk_watch import DiskWatch
from wormfs.workers.health import Health
from wormfs.workers.jobs import Jobs
from wormfs.workers.lifecycle import Lifecycle
from wormfs.workers.mirroring.keeper import MirrorKeeper
from wormfs.workers.old_inline import OldInline
from wormfs.workers.repair import Repair
from wormfs.workers.retention import RetentionKeeper
from wormfs.workers.routine import Routine
from wormfs.workers.share_marker import ShareMarker
from wormfs.workers.spills import SpillReturner
from wormfs.workers.stripe_checks import StripeChecks
from wormfs.workers.stripe_copier import StripeCopier
from wormfs.workers.trash import TrashKeeper
from wormfs.workers.usage import ClusterSavings

SWEEP_S = 0.5
TRUST_S = 5.0
_PACED_BY = {
    "compaction": ("fold_after_s", "pack_after_s", "pack_inline_after_s"),
    "dedup": ("dedup_after_s",),
    "inline-packing": ("pack_inline_after_s",),
}
"""Workers whose pause follows a setting. A change of it wakes them."""
log = logging.getLogger(__name__)


class MasterRole:
    """One mastership of a node: with the embedded engine its whole life, with etcd from election to loss."""

    def __init__(
        self,
        parts: NodeParts,
        machine: Machine,
        seen: cluster_pb2.ClusterMap | None = None,
        replication: ReplicationStatus | None = None,
        *,
        resign: Callable[[str], None] | None = None,
    ) -> None:
        """`seen`: an earlier master's map, whose nodes count as online until they are silent for too long.

        `replication`: for `status`, of an engine with replicas on other nodes. `resign`: as in Cluster.
        """
        self._parts = parts
        self._config = parts.settings.current
        self._machine = machine
        self._replication = replication
        self._resign = resign
        self._handing_over = trio.Event()
        self._workers: dict[str, Worker] = {}
        self._registered: list[Disk] = []
        self._members: MemberKeeper | None = None
        self.nodes = Nodes(
            machine, silent_after_s=parts.config.silent_after_s, is_hosting=parts.config.hosting.enabled
        )
        if seen is not None:
            self.nodes.adopt(seen)

    def may_have_replicas(self) -> list[str]:
        """The nodes whose replica counts. etcd may have the record of an earlier server of that name."""
        names = (node.name for node in self._machine.cluster.nodes() if not node.owner)
        return [name for name in names if self._members is None or not self._members.keeps_only_chunks(name)]

    async def register_self(self) -> None:
        """Register the master's own node like any other. If its disks were lost, its name identifies it.

        Call it before `run`: the store needs the disks' numbers.
        """
        parts, machine = self._parts, self._machine
        known = {node.name: node.number for node in machine.cluster.nodes()}
        parts.info.number = parts.info.number or known.get(parts.config.name, 0)
        disks = list(parts.disks)  # a copy: more disks may be added meanwhile
        reply = self.nodes.register(parts.report.registration(machine.cluster.id), own=True)
        await machine.log.confirm()  # the numbers go onto the disks: they must stay true
        parts.info.number = self.nodes.own_node = reply.node
        count, least = len(machine.cluster.disks()), machine.cluster.policy.m + 1
        if count < least:
            log.warning(
                "policy %s needs %d disks to write to, and the cluster has %d so far: only files up to "
                "64 KiB can be written",
                machine.cluster.policy,
                least,
                count,
            )
        self.nodes.touch()
        self._registered = disks
        for disk, given in zip(disks, reply.disks, strict=True):
            take_number(disk, machine.cluster.id, reply.node, given, machine.keeper.log.guard)
            disk.take_features(self.nodes.map().features)

    async def run(
        self,
        registry: Registry,
        *,
        confirmed: bool = False,
        task_status: trio.TaskStatus[None],
    ) -> None:
        """Serve as master until cancelled; started when the handlers are in `registry`.

        `confirmed`: see MasterService.register.
        """
        parts, machine = self._parts, self._machine
        for session in machine.sessions.all():
            if session.label == parts.gateway_label and not confirmed:
                machine.sessions.close(session.session_id)  # of this node's earlier process
        # The stripes that the maintenance of an earlier master left unfinished become garbage.
        machine.sessions.end_with_mastership(mover.SESSION_LABEL, space_work.SESSION_LABEL)
        if machine.cluster.access.version <= machine.cluster.restored.sequence:
            lacking = changes_after_restore(parts.access.table, machine.cluster.access)
            machine.change(lambda _: Decision(tuple(lacking)))
        with listing_workers(self._workers):
            await self._serve(registry, confirmed, task_status)

    async def _serve(self, registry: Registry, confirmed: bool, task_status: trio.TaskStatus[None]) -> None:
        parts, machine, nodes = self._parts, self._machine, self.nodes
        async with trio.open_nursery() as nursery:
            cluster = self._make_parts(nursery)
            parts.settings.take(cluster.master.share_keys.config.copy())
            self._configure(cluster, parts.settings.current)
            webhooks = self._make_webhooks(cluster)
            cluster = replace(cluster, webhooks=webhooks)
            cluster = replace(cluster, hosting=parts.hosting.lead(parts.config, registry, cluster))
            assert cluster.catalog is not None
            master, found_damaged, catch_up = (
                cluster.master,
                cluster.repair.note_damaged,
                cluster.catalog.catch_up,
            )
            master.register(registry, confirmed=confirmed)
            parts.found_damaged, parts.before_stop = found_damaged, catch_up
            parts.before_drain = master.delegated_queues.wait_performed
            NodeService(machine, nodes, found_damaged, master.share_keys, parts.access, catch_up).register(
                registry
            )
            register_operations(registry, cluster)
            LoginService(cluster).register(registry)
            oidc = OidcService(
                cluster, parts.settings.current.oidc, ClusterKeys(parts.config.security_folder)
            )
            oidc.register(registry)
            nursery.start_soon(keep_witnessing, cluster)
            if cluster.past is not None:
                master.changes.source = partial(cluster.past.feed, fill=partial(fill_history, cluster))
                nursery.start_soon(master.changes.run)
            await nursery.start(master.run)
            task_status.started()
            self._start_maintenance(cluster, nursery)
            nursery.start_soon(oidc.run)
            nursery.start_soon(parts.settings.follow, partial(self._configure, cluster))
            nursery.start_soon(parts.settings.follow, lambda config: oidc.configure(config.oidc))
            webhooks.start(nursery)
            nursery.start_soon(parts.settings.follow, lambda config: webhooks.configure(config.s3, nursery))
            if self._resign is not None:
                before = catch_up, master.delegated_queues.wait_performed
                nursery.start_soon(resign_when, self._handing_over, before, self._resign)

    def _make_parts(self, nursery: trio.Nursery) -> Cluster:
        parts, machine, nodes = self._parts, self._machine, self.nodes
        links = NodeLinks(nodes, nursery)
        health = Health(machine, nodes)
        master = MasterService(
            machine,
            nodes,
            lease_s=parts.config.lease_s,
            random=random.Random(),
            cluster_keys=ClusterKeys(parts.config.security_folder),
            capability_keys=lambda: parts.access.table.keys,
        )
        repair = Repair(
            machine,
            nodes,
            master,
            links,
            after_s=parts.config.repair_after_s,
            random=random.Random(),
            round_ended=health.note_change,
        )
        jobs = Jobs(machine, nodes, links, repair)
        disk_watch = DiskWatch(machine, nodes, links, repair, jobs, parts.config.disk_health)
        catalog = Catalog(machine, nodes, links, every_s=parts.config.catalog_every_s)
        share_marker, snapshots = ShareMarker(machine, master), SnapshotKeeper(machine, master)
        own_host = parts.config.listen.rpartition(":")[0]
        return Cluster(
            machine=machine,
            nodes=nodes,
            master=master,
            health=health,
            links=links,
            repair=repair,
            jobs=jobs,
            retention=BackupRetention(
                machine, nodes, repair, parts.monitoring.backups, keep_s=parts.config.backup_keep_s
            ),
            catalog=catalog,
            disk_watch=disk_watch,
            share_marker=share_marker,
            snapshots=snapshots,
            mirrors=MirrorKeeper(machine, nodes, master, snapshots, parts.seeds, own_host),
            trash=TrashKeeper(
                machine, nodes, master, self._replication.low_followers if self._replication else dict
            ),
            savings=ClusterSavings(machine),
            engine=parts.config.metadata.engine,
            own_disk_count=lambda: len(parts.disks) + len(parts.watched.missing),
            replication=self._replication,
            log_members=parts.log_members,
            members=MemberKeeper(
                machine,
                nodes,
                links,
                parts.membership.state,
                lost_after_s=lambda: parts.settings.current.repair_after_s,
                replicas=lambda: self._replication.names if self._replication is not None else (),
            ),
            trail=parts.trail,
            access=parts.access,
            past=parts.past,
            complete_status=parts.monitoring.complete_status,
            form_ca=partial(form_ca, parts.config, machine.cluster.id),
            resign=self._resign,
            hand_over=self._handing_over.set,
            workers=self._workers,
        )

    def _configure(self, cluster: Cluster, config: NodeConfig) -> None:
        """Give the parts the settings that can change while the node runs."""
        assert cluster.retention is not None
        assert cluster.disk_watch is not None
        assert cluster.trash is not None
        assert cluster.catalog is not None
        before, self._config = self._config, config
        cluster.trash.free_percent = config.trash_free_percent
        cluster.repair.configure(after_s=config.repair_after_s, rate_bytes=config.repair_rate_bytes)
        cluster.retention.keep_s = config.backup_keep_s
        cluster.catalog.configure(config.catalog_every_s)
        cluster.disk_watch.config = config.disk_health
        cluster.master.inline.bound_bytes = config.inline_buffer_bytes if self._drain_after_s() else 0
        for name, fields in _PACED_BY.items():
            if name in self._workers and attrgetter(*fields)(config) != attrgetter(*fields)(before):
                self._workers[name].wake()

    def _drain_after_s(self) -> float:
        return min(self._config.pack_inline_after_s, self._config.pack_after_s)

    def _compaction_ages(self) -> Ages:
        return {
            CandidateKind.INLINE: self._drain_after_s(),
            CandidateKind.PAGE: self._config.fold_after_s,
            CandidateKind.FILE: self._config.pack_after_s,
        }

    def _make_webhooks(self, cluster: Cluster) -> Webhooks:
        config, feed = self._parts.settings.current.s3, None
        if cluster.past is not None:
            source = partial(cluster.past.object_events, fill=partial(fill_history, cluster))
            feed = ObjectFeed(self._machine, source, config.notify_after_s)
        return Webhooks(self._machine, cluster.master, feed, config, post_events)

    def _start_maintenance(self, cluster: Cluster, nursery: trio.Nursery) -> None:
        parts, machine, nodes, master = self._parts, self._machine, self.nodes, cluster.master
        nursery.start_soon(cluster.health.run)
        parts.monitoring.lead(master, nursery, cluster.retention)
        nursery.start_soon(cluster.repair.comparison.run)
        nursery.start_soon(cluster.repair.run)
        nursery.start_soon(cluster.repair.spreader.run)
        nursery.start_soon(SpillReturner(machine, nodes, cluster.repair).run)
        nursery.start_soon(Cooling(machine, nodes, cluster.repair, parts.config.s3.lifecycle_day_s / 24).run)
        nursery.start_soon(self._check_stripes, cluster)
        self._start_saving(cluster, nursery)
        nursery.start_soon(cluster.jobs.run)
        assert cluster.members is not None
        self._members = cluster.members
        nursery.start_soon(cluster.members.run)
        nursery.start_soon(Removals(cluster).run)
        nursery.start_soon(raise_parity, machine, master, nodes, cluster.jobs, parts.membership.state)
        nursery.start_soon(self._start_disk_care, cluster, nursery)
        cluster.hosting.start(nursery)
        nursery.start_soon(cluster.share_marker.run)
        nursery.start_soon(cluster.snapshots.run)
        assert cluster.mirrors is not None
        nursery.start_soon(cluster.mirrors.run)
        nursery.start_soon(RetentionKeeper(machine, master).run)
        nursery.start_soon(cluster.savings.run)
        nursery.start_soon(OldInline(machine, master, partial(replica_digests, cluster)).run)
        nursery.start_soon(Lifecycle(machine, master, parts.config.s3.lifecycle_day_s).run)
        nursery.start_soon(Routine(machine, nodes, cluster.jobs, lambda: self._config.scrub_every_s).run)
        collector = Collector(
            machine,
            nodes,
            cluster.links,
            master,
            cluster.repair,
            retention=cluster.retention,
            catalog=cluster.catalog,
        )
        nursery.start_soon(collector.run)
        assert cluster.trash is not None  # only tests make a Cluster without it
        nursery.start_soon(cluster.trash.run)
        nursery.start_soon(self._watch_disks, master)
        nursery.start_soon(self._sweep)
        purpose = "records enrolled machines, and retires an old CA"
        trust = Worker("trust", purpose, log, level=logging.DEBUG, errors=(WormError, OSError))
        nursery.start_soon(partial(trust.run, at_once=True), self._keep_trust, TRUST_S)

    async def _check_stripes(self, cluster: Cluster) -> None:
        await cluster.master.wait_kept_entries()  # a stripe that is written anew must not come before them
        unflushed = cluster.master.delegated_queues.unflushed
        await StripeChecks(self._machine, cluster.links, cluster.repair, unflushed).run()

    async def _start_disk_care(self, cluster: Cluster, nursery: trio.Nursery) -> None:
        await cluster.repair.comparison.settled()  # a new catalog deletes the one from before a restore
        for part in (cluster.catalog, cluster.disk_watch):
            assert part is not None  # only tests make a Cluster without them
            part.start(nursery)

    def _start_saving(self, cluster: Cluster, nursery: trio.Nursery) -> None:
        """Start compaction and dedup, and let them do their jobs."""
        connect = space_work.connector(self._parts.seeds)
        parts = self._machine, self.nodes, cluster.master
        compactor = Compactor(space_work.SpaceWork(*parts, connect))
        dedup = Dedup(*parts, StripeCopier(cluster.links, self._machine.cluster.id), connect)
        cluster.jobs.savers |= {JobKind.PACK: compactor.work, JobKind.DEDUP: dedup.work}
        assert cluster.trash is not None
        cluster.trash.hurry_compactor = compactor.hurry
        nursery.start_soon(compactor.run, self._compaction_ages)
        nursery.start_soon(dedup.run, lambda: self._config.dedup_after_s)

    async def _watch_disks(self, master: MasterService) -> None:
        """Send the master's own heartbeat; report failed and usable disks to the metadata's keeper."""
        parts = self._parts
        told: dict[Disk, bool] = {}  # whether the disk was online at the last report

        async def beat() -> None:
            parts.settings.take(master.share_keys.config.copy())
            request = parts.report.heartbeat(self._machine.cluster.id, parts.fast_disks.report())
            known = self.nodes.heartbeat(request)
            if not known or must_register(parts.disks, self._registered):
                await self.register_self()
            for disk in parts.disks:
                disk.take_features(self.nodes.map().features)
                if told.get(disk) != disk.online:
                    told[disk] = disk.online
                    tell = (
                        self._machine.keeper.disk_usable if disk.online else self._machine.keeper.disk_failed
                    )
                    tell(disk.path)

        # A master that cannot register its own disks has lost its log or its mastership.
        worker = Worker("own-heartbeat", "reports the master's own disks", log, fatal=(WormError,))
        await worker.run(beat, HEARTBEAT_S, at_once=True, backoff_max_s=HEARTBEAT_S)

    async def _keep_trust(self) -> None:
        """Take over what this node enrolled without a master; retire an old CA in time."""
        await hand_over(partial(take_over, self._machine))
        await mind_cas(self._machine)

    async def _sweep(self) -> None:
        last_s = trio.current_time()

        def sweep() -> None:
            nonlocal last_s
            late_s, last_s = trio.current_time() - last_s - SWEEP_S, trio.current_time()
            if late_s > SWEEP_S:
                self.nodes.excuse(late_s)
            self.nodes.sweep()
            with suppress(UnavailableError, NoSpaceError):  # then the next sweep makes the key
                self._machine.cluster.renew_capability_key(self._machine.now_ns())
            with suppress(UnavailableError, NoSpaceError):
                NodeIdentities(self._machine, self.nodes).log_new()
            self._parts.access.take(self._machine.cluster.access)

        worker = NodeWorker("node-sweep", "marks silent nodes offline, and renews the capability key", log)
        await worker.run(sweep, SWEEP_S, at_once=True, backoff_max_s=SWEEP_S)
