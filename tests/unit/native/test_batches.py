"""The data threads put and get the chunks of a stripe together. Python takes over what fails or is late."""

from collections import Counter
from contextlib import asynccontextmanager
from functools import partial
from math import inf
from random import Random

import pytest
import trio

from tests.support.waiting import until
from tests.unit.native.chunk_node import ROOT
from tests.unit.native.test_links import pair, receive_exactly, running
from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.stripe_reader import StripeReader
from wormfs.client.content.stripe_writer import STRIPE_SLACK_BYTES, StripeWriter
from wormfs.client.master.outage import Outage
from wormfs.client.master.peers import PeerTable
from wormfs.client.options import ClientOptions
from wormfs.codec.checksums import block_checksums
from wormfs.codec.erasure import get_codec
from wormfs.core.errors import DiskError, TooFewChunksError
from wormfs.native import library
from wormfs.rpc import methods as m
from wormfs.rpc import stream_server
from wormfs.rpc.frames import parse_header
from wormfs.rpc.link import FrameLink
from wormfs.rpc.native_link import use_threads
from wormfs.rpc.registry import Answer, Registry
from wormfs.rpc.stream_client import CallReply, StreamConnection
from wormfs.rpc.v1 import chunk_pb2, cluster_pb2, metadata_pb2, types_pb2

MIB = 1 << 20
DATA = Random(1).randbytes(MIB - 1000)
ISAL, ZFEC = types_pb2.CODEC_ISAL_CAUCHY, types_pb2.CODEC_ZFEC
pytestmark = pytest.mark.timeout(120)


class Cluster:
    """Eight servers with one disk each, on real connections, and a master that takes the first sound ones."""

    session_id, allocation_epoch, cluster_id = 1, 1, ""

    def __init__(self):
        self.link, self.outage = self, Outage(60, 60)
        self.policy = ISAL, 4, 2
        self.chunks, self.asked, self.cancelled = {}, Counter(), Counter()
        self.gates = {}  # by disk: its requests wait for this event
        self.broken, self.corrupt, self.hanging_up = set(), set(), set()
        self.by_python = 0  # the calls that the client's event loop has sent
        self._stripe_count = 0

    async def command(self, _, request):
        codec, k, parity = self.policy
        reply = metadata_pb2.AllocateStripesReply()
        for _ in range(request.count):
            self._stripe_count += 1
            disks = [disk for disk in range(1, 9) if disk not in request.suspect_disks][: k + parity]
            reply.stripes.add(stripe_id=self._stripe_count, codec=codec, file=1, k=k, m=parity, disks=disks)
        return CallReply(reply, 0, 0)

    async def _arrive(self, context, disk):
        self.asked[disk] += 1
        if disk in self.hanging_up:
            context.connection.end()
            await trio.sleep_forever()
        try:
            if disk in self.gates:
                await self.gates[disk].wait()
        except trio.Cancelled:
            self.cancelled[disk] += 1
            raise
        if disk in self.broken:
            raise DiskError("broken")

    async def put(self, context, request, buffer):
        data = bytes(buffer.data)
        buffer.release()
        await self._arrive(context, request.disk)
        self.chunks[request.chunk.stripe_id, request.chunk.index] = request.disk, data, request.checksums
        return chunk_pb2.PutChunkReply()

    async def get(self, context, request, _):
        await self._arrive(context, request.disk)
        _, data, _ = self.chunks[request.chunk.stripe_id, request.chunk.index]
        data = data[request.offset_bytes :][: request.length_bytes]
        reply = chunk_pb2.GetChunkReply(offset_bytes=request.offset_bytes, checksums=block_checksums(data))
        return Answer(reply, [bytes([data[0] ^ 1]) + data[1:] if request.disk in self.corrupt else data])

    async def write(self):
        buffer = bytearray(DATA + b"\xff" * (1000 + STRIPE_SLACK_BYTES))
        self.stripe = await self.writer.store(1, 0, MIB, buffer, len(DATA))
        return self.stripe

    async def read(self):
        out = bytearray(self.stripe.k * self.stripe.chunk_length_bytes)
        await self.reader.read_full(1, self.stripe, memoryview(out))
        return out[: len(DATA)]

    def assert_stored(self):
        stripe = self.stripe
        disks, chunks, sums = zip(
            *(self.chunks[stripe.stripe_id, j] for j in range(stripe.k + stripe.m)), strict=True
        )
        parity = [bytearray(len(chunks[0])) for _ in range(stripe.m)]
        get_codec(stripe.codec, stripe.k, stripe.m).encode(chunks[: stripe.k], parity)
        assert b"".join(chunks[: stripe.k]).rstrip(b"\0") == DATA
        assert (list(disks), list(chunks[stripe.k :])) == (stripe.disks, parity)
        assert list(sums) == list(map(block_checksums, chunks))

    def is_busy(self):
        return any(peer._connection.busy for peer in self.peers.all())


