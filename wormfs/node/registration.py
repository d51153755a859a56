"""A node's side of belonging to a cluster: joining, heartbeats, the map that the master sent last."""

import logging
import os
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

import trio

from wormfs.client.options import ClientOptions
from wormfs.core.auth.access import Permission
from wormfs.core.auth.rights import AccessTable
from wormfs.core.errors import (
    ConfigError,
    InvalidError,
    NoSpaceError,
    ProtocolError,
    UnavailableError,
    WormError,
    WrongClusterError,
)
from wormfs.core.features import Feature
from wormfs.core.repeats import RepeatFilter
from wormfs.core.types import ChunkKey
from wormfs.master.node_service import GOODBYE_WAIT_S, STOPPED
from wormfs.metadata.log.disk_guard import DiskGuard, DiskHangError
from wormfs.metrics.workers import failing_workers
from wormfs.node.admin.operations import forwarded, is_operation, permission_of
from wormfs.node.chunks.disk_calls import ANSWER_S, NO_ANSWER
from wormfs.node.config_copy import ConfigCopy
from wormfs.node.master_contact import MasterContact
from wormfs.node.space import shortages
from wormfs.node.trust.file_records import hand_over
from wormfs.rpc import methods as m
from wormfs.rpc.access_copy import AccessCopy
from wormfs.rpc.access_messages import table_record
from wormfs.rpc.chunk_ids import id_from
from wormfs.rpc.hardware_messages import hardware_message
from wormfs.rpc.peer import Peer
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext, UnaryHandler
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1.access_pb2 import FetchTableRequest
from wormfs.rpc.v1.enrollment_pb2 import AddEnrolledRequest
from wormfs.rpc.v1.s3_gateways_pb2 import S3Gateway
from wormfs.security.cluster_keys import ClusterKeys
from wormfs.store.disk import Disk
from wormfs.system import damage
from wormfs.system.hardware import BootTimes, own_container
from wormfs.system.machine import kernel_id
from wormfs.system.retry import retry
from wormfs.system.threads import in_own_thread
from wormfs.system.worker import NodeWorker

log = logging.getLogger(__name__)

HEARTBEAT_S = 1.0
DAMAGED_MAX = 1000
DAMAGED_AT_ONCE = 100  # in a heartbeat: the master looks each up
CALL_TIMEOUT_S = 2.0
FORWARD_TIMEOUT_S = 10.0
_OF_EACH_NODE = (m.CLUSTER_GET_CLUSTER_MAP, m.CLUSTER_GET_LOG_MEMBERS)
"""Requests of the Cluster service that every node answers itself. It forwards the others to the master."""
_OF_NODES = (
    m.CLUSTER_REGISTER_NODE,
    m.CLUSTER_HEARTBEAT,
    m.ACCESS_FETCH_TABLE,
    m.ACCOUNTS_LOG_IN,
    m.ACCOUNTS_FIND_LOGIN,
    m.ACCOUNTS_SIGN_UP,
    m.OIDC_BEGIN_LOGIN,
    m.OIDC_FINISH_LOGIN,
    m.OIDC_CHECK_TOKEN,
)
"""Requests of other nodes, which may know only this one. It sends them to the master."""
_PAUSE_MIN_S = 0.1
_PAUSE_MAX_S = 2.0
_BOOT_TIMES = BootTimes()


def disk_info(disk: Disk, node: int) -> pb.DiskInfo:
    """A disk as its node reports it."""
    status = disk.status()
    return pb.DiskInfo(
        number=status.number,
        uuid=status.uuid,
        node=node,
        path=status.path,
        state=pb.DISK_STATE_ONLINE if status.online else pb.DISK_STATE_OFFLINE,
        total_bytes=status.total_bytes,
        free_bytes=status.free_bytes,
        problem=status.problem,
        slow=disk.is_slow or disk.holds_up_metadata(),
        slowness=disk.slowness,
        spins=disk.spins,
        disk_class=disk.disk_class,
        file_system=f"{kernel_id()}:{disk.file_system or status.device}" if kernel_id() else "",
        hardware=hardware_message(disk.hardware),
    )


