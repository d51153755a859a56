"""Planned stops: whether nodes may stop, and the begin and end of their maintenance."""

from collections.abc import Collection, Iterable, Mapping, Sequence

import trio

from wormfs.client.stopping import judge_stop, named_nodes, stopping_with, successors
from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import BusyError, InvalidError
from wormfs.core.events import NodeMaintenanceSet
from wormfs.core.features import Feature, check_enabled
from wormfs.core.maintenance import MAINTENANCE_MAX_S
from wormfs.core.placement.danger import Danger, total
from wormfs.core.state import Decision
from wormfs.master.node_service import STOPPED
from wormfs.master.nodes import Nodes
from wormfs.node.admin.maintenance_status import current_windows, maintenance_statuses
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.admin.status import get_status
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2
from wormfs.rpc.v1 import maintenance_pb2 as pb
from wormfs.workers.health import count_danger, danger_at_once

_HEARD_S = 4.0
"""How long a check waits for new heartbeats. Nodes send one each second."""
_LOOK_S = 0.05


@operation(m.MAINTENANCE_CHECK_STOP, Permission.VIEW)
async def check_stop(cluster: Cluster, principal: Principal, request: pb.CheckStopRequest) -> pb.StopVerdict:
    """Whether these nodes may stop now. Raises NotFoundError, InvalidError."""
    try:
        return (await _judged(cluster, principal, request.nodes))[0]
    except BusyError as error:
        return pb.StopVerdict(reasons=[error.message], is_temporary=True)


@operation(m.MAINTENANCE_BEGIN_MAINTENANCE, Permission.OPERATE)
async def begin_maintenance(
    cluster: Cluster, principal: Principal, request: pb.BeginMaintenanceRequest
) -> pb.MaintenanceReply:
    """Put nodes into maintenance if they may stop. Raises NotFoundError, InvalidError, NotSupportedError."""
    check_enabled(Feature.MAINTENANCE, cluster.nodes.map().features)
    if not 0 < request.for_s <= MAINTENANCE_MAX_S:
        raise InvalidError(f"a maintenance lasts from 1 second to {MAINTENANCE_MAX_S // 86400} days")
    async with cluster.maintenance_lock:  # of two servers that ask at once, the second must see the first
        verdict, status = await _judged(cluster, principal, request.nodes)
        reply = pb.MaintenanceReply(verdict=verdict)
        if verdict.ok or request.force:
            await _log(cluster, _windows(cluster, principal.short or "root", request))
            leaving = current_windows(cluster).keys()
            if status.master in request.nodes and successors(status, leaving):
                reply.resigning = status.master
                cluster.hand_over()
    reply.maintenance.extend(maintenance_statuses(cluster))
    return reply


@operation(m.MAINTENANCE_END_MAINTENANCE, Permission.OPERATE)
async def end_maintenance(
    cluster: Cluster, _: Principal, request: pb.EndMaintenanceRequest
) -> pb.MaintenanceReply:
    """End the maintenance of nodes. Raises NotFoundError, InvalidError."""
    numbers = {node.number for node in named_nodes(cluster.nodes.map(), request.nodes)}
    ended = (each for each in cluster.machine.cluster.maintenance if each.automatic or not request.automatic)
    await _log(cluster, [NodeMaintenanceSet(each.node) for each in ended if each.node in numbers])
    return pb.MaintenanceReply(maintenance=maintenance_statuses(cluster))


async def _log(cluster: Cluster, windows: Sequence[NodeMaintenanceSet]) -> None:
    if windows:
        cluster.machine.change(lambda _: Decision(tuple(windows)))
        cluster.repair.wake()
    await cluster.machine.log.wait_durable(cluster.machine.sequence)


def _windows(cluster: Cluster, by: str, request: pb.BeginMaintenanceRequest) -> list[NodeMaintenanceSet]:
    nodes, now_ns, before = cluster.nodes, cluster.machine.now_ns(), current_windows(cluster)
    found = []
    for node in named_nodes(nodes.map(), request.nodes):
        old = before.get(node.name)
        if old is not None and request.automatic and not old.automatic:
            continue
        disks = awaited_disks(nodes, node.number, old)
        until_ns = now_ns + request.for_s * 10**9
        found.append(NodeMaintenanceSet(node.number, now_ns, until_ns, by, request.automatic, disks))
    return found


