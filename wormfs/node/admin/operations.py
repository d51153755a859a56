"""Admin operations: what they work on, and how nodes serve them.

An admin operation is a plain function in a module of this package:

    @operation(m.CLUSTER_SET_POLICY, Permission.ADMINISTER)
    async def set_policy(cluster: Cluster, principal: Principal, request: pb.SetPolicyRequest) -> Policy: ...

The decorator is all that it takes: the master serves the function over streams and gRPC, and the other
nodes forward its requests. Arguments and results are protobuf messages, because streams, gRPC, the command
line and its JSON use these messages already. Other types would repeat each field with its description, and
need a conversion both ways.

An operation that reports names, files or stripes begins with `await cluster.master.admit()`. After a change
of master this waits until no session can replay changes that were answered speculatively. Without the wait
the operation could report that something is missing which exists a moment later.

For a forwarded request the master checks the permissions of whoever asked the node, and its log and audit
trail name this principal.
"""

import importlib
import logging
import pkgutil
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from functools import cache
from typing import Any

import trio
from google.protobuf.message import DecodeError, Message

from wormfs.audit.records import RecordKind
from wormfs.audit.trail import NO_TRAIL, Trail
from wormfs.core.auth.access import Permission, Principal, authorize, resolve
from wormfs.core.errors import GracePeriodError, InvalidError, UnavailableError, WormError
from wormfs.master.links import NodeLinks
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.master.snapshots.keeper import SnapshotKeeper
from wormfs.master.speculative_replies import confirming
from wormfs.metadata.machine.machine import Machine
from wormfs.node.admin.hosting_port import MasterHosting
from wormfs.node.admin.log_members import LogMembers
from wormfs.node.audit.past_keeper import PastKeeper
from wormfs.node.membership.keeper import MemberKeeper
from wormfs.node.replica.status import ReplicationStatus
from wormfs.node.webhooks import Webhooks
from wormfs.rpc import methods as m
from wormfs.rpc.access_copy import AccessCopy
from wormfs.rpc.access_messages import asker_message, asker_record
from wormfs.rpc.methods import Method, Reply, Request
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.summary import summary_of
from wormfs.rpc.v1 import access_pb2 as pb
from wormfs.rpc.v1.cluster_pb2 import StatusReply
from wormfs.rpc.v1.oidc_pb2 import OidcStatus
from wormfs.system.worker import Worker
from wormfs.workers.backup_retention import BackupRetention
from wormfs.workers.catalog import Catalog
from wormfs.workers.disk_watch import DiskWatch
from wormfs.workers.health import Health
from wormfs.workers.jobs import Jobs
from wormfs.workers.mirroring.keeper import MirrorKeeper
from wormfs.workers.repair import Repair
from wormfs.workers.share_marker import ShareMarker
from wormfs.workers.trash import TrashKeeper
from wormfs.workers.usage import ClusterSavings

log = logging.getLogger(__name__)


def no_ca() -> None:
    """For tests of other things."""
    raise UnavailableError("this master cannot form a CA")


@dataclass(frozen=True, slots=True, kw_only=True)
class Cluster:
    """The parts of one mastership, for admin operations."""

    machine: Machine
    nodes: Nodes
    master: MasterService
    health: Health
    links: NodeLinks
    repair: Repair
    jobs: Jobs
    share_marker: ShareMarker
    snapshots: SnapshotKeeper
    savings: ClusterSavings
    engine: str
    """Of the metadata: `embedded` or `etcd`."""
    own_disk_count: Callable[[], int]
    """Disks of the master's node. They can hold the metadata."""
    replication: ReplicationStatus | None = None
    """None with the embedded engine, as log_members."""
    log_members: LogMembers | None = None
    members: MemberKeeper | None = None
    hosting: MasterHosting = field(default_factory=MasterHosting)
    retention: BackupRetention | None = None
    catalog: Catalog | None = None
    disk_watch: DiskWatch | None = None
    trail: Trail = NO_TRAIL
    access: AccessCopy = field(default_factory=AccessCopy)
    """Of the master's node."""
    past: PastKeeper | None = None
    """None: the master's node keeps no history of changes."""
    complete_status: Callable[[StatusReply], None] = lambda _: None
    """Adds what the node's monitoring knows to a status."""
    form_ca: Callable[[], None] = no_ca
    """Gives an older cluster a CA, and the master's node an identity. Blocks."""
    resign: Callable[[str], None] | None = None
    """Ends the mastership, for the reason given. None: no other node can be master."""
    hand_over: Callable[[], None] = lambda: None
    """As `resign`, for a maintenance: the request under way still gets its reply."""
    maintenance_lock: trio.Lock = field(default_factory=trio.Lock)
    viewer_walk_lock: trio.Lock = field(default_factory=trio.Lock)
    """Held while stripes are read for somebody who may only view."""
    oidc: OidcStatus = field(default_factory=OidcStatus)
    """Kept up to date by node/oidc."""
    webhooks: Webhooks | None = None
    mirrors: MirrorKeeper | None = None
    trash: TrashKeeper | None = None
    workers: Mapping[str, Worker] = field(default_factory=dict)
    began_s: float = field(default_factory=time.monotonic)
    """When this mastership began, by `time.monotonic`."""


