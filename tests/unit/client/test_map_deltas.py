"""A page of a map that is fetched again costs what has changed, and a map has a bound in memory."""

import os
from random import Random

import pytest

from tests.unit.client.chunk_stand_in import STRIPE_BYTES, Stripes, add_disks
from tests.unit.client.masters import masters
from wormfs.client.content import inode_state
from wormfs.core.errors import InlineChecksumError
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT, ROOT_INODE
from wormfs.rpc.map_deltas import KnownPages, SentPages
from wormfs.rpc.v1.metadata_pb2 import FileMapReply, GetFileMapRequest
from wormfs.rpc.v1.types_pb2 import Attributes

pytestmark = pytest.mark.timeout(60)
PAGE_BYTES = FILE_MAP_PAGE_DEFAULT * STRIPE_BYTES


def page_of(lists, inode=1):
    stripes, patches, extents = (sorted(each.items()) for each in lists)
    return FileMapReply(
        attributes={"inode": inode},
        stripes=[{"index": key, "seal": data, "policy": other} for key, (data, other) in stripes],
        patches=[{"index": key, "packed": data} for key, (data, _) in patches],
        extents=[
            {"offset_bytes": key * 2000, "data": data, "checksum": other} for key, (data, other) in extents
        ],
    )


def travelled(master, page, client):
    """The length of the reply, from which the client must get the same page."""
    reply, request = FileMapReply.FromString(page.SerializeToString()), GetFileMapRequest()
    base = client.name_in(request)
    master.shorten(reply, request)
    length = len(wire := reply.SerializeToString())
    client.complete(reply := FileMapReply.FromString(wire), base)
    page.digest = reply.digest
    assert reply == page
    return length


@pytest.mark.parametrize("seed", range(5))
def test_any_change_gives_the_same_page_and_costs_little(seed):
    random, master = Random(seed), SentPages()
    lists = [{key: (random.randbytes(300), 0) for key in range(0, 20, 2)} for _ in range(3)]
    travelled(master, page_of(lists), known := KnownPages())
    for _ in range(200):
        items, key = random.choice(lists), random.randrange(20)
        data, other = items.pop(key, (b"new", 0))
        choices = [
            (data + b"more", other),
            (data[1:] or b"x", other),
            (data[:-1] or b"x", other),
            (data, other + 1),
        ]
        if random.random() < 0.9:
            items[key] = random.choice(choices)
        length = travelled(master, page_of(lists), known)
        assert length < len(data) + 80


def test_a_write_into_a_long_extent_costs_its_block():
    master, data = SentPages(), Random(1).randbytes(60_000)
    travelled(master, FileMapReply(extents=[{"data": data, "checksum": 1}]), known := KnownPages())
    cut = [(0, data[:30_000]), (30_000, b"new"), (30_003, data[30_003:])]
    page = FileMapReply(extents=[{"offset_bytes": at, "data": each, "checksum": 2} for at, each in cut])
    assert travelled(master, page, known) < 4096 + 150


@pytest.mark.parametrize("is_restarted", [False, True])
def test_inline_data_does_not_travel_back_to_its_writer(is_restarted):
    master, known, random = SentPages(), KnownPages(), Random(1)
    travelled(master, FileMapReply(extents=[{"offset_bytes": 50_000, "data": bytes(1000)}]), known)
    page = FileMapReply(
        extents=[{"offset_bytes": at, "data": random.randbytes(9000)} for at in (5, 9005, 20_000)]
    )
    known.committed(0, page.extents[:2])
    assert 9000 < travelled(SentPages() if is_restarted else master, page, known) < 9300


def test_ciphertext_that_is_longer_than_its_block_does_not_reach_into_the_next():
    master, known, random = SentPages(), KnownPages(), Random(1)
    for _ in range(2):
        extents = [
            {"offset_bytes": at, "data": random.randbytes(4140), "sealed_bytes": 4096} for at in (0, 4096)
        ]
        travelled(master, FileMapReply(extents=extents), known)


def test_a_page_that_the_master_does_not_know_for_this_file_is_sent_whole():
    master, lists = SentPages(), [{}, {}, {0: (bytes(1000), 0)}]
    whole = travelled(master, page_of(lists), known := KnownPages())
    assert travelled(SentPages(), page_of(lists), known) == whole
    assert travelled(master, page_of(lists, inode=2), known) == whole


