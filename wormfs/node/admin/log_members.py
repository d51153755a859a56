"""The state of etcd's members, for `status` and to explain why there is no master."""

import logging
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress

import trio

from wormfs.core.auth.access import Permission
from wormfs.core.errors import UnavailableError, WormError
from wormfs.etcd import queries
from wormfs.etcd.member.changes import MemberState, member_states, quorum
from wormfs.etcd.tls import files_of
from wormfs.rpc import methods as m
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.settings.node import MetadataConfig, peer_address
from wormfs.system.worker import NodeWorker

FRESH_S = 3.0
"""The last answers are used again for this long."""
PATIENCE_S = 5.0
"""How long a request waits. A member that does not answer takes two seconds, after all were listed."""
_ANSWER_S = 2.0
log = logging.getLogger(__name__)


class LogMembers:
    """Asks etcd's members when a request needs their state; `run` does the work."""

    def __init__(self, metadata: MetadataConfig) -> None:
        self.metadata = metadata
        self._worker = NodeWorker("etcd-members", "asks etcd's members for their state", log)
        self.diagnoses: Callable[[], Awaitable[Mapping[str, str]]] | None = None
        """Tells what the nodes have found wrong with members, by address."""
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
            running: set[str] = set()
            async with trio.open_nursery() as nursery:
                if self.metadata.managed or self.metadata.automatic:
                    for endpoint in self.metadata.endpoints:
                        nursery.start_soon(self._note_if_running, endpoint, running)
                found = await self._look()
                if has_quorum := sum(each.answers for each in found.members) >= found.needed:
                    nursery.cancel_scope.cancel()
            self._found = found if has_quorum else _with_starting(found, running, self.metadata.member)
            self._looked_s = trio.current_time()
        self._looked.set()
        self._looked = trio.Event()

    async def _note_if_running(self, endpoint: str, running: set[str]) -> None:
        """A member that has started without a quorum answers only at its address for peers."""
        with suppress(WormError):
            if await queries.is_running(peer_address(endpoint), files_of(self.metadata), timeout_s=_ANSWER_S):
                running.add(endpoint)

    async def _look(self) -> pb.LogMembersReply:
        try:
            states = await member_states(self.metadata)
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
        return _describe(states, await self.diagnoses() if self.diagnoses else {})


def _with_starting(found: pb.LogMembersReply, running: Collection[str], own: str) -> pb.LogMembersReply:
    """Count the silent members that run. `own`: this node's member, which no admin has to start."""
    for member in found.members:
        if not member.answers and member.address in running:
            member.answers, member.problem = True, "it waits for a majority of the members"
        elif not member.answers and member.address == own:
            member.is_diagnosed = True
            member.problem = "wormfs-node runs there, but its etcd member does not answer: its log says why"
    return found


def _describe(states: Sequence[MemberState], diagnoses: Mapping[str, str]) -> pb.LogMembersReply:
    reply, unlisted = pb.LogMembersReply(), dict(diagnoses)
    for state in states:
        address = next(
            (
                each
                for each in diagnoses
                if each == state.status.endpoint or state.known_as(peer_address(each))
            ),
            state.address,
        )
        problem = unlisted.pop(
            address, state.problem or ("" if state.votes else "it catches up with the others")
        )
        (reply.members if state.votes else reply.joining).add(
            address=address,
            answers=not state.status.problem,
            problem=problem,
            is_diagnosed=address in diagnoses,
        )
    for address, problem in unlisted.items():  # the old member is removed, and the new one not yet added
        reply.joining.add(address=address, problem=problem, is_diagnosed=True)
    reply.needed = quorum(len(reply.members))
    return reply
