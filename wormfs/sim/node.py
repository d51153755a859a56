"""One simulated node: the real `run_node`, in a process that can be killed, stopped and started again."""

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path
from typing import Any

import trio
from google.protobuf.message import Message

from wormfs.core.errors import UnavailableError, WormError
from wormfs.core.limits import INLINE_BUFFER_DEFAULT_BYTES
from wormfs.etcd.member.changes import MemberState
from wormfs.etcd.types import EtcdMember
from wormfs.hosting.extension import HostingExtension
from wormfs.master import service as master_service
from wormfs.master import speculative_replies
from wormfs.metadata.log.etcd import EtcdLog
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.replica import Replica
from wormfs.node import candidate, replica_role, standing_role
from wormfs.node.admin import log_members
from wormfs.node.monitoring.service import MonitoringService
from wormfs.node.monitoring.shared_ledger import SharedLedger
from wormfs.node.node import run_node
from wormfs.node.replica.etcd_health import EtcdHealth
from wormfs.rpc.deferred import DeferredReply
from wormfs.rpc.v1 import replication_pb2
from wormfs.settings.node import (
    ClusterConfig,
    DiskHealthConfig,
    MetadataConfig,
    NodeConfig,
    PolicyConfig,
    SecurityConfig,
)
from wormfs.sim.clocks import MachineClock
from wormfs.sim.disk import SimDisk
from wormfs.sim.etcd import NAME as ETCD
from wormfs.sim.etcd import SimEtcd, SimEtcdClient
from wormfs.sim.processes import SimulatedProcess, current_process, owned_by
from wormfs.sim.seams import replaced
from wormfs.sim.sockets import SimSockets

KEYS = EtcdKeys("sim")
SEGMENT_BYTES = 16 << 10
"""Short, so that segments are finished and begun anew in every run."""
PORT = 7400
CHUNK_BYTES = 8192


class NodeProcess(SimulatedProcess):
    """One life of a node. The seams below put its replica and its epoch here, as it begins to use them."""

    replica: Replica | None = None
    epoch = 0


class SimNode:
    """Call `start`; then `crash`, and `start` again. `failed` is called for every unexpected end."""

    def __init__(
        self,
        number: int,
        etcd: SimEtcd,
        sockets: SimSockets,
        disk: SimDisk,
        clock: MachineClock,
        *,
        nursery: trio.Nursery,
        failed: Callable[[SimNode, Exception], None],
    ) -> None:
        self.name = f"node-{number}"
        self.address = f"{self.name}:{PORT}"
        self.disk = disk
        self.fold_after_s = 600.0
        self.trash_s = 0.0
        self.inline_buffer_bytes = INLINE_BUFFER_DEFAULT_BYTES
        self.pack_after_s = self.dedup_after_s = 86400.0
        self.process = NodeProcess(self.name, clock)
        self._etcd = etcd
        self._sockets = sockets
        self._outer = nursery
        self._failed = failed
        self._image: Path | None = None
        self._is_wanted = False
        self._scope = trio.CancelScope()
        self._ended = trio.Event()
        self._ended.set()

    def note(self, what: str) -> None:
        """A line in the trace."""
        self._etcd.trace.note(self.name, what)

    @property
    def is_up(self) -> bool:
        """Whether it has opened its replica, and not ended since."""
        return self.replica is not None and not self._ended.is_set() and not self.process.is_dead

    @property
    def replica(self) -> Replica | None:
        """Its copy of the metadata."""
        return self.process.replica

    @property
    def epoch(self) -> int:
        """The epoch of which the node believes to be master; 0: none."""
        return self.process.epoch if self.is_up else 0

    @property
    def is_elected(self) -> bool:
        """Whether the node is master by etcd's record, even if the node does not know it."""
        kv = self._etcd.store.kvs.get(KEYS.leader)
        return kv is not None and replication_pb2.LeaderRecord.FromString(kv.value).name == self.name

    async def start(self) -> None:
        """Begin a new life, once the last one is over; does nothing for one that lives."""
        if self._is_wanted:
            return
        self._is_wanted = True
        await self._ended.wait()
        if self._image is not None:
            self.disk.become(self._image)
            self._image = None
        self.process = NodeProcess(self.name, self.process.clock)
        self._sockets.without_power.discard(self.name)
        self._ended = trio.Event()
        self._scope = trio.CancelScope()
        with owned_by(self.process):
            self._outer.start_soon(self._live, self.process)

    def crash(self, *, power: bool) -> None:
        """End it between two steps of its tasks; `power`: the machine's, not only the process's."""
        if self._ended.is_set() or self.process.is_dead:
            return
        self._image = self.disk.image()
        lost = self.disk.lose_power(self._image) if power else ""
        self.note(f"is killed; power {lost}" if power else "is killed")
        self._sockets.kill(self.process, power=power)
        self.process.is_dead = True
        self._is_wanted = False
        self.process.go_on()
        self._scope.cancel()

    async def stop(self) -> None:
        """End it cleanly."""
        self._is_wanted = False
        self.process.go_on()
        self._scope.cancel()
        await self._ended.wait()

    def take_checkpoint(self) -> None:
        """Make the replica take a checkpoint now."""
        if self.is_up:
            with owned_by(self.process):
                self._outer.start_soon(self._take_checkpoint, self.process)

    async def _take_checkpoint(self, process: NodeProcess) -> None:
        try:
            if process.replica is not None:
                await process.replica.keeper.checkpointer.store()
        except (OSError, sqlite3.Error, WormError) as error:
            self.note(f"takes no checkpoint: {type(error).__name__}")

    def _config(self) -> NodeConfig:
        return NodeConfig(
            disks=(self.disk.folder,),
            mounted_disks=False,
            home=None,
            name=self.name,
            listen=self.address,
            cluster=ClusterConfig(name=KEYS.cluster_name, trash_s=self.trash_s),
            policy=PolicyConfig(k=2, m=1, chunk_size_bytes=CHUNK_BYTES),
            metadata=MetadataConfig(engine="etcd", endpoints=(f"{ETCD}:2379",)),
            security=SecurityConfig(enforce=False),
            drain_s=0.5,
            catalog_every_s=0,
            disk_health=DiskHealthConfig(every_s=0),
            fold_after_s=self.fold_after_s,
            pack_after_s=self.pack_after_s,
            dedup_after_s=self.dedup_after_s,
            inline_buffer_bytes=self.inline_buffer_bytes,
        )

    async def _run(self) -> None:
        await run_node(self._config(), HostingExtension())

    async def _live(self, process: NodeProcess) -> None:
        self.note("starts")
        try:
            self.disk.begin_life()
            with self._scope:
                await self._run()
        except* Exception as group:
            error: BaseException = group
            while isinstance(error, BaseExceptionGroup):
                error = error.exceptions[0]
            if not process.is_dead and isinstance(error, Exception):
                self.note(f"ends with {type(error).__name__}")
                self._is_wanted = False
                self._failed(self, error)
        finally:
            self._ended.set()
            self.note("has ended")