@pytest.fixture
def started(monkeypatch):
    @asynccontextmanager
    async def start(disks_of_node=1, **options):
        async def admit(sock, _):
            return sock, ROOT

        def counted(connection, method, *arguments):
            cluster.by_python += method is not m.CHUNKS_ECHO
            return send(connection, method, *arguments)

        cluster, registry, send = Cluster(), Registry(), StreamConnection._send
        monkeypatch.setattr(stream_server, "admit", admit)
        monkeypatch.setattr(StreamConnection, "_send", counted)
        use_threads(2)
        registry.add(m.CHUNKS_PUT_CHUNK, cluster.put)
        registry.add(m.CHUNKS_GET_CHUNK, cluster.get)
        async with trio.open_nursery() as nursery:
            addresses = await nursery.start(stream_server.serve_streams, registry, ["127.0.0.1:0"])
            known = cluster_pb2.ClusterMap(version=1)
            for number in range(1, 9):
                known.nodes.add(number=number, addresses=addresses, online=True)
                known.disks.add(number=number, node=1 + (number - 1) // disks_of_node)
            settings = ClientOptions(**{"local_reads": False, "hedge_s": 60, "straggler_s": 60, **options})
            peers = cluster.peers = PeerTable([], nursery, settings)
            peers.learn(known)
            for peer in peers.all():
                await peer.connection()
            cluster.writer = StripeWriter(peers, cluster, BytesPool(0), settings)
            cluster.reader = StripeReader(peers, BytesPool(0), settings)
            yield cluster
            # A late chunk has its node probed in the background, and that echo is a call, too.
            await until(lambda: all(peer._probed_s == inf for peer in peers.all()), "the probes end")
            assert not cluster.is_busy()
            nursery.cancel_scope.cancel()

    return start


@pytest.mark.parametrize("policy", [(ISAL, 4, 2), (ISAL, 5, 3), (ISAL, 3, 0), (ZFEC, 1, 2), (ZFEC, 4, 2)])
async def test_the_threads_store_and_fetch_a_stripe(started, policy):
    async with started() as cluster:
        cluster.policy = policy
        await cluster.write()
        cluster.assert_stored()
        assert await cluster.read() == DATA
        assert cluster.by_python == (6 if policy == (ZFEC, 4, 2) else 0)  # only Python has zfec
        meter, (_, k, parity) = cluster.peers.meter, policy
        assert meter.sent_bytes / MIB == pytest.approx(1 + parity / k, abs=0.03)
        assert meter.received_bytes / MIB == pytest.approx(1, abs=0.03)
        assert sum(peer.reply_count for peer in cluster.peers.all()) == 2 * k + parity


@pytest.mark.parametrize("fault", ["broken", "hanging_up"])
async def test_a_stripe_is_written_again_without_a_disk_that_fails(started, fault):
    async with started() as cluster:
        getattr(cluster, fault).add(3)
        assert (await cluster.write()).disks == [1, 2, 4, 5, 6, 7]
        cluster.assert_stored()


async def test_a_put_that_never_ends_is_cancelled_and_its_disk_avoided(started):
    async with started(straggler_s=1) as cluster:
        cluster.gates[3] = trio.Event()
        assert 3 not in (await cluster.write()).disks
        cluster.assert_stored()
        await until(lambda: cluster.cancelled[3], "the node hears of it")


async def test_late_calls_are_taken_over_and_not_sent_again(started):
    async def open_later():
        await until(
            lambda: any(peer._connection._pending for peer in cluster.peers.all()), "it is taken over"
        )
        gate.set()

    async with started(straggler_s=2, hedge_s=0.05) as cluster:
        for work, disks in (cluster.write, range(1, 7)), (cluster.read, range(1, 5)):
            cluster.asked.clear()
            cluster.gates = dict.fromkeys(disks, gate := trio.Event())
            async with trio.open_nursery() as nursery:
                nursery.start_soon(open_later)
                found = await work()
            assert [cluster.asked[disk] for disk in disks] == [1] * len(disks)
        assert found == DATA
        cluster.assert_stored()


@pytest.mark.parametrize("fault", ["broken", "corrupt", "hanging_up"])
async def test_a_read_decodes_a_chunk_that_fails(started, fault):
    async with started() as cluster:
        await cluster.write()
        cluster.asked.clear()
        getattr(cluster, fault).add(2)
        assert await cluster.read() == DATA
        assert cluster.asked == dict.fromkeys(range(1, 6), 1)


async def test_a_read_hedges_a_chunk_that_is_late(started):
    async with started(hedge_s=0.05) as cluster:
        await cluster.write()
        cluster.gates[2] = trio.Event()
        assert await cluster.read() == DATA
        await until(lambda: cluster.cancelled[2], "the node hears of it")


async def test_a_call_keeps_its_deadline_and_a_node_is_not_blamed_for_one_of_its_disks(started):
    async with started(disks_of_node=2, chunk_read_s=0.5, hedge_s=0.4) as cluster:
        await cluster.write()
        cluster.gates = dict.fromkeys((2, 5, 6), trio.Event())
        with pytest.raises(TooFewChunksError, match="no answer to GetChunk"):
            await cluster.read()
        assert [cluster.peers.peer_of_disk(disk).suspect for disk in (2, 3, 5)] == [False, False, True]


async def test_puts_leave_in_their_order_although_a_later_one_is_prepared_first():
    near, node = pair()
    async with node, running(FrameLink(near), is_server=False) as link:
        for withdrawn in (None, 0, 1):
            lengths = [32 * MIB, 32 * MIB, 64]
            batches = [
                library.Batch(1, 1, [(link.native, number, b"")], [bytes(length)], None, None)
                for number, length in enumerate(lengths)
            ]
            if withdrawn is not None:
                batches[withdrawn].close()
            numbers = []
            while 2 not in numbers:
                header = parse_header(await receive_exactly(node, 32), 0)
                await receive_exactly(node, header.message_bytes + header.data_bytes)
                numbers.append(header.request_id)
            assert numbers in ([0, 1, 2], [each for each in range(3) if each != withdrawn])
            for each in batches:
                each.close()


async def test_a_cancelled_read_leaves_its_buffer_alone(started):
    async with started() as cluster:
        stripe = await cluster.write()
        cluster.asked.clear()
        cluster.gates = dict.fromkeys(range(1, 5), gate := trio.Event())
        out = bytearray(4 * stripe.chunk_length_bytes)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.reader.read_full, 1, stripe, memoryview(out))
            await until(lambda: len(cluster.asked) == 4, "all are asked")
            gate.set()
            nursery.cancel_scope.cancel()
        out[:] = bytes(len(out))
        assert await cluster.read() == DATA  # its replies come behind any to the first read
        assert not any(out)


