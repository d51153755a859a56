"""This server's etcd member, while the cluster's members and addresses change."""

import logging
from contextlib import nullcontext, suppress
from dataclasses import replace

import trio

from wormfs.core.errors import DiskError, WormError
from wormfs.core.repeats import RepeatFilter
from wormfs.etcd.member.changes import options_of, take_new_address
from wormfs.etcd.member.detour import serve_detour
from wormfs.etcd.member.discard import discard_member, end_member
from wormfs.etcd.member.managed import START_WAIT_S, ManagedMember
from wormfs.etcd.member.turns import restart_in_turn
from wormfs.etcd.types import EtcdOptions
from wormfs.node.membership.state import MembershipState
from wormfs.node.trust.first_servers import enrolls_alone
from wormfs.security.credentials import own
from wormfs.settings.membership import MetadataAt, own_endpoint
from wormfs.settings.node import NodeConfig
from wormfs.system.service_manager import reported_problem

_PAUSE_S = 2.0
_SHORT_WAIT_S = 1.0
_NEW_WAIT_S = 1.0
log = logging.getLogger(__name__)


class OwnMember:
    """Runs the member of `state.etcd`. The arguments are those of ManagedMember."""

    def __init__(self, state: MembershipState, *, has_run: bool, start_wait_s: float = START_WAIT_S) -> None:
        assert state.etcd is not None
        self._state = state
        name, now = state.given.cluster.name, state.now
        if state.given.metadata.automatic:
            is_first = state.etcd.endpoints == (state.etcd.member,) and now.metadata_at is MetadataAt.HERE
            has_run = not is_first  # all others are added to a cluster that runs
            name = f"{name}-{now.generation}" if is_first else name  # etcd derives its ids from this
        self.member = ManagedMember(
            state.etcd,
            cluster_name=name,
            has_run=has_run,
            start_wait_s=_SHORT_WAIT_S if now.is_moving else start_wait_s,  # the node must find the others
            former_endpoints=now.former_endpoints,
        )

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """As ManagedMember.run(). An automatic member that cannot run does not stop its node."""
        failure: WormError | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_endpoints)
            if self._state.now.is_moving:
                await end_member(self._state.given)  # it may use the proxy of an earlier process
                self.member.proxy = await nursery.start(serve_detour, self._state.route)
                nursery.start_soon(self._finish_move)
            nursery.start_soon(_go_on_without, status := _Once(task_status))
            try:
                await self._keep(status)
            except WormError as error:  # raised below: the nursery would wrap it
                failure = error
            nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure

    async def _keep(self, status: _Once) -> None:
        if not self._state.given.metadata.automatic:
            return await self.member.run(task_status=status)
        causes = RepeatFilter()
        while self._state.etcd is not None and self._state.etcd.managed:
            try:
                await self.member.run(task_status=status)
                if not self.member.was_removed:
                    return None
            except WormError as error:
                self._state.problem = "" if self.member.was_removed else error.message
                if self._state.problem and causes.is_news(error.message):
                    log.error("the etcd member cannot run: %s", error.message)
            status.started()
            if self.member.was_removed:
                with suppress(DiskError):
                    return await self._give_up()
            problem = self._state.problem
            with reported_problem(f"its etcd member cannot run: {problem}") if problem else nullcontext():
                await trio.sleep(_PAUSE_S)
            self._state.problem = ""
        return status.started()

    async def _give_up(self) -> None:
        own = own_endpoint(self._state.given)
        await discard_member(self._state.given)
        await self._state.change(
            lambda now: replace(now, members=tuple(each for each in now.members if each.endpoint != own))
        )

    async def _follow_endpoints(self) -> None:
        while True:
            await self._state.changed.wait()
            if self._state.etcd is not None and self._state.etcd.managed:
                self.member.use(self._state.etcd)
            else:  # the master has given it up before it could start
                await self.member.end()

    async def _finish_move(self) -> None:
        """Tell etcd the new address, and then run without the proxy."""
        state, causes = self._state, RepeatFilter()
        while state.now.is_moving:
            await trio.sleep(_SHORT_WAIT_S)
            assert state.etcd is not None
            try:
                if not await take_new_address(state.etcd):
                    continue
                proxy, self.member.proxy = self.member.proxy, ""
                try:
                    if await restart_in_turn(state.etcd, state.given.cluster.name, self.member):
                        await state.change(lambda now: replace(now, is_moving=False))
                finally:
                    self.member.proxy = proxy if state.now.is_moving else ""
            except WormError as error:
                if causes.is_news(type(error).__name__):
                    log.info("etcd does not have this member's new address yet: %s", error.message)
        log.info("all etcd members have their new addresses")


class _Once(trio.TaskStatus[None]):
    def __init__(self, status: trio.TaskStatus[None]) -> None:
        self._status = status

    @property
    def has_started(self) -> bool:
        """Whether `started` was called."""
        return self._status is trio.TASK_STATUS_IGNORED

    def started(self, value: None = None) -> None:
        """Pass the first call on."""
        status, self._status = self._status, trio.TASK_STATUS_IGNORED
        status.started()


async def _go_on_without(status: _Once) -> None:
    """The member may wait for its program or its folder. The node can use the other members meanwhile."""
    await trio.sleep(2 * START_WAIT_S)
    if not status.has_started:
        log.warning("the etcd member has not started: its disk or its program is slow; going on without")
    status.started()


def etcd_options(config: NodeConfig) -> EtcdOptions:
    """How the node reaches etcd. Raises ConfigError when its password cannot be read."""
    return replace(options_of(config.metadata), own=config.metadata.member)


def etcd_member(config: NodeConfig, *, has_run: bool) -> ManagedMember | None:
    """The member that the node looks after, if it does. `has_run`: see ManagedMember."""
    if not config.metadata.managed:
        return None
    return ManagedMember(
        config.metadata, cluster_name=config.cluster.name, has_run=has_run, start_wait_s=member_wait_s()
    )


def member_wait_s() -> float:
    """Servers may join this one before there is a quorum of members: do not let them wait."""
    credentials = own()
    return _NEW_WAIT_S if credentials is not None and enrolls_alone(credentials) else START_WAIT_S
