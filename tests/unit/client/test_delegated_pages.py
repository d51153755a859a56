"""A mount holds a large directory with only some pages of its names."""

import stat
from contextlib import asynccontextmanager
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.unit.client.masters import masters
from tests.unit.client.test_delegated_operations import Site, mkdir
from wormfs.client.caches import misses
from wormfs.client.caches.held_state import HeldDirectory
from wormfs.client.delegated import grants
from wormfs.core.errors import ExistsError, NotEmptyError, NotFoundError
from wormfs.core.limits import NAMES_END, ROOT_INODE
from wormfs.core.namespace.renaming import RENAME_NOREPLACE
from wormfs.master import takeover
from wormfs.rpc.methods import METADATA_TAKE_EXCLUSIVE
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2

pytestmark = pytest.mark.timeout(60)
FILE = stat.S_IFREG | 0o644
PAGE = 20
NAMES = [b"%04d" % number for number in range(10 * PAGE)]


@asynccontextmanager
async def large(tmp_path, monkeypatch, names=NAMES, page=PAGE):
    """A folder with these names, of which neither mount has a lease. Yields the other's kernel, too."""
    monkeypatch.setattr(takeover, "EXCLUSIVE_PAGE_MAX", page)
    async with masters(tmp_path) as made, made.mount("holder") as holder, made.mount("other") as other:

        def make(parent, name, mode):
            request = filesystem_pb2.MakeNodeRequest(parent=parent, name=name, mode=mode, exclusive=True)
            return made.machine.execute(request).reply.attributes.inode

        folder = make(ROOT_INODE, b"folder", stat.S_IFDIR | 0o755)
        with made.machine.together():
            for name in names:
                make(folder, name, FILE)
        yield Site(made, holder.fs, other.fs, folder), other.kernel


async def listed(fs, folder):
    return (await fs.readdir(folder, b"", 10_000)).names


async def hold_first_page(site):
    for name in NAMES[:2]:
        await site.fs.unlink(site.folder, name)
    held = site.fs.caches.holdings.directory(site.folder)
    assert list(held.names) == NAMES[2 : PAGE + 1]
    return held


@pytest.mark.parametrize("names", [NAMES, NAMES[::-1]], ids=["ascending", "descending"])
async def test_a_directory_is_emptied_with_one_request_for_each_page(tmp_path, monkeypatch, names):
    async with large(tmp_path, monkeypatch) as (site, _):
        for name in names:
            await site.fs.unlink(site.folder, name)
        assert site.waited() == {"Unlink": 1}
        assert site.made.asked["TakeExclusive"] == 10
        assert site.fs.caches.holdings.directory(site.folder).is_whole
        await site.other.rmdir(ROOT_INODE, b"folder")


async def test_a_reader_gives_way_for_each_page_before_its_names_change(tmp_path, monkeypatch):
    async with large(tmp_path, monkeypatch) as (site, kernel):
        await listed(site.other, site.folder)
        await site.fs.unlink(site.folder, NAMES[0])
        for name in NAMES[1:]:
            await site.fs.unlink(site.folder, name)
            assert name in kernel.expired[-1].names
        assert site.waited() == {"Unlink": 1}
        assert len(kernel.expired) == 10
        assert await listed(site.other, site.folder) == []


async def test_a_reader_that_gave_way_still_hears_of_names_on_other_pages(tmp_path, monkeypatch):
    async with large(tmp_path, monkeypatch) as (site, kernel):
        await listed(site.other, site.folder)
        await hold_first_page(site)
        dropped = []

        async def invalidate_entry(_, name):
            dropped.append(name)

        kernel.invalidate_entry, kernel.may_cache_names_of = invalidate_entry, lambda *_: True
        await site.fs.unlink(site.folder, NAMES[-1])
        assert dropped == [NAMES[-1]]


