"""The reports of all nodes pass here. Those of hosted nodes are paced, and checked (host_reports.py)."""

import trio

from wormfs.core.auth.access import Principal
from wormfs.core.auth.identities import owner_of
from wormfs.core.errors import InvalidError, UnavailableError
from wormfs.master.host_reports import believed_heartbeat, believed_registration, is_hosted
from wormfs.master.nodes import Nodes
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1 import cluster_pb2 as pb

REPORT_EVERY_S = 0.25
"""Each report may cause a log entry or a new cluster map, so a hosted node gets no more of them."""
WAIT_MAX_S = 1.0


class HostGate:
    """Of one mastership."""

    def __init__(self, machine: Machine, nodes: Nodes) -> None:
        self._machine = machine
        self._nodes = nodes
        self._next_s: dict[str, float] = {}  # by hosted node: when its next report is taken

    async def registration(
        self, principal: Principal, request: pb.RegisterNodeRequest
    ) -> pb.RegisterNodeRequest:
        """The registration to act on. Raises InvalidError, UnavailableError."""
        if not is_hosted(principal):
            if owner_of(request.node.name):
                raise InvalidError(
                    f"only hosted nodes have names like {request.node.name}: set another `name`"
                )
            return request
        name = principal.short
        await self._pace(name)
        own = self._disks_of(name)
        uuids = [disk.uuid for disk in self._machine.cluster.disks() if disk.number in own]
        return believed_registration(name, request, uuids)

    async def heartbeat(self, principal: Principal, request: pb.HeartbeatRequest) -> pb.HeartbeatRequest:
        """The heartbeat to act on. Raises UnavailableError."""
        if not is_hosted(principal):
            return request
        name = principal.short
        await self._pace(name)
        own = self._disks_of(name)
        believed = believed_heartbeat(name, request, own)
        if not any(self._nodes.node_of(disk) == request.node for disk in own):
            believed.node = 0  # no node has this number, so the caller is told to register
        return believed

    def _disks_of(self, name: str) -> set[int]:
        return {disk for disk, node in self._nodes.hosted.items() if node == name}

    async def _pace(self, name: str) -> None:
        now_s = trio.current_time()
        turn_s = max(now_s, self._next_s.get(name, now_s))
        if turn_s > now_s + WAIT_MAX_S:
            raise UnavailableError(f"{name} reports too often")
        self._next_s[name] = turn_s + REPORT_EVERY_S
        await trio.sleep_until(turn_s)
