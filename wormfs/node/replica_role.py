"""A node with the etcd engine: it follows the master, or it is the master.

The two roles alternate for the node's whole life; the parts that both need (disks, chunks, gateway, servers,
the replica) stay. This module takes the turns, and follows; candidate.py runs for master, and leads.
docs/design/many-servers.md has the whole picture.
"""

import logging
import random
from contextlib import suppress
from typing import NoReturn

import trio
from google.protobuf.message import DecodeError

from wormfs.core.errors import (
    ConfigError,
    DataLossError,
    StaleError,
    UnavailableError,
)
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.consistency import diverged
from wormfs.etcd.member.managed import ManagedMember
from wormfs.etcd.member.replacement import may_be_replacing
from wormfs.etcd.types import EtcdFullError
from wormfs.metadata.etcd_seed import refuse_other_history
from wormfs.metadata.log.election import current_leader
from wormfs.node.candidate import Candidate
from wormfs.node.membership.own_member import OwnMember, etcd_options, member_wait_s
from wormfs.node.not_master import addresses_of, naming, say_goodbye, serve_as_not_master
from wormfs.node.own_replica import OwnReplica, open_replica
from wormfs.node.parts import NodeParts
from wormfs.node.registration import NodeRegistration
from wormfs.node.replica.checkpoints import peers_of
from wormfs.node.replica.etcd_trust import keep_etcd_trust
from wormfs.node.replica.follower import Follower
from wormfs.node.trust.joining import was_admitted
from wormfs.node.trust.lost_ca import refuse_lost_identity
from wormfs.rpc.v1 import replication_pb2
from wormfs.security.cluster_keys import ClusterKeys
from wormfs.system.alarms import Alarm
from wormfs.system.ticks import on_tick

PAUSE_S = 0.3
_PEERS_S = 2.0
LEADER_CHECK_S = 2.0
"""The leader's key is read this often, even if the watch reports no change."""
_WATCH_S = 10.0
"""After this long without a change the watch begins anew, so it returns to this server's own member."""
log = logging.getLogger(__name__)


