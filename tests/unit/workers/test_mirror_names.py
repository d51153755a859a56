"""Users may use any name, and the sealed files that a transfer sets aside are not among theirs."""

import stat
from contextlib import aclosing, contextmanager
from unittest.mock import patch

import pytest

from tests.unit.rescue.catalogued import Catalogued
from tests.unit.workers.two_sites import SHARE, two_sites
from wormfs.client.content.entries import NoKernelCache
from wormfs.client.filesystem import open_filesystem
from wormfs.core.auth.access import Principal
from wormfs.core.errors import NotEmptyError, NotFoundError, RetainedError, S3Error
from wormfs.core.events import FileUnsealed, ShareRemoved
from wormfs.core.features import Feature
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.retention import Mode
from wormfs.core.namespace.snapshots import ended_with
from wormfs.core.objects.buckets import decide_delete_bucket
from wormfs.core.state import Decision, Touch
from wormfs.master.snapshots.tree_copy import TreeCopy
from wormfs.node.admin.retention import page_of_files
from wormfs.workers.usage import UsageCount

OLD = ".wormfs-superseded"
NEW = ".snapshots/.superseded"


@contextmanager
def not_finalized(site):
    """It then tells its peer no more than release 0.6.0 does."""
    features = site.machine.keeper.state.features
    has = features.has
    with patch.object(features, "has", lambda each: each != Feature.PRIVATE_TRANSFERS and has(each)):
        yield


async def users_files(a):
    for name in OLD, ".wormfs-moving-1", ".wormfs-upload-1":
        await a.mkdir(name, 0o700)
        await a.write(f"{name}/held", b"held")
        await a.write(f"{name}/plain", b"plain")
    await a.lock(f"{OLD}/held", legal_hold=True)
    return await a.tree()


async def set_aside(a, b, count=1):
    """The target has files in compliance mode that the source replaces. Returns their inodes there."""
    for number in range(count):
        await a.write(f"deed{number}", b"old")
    await a.send(b)
    await a.switch(b)
    inodes = [await b.inode(f"deed{number}") for number in range(count)]
    await b.switch(a)
    for number, inode in enumerate(inodes):
        await b.lock(inode, mode=Mode.COMPLIANCE, until_ns=b.machine.now_ns() + 10**13)
        await a.remove(f"deed{number}")
    await a.send(b)
    return inodes


async def unseal(site, inode):
    await site.change(lambda _: Decision((FileUnsealed(inode),), touched=(Touch(inode),)))


