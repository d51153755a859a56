"""`run_node`: one node from its configuration to its clean end.

Order of start: disks, then (on the first node) the metadata from them, then the node's and the
disks' numbers, then the store, the services and last the servers: whoever connects is served.
A disk or an address that is late is waited for (chunks/disks.py, listening.py).
"""

import datetime
import logging
from collections.abc import Callable
from functools import partial

import trio

from wormfs.audit.sending import AuditSender
from wormfs.audit.trail import NO_TRAIL, FileTrail, Trail
from wormfs.core.auth.identities import Kind
from wormfs.core.errors import ConfigError, DataLossError, WrongClusterError
from wormfs.discovery.search import note_found
from wormfs.metadata import upkeep
from wormfs.metadata.log.disk_guard import DiskGuard
from wormfs.metadata.log.pointers import is_replica, mark_led_alone, refuse_outdated
from wormfs.metadata.log.recovery import RepairNeedsSpaceError
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.warming import choose_cache_bytes
from wormfs.node.chunks.disks import DiskList, NodeDisks
from wormfs.node.chunks.inspection import FORGET
from wormfs.node.hosting_port import NO_HOSTING, NodeHosting
from wormfs.node.master_role import MasterRole
from wormfs.node.membership.parity import fitting_policy
from wormfs.node.membership.service import MembershipService, refuse_start
from wormfs.node.membership.state import MembershipState
from wormfs.node.membership.without_disks import with_member_running
from wormfs.node.own_files import restore_small_files
from wormfs.node.parts import NodeParts
from wormfs.node.registration import NodeRegistration
from wormfs.node.replica.checkpoints import CheckpointService
from wormfs.node.replica_role import ReplicaRole, first_of
from wormfs.node.space import places_of
from wormfs.node.standing_role import StandingRole, is_of_newer_program, repair_when_space
from wormfs.node.supervision import keep_admin_running, keep_s3_running
from wormfs.node.trust.first_start import own_credentials
from wormfs.node.trust.joining import join_with_token
from wormfs.node.trust.lost_ca import refuse_lost_identity
from wormfs.node.trust.maintenance import IdentityMaintenance
from wormfs.node.trust.nearby import with_found_cluster
from wormfs.node.trust.tls_migration import follow_closing
from wormfs.node.trust.waiting import tell_waiting
from wormfs.rpc.registry import Registry
from wormfs.security.credentials import use
from wormfs.settings.node import NodeConfig
from wormfs.system import damage, descriptors
from wormfs.system.service_manager import READY_S, tell_ready, tell_stopping
from wormfs.system.worker import listing_workers

_START_DESCRIPTORS = 32
_DESCRIPTORS_S = 1.0
log = logging.getLogger(__name__)


async def run_node(
    config: NodeConfig, hosting: NodeHosting = NO_HOSTING, listed: DiskList | None = None
) -> None:
    """Serve until cancelled, then drain: refuse new work, let running work end, commit everything.

    Raises ConfigError, WrongClusterError, DiskError and similar errors when the node cannot start or the
    master refuses it.
    """
    while True:
        try:
            with listing_workers({}), damage.remembered():
                await _run_once(listed.applied(config) if listed else config, hosting, listed)
                continue  # in another role
        except BaseException as error:
            # Any part may open a file. The reserve of descriptors makes this rare, but cannot rule it out.
            if not descriptors.is_shortage(error):
                raise
        await trio.lowlevel.checkpoint()  # it may have been told to stop
        log.error("the node is out of file descriptors, and starts again when some are free")
        await trio.sleep(_DESCRIPTORS_S)
        while not descriptors.can_open(_START_DESCRIPTORS):  # noqa: ASYNC110 - the kernel has no event for it
            await trio.sleep(_DESCRIPTORS_S)


async def _run_once(config: NodeConfig, hosting: NodeHosting, listed: DiskList | None) -> None:
    """Returns when the node must start again in another role."""
    choose_cache_bytes(config.metadata_cache_bytes)
    restore_small_files(config)
    membership = MembershipService(MembershipState(config))
    await refuse_start(membership.state)
    config = membership.state.config
    given, config = config, await with_found_cluster(config)
    disks = NodeDisks(config, listed)
    trail: Trail = NO_TRAIL
    try:
        open_disks = partial(disks.open, is_seeding=membership.state.now.is_seeding)
        await with_member_running(membership.state, open_disks)
        trail = open_trail(config)  # only now: the disks may have told that `home` is not mounted
        cluster_id = next((disk.cluster_id for disk in disks.disks if disk.cluster_id), "")
        await join_with_token(config, cluster_id)
        credentials = own_credentials(config, cluster_id, datetime.datetime.now(datetime.UTC))
        if credentials is not None and config is not given:
            note_found(credentials.folder, config.join)
        use(credentials)
        await IdentityMaintenance(config).wait_usable()
        if credentials is not None and credentials.identity.kind is Kind.HOST:
            await hosting.run_hosted(config, disks, credentials.identity.short, trail)
        else:
            config.check_advertised()
            if config.is_master or config.metadata.engine == "etcd":
                await disks.fast.open()
            await _Node(NodeParts(config, disks, credentials, trail, hosting, membership)).run()
    finally:
        disks.close()
        trail.close()
        log.info("stopped")


