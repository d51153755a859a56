"""The reader of segments returns what a bytearray has, and fetches no more than it needs."""

from contextlib import suppress
from random import Random

import pytest
import trio.testing

from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.file_reader import FileReader
from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.read_ahead import ReadPattern
from wormfs.client.content.stripe_cache import IDLE_S
from wormfs.client.content.stripe_content import StripeContent
from wormfs.client.options import ClientOptions
from wormfs.core.errors import ChunksOfflineError
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.patches import PACK_NUMBER, overlay_index, pack, page_of
from wormfs.core.model.records import InlineRange
from wormfs.core.model.stripes import chunk_length_bytes, split_range
from wormfs.rpc.v1.metadata_pb2 import FileMapReply
from wormfs.rpc.v1.types_pb2 import Attributes, Stripe

K, SIZE = 2, 512 << 10


class Disks:
    """Stripes in memory, below a real reader."""

    def __init__(self, nursery, **options):
        self.kept, self.requests, self.random = {}, [], Random(1)
        options = ClientOptions(**{"cache_bytes": 16 * SIZE, "pack_cache_bytes": 16 * SIZE, **options})
        content = StripeContent(self, None, BytesPool(16 * SIZE), nursery, options)
        self.reader, self.cache = FileReader(content, options), content.cache

    @property
    def read_bytes(self):
        return sum(length for _, length in self.requests)

    def stripe(self, index, length=SIZE):
        chunk = chunk_length_bytes(length, K)
        made = Stripe(index=index, stripe_id=len(self.kept) + 1, k=K, chunk_length_bytes=chunk)
        made.length_bytes = made.valid_bytes = length
        self.kept[made.stripe_id] = self.random.randbytes(K * chunk)
        return made, self.kept[made.stripe_id][:length]

    async def read_full(self, _inode, stripe, out):
        self.requests.append((stripe.stripe_id, len(out)))
        await trio.lowlevel.checkpoint()
        out[:] = self.kept[stripe.stripe_id]

    async def read_range(self, _inode, stripe, start, end, out):
        self.requests.append((stripe.stripe_id, end - start))
        await trio.lowlevel.checkpoint()
        out[:] = self.kept[stripe.stripe_id][start:end]

    async def read(self, state, pattern, offset, length):
        async def have_map(*_):
            pass

        found = bytearray()
        for part in split_range(offset, length, SIZE):
            found += await self.reader.read_part(state, part, pattern, have_map, tries=1)
        return found


def empty_map(inode, size_bytes, first_index=0):
    attributes = Attributes(inode=inode, size_bytes=size_bytes, stripe_size_bytes=SIZE)
    return FileMapReply(attributes=attributes, first_index=first_index, count=FILE_MAP_PAGE_DEFAULT)


def random_file(disks, inode):
    """One range with all kinds of layers."""
    random, reply, content = disks.random, empty_map(inode, SIZE), bytearray(SIZE)
    if random.random() < 0.7:
        stripe, data = disks.stripe(0, random.choice([SIZE, 50_000, random.randint(20_000, SIZE)]))
        stripe.valid_bytes -= random.choice([0, 0, 7000])
        content[: stripe.valid_bytes] = data[: stripe.valid_bytes]
        if random.random() < 0.4:
            stripe.holes.add(offset_bytes=4096, length_bytes=8192)
            content[4096 : 3 * 4096] = bytes(8192)
        reply.stripes.append(stripe)
    for number in range(random.randrange(4)):
        overlay, data = disks.stripe(overlay_index(0, number), random.choice([SIZE, 300_001]))
        reply.stripes.append(overlay)
        for _ in range(random.choice([1, 1, 5])):
            length = random.choice([100, 20_000, 200_000, len(data)])
            start, at = (random.choice([0, random.randint(0, end - length)]) for end in (SIZE, len(data)))
            reply.patches.add(packed=pack([(start, length, number, at)]))
            content[start : start + length] = data[at : at + length]
    starts = sorted(random.sample(range(0, SIZE, 4096), random.choice([0, 3])))
    inline = [InlineRange(start, random.randbytes(3000)) for start in starts]
    for start, data, _ in inline:
        content[start : start + len(data)] = data
    return InodeState.of_map(reply, inline), content


