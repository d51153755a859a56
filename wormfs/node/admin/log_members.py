"""The state of etcd's members, for `status` and to explain why there is no master."""

import logging
from collections.abc import Awaitable, Callable, Mapping

import trio

from wormfs.core.auth.access import Permission
from wormfs.core.errors import UnavailableError, WormError
from wormfs.etcd.member.changes import member_states, quorum
from wormfs.rpc import methods as m
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.settings.node import MetadataConfig, peer_address
from wormfs.system.worker import NodeWorker

FRESH_S = 3.0
"""The last answers are used again for this long."""
PATIENCE_S = 5.0
"""How long a request waits. A member that does not answer takes two seconds, after all were listed."""
log = logging.getLogger(__name__)


class LogMembers:
    """Asks etcd's members when a request needs their state; `run` does the work."""

    def __init__(self, metadata: MetadataConfig) -> None:
        self.metadata = metadata
        self._worker = NodeWorker("etcd-members", "asks etcd's members for their state", log)
        self.complaints: Callable[[], Mapping[str, str]] = dict
        """What this node has found wrong with members that run, by address."""
        self.replaced: Callable[[], Awaitable[list[str]]] | None = None
        """Finds the addresses of the members that are being replaced."""
        self._looked = trio.Event()
        self._looked_s = float("-inf")
        self._found = pb.LogMembersReply()

    def register(self, registry: Registry) -> None:
        """Add the handler. Every node has it, in any role."""
        registry.add(m.CLUSTER_GET_LOG_MEMBERS, self._answer, permission=Permission.CONNECT)

    async def _answer(
        self, _: RequestContext, __: pb.GetLogMembersRequest, ___: DataBuffer | None
    ) -> pb.LogMembersReply:
        return await self.found()

    async def found(self) -> pb.LogMembersReply:
        """The members' state, at most FRESH_S old; an older or empty one when the answers take too long."""
        if trio.current_time() - self._looked_s > FRESH_S:
            self._worker.wake()
            with trio.move_on_after(PATIENCE_S):
                await self._looked.wait()
        return self._found

    async def run(self) -> None:
        """Ask the members whenever `found` needs their state, until cancelled."""
        await self._worker.run(self._refresh)

    async def _refresh(self) -> None:
        if trio.current_time() - self._looked_s > FRESH_S:
            self._found = await self._look()
            self._looked_s = trio.current_time()
        self._looked.set()
        self._looked = trio.Event()

    async def _look(self) -> pb.LogMembersReply:
        try:
            states = await member_states(self.metadata)
            replaced = await self.replaced() if self.replaced else []
        except UnavailableError as error:
            return pb.LogMembersReply(
                members=[
                    pb.LogMember(address=address, problem=error.message)
                    for address in self.metadata.endpoints
                ],
                needed=quorum(len(self.metadata.endpoints)),
            )
        except WormError as error:  # such as a user without permission
            log.debug("etcd's members are not known: %s", error.message)
            return pb.LogMembersReply()
        voters = [state for state in states if state.votes]
        sick = self.complaints()
        sound = {state.address for state in voters if not state.problem}
        joining = {
            each: "its data was damaged, and its node replaces it" for each in replaced if each not in sound
        }
        for state in states:
            if not state.votes and not any(state.known_as(peer_address(each)) for each in replaced):
                joining[state.address] = state.problem or "it catches up with the others"
        return pb.LogMembersReply(
            members=[
                pb.LogMember(
                    address=state.address,
                    answers=state.address in sick or not state.status.problem,
                    problem=sick.get(state.address, state.problem),
                )
                for state in voters
            ],
            needed=quorum(len(voters)),
            joining=[pb.LogMember(address=address, problem=why) for address, why in joining.items()],
        )
