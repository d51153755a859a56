"""Programs that go through directories in order: few requests to the master, and no stale answers."""

import os
import stat
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

import pytest
import trio

from tests.support.waiting import until
from tests.unit.client.masters import Masters, Mount, masters
from wormfs.client.caches.fetched_ahead import ENTRIES_MAX
from wormfs.client.content.entries import Handle
from wormfs.core.errors import NotFoundError
from wormfs.core.limits import ROOT_INODE
from wormfs.rpc.v1 import filesystem_pb2
from wormfs.workers.collector import free_orphans

pytestmark = pytest.mark.timeout(120)
FILE = stat.S_IFREG | 0o644
FOLDER = stat.S_IFDIR | 0o755
FILES = 300


def content_of(number: int) -> bytes:
    return b"%06d" % number * 50


def name_of(number: int) -> bytes:
    return b"f%06d" % number


async def write(mount: Mount, folder: int, name: bytes, data: bytes) -> int:
    _, handle = await mount.fs.create(folder, name, FILE, 0, 0, os.O_WRONLY | os.O_TRUNC)
    if data:
        await mount.fs.write(handle, 0, data)
    await mount.fs.flush(handle)
    await mount.fs.release(handle)
    return handle.inode


async def read(mount: Mount, inode: int) -> bytes:
    handle = await mount.fs.open(inode, os.O_RDONLY)
    data = bytes(await mount.fs.read(handle, 0, 1 << 16))
    await mount.fs.release(handle)
    return data


@asynccontextmanager
async def scanned(tmp_path: Path, files: int = FILES) -> AsyncIterator[tuple[Masters, Mount, Mount, int]]:
    """A folder of small files, made by one mount. The other mount has nothing of it in its cache."""
    async with masters(tmp_path) as made, made.mount("maker") as maker:
        folder = (await maker.fs.make_node(ROOT_INODE, b"d", FOLDER, 0, 0)).attributes.inode
        for number in range(files):
            await write(maker, folder, name_of(number), content_of(number))
        await maker.fs.inodes.reports.wait_closes_told()  # pages leave out files that have a write lease
        async with made.mount("scanner") as scanner:
            made.asked.clear()
            yield made, maker, scanner, folder


def questions(made: Masters) -> int:
    """How many requests to the master programs had to wait for."""
    unawaited = ("RenewSession", "CloseFiles", "RecallDone", "TellOwn", "ConfirmOwn")
    return sum(count for name, count in made.asked.items() if name not in unawaited)


FEW = 40
"""Requests allowed for all files. Normally about 10; more if leases end because the machine is slow."""


async def test_a_scan_of_names_asks_for_pages(tmp_path: Path) -> None:
    async with scanned(tmp_path) as (made, _, scanner, folder):
        for number in range(FILES):
            entry = await scanner.fs.lookup(folder, name_of(number))
            assert entry.attributes.size_bytes == len(content_of(number))
            assert entry.cache_s > 0
        assert questions(made) <= FEW


async def test_a_page_lasts_as_its_lease_but_the_kernel_gets_only_the_time_for_caches(tmp_path):
    async with scanned(tmp_path, 10) as (made, _, scanner, folder):
        scanner.fs.session.lease.cache_s = 0.01
        await scanner.fs.readdir(folder, b"", 100)
        await trio.sleep(0.02)
        entry = await scanner.fs.lookup(folder, name_of(3))
        page = await scanner.fs.readdir(folder, b"", 100)
        assert 0 < max(entry.cache_s, *page.cache_s) <= 0.01
        assert questions(made) == 1


async def test_a_scan_of_small_files_does_not_tell_of_their_opens(tmp_path: Path) -> None:
    async with scanned(tmp_path) as (made, _, scanner, folder):
        for number in range(FILES):
            entry = await scanner.fs.lookup(folder, name_of(number))
            assert await read(scanner, entry.attributes.inode) == content_of(number)
        assert questions(made) <= FEW


