"""A mirror's stream gives the source's tree, wherever its receiver crashes and whatever it then repeats."""

import os
import stat
from contextlib import aclosing, asynccontextmanager, suppress
from functools import partial
from random import Random
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from tests.support.run.sampling import rounds
from tests.unit.node.space_world import space_world
from wormfs.client.content.pieces import PIECES_MAX
from wormfs.core.errors import QuotaError, WormError
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.snapshot_inodes import number_in
from wormfs.core.namespace.changes import existing_inode
from wormfs.fs.namespace import DirectoryReader
from wormfs.fs.replication.receiver import follow_stream
from wormfs.fs.replication.sender import StreamSource, diff_request, empty_spool
from wormfs.fs.replication.snapshot_file import read_fully
from wormfs.fs.replication.writer import TreeWriter
from wormfs.master.snapshots.diffing import differences, file_differences
from wormfs.master.snapshots.keeper import SnapshotKeeper
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamBytes, StreamHead
from wormfs.rpc.v1.types_pb2 import Attributes
from wormfs.workers.mirroring.direct_requests import DirectRequests

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]
FOLDER = stat.S_IFDIR | 0o755


class CrashError(Exception):
    pass


async def entries(fs, directory, path=b""):
    found = []
    async for page in DirectoryReader(fs, directory):
        for name, has in page:
            found.append((path + b"/" + name, directory, name, has))
            found += await entries(fs, has.inode, found[-1][0]) if stat.S_ISDIR(has.mode) else []
    return sorted(found, key=lambda each: each[0])


async def described(fs, top):
    found, first_names = {}, {}
    for path, _, _, listed in await entries(fs, top):
        has, data = (await fs.getattr(listed.inode)).attributes, None
        if stat.S_ISREG(has.mode):
            handle = await fs.open(has.inode, os.O_RDONLY)
            data = await read_fully(fs, handle, 0, has.size_bytes)
            await fs.release(handle)
        xattrs = {name: await fs.getxattr(has.inode, name) for name in await fs.listxattrs(has.inode)}
        first_name = first_names.setdefault(has.inode, path)
        found[path] = has.mode, has.uid, has.gid, has.mtime_ns, data, xattrs, first_name
    return found


async def change(fs, top, random):
    """There are few names, so that directories often come to the paths of others."""
    listed = await entries(fs, top)
    folders = [top] + [has.inode for *_, has in listed if stat.S_ISDIR(has.mode)]
    new = random.choice(folders), random.choice((b"a", b"b", b"c"))
    of_listed = ["move", "move", "move", "link", "remove", "xattr", "setattr", "rewrite"]
    kind = random.choice(["mkdir", "write"] + of_listed * bool(listed))
    _, parent, name, has = random.choice(listed) if listed else (None,) * 4
    with suppress(WormError):
        if kind == "mkdir":
            await fs.make_node(*new, FOLDER, 0, 0)
        elif kind == "write":
            _, handle = await fs.create(*new, 0o644, 0, 0, os.O_WRONLY)
            await fs.write(handle, random.choice((0, 5000)), random.randbytes(20))
            await fs.flush(handle)
            await fs.release(handle)
        elif kind == "rewrite":
            handle = await fs.open(has.inode, os.O_WRONLY | os.O_TRUNC)
            await fs.write(handle, 0, random.randbytes(random.choice((10, 4096, 9000, 70_000))))
            await fs.flush(handle)
            await fs.release(handle)
        elif kind == "move":
            await fs.rename(parent, name, *new, 0)
        elif kind == "xattr":
            for each in await fs.listxattrs(has.inode):
                await fs.removexattr(has.inode, each)
            if each := random.choice((b"user.a", b"user.b", b"")):
                await fs.setxattr(has.inode, each, random.randbytes(4))
        elif kind == "setattr":  # one mtime for all, so that often only another attribute tells
            values = random.choice([{}, {"uid": 1}, {"uid": 0}, {"gid": 1}, {"mode": 0o2750}])
            await fs.setattr(has.inode, mtime_ns=5, **values)
        elif kind == "link":
            await fs.link(has.inode, *new)
        else:
            await (fs.rmdir if stat.S_ISDIR(has.mode) else fs.unlink)(parent, name)


async def records_of(world, since, new, top, start):
    machine, records = world.node.machine, []
    head = StreamHead(
        snapshot={"taken_ns": new.taken_ns}, since={"taken_ns": since.taken_ns}, for_mirror=True
    )
    head.start.change, head.start.offset_bytes = start
    tops = [machine.read(partial(existing_inode, inode=number_in(each.number, top))) for each in (since, new)]
    with empty_spool(head) as changes:
        request = diff_request(head, with_retention=True)
        async with aclosing(differences(machine, since, new, *tops, request)) as replies:
            async for reply in replies:
                for each in reply.changes:
                    changes.add(each)
        ranges_of = AsyncMock(
            side_effect=lambda asked: machine.read(partial(file_differences, request=asked))
        )
        await StreamSource(world.one, changes, ranges_of).send(AsyncMock(side_effect=records.extend))
    return records


