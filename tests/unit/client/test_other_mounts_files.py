"""Work on what another mount has made needs few requests, and shows nothing stale."""

import os
import stat
from contextlib import asynccontextmanager

import pytest
import trio

from tests.support.waiting import until
from tests.unit.client.masters import masters
from tests.unit.client.test_delegated_in_share import bound
from tests.unit.client.test_delegated_operations import contents, mkdir, write
from tests.unit.client.test_takeover import filled, walk
from wormfs.client.leases import open_reports
from wormfs.core.errors import DeadlineError, NoXattrError, SessionExpiredError
from wormfs.core.limits import ROOT_INODE
from wormfs.master.recalls import Recalls
from wormfs.rpc.methods import METADATA_CLOSE_FILES, METADATA_RECALL_DONE, METADATA_TAKE_EXCLUSIVE
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.stream_server import ServerConnection
from wormfs.rpc.v1 import metadata_pb2

pytestmark = pytest.mark.timeout(60)
NOT_AWAITED = ("RecallDone", "RenewSession", "CloseFiles", "TellOwn", "ConfirmOwn", "Acknowledge", "TellUsed")


def awaited(made):
    return {name: count for name, count in made.asked.items() if name not in NOT_AWAITED}


@asynccontextmanager
async def two_mounts(tmp_path, **options):
    async with (
        masters(tmp_path) as made,
        made.mount("one", **options) as one,
        made.mount("two", **options) as two,
    ):
        yield made, one.fs, two.fs


async def watch(fs, folder):
    """Have a mount cache the attributes of a directory."""
    await fs.readdir(folder, b"", 100)
    await fs.getattr(folder)


@pytest.mark.parametrize("case", ["carried", "older master", "unsettled"])
async def test_a_recall_brings_the_attributes_of_its_directory(tmp_path, monkeypatch, case):
    push = ServerConnection.push

    def push_as_older(connection, recall):
        recall.ClearField("new_attributes")
        push(connection, recall)

    if case == "older master":
        monkeypatch.setattr(ServerConnection, "push", push_as_older)
    async with two_mounts(tmp_path, own_answers=False) as (made, one, two):
        if case == "unsettled":  # as with etcd, for a session that may not keep the entries of others
            made.service._admission.confirmed = True
            monkeypatch.setattr(made.service._speculative, "shows", lambda _: False)
        folder = await mkdir(one, ROOT_INODE, b"folder")
        await watch(two, folder)
        made.asked.clear()
        for number in range(5):
            await mkdir(one, folder, b"%d" % number)
            seen = (await two.getattr(folder)).attributes
            assert seen == (await one.getattr(folder)).attributes
            assert seen.nlink == 3 + number
        assert made.asked["GetAttr"] == (0 if case == "carried" else 5)
        await one.setattr(folder, mode=0o700)
        assert stat.S_IMODE((await two.getattr(folder)).attributes.mode) == 0o700


async def test_a_recall_shows_no_change_that_a_third_mount_still_hides(tmp_path):
    async with (
        two_mounts(tmp_path, own_answers=False) as (made, one, two),
        made.mount("slow") as slow,
        trio.open_nursery() as nursery,
    ):
        folder = await mkdir(one, ROOT_INODE, b"folder")
        for fs in (two, slow.fs):
            await watch(fs, folder)
        recalls, recalled = two.session.recall_count, slow.kernel.hold(folder)
        nursery.start_soon(mkdir, one, folder, b"new")
        await recalled.wait()
        await until(lambda: two.session.recall_count > recalls, "the quick mount has its recall")
        shown = two.known_attributes(folder)
        slow.kernel.go_on(folder)
        assert shown is None


async def test_a_new_master_finds_no_attributes_from_a_recall_of_the_old_one(tmp_path):
    async with two_mounts(tmp_path, own_answers=False) as (made, one, two):
        folder = await mkdir(one, ROOT_INODE, b"folder")
        await watch(two, folder)
        await mkdir(one, folder, b"before")
        await made.lead(1)
        await mkdir(one, folder, b"after")
        assert (await two.getattr(folder)).attributes.nlink == 4


async def test_the_attributes_in_a_recall_are_those_that_a_share_shows(tmp_path):
    async with bound(tmp_path, uid=1000) as site:
        await mkdir(site.other, site.folder, b"ends the exclusive lease")
        await watch(site.fs, ROOT_INODE)
        await mkdir(site.other, site.folder, b"new")
        seen = site.fs.known_attributes(ROOT_INODE).attributes
        assert (seen.inode, seen.uid, seen.nlink) == (ROOT_INODE, 1000, 4)


