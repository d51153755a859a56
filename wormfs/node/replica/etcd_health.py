"""What a node does about etcd members and links that half work (docs/design/many-servers.md, "Sick parts").

It asks such members last, and takes etcd's leadership from them. If the fault is on its own server, it gives
up the mastership too.
"""

import logging
from collections.abc import Collection
from contextlib import ExitStack, suppress
from functools import partial
from math import inf

import trio

from wormfs.core.errors import WormError
from wormfs.etcd import notices
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.leader import relief
from wormfs.etcd.links import LOSES_LARGE, PROBE_S, LinkProbe, ProbeOutcome
from wormfs.etcd.member.changes import options_of, quorum
from wormfs.etcd.member.managed import ManagedMember
from wormfs.etcd.slow_disks import SlowDisks
from wormfs.etcd.types import EtcdStatus, put
from wormfs.metadata.log.election import Mastership
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.settings.node import MetadataConfig
from wormfs.system.ticks import sleep_to_tick
from wormfs.system.worker import NodeWorker

_AGAIN_S = 15.0
"""The least time between two resignations, or two stops of the member: all servers may have the fault."""
_ELECTION_S = 5.0
_STAYS_OUT_S = 15.0
_HANGS_S = 0.9
_NOTICE_S = 5
_CALL_S = 0.3
_STEP_DOWN_S = 1.0
"""Longer than other calls: a leader that is about to defragment has only one try to hand over."""
# Pauses between two samples of the disks
_CALM_S = 5.0
_SICK_S = 2.0
_SUSPECT_S = 0.3
_REST_FACTOR = 4
"""A sample costs each member a TLS handshake and all its metrics. So that this cannot keep a busy etcd
overloaded, the pause is at least so many times the quickest answer, up to _CALM_S."""
_ALERT_S = 1.5
"""After a slow call the disks are watched closely for this long."""
log = logging.getLogger(__name__)


