"""Gets the status of a cluster, also while it has no master, and summarises it."""

from collections.abc import Sequence

import trio

from wormfs.client.master.search import SEARCH_S, MasterSearch
from wormfs.core.errors import NotMasterError, UnavailableError
from wormfs.core.placement.free_space import space_of
from wormfs.core.wording import counted, survived_text
from wormfs.rpc import methods
from wormfs.rpc.v1 import cluster_pb2

ELECTION_S = SEARCH_S
"""A cluster without a master is asked again for this time. The name is part of the released API."""


async def ask_status(addresses: Sequence[str], limit_s: float) -> cluster_pb2.StatusReply:
    """Return the master's status. If no master answers within `limit_s`, return a status without a master.

    That status has the newest map that any other node has. Raises UnavailableError if no node has a map.
    """
    deadline_s = trio.current_time() + limit_s
    failure: BaseException | None = None
    async with trio.open_nursery() as nursery:
        search = MasterSearch(nursery, limit_s=min(ELECTION_S, limit_s))
        try:
            return await _ask_master(search, addresses, deadline_s)
        except UnavailableError as error:
            if search.map is not None:
                return without_master(search.map, error)
            failure = error
        finally:
            nursery.cancel_scope.cancel()
    raise failure


async def _ask_master(
    search: MasterSearch, addresses: Sequence[str], deadline_s: float
) -> cluster_pb2.StatusReply:
    while True:
        await search.run([[address] for address in addresses])
        if search.connection is None:
            raise search.explain()
        left_s = deadline_s - trio.current_time()
        try:
            request = cluster_pb2.GetStatusRequest()
            return (
                await search.connection.call(methods.CLUSTER_GET_STATUS, request, timeout_s=left_s)
            ).message
        except NotMasterError:  # it was until now
            if trio.current_time() + ELECTION_S > deadline_s:
                raise
            search.connection = None


def without_master(known: cluster_pb2.ClusterMap, why: UnavailableError) -> cluster_pb2.StatusReply:
    """What another node last heard. Nobody is master."""
    reply = cluster_pb2.StatusReply(map=known, health="failed")
    for node in reply.map.nodes:
        node.master = False
    reply.problems.add(text=why.message)
    reply.warnings.append(why.message)
    return reply


def raw_space(reply: cluster_pb2.StatusReply) -> tuple[int, int]:
    """Raw total and free bytes of the disks online."""
    disks = [disk for disk in reply.map.disks if disk.state == cluster_pb2.DISK_STATE_ONLINE]
    return space_of(disks)


def survival_text(reply: cluster_pb2.StatusReply) -> str:
    """Such as `the loss of any 1 server, or of any 2 disks`."""
    left = reply.survival
    disks = f"any {counted(left.disks, 'disk')}"
    if not left.disks:
        return f"{'no' if reply.health == 'healthy' else 'no further'} loss: {left.disks_reason}"
    if len(reply.map.nodes) == 1:
        text = f"the loss of {disks}"
        early = left.writable_disks < left.disks
    elif left.servers:
        text = survived_text(left.disks, left.servers, left.zones)
        early = left.writable_disks < left.disks or left.writable_servers < left.servers
        if left.zones:
            early |= left.writable_zones < left.zones
        elif left.zones_reason:
            text += f", but of no zone: {left.zones_reason}"
    else:
        text = f"the loss of {disks}, but of no server: {left.servers_reason}"
        early = left.writable_disks < left.disks
    least = counted(reply.write_disks_needed or reply.map.policy.m + 1, "disk")
    return f"{text}; but writing needs {least}" if early else text