async def test_puts_that_are_cancelled_at_any_moment_leave_the_connections_sound(started):
    async with started() as cluster:
        random = Random(1)
        for _ in range(100):
            with trio.move_on_after(random.random() * 0.004):
                await cluster.write()
        await cluster.write()
        cluster.assert_stored()
        assert all(block_checksums(data) == sums for _, data, sums in cluster.chunks.values())
        assert cluster.by_python == 0


async def test_a_closed_batch_needs_its_chunks_no_more_although_the_peer_is_stuck():
    near, node = pair()
    async with node, running(FrameLink(near), is_server=False) as link:
        chunks = [bytearray([1]) * (8 * MIB), bytearray([2]) * (8 * MIB)]
        batch = library.Batch(1, 1, [(link.native, 1, b""), (link.native, 2, b"")], chunks, None, None)
        await receive_exactly(node, 32 + 3 + 4096)
        batch.close()
        for chunk in chunks:
            chunk.clear()  # it would raise while it is pinned
        assert await receive_exactly(node, 8 * MIB) == b"\1" * (8 * MIB)
        link.send(b"next", now=True)
        assert await receive_exactly(node, 4) == b"next"


async def test_a_batch_refuses_what_would_overrun_its_memory():
    near, node = pair()
    encoder = get_codec(ISAL, 2, 1).encoder
    async with node, running(FrameLink(near), is_server=False) as link:
        calls, make = [(link.native, number, b"") for number in (1, 2, 3)], partial(library.Batch, 1, 1)
        for lengths in (64, 64, 32), (64, 64, 0), (64, 64):
            with pytest.raises(ValueError, match="chunk"):
                make(calls, list(map(bytearray, lengths)), None, encoder)
        with pytest.raises(ValueError, match="another number"):
            make(calls[:2], [bytearray(64), bytearray(64)], None, encoder)
        with pytest.raises(ValueError, match="read-only"):
            make(calls, [bytes(64)] * 3, None, encoder)
        assert link.is_idle
        link.close()
        with pytest.raises(BlockingIOError):
            make(calls, [bytes(64)] * 3, None, None)
