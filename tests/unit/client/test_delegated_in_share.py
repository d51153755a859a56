"""The mount of a share answers by itself as other mounts do. The master accepts all that it has answered."""

import os
import stat
from contextlib import asynccontextmanager

import pytest

from tests.support.waiting import until
from tests.unit.client.masters import Kernel, masters
from tests.unit.client.test_delegated_operations import Site, contents, mkdir, tree, write
from tests.unit.client.test_mount_packs import ask_about, patient_packs, photos, waiting  # noqa: F401 - a fixture
from tests.unit.client.test_takeover import filled, remove_all
from tests.unit.node.space_world import OPTIONS, space_world
from wormfs.client.filesystem import open_filesystem
from wormfs.client.master.share_root import ShareRoot
from wormfs.core.auth.rights import ShareGrant
from wormfs.core.errors import DataLossError, NotPermittedError, QuotaError
from wormfs.core.events import EntryLinked
from wormfs.core.limits import DELEGATED_PART_MAX_BYTES, MOUNT_PACKED_MAX_BYTES, ROOT_INODE
from wormfs.core.model.records import Amount
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.placement.policies import decide_set_policy
from wormfs.core.shares.membership import decide_make_share, decide_mark_page, share_with
from wormfs.core.shares.share_access import decide_grant
from wormfs.core.state import Decision
from wormfs.core.types import Policy

pytestmark = pytest.mark.timeout(60)
LAPTOP = "client/laptop"


def grant(machine, directory, **access):
    def decide(state):
        return decide_grant(state, LAPTOP, ShareGrant(share_with(state, directory), **access), only=True)

    machine.change(decide)


@asynccontextmanager
async def bound(tmp_path, files_max=0, **access):
    """A mount that is bound to the share `site.folder`, and holds its root. `other` may use all files."""
    async with masters(tmp_path) as made, made.mount("other", own_answers=False) as other:
        folder, machine = await mkdir(other.fs, ROOT_INODE, b"photos"), made.machine
        machine.change(lambda state: decide_make_share(state, "photos", existing_inode(state, folder)))
        while machine.change(lambda state: decide_mark_page(state, 100)).events:
            pass
        grant(machine, folder, **access)
        if files_max:
            await made.service.quotas.set_quota(folder, None, files_max)
        async with made.mount("laptop", root=ShareRoot(identity=LAPTOP)) as mount:
            for name in (b"first", b"second"):
                await write(mount.fs, ROOT_INODE, name, b"x")
                await mount.fs.unlink(ROOT_INODE, name)
            await mount.fs.inodes.reports.wait_closes_told()
            await mount.fs.session.confirm_delegated()
            assert made.service.leases.exclusive.holders[folder] == mount.fs.session.session_id
            made.asked.clear()
            site = Site(made, mount.fs, other.fs, folder)
            site.kernel = mount.kernel
            yield site


async def test_the_master_comes_to_the_attributes_that_the_mount_answered(tmp_path):
    async with bound(tmp_path) as site:
        fs = site.fs
        folder = await mkdir(fs, ROOT_INODE, b"folder")
        for number in range(100):  # more than one grant of inode numbers
            await write(fs, folder, b"%d" % number, b"x")
        file = await write(fs, ROOT_INODE, b"file", b"x" * 5000)
        await fs.link(file, ROOT_INODE, b"link")
        await fs.rename(ROOT_INODE, b"file", folder, b"moved", 0)
        await fs.rename(folder, b"7", ROOT_INODE, b"link", 0)
        await fs.setattr(ROOT_INODE, mode=0o700)
        await fs.setattr(file, mode=0o4600, uid=3)
        answered = await tree(fs, ROOT_INODE)
        assert site.waited() == {}
        assert await tree(site.other, site.folder) == (site.folder, *answered[1:])
        await site.other.unlink(site.folder, b"link")
        assert [name for name, _ in (await fs.readdir(ROOT_INODE, b"", 10)).entries] == [b"folder"]


async def test_the_mount_answers_with_the_owner_and_the_mode_that_its_grant_allows(tmp_path):
    async with bound(tmp_path, uid=1000, gid=100) as site:
        made = (await site.fs.make_node(ROOT_INODE, b"a", stat.S_IFREG | 0o6755, 0, 0)).attributes
        changed = (await site.fs.setattr(made.inode, mode=0o4700, uid=1000)).attributes
        assert site.waited() == {}
        assert [(each.uid, each.gid, each.mode & 0o7777) for each in (made, changed)] == [
            (1000, 100, 0o755),
            (1000, 100, 0o700),
        ]
        assert await tree(site.fs, made.inode) == await tree(site.other, made.inode)
        with pytest.raises(NotPermittedError):
            await site.fs.setattr(made.inode, uid=0)
        with pytest.raises(NotPermittedError):
            await site.fs.make_node(ROOT_INODE, b"disk", stat.S_IFBLK | 0o666, 0, 0, rdev=0x800)
        await site.fs.sync()