async def test_files_opened_after_a_listing(tmp_path: Path) -> None:
    """As tar does: the kernel knows names and attributes from the listing."""
    async with scanned(tmp_path) as (made, maker, scanner, folder):
        other = (await maker.fs.make_node(ROOT_INODE, b"other", FOLDER, 0, 0)).attributes.inode
        await write(maker, other, b"f", b"x")
        page = await scanner.fs.readdir(folder, b"", 1000)
        for number, (_, entry) in enumerate(page.entries):
            assert await read(scanner, entry.attributes.inode) == content_of(number)
        assert questions(made) <= FEW
        made.asked.clear()
        page = await scanner.fs.readdir(other, b"", 1000)  # includes the files' content
        assert await read(scanner, page.entries[0][1].attributes.inode) == b"x"
        assert questions(made) == 1


async def test_names_listed_after_files_were_read_come_without_content(tmp_path: Path) -> None:
    """As when du runs after tar: du opens no files."""
    async with scanned(tmp_path) as (made, maker, scanner, folder):
        page = await scanner.fs.readdir(folder, b"", 1000)
        for _, entry in page.entries:
            await read(scanner, entry.attributes.inode)
        assert made.asked_content_bytes > 0
        made.asked_content_bytes = 0
        changed = page.entries[7][1].attributes.inode
        await maker.fs.setattr(changed, mode=0o600)  # else the listing comes from the cache
        again = await scanner.fs.readdir(folder, b"", 1000)
        assert stat.S_IMODE(again.entries[7][1].attributes.mode) == 0o600
        assert made.asked_content_bytes == 0


async def test_a_listing_stays_known_while_its_files_are_read(tmp_path: Path) -> None:
    """The content is fetched together with names that the listing has already."""
    async with scanned(tmp_path, 60) as (made, _, scanner, folder):
        page = await scanner.fs.readdir(folder, b"", 1000)
        for _, entry in page.entries:
            await read(scanner, entry.attributes.inode)
        before = made.asked["ReadDir"]
        again = await scanner.fs.readdir(folder, b"", 1000)
        assert [name for name, _ in again.entries] == [name for name, _ in page.entries]
        assert made.asked["ReadDir"] == before


async def test_questions_at_random_cost_little_more(tmp_path: Path) -> None:
    async with scanned(tmp_path) as (made, _, scanner, folder):
        order = Random(5).sample(range(FILES), FILES)
        for number in order[:150]:
            await scanner.fs.lookup(folder, name_of(number))
        assert made.asked["ReadDir"] <= 15


async def test_a_directory_that_is_read_in_no_order_is_fetched_whole(tmp_path):
    async with scanned(tmp_path) as (made, _, scanner, folder):
        for number in Random(5).sample(range(FILES), FILES):
            entry = await scanner.fs.lookup(folder, name_of(number))
            assert await read(scanner, entry.attributes.inode) == content_of(number)
        assert questions(made) <= FILES // 5


async def test_a_lookup_brings_the_content_while_programs_read_files(tmp_path):
    async with scanned(tmp_path, 1) as (made, maker, scanner, folder):
        await read(scanner, (await scanner.fs.lookup(folder, name_of(0))).attributes.inode)
        other = (await maker.fs.make_node(ROOT_INODE, b"other", FOLDER, 0, 0)).attributes.inode
        first, second = await write(maker, other, b"b", b"old"), await write(maker, other, b"a", b"old")
        made.asked.clear()
        assert (await scanner.fs.lookup(other, b"b")).attributes.inode == first
        assert await read(scanner, first) == b"old"
        assert (made.asked["Lookup"], questions(made)) == (1, 1)
        await scanner.fs.lookup(other, b"a")
        await write(maker, other, b"a", b"new")
        assert await read(scanner, second) == b"new"


async def test_a_sweep_that_leaves_out_a_written_file_is_no_listing(tmp_path):
    async with scanned(tmp_path, 40) as (made, maker, scanner, folder):
        handle = await maker.fs.open(
            (await maker.fs.lookup(folder, name_of(0))).attributes.inode, os.O_WRONLY
        )
        await maker.fs.write(handle, 0, b"dirty")
        for number in range(39, 0, -1):
            await scanner.fs.lookup(folder, name_of(number))
        assert made.asked["Lookup"] < 20
        assert len((await scanner.fs.readdir(folder, b"", 1000)).names) == 40