def awaited_disks(nodes: Nodes, node: int, old: NodeMaintenanceSet | None) -> tuple[int, ...]:
    """The disks that repair waits for: none that had failed before the maintenance. `old` gets a new end."""
    own, offline = [disk for disk in nodes.map().disks if disk.node == node], nodes.offline()
    sound = {disk.number for disk in own if disk.number not in offline}
    has_stopped = not nodes.is_up(node) or any(disk.problem == STOPPED for disk in own)
    if has_stopped and old is None and not sound:  # those that went offline with the node
        last_s = max((offline[disk.number] for disk in own), default=0.0)
        sound = {disk.number for disk in own if offline[disk.number] == last_s}
    return tuple(sorted(sound.union(old.disks if old else ())))


async def _judged(
    cluster: Cluster, principal: Principal, names: Sequence[str]
) -> tuple[pb.StopVerdict, cluster_pb2.StatusReply]:
    named_nodes(cluster.nodes.map(), names)
    await cluster.master.admit()
    silent = await _silent_nodes(cluster, names)
    status = await get_status(cluster, principal, cluster_pb2.GetStatusRequest())
    stopping = {node.number for node in stopping_with(status, [*names, *silent])}
    verdict = judge_stop(status, [*names, *silent], await _unreadable_stripes(cluster, principal, stopping))
    if silent and not verdict.ok:
        verdict.reasons.extend(f"{name} has just fallen silent" for name in silent)
        verdict.is_temporary = True
    return verdict, status


async def _silent_nodes(cluster: Cluster, stopping: Collection[str]) -> list[str]:
    """A node that has just died still counts as online. So each of the others must send a new heartbeat."""
    nodes, began_s = cluster.nodes, trio.current_time()

    def silent() -> list[str]:
        waited_s = trio.current_time() - began_s
        others = (node for node in nodes.trusted() if node.name not in stopping)
        return [node.name for node in others if nodes.silent_s(node.number) > waited_s]

    with trio.move_on_after(_HEARD_S):
        while silent():  # noqa: ASYNC110 - heartbeats tell
            await trio.sleep(_LOOK_S)
    return silent()


async def _danger(cluster: Cluster, principal: Principal, online: Mapping[int, int]) -> Danger:
    """Of all stripes, with these disks. Raises BusyError.

    Every client is a viewer. All viewers together get one walk through the stripes, and a gentle one.
    """
    if (found := danger_at_once(cluster.machine, online)) is not None:
        return total(found.values())
    if Permission.OPERATE in principal.permissions:
        return total((await count_danger(cluster.machine, online)).values())
    if cluster.viewer_walk_lock.locked():
        raise BusyError("the stripes are being counted for another viewer: ask again, or as an operator")
    async with cluster.viewer_walk_lock:
        return total((await count_danger(cluster.machine, online, is_urgent=False)).values())


async def _unreadable_stripes(cluster: Cluster, principal: Principal, stopping: Collection[int]) -> int:
    """How many stripes can be read now, but not without these nodes. It counts anew: files may be new."""
    nodes, machine = cluster.nodes, cluster.machine
    online = {
        disk: server
        for disk, server in machine.cluster.topology().disk_servers.items()
        if nodes.is_online(disk)
    }
    left = {disk: server for disk, server in online.items() if nodes.node_of(disk) not in stopping}
    servers = {online[disk] for disk in online.keys() - left.keys()}
    now = await _danger(cluster, principal, online)
    # Only the last case has to read the stripes of the stopping nodes.
    if len(servers) == 1 and servers.isdisjoint(left.values()):
        count = sum(now.needed_servers[server] for server in servers)
    elif len(servers) <= now.servers:
        count = 0
    else:
        count = max(0, (await _danger(cluster, principal, left)).lost - now.lost)
    for stripe, damaged in cluster.repair.damaged_stripes():
        sound = [disk for index, disk in enumerate(stripe.disks) if index not in damaged]
        count += _among(sound, left) < stripe.k <= min(_among(sound, online), _among(stripe.disks, left))
    return count


def _among(disks: Iterable[int], there: Collection[int]) -> int:
    return sum(disk in there for disk in disks)