def heartbeat_message(cluster_id: str, own: pb.NodeInfo, disks: Sequence[Disk]) -> pb.HeartbeatRequest:
    """What every heartbeat says of a node and its disks."""
    request = pb.HeartbeatRequest(
        cluster_id=cluster_id,
        node=own.number,
        load=_load(),
        metadata_damage=damage.latest(),
        version=own.version,
        features=list(Feature),
        zone=own.zone,
        server=own.server,
        hardware=_machine_hardware(),
    )
    request.disks.extend(disk_info(disk, own.number) for disk in disks)
    request.failing_workers.extend(failing_workers())
    request.shortages.extend(shortages(disks))
    return request


@dataclass(frozen=True, slots=True)
class NodeReport:
    """What a node tells the master about itself, whether that is another node or this one."""

    info: pb.NodeInfo
    disks: list[Disk]
    access: AccessCopy = field(default_factory=AccessCopy)
    """The node's copy of the access table. It follows the master's, and so does `settings`."""
    missing: Callable[[], Mapping[Path, str]] = dict
    """By path, why no disk is in use there."""
    s3: Callable[[], S3Gateway | None] = lambda: None
    settings: ConfigCopy | None = None
    expiring: Callable[[], Sequence[pb.Shortage]] = tuple
    """Certificates that the admin must replace soon."""

    def registration(self, cluster_id: str) -> pb.RegisterNodeRequest:
        """The request to join, with the disks in their order."""
        request = pb.RegisterNodeRequest(
            features=list(Feature), cluster_id=cluster_id, node=self.info, hardware=_machine_hardware()
        )
        request.disks.extend(disk_info(disk, self.info.number) for disk in self.disks)
        return request

    def heartbeat(self, cluster_id: str, place: pb.MetadataPlace | None = None) -> pb.HeartbeatRequest:
        """The whole report. `place`: where the node keeps metadata, if it does."""
        request, access = heartbeat_message(cluster_id, self.info, self.disks), self.access
        request.MergeFrom(
            pb.HeartbeatRequest(
                s3=self.s3(),
                shortages=self.expiring(),
                metadata_place=place,
                config=self.settings.report if self.settings is not None else None,
                knows_identities=True,
                identity=access.identity,
                authority=access.authority,
                plain=access.plain_machines(),
                access_version=access.table.version,
            )
        )
        for path, problem in self.missing().items():
            request.missing.add(path=str(path), problem=problem)
        return request


def _machine_hardware() -> pb.MachineHardware:
    container, is_simulated = own_container()
    return pb.MachineHardware(
        boot_times_ns=_BOOT_TIMES.latest_ns(), is_simulated=is_simulated, container=container
    )


def _load() -> float:
    """The machine's 1-minute load average divided by its processors; 0 when it is unknown."""
    try:
        return round(os.getloadavg()[0] / (os.cpu_count() or 1), 2)
    except OSError:  # no /proc: the node works without it
        return 0.0


def damaged_message(disk: int, key: ChunkKey) -> pb.DamagedChunk:
    """A chunk that cannot be read, as its node reports it."""
    return pb.DamagedChunk(disk=disk, chunk=id_from(key))