async def test_a_page_that_a_reader_keeps_is_not_granted(tmp_path, monkeypatch):
    async with large(tmp_path, monkeypatch) as (site, kernel):
        await site.other.lookup(site.folder, NAMES[-1])
        await hold_first_page(site)
        kernel.keeps = [site.folder]
        for name in NAMES[2 : 2 * PAGE + 1]:
            await site.fs.unlink(site.folder, name)
        assert site.waited()["Unlink"] == 1 + PAGE
        assert site.made.asked["TakeExclusive"] == 3


async def test_names_outside_the_pages_are_not_taken_for_missing(tmp_path, monkeypatch):
    async with large(tmp_path, monkeypatch) as (site, _):
        fs, folder = site.fs, site.folder
        await hold_first_page(site)
        site.made.asked.clear()
        with pytest.raises(NotFoundError):
            await fs.lookup(folder, NAMES[5] + b"x")
        assert site.waited() == {}
        await fs.lookup(folder, NAMES[100])
        with pytest.raises(ExistsError):
            await fs.make_node(folder, NAMES[120], FILE, 0, 0)
        with pytest.raises(ExistsError):
            await fs.rename(folder, NAMES[5], folder, NAMES[140], RENAME_NOREPLACE)
        assert await listed(fs, folder) == NAMES[2:]


async def test_renames_lead_into_and_out_of_a_page(tmp_path, monkeypatch):
    async with large(tmp_path, monkeypatch) as (site, _):
        fs, folder = site.fs, site.folder
        held = await hold_first_page(site)
        inode = held.names[NAMES[5]]
        await fs.rename(folder, NAMES[5], folder, NAMES[150], 0)
        await fs.rename(folder, NAMES[150], folder, NAMES[6], 0)
        assert site.waited()["Rename"] == 2
        assert fs.caches.holdings.directory(folder).names[NAMES[6]] == inode
        for each in (fs, site.other):
            assert (await each.lookup(folder, NAMES[6])).attributes.inode == inode
            for name in (NAMES[5], NAMES[150]):
                with pytest.raises(NotFoundError):
                    await each.lookup(folder, name)


async def test_a_directory_whose_known_names_are_gone_is_not_empty(tmp_path, monkeypatch):
    async with large(tmp_path, monkeypatch) as (site, _):
        fs = site.fs
        for name in (b"first", b"empty"):  # now it holds the root
            await mkdir(fs, ROOT_INODE, name)
        for name in list((await hold_first_page(site)).names):
            await fs.unlink(site.folder, name)
        assert fs.caches.holdings.directory(site.folder).names == {}
        with pytest.raises(NotEmptyError):
            await fs.rmdir(ROOT_INODE, b"folder")
        with pytest.raises(NotEmptyError):
            await fs.rename(ROOT_INODE, b"empty", ROOT_INODE, b"folder", 0)
        assert await listed(fs, site.folder) == NAMES[PAGE + 1 :]


async def test_modes_of_listed_files_are_changed_by_pages(tmp_path, monkeypatch):
    async with large(tmp_path, monkeypatch) as (site, _):
        for _, entry in (await site.fs.readdir(site.folder, b"", 1000)).entries:
            await site.fs.setattr(entry.attributes.inode, mode=0o600)
        assert site.waited() == {"SetAttr": 1}
        page = await site.other.readdir(site.folder, b"", 1000)
        assert {each.mode for each in page.attributes} == {stat.S_IFREG | 0o600}


async def test_a_directory_outgrows_the_memory_for_names_and_is_emptied_again(tmp_path, monkeypatch):
    for limit, value in {"ROWS_MAX": 40, "NAMES_MAX": 100, "GRANTED_NUMBERS_MAX": 64}.items():
        monkeypatch.setattr(grants, limit, value)
    async with large(tmp_path, monkeypatch, names=(), page=50) as (site, _):
        names = [b"%04d" % number for number in range(400)]
        for name in names:
            await site.fs.make_node(site.folder, name, FILE, 0, 0)
            held = site.fs.caches.holdings.directory(site.folder)
            assert held is None or len(held.names) <= 100 + 64
        for name in names:
            await site.fs.unlink(site.folder, name)
        assert sum(site.waited().values()) <= len(names) // 16
        assert await listed(site.other, site.folder) == []