def _node_process() -> NodeProcess:
    process = current_process()
    assert isinstance(process, NodeProcess)
    return process


class _NotedReply(DeferredReply[Message]):
    """Calls `note` when it leaves."""

    def __init__(self, reply: DeferredReply[Message], note: Callable[[], None]) -> None:
        super().__init__(reply.message, reply.waiters)
        self._note = note

    def __call__(self, error: WormError | None) -> None:
        if error is None:
            self._note()
        super().__call__(error)


@contextmanager
def faked_surroundings(etcd: SimEtcd, answered: Callable[[str, int, int], None]) -> Iterator[None]:
    """Let nodes use this etcd. `answered` is as LogWatcher.answered, for each answer of a master."""
    open_replica, confirming = Replica.open, speculative_replies.confirming
    lead, follow = Replica.lead, Replica.follow

    def open_noted(disks: Any, **given: Any) -> Replica:
        replica = open_replica(disks, segment_bytes=SEGMENT_BYTES, **given)
        _node_process().replica = replica
        return replica

    def lead_noted(replica: Replica, log: EtcdLog, epoch: int, node: int) -> Machine:
        _node_process().epoch = epoch
        return lead(replica, log, epoch, node)

    def follow_noted(replica: Replica) -> None:
        _node_process().epoch = 0
        follow(replica)

    async def member_states(_: MetadataConfig) -> list[MemberState]:
        (status,) = await SimEtcdClient(etcd, current_process()).status()
        member = EtcdMember(1, ETCD, (), (f"http://{ETCD}:2379",), False)
        return [MemberState(member, status, status.problem)]

    def noting(machine: Any, handler: Any, early: Any = None) -> Any:
        confirmed = confirming(machine, handler, early)
        process = current_process()

        async def answer(context: Any, request: Any, data: Any) -> Any:
            try:
                reply = await confirmed(context, request, data)
            except UnavailableError:
                raise
            except WormError:
                answered(process.name, machine.epoch, 0)
                raise
            if isinstance(reply, DeferredReply):
                durable = machine.log.last_sequence
                return _NotedReply(reply, lambda: answered(process.name, machine.epoch, durable))
            answered(process.name, machine.epoch, 0)
            return reply

        return answer

    async def unmonitored(*_: object) -> None:
        """Monitoring reads real clocks, and no promise depends on it."""

    fakes: tuple[tuple[Any, str, Any], ...] = (
        (replica_role, "EtcdClient", lambda _: SimEtcdClient(etcd, current_process())),
        (standing_role, "EtcdClient", lambda _: SimEtcdClient(etcd, current_process())),
        (candidate, "standing_in", lambda *_: nullcontext()),  # simulated disks take no time
        (log_members, "member_states", member_states),
        (EtcdHealth, "run", unmonitored),
        (MonitoringService, "start", unmonitored),
        (MonitoringService, "lead", lambda *_: None),
        (SharedLedger, "flush", unmonitored),
        (Replica, "open", open_noted),
        (Replica, "lead", lead_noted),
        (Replica, "follow", follow_noted),
        (master_service, "confirming", noting),
    )
    with ExitStack() as stack:
        for owner, name, value in fakes:
            stack.enter_context(replaced(owner, name, value))
        yield