async def test_the_next_master_takes_the_commands_and_the_open_file(tmp_path):
    async with bound(tmp_path) as site:
        site.made.cut_off(0)
        for number in range(5):
            await write(site.fs, ROOT_INODE, b"%d" % number, b"closed")
        _, handle = await site.fs.create(ROOT_INODE, b"open", 0o644, 0, 0, os.O_WRONLY)
        await site.fs.write(handle, 0, b"unsaved")
        await site.made.lead(1)
        site.fs.session.link.give_up_connection()
        site.other.session.link.give_up_connection()
        await site.fs.session.confirm_delegated()
        assert site.made.service.leases.writers[handle.inode] == site.fs.session.session_id
        found = await contents(site.other, site.folder)
        assert found == {b"%d" % number: b"closed" for number in range(5)} | {b"open": b"unsaved"}
        await site.fs.release(handle)
        await site.fs.sync()


async def test_what_comes_after_the_right_to_write_has_ended_is_reported_as_lost(tmp_path):
    async with bound(tmp_path) as site:
        site.made.cut_off(0)
        await mkdir(site.fs, ROOT_INODE, b"late")
        grant(site.made.machine, site.folder, read_only=True)
        await site.made.lead(1)
        site.fs.session.link.give_up_connection()
        site.other.session.link.give_up_connection()
        with pytest.raises(DataLossError):
            await site.fs.sync()
        assert await contents(site.other, site.folder) == {}


async def test_a_quota_is_filled_exactly_and_refuses_nothing_that_was_answered(tmp_path, monkeypatch):
    for module in ("wormfs.master.exclusive", "wormfs.client.delegated.grants"):
        monkeypatch.setattr(f"{module}.GRANTED_NUMBERS_MAX", 8)
    for module in ("wormfs.master.quotas", "wormfs.core.quotas.reservations"):
        monkeypatch.setattr(f"{module}.DELEGATED_AMOUNT", Amount(0, 8))
    async with bound(tmp_path, files_max=40) as site:
        for number in range(40):
            await mkdir(site.fs, ROOT_INODE, b"%d" % number)
        with pytest.raises(QuotaError):
            await mkdir(site.fs, ROOT_INODE, b"too much")
        await site.fs.sync()
        assert 0 < site.made.asked["MakeNode"] < 20


async def test_it_takes_directories_over_and_gives_way_only_inside_its_share(tmp_path):
    async with bound(tmp_path) as site, site.made.mount("taker") as taker:
        folder = await filled(taker.fs, site.folder, b"theirs", 40)
        site.made.asked.clear()
        await remove_all(site.fs, folder)
        assert site.made.asked["Unlink"] <= 1
        inside = await write(site.fs, ROOT_INODE, b"inside", b"x")
        await site.fs.inodes.reports.wait_closes_told()
        await site.made.service.admit_to_names()
        site.made.machine.change(lambda _: Decision((EntryLinked(inside, ROOT_INODE, b"an old link"),)))
        for parent in (ROOT_INODE, site.folder):
            for number in range(40):
                await mkdir(taker.fs, parent, b"secret-%d" % number)
            assert site.made.service.leases.exclusive.holders[parent] == taker.fs.session.session_id
        assert [(each.inode, b"inside" in each.names) for each in site.kernel.expired] == [(ROOT_INODE, True)]


@asynccontextmanager
async def packing(tmp_path, *, encrypted=False):
    async with space_world(tmp_path) as world:
        policy = Policy(2, 1, 4 << 20)
        world.node.machine.change(lambda state: decide_set_policy(state, world.row(ROOT_INODE), policy))
        top = await world.share(await world.directory(b"photos"), encrypted=encrypted)
        grant(world.node.machine, top)
        root = ShareRoot(identity=LAPTOP)
        async with open_filesystem(
            world.addresses, label="mount", options=OPTIONS, kernel=Kernel(), root=root
        ) as world.one:
            world.folder = ROOT_INODE
            await world.make_many(3, ROOT_INODE, 100)
            await world.one.sync()
            yield world


@pytest.mark.parametrize("encrypted", [False, True])
async def test_it_writes_packs_and_reads_a_file_that_still_waits(tmp_path, encrypted):
    async with packing(tmp_path, encrypted=encrypted) as world:
        made = await photos(world, 5)
        await until(lambda: waiting(world) == 9, "all but the first create wait")
        assert await world.read(made[-1], world.one) == world.files[made[-1]]
        await ask_about(world, made[-1])  # the master checks an inode whose create waits
        assert world.packs == (1, 5)
        await world.check()


@pytest.mark.parametrize(
    ("size_bytes", "packed"), [(DELEGATED_PART_MAX_BYTES, 4), (MOUNT_PACKED_MAX_BYTES, 1)]
)
async def test_all_its_unconfirmed_commands_fit_into_one_message(tmp_path, size_bytes, packed):
    async with packing(tmp_path) as world:
        await photos(world, packed + 1, size_bytes)
        assert world.packs == (1, packed)
        await world.one.sync()
        assert world.packs == (2, packed + 1)