async def test_names_that_come_in_pages_count_towards_the_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(grants, "NAMES_MAX", 100)
    names = [b"%04d" % number for number in range(400)]
    async with large(tmp_path, monkeypatch, names=names, page=50) as (site, _):
        counts = []
        for name in names:
            await site.fs.setattr((await site.fs.lookup(site.folder, name)).attributes.inode, mode=0o600)
            if held := site.fs.caches.holdings.directory(site.folder):
                counts.append(len(held.names))
        assert 0 < max(counts) <= 100


def test_random_names_in_a_huge_directory_cost_few_pages():
    counts, cost = misses.Misses(), 0
    for number in range(10_000):
        if counts.is_due(7, 0.0, makes=False, is_held=number > 1):
            request = metadata_pb2.TakeExclusiveRequest()
            counts.fill(request, 7, 0.0)
            names = request.page.names_max
            counts.paid(request, metadata_pb2.TakeExclusiveReply(entries=[{}] * names, is_large=True), names)
            cost += names + misses.NAMES_PER_CHANGE
    assert cost / misses.NAMES_PER_CHANGE < 0.01 * 10_000


async def test_random_changes_agree_with_a_plain_set_of_names(tmp_path, monkeypatch):
    monkeypatch.setattr(misses, "ASK_EVERY", 5)
    async with large(tmp_path, monkeypatch, NAMES[::2], page=3) as (site, _):
        fs, folder, names, random = site.fs, site.folder, set(NAMES[::2]), Random(1)
        for _ in range(300):
            name, new_name = random.sample(NAMES, 2)
            if name not in names:
                with pytest.raises(NotFoundError):
                    await fs.lookup(folder, name)
                await fs.make_node(folder, name, FILE, 0, 0)
            elif random.random() < 0.5:
                await fs.unlink(folder, name)
            else:
                await fs.rename(folder, name, folder, new_name, 0)
                names.add(new_name)
            names ^= {name}
        assert fs.session.delegated.count > 50
        assert await listed(site.other, folder) == sorted(names)


async def test_the_master_limits_a_page_and_gives_none_to_an_older_mount(tmp_path, monkeypatch):
    async with large(tmp_path, monkeypatch) as (site, _):
        request = metadata_pb2.TakeExclusiveRequest(inode=site.folder, names_max=2**32 - 1)
        reply = await site.fs.session.link.ask_now(METADATA_TAKE_EXCLUSIVE, lambda: request)
        assert not reply.HasField("directory")
        request.page.name, request.page.names_max = NAMES[50], 2**32 - 1
        reply = await site.fs.session.link.ask_now(METADATA_TAKE_EXCLUSIVE, lambda: request)
        assert [each.name for each in reply.entries] == NAMES[50 : 50 + PAGE]
        assert (reply.after, reply.last) == (NAMES[49], NAMES[49 + PAGE])


_BOUNDS = [b"", b"b", b"d", b"f", b"h", NAMES_END]


@given(st.lists(st.lists(st.sampled_from(_BOUNDS), min_size=2, max_size=2, unique=True).map(sorted)))
def test_pages_add_up_and_never_replace_what_is_known(ranges):
    directory, expected = HeldDirectory(0), {}
    letters = [bytes([letter]) for letter in b"abcdefghi"]
    for number, (after, last) in enumerate(ranges):
        page = {name: number for name in letters if after < name <= last}
        directory.add_page(after, last, page.items())
        expected = page | expected
    assert directory.names == expected
    assert [name for name in letters if directory.knows(name)] == sorted(expected)
    assert directory.is_whole == (len(expected) == len(letters))