async def test_the_next_page_of_a_listing_is_fetched_ahead_and_never_old(tmp_path):
    async with scanned(tmp_path, 0) as (made, maker, scanner, folder):
        for number in range(1100):
            await maker.fs.make_node(folder, name_of(number), FILE, 0, 0)
        last = (await scanner.fs.readdir(folder, b"", 1000)).names[-1]
        await until(lambda: scanner.fs.caches.ahead.listing(folder, last), "the next page is here")
        made.asked.clear()
        page = await scanner.fs.readdir(folder, last, 1000)
        assert (page.names, page.end, made.asked["ReadDir"]) == ([*map(name_of, range(1000, 1100))], True, 0)
        await maker.fs.setattr(page.attributes[5].inode, mode=0o600)
        assert stat.S_IMODE((await scanner.fs.readdir(folder, last, 1000)).attributes[5].mode) == 0o600
        await maker.fs.make_node(folder, name_of(2000), FILE, 0, 0)
        assert (await scanner.fs.readdir(folder, last, 1000)).names[-1] == name_of(2000)


async def test_two_mounts_that_create_in_one_directory_look_few_names_up(tmp_path):
    async with scanned(tmp_path, 10) as (made, one, two, folder):
        for number in range(60):
            for mount, other in ((one, two), (two, one)):
                name = b"%d by %d" % (number, mount is one)
                with pytest.raises(NotFoundError):
                    await mount.fs.lookup(folder, name)
                inode = await write(mount, folder, name, b"")
                if number % 20 == 19:
                    assert (await other.fs.lookup(folder, name)).attributes.inode == inode
        assert questions(made) - made.asked["MakeNode"] - made.asked["TakeExclusive"] <= 60


async def test_a_file_opened_without_asking_outlives_its_name(tmp_path: Path) -> None:
    async with scanned(tmp_path, 10) as (made, maker, scanner, folder):
        page = await scanner.fs.readdir(folder, b"", 1000)
        inodes = [entry.attributes.inode for _, entry in page.entries]
        for inode in inodes[:5]:
            await read(scanner, inode)
        made.asked.clear()
        handles = [await scanner.fs.open(inode, os.O_RDONLY) for inode in inodes[5:]]
        assert not made.asked["OpenFile"]
        for mount, number in ((maker, 5), (scanner, 6)):
            await mount.fs.unlink(folder, name_of(number))
        await maker.fs.rename(folder, name_of(0), folder, name_of(7), 0)
        await scanner.fs.rename(folder, name_of(1), folder, name_of(8), 0)
        await free_orphans(made.machine, made.service)
        for handle, number in zip(handles, range(5, 10), strict=True):
            assert bytes(await scanner.fs.read(handle, 0, 1000)) == content_of(number)
            await scanner.fs.release(handle)
        opens = made.service.leases.sessions[scanner.fs.session.session_id].opens
        await until(lambda: not opens, "the master knows of no open file")
        await free_orphans(made.machine, made.service)
        assert made.machine.garbage.orphans() == []


async def test_an_open_that_lasts_is_told(tmp_path: Path) -> None:
    async with scanned(tmp_path, 10) as (made, _, scanner, folder):
        page = await scanner.fs.readdir(folder, b"", 1000)
        inodes = [entry.attributes.inode for _, entry in page.entries]
        for inode in inodes[:5]:
            await read(scanner, inode)
        handles: list[Handle] = [await scanner.fs.open(inodes[7], os.O_RDONLY) for _ in range(2)]
        opens = made.service.leases.sessions[scanner.fs.session.session_id].opens
        assert inodes[7] not in opens
        await until(lambda: opens.get(inodes[7]) == 2, "the master knows of both opens")
        for handle in handles:
            await scanner.fs.release(handle)
        await until(lambda: inodes[7] not in opens, "the master knows that the file is closed")


async def test_a_writer_is_not_made_to_commit_by_a_scan(tmp_path: Path) -> None:
    async with scanned(tmp_path, 40) as (made, maker, scanner, folder):
        inode = (await maker.fs.lookup(folder, name_of(20))).attributes.inode
        handle = await maker.fs.open(inode, os.O_WRONLY)
        await maker.fs.write(handle, 0, b"x" * 5000)
        for number in range(20):
            await scanner.fs.lookup(folder, name_of(number))
        assert made.service.leases.writers[inode] == maker.fs.session.session_id
        assert (await scanner.fs.lookup(folder, name_of(20))).attributes.size_bytes == 5000
        await maker.fs.release(handle)