@pytest.mark.parametrize("limit", [0, SIZE // 4, 16 * SIZE])
async def test_random_and_sequential_reads_of_any_layers_match_a_bytearray(nursery, limit):
    async def check(start, length):
        assert await disks.read(state, ReadPattern(), start, length) == content[start : start + length]

    disks = Disks(nursery, cache_bytes=limit, block_cache_bytes=limit)
    for inode in range(1, 50):
        state, content = random_file(disks, inode)
        for _ in range(3):
            start, end = sorted(disks.random.sample(range(SIZE + 1), 2))
            out = bytearray(b"x" * disks.random.choice([end - start, SIZE]))
            await disks.reader.segments.read_range(state, 0, start, end, memoryview(out))
            assert out[: end - start] == content[start:end]
        reused = bytearray(b"x" * (SIZE + 100))
        await disks.reader.fill_base(state, 0, reused)
        assert reused == content + bytes(100)
        async with trio.open_nursery() as readers:
            for _ in range(6):
                readers.start_soon(check, disks.random.randrange(SIZE), 1 << disks.random.randrange(20))
        pattern, step = ReadPattern(), SIZE // 4
        read = [await disks.read(state, pattern, start, step) for start in range(0, SIZE, step)]
        assert b"".join(read) == content


@pytest.mark.parametrize("first", [0, FILE_MAP_PAGE_DEFAULT])
async def test_a_packed_tail_is_read_ahead_with_one_request_and_without_its_pack(nursery, first):
    disks, tail, step = Disks(nursery), 48 << 10, 16 << 10
    packed, tails = disks.stripe(overlay_index(page_of(first), PACK_NUMBER))
    for number in range(5):
        reply = empty_map(number + 1, (first + 1) * SIZE + tail, first)
        stripe, data = disks.stripe(first)
        reply.stripes.extend([stripe, packed])
        reply.patches.add(index=first + 1, packed=pack([(0, tail, PACK_NUMBER, number * tail)]))
        state, pattern, content = InodeState.of_map(reply, ()), ReadPattern(), data + tails[number * tail :]
        before = len(disks.requests)
        for start in range(0, SIZE + tail, step):
            if start == SIZE and number > 1:  # the first two files have earned it
                await trio.testing.wait_all_tasks_blocked()
                assert (packed.stripe_id, tail) in disks.requests[before:]
            assert await disks.read(state, pattern, first * SIZE + start, step) == content[start:][:step]
    assert [length for each, length in disks.requests if each == packed.stripe_id] == [step] * 6 + [tail] * 3


async def test_readers_that_share_the_cache_fetch_each_byte_once(nursery, autojump_clock):
    disks, count, step, fetched = Disks(nursery), 24, SIZE // 4, []
    shape = {"k": K, "chunk_length_bytes": SIZE // K, "length_bytes": SIZE, "valid_bytes": SIZE}

    async def read_full(_inode, _stripe, out):
        fetched.append(len(out))
        await trio.sleep(disks.random.expovariate(30))

    async def read_range(inode, stripe, _start, _end, out):
        await read_full(inode, stripe, out)

    async def read_film(inode):
        reply, pattern = empty_map(inode, count * SIZE), ReadPattern()
        reply.stripes.extend(Stripe(index=n, stripe_id=inode * count + n, **shape) for n in range(count))
        state = InodeState.of_map(reply, ())
        for start in range(0, count * SIZE, step):
            await disks.read(state, pattern, start, step)
            await trio.sleep(0.0005)

    disks.read_full, disks.read_range = read_full, read_range
    async with trio.open_nursery() as readers:
        for inode in range(1, 5):
            readers.start_soon(read_film, inode)
    assert sum(fetched) == 4 * count * SIZE
    assert fetched.count(SIZE) > 2 * count


def patched_file(disks, patch_bytes, count):
    """A file that has grown by `count` patches, each in an overlay of its own."""
    reply, content = empty_map(1, count * patch_bytes), b""
    for number in range(1, count + 1):
        overlay, data = disks.stripe(overlay_index(0, number), patch_bytes)
        reply.stripes.append(overlay)
        for part in split_range(len(content), patch_bytes, SIZE):
            at = part.index * SIZE + part.start_bytes - len(content)
            reply.patches.add(
                index=part.index, packed=pack([(part.start_bytes, part.length_bytes, number, at)])
            )
        content += data
    return reply, content


async def test_a_file_of_patches_is_read_ahead_and_costs_what_it_holds_across_recalls(nursery):
    disks, pattern, step, waits = Disks(nursery), ReadPattern(), SIZE // 4, 0
    reply, content = patched_file(disks, 100_032, 120)
    state = InodeState.of_map(reply, ())
    for start in range(0, len(content), step):
        index, within = divmod(start, SIZE)
        waits += disks.reader.in_memory(state, state.segments(index, within, within + step)) is None
        assert await disks.read(state, pattern, start, step) == content[start : start + step]
        state.drop_map()
        state.adopt_map(reply)
        again = max(0, start - 2 * step)  # the kernel has lost its pages
        assert await disks.read(state, pattern, again, step) == content[again : again + step]
        await trio.testing.wait_all_tasks_blocked()
    assert disks.read_bytes <= 1.02 * len(content)
    assert waits <= (2 << 20) // step


async def test_remembered_pieces_are_merged_without_a_read_after_a_close_and_a_scan(nursery):
    disks = Disks(nursery)
    reply, content = patched_file(disks, SIZE // 4, 4)
    for overlay in reply.stripes:
        disks.reader.segments.remember(overlay, memoryview(disks.kept[overlay.stripe_id]))
    film = empty_map(2, 40 * SIZE)
    film.stripes.extend(disks.stripe(index)[0] for index in range(40))
    await disks.read(InodeState.of_map(film, ()), ReadPattern(), 0, 40 * SIZE)
    disks.cache.closed(1)
    disks.requests.clear()
    await disks.reader.fill_base(InodeState.of_map(reply, ()), 0, merged := bytearray(SIZE))
    assert (merged, disks.requests) == (content, [])
    assert disks.cache.streams.used_bytes <= 16 * SIZE


async def test_a_file_that_is_opened_again_is_not_fetched_again_until_the_cache_is_idle(
    nursery, autojump_clock
):
    disks, reply = Disks(nursery), empty_map(1, 8 * SIZE)
    nursery.start_soon(disks.cache.run)
    stripes = [disks.stripe(index) for index in range(8)]
    reply.stripes.extend(stripe for stripe, _ in stripes)
    content = b"".join(data for _, data in stripes)
    for _ in range(5):
        assert await disks.read(InodeState.of_map(reply, ()), ReadPattern(), 0, 8 * SIZE) == content
        disks.cache.closed(1)
        await trio.sleep(0.7 * IDLE_S)
    assert disks.read_bytes == len(content)
    await trio.sleep(2 * IDLE_S)
    assert disks.cache.streams.used_bytes == 0


async def test_a_read_outlives_the_cancelled_read_whose_fetch_it_shared(nursery, autojump_clock):
    disks, reply = Disks(nursery), empty_map(1, SIZE)
    stripe, data = disks.stripe(0)
    reply.stripes.append(stripe)
    state, read_full = InodeState.of_map(reply, ()), disks.read_full

    async def slowly(*args):
        await trio.sleep(10)
        await read_full(*args)

    async def impatient():
        with trio.move_on_after(2):
            await disks.read(state, ReadPattern(), 0, SIZE)

    disks.read_full = slowly
    nursery.start_soon(impatient)
    await trio.sleep(1)
    assert await disks.read(state, ReadPattern(), 5, 100) == data[5:105]
    assert trio.current_time() == 2


async def test_a_failed_read_ahead_fails_only_the_reads_whose_own_chunk_is_offline(nursery, autojump_clock):
    disks, reply, pattern, step = Disks(nursery), empty_map(1, SIZE), ReadPattern(), SIZE // K // 2
    stripe, data = disks.stripe(0)
    reply.stripes.append(stripe)
    state, read_range = InodeState.of_map(reply, ()), disks.read_range

    async def fail(*_):
        await trio.sleep(4)
        raise ChunksOfflineError("only the first chunk can be read")

    disks.read_full = fail
    disks.read_range = lambda *args: (fail if args[2] else read_range)(*args)
    pattern.expect(0, SIZE)
    assert await disks.read(state, pattern, 0, 2 * step) == data[: 2 * step]
    with pytest.raises(ChunksOfflineError):
        await disks.read(state, pattern, 2 * step, step)


@pytest.mark.parametrize("limit", [0, SIZE, 4 * SIZE])
async def test_failures_cancellations_and_evictions_leave_right_bytes_and_no_fetch(
    nursery, autojump_clock, limit
):
    disks = Disks(nursery, cache_bytes=limit, block_cache_bytes=limit // 8)
    random, files, done = disks.random, [random_file(disks, inode) for inode in range(1, 7)], []

    def unreliable(read):
        async def call(*args):
            await trio.sleep(random.expovariate(1))
            if random.random() < 0.05:
                raise ChunksOfflineError("a node is gone")
            found = await read(*args)
            await trio.sleep(random.expovariate(1))
            return found

        return call

    async def read_runs():
        for _ in range(40):
            (state, content), pattern = random.choice(files), ReadPattern()
            first, step = random.choice([0, random.randrange(SIZE)]), random.choice([50_000, 200_000])
            if random.random() < 0.5:
                pattern.expect(first, SIZE)
            with trio.move_on_after(random.expovariate(0.1)), suppress(ChunksOfflineError):
                for start in range(first, SIZE, step):
                    assert await disks.read(state, pattern, start, step) == content[start : start + step]
                    done.append(start)
            if random.random() < 0.3:
                disks.cache.closed(state.inode)

    disks.read_full, disks.read_range = unreliable(disks.read_full), unreliable(disks.read_range)
    async with trio.open_nursery() as readers:
        for _ in range(8):
            readers.start_soon(read_runs)
    await trio.sleep(1000)
    left = [each for stripe_id in disks.kept for each in disks.cache.find(stripe_id, 0, SIZE)]
    assert len(done) > 300
    assert not [each for each in left if each.fetching or each.users or each.has_failed]
    disks.cache.clear()
    assert disks.cache.streams.used_bytes == disks.cache.blocks.used_bytes == 0
