"""Every node's side of membership: it exchanges reports with the others, and follows the master's layout."""

import logging
from contextlib import suppress
from dataclasses import replace
from math import inf

import trio

from wormfs.core.auth.access import Permission
from wormfs.core.errors import ConfigError, RefusedError, WormError
from wormfs.etcd.member.command import find_binary
from wormfs.etcd.member.discard import discard_member
from wormfs.node.membership.own_member import OwnMember
from wormfs.node.membership.state import MembershipState
from wormfs.node.trust.joining import has_used_token
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import servers_pb2 as pb
from wormfs.security.credentials import own
from wormfs.settings.membership import is_recovering
from wormfs.system.worker import NodeWorker

CALL_S = 2.0
ROUND_S = 10.0
"""The master sends its report to every node at least this often."""
_SEARCH_S = 2.0
log = logging.getLogger(__name__)


async def refuse_start(state: MembershipState) -> None:
    """Raise ConfigError in the middle of a recovery, and on a removed server that has no new token."""
    if state.given.metadata.automatic and is_recovering(state.given):
        raise ConfigError("a recovery was interrupted on this server: run `wormfs members recover` again")
    if not state.now.has_left:
        return
    if not state.given.join_token or has_used_token(state.given):
        raise ConfigError(
            "this server was removed from its cluster: run `systemctl disable wormfs-node`, or `wormfs join "
            "TOKEN` to add it again"
        )
    await state.change(lambda now: replace(now, has_left=False))


class MembershipService:
    """`run` returns when the node must start again in another role."""

    def __init__(self, state: MembershipState) -> None:
        self.state = state
        self._master_s = -inf  # when the master's last report came
        self._taking = trio.Lock()
        self._early: OwnMember | None = None

    def register(self, registry: Registry) -> None:
        """Add the handler. Every node has it, in any role."""
        registry.add(m.SERVERS_EXCHANGE, self._exchange, permission=Permission.SERVE)

    async def _exchange(
        self, _: RequestContext, report: pb.ServerReport, __: DataBuffer | None
    ) -> pb.ServerReport:
        await self._take(report)
        reply = self.state.report()
        if self._early is not None and not reply.has_member_data:
            reply.problem = reply.problem or self._early.member.failure
        if reply.is_automatic and not reply.has_member_data:
            try:
                find_binary(self.state.given.metadata.binary)
            except ConfigError as error:
                reply.problem = error.message
        return reply

    async def _take(self, report: pb.ServerReport) -> None:
        state = self.state
        if own() is None:  # the record lies beside the identity
            return
        async with self._taking:
            await state.note_move(report)
            if not report.is_master:
                if self._lacks_master:
                    await state.hear(report)
            elif report.name == state.given.name or not state.is_master:
                self._master_s = trio.current_time()
                if state.is_of_other_attempt(report.layout):
                    if self._early is not None:
                        await self._early.member.end()
                    await discard_member(state.given)
                await state.obey(report)

    @property
    def _lacks_master(self) -> bool:
        return not self.state.is_master and trio.current_time() > self._master_s + 2.5 * ROUND_S

    async def run(self) -> None:
        """Follow the cluster. A member that runs here outlives a return, but not a cancellation."""
        state = self.state
        try:
            async with trio.open_nursery() as nursery:
                if own() is not None:
                    search = NodeWorker("server-search", "asks the other servers for their addresses", log)
                    nursery.start_soon(search.run, self._search, _SEARCH_S)
                if state.config.metadata.engine != "etcd":
                    nursery.start_soon(self._run_early_member)
                while not state.needs_restart:
                    await state.changed.wait()
                state.is_restarting = True
                nursery.cancel_scope.cancel()
        finally:
            if self._early is not None and (state.now.has_left or not state.is_restarting):
                await self._early.member.stop()

    async def _run_early_member(self) -> None:
        """A server begins its replica only when its member has a vote. Until then the member runs here."""
        state = self.state
        while True:
            async with self._taking:  # an old member may be on its way out
                changed, is_wanted = state.changed, state.etcd is not None and state.etcd.managed
                self._early = OwnMember(state, has_run=True) if is_wanted else None
            if self._early is not None:
                await self._early.run()
            await changed.wait()

    async def _search(self) -> None:
        if not (self._lacks_master or self.state.now.is_moving):
            return
        # This reads the settings of etcd again: the folder with the member's data may have been mounted late.
        await self.state.change(lambda now: now)

        async def ask(address: str) -> None:
            with suppress(WormError):
                try:
                    await self._take(await self._ask(address))
                except RefusedError as error:
                    if error.is_revoked:
                        await self._leave()

        async with trio.open_nursery() as nursery:
            for address in self.state.servers():
                nursery.start_soon(ask, address)

    async def _ask(self, address: str) -> pb.ServerReport:
        async with open_connection([address], timeout_s=CALL_S) as connection:
            report = self.state.report()
            report.is_master = False  # only the master's own rounds give orders
            return (await connection.call(m.SERVERS_EXCHANGE, report, timeout_s=CALL_S)).message

    async def _leave(self) -> None:
        """This server was removed while it was off. It stays while the quorum may need its member."""
        state = self.state
        if state.given.metadata.automatic and not (state.etcd is not None and state.etcd.managed):
            await state.change(lambda now: replace(now, has_left=True))
