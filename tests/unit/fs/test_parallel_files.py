"""The files of a stream are written in parallel."""

import os
import stat
from contextlib import asynccontextmanager
from functools import partial
from random import Random
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from tests.support.clusters.live_files import is_stored_under
from tests.unit.client.masters import masters
from tests.unit.node.space_world import space_world
from wormfs.client.options import ClientOptions
from wormfs.core.content.packs import FILES_MIN
from wormfs.core.errors import InvalidError, NoSpaceError, NotFoundError, NotPermittedError
from wormfs.core.limits import ROOT_INODE
from wormfs.core.namespace.changes import then_set_times
from wormfs.core.types import Policy
from wormfs.fs.replication import parallel_files
from wormfs.fs.replication.receiver import follow_stream
from wormfs.fs.replication.writer import TreeWriter
from wormfs.rpc import methods
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamHead, StreamRecord

FILES = {b"%d" % number: Random(number).randbytes(3000) for number in range(20)}
LONGER_FILES = {name: data * 10 for name, data in FILES.items()}


def records_of(files, step=1000):
    for number, (name, data) in enumerate(files.items()):
        change = {"path": name, "new": {"mode": stat.S_IFREG | 0o640, "size_bytes": len(data), "uid": 7}}
        yield StreamRecord(after={"change": number}, begin={"change": change})
        for offset in range(0, len(data), step):
            content = {"path": name, "offset_bytes": offset, "data": data[offset : offset + step]}
            yield StreamRecord(after={"change": number, "offset_bytes": offset + step}, content=content)
        yield StreamRecord(after={"change": number + 1}, finish=change)
    top = {"new": {"mode": stat.S_IFDIR | 0o755, "mtime_ns": 12345}}
    yield StreamRecord(after={"change": len(files) + 1}, finish=top)
    yield StreamRecord(end=True)


@asynccontextmanager
async def receiving(folder):
    async with space_world(folder) as world:
        fs, notes = world.one, []
        writer = TreeWriter(fs, ROOT_INODE, 0)
        writer.mirror(StreamHead(), AsyncMock())
        writer.may_repeat = False

        async def receive(files, step=1000):
            read, note = AsyncMock(side_effect=records_of(files, step)), AsyncMock(side_effect=notes.append)
            await follow_stream(writer, read, (0, 0), note, AsyncMock())
            assert (await fs.getattr(ROOT_INODE)).attributes.mtime_ns == 12345
            for name, data in files.items():
                found = (await fs.lookup(ROOT_INODE, name)).attributes
                handle = await fs.open(found.inode, os.O_RDONLY)
                assert (bytes(await fs.read(handle, 0, 1 << 20)), found.uid) == (data, 7)
                await fs.release(handle)

        yield SimpleNamespace(fs=fs, notes=notes, receive=receive)


@pytest.mark.parametrize(
    ("limit", "value", "most"),
    [("FILES_AT_ONCE", 4, 4), ("BYTES_AT_ONCE", 10_000, 3), ("FILE_MAX_BYTES", 2000, 1)],
)
async def test_short_files_are_written_at_once_up_to_a_limit(tmp_path, monkeypatch, limit, value, most):
    monkeypatch.setattr("wormfs.fs.replication.receiver.RECEIPT_S", 600)
    monkeypatch.setattr(parallel_files, limit, value)
    async with receiving(tmp_path) as it:
        flush, flushing, counts = it.fs.flush, set(), []

        async def flush_slowly(handle):
            flushing.add(handle.inode)
            counts.append(len(flushing))
            with trio.move_on_after(5):
                while max(counts) < most:  # noqa: ASYNC110
                    await trio.sleep(0.01)
            await trio.sleep(0.01)
            await flush(handle)
            flushing.remove(handle.inode)

        it.fs.flush = flush_slowly
        await it.receive(FILES)
        assert max(counts) == most