class ReplicaRole:
    """Elections and roles of one node."""

    def __init__(self, parts: NodeParts) -> None:
        self._parts = parts
        self._registration: NodeRegistration | None = None
        self._peers: tuple[int, set[str]] = (0, set())  # the other replicas, as of this version of the map
        self._own: OwnReplica
        self._candidate: Candidate
        self._nursery: trio.Nursery

    async def run(self, task_status: trio.TaskStatus[None]) -> None:
        """Serve until cancelled; started when the servers listen. Raises as run_node()."""
        parts = self._parts
        replica = await trio.to_thread.run_sync(open_replica, parts)
        with suppress(UnavailableError):  # without space for its state it follows the master's table
            refuse_lost_identity(parts.config, replica.keeper.identity.access.table)
        # A fast disk may have been lost with both the replica and the member's data.
        has_run = replica.sequence > 0 or bool(parts.fast_disks.pointers)
        state = parts.membership.state
        state.is_replica_empty = lambda: not replica.sequence
        runner = None
        if parts.config.metadata.managed:
            has_run = has_run or was_admitted(parts.config)
            runner = OwnMember(state, has_run=has_run, start_wait_s=member_wait_s())
        member = runner.member if runner is not None else None
        try:
            async with trio.open_nursery() as nursery, EtcdClient(etcd_options(parts.config)) as client:
                await nursery.start(replica.run)
                self._own = OwnReplica(parts, replica, client, member)
                self._candidate, self._nursery = Candidate(self._own, nursery), nursery
                parts.tend_replica(nursery, lambda: replica.keeper, member)
                nursery.start_soon(parts.fast_disks.run, lambda: replica.keeper, self._online)
                self._own.start(nursery)
                self._own.serve_without_master()
                await parts.serve(nursery)  # first: the member needs the address, and callers want an answer
                if runner is not None:
                    await nursery.start(runner.run)
                closed = lambda: parts.admission.enforced()  # noqa: E731, PLW0108 - it is replaced later
                nursery.start_soon(keep_etcd_trust, parts.config, client, member, closed)
                task_status.started()
                await self._take_turns(member)
        finally:
            with trio.CancelScope(shield=True):
                replica.close()
                if member is not None:
                    await member.stop()

    async def _take_turns(self, member: ManagedMember | None) -> NoReturn:
        silent = False
        while True:
            await self._own.replace_lost_disk()
            try:
                await self._own.seed()
                # Before the replica is registered in etcd, and other nodes ask for its checkpoint.
                await refuse_other_history(self._own.client, self._own.keys, self._own.replica)
                self._own.alarm.vouches = True
                leader, revision = await current_leader(self._own.client, self._own.keys)
                if silent:
                    log.info("etcd answers again")
                silent = False
                if leader is None:
                    if member is not None:
                        member.check_soon()  # a damaged member may have deposed the master
                    await self._candidate.campaign()
                else:
                    await self._follow(leader, revision)
                    continue  # without a pause: there may be no master now
            except* UnavailableError as group:  # a role's nursery wraps what went wrong in it
                if not silent and isinstance(error := first_of(group), UnavailableError):
                    self._nursery.start_soon(self._tell_silent, logging.WARNING, error)
                silent = True
            except* EtcdFullError:
                await self._own.alarm.outlast()
            except* (DataLossError, ConfigError, DecodeError, ValueError) as group:
                if member is None or not (
                    await diverged(self._own.client)
                    or await may_be_replacing(self._own.client, self._own.keys.cluster_name)
                ):
                    raise
                log.warning("a damaged etcd member may have caused this: %s", group.exceptions[0])
                member.check_soon()
            await trio.sleep(PAUSE_S * random.random())

    async def _online(self) -> set[int]:
        """The nodes with an online replica; none unless this one leads or follows. Asks etcd rarely."""
        if self._candidate.nodes is not None:
            known = self._candidate.nodes.map()
        elif self._registration is not None:
            known = self._registration.map
        else:
            return set()
        # A node names its replica a moment after it has joined.
        if (stamp := known.version + int(trio.current_time() / _PEERS_S)) != self._peers[0]:
            with suppress(UnavailableError):
                peers = await peers_of(self._own.client, self._own.keys, self._parts.config.name)
                self._peers = stamp, {each.name for each in peers}
        others = {node.number for node in known.nodes if node.online and node.name in self._peers[1]}
        return {self._parts.info.number, *others}

    async def _tell_silent(self, level: int, error: UnavailableError) -> None:
        """Log why etcd does not answer.

        A task of its own: to find out takes seconds, and etcd may be back before.
        """
        log.log(level, "etcd does not answer: %s", await self._own.client.explained(error))

    async def _follow(self, leader: replication_pb2.LeaderRecord, revision: int) -> None:
        """Follow a master until it is gone."""
        parts = self._parts
        registration = None
        addresses: list[str] = []
        who_is = "it was until it stopped or lost etcd, and the next one is elected when its lease there ends"
        is_self = leader.name == parts.config.name and list(leader.addresses) == list(parts.info.addresses)
        if not is_self:  # the master refuses a namesake
            addresses, keys = addresses_of(leader), ClusterKeys(parts.config.security_folder)
            registration = NodeRegistration(
                addresses, parts.report, cluster_keys=keys, place=parts.fast_disks.report
            )
            if self._own.seen is not None:  # the map names the new master even before this node has joined it
                registration.map = naming(self._own.seen, leader.name)
            who_is = f"{leader.name} is"
            parts.found_damaged = registration.note_damaged
            log.info("%s is the metadata master (epoch %d)", leader.name, leader.epoch)
        serve_as_not_master(self._parts, who_is, registration)
        follower = Follower(
            parts.config.name,
            self._own.replica,
            self._own.client,
            self._own.keys,
            addresses,
            checked=self._own.caught_up,
            rescue=self._own.rescue,
        )
        self._own.health.follows = not is_self
        try:
            async with trio.open_nursery() as nursery:
                if registration is not None:
                    nursery.start_soon(self._belong, registration, follower)
                else:
                    nursery.start_soon(follower.run)
                await self._until_gone(leader, revision)
                nursery.cancel_scope.cancel()
        finally:
            self._registration, self._own.health.follows = None, False
            if registration is not None and registration.map.nodes:
                self._own.seen = registration.map
            self._own.serve_without_master()

    async def _belong(self, registration: NodeRegistration, follower: Follower) -> None:
        async with trio.open_nursery() as nursery:
            if self._own.is_named:
                nursery.start_soon(follower.run)
            await self._own.health.wait_sound()  # else writers would wait for it right after the failover
            await registration.join(nursery)
            if not self._own.is_named:  # its reports would count as those of its namesake
                await self._own.name()
                nursery.start_soon(follower.run)
            await self._own.start_store(self._nursery, registration.cluster_id)
            self._registration = registration
            nursery.start_soon(registration.beat)

    async def _until_gone(self, leader: replication_pb2.LeaderRecord, revision: int) -> None:
        silent, changed = False, Alarm()
        has_news = False

        async def watch() -> None:
            nonlocal has_news
            while True:
                if await self._leader_may_have_changed(revision):
                    has_news = True
                    changed.wake()
                    await trio.sleep(PAUSE_S)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch)
            while not self._own.replica.has_lost_its_disk:
                if not has_news:
                    await changed.wait(on_tick(LEADER_CHECK_S))
                has_news = False
                try:
                    now, revision = await current_leader(self._own.client, self._own.keys)
                except UnavailableError as error:  # no other node is elected meanwhile
                    if not silent:
                        self._nursery.start_soon(self._tell_silent, logging.INFO, error)
                    silent = has_news = True
                    await trio.sleep(PAUSE_S)
                    continue
                silent = False
                if now != leader:
                    break
            nursery.cancel_scope.cancel()

    async def _leader_may_have_changed(self, revision: int) -> bool:
        with trio.move_on_after(_WATCH_S) as quiet:
            try:
                with self._own.client.watch(self._own.keys.leader, start_revision=revision + 1) as watch:
                    await watch.__anext__()
            except (UnavailableError, StaleError) as error:
                log.debug("the leader is not watched now: %s", error.message)
        return not quiet.cancelled_caught

    async def say_goodbye(self) -> None:
        """Report this node's disks as offline to the master."""
        await say_goodbye(self._registration)


def first_of(error: BaseException) -> BaseException:
    """The first error of a group, however deep it is."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error