def mirror_writer(world, copy, since, head):
    writer = TreeWriter(world.one, copy, number_in(since.number, copy))
    writer.mirror(head.head, AsyncMock())
    writer.shortcuts = DirectRequests(world.node.machine, world.node.master)
    return writer


@pytest.mark.parametrize("seed", range(rounds(2, 100)))
async def test_a_stream_may_be_cut_off_anywhere(tmp_path, seed):
    random = Random(seed)
    async with space_world(tmp_path) as world:
        fs, keeper = world.one, SnapshotKeeper(world.node.machine, world.node.master)
        source, copy = [
            (await fs.make_node(ROOT_INODE, name, FOLDER, 0, 0)).attributes.inode
            for name in (b"source", b"copy")
        ]
        since = await keeper.take("first")
        for number in range(12):
            for _ in range(25):
                await change(fs, source, random)
            new, places = await keeper.take(f"sent-{number}"), [(0, 0)]
            for crashes_left in (2, 1, 0):
                head, *records = await records_of(world, since, new, source, places[-1])
                writer = mirror_writer(world, copy, since, head)
                arriving = (
                    [*records[: random.randrange(len(records))], CrashError] if crashes_left else records
                )
                with suppress(CrashError):
                    note = AsyncMock(side_effect=places.append)
                    await follow_stream(
                        writer, AsyncMock(side_effect=arriving), places[-1], note, AsyncMock()
                    )
                await writer.close()
            assert await described(fs, copy) == await described(fs, source)
            since = await keeper.take(f"received-{number}")


async def test_a_file_that_was_half_replaced_is_not_written_in_place(tmp_path):
    async with space_world(tmp_path) as world:
        fs, keeper = world.one, SnapshotKeeper(world.node.machine, world.node.master)
        source, copy = [
            (await fs.make_node(ROOT_INODE, name, FOLDER, 0, 0)).attributes.inode
            for name in (b"source", b"copy")
        ]

        async def write(top, data):
            _, handle = await fs.create(top, b"file", 0o644, 0, 0, os.O_WRONLY)
            await fs.write(handle, 0, data)
            await fs.flush(handle)
            await fs.release(handle)

        for top in (source, copy):
            await write(top, b"old" * 5000)
        since = await keeper.take("first")
        await write(source, b"new")
        head, *records = await records_of(world, since, await keeper.take("second"), source, (0, 0))
        assert any(each.begin.in_place for each in records)
        await fs.unlink(copy, b"file")
        await write(copy, b"o")
        writer = mirror_writer(world, copy, since, head)
        await follow_stream(writer, AsyncMock(side_effect=records), (0, 0), AsyncMock(), AsyncMock())
        assert await described(fs, copy) == await described(fs, source)


@asynccontextmanager
async def mirrored_file(folder):
    """`d/file` and its copy, both with an attribute. `send` writes the file, and mirrors all changes."""
    async with space_world(folder) as world:
        fs, keeper = world.one, SnapshotKeeper(world.node.machine, world.node.master)
        source, copy = [await world.directory(name) for name in (b"source", b"copy")]
        since = await keeper.take("empty")
        directory = (await fs.make_node(source, b"d", FOLDER, 0, 0)).attributes.inode
        file = (await fs.make_node(directory, b"file", stat.S_IFREG | 0o644, 0, 0)).attributes.inode

        async def send():
            nonlocal since
            handle = await fs.open(file, os.O_WRONLY)
            await fs.write(handle, 0, since.name.encode())
            await fs.flush(handle)
            await fs.release(handle)
            new = await keeper.take(f"new-{since.number}")
            head, *records = await records_of(world, since, new, source, (0, 0))
            writer = mirror_writer(world, copy, since, head)
            writer.may_repeat = False
            await follow_stream(writer, AsyncMock(side_effect=records), (0, 0), AsyncMock(), AsyncMock())
            since = await keeper.take(f"sent-{since.number}")

        for each in directory, file:
            await fs.setxattr(each, b"user.a", b"1")
        await send()
        yield SimpleNamespace(fs=fs, source=source, copy=copy, send=send)
        assert await described(fs, copy) == await described(fs, source)


