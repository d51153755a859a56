"""Sends only a stripe's data while this machine's link is the limit. A server makes the parity.

That server stores its own chunks and forwards the others (node/chunks/forwarding.py). The client still
computes the checksums of all chunks, so each disk checks the server's work. After any failure the writer puts
the stripe again, chunk by chunk: only that way finds out which disk is at fault.

Each stripe is decided anew. When forwarding makes the servers the limit, the queue of this machine's
link runs empty, and the next stripes go directly again.
"""

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from math import inf

import trio

from wormfs.client.content.window import LEAST
from wormfs.client.master.peers import PeerTable
from wormfs.client.options import ClientOptions
from wormfs.core.backoff import Backoff
from wormfs.core.errors import DeadlineError, ProtocolError, WormError
from wormfs.core.limits import FORWARDED_STRIPE_MAX_BYTES
from wormfs.rpc.methods import CHUNKS_PUT_STRIPE
from wormfs.rpc.peer import Peer
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1 import chunk_pb2, types_pb2


class ServerParity:
    """Whole stripes have connections of their own, so that short requests do not wait behind them."""

    def __init__(self, peers: PeerTable, options: ClientOptions) -> None:
        self._peers = peers
        self._options = options
        self._bulk: dict[Peer, Peer] = {}  # by the node's usual connection
        # A failure does not say who is at fault. It counts for all nodes; successes clear the sound ones.
        self._as_server = defaultdict[Peer, Backoff](Backoff)
        self._as_target = defaultdict[Peer, Backoff](Backoff)
        self._looks = deque[bool](maxlen=LEAST)  # at the last stripes: whether they met a backlog
        self._longer_limit = 0.0, -inf  # after a timeout, and when it expires

    def _connections(self) -> Iterator[StreamConnection]:
        peers = (*self._peers.all(), *self._bulk.values())
        return (live for peer in peers if (live := peer.ready) is not None and live.busy)

    def backlog_bytes(self) -> int:
        """What waits to be sent because this machine's link is busy."""
        return sum(each.queued_bytes for each in self._connections() if each.waits_for_device)

    def server_for(self, stripe: types_pb2.Stripe) -> Peer | None:
        """The node that is to get this stripe whole. None: put its chunks. Call it for each long stripe."""
        mode, peers = self._options.server_parity, self._peers
        width = len(stripe.disks)
        if mode == "never" or not stripe.m or width * stripe.chunk_length_bytes > FORWARDED_STRIPE_MAX_BYTES:
            return None
        if mode == "auto" and not self._is_limited():
            return None
        if any(peers.likely_down(disk) or peers.owner_of_disk(disk) for disk in stripe.disks):
            return None
        first = stripe.stripe_id % width  # idle servers take turns
        disks = [*stripe.disks[first:], *stripe.disks[:first]]
        if mode == "auto":
            disks = [disk for disk in disks if not peers.peer_of_disk(disk).is_local]
            if len(disks) <= stripe.k:
                return None
        targets = self._nodes_of(stripe.disks)
        if sum(self._as_target[node].allows() for node in targets) < len(targets):
            return None
        near = [disk for disk in disks if disk in peers.near_disks]
        servers = [node for node in self._nodes_of(near or disks) if self._as_server[node].allows()]
        return min(servers, key=lambda node: self._bulk_peer(node).queued_bytes, default=None)

    def _nodes_of(self, disks: Iterable[int]) -> list[Peer]:
        return list(dict.fromkeys(map(self._peers.peer_of_disk, disks)))

    def _is_limited(self) -> bool:
        """The window keeps the queue short, so even a busy link has none for a moment."""
        self._looks.append(self.backlog_bytes() > 0)
        return any(self._looks)

    def _bulk_peer(self, node: Peer) -> Peer:
        if node not in self._bulk:
            for former in self._bulk.keys() - self._peers.all():  # its node has another address now
                self._bulk.pop(former).disconnect()
            self._bulk[node] = node.twin()
        return self._bulk[node]

    def _limit_s(self) -> float:
        """How long a whole stripe may stand still."""
        (longer_s, until_s), options = self._longer_limit, self._options
        raised_s = min(longer_s, options.chunk_write_s) if trio.current_time() < until_s else 0.0
        return max(options.straggler_s, raised_s)

    async def put(
        self,
        server: Peer,
        puts: Sequence[chunk_pb2.PutChunkRequest],
        data: memoryview,
        longest_s: float,
        *,
        is_urgent: bool,
    ) -> dict[int, int]:
        """Store all chunks of a stripe. Returns the tickets by disk. Raises WormError.

        `longest_s`: for the whole call, while its bytes move. `is_urgent`: the limit is never raised.
        """
        limit_s, bulk = self._options.straggler_s if is_urgent else self._limit_s(), self._bulk_peer(server)
        targets = self._nodes_of(put.disk for put in puts)
        backoffs = [self._as_server[server], *(self._as_target[node] for node in targets)]
        request = chunk_pb2.PutStripeRequest(chunks=puts, limit_ms=round(1000 * limit_s))
        try:
            reply = await bulk.call(
                CHUNKS_PUT_STRIPE, request, timeout_s=limit_s, longest_s=longest_s, data=[data]
            )
            if len(reply.message.tickets) != len(puts):
                raise ProtocolError(f"{len(reply.message.tickets)} of {len(puts)} chunks are confirmed")
        except WormError as error:
            for each in backoffs:
                each.failed()
            if isinstance(error, DeadlineError):  # if all servers are busy, a second copy only adds to it
                self._longer_limit = 2 * limit_s, trio.current_time() + self._options.deadline_s
            if not error.is_reply:
                bulk.disconnect()  # TCP may take long to send lost packets again
            raise
        for each in backoffs:
            each.worked()
        return {put.disk: ticket for put, ticket in zip(puts, reply.message.tickets, strict=True) if ticket}
