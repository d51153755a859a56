"""A mount that begins to change a directory takes it over from the mounts that cache it, with one recall."""

import os
import stat

import pytest
import trio

from tests.support.waiting import until
from tests.unit.client.masters import masters
from tests.unit.client.test_delegated_operations import contents, mkdir, write
from wormfs.core.errors import NotFoundError
from wormfs.core.limits import ROOT_INODE

pytestmark = pytest.mark.timeout(60)


async def filled(fs, parent, name, count):
    folder = await mkdir(fs, parent, name)
    for number in range(count):
        await write(fs, folder, b"%03d" % number, b"x")
    await fs.inodes.reports.wait_closes_told()
    return folder


async def remove_all(fs, folder):
    for name, _ in (await fs.readdir(folder, b"", 1000)).entries:
        await fs.unlink(folder, name)


async def test_the_second_mount_removes_by_itself_what_the_first_has_made(tmp_path):
    async with masters(tmp_path) as made, made.mount("maker") as maker, made.mount("remover") as remover:
        folder = await filled(maker.fs, ROOT_INODE, b"folder", 100)
        assert len(await contents(maker.fs, folder)) == 100
        await maker.fs.inodes.reports.wait_closes_told()
        made.asked.clear()
        await remove_all(remover.fs, folder)
        assert (made.asked["Unlink"], made.asked["TakeExclusive"]) == (1, 1)
        assert made.asked["RecallDone"] <= 4
        assert [each.inode for each in maker.kernel.expired] == [folder]
        with pytest.raises(NotFoundError):
            await maker.fs.lookup(folder, b"050")
        assert await contents(maker.fs, folder) == {}


async def test_a_large_directory_that_was_listed_is_taken_over_as_soon_as_a_small_one(tmp_path):
    async with masters(tmp_path) as made, made.mount("maker") as maker, made.mount("remover") as remover:
        folder = await mkdir(maker.fs, ROOT_INODE, b"folder")
        for number in range(900):
            await maker.fs.make_node(folder, b"%03d" % number, 0o100644, 0, 0)
        made.asked.clear()
        await remove_all(remover.fs, folder)
        assert made.asked["Unlink"] == 1


async def test_a_tree_is_taken_over_in_few_steps(tmp_path):
    async with masters(tmp_path) as made, made.mount("maker") as maker, made.mount("remover") as remover:
        top = await mkdir(maker.fs, ROOT_INODE, b"top")
        folders = {b"%02d" % each: await filled(maker.fs, top, b"%02d" % each, 3) for each in range(40)}
        beside = await filled(maker.fs, ROOT_INODE, b"unrelated", 3)
        await made.service.admit_to_names()
        made.asked.clear()
        for name, folder in folders.items():
            await remove_all(remover.fs, folder)
            await remover.fs.rmdir(top, name)
        assert made.asked["Unlink"] + made.asked["RemoveDir"] + made.asked["TakeExclusive"] <= 6
        assert made.service.leases.exclusive.holders.keys().isdisjoint((beside, ROOT_INODE))
        assert await contents(maker.fs, top) == {}


async def test_what_a_reader_keeps_is_still_recalled_at_each_change(tmp_path):
    async with masters(tmp_path) as made, made.mount("reader") as reader, made.mount("remover") as remover:
        folder = await filled(reader.fs, ROOT_INODE, b"folder", 10)
        reader.kernel.keeps = [folder]
        made.asked.clear()
        await remove_all(remover.fs, folder)
        assert reader.kernel.expired
        assert made.asked["Unlink"] == 10
        assert made.asked["RecallDone"] >= 10


async def test_a_reader_still_hears_of_names_in_a_subdirectory_of_what_was_taken_over(tmp_path):
    async with masters(tmp_path) as made, made.mount("reader") as reader, made.mount("changer") as changer:
        top = await mkdir(reader.fs, ROOT_INODE, b"top")
        below = await filled(reader.fs, top, b"below", 1)
        for number in range(40):
            await mkdir(changer.fs, top, b"%d" % number)
        assert [each.inode for each in reader.kernel.expired] == [top]
        recalled = reader.kernel.hold(below)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(changer.fs.rename, below, b"000", below, b"moved", 0)
            await until(recalled.is_set, "the reader drops the name")
            reader.kernel.go_on(below)