@pytest.mark.long
async def test_two_mounts_never_see_what_is_old(tmp_path: Path) -> None:
    """Random changes and scans through two mounts, compared with a dictionary."""
    random = Random(11)
    async with scanned(tmp_path, 60) as (_, maker, scanner, folder):
        expected = {name_of(number): content_of(number) for number in range(60)}
        for step in range(900):
            mount = random.choice((maker, scanner))
            names = sorted(expected)
            name = random.choice(names)
            kind = random.choice(
                ("write", "write", "remove", "rename", "chmod", "scan", "scan", "list", "list")
            )
            if kind == "write":
                name = random.choice((name, name_of(random.randrange(100))))
                expected[name] = b"%d" % step * random.choice((1, 40))
                await write(mount, folder, name, expected[name])
            elif kind == "remove" and len(names) > 40:
                del expected[name]
                await mount.fs.unlink(folder, name)
            elif kind == "rename":
                new_name = random.choice((random.choice(names), name_of(random.randrange(100))))
                if new_name != name:
                    expected[new_name] = expected.pop(name)
                    await mount.fs.rename(folder, name, folder, new_name, 0)
            elif kind == "chmod":
                inode = (await mount.fs.lookup(folder, name)).attributes.inode
                await mount.fs.setattr(inode, mode=step % 0o777)
                other = maker if mount is scanner else scanner
                assert stat.S_IMODE((await other.fs.getattr(inode)).attributes.mode) == step % 0o777
            elif kind == "list":
                page = await mount.fs.readdir(folder, b"", 1000)
                sizes = {name: entry.attributes.size_bytes for name, entry in page.entries}
                assert sizes == {name: len(data) for name, data in expected.items()}
            else:
                at = random.randrange(len(names))
                for name in names[at : at + 12]:
                    entry = await mount.fs.lookup(folder, name)
                    assert entry.attributes.size_bytes == len(expected[name]), (step, name)
                    if step % 2:
                        assert await read(mount, entry.attributes.inode) == expected[name], (step, name)
                gone = name_of(random.randrange(100))
                if gone not in expected:
                    with pytest.raises(NotFoundError):
                        await mount.fs.lookup(folder, gone)


async def listed(mount: Mount, folder: int) -> dict[bytes, int]:
    """Sizes of all files below a folder, as du(1) finds them."""
    sizes: dict[bytes, int] = {}
    page = await mount.fs.readdir(folder, b"", 1000)
    assert page.end
    for name, entry in page.entries:
        if stat.S_ISDIR(entry.attributes.mode):
            below = await listed(mount, entry.attributes.inode)
            sizes.update({name + b"/" + each: size for each, size in below.items()})
        else:
            sizes[name] = entry.attributes.size_bytes
    return sizes


async def test_a_tree_is_listed_with_few_questions(tmp_path: Path) -> None:
    async with scanned(tmp_path, 0) as (made, maker, scanner, top):
        expected = {}
        for number in range(60):
            folder = (await maker.fs.make_node(top, b"d%03d" % number, FOLDER, 0, 0)).attributes.inode
            below = (await maker.fs.make_node(folder, b"below", FOLDER, 0, 0)).attributes.inode
            for holder, path in ((folder, b"d%03d/f" % number), (below, b"d%03d/below/f" % number)):
                await write(maker, holder, b"f", b"x" * number)
                expected[path] = number
        made.asked.clear()
        assert await listed(scanner, top) == expected
        assert questions(made) <= FEW  # for 121 directories


async def test_many_empty_directories_are_listed_with_few_questions(tmp_path: Path) -> None:
    """The listing of their parent must stay in the cache until the last of them."""
    async with scanned(tmp_path, 0) as (made, maker, scanner, top):
        for number in range(600):
            await maker.fs.make_node(top, b"d%03d" % number, FOLDER, 0, 0)
        made.asked.clear()
        assert await listed(scanner, top) == {}
        assert questions(made) <= FEW