async def test_a_small_file_is_handed_over_without_a_request_for_attributes(tmp_path, monkeypatch):
    monkeypatch.setattr(open_reports, "CLOSE_LINGER_S", 3600)
    async with two_mounts(tmp_path, own_answers=False) as (made, one, two):
        folder = await mkdir(one, ROOT_INODE, b"spool")

        async def hand_over(name):
            await one.getattr(folder)  # as the kernel does before it uses a directory that has changed
            await write(one, folder, b"temporary", name)
            await one.rename(folder, b"temporary", folder, name, 0)
            await two.getattr(folder)
            handle = await two.open((await two.lookup(folder, name)).attributes.inode, os.O_RDONLY)
            assert await two.read(handle, 0, 100) == name
            await two.release(handle)
            await two.unlink(folder, name)

        for number in range(20):
            if number == 10:
                made.asked.clear()
                before = one.session.recall_count + two.session.recall_count
            await hand_over(b"%d" % number)
        assert made.asked.pop("ReadDir", 0) <= 1  # a page that is fetched ahead
        assert awaited(made) == dict.fromkeys(("MakeNode", "CommitWrite", "Rename", "Lookup", "Unlink"), 10)
        assert one.session.recall_count + two.session.recall_count - before == 40


async def test_an_appended_line_costs_its_reader_one_request(tmp_path, monkeypatch):
    notices, notify = [], StreamConnection.notify

    def noted(connection, method, request):
        notices.append(method)
        notify(connection, method, request)

    monkeypatch.setattr(StreamConnection, "notify", noted)
    async with two_mounts(tmp_path, own_answers=False) as (made, one, two):
        _, writer = await one.create(ROOT_INODE, b"log", 0o644, 0, 0, os.O_WRONLY)
        reader = await two.open(writer.inode, os.O_RDONLY)
        made.asked.clear()
        notices.clear()
        for number in range(10):
            await one.write(writer, 2 * number, b"%d\n" % number)
            assert (await two.getattr(reader.inode)).attributes.size_bytes == 2 * number + 2
            assert await two.read(reader, 2 * number, 100) == b"%d\n" % number
        assert awaited(made) == dict.fromkeys(("AcquireWriteLease", "CommitWrite", "GetFileMap"), 10)
        assert notices == [METADATA_RECALL_DONE] * 20


@pytest.mark.parametrize("lost", [1, 2, 3])
async def test_a_line_arrives_although_the_answer_to_a_recall_is_lost(tmp_path, monkeypatch, lost):
    notices, notify = [], StreamConnection.notify

    def loses_one(connection, method, request):
        notices.append(method)
        if len(notices) == lost:
            connection.close()
        else:
            notify(connection, method, request)

    monkeypatch.setattr(StreamConnection, "notify", loses_one)
    async with two_mounts(tmp_path, own_answers=False) as (_, one, two):
        _, writer = await one.create(ROOT_INODE, b"log", 0o644, 0, 0, os.O_WRONLY)
        reader = await two.open(writer.inode, os.O_RDONLY)
        for number in range(4):
            await one.write(writer, number, b"%d" % number)
            assert await two.read(reader, 0, 100) == b"0123"[: number + 1]
        assert len(notices) > lost


@pytest.mark.parametrize("cache", ["listing", "exclusive lease"])
@pytest.mark.parametrize("changer", ["same mount", "other mount"])
async def test_only_inodes_without_extended_attributes_need_no_request(tmp_path, cache, changer):
    async with two_mounts(tmp_path) as (made, one, two):
        folder = await filled(one, ROOT_INODE, b"folder", 50)
        tagged, *plain = [each.inode for each in await walk(one, folder)]
        await one.setxattr(tagged, b"user.old", b"old")
        await walk(two, folder)
        if cache == "exclusive lease":
            await walk(two, folder, lambda _, __, has: two.setattr(has.inode, uid=5))
            assert made.service.leases.exclusive.holders[plain[-1]] == two.session.session_id
        made.asked.clear()
        for inode in plain[-10:]:
            assert await two.listxattrs(inode) == []
            with pytest.raises(NoXattrError):
                await two.getxattr(inode, b"security.selinux")
        assert awaited(made) == {}
        assert await two.getxattr(tagged, b"user.old") == b"old"
        fs, capability = two if changer == "same mount" else one, b"\x00\x00\x00\x02" + bytes(16)
        await fs.setxattr(plain[-1], b"user.new", b"new")
        await fs.setxattr(plain[-2], b"security.capability", capability)
        assert await two.listxattrs(plain[-1]) == [b"user.new"]
        assert await two.getxattr(plain[-1], b"user.new") == b"new"
        assert await two.listxattrs(plain[-2]) == [b"security.capability"]
        assert await two.getxattr(plain[-2], b"security.capability") == capability
        await walk(two, folder)
        for _ in range(150):  # until the inode is held anew
            await two.setattr(plain[-1], uid=6)
            await walk(two, folder)
        assert two.caches.holdings.row(plain[-1]) is not None
        assert await two.listxattrs(plain[-1]) == [b"user.new"]


