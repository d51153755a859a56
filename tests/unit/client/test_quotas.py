"""Mounts under quotas: EDQUOT comes before bytes are taken, never later, and only when the quota is full."""

import os
import stat
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.support.waiting import until
from tests.unit.client.masters import Masters, masters
from tests.unit.client.test_delegated_operations import mkdir, write
from wormfs.client.content.entries import Handle
from wormfs.client.filesystem import FileSystem
from wormfs.core.errors import NotPermittedError, NoXattrError, QuotaError
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.records import Amount
from wormfs.core.model.totals import XATTR_ALL, parse_figures
from wormfs.core.quotas.reservations import DELEGATED_AMOUNT
from wormfs.core.quotas.subjects import used, user_subject
from wormfs.master import dirty_data
from wormfs.metadata.operations.attributes import SET_ATTR
from wormfs.rpc.methods import METADATA_CONFIRM_OWN, METADATA_TAKE_CREDIT, Method
from wormfs.rpc.v1 import metadata_pb2
from wormfs.rpc.v1.filesystem_pb2 import SetAttrRequest

pytestmark = pytest.mark.timeout(90)
LIMIT = 40_000
"""Files so small need no disks."""


@dataclass
class Site:
    """Two mounts, and a directory with a quota."""

    made: Masters
    one: FileSystem
    two: FileSystem
    limited: int

    async def limit(self, subject: int, size_bytes: int = 0, files: int = 0) -> None:
        await self.made.service.quotas.set_quota(subject, size_bytes, files)

    def saved(self, subject: int = 0) -> Amount:
        return used(self.made.machine.keeper.state, subject or self.limited)


@asynccontextmanager
async def limited(tmp_path: Path, size_bytes: int = LIMIT, files: int = 0) -> AsyncIterator[Site]:
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        site = Site(made, one.fs, two.fs, await mkdir(one.fs, ROOT_INODE, b"limited"))
        if size_bytes or files:
            await site.limit(site.limited, size_bytes, files)
        yield site


async def begin(fs: FileSystem, folder: int, name: bytes, size_bytes: int = 0, uid: int = 0) -> Handle:
    """A new open file with unsaved bytes."""
    _, handle = await fs.create(folder, name, 0o644, uid, 0, os.O_RDWR)
    await fs.write(handle, 0, bytes(size_bytes))
    return handle


async def fill(fs: FileSystem, handle: Handle, step_bytes: int = 1000) -> None:
    """Append until EDQUOT, the way the mount does."""
    with suppress(QuotaError):
        while (end := handle.state.size_bytes) <= 60_000:
            if not fs.known_write(handle, end, bytes(step_bytes), os.O_RDWR):
                await fs.write(handle, end, bytes(step_bytes))
            await trio.lowlevel.checkpoint()


async def close(fs: FileSystem, *handles: Handle) -> None:
    for handle in handles:
        await fs.flush(handle)
        await fs.release(handle)
    await fs.session.confirm_delegated()


async def figures(fs: FileSystem, folder: int) -> dict[str, int]:
    return parse_figures(await fs.getxattr(folder, XATTR_ALL))


async def test_totals_count_unsaved_bytes_and_delegated_changes_of_all_mounts_and_save_nothing(
    tmp_path: Path,
) -> None:
    async with limited(tmp_path, 0) as site:
        below = [await mkdir(site.one, site.limited, b"%d" % number) for number in range(3)][-1]
        handle = await begin(site.one, below, b"open", 5000)
        await write(site.one, below, b"closed", bytes(70))
        for fs in (site.two, site.one):
            found = await figures(fs, site.limited)
            assert (found["bytes"], found["files"], found["directories"]) == (5070, 2, 3)
        await site.one.write(handle, 0, b"newer")
        assert (await figures(site.two, ROOT_INODE))["changed_ns"] == handle.state.mtime_ns
        assert site.saved().bytes == 70
        assert await site.two.getxattr(below, b"wormfs.dir.bytes") == b"5070"
        assert await site.two.listxattrs(below) == []
        with pytest.raises(NoXattrError):
            await site.two.getxattr(handle.inode, b"wormfs.dir.bytes")
        with pytest.raises(NotPermittedError):
            await site.two.setxattr(below, b"wormfs.dir.bytes_max", b"1")


