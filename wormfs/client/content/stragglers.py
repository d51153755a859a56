"""Decides when a writer stops waiting for the last chunks of a stripe, and writes it to other disks."""

from collections.abc import Collection, Mapping
from math import inf

import trio

from wormfs.client.master.peers import PeerTable
from wormfs.rpc.peer import Peer
from wormfs.rpc.v1 import types_pb2
from wormfs.system.alarms import Alarm

_LOOKS = 4
"""So often within `straggler_s` a writer that waits looks at the connections."""


def first_look_s(began_s: float, straggler_s: float) -> float:
    """Until then no put is late, and nobody needs to know which ones have ended."""
    return began_s + straggler_s / _LOOKS


class Stragglers:
    """The puts of one stripe. The last ones get `straggler_s`, or as long as the others have taken.

    That time runs once k+1 chunks are durable. With fewer, it runs only while the missing disks stand still,
    and if these are at most half of the stripe, or belong to one server. A server that answers other calls
    meanwhile is probably only busy, and gets twice the time.
    """

    def __init__(
        self,
        stripe: types_pb2.Stripe,
        peers: PeerTable,
        straggler_s: float,
        stored_s: Mapping[int, float],
        needed: Collection[int],
        began_s: float,
    ) -> None:
        """`stored_s`: when each disk last stored a chunk. `needed`: disks that the master could not avoid."""
        self.waiting = set(stripe.disks)
        self.grace_s = straggler_s
        self._stripe = stripe
        self._peers = peers
        self._straggler_s = straggler_s
        self._stored_s = stored_s
        self._needed = needed
        self._durable = 0
        self._sent: dict[Peer, tuple[int, int]] = {}  # `sent_bytes` at the last look, and after this stripe
        self._began_s = self._moved_s = began_s
        self._first_look_s = first_look_s(began_s, straggler_s)
        self._until_s = inf
        self._alarm = Alarm()

    @property
    def waited_s(self) -> float:
        """Since the puts began."""
        return trio.current_time() - self._began_s

    def note_ended(self, disk: int, at_s: float, *, is_durable: bool) -> None:
        """The put to this disk has ended at this time. Call it in the order of the times."""
        self.waiting.discard(disk)
        self._durable += is_durable
        if not self.waiting:
            self._alarm.wake()
        elif is_durable and self._until_s == inf:
            self._moved_s = at_s  # on a slow network, all disks are slow and uneven
            self.grace_s = max(self._straggler_s, at_s - self._began_s)
            if self._durable > self._stripe.k or (
                self._durable == self._stripe.k and self._are_of_one_host()
            ):
                self._until_s = at_s + self.grace_s  # after the next look

    async def wait(self) -> None:
        """Return when all puts have ended, or when those in `waiting` are to be given up."""
        next_s = self._first_look_s
        while self.waiting and not await self._alarm.wait(next_s) and self.waiting:
            now_s = trio.current_time()
            if now_s >= self._until_s or (left_s := self._left_s()) <= 0:
                return
            next_s = min(now_s + self._straggler_s / _LOOKS, now_s + left_s, self._until_s)

    def _left_s(self) -> float:
        if not all(map(self._peers.knows_disk, self.waiting)):
            return inf
        peers = {disk: self._peers.peer_of_disk(disk) for disk in self.waiting}
        for disk in peers:  # so the next try knows whether to avoid the server's other disks
            self._peers.probe_node_of(disk)
        for peer in set(peers.values()):
            if self._is_sending(peer):
                self._moved_s = trio.current_time()
        is_one_server = len(set(peers.values())) == 1
        is_busy = is_one_server and any(peer.replied_s > self._first_look_s for peer in peers.values())
        are_few = 2 * len(peers) <= len(self._stripe.disks) or is_one_server
        # The traffic to a hosted node may be that of its relay.
        is_excused = any(disk in self._needed or peer.owner for disk, peer in peers.items())
        if not self._durable or not are_few or is_excused:
            return inf
        stored_s = min((self._stored_s.get(disk, -inf) for disk in peers), default=-inf)
        if self.waiting <= self._peers.late_disks():  # another call has done the waiting
            return stored_s + self.grace_s - trio.current_time()
        return max(self._moved_s, stored_s) + self.grace_s * (1 + is_busy) - trio.current_time()

    def _is_sending(self, peer: Peer) -> bool:
        """Whether this stripe is still on its way over a slow link. Bytes of later stripes do not count."""
        if not (sent_bytes := peer.sent_bytes):  # it is not connected yet
            return False
        before_bytes, end_bytes = self._sent.get(peer, (sent_bytes, sent_bytes + peer.queued_bytes))
        self._sent[peer] = sent_bytes, end_bytes
        return before_bytes < min(sent_bytes, end_bytes)

    def _are_of_one_host(self) -> bool:
        """Whether all missing chunks are those of one owner, who then counts as one slow disk."""
        owners = set(map(self._peers.owner_of_disk, self.waiting)) if self._stripe.seal else set()
        return len(owners) == 1 and "" not in owners