async def test_the_names_of_our_working_files_are_mirrored_like_any_others(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        tree = await users_files(a)
        await a.send(b)
        assert await b.tree() == tree
        for source, target in (a, b), (b, a):
            await source.switch(target)
            await target.write(f"{OLD}/plain", b"other")
            await target.send(source)
            assert await a.tree() == await b.tree()
            assert await target.differences(source) == []
            with pytest.raises(RetainedError):
                await target.remove(f"{OLD}/held")
        assert (await a.tree()).keys() == tree.keys()


async def test_a_peer_of_the_last_release_does_not_get_the_name_and_nothing_is_destroyed(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        tree = await users_files(a)
        with not_finalized(b):
            await a.send(b)
            await a.switch(b)
            assert OLD not in await a.names() + await b.names()
            await b.write("new", b"new")
            await b.send(a)
        await b.remove("new")
        await b.send(a)
        await b.switch(a)
        assert await a.tree() | {"": 0} == tree | {"": 0}
        await a.send(b)
        assert await b.tree() == await a.tree()
        assert await a.differences(b) == []


async def test_the_first_transfer_with_the_name_can_be_taken_back(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        await users_files(a)
        with not_finalized(b):
            await a.send(b)
        shown = await b.tree()
        assert await a.send(b, 6) is None
        await b.promote()
        assert await b.tree() == shown


@pytest.mark.parametrize("is_upgraded", [False, True])
async def test_a_file_that_is_set_aside_stays_sealed_and_is_in_nobodys_way(tmp_path, is_upgraded):
    async with two_sites(tmp_path) as (a, b):
        if is_upgraded:
            with not_finalized(b):
                (inode,) = await set_aside(a, b)
                assert await b.names() == []
        else:
            (inode,) = await set_aside(a, b)
        tree = await users_files(a)
        await a.send(b)
        assert await b.tree() == tree
        with pytest.raises(NotFoundError):
            await b.stat(NEW)
        earlier = await b.site.keep_for_admin(SHARE, "earlier")
        await b.promote()
        assert await b.tree() == tree
        assert await b.read(f"{NEW}/{inode}") == b"old"
        with pytest.raises(RetainedError):
            await b.remove(f"{NEW}/{inode}")
        copy = TreeCopy(b.machine, b.master, ROOT_INODE, b.path, is_restore=True)
        async with aclosing(copy.run(b.site.top_in(await b.site.take(SHARE)), b.site.top_in(earlier))) as run:
            assert [each async for report in run for each in report.problems] == []
        assert list(b.machine.check_namespace()) == []


async def test_the_list_of_sealed_files_has_those_that_are_set_aside(tmp_path, monkeypatch):
    monkeypatch.setattr("wormfs.node.admin.retention.PAGE_MAX", 1)
    async with two_sites(tmp_path) as (a, b):
        inodes = await set_aside(a, b, 2)
        await a.write(".a", b"held")
        await a.lock(".a", legal_hold=True)
        await a.send(b)
        await b.promote()
        paths, after = [], None
        while after != b"":
            files, after = page_of_files(b.machine, Principal("a test"), b"/", after or b"", only_sealed=True)
            paths += [path.removeprefix(b.path + b"/").decode() for path, _ in files]
        assert paths == [*[f"{NEW}/{each}" for each in inodes], ".a"]


async def test_the_usage_of_a_target_has_what_is_set_aside(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        await set_aside(a, b, 2)
        for top, name in (ROOT_INODE, b.path[1:]), (await b.inode(), NEW.encode()):
            found = dict((await UsageCount(b.machine).of_directory(top, 10)).directories)
            assert {each: (tally.file_count, tally.data_bytes) for each, tally in found.items()} == {
                name: (2, 6)
            }


async def test_a_directory_can_be_removed_when_nothing_is_set_aside_in_it_any_more(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        (inode,) = await set_aside(a, b)
        await b.promote()
        path, holder = b.path, await b.inode(NEW)
        await b.change(lambda state: Decision(ended_with(state, SHARE)))
        b.site.log(ShareRemoved(SHARE))
        with pytest.raises(NotEmptyError, match=NEW):
            await b.fs.rmdir(ROOT_INODE, path[1:])
        await unseal(b, inode)
        await b.fs.unlink(holder, b"%d" % inode)
        await b.fs.rmdir(ROOT_INODE, path[1:])
        await b.world.closed()
        assert list(b.machine.check_namespace()) == []


async def former_target(a, b):
    """Returns the only file of a share that has no mirror any more. It is set aside."""
    (inode,) = await set_aside(a, b)
    await b.promote()
    await b.change(lambda state: Decision(ended_with(state, SHARE)))
    return inode


class MountCache(NoKernelCache):
    """With it a client keeps listings and takes exclusive leases, as a mount does."""

    has_kernel = one_change_at_a_time = True


def mounted(site):
    return open_filesystem(site.world.addresses, label="mount", kernel=MountCache())


async def test_a_bucket_is_not_empty_while_a_file_is_set_aside(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        inode, share = await former_target(a, b), b.site.share(SHARE)

        def delete(state):
            return decide_delete_bucket(state, b.machine.next_place(), share, share.name.encode())

        with pytest.raises(S3Error, match=NEW):
            await b.change(delete)
        await unseal(b, inode)
        await b.remove(f"{NEW}/{inode}")
        await b.change(delete)
        assert list(b.machine.check_namespace()) == []


async def test_a_mount_that_has_emptied_a_former_target_cannot_remove_what_is_set_aside(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        await unseal(b, await former_target(a, b))
        top, name = await b.inode(), b.path[1:]
        b.site.log(ShareRemoved(SHARE))
        async with mounted(b) as fs:
            for number in range(100):
                for parent in top, ROOT_INODE:
                    await fs.make_node(parent, b"%d" % number, stat.S_IFDIR | 0o755, 0, 0)
                    await fs.rmdir(parent, b"%d" % number)
            with pytest.raises(NotEmptyError, match=NEW):
                await fs.rmdir(ROOT_INODE, name)


async def test_a_mount_finds_the_files_after_it_has_listed_the_snapshots(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        inode = await former_target(a, b)
        await b.snapshots.take("listed")
        async with mounted(b) as b.fs:
            assert await b.names(".snapshots") == ["listed"]
            assert await b.names(NEW) == [str(inode)]
            holder = await b.stat(NEW)
        assert (stat.S_IMODE(holder.mode), holder.uid) == (0o700, 0)


async def test_a_new_share_and_a_rescue_have_what_is_set_aside(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        inode, top = await former_target(a, b), await b.inode()
        holder, name = await b.inode(NEW), b.path[1:].decode()
        b.site.log(ShareRemoved(SHARE))
        await b.world.share(top)
        assert b.world.row(inode).share == b.world.row(top).share != SHARE
        await b.world.check()
        (stored := Catalogued(b.world.node, tmp_path)).start()
        await stored.current()
        folder, report = await stored.rescue()
    assert (folder / f"files/{name}/{OLD}-{holder}/{inode}").read_bytes() == b"old"
    assert report.findings == []