async def test_a_file_that_a_reader_has_open_is_not_taken_over(tmp_path):
    """The master does not know of an open under a read lease."""
    async with masters(tmp_path) as made, made.mount("reader") as reader, made.mount("changer") as changer:
        folder = await filled(changer.fs, ROOT_INODE, b"folder", 5)
        await contents(reader.fs, folder)
        await reader.fs.inodes.reports.wait_closes_told()
        inode = (await reader.fs.lookup(folder, b"004")).attributes.inode
        handle = await reader.fs.open(inode, os.O_RDONLY)
        made.service.leases.closed(reader.fs.session.session_id, [inode])
        for number in range(40):
            await mkdir(changer.fs, folder, b"new%d" % number)
        assert made.service.leases.exclusive.holders[folder] == changer.fs.session.session_id
        await changer.fs.setattr(inode, mode=0o600)
        assert (await reader.fs.getattr(inode)).attributes.mode & 0o777 == 0o600
        await reader.fs.release(handle)


async def test_mounts_that_take_turns_in_a_directory_do_not_take_it_from_each_other(tmp_path):
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        folder = await mkdir(one.fs, ROOT_INODE, b"folder")
        for number in range(100):
            await mkdir((one, two)[number // 2 % 2].fs, folder, b"%d" % number)
        assert len(one.kernel.expired) + len(two.kernel.expired) <= 3
        assert len((await one.fs.readdir(folder, b"", 1000)).entries) == 100


async def tree_of(made, fs, name):
    """Three groups of 15 directories, with three files each. The mount caches them, and holds none."""
    top = await mkdir(fs, ROOT_INODE, name)
    for group in (b"a", b"b", b"c"):
        holder = await mkdir(fs, top, group)
        for number in range(15):
            await filled(fs, holder, b"%02d" % number, 3)
    await made.service.admit_to_names()
    await walk(fs, top)
    return top


async def walk(fs, folder, visit=None):
    """Visit all that is below a folder, a directory before its entries. Returns their attributes."""
    found = []
    for name, entry in (await fs.readdir(folder, b"", 1000)).entries:
        found.append(entry.attributes)
        if visit is not None:
            await visit(folder, name, entry.attributes)
        if stat.S_ISDIR(entry.attributes.mode):
            found += await walk(fs, entry.attributes.inode, visit)
    return found


async def test_a_walk_that_changes_attributes_takes_the_following_directories_over(tmp_path):
    async with masters(tmp_path) as made, made.mount("maker") as maker, made.mount("changer") as changer:
        top = await tree_of(made, maker.fs, b"top")
        unseen = await filled(maker.fs, ROOT_INODE, b"unseen", 3)
        await made.service.admit_to_names()
        made.asked.clear()
        await walk(changer.fs, top, lambda _, __, has: changer.fs.setattr(has.inode, uid=5))
        assert made.asked["SetAttr"] + made.asked["TakeExclusive"] <= 24  # of 48 directories
        assert unseen not in made.service.leases.exclusive.holders
        seen = await walk(maker.fs, top)
        assert [each.uid for each in seen] == [5] * 183


async def test_a_single_change_after_much_other_work_takes_no_tree_over(tmp_path):
    async with masters(tmp_path) as made, made.mount("maker") as maker, made.mount("changer") as changer:
        top = await tree_of(made, maker.fs, b"top")
        await filled(changer.fs, ROOT_INODE, b"own", 50)
        seen = await walk(changer.fs, top)
        await changer.fs.setattr(seen[2].inode, uid=5)
        assert made.service.leases.exclusive.holders.keys().isdisjoint(each.inode for each in seen)


async def test_links_to_the_files_of_another_mount_are_delegated(tmp_path):
    async with masters(tmp_path) as made, made.mount("maker") as maker, made.mount("linker") as linker:
        source = await filled(maker.fs, ROOT_INODE, b"source", 100)
        target = await mkdir(linker.fs, ROOT_INODE, b"target")
        made.asked.clear()
        await walk(linker.fs, source, lambda _, name, has: linker.fs.link(has.inode, target, name))
        assert made.asked["Link"] + made.asked["TakeExclusive"] <= 5
        assert await contents(maker.fs, target) == await contents(maker.fs, source)
        assert {each.nlink for each in await walk(maker.fs, source)} == {2}