Function = Callable[[Cluster, Principal, Request], Coroutine[Any, Any, Reply]]
StreamFunction = Callable[[Cluster, Principal, Request], AsyncIterator[Reply]]


@dataclass(frozen=True, slots=True)
class _Operation:
    method: Method[Any, Any]
    permission: Permission
    function: Callable[..., Any]
    audited: bool = True

    def noted(self, cluster: Cluster, principal: Principal, request: Message) -> AbstractContextManager[None]:
        """As `auditing`, but not for operations that only show something, or that every user may call."""
        if not self.audited or self.permission in (Permission.VIEW, Permission.CONNECT):
            return nullcontext()
        return auditing(cluster, principal, self.method, request)


@contextmanager
def auditing(
    cluster: Cluster, principal: Principal, method: Method[Any, Any], request: Message
) -> Iterator[None]:
    """For the block that runs an operation: log and audit trail name the caller and the result."""
    log.info("%s, asked by %s", method.name, principal)
    result = "the caller did not wait for the end"
    try:
        yield
        result = ""
    except WormError as error:
        result = error.message
        raise
    except Exception:
        result = "internal error"
        raise
    finally:
        what = " ".join(filter(None, (method.short_name, summary_of(request))))
        cluster.trail.add(RecordKind.ADMIN, principal, what, result)


_operations: dict[int, _Operation] = {}


def operation(
    method: Method[Request, Reply], permission: Permission, *, audited: bool = True
) -> Callable[[Function[Request, Reply]], Function[Request, Reply]]:
    """Let the master serve `method` by the decorated function. `audited=False`: for routine lookups."""

    def add(function: Function[Request, Reply]) -> Function[Request, Reply]:
        _operations[method.number] = _Operation(method, permission, function, audited)
        return function

    return add


def stream_operation(
    method: Method[Request, Reply], permission: Permission
) -> Callable[[StreamFunction[Request, Reply]], StreamFunction[Request, Reply]]:
    """As operation(), for a method with many replies. The function is an async generator."""

    def add(function: StreamFunction[Request, Reply]) -> StreamFunction[Request, Reply]:
        _operations[method.number] = _Operation(method, permission, function)
        return function

    return add


@cache
def _all_operations() -> dict[int, _Operation]:
    """By number of the method, after the import of all modules of this package: their decorators add them."""
    package = __name__.rpartition(".")[0]
    for found in pkgutil.iter_modules(importlib.import_module(package).__path__):
        importlib.import_module(f"{package}.{found.name}")
    return _operations


def permission_of(method: Method[Any, Any]) -> Permission:
    """What a method of the master needs; SERVE if it is no admin operation but the nodes' own."""
    found = _all_operations().get(method.number)
    return found.permission if found is not None else Permission.SERVE


def is_operation(method: Method[Any, Any]) -> bool:
    """Whether a method is an admin operation."""
    return method.number in _all_operations()


def register_operations(registry: Registry, cluster: Cluster) -> None:
    """Add the handlers of all admin operations. They reply once the log confirms what the replies report."""
    register_forwarding(registry, cluster.access)
    for each in _all_operations().values():
        if each.method.server_streaming:
            registry.add(each.method, _stream_handler(cluster, each), permission=each.permission)
        else:
            handler = confirming(cluster.machine, _handler(cluster, each))
            registry.add(each.method, handler, permission=each.permission)


def _handler(cluster: Cluster, served: _Operation) -> Callable[..., Coroutine[Any, Any, Any]]:
    async def handle(context: RequestContext, request: Any, _: DataBuffer | None) -> Any:
        with served.noted(cluster, context.principal, request):
            with suppress(GracePeriodError):
                return await served.function(cluster, context.principal, request)
            await cluster.master.admit()
            return await served.function(cluster, context.principal, request)

    return handle


def _stream_handler(cluster: Cluster, served: _Operation) -> Callable[..., AsyncIterator[Any]]:
    async def handle(context: RequestContext, request: Any) -> AsyncIterator[Any]:
        with served.noted(cluster, context.principal, request):
            async for reply in served.function(cluster, context.principal, request):
                await cluster.machine.log.confirm()
                yield reply

    return handle


def forwarded(method: Method[Request, Reply], request: Request, principal: Principal) -> pb.ForwardRequest:
    """What a node sends to the master for a principal."""
    asker = asker_message(principal)
    return pb.ForwardRequest(method=method.name, request=request.SerializeToString(), asker=asker)


def register_forwarding(registry: Registry, access: AccessCopy) -> None:
    """Serve forwarded requests for all unary methods of `registry` that answer any caller."""

    async def serve(
        context: RequestContext, request: pb.ForwardRequest, _: DataBuffer | None
    ) -> pb.ForwardReply:
        entry = registry.named(request.method)
        if entry is None or entry.streaming:
            raise InvalidError(f"the master serves no forwarded {request.method}: upgrade it")
        principal = resolve(asker_record(request.asker), access.table)
        authorize(principal, entry.permission)
        try:
            message = entry.method.request.FromString(request.request)
        except DecodeError as error:
            raise InvalidError(f"{request.method}: the request cannot be parsed") from error
        reply: Message = await entry.handler(
            RequestContext(None, context.transport, principal), message, None
        )
        return pb.ForwardReply(reply=reply.SerializeToString())

    registry.add(m.ACCESS_FORWARD, serve)