@pytest.mark.parametrize("is_older_master", [False, True])
async def test_a_log_that_another_mount_follows_costs_its_lines(tmp_path, monkeypatch, is_older_master):
    lengths, shorten, random = [], SentPages.shorten, Random(1)

    def counted(pages, reply, known):
        if not is_older_master:
            shorten(pages, reply, known)
        lengths.append(reply.ByteSize())

    monkeypatch.setattr(SentPages, "shorten", counted)
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        _, log = await one.fs.create(ROOT_INODE, b"log", 0o100644, 0, 0, os.O_WRONLY)
        tail = await two.fs.open(log.inode, os.O_RDONLY)
        for at in range(0, 20_000, 200):
            await one.fs.write(log, at, line := random.randbytes(200))
            assert bytes(await two.fs.read(tail, at, 4096)) == line
    assert len(lengths) > 190  # the writer fetches the page, too, with its lease
    assert (max(lengths[20:]) < 400) != is_older_master


async def test_a_file_that_is_opened_for_each_line_costs_its_lines(tmp_path, monkeypatch):
    lengths, shorten, content = [], SentPages.shorten, b""

    def counted(pages, reply, known):
        shorten(pages, reply, known)
        lengths.append(reply.ByteSize())

    monkeypatch.setattr(SentPages, "shorten", counted)
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        inode = (await one.fs.make_node(ROOT_INODE, b"log", 0o100644, 0, 0)).attributes.inode
        for fs in [one.fs, two.fs] * 20:
            handle = await fs.open(inode, os.O_RDWR | os.O_APPEND)
            assert bytes(await fs.read(handle, 0, 1 << 16)) == content
            await fs.write(handle, len(content), line := os.urandom(100))
            await fs.release(handle)
            content += line
    assert len(lengths) >= 35
    assert max(lengths[10:]) < 400


async def test_inline_data_that_was_damaged_on_its_way_is_not_the_base_of_a_delta(tmp_path, monkeypatch):
    shorten = SentPages.shorten

    def damaging(pages, reply, known):
        del known.own_blocks[:]
        shorten(pages, reply, known)
        reply.extents[0].data = bytes(1000)

    async with masters(tmp_path) as made, made.mount("one") as one:
        _, handle = await one.fs.create(ROOT_INODE, b"f", 0o100644, 0, 0, os.O_RDWR)
        await one.fs.write(handle, 0, b"x" * 1000)
        await one.fs.fsync(handle)
        handle.state.drop_map()
        with monkeypatch.context() as patch, pytest.raises(InlineChecksumError):  # noqa: PT012
            patch.setattr(SentPages, "shorten", damaging)
            await one.fs.read(handle, 0, 1000)
        assert bytes(await one.fs.read(handle, 0, 1000)) == b"x" * 1000


async def test_a_long_map_is_read_and_written_within_its_bound(tmp_path, monkeypatch):
    monkeypatch.setattr(inode_state, "PAGES_MAX", 3)
    async with masters(tmp_path) as made, made.mount("one") as one:
        add_disks(made)
        Stripes().serve(one.fs)
        _, handle = await one.fs.create(ROOT_INODE, b"f", 0o100644, 0, 0, os.O_RDWR)
        state, pages = handle.state, range(8)
        for page in pages:
            await one.fs.write(handle, page * PAGE_BYTES, bytes([page]) * STRIPE_BYTES)
            await one.fs.fsync(handle)
        for page in pages:
            await one.fs.write(handle, page * PAGE_BYTES + 1, b"x")
        assert all(state.has_map(index) for index in state.dirty)
        await one.fs.fsync(handle)
        state.drop_map()
        for page in [*pages, *pages]:
            assert bytes(await one.fs.read(handle, page * PAGE_BYTES, 3)) == bytes([page, ord("x"), page])
            assert max(len(state.pages), len(state.stripes), len(state.inline)) <= 3


def test_the_map_of_a_full_tebibyte_stays_within_its_bound():
    stripe_bytes, kept = 4 << 20, inode_state.PAGES_MAX * FILE_MAP_PAGE_DEFAULT
    attributes = Attributes(inode=7, size_bytes=1 << 40, stripe_size_bytes=stripe_bytes)
    state, count = inode_state.InodeState(attributes), attributes.size_bytes // stripe_bytes
    for first in range(0, count, FILE_MAP_PAGE_DEFAULT):
        stripes = [{"index": first + each} for each in range(FILE_MAP_PAGE_DEFAULT)]
        state.adopt_map(FileMapReply(first_index=first, count=len(stripes), stripes=stripes))
        assert len(state.stripes) <= kept
    assert sorted(state.stripes) == list(range(count - kept, count))
    assert kept <= count // 8