def open_trail(config: NodeConfig) -> Trail:
    """The node's audit trail."""
    if config.audit_folder is None:
        log.info("no audit trail is kept: neither audit.folder nor home is set")
        return NO_TRAIL
    folder, send_to = config.audit_folder, config.audit.send_to
    sender = AuditSender(folder, send_to, config.name) if send_to else None
    return FileTrail(folder, config.name, keep_bytes=config.audit.keep_bytes, sender=sender)


async def tell_when_served(served: Callable[[], str | None], until: float) -> None:
    """Report to systemd that the node has started: when it serves, or at trio's time `until` at the latest.

    `served` returns the id of the cluster that the node serves; None or empty while it serves none.
    """
    with trio.move_on_at(until):
        await _wait_served(served)
    if not served():
        tell_waiting()
    tell_ready(f"serves cluster {await _wait_served(served)}")


async def _wait_served(served: Callable[[], str | None]) -> str:
    while not (cluster_id := served()):  # noqa: ASYNC110 - each role starts its store in its own way
        await trio.sleep(0.05)
    return cluster_id


class _Node:
    """One node, in the role its configuration gives it."""

    def __init__(self, parts: NodeParts) -> None:
        self.parts = parts
        self.config = parts.config
        self.disks = parts.disks
        self.registration: NodeRegistration | ReplicaRole | StandingRole | None = None

    async def run(self) -> None:
        """Serve until cancelled, or until the role must change. The parts go on until the drain is over."""
        listening = _ListenStatus()
        services = trio.CancelScope(shield=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._run_services, services, listening)
            nursery.start_soon(self._tell_ready, listening)
            maintenance = IdentityMaintenance(self.config, self.config.stream_addresses())
            nursery.start_soon(maintenance.run, lambda: self.parts.access.table.trusted)
            nursery.start_soon(self.parts.expiry.run)
            nursery.start_soon(self.parts.watched.watch, lambda: self.parts.store)
            nursery.start_soon(keep_admin_running, self.config)
            nursery.start_soon(keep_s3_running, self.config, self.parts.s3)
            nursery.start_soon(follow_closing, self.config, lambda: self.parts.access, self.parts.seeds)
            try:
                await self.parts.membership.run()
            finally:
                with trio.CancelScope(shield=True):
                    if self.parts.membership.state.is_restarting:
                        log.info("this node's role changes: letting running work end")
                    else:
                        tell_stopping()
                        log.info("stopping: letting running work end")
                    until_s = trio.current_time() + self.config.drain_s
                    await self.parts.gateway.finish(self.config.drain_s)  # its chunks go to this node, too
                    with trio.move_on_at(until_s):
                        await self.parts.before_drain()
                    await self.parts.held_files.finish(max(0.0, until_s - trio.current_time()))
                    await self.parts.drain.finish(max(0.0, until_s - trio.current_time()))
                    await self.parts.before_stop()
                    if self.registration is not None:
                        await self.registration.say_goodbye()
                services.cancel()
                nursery.cancel_scope.cancel()

    async def _tell_ready(self, listening: _ListenStatus) -> None:
        until = trio.current_time() + READY_S
        await listening.event.wait()
        await tell_when_served(lambda: self.parts.store.cluster_id if self.parts.store else None, until)

    async def _run_services(self, scope: trio.CancelScope, task_status: trio.TaskStatus[None]) -> None:
        with scope:
            if self.config.metadata.engine == "etcd":
                await self._run_replica(task_status)
            elif self.config.is_master:
                await self._run_master(task_status)
            else:
                await self._run_member(task_status)

    # A node with a replica of the metadata

    async def _run_replica(self, task_status: trio.TaskStatus[None]) -> None:
        while True:
            role = self.registration = ReplicaRole(self.parts)
            try:
                await role.run(task_status)
            except RepairNeedsSpaceError as error:
                why = error.message
            except (DataLossError, ExceptionGroup) as error:
                if not is_of_newer_program(error):
                    raise
                return await self._stand(str(first_of(error)), task_status)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._stand, why, task_status)
                await repair_when_space(self.parts)
                nursery.cancel_scope.cancel()
            self.parts = self.parts.renewed()

    async def _stand(self, why: str, task_status: trio.TaskStatus[None]) -> None:
        self.parts = self.parts.renewed()
        standing = self.registration = StandingRole(self.parts, why)
        await standing.run(task_status)

    # A node beside the master

    async def _run_member(self, task_status: trio.TaskStatus[None]) -> None:
        parts = self.parts
        registration = self.registration = NodeRegistration(
            list(self.config.join), parts.report, finds_master=True
        )
        registration.register(parts.registry)
        parts.found_damaged = registration.note_damaged
        async with trio.open_nursery() as nursery:
            await parts.serve(nursery)
            task_status.started()
            await registration.join(nursery)
            await parts.start_store(nursery, registration.cluster_id)
            nursery.start_soon(registration.beat)

    # The first node: the embedded master

    async def _run_master(self, task_status: trio.TaskStatus[None]) -> None:
        machine = self._open_machine()
        parts = self.parts
        try:
            refuse_lost_identity(self.config, machine.cluster.access)
            role = MasterRole(parts, machine)
            await role.register_self()
            async with trio.open_nursery() as nursery:
                await nursery.start(upkeep.run, machine.keeper)
                parts.tend_replica(nursery, lambda: machine.keeper)
                nursery.start_soon(parts.fast_disks.run, lambda: machine.keeper)
                await parts.start_store(nursery, machine.cluster.id)
                registry = Registry()
                await nursery.start(role.run, registry)
                CheckpointService(lambda: machine.keeper).register(registry)  # for backups
                parts.registry.set_role(registry)
                await parts.serve(nursery)
                task_status.started()
        finally:
            machine.close()

    def _open_machine(self) -> Machine:
        policy = self.config.policy.policy()
        owner = next((disk for disk in self.disks if disk.cluster_id), None)
        paths, places = [disk.path for disk in self.disks], places_of(self.config, self.parts.fast_disks)
        if self.config.metadata.automatic and is_replica(paths):
            raise ConfigError(
                "the cluster's metadata has moved to etcd, but this server's record of that is lost or "
                "old: run `wormfs join TOKEN` here"
            )
        guard = DiskGuard()
        try:
            refuse_outdated(places.fast, paths, FORGET, guard)
            machine = Machine.open(
                paths, copies=policy.m + 1, create=owner is None, places=places, guard=guard
            )
        except DataLossError as error:
            if owner is None or is_of_newer_program(error) or isinstance(error, RepairNeedsSpaceError):
                raise
            raise DataLossError(
                f"{owner.path} is a disk of cluster {owner.cluster_id}, but this node's disks do not hold "
                f"its metadata ({error.message}): bring the missing disks back, or set `join` if another "
                "node has it"
            ) from error
        if not machine.cluster.id:
            if self.parts.membership.state.now.raises_parity:
                policy = fitting_policy(policy, len(self.disks))
            cluster_id, closed = self.parts.new_cluster_id(), self.parts.credentials is not None
            given = self.config.cluster
            machine.cluster.form(cluster_id, given.name, policy, enforced=closed, trash_s=given.trash_s)
            log.info("formed cluster %s with policy %s", machine.cluster.id, policy)
        elif owner is None and places.fast:
            log.warning(
                "the data disks are new, and cluster %s goes on with the metadata in %s; to form a new "
                "cluster instead, move that folder away, and empty the disks again",
                machine.cluster.id,
                places.fast[0],
            )
        elif owner is not None and owner.cluster_id != machine.cluster.id:
            machine.close()
            raise WrongClusterError(
                f"{owner.path} is a disk of cluster {owner.cluster_id}, "
                f"the metadata here is of cluster {machine.cluster.id}"
            )
        log_id = machine.keeper.log.log_id
        guard.each(paths, [partial(mark_led_alone, [path], log_id, machine.epoch) for path in paths])
        return machine


class _ListenStatus(trio.TaskStatus[None]):
    """Sets `event` when the servers of a role listen. Each role that the node takes calls `started`."""

    def __init__(self) -> None:
        self.event = trio.Event()

    def started(self, value: None = None) -> None:
        """The role's servers listen."""
        self.event.set()