@pytest.mark.long
async def test_trees_listed_through_two_mounts_are_never_old(tmp_path: Path) -> None:
    random = Random(12)
    async with scanned(tmp_path, 0) as (_, maker, scanner, top):
        mounts = (maker, scanner)
        folders: dict[bytes, int] = {}
        for number in range(12):
            made = await maker.fs.make_node(top, b"d%02d" % number, FOLDER, 0, 0)
            folders[b"d%02d" % number] = made.attributes.inode
        expected: dict[bytes, int] = {}
        for step in range(250):
            mount = random.choice(mounts)
            folder, name = random.choice(sorted(folders)), b"f%d" % random.randrange(5)
            path = folder + b"/" + name
            if path in expected and random.random() < 0.5:
                await mount.fs.unlink(folders[folder], name)
                del expected[path]
            elif path in expected and random.random() < 0.3:
                moved = random.choice(sorted(folders))
                await mount.fs.rename(folders[folder], name, folders[moved], name, 0)
                expected[moved + b"/" + name] = expected.pop(path)
            else:
                await write(mount, folders[folder], name, b"y" * step)
                expected[path] = step
            if step % 3 == 0:
                assert await listed(random.choice(mounts), top) == expected, step


@pytest.mark.unsampled
@pytest.mark.timeout(600)
async def test_a_huge_directory_is_fetched_where_the_program_is(tmp_path: Path) -> None:
    names = 100_000
    async with masters(tmp_path) as made:
        machine = made.machine
        request = filesystem_pb2.MakeNodeRequest(parent=ROOT_INODE, mode=FILE, exclusive=True)
        for number in range(names):
            request.name = name_of(number)
            machine.execute(request)
            if number % 100 == 0:
                await trio.lowlevel.checkpoint()
        async with made.mount("scanner") as scanner:
            for start in (50_000, 0, 99_000):
                made.asked.clear()
                for number in range(start, start + 1000):
                    assert (await scanner.fs.lookup(ROOT_INODE, name_of(number))).attributes.nlink == 1
                assert questions(made) <= 2 * FEW
        async with made.mount("sampler") as scanner:
            made.asked.clear()
            for number in Random(3).sample(range(names), 1000):
                await scanner.fs.lookup(ROOT_INODE, name_of(number))
            assert made.asked["ReadDir"] <= 50
            assert scanner.fs.caches.ahead.entry_count <= ENTRIES_MAX


@pytest.mark.parametrize("how", ["connection lost", "failover"])
async def test_opens_that_nobody_told_of_are_told_on_the_next_connection(tmp_path: Path, how: str) -> None:
    async with scanned(tmp_path, 10) as (made, _, scanner, folder):
        page = await scanner.fs.readdir(folder, b"", 1000)
        inodes = [entry.attributes.inode for _, entry in page.entries]
        for inode in inodes[:5]:
            await read(scanner, inode)
        handles = [await scanner.fs.open(inode, os.O_RDONLY) for inode in (inodes[7], inodes[7], inodes[8])]
        if how == "failover":
            await made.lead(1)
        else:
            scanner.fs.session.link.give_up_connection()
        assert bytes(await scanner.fs.read(handles[0], 0, 1000)) == content_of(7)
        await until(lambda: scanner.fs.inodes.reports.idle, "the master was told of all opens")
        await scanner.fs.session.sync()  # the list of opens may still be on its way: this request follows it
        opens = made.service.leases.sessions[scanner.fs.session.session_id].opens
        assert opens == {inodes[7]: 2, inodes[8]: 1}
        for handle in handles:
            await scanner.fs.release(handle)
        await until(lambda: not opens, "the master knows of no open file")


async def test_a_client_without_a_kernel_fetches_no_content_that_its_opens_would_fetch_again(
    tmp_path: Path,
) -> None:
    async with scanned(tmp_path, 40) as (_, _, scanner, folder):
        scanner.kernel.has_kernel = False
        for number in range(40):
            inode = (await scanner.fs.lookup(folder, name_of(number))).attributes.inode
            assert await read(scanner, inode) == content_of(number)
        found = scanner.fs.caches.ahead.by_inode(inode)
        assert found is None or not found.entry.extents
