"""When a client has a server make the parity, and what it does when that fails. The clock is virtual."""

from dataclasses import replace
from math import inf
from unittest.mock import Mock

import pytest
import trio

from tests.unit.client import test_sick_servers as sick_servers
from wormfs.client.content.stripe_writer import STRIPE_SLACK_BYTES
from wormfs.client.content.window import LEAST, Window
from wormfs.client.master.pack_files import PackKind
from wormfs.core.errors import DeadlineError, NoSpaceError, NotPermittedError, ProtocolError, WormError
from wormfs.rpc import methods as m
from wormfs.rpc import peer as rpc_peer
from wormfs.rpc.stream_client import CallReply
from wormfs.rpc.v1 import chunk_pb2

DATA = sick_servers.DATA


class Connection(sick_servers.Connection):
    busy = True

    def __init__(self, cluster, address):
        super().__init__(cluster, address)
        self.is_local = address in cluster.local
        self.methods = set()
        cluster.connections.append(self)

    @property
    def waits_for_device(self):
        return self._cluster.is_limited

    @property
    def queued_bytes(self):
        return int(self._cluster.is_limited)

    async def call(self, method, request, *, timeout_s, data=(), **more):
        cluster = self._cluster
        self.methods.add(method.short_name)
        cluster.sent_bytes += sum(map(len, data))
        if method is m.CHUNKS_PUT_CHUNK and cluster.error in (NoSpaceError, NotPermittedError):
            raise cluster.error("no")
        if method is not m.CHUNKS_PUT_STRIPE:
            return await super().call(method, request, timeout_s=timeout_s, data=data, **more)
        cluster.servers.append(self._address)
        cluster.limits_s.append(timeout_s)
        if cluster.error is not None and cluster.fails(self._address, request):
            raise cluster.error("no")
        needed_s = max(cluster.delays_s.get(put.disk, 0) for put in request.chunks)
        await trio.sleep(min(needed_s, limit_s := min(request.limit_ms / 1000, timeout_s)))
        if needed_s > limit_s:
            raise DeadlineError("not all chunks were stored")
        return CallReply(chunk_pb2.PutStripeReply(tickets=[0] * len(request.chunks)), 0, 0)


class Cluster(sick_servers.Cluster):
    def __init__(self, nursery):
        super().__init__(nursery)
        self.is_limited, self.error, self.sent_bytes = True, None, 0
        self.fails = lambda _server, _request: True
        self.local, self.connections, self.servers = set(), [], []
        self.limits_s = []

    async def connect(self, _, addresses, **__):
        return Connection(self, addresses[0])

    def set_mode(self, mode):
        parity = self._writer._server_parity
        parity._options = replace(parity._options, server_parity=mode)

    async def time_out(self, count):
        """Let so many whole stripes time out, and the next one succeed."""
        for error in (*[DeadlineError] * count, None):
            self.error, before = error, len(self.servers)
            while len(self.servers) == before:
                await self.costs(1)

    async def costs(self, count, stripe_size_bytes=len(DATA)):  # noqa: B008
        """The sent bytes for each byte, of some stripes in turn."""
        found = []
        for _ in range(count):
            before, buffer = self.sent_bytes, bytearray(DATA + bytes(STRIPE_SLACK_BYTES))
            self.stripe = await self._writer.store(1, 0, stripe_size_bytes, buffer, len(DATA))
            found.append((self.sent_bytes - before) / len(DATA))
        return found


@pytest.fixture
async def cluster(nursery, monkeypatch):
    cluster = Cluster(nursery)
    monkeypatch.setattr(rpc_peer, "connect", cluster.connect)
    await cluster.costs(1)  # it connects
    return cluster


async def test_parity_stays_off_the_link_only_while_that_is_the_limit(cluster, autojump_clock):
    assert await cluster.costs(6) == [1] * 6
    assert set(cluster.servers) == {"node:1", "node:2", "node:3"}
    cluster.is_limited = False
    assert await cluster.costs(4) == [1, 1, 1.5, 1.5]  # the queue may have been empty by chance
    cluster.is_limited = True
    assert await cluster.costs(1) == [1]


async def test_short_stripes_do_not_wait_behind_whole_ones(cluster, autojump_clock):
    await cluster.costs(6)
    assert await cluster.costs(1, 2 * len(DATA)) == [1.5]
    assert [each.methods for each in cluster.connections] == [
        *[{"Chunks/PutChunk"}] * 3,
        *[{"Chunks/PutStripe"}] * 3,
    ]


@pytest.mark.parametrize(("mode", "is_limited", "cost"), [("never", True, 1.5), ("always", False, 1)])
async def test_the_setting_overrules_the_link(cluster, autojump_clock, mode, is_limited, cost):
    cluster.set_mode(mode)
    cluster.is_limited = is_limited
    assert await cluster.costs(3) == [cost] * 3