class NodeRegistration:
    """Joins through any of these addresses, and stays joined."""

    def __init__(
        self,
        addresses: list[str],
        report: NodeReport,
        *,
        finds_master: bool = False,
        cluster_keys: ClusterKeys | None = None,
        place: Callable[[], pb.MetadataPlace | None] = lambda: None,
    ) -> None:
        """`addresses`: of the master; with `finds_master` of any nodes, because the master may change.

        `cluster_keys` and `place`: only of a node that may be master. It gets the keys that it lacks.
        """
        self._addresses = addresses
        self._report = report
        self._own, self._disks, self._access = report.info, report.disks, report.access
        self._finds_master = finds_master
        self._cluster_keys = cluster_keys
        self._place = place
        self.cluster_id = next((disk.cluster_id for disk in report.disks if disk.cluster_id), "")
        self.map = pb.ClusterMap()
        self._peer: Peer | MasterContact | None = None
        self._registered: list[Disk] = []
        self._damaged: dict[tuple[int, ChunkKey], None] = {}

    def note_damaged(self, disk: int, key: ChunkKey) -> None:
        """Report a chunk that cannot be read, with the next heartbeat."""
        if len(self._damaged) < DAMAGED_MAX:
            self._damaged[disk, key] = None

    def register(self, registry: Registry) -> None:
        """Add the Cluster service's handlers of a node that is not the master."""
        registry.add(m.CLUSTER_GET_CLUSTER_MAP, self._get_map, permission=Permission.CONNECT)
        for method in m.METHODS:
            if is_operation(method) and method not in _OF_EACH_NODE and not method.server_streaming:
                registry.add(method, self._forwarder(method), permission=permission_of(method))
            elif method in _OF_NODES:
                registry.add(method, self._relay(method))

    def _forwarder(self, method: m.Method[m.Request, m.Reply]) -> UnaryHandler[m.Request, m.Reply]:
        """Send the requests of any caller to the master, and say who asks."""
        relay = self._relay(method)

        async def forward(context: RequestContext, request: m.Request, data: DataBuffer | None) -> m.Reply:
            message = forwarded(method, request, context.principal)
            try:
                reply = await self._call_master(m.ACCESS_FORWARD, message, FORWARD_TIMEOUT_S)
            except ProtocolError:  # the master's program is older, and knows no identities
                return await relay(context, request, data)
            return method.reply.FromString(reply.reply)

        return forward

    def _relay(self, method: m.Method[m.Request, m.Reply]) -> Callable[..., Coroutine[Any, Any, m.Reply]]:
        """Send the requests of other nodes to the master."""

        async def relay(_: RequestContext, request: m.Request, __: DataBuffer | None) -> m.Reply:
            return await self._call_master(method, request, FORWARD_TIMEOUT_S)

        return relay

    async def _call_master(
        self, method: m.Method[m.Request, m.Reply], request: m.Request, timeout_s: float = CALL_TIMEOUT_S
    ) -> m.Reply:
        if self._peer is None:
            raise UnavailableError("this node has not reached the master yet; its log says why")
        return (await self._peer.call(method, request, timeout_s=timeout_s)).message

    async def _get_map(
        self, _: RequestContext, __: pb.GetClusterMapRequest, ___: DataBuffer | None
    ) -> pb.ClusterMap:
        if not self.map.nodes:
            raise UnavailableError("this node has not joined its cluster yet; its log says why")
        return self.map

    async def join(self, nursery: trio.Nursery) -> None:
        """Register with the master, however long it takes to reach one. Writes the numbers onto the disks.

        Raises WrongClusterError or InvalidError when the master refuses the node: another try does not help.
        """
        if self._finds_master:
            self._peer = MasterContact(self._addresses, nursery)
        else:
            self._peer = Peer(self._addresses, nursery, ClientOptions())
        kept_out = RepeatFilter()

        def failed(error: WormError) -> None:
            # A node is refused if all its disks are. Others may still be mounted.
            is_final = isinstance(error, InvalidError) and not self._report.missing()
            if is_final or isinstance(error, WrongClusterError):
                raise error
            if kept_out.is_news(error.message):
                log.warning("waiting to join the cluster: %s", error.message)

        await retry(
            self._register,
            on=WormError,
            pause_s=_PAUSE_MIN_S,
            pause_max_s=_PAUSE_MAX_S,
            jitter=True,
            failed=failed,
        )
        log.info("%s has joined cluster %s", self._own.name, self.cluster_id)

    async def _register(self) -> None:
        disks = list(self._disks)  # a copy: more disks may be added meanwhile
        request = self._report.registration(self.cluster_id)
        reply = await self._call_master(m.CLUSTER_REGISTER_NODE, request)
        self.cluster_id = reply.cluster_id
        self._own.number = reply.node
        for disk, given in zip(disks, reply.disks, strict=True):
            with trio.move_on_after(ANSWER_S) as patience:
                take = partial(take_number, disk, reply.cluster_id, reply.node, given)
                await in_own_thread(take, abandon_on_cancel=True)
            if patience.cancelled_caught:
                disk.fail(NO_ANSWER, may_return=True)
        self._registered = disks
        await self._fetch_map()
        await self._fetch_access()

    async def _fetch_access(self) -> None:
        """Take the master's access table."""
        try:
            self._access.take(
                table_record(await self._call_master(m.ACCESS_FETCH_TABLE, FetchTableRequest()))
            )
        except ProtocolError:
            # Its program is older, and its cluster open; or it is the master no more, which opens nothing.
            if not self._access.table.enforced:
                self._access.take(AccessTable())

    async def _fetch_map(self) -> None:
        self.map = await self._call_master(m.CLUSTER_GET_CLUSTER_MAP, pb.GetClusterMapRequest())
        for disk in self._disks:
            disk.take_features(self.map.features)
        if isinstance(self._peer, MasterContact):
            self._peer.learn(self.map)

    async def beat(self) -> None:
        """Send a heartbeat to the master every second, until cancelled."""
        next_s = 0.0

        async def beat_once() -> None:
            nonlocal next_s
            next_s = trio.current_time() + HEARTBEAT_S  # the round trips of a far node must not add to it
            known = await self._heartbeat()
            await hand_over(self._tell_enrolled)
            if not known or must_register(self._disks, self._registered):
                await self._register()
            await self._fetch_map()

        worker = NodeWorker(
            "heartbeat",
            "reports this node and its disks to the master",
            log,
            level=logging.WARNING,
            fatal=(WrongClusterError, InvalidError),
            failing="the master does not answer",
            recovered="the master answers again",
        )
        await worker.run(beat_once, lambda: next_s - trio.current_time(), at_once=True, backoff_max_s=0.0)

    async def _tell_enrolled(self, enrolled: AddEnrolledRequest) -> None:
        await self._call_master(m.ENROLLMENT_ADD_ENROLLED, enrolled)

    async def _heartbeat(self) -> bool:
        request, settings = self._report.heartbeat(self.cluster_id, self._place()), self._report.settings
        damaged = list(islice(self._damaged, DAMAGED_AT_ONCE))
        request.damaged.extend(damaged_message(disk, key) for disk, key in damaged)
        if self._cluster_keys is not None:
            request.may_be_master = True
            with suppress(ConfigError):  # an unreadable file: `wormfs status` shows the missing keys
                request.cluster_keys.extend(self._cluster_keys.numbers)
        reply = await self._call_master(m.CLUSTER_HEARTBEAT, request)
        for each in damaged:
            del self._damaged[each]
        if self._cluster_keys is not None and reply.cluster_keys:
            with suppress(ConfigError, InvalidError):
                self._cluster_keys.add(reply.cluster_keys)
        if settings is not None and reply.HasField("config"):
            settings.take(reply.config)
        if reply.access_version != self._access.table.version:
            await self._fetch_access()
            del request.damaged[:]
            request.access_version = self._access.table.version  # administrators wait for it
            await self._call_master(m.CLUSTER_HEARTBEAT, request)
        return reply.known

    async def say_goodbye(self) -> None:
        """Report this node's disks as offline to the master, so that no client waits for them."""
        if self._peer is None or not self._own.number:
            return
        request = heartbeat_message(self.cluster_id, self._own, self._disks)
        for info in request.disks:
            info.state = pb.DISK_STATE_OFFLINE
            info.problem = STOPPED
        try:
            await self._call_master(m.CLUSTER_HEARTBEAT, request, GOODBYE_WAIT_S + 0.5)
        except WormError as error:
            log.debug("the master got no report of the stop: %s", error.message)