async def test_writers_of_two_mounts_fill_a_quota_to_the_last_byte(tmp_path: Path) -> None:
    async with limited(tmp_path) as site:
        mounts = [site.one, site.two] * 3
        handles = [await begin(fs, site.limited, b"%d" % at) for at, fs in enumerate(mounts)]
        async with trio.open_nursery() as nursery:
            for fs, handle in zip(mounts, handles, strict=True):
                nursery.start_soon(fill, fs, handle, 100)
        space = await site.two.statfs(site.limited)
        assert (space.total_bytes, space.free_bytes, site.saved().bytes) == (LIMIT, 0, 0)
        await site.one.write(handles[0], 0, b"overwriting needs no room")
        for fs, handle in zip(mounts, handles, strict=True):
            await close(fs, handle)
        assert site.saved() == Amount(LIMIT, 6)


async def test_a_new_master_keeps_room_for_unsaved_bytes(tmp_path: Path) -> None:
    async with limited(tmp_path) as site:
        first = await begin(site.one, site.limited, b"first", 30_000)
        second = await begin(site.two, site.limited, b"second")
        await site.made.lead(1)
        await fill(site.two, second)
        await fill(site.one, first)
        await close(site.two, second)
        await close(site.one, first)
        assert (first.state.size_bytes, site.saved().bytes) == (30_000, LIMIT)


async def test_a_mount_that_lapsed_keeps_room_for_its_unsaved_bytes(tmp_path: Path) -> None:
    async with limited(tmp_path) as site:
        first = await begin(site.one, site.limited, b"first", 30_000)
        second = await begin(site.two, site.limited, b"second")
        site.made.service.leases.expire(site.one.session.session_id, trio.current_time())
        await fill(site.two, second)
        await close(site.one, first)
        await fill(site.two, second)
        await close(site.two, second)
        assert site.saved().bytes == LIMIT


async def test_a_new_quota_holds_for_files_that_are_open_and_takes_no_bytes_back(tmp_path: Path) -> None:
    async with limited(tmp_path, 0) as site:
        handle = await begin(site.one, site.limited, b"file", 5000)
        await site.limit(site.limited, 1000)
        await fill(site.one, handle)
        await close(site.one, handle)
        assert site.saved().bytes == 5000
        await site.one.rename(site.limited, b"file", site.limited, b"still allowed", 0)
        await site.one.setattr(handle.inode, size_bytes=3000)
        await site.limit(site.limited)
        await write(site.one, site.limited, b"free again", bytes(5000))


@pytest.mark.parametrize("way", ["rename", "link", "tree", "chown"])
@pytest.mark.parametrize("by_writer", [True, False])
async def test_an_open_file_that_comes_under_a_quota_brings_its_unsaved_bytes(
    tmp_path: Path, way: str, by_writer: bool
) -> None:
    async with limited(tmp_path) as site:
        await site.limit(user_subject(7), LIMIT)
        fs, outside = site.one if by_writer else site.two, await mkdir(site.one, ROOT_INODE, b"outside")
        await mkdir(site.one, outside, b"makes the mount hold the directory")
        handle = await begin(site.one, outside, b"file", LIMIT + 1)

        async def move() -> None:
            if way == "rename":
                await fs.rename(outside, b"file", site.limited, b"file", 0)
            elif way == "link":
                await fs.link(handle.inode, site.limited, b"file")
            elif way == "tree":
                await fs.rename(ROOT_INODE, b"outside", site.limited, b"inside", 0)
            else:
                await fs.setattr(handle.inode, uid=7)

        with pytest.raises(QuotaError):
            await move()
        await site.one.setattr(handle.inode, size_bytes=0)
        await site.one.write(handle, 0, bytes(1000))
        await move()
        await fill(site.one, handle)
        await close(site.one, handle)
        assert site.saved(user_subject(7) if way == "chown" else 0).bytes == LIMIT


async def test_holes_count_and_an_open_file_without_a_name_keeps_its_room(tmp_path: Path) -> None:
    async with limited(tmp_path) as site:
        handle = await begin(site.one, site.limited, b"sparse")
        for grow in (
            lambda: site.one.write(handle, LIMIT, b"x"),
            lambda: site.one.setattr(handle.inode, size_bytes=LIMIT + 1),
        ):
            with pytest.raises(QuotaError, match=r"the quota of 39\.1 KiB has no space"):
                await grow()
        await site.one.setattr(handle.inode, size_bytes=30_000)
        await site.one.unlink(site.limited, b"sparse")
        _, unnamed = await site.two.make_unnamed(site.limited, 0o600, 0, 0, os.O_RDWR)
        await fill(site.two, unnamed)
        assert unnamed.state.size_bytes == 10_000
        await close(site.one, handle)
        await fill(site.two, unnamed)
        await site.two.link(unnamed.inode, site.limited, b"named")
        await close(site.two, unnamed)
        assert site.saved() == Amount(LIMIT, 1)