async def test_a_short_file_does_not_take_the_memory_of_a_stripe(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.unit.node.serving.POLICY", Policy(2, 1, 1 << 20))
    async with receiving(tmp_path) as it:
        flush, held_bytes = it.fs.flush, []

        async def measure(handle):
            held_bytes.extend(each.held_bytes for each in handle.state.dirty.values())
            await flush(handle)

        it.fs.flush = measure
        await it.receive({b"photo": Random(1).randbytes(100_000)}, 100_000)
        assert held_bytes == [100_000]


@pytest.mark.parametrize("receipt_s", [-1, 600])
async def test_no_place_is_noted_behind_a_file_that_has_failed(tmp_path, monkeypatch, receipt_s):
    monkeypatch.setattr("wormfs.fs.replication.receiver.RECEIPT_S", receipt_s)
    async with receiving(tmp_path) as it:
        create = it.fs.create

        async def fail_late(parent, name, *rest):
            if name == b"5":
                await trio.sleep(0.1)
                raise NoSpaceError("the disks are full")
            return await create(parent, name, *rest)

        it.fs.create = fail_late
        with pytest.raises(NoSpaceError, match=r"^5: the disks are full"):
            await it.receive(FILES)
        assert it.notes[-1:] == ([(5, 0)] if receipt_s < 0 else [])


async def test_a_new_file_takes_no_query_of_its_own(tmp_path, monkeypatch):
    monkeypatch.setattr(
        "tests.unit.client.masters.ClientOptions", partial(ClientOptions, early_answers=False)
    )
    async with masters(tmp_path) as made, made.mount("one") as one:
        above = await one.fs.make_node(ROOT_INODE, b"a", stat.S_IFDIR | 0o755, 0, 0)
        await one.fs.make_node(above.attributes.inode, b"b", stat.S_IFDIR | 0o755, 0, 0)
        one.fs.session.query = query = AsyncMock(wraps=one.fs.session.query)
        async with parallel_files.parallel_files(TreeWriter(one.fs, ROOT_INODE, 0)) as files:
            for record in list(records_of({b"a/b/" + name: data for name, data in FILES.items()}))[:-2]:
                await files.follow(record)
        asked = [call.args[0] for call in query.await_args_list]
        asked = [each for each in asked if each != methods.METADATA_CLOSE_FILES]  # a timer sends these
        assert asked == [methods.METADATA_LOOKUP] * 2
        assert (await one.fs.resolve(b"/a/b/19")).attributes.size_bytes == 3000


@pytest.mark.parametrize("refused_count", [0, 1])
async def test_directories_overlap_and_get_their_times_last(tmp_path, refused_count):
    async with receiving(tmp_path) as it:
        create, refusals, both_wait = (
            it.fs.create,
            [NotPermittedError("sealed")] * refused_count,
            trio.Event(),
        )

        async def create_late(parent, name, *rest):
            if name == b"second":
                both_wait.set()
            await both_wait.wait()
            await trio.sleep(0.05)
            if refusals and name == b"first":
                raise refusals.pop()
            return await create(parent, name, *rest)

        it.fs.create = create_late
        with trio.fail_after(20):
            async with parallel_files.parallel_files(TreeWriter(it.fs, ROOT_INODE, 0)) as files:
                for above, name in (b"a", b"first"), (b"b", b"second"):
                    change = {"path": above, "new": {"mode": stat.S_IFDIR | 0o750, "mtime_ns": 777}}
                    await files.follow(StreamRecord(begin={"change": change}))
                    for record in list(records_of({above + b"/" + name: b"bytes"}))[:-2]:
                        await files.follow(record)
                    await files.follow(StreamRecord(finish=change))
                await files.sync()
        found = [(await it.fs.resolve(path)).attributes for path in (b"/a", b"/b", b"/a/first", b"/b/second")]
        assert [each.mtime_ns for each in found[:2]] == [777, 777]
        assert ([each.size_bytes for each in found[2:]], refusals) == ([5, 5], [])


async def test_a_directory_waits_for_the_files_below_it_and_for_no_others(tmp_path):
    def directory(path, *records):
        change = {"path": path, "new": {"mode": stat.S_IFDIR | 0o750, "mtime_ns": 777}}
        return [StreamRecord(begin={"change": change}), *records, StreamRecord(finish=change)]

    async with space_world(tmp_path) as world:
        fs, is_sibling_done = world.one, trio.Event()
        create, set_attributes = fs.create, fs.setattr

        async def create_late(*arguments):
            await is_sibling_done.wait()
            await trio.sleep(0.05)
            return await create(*arguments)

        async def set_and_tell(inode, **values):
            found = await set_attributes(inode, **values)
            if inode == (await fs.resolve(b"/a/b")).attributes.inode:
                is_sibling_done.set()
            return found

        fs.create, fs.setattr = create_late, set_and_tell
        slow = list(records_of({b"a/b-slow/x": b"bytes"}))[:-2]
        with trio.fail_after(60):
            async with parallel_files.parallel_files(TreeWriter(fs, ROOT_INODE, 0)) as files:
                await fs.make_node(await world.directory(b"a"), b"b", stat.S_IFDIR | 0o750, 0, 0)
                for record in directory(b"a", *directory(b"a/b-slow", *slow), *directory(b"a/b")):
                    await files.follow(record)
                await files.sync()
        for path in b"/a", b"/a/b", b"/a/b-slow":
            assert (await fs.resolve(path)).attributes.mtime_ns == 777


async def test_directories_are_looked_up_in_parallel_and_once(tmp_path):
    async with space_world(tmp_path) as world:
        fs, above = world.one, await world.directory(b"above")
        for name in FILES:
            await fs.make_node(above, name, stat.S_IFDIR | 0o755, 0, 0)
        lookup, asked, are_all_asked = fs.lookup, [], trio.Event()

        async def look_up_together(parent, name):
            asked.append(name)
            if len(asked) > len(FILES):
                are_all_asked.set()
            if parent == above:
                await are_all_asked.wait()
            return await lookup(parent, name)

        fs.lookup, writer = look_up_together, TreeWriter(fs, ROOT_INODE, 0)
        paths = {b"above/%s/%s" % (name, each): FILES[name] for name in FILES for each in (b"x", b"y")}
        with trio.fail_after(60):
            async with parallel_files.parallel_files(writer) as files:
                for record in list(records_of(paths))[:-2]:
                    await files.follow(record)
                await files.sync()
        assert sorted(asked) == sorted([b"above", *FILES])


@pytest.mark.parametrize("path", [b"../x", b"a//x", b"/a/x", b"a/./x"])
async def test_a_path_that_could_leave_the_top_is_refused(tmp_path, path):
    async with space_world(tmp_path) as world:
        fs, top = world.one, await world.directory(b"top")
        await fs.make_node(top, b"a", stat.S_IFDIR | 0o755, 0, 0)
        fs.create, read = AsyncMock(wraps=fs.create), AsyncMock(side_effect=records_of({path: b"data"}))
        with pytest.raises((InvalidError, NotFoundError)):
            await follow_stream(TreeWriter(fs, top, 0), read, (0, 0), AsyncMock(), AsyncMock())
        fs.create.assert_not_called()


async def test_a_missing_directory_is_reported_with_the_path_of_its_file(tmp_path):
    async with receiving(tmp_path) as it:
        with pytest.raises(NotFoundError, match=r"^gone/file: "):
            await it.receive({b"gone/file": b"bytes"})


async def test_a_sync_in_the_middle_of_a_file_has_its_bytes_so_far(tmp_path):
    async with masters(tmp_path) as made, made.mount("one") as one:
        async with parallel_files.parallel_files(TreeWriter(one.fs, ROOT_INODE, 0)) as files:
            for record in list(records_of(FILES))[:8]:
                await files.follow(record)
            await files.sync()
        sizes = [(await one.fs.lookup(ROOT_INODE, name)).attributes.size_bytes for name in (b"0", b"1")]
        assert sizes == [3000, 2000]


@pytest.mark.parametrize("operation", ["create", "write", "setattr"])
async def test_a_file_that_a_flag_has_stopped_is_written_again(tmp_path, monkeypatch, operation):
    # Without their times the commits leave a SetAttr to do.
    monkeypatch.setattr("wormfs.metadata.operations.content.then_set_times", lambda decision, *_: decision)
    async with receiving(tmp_path) as it:
        real, refusals = getattr(it.fs, operation), [NotPermittedError("immutable")] * 3

        async def refuse_at_first(*arguments, **more):
            if refusals:
                raise refusals.pop().copy()
            return await real(*arguments, **more)

        setattr(it.fs, operation, refuse_at_first)
        await it.receive(FILES)
        assert (refusals, it.notes[-1]) == ([], (21, 0))


@asynccontextmanager
async def packing(folder, monkeypatch, *, is_target=True, encrypted=False):
    """The flushes of all FILES wait for each other, so that they can share a pack."""
    monkeypatch.setattr("wormfs.fs.replication.receiver.RECEIPT_S", 600)  # a sync would wait for the files
    monkeypatch.setattr("wormfs.client.content.shared_packs.PACK_WAIT_S", 600)
    async with space_world(folder) as world:
        fs, top = world.one, await world.share(await world.directory(b"top"), encrypted=encrypted)
        if is_target:
            world.node.master.mirrors.receivers[world.row(top).share] = fs.session.link.session_id
        flush, flushing, are_all_there = fs.flush, set(), trio.Event()

        async def flush_together(handle):
            flushing.add(handle.inode)
            if len(flushing) == len(FILES):
                are_all_there.set()
            await are_all_there.wait()
            await flush(handle)

        async def receive(records):
            read = AsyncMock(side_effect=records)
            await follow_stream(TreeWriter(fs, top, 0), read, (0, 0), AsyncMock(), AsyncMock())
            return {name: (await fs.lookup(top, name)).attributes.inode for name in FILES}

        fs.flush = flush_together
        yield world, receive


@pytest.mark.parametrize(("is_target", "encrypted"), [(False, False), (True, False), (True, True)])
async def test_the_new_files_of_a_target_share_packs(tmp_path, monkeypatch, is_target, encrypted):
    async with packing(tmp_path, monkeypatch, is_target=is_target, encrypted=encrypted) as (world, receive):
        for name, inode in (await receive(records_of(LONGER_FILES))).items():
            world.files[inode] = LONGER_FILES[name]
        pack_count, packed_count = world.packs
        assert packed_count >= len(FILES) - FILES_MIN > pack_count if is_target else not packed_count
        assert is_stored_under(tmp_path, LONGER_FILES[b"19"][:64]) != encrypted
        await world.check()


async def check_received(world, receive, more, *, needs_setattr):
    wanted = {"atime_ns": 111, "mtime_ns": 222, "uid": 7, "gid": 8} | more
    records = list(records_of(LONGER_FILES))
    for change in [each for record in records for each in (record.begin.change, record.finish) if each.path]:
        for name, value in wanted.items():
            setattr(change.new, name, value)
    world.one.setattr = spy = AsyncMock(wraps=world.one.setattr)
    inodes = set((await receive(records)).values())
    for inode in inodes:
        assert {name: getattr(world.row(inode), name) for name in wanted} == wanted
    changed = inodes & {call.args[0] for call in spy.await_args_list}
    assert changed == inodes if needs_setattr else len(changed) <= FILES_MIN


@pytest.mark.parametrize(
    ("more", "needs_setattr"),
    [
        ({}, False),
        ({"atime_ns": 0, "mtime_ns": 0}, False),
        ({"mtime_ns": -5}, False),
        ({"size_bytes": 50_000}, True),  # it ends in a hole
        ({"mode": stat.S_IFREG | 0o4755}, True),
    ],
)
async def test_a_packed_file_gets_its_times_with_its_commit(tmp_path, monkeypatch, more, needs_setattr):
    async with packing(tmp_path, monkeypatch) as (world, receive):
        await check_received(world, receive, more, needs_setattr=needs_setattr)


async def test_a_packed_file_keeps_its_group_in_a_set_gid_directory(tmp_path, monkeypatch):
    async with packing(tmp_path, monkeypatch) as (world, receive):
        top = (await world.one.lookup(ROOT_INODE, b"top")).attributes.inode
        await world.one.setattr(top, mode=0o2775, gid=99)
        await check_received(world, receive, {}, needs_setattr=True)


@pytest.mark.parametrize("times", [None, (0, 222), (111, 0)])
async def test_times_that_a_master_has_not_set_follow_the_commit(tmp_path, monkeypatch, times):
    def set_other_times(decision, at, *_):
        return then_set_times(decision, at, *times) if times else decision

    monkeypatch.setattr("wormfs.metadata.operations.content.then_set_times", set_other_times)
    async with packing(tmp_path, monkeypatch) as (world, receive):
        await check_received(world, receive, {}, needs_setattr=True)