def must_register(disks: list[Disk], registered: list[Disk]) -> bool:
    """Whether a node's disks have changed, or one is back, since it registered with `registered`."""
    return disks != registered or any(disk.online and disk.refusal is None for disk in disks)


def take_number(
    disk: Disk, cluster_id: str, node: int, given: pb.DiskInfo, guard: DiskGuard | None = None
) -> None:
    """Record the master's answer about a disk. A disk that the master has forgotten goes offline.

    So does a disk that cannot be written; a full one comes back when it has space. The other disks are
    served. A disk whose numbers stay is not touched: it may hang. `guard`: gives up one that does.
    """
    try:
        disk.check_cluster(cluster_id)
        if disk.number and not given.number:
            disk.fail(given.problem)
        elif disk.online and (disk.cluster_id, disk.node, disk.number) != (cluster_id, node, given.number):
            assign = partial(disk.assign, cluster_id=cluster_id, node=node, number=given.number)
            guard.call(disk.path, assign) if guard else assign()
        if disk.number or not disk.online:  # else it came back just now, and has to be numbered
            disk.refusal = "" if given.number and given.node in (0, node) else given.problem
    except DiskHangError:
        disk.fail("it does not answer", may_return=True)
    except WormError as error:
        disk.fail(error.message, may_return=isinstance(error, NoSpaceError))