async def test_a_client_on_a_server_gains_nothing_and_puts_its_chunks(cluster, autojump_clock):
    next(each for each in cluster.connections if each._address == "node:1").is_local = True
    assert await cluster.costs(3) == [1.5] * 3


async def test_the_server_is_one_of_the_clients_zone(cluster, autojump_clock):
    cluster.peers.near_disks = frozenset({3, 4})
    await cluster.costs(6)
    assert cluster.servers == ["node:2"] * 6


async def test_servers_that_cannot_do_it_are_asked_ever_more_rarely_and_no_disk_is_blamed(
    cluster, autojump_clock
):
    cluster.error = ProtocolError
    await cluster.costs(200)
    assert len(cluster.servers) == 8
    assert (len(cluster.stripe.disks), cluster.peers.late_disks()) == (6, set())
    cluster.error = None
    assert (await cluster.costs(200))[-100:] == [1] * 100


@pytest.mark.parametrize("bad", [{"node:1"}, {"node:1", "node:2"}])
async def test_a_sound_server_does_not_make_the_client_forget_a_failing_one(cluster, autojump_clock, bad):
    cluster.error, cluster.fails = ProtocolError, lambda server, _: server in bad
    assert sum(await cluster.costs(600)) / 600 < 1.1


async def test_a_slow_disk_keeps_its_time_after_a_server_has_refused(cluster, autojump_clock):
    cluster.error, cluster.delays_s[5] = ProtocolError, 1.5
    assert await cluster.costs(1) == [2.5]
    assert len(cluster.stripe.disks) == 6


async def test_a_hard_mount_does_not_take_refusals_for_an_outage(cluster, autojump_clock):
    cluster.error = NotPermittedError
    cluster._writer._options = replace(cluster._writer._options, hard=True)
    with pytest.raises(WormError) as caught:
        await cluster.costs(1)
    assert (caught.type, len(cluster.servers)) == (WormError, 1)
    assert trio.current_time() <= 30


async def test_the_connection_to_a_nodes_former_address_is_closed(cluster, autojump_clock):
    await cluster.costs(3)
    moved = type(cluster.map).FromString(cluster.map.SerializeToString())
    moved.version, moved.nodes[0].addresses[0] = 2, "node:4"
    cluster.peers.learn(moved)
    await cluster.costs(3)
    closed = [(each._address, each.methods) for each in cluster.connections if each.closed.is_set()]
    assert closed == [("node:1", {"Chunks/PutStripe"})]


async def test_a_disk_that_hangs_is_found_by_the_second_try(cluster, autojump_clock):
    cluster.delays_s[5], began_s = inf, trio.current_time()
    await cluster.costs(1)
    assert trio.current_time() - began_s == pytest.approx(4, abs=0.2)
    assert 5 not in cluster.stripe.disks
    assert len(cluster.servers) == 1


async def test_servers_that_are_all_busy_get_only_the_first_stripe_twice(cluster, autojump_clock):
    cluster.delays_s = dict.fromkeys(sick_servers.NODE_OF, 3)
    assert await cluster.costs(8) == [2.5, 1.5, *[1] * 6]


@pytest.mark.parametrize(("timeouts", "idle_s", "limit_s"), [(0, 0, 2), (1, 0, 4), (3, 0, 8), (3, 30, 2)])
async def test_timeouts_raise_the_limit_of_whole_stripes_for_a_while(
    cluster, autojump_clock, timeouts, idle_s, limit_s
):
    await cluster.time_out(timeouts)
    await trio.sleep(idle_s)
    await cluster.costs(1)
    assert cluster.limits_s[-1] == limit_s


async def test_a_pack_keeps_the_short_limit(cluster, autojump_clock, monkeypatch):
    await cluster.time_out(3)
    cluster.limits_s.clear()
    placements, kind = cluster._writer._placements, Mock(PackKind, stripe_size_bytes=len(DATA), replaces=())
    take = placements.take
    monkeypatch.setattr(placements, "take", lambda until_s, _, *more: take(until_s, 1, *more))
    monkeypatch.setattr(placements, "compresses", lambda _: False)
    await cluster._writer.store_pack(kind, 1, bytearray(DATA + bytes(STRIPE_SLACK_BYTES)), len(DATA), None)
    assert cluster.limits_s == [2]


async def test_full_disks_give_enospc(cluster, autojump_clock):
    cluster.error = NoSpaceError
    with pytest.raises(NoSpaceError):
        await cluster.costs(1)
    assert len(cluster.servers) == 1


def test_the_window_shrinks_while_a_stripe_waits_for_the_link():
    window, sizes = Window(12, most_bytes=1000, slow_s=0.5), []
    for backlog_bytes in (0, 0, 9, 10, 10, 10, 10):
        window.note(0.1, 10, backlog_bytes)
        sizes.append(window.size - LEAST)
    assert sizes == [1, 2, 3, 2, 1, 0, 0]