@pytest.mark.parametrize("changed", [b"", b"/d", b"/d/file"])
async def test_a_file_that_is_written_in_place_costs_no_needless_request(tmp_path, changed):
    async with mirrored_file(tmp_path) as it:
        fs, copied = it.fs, (await it.fs.resolve(b"/copy" + changed)).attributes.inode
        if changed:
            inode = (await fs.resolve(b"/source" + changed)).attributes.inode
            await fs.removexattr(inode, b"user.a")
            await fs.setxattr(inode, b"user.b", b"2")
        fs.setattr, fs.listxattrs = AsyncMock(wraps=fs.setattr), AsyncMock(wraps=fs.listxattrs)
        await it.send()
        assert {call.args[0] for call in fs.listxattrs.await_args_list} == {it.copy, copied}
        assert {call.args[0] for call in fs.setattr.await_args_list} <= {it.copy}


async def test_the_top_loses_attributes_that_the_source_never_had(tmp_path):
    async with mirrored_file(tmp_path) as it:
        await it.fs.setxattr(it.copy, b"user.left", b"1")
        await it.send()
        assert await it.fs.listxattrs(it.copy) == []


OLD = Random(0).randbytes(30_000)


@pytest.mark.parametrize(
    ("case", "data", "opens"),
    [
        ("one block", OLD[:5000] + b"new" + OLD[5003:], False),
        ("shorter", b"new" + OLD[3:100], False),
        ("longer", (OLD * 3)[: 64 << 10], False),
        ("only cut", OLD[:100], False),
        ("packed", OLD[:5000] + b"new" + OLD[5003:9000], False),
        ("too long", (OLD * 3)[: (64 << 10) + 1], True),
        ("zeros", bytes(30_000), True),
        ("encrypted", b"new" + OLD[3:100], True),
        ("full buffer", b"new" + OLD[3:], True),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_the_master_rewrites_a_short_file_that_fits_inline(tmp_path, monkeypatch, case, data, opens):
    async with space_world(tmp_path) as world:
        fs, keeper = world.one, SnapshotKeeper(world.node.machine, world.node.master)
        source = await world.directory(b"source")
        copy = await world.share(await world.directory(b"copy"), encrypted=case == "encrypted")
        file, copied = await world.make(OLD, source), await world.make(OLD, copy)
        await fs.rename(*world.names[copied], copy, world.names[file][1], 0)
        if case == "packed":
            others = await world.make_many(8, copy, size_bytes=30_000)
            await world.pack()
            assert world.stripe_ids(copied) & world.stripe_ids(*others)
            await world.remove(*others)
        since = await keeper.take("first")
        await world.truncate(file, 0)
        await world.write(file, 0, data)
        head, *records = await records_of(world, since, await keeper.take("second"), source, (0, 0))
        await described(fs, copy)  # the client has the old bytes in its caches
        writer, fs.open = mirror_writer(world, copy, since, head), AsyncMock(wraps=fs.open)
        writer.may_repeat, fs.setattr = False, AsyncMock(wraps=fs.setattr)
        monkeypatch.setattr(type(world.node.master.inline), "is_full", case == "full buffer")
        await follow_stream(writer, AsyncMock(side_effect=records), (0, 0), AsyncMock(), AsyncMock())
        assert fs.open.called == opens
        assert opens or case == "only cut" or all(call.args != (copied,) for call in fs.setattr.mock_calls)
        found = await described(fs, copy)
        assert found == await described(fs, source)
        assert [each[4] for each in found.values()] == [data]


async def test_a_quota_of_the_target_stops_a_short_file_that_grows(tmp_path):
    async with space_world(tmp_path) as world:
        inode = await world.make(b"old", top := await world.directory(b"copy"))
        await world.closed()
        await world.node.master.quotas.set_quota(top, 20_000, 0)
        direct = DirectRequests(world.node.machine, world.node.master)
        found = await direct.look_up(*world.names[inode])
        with pytest.raises(QuotaError):
            await direct.rewrite(found, Attributes(size_bytes=len(OLD)), [StreamBytes(data=OLD)])
        assert world.row(inode).size_bytes == 3
        written = await direct.rewrite(found, Attributes(size_bytes=9000), [StreamBytes(data=OLD[:9000])])
        assert written.size_bytes == 9000


async def test_the_master_commits_no_more_ranges_than_a_client(tmp_path):
    async with space_world(tmp_path) as world:
        inode, direct = await world.make(OLD), DirectRequests(world.node.machine, world.node.master)
        found = await direct.look_up(*world.names[inode])
        pieces = [StreamBytes(offset_bytes=2 * each, data=b"x") for each in range(PIECES_MAX + 1)]
        assert await direct.rewrite(found, found, pieces) is None
        assert world.row(inode).change == found.change
