"""What a mirror reads and sends of a file that is written like a database's."""

import os
from collections import Counter
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock

import pytest

from tests.support.run.sampling import rounds
from tests.unit.node.space_world import STRIPE_BYTES
from tests.unit.workers.mirror_world import SHARE, mirrored, mock_connection, records_sent
from tests.unit.workers.test_inline_drain import _inline_only  # noqa: F401 - a fixture
from wormfs.core.errors import TooFewChunksError
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES, FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.records import Span
from wormfs.fs.replication.base_file import BaseFile
from wormfs.master.snapshots import comparing
from wormfs.metadata.state.snapshots import SnapshotRows
from wormfs.rpc.v1.mirror_link_pb2 import LinkAnswer

pytestmark = pytest.mark.timeout(120)
STRIPES = 12


class Table:
    """A file of a mirrored share, and the target's copy of it."""

    def __init__(self, it, inode, since):
        self.it, self.world, self.inode, self.since = it, it.world, inode, since
        self.copy = bytearray(self.world.files[inode])

    async def scatter(self):
        """Twenty writes to each stripe. Returns their ranges."""
        spans = [Span(at + 7, 100) for at in range(0, STRIPES * STRIPE_BYTES, STRIPE_BYTES // 20)][:-1]
        for offset, length in spans:
            await self.world.write(self.inode, offset, os.urandom(length))
        return spans

    async def drain(self):
        await self.world.closed()
        await self.world.drain()

    async def round(self, start_bytes=0):
        """Returns the ranges that crossed the link. `reads` has the id of the stripe of each read."""
        await self.world.closed()
        new, content = await self.it.site.take(SHARE), self.world.other.stripe_content
        connection = mock_connection()
        answer = LinkAnswer(place={"change": 0, "offset_bytes": start_bytes})
        self.copy[:start_bytes] = self.world.files[self.inode][:start_bytes]
        with pytest.MonkeyPatch.context() as patch:
            spies = {name: AsyncMock(wraps=getattr(content, name)) for name in ("read_whole", "read_range")}
            for name, spy in spies.items():
                patch.setattr(content, name, spy)
            await self.it.keeper.source._send(SHARE, connection, self.since, new, answer)
        self.since = new
        self.reads = [call.args[1].stripe_id for spy in spies.values() for call in spy.call_args_list]
        self.data_bytes, self.read_bytes = 0, Counter()
        for call in spies["read_whole"].call_args_list:
            self.read_bytes[call.args[1].stripe_id] += call.args[1].length_bytes
        for _, stripe, start, end, _ in [call.args for call in spies["read_range"].call_args_list]:
            self.read_bytes[stripe.stripe_id] += end - start
        expected, sent = self.world.files[self.inode], []
        self.copy = self.copy[: len(expected)].ljust(len(expected), b"\0")
        for record in records_sent(connection):
            if data := record.content.data or bytes(record.content.zero_bytes):
                self.data_bytes += len(record.content.data)
                sent.append(span := Span(record.content.offset_bytes, len(data)))
                self.copy[span.offset_bytes : span.end_bytes] = data
        assert self.copy == expected
        return sent


@pytest.fixture
def _pieces_are_stripes(monkeypatch):
    for name in ("_SCATTERED_BYTES", "_MIRRORED_BYTES"):
        monkeypatch.setattr(f"wormfs.fs.replication.content_source.{name}", STRIPE_BYTES)


@asynccontextmanager
async def table(folder, encrypted=False, **settings):
    async with mirrored(folder, 0, encrypted, **settings) as it:
        text = os.urandom(STRIPES * STRIPE_BYTES // 2).hex().encode()
        inode = await it.world.make(text, it.site.share(SHARE).inode)
        await it.world.closed()
        yield Table(it, inode, await it.site.take(SHARE))


async def test_scattered_writes_are_read_together_and_no_stripe_under_them(tmp_path):
    async with table(tmp_path) as it:
        under = {each.stripe_id for each in it.world.node.stripes(it.inode)}
        spans = await it.scatter()
        await it.drain()
        assert await it.round() == spans
        assert len(it.reads) == 1
        assert under.isdisjoint(it.reads)


async def test_holes_between_new_writes_do_not_cross_as_data(tmp_path):
    async with table(tmp_path) as it:
        await it.world.truncate(it.inode, 100)
        await it.world.truncate(it.inode, STRIPES * STRIPE_BYTES)
        offsets = range(5000, STRIPES * STRIPE_BYTES, 100_000)
        for offset in offsets:
            await it.world.write(it.inode, offset, b"x" * 1000)
        await it.round()
        assert it.data_bytes < STRIPES * STRIPE_BYTES // 8  # whole blocks, and zeros that are too few


async def test_a_transfer_resumes_within_a_scattered_write(tmp_path):
    async with table(tmp_path) as it:
        spans = await it.scatter()
        await it.drain()
        start_bytes = spans[30].offset_bytes + 40
        assert await it.round(start_bytes) == [Span(start_bytes, 60), *spans[31:]]


async def test_a_file_grows_into_the_next_page_of_its_map(tmp_path):
    async with table(tmp_path) as it:
        for distance in (50, 5000, 9000):
            spans = [
                Span(FILE_MAP_PAGE_DEFAULT * STRIPE_BYTES + at, 100) for at in (-distance - 200, distance)
            ]
            for offset, _ in spans:
                await it.world.write(it.inode, offset, b"x" * 100)
            assert await it.round() == spans
            await it.drain()


async def test_writes_do_not_cross_again_when_they_are_drained(tmp_path):
    async with table(tmp_path) as it:
        spans = await it.scatter()
        assert await it.round() == spans
        await it.world.write(it.inode, 500, b"new")
        await it.drain()
        assert await it.round() == [Span(500, 3)]


async def test_a_patch_differs_if_its_pack_is_another_one(tmp_path):
    async with table(tmp_path) as it:
        for data in (b"a" * 3000, b"b" * 3000):
            await it.world.truncate(it.inode, 0)
            await it.world.write(it.inode, 0, data)
            await it.world.truncate(it.inode, 200_000)
            await it.drain()
            assert len(it.world.node.stripes(it.inode)) == 1
            await it.round()
        assert it.copy[:3001] == b"b" * 3000 + b"\0"


@pytest.mark.usefixtures("_pieces_are_stripes")
async def test_only_the_rewritten_stripe_is_read(tmp_path):
    async with table(tmp_path) as it:
        old = it.world.node.stripes(it.inode)[0]
        await it.world.write(it.inode, 0, b"x" * 4096 + it.world.files[it.inode][4096:STRIPE_BYTES])
        assert await it.round() == [Span(0, 4096)]
        assert sorted(it.reads) == [old.stripe_id, it.world.node.stripes(it.inode)[0].stripe_id]


@pytest.mark.usefixtures("_pieces_are_stripes")
async def test_of_a_replaced_range_only_samples_of_the_old_bytes_are_read(tmp_path):
    async with table(tmp_path) as it:
        old = {each.stripe_id for each in it.world.node.stripes(it.inode)}
        await it.world.write(it.inode, 0, os.urandom(STRIPES * STRIPE_BYTES))
        await it.round()
        assert it.data_bytes == STRIPES * STRIPE_BYTES
        assert sum(it.read_bytes[each] for each in old) == STRIPE_BYTES + (STRIPES - 1) * CHECKSUM_BLOCK_BYTES


@pytest.mark.usefixtures("_pieces_are_stripes")
async def test_equal_bytes_after_a_replaced_range_do_not_cross(tmp_path):
    async with table(tmp_path) as it:
        new = os.urandom(4 * STRIPE_BYTES + 8192)
        await it.world.write(it.inode, 0, new + it.world.files[it.inode][len(new) :])
        await it.round()
        assert it.data_bytes == len(new)


@pytest.mark.usefixtures("_pieces_are_stripes")
async def test_misleading_samples_cost_a_limited_number_of_pieces(tmp_path, monkeypatch):
    monkeypatch.setattr("wormfs.fs.replication.base_file.SAMPLED_PIECES", 3)
    async with table(tmp_path) as it:
        new = bytearray(os.urandom(STRIPE_BYTES) + it.world.files[it.inode][STRIPE_BYTES:])
        new[STRIPE_BYTES - 1 :: STRIPE_BYTES] = b"!" * STRIPES
        await it.world.write(it.inode, 0, bytes(new))
        await it.round()
        assert it.data_bytes == 4 * STRIPE_BYTES + (STRIPES - 4) * 4096


async def test_samples_of_a_lost_stripe_are_tried_once():
    piece, lost, tries = 8192, 6 * 8192 - 1, []

    async def read_scattered(spans):
        if any(each.offset_bytes <= lost < each.end_bytes for each in spans):
            tries.append(len(spans))
            raise TooFewChunksError("lost")
        return [bytes(each.length_bytes) for each in spans]

    base = BaseFile(AsyncMock(read_scattered=read_scattered))
    for offset in range(0, 10 * piece, piece):
        assert await base.compare_next(Span(offset, piece), b"x" * piece, 10 * piece) == [(0, piece)]
    assert tries == [9, 1]  # the samples, and then the piece itself


@pytest.mark.parametrize("trouble", [{"side_effect": TooFewChunksError("moved")}, {"return_value": None}])
async def test_ranges_are_read_one_by_one_if_the_map_is_out_of_date(tmp_path, trouble):
    async with table(tmp_path) as it:
        it.world.other.reader.segments.read_scattered = failing = AsyncMock(**trouble)
        spans = await it.scatter()
        await it.drain()
        assert await it.round() == spans
        failing.assert_called_once()


@pytest.mark.usefixtures("_pieces_are_stripes")
@pytest.mark.parametrize("seed", range(rounds(3, 40)))
async def test_the_copy_follows_any_writes(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(comparing, "PIECES_MAX", 3 if seed % 2 else 1000)
    settings = {"compression": "zstd"} if seed % 4 < 2 else {}
    async with table(tmp_path, encrypted=seed % 3 == 2, **settings) as it:
        assert {bool(each.compressed_bytes) for each in it.world.node.stripes(it.inode)} == {bool(settings)}
        (random := it.world.random).seed(seed)
        for _ in range(80):
            choice, near = random.randrange(12), random.randrange(1, STRIPES) * STRIPE_BYTES
            if choice < 8:
                length = random.choice([1, 900, 3000, 3000, STRIPE_BYTES + 5000, 4 * STRIPE_BYTES])
                data = random.randbytes(length).hex().encode()[:length] if choice else bytes(length)
                await it.world.write(it.inode, near + random.randrange(-4000, 4000), data)
            elif choice == 8:
                await it.world.truncate(it.inode, near + 2 * STRIPE_BYTES + random.randrange(-4000, 4000))
            elif choice == 9:
                await it.drain()
                await it.world.repack()
            else:
                await it.round()
        await it.round()


async def test_a_state_that_is_opened_again_knows_which_inodes_snapshots_may_have(tmp_path):
    async with table(tmp_path) as it:
        state = it.world.node.machine.keeper.identity
        (again := SnapshotRows(state.connection, state.head)).load()
        assert again.last_inode == state.snapshots.last_inode >= it.inode