class EtcdHealth:
    """One node's watch. `run` does the work."""

    def __init__(
        self, metadata: MetadataConfig, client: EtcdClient, keys: EtcdKeys, member: ManagedMember | None
    ) -> None:
        self._client = client
        self._keys = keys
        self._member = member
        self._watching = trio.CancelScope()
        self.use(metadata)
        self._sampler = NodeWorker(
            "etcd-disks", "compares the disks of etcd's members", log, level=logging.DEBUG
        )
        self._alert_until_s = self._resigned_s = self._stopped_s = -inf
        self._alerted_by_s = self._rest_s = 0.0
        self._logged: set[str] = set()
        self.mastership: Mastership | None = None
        """Set it while this node is master."""
        self.follows = False
        """Set it while another node is master."""

    def use(self, metadata: MetadataConfig) -> None:
        """Watch the members that these settings name. What was known about the earlier ones is forgotten."""
        self._metadata = metadata
        others = [each for each in metadata.endpoints if each != metadata.member]
        self._links = [LinkProbe(each, partial(options_of, metadata), self._keys.probes) for each in others]
        self._probers: list[NodeWorker] = []
        self._spare_count = len(metadata.endpoints) - quorum(len(metadata.endpoints))
        self._disks = SlowDisks(len(metadata.endpoints))
        self._is_at_fault = False  # this server loses large packets
        self._watching.cancel()

    @property
    def is_cut_off(self) -> bool:
        """Whether large packets from this server reach no majority of the members."""
        return (
            sum(link.loses_large or link.outcome is ProbeOutcome.SILENT for link in self._links)
            > self._spare_count
        )

    async def wait_sound(self) -> None:
        """Wait while this server is known to lose large packets, for a limited time.

        The fault may concern only the network of etcd, and then clients need this node's disks.
        """
        if self._is_at_fault:
            log.warning("this server loses large packets, so it does not join the master yet: check its MTU")
        with trio.move_on_after(_STAYS_OUT_S):
            while self._is_at_fault:
                await sleep_to_tick(PROBE_S)

    def complaints(self) -> dict[str, str]:
        """What is wrong with each sick member, by its endpoint."""
        return self._disks.complaints | {
            link.endpoint: LOSES_LARGE for link in self._links if link.loses_large
        }

    async def diagnoses(self) -> dict[str, str]:
        """The complaints, and what other nodes say about their own members."""
        if self._metadata.managed:
            with suppress(WormError):
                return self.complaints() | await notices.read(self._client, self._keys.cluster_name)
        return self.complaints()

    async def run(self) -> None:
        """Watch until cancelled."""
        while True:
            with trio.CancelScope() as self._watching:
                await self._watch()
                await trio.sleep_forever()

    async def _watch(self) -> None:
        with ExitStack() as stack:
            async with trio.open_nursery() as nursery:
                for number, link in enumerate(self._links, 1):
                    stack.callback(link.close)
                    purpose = f"probes the link to {link.endpoint}"
                    worker = NodeWorker(f"etcd-link-{number}", purpose, log, level=logging.DEBUG)
                    self._probers.append(worker)
                    probe, pause_s = partial(self._probe, link), partial(self._probe_pause_s, link)
                    nursery.start_soon(partial(worker.run, probe, pause_s, at_once=True))
                if self._spare_count:
                    self._client.on_slow_call(self._be_alert)
                    await self._sampler.run(self._sample, self._sample_pause_s, rest_s=lambda: self._rest_s)

    def _publish(self) -> None:
        found = self.complaints()
        for endpoint in found.keys() - self._logged:
            log.warning("the etcd member %s is asked last: %s", endpoint, found[endpoint])
        for endpoint in self._logged - found.keys():
            log.info("the etcd member %s is no longer asked last", endpoint)
        self._logged = set(found)
        if LOSES_LARGE in found.values():  # this server's member may need the same link to reach its leader
            found[self._metadata.member] = ""
        self._client.avoid(
            [*found, *(link.endpoint for link in self._links if link.outcome is ProbeOutcome.SILENT)]
        )

    # --- links --------------------------------------------------------------------------------

    def _probe_pause_s(self, link: LinkProbe) -> float:
        """While all is well the links take turns, because any of them shows a fault of this server."""
        if link not in self._links or not all(each.is_calm for each in self._links):
            return link.pause_s()
        period_s = PROBE_S * len(self._links)
        return period_s - (trio.current_time() - PROBE_S * self._links.index(link)) % period_s

    def _probe_others(self) -> None:
        """A probe is late. Only all links together show whether this server is at fault."""
        for worker in self._probers:
            if worker.began_s is None and trio.current_time() > (worker.ended_s or 0.0) + PROBE_S:
                worker.wake()

    async def _probe(self, link: LinkProbe) -> None:
        await link.probe(self._probe_others)
        self._publish()
        self._is_at_fault &= sum(each.loses_large for each in self._links) > self._spare_count
        if sum(each.keeps_losing for each in self._links) > self._spare_count:
            self._is_at_fault = True
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._resign)
                await self._stop_leader()
            if self._member is not None:  # after its restart, the others cannot even connect to it
                await notices.post(
                    link.small, self._keys.cluster_name, self._metadata.member, LOSES_LARGE, _NOTICE_S
                )

    async def _resign(self) -> None:
        mastership, now_s = self.mastership, trio.current_time()
        if mastership is None or mastership.ended or now_s < self._resigned_s + _AGAIN_S:
            return
        self._resigned_s = now_s
        mastership.end("this server loses large packets: check its MTU", is_cut_off=True)
        with trio.move_on_after(_ELECTION_S):  # etcd may have to elect a leader first
            while True:
                for link in self._links:
                    with suppress(WormError):
                        await link.small.revoke_lease(mastership.lease_id, timeout_s=_CALL_S)
                        return

    async def _stop_leader(self) -> None:
        """A leader hands over only to a member that has all its entries, and these do not get through."""
        if self._member is None:
            return
        own = await self._client.status_at(self._metadata.member)
        if own.leader == own.member_id != 0 and trio.current_time() >= self._stopped_s + _AGAIN_S:
            self._stopped_s = trio.current_time()
            log.warning("this server loses large packets, so its etcd member stops until another one leads")
            self._member.suspend(_ELECTION_S)

    # --- disks --------------------------------------------------------------------------------

    def _be_alert(self, took_s: float) -> None:
        """Samples cost processor time. So in a busy cluster only a call much slower than others counts."""
        now_s = trio.current_time()
        if self.follows:  # samples by all nodes would keep an overloaded etcd overloaded
            return
        if now_s < self._alert_until_s + _AGAIN_S and took_s < min(2 * self._alerted_by_s, _HANGS_S):
            return
        self._alerted_by_s = took_s
        if now_s >= self._alert_until_s:
            self._sampler.wake()
        self._alert_until_s = now_s + _ALERT_S

    def _sample_pause_s(self) -> float:
        if self._disks.has_suspect or trio.current_time() < self._alert_until_s:
            return _SUSPECT_S
        return _SICK_S if self._disks.complaints else _CALM_S

    async def _sample(self) -> None:
        self._rest_s = 0.0
        if self.mastership is None and self._sample_pause_s() == _CALM_S:
            return
        sample = await self._client.syncs()
        self._rest_s = min([_CALM_S, *(_REST_FACTOR * each.took_s for each in sample.values())])
        self._disks.note(sample, trio.current_time())
        self._publish()
        if self._disks.complaints and self._member is not None:
            await self._relieve_leader()
        may_be_idle = trio.current_time() >= self._alert_until_s
        if may_be_idle and (
            self._disks.complaints or self._disks.has_suspect
        ):  # an idle member shows nothing
            with trio.move_on_after(_CALL_S), suppress(WormError):
                await self._client.txn([], [put(self._keys.probes, b"")])

    async def _relieve_leader(self) -> None:
        """Of three nodes, all that act choose the same member: a second choice would abort the first."""
        if self.mastership is None and self._metadata.member in self._disks.complaints:
            return
        if move := await self._choose_leader(self.complaints(), _CALL_S):
            leader, chosen = move
            self._alert_until_s = trio.current_time() + _ALERT_S  # if it fails, try again soon
            await self._move_leader(leader, chosen)
            log.warning("etcd's leader is %s now, instead of the slow %s", chosen.endpoint, leader)

    async def step_down(self, endpoint: str) -> None:
        """If this managed member leads, try to have a sound one lead instead."""
        try:
            if self._member is not None and (
                move := await self._choose_leader({endpoint, *self.complaints()}, _STEP_DOWN_S)
            ):
                await self._move_leader(*move)
        except WormError as error:
            log.warning("the etcd member %s did not hand over its leadership: %s", endpoint, error.message)

    async def _choose_leader(self, shunned: Collection[str], limit_s: float) -> tuple[str, EtcdStatus] | None:
        statuses = await self._client.status(timeout_s=limit_s)
        shuns_own = self.mastership is not None and not self._metadata.local_leader
        return relief(statuses, shunned, self._metadata.member, prefers_own=not shuns_own)

    async def _move_leader(self, leader: str, chosen: EtcdStatus) -> None:
        await self._client.move_leader(leader, chosen.member_id)
        await self._client.status(timeout_s=_CALL_S)  # appends go straight to the leader that this finds