@pytest.mark.parametrize("close_is", ["reported", "lost"])
@pytest.mark.parametrize("way", ["lower quota", "rename"])
async def test_a_file_that_is_opened_again_has_no_reservation_from_before(
    tmp_path: Path, way: str, close_is: str
) -> None:
    async with limited(tmp_path) as site:
        fs, roomy = site.one, await mkdir(site.one, ROOT_INODE, b"roomy")
        await site.limit(roomy, 100 * LIMIT)
        await write(fs, site.limited, b"has the space counted", b"x")
        handle = await begin(fs, roomy, b"file", 1)
        await close(fs, handle)
        if close_is == "lost":
            fs.session.link.give_up_connection()
            await fs.sync()
        await fs.inodes.reports.wait_closes_told()
        if way == "rename":
            await fs.rename(roomy, b"file", site.limited, b"file", 0)
        else:
            await site.limit(roomy, LIMIT)
        handle = await fs.open(handle.inode, os.O_RDWR)
        with pytest.raises(QuotaError):
            await fs.write(handle, LIMIT, b"x")


async def test_a_held_file_that_is_opened_and_removed_stays_under_its_quota(tmp_path: Path) -> None:
    roomy_bytes = 4 * DELEGATED_AMOUNT.bytes
    async with limited(tmp_path, roomy_bytes) as site:
        for number in range(30):
            await write(site.one, site.limited, b"%d" % number, b"x")
        inode = (await site.one.lookup(site.limited, b"29")).attributes.inode
        await site.one.inodes.reports.wait_closes_told()
        assert site.one.caches.holdings.row(inode) is not None
        handle = await site.one.open(inode, os.O_WRONLY)
        await site.one.unlink(site.limited, b"29")
        with pytest.raises(QuotaError):
            await site.one.write(handle, roomy_bytes, b"x")


async def test_delegated_operations_go_on_below_a_roomy_quota_and_stop_at_its_last_file(
    tmp_path: Path,
) -> None:
    roomy_files = 700  # after these, a lease that ends is not granted again
    files_max = 2 * DELEGATED_AMOUNT.files + roomy_files + 100

    async def make(fs: FileSystem, name: bytes, count: int) -> None:
        folder = await mkdir(fs, site.limited, name)
        with suppress(QuotaError):
            for number in range(count):
                await fs.make_node(folder, b"%d" % number, stat.S_IFIFO, 0, 0)

    async with limited(tmp_path, 0, files_max) as site:
        await make(site.one, b"first", roomy_files)
        before_count = site.one.session.delegated.count
        assert before_count > roomy_files * 3 / 4
        async with trio.open_nursery() as nursery:
            nursery.start_soon(make, site.one, b"one", files_max)
            nursery.start_soon(make, site.two, b"two", files_max)
        assert (await site.one.statfs(site.limited)).free_inodes == 0
        assert site.saved().files == files_max
        assert site.one.session.delegated.count > before_count
        assert site.one.session.delegated.count + site.two.session.delegated.count > 500


async def test_files_of_delegated_operations_have_a_small_reservation(tmp_path: Path) -> None:
    size_bytes = 3 * DELEGATED_AMOUNT.bytes
    async with limited(tmp_path, size_bytes) as site:
        for number in range(3):
            await write(site.one, site.limited, b"%d" % number, bytes(100))
        site.made.asked.clear()
        handle = await begin(site.one, site.limited, b"own", 100)
        assert not site.made.asked["MakeNode"] + site.made.asked["TakeCredit"]
        with pytest.raises(QuotaError):
            await site.one.write(handle, size_bytes, b"x")
        await site.one.link(handle.inode, site.limited, b"second")
        assert site.made.asked["Link"]
        other = await begin(site.two, site.limited, b"all the rest")
        await site.two.setattr(other.inode, size_bytes=size_bytes - 500)
        await fill(site.one, handle, 1)
        await close(site.one, handle)
        assert site.saved().bytes == size_bytes


async def test_a_user_is_held_to_the_quota_in_directories_that_a_mount_holds(tmp_path: Path) -> None:
    async with limited(tmp_path, 0) as site:
        await site.limit(user_subject(7), LIMIT, 2)
        for number in range(3):
            await write(site.one, site.limited, b"%d" % number, b"of root")
        assert site.one.session.delegated.count
        first, second = [await begin(site.one, site.limited, name, 15_000, uid=7) for name in (b"a", b"b")]
        with pytest.raises(QuotaError, match="user 7: the quota of 2 files"):
            await begin(site.one, site.limited, b"c", uid=7)
        await fill(site.one, first)
        await close(site.one, first, second)
        assert site.saved(user_subject(7)) == Amount(LIMIT, 2)