async def test_touch_opens_held_files_without_a_request_and_a_write_still_arrives(tmp_path):
    async with two_mounts(tmp_path) as (made, one, two):
        folder = await filled(one, ROOT_INODE, b"folder", 100)

        async def touch(_, __, has):
            handle = await two.open(has.inode, os.O_WRONLY)
            await two.setattr(has.inode, mtime_ns=7)
            await two.release(handle)

        made.asked.clear()
        last = (await walk(two, folder, touch))[-1].inode
        assert sum(awaited(made).values()) <= 12
        opens, handle = made.asked["OpenFile"], await two.open(last, os.O_WRONLY)
        await two.write(handle, 1, b"y")
        assert made.asked["OpenFile"] == opens
        assert made.service.leases.is_open(last)
        assert (await contents(one, folder))[b"099"] == b"xy"
        assert [each.mtime_ns for each in await walk(one, folder)][:-1] == [7] * 99


@asynccontextmanager
async def held_file_behind_a_report(tmp_path, monkeypatch, **options):
    """A held file is open, and the reply to an earlier report waits for the event."""
    async with two_mounts(tmp_path, **options) as (made, one, two):
        folder = await filled(one, ROOT_INODE, b"folder", 50)
        *_, closed, last = await walk(two, folder, lambda _, __, has: two.setattr(has.inode, uid=5))
        query, reporting, replies = two.session.query, trio.Event(), trio.Event()

        async def delays_reports(method, request):
            reply = await query(method, request)
            if method is METADATA_CLOSE_FILES:
                reporting.set()
                await replies.wait()
            return reply

        monkeypatch.setattr(two.session, "query", delays_reports)
        await two.release(await two.open(closed.inode, os.O_RDWR))
        await reporting.wait()
        handle = await two.open(last.inode, os.O_WRONLY)
        assert not made.service.leases.is_open(last.inode)
        yield made, two, handle, replies


async def test_a_write_lease_ends_with_a_close_behind_a_slow_report(tmp_path, monkeypatch):
    async with held_file_behind_a_report(tmp_path, monkeypatch) as (made, fs, handle, replies):

        async def save():
            await fs.write(handle, 0, b"y")
            await fs.release(handle)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(save)
            await trio.sleep(open_reports.OPEN_LINGER_S / 2)
            replies.set()
        await fs.inodes.reports.wait_closes_told()
        assert made.service.leases.writers == {}
        assert not made.service.leases.is_open(handle.inode)


async def test_a_write_waits_for_a_report_only_until_its_deadline(tmp_path, monkeypatch):
    async with held_file_behind_a_report(tmp_path, monkeypatch, deadline_s=1.0) as (_, fs, handle, replies):
        with pytest.raises(DeadlineError):
            await fs.write(handle, 0, b"y")
        replies.set()
        assert await fs.write(handle, 0, b"y") == 1
        await fs.release(handle)


@asynccontextmanager
async def leftovers(tmp_path):
    """A tree of which its maker still holds the files, but no directory. Yields a request for it."""
    async with masters(tmp_path) as made, made.mount("maker") as maker, made.mount("changer") as changer:
        top = await mkdir(maker.fs, ROOT_INODE, b"top")
        folders = [await filled(maker.fs, top, b"%d" % each, 3) for each in range(5)]
        await maker.fs.session.confirm_delegated()
        leases, session = made.service.leases, maker.fs.session.session_id
        files = leases.exclusive.of(session) & {each.inode for each in await walk(maker.fs, folders[-1])}
        assert files
        maker.fs.caches.holdings.drop([top, *folders])
        leases.end_exclusive(session, [top, *folders])
        request = metadata_pb2.TakeExclusiveRequest(
            session_id=changer.fs.session.session_id,
            inode=folders[0],
            tree=top,
            takes_over=True,
        )
        request.names_max = request.tree_names_max = 100
        yield made, changer.fs, request, files


async def test_a_tree_is_granted_with_the_files_that_its_maker_still_held(tmp_path):
    async with leftovers(tmp_path) as (made, fs, request, files):
        await fs.session.link.ask_now(METADATA_TAKE_EXCLUSIVE, lambda: request)
        assert files <= made.service.leases.exclusive.of(request.session_id)


async def test_a_session_may_end_while_it_waits_for_those_files(tmp_path, monkeypatch):
    async with leftovers(tmp_path) as (made, fs, request, _):
        wait_answered = Recalls.wait_answered

        async def ends_first(recalls, owed):
            made.service.sessions.end(request.session_id)
            await wait_answered(recalls, owed)

        monkeypatch.setattr(Recalls, "wait_answered", ends_first)
        with pytest.raises(SessionExpiredError):
            await fs.session.link.ask_now(METADATA_TAKE_EXCLUSIVE, lambda: request)
