"""Commits that share a request and a log entry keep the rules of single ones."""

import pytest

from tests.unit.master.test_share_gate import shared
from tests.unit.node.serving import FILE, serving
from wormfs.core.errors import InvalidError, QuotaError
from wormfs.core.features import Feature
from wormfs.core.limits import SHARED_SYNCS_MAX
from wormfs.core.objects.records import RECORD_XATTR, ObjectRecord, pack_record, unpack_record
from wormfs.master import inline_buffer
from wormfs.metadata.machine import cluster
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1 import metadata_pb2 as md


async def new_files(mount, count, parent=1):
    requests = [fs.MakeNodeRequest(parent=parent, name=b"%d" % n, mode=FILE, open=True) for n in range(count)]
    return [(await mount.command(m.METADATA_MAKE_NODE, each)).attributes.inode for each in requests]


def commit(mount, inode, data=b"bytes"):
    mount.operation += 1
    request = md.CommitWriteRequest(inode=inode, size_bytes=len(data), sync=True)
    request.caller.operation = mount.operation
    request.extents.add(data=data)
    return request


async def together(mount, *commits):
    reply = await mount.call(m.METADATA_COMMIT_SYNCS, md.CommitSyncsRequest(commits=commits))
    return {each.attributes.inode: each for each in reply.replies}


def contents(served, inodes):
    pages = [served.machine.execute(md.GetFileMapRequest(inode=each)).reply for each in inodes]
    return [b"".join(each.data for each in page.extents) for page in pages]


async def test_each_commit_keeps_its_reply_also_after_a_restart(tmp_path):
    async with serving(tmp_path) as served, served.mount() as mount:
        inodes = await new_files(mount, 3)
        commits, before = [commit(mount, each, b"%d" % each) for each in inodes], served.machine.sequence
        replies = await together(mount, *commits)
        assert served.machine.sequence == served.machine.log.durable_sequence == before + 1
        assert await together(mount, *commits) == {}
    async with serving(tmp_path) as served, served.mount(session=False) as again:
        await again.open_session(mount.session, open_inodes=inodes)
        for each in commits:
            repeated = await again.call(m.METADATA_COMMIT_WRITE, each)
            assert repeated.attributes == replies[each.inode].attributes
        assert contents(served, inodes) == [b"%d" % each for each in inodes]


async def test_commits_that_fail_or_clash_are_left_out(tmp_path):
    async with serving(tmp_path) as served, served.mount() as mount, served.mount() as other:
        inodes, foreign = await new_files(mount, 6), (await other.create(b"other")).attributes.inode
        commits = [commit(mount, each) for each in (*inodes, foreign, 1 << 40)]
        commits[1].size_bytes = 1  # less than its data
        commits[2].stripes.add(stripe_id=1)
        commits[3].caller.operation = commits[0].caller.operation
        commits[4].caller.operation = 0
        replies = await together(mount, *commits, commit(mount, inodes[0], b"second"))
        assert list(replies) == [inodes[0], inodes[5]]
        assert contents(served, [*inodes, foreign]) == [b"bytes", b"", b"", b"", b"", b"bytes", b""]
        assert other.recalls == []
        with pytest.raises(InvalidError, match="up to 64 commits"):
            await together(mount, *[commit(mount, inodes[0]) for _ in range(SHARED_SYNCS_MAX + 1)])


async def test_no_entry_is_shared_before_the_upgrade_is_finalized(tmp_path, monkeypatch):
    monkeypatch.setattr(cluster, "Feature", set(Feature) - {Feature.SHARED_SYNCS})
    async with serving(tmp_path) as served, served.mount() as mount:
        assert not served.machine.cluster.has(Feature.SHARED_SYNCS)
        inodes = await new_files(mount, 2)
        assert await together(mount, *[commit(mount, each) for each in inodes]) == {}
        assert contents(served, inodes) == [b"", b""]


async def test_a_full_write_buffer_holds_the_reply_back(tmp_path, monkeypatch):
    monkeypatch.setattr(inline_buffer, "HOLD_MAX_S", 0.05)
    async with serving(tmp_path) as served, served.mount() as mount:
        buffer, inodes = served.master.inline, await new_files(mount, 2)
        served.machine.keeper.state.content.on_inline = buffer.note
        buffer.bound_bytes = 1000
        buffer.note_drain(works=True)
        assert len(await together(mount, *[commit(mount, each, bytes(1000)) for each in inodes])) == 2
        assert buffer.held_s > 0


async def test_each_file_loses_its_s3_version(tmp_path):
    async with serving(tmp_path) as served, served.mount() as mount:
        inodes, record = await new_files(mount, 2), pack_record(ObjectRecord(etag="e", version="v"))
        for each in inodes:
            served.machine.execute(fs.SetXattrRequest(inode=each, name=RECORD_XATTR, value=record))
        await together(mount, *[commit(mount, each) for each in inodes])
        stored = [served.machine.keeper.state.inodes.xattr(each, RECORD_XATTR) for each in inodes]
        assert [unpack_record(each).is_rewritten for each in stored] == [True, True]


async def test_a_bound_client_cannot_pass_a_quota_with_commits_that_each_fit(tmp_path):
    async with shared(tmp_path) as world:
        await world.grant("photos")
        await world.served.master.quotas.set_quota(world.photos, 10_000, None)
        async with world.client() as client:
            inodes = await new_files(client, 2, world.photos)
            with pytest.raises(QuotaError):
                await together(client, *[commit(client, each, bytes(6000)) for each in inodes])
        assert contents(world.served, inodes) == [b"", b""]