async def test_a_change_of_the_master_gets_unused_reservations_back(tmp_path: Path) -> None:
    async with limited(tmp_path) as site:
        handle = await begin(site.one, site.limited, b"open", 1000)
        inode = await write(site.two, site.limited, b"closed", b"")
        change = partial(site.made.service.perform, SET_ATTR)
        with pytest.raises(QuotaError):
            await change(SetAttrRequest(inode=inode, size_bytes=LIMIT - 999))
        await change(SetAttrRequest(inode=inode, size_bytes=LIMIT - 1000))
        await fill(site.one, handle, 1)
        await close(site.one, handle)
        assert site.saved().bytes == LIMIT
        assert not site.made.service.quotas.tight


async def test_a_client_that_reserves_nothing_is_refused_at_its_commit(tmp_path: Path) -> None:
    async with limited(tmp_path) as site:
        handle = await begin(site.one, site.limited, b"file")
        reporter = site.made.service.quotas.dirty_data.reporters[site.one.session.session_id]
        reporter.is_bound, site.one.reservations.are_needed = True, False
        await site.one.write(handle, 0, bytes(LIMIT + 1))
        site.one.reservations.asked(metadata_pb2.AskUnsaved(recalls=True))  # it claims the bytes, too
        await until(lambda: reporter.round == 2, "the report")
        with pytest.raises(QuotaError):
            await site.one.flush(handle)
        await site.one.release(handle)
        assert site.saved().bytes == 0


async def test_a_session_that_never_answers_delays_only_one_question(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dirty_data, "FIGURES_WAIT_S", 0.5)
    async with limited(tmp_path, 0) as site:
        await begin(site.one, site.limited, b"file", 100)
        monkeypatch.setattr(site.one.session.owner, "on_asked_dirty", lambda _: None)
        assert (await figures(site.two, site.limited))["bytes"] == 0
        monkeypatch.setattr(dirty_data, "FIGURES_WAIT_S", 60.0)
        with trio.fail_after(9):
            await figures(site.two, site.limited)


async def test_a_new_master_waits_for_delegated_commands_that_are_sent_again(tmp_path: Path) -> None:
    size_bytes = 3 * DELEGATED_AMOUNT.bytes
    async with limited(tmp_path, size_bytes) as site:
        other = await begin(site.two, ROOT_INODE, b"other")
        await site.two.rename(ROOT_INODE, b"other", site.limited, b"other", 0)
        folder = await mkdir(site.one, site.limited, b"held")
        for number in range(3):
            await write(site.one, folder, b"%d" % number, b"")
        await site.one.session.confirm_delegated()
        site.made.cut_off(0)
        await write(site.one, folder, b"answered", bytes(500))
        assert site.one.session.delegated.unconfirmed_count == 2
        resend = site.made.noted

        def slowly(method: Method[Any, Any], handler: Any) -> Any:
            async def serve(*arguments: Any) -> Any:
                while method is METADATA_CONFIRM_OWN and not site.made.service.quotas.tight:  # noqa: ASYNC110
                    await trio.sleep(0.01)
                return await handler(*arguments)

            return resend(method, serve)

        site.made.noted = slowly  # type: ignore[method-assign]
        await site.made.lead(1)
        for fs in (site.one, site.two):
            fs.session.link.give_up_connection()
        with pytest.raises(QuotaError):
            await site.two.setattr(other.inode, size_bytes=size_bytes - 499)
        await site.two.setattr(other.inode, size_bytes=size_bytes - 500)
        assert site.saved().bytes == size_bytes


async def test_a_reservation_of_an_earlier_round_is_void(tmp_path: Path) -> None:
    async with limited(tmp_path) as site:
        handle = await begin(site.one, site.limited, b"file")
        request = metadata_pb2.TakeCreditRequest(inode=handle.inode, size_bytes=LIMIT)
        late = (await site.one.session.query(METADATA_TAKE_CREDIT, request)).message
        await write(site.two, site.limited, b"takes the room", bytes(LIMIT))
        site.one.reservations.adopt(handle.state, late)
        with pytest.raises(QuotaError):
            await site.one.write(handle, 0, b"x")
