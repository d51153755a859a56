"""Mounts of versions that know neither holes nor shared stripes: none is made while one is connected."""

from pathlib import Path

import pytest

from tests.unit.node.serving import join, serving
from wormfs.core.errors import InvalidError, NotSupportedError
from wormfs.core.events import NewFormatUsed
from wormfs.core.state import Decision
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2

pytestmark = pytest.mark.timeout(30)


async def test_no_hole_is_punched_while_an_older_mount_is_there(tmp_path: Path) -> None:
    async with serving(tmp_path) as served, served.mount(session=False) as newer:
        request = metadata_pb2.OpenSessionRequest(label="newer", reads_holes=True)
        newer.session = (await newer.call(m.METADATA_OPEN_SESSION, request)).session_id
        inode = (await newer.create(b"f")).attributes.inode
        await newer.commit(inode, b"x" * 8192)
        punch = metadata_pb2.PunchHoleRequest(inode=inode, length_bytes=4096)
        async with served.mount() as older:
            with pytest.raises(NotSupportedError, match="older"):
                await newer.command(m.METADATA_PUNCH_HOLE, punch)
            share = metadata_pb2.ShareRangeRequest(inode=inode, source=inode, offset_bytes=1 << 30)
            with pytest.raises(NotSupportedError, match="older"):
                await newer.command(m.METADATA_SHARE_RANGE, share)
            extend = metadata_pb2.PunchHoleRequest(inode=inode, size_bytes=9000)
            reply = await newer.command(m.METADATA_PUNCH_HOLE, extend)
            assert (reply.attributes.size_bytes, reply.attributes.allocated_bytes) == (9000, 8192)
            await older.call(
                m.METADATA_CLOSE_SESSION, metadata_pb2.CloseSessionRequest(session_id=older.session)
            )
        reply = await newer.command(m.METADATA_PUNCH_HOLE, punch)
        assert reply.attributes.allocated_bytes == 4096


async def test_nothing_is_shared_while_a_mount_is_there_that_knows_holes_only(tmp_path: Path) -> None:
    """It would look for the chunks of a copy under the copy's number, and find none."""
    async with serving(tmp_path) as served, served.mount(session=False) as newer:
        request = metadata_pb2.OpenSessionRequest(
            label="newer", reads_holes=True, reads_shared=True, reads_sealed=True
        )
        newer.session = (await newer.call(m.METADATA_OPEN_SESSION, request)).session_id
        inode = (await newer.create(b"f")).attributes.inode
        await newer.commit(inode, b"x" * 8192)
        share = metadata_pb2.ShareRangeRequest(inode=inode, source=inode, offset_bytes=1 << 30)
        async with served.mount(session=False) as older:
            request = metadata_pb2.OpenSessionRequest(label="older", reads_holes=True)
            older.session = (await older.call(m.METADATA_OPEN_SESSION, request)).session_id
            await newer.command(m.METADATA_PUNCH_HOLE, metadata_pb2.PunchHoleRequest(inode=inode))
            with pytest.raises(NotSupportedError, match="older"):
                await newer.command(m.METADATA_SHARE_RANGE, share)


async def test_an_older_mount_never_gets_a_compressed_stripe(tmp_path: Path) -> None:
    """It would give the compressed bytes to programs."""
    async with serving(tmp_path) as served, served.mount(session=False) as newer:
        join(served.nodes, "n", ["a", "b", "c"])
        request = metadata_pb2.OpenSessionRequest(label="newer", reads_patches=True)
        newer.session = (await newer.call(m.METADATA_OPEN_SESSION, request)).session_id
        inode = (await newer.create(b"f")).attributes.inode
        allocate = metadata_pb2.AllocateStripesRequest(inode=inode, count=1)
        (stripe,) = (await newer.command(m.METADATA_ALLOCATE_STRIPES, allocate)).stripes

        async def commit(compressed_bytes: int) -> None:
            stripe.length_bytes = stripe.valid_bytes = 100_000
            stripe.compressed_bytes = compressed_bytes
            written = metadata_pb2.CommitWriteRequest(inode=inode, stripes=[stripe], size_bytes=100_000)
            await newer.command(m.METADATA_COMMIT_WRITE, written)

        with pytest.raises(InvalidError):  # older nodes may still follow the log
            await commit(5000)
        served.machine.change(lambda _: Decision((NewFormatUsed(),)))
        with pytest.raises(InvalidError):  # chunks longer than the stripe would be
            await commit(1 << 31)
        await commit(5000)
        listing = filesystem_pb2.ReadDirRequest(inode=1, want_attributes=True, content_bytes=1 << 20)
        assert (await newer.call(m.METADATA_READ_DIR, listing)).entries[0].stripes[0].compressed_bytes == 5000
        async with served.mount() as older:
            with pytest.raises(NotSupportedError, match="too old"):
                await older.call(m.METADATA_OPEN_FILE, metadata_pb2.OpenFileRequest(inode=inode))
            with pytest.raises(NotSupportedError, match="too old"):
                await older.take_lease(inode)
            tree = metadata_pb2.ReadTreeRequest(inodes=[1], limit=9, content_bytes=1 << 20)
            for page in (
                await older.call(m.METADATA_READ_DIR, listing),
                (await older.call(m.METADATA_READ_TREE, tree)).listings[0].page,
            ):
                assert [(each.has_content, len(each.stripes)) for each in page.entries] == [(False, 0)]
