"""Nodes learn of a client's rights a moment after the master: the client asks again."""

import os
from pathlib import Path

import pytest

from tests.unit.client.chunk_stand_in import IN_STRIPES_BYTES, Stripes, add_disks
from tests.unit.client.masters import masters
from wormfs.core.errors import DataLossError, TooFewChunksError
from wormfs.core.limits import ROOT_INODE
from wormfs.rpc.v1.cluster_pb2 import ClusterMap

pytestmark = pytest.mark.timeout(60)


async def test_a_refused_read_is_tried_again(tmp_path: Path) -> None:
    content = os.urandom(IN_STRIPES_BYTES)
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        add_disks(made)
        stripes = Stripes()
        stripes.serve(one.fs, two.fs)
        _, handle = await one.fs.create(ROOT_INODE, b"f", 0o100644, 0, 0, os.O_RDWR)
        await one.fs.write(handle, 0, content)
        await one.fs.fsync(handle)
        reader = await two.fs.open(handle.inode, os.O_RDONLY)
        stripes.refusals = 2
        assert bytes(await two.fs.read(reader, 0, len(content))) == content
        assert stripes.refusals == 0
        stripes.refusals = 99
        two.fs.stripe_content.cache.clear()
        with pytest.raises(DataLossError, match="can be read"):
            await two.fs.read(reader, 0, len(content))


async def test_a_read_is_tried_again_when_its_disks_were_learned_of_meanwhile(tmp_path: Path) -> None:
    """Of several reads that fail for disks that were just added, only the first one fetches the map."""
    content = os.urandom(IN_STRIPES_BYTES)
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        add_disks(made)
        stripes = Stripes()
        read_full, peers = stripes._read_full, two.fs.peers

        async def fail_while_the_map_comes(*arguments) -> None:
            if peers.knows_disk(1):
                return await read_full(*arguments)
            peers._adopt(complete)
            raise TooFewChunksError("disk 1 is not in the cluster map")

        stripes._read_full = fail_while_the_map_comes
        stripes.serve(one.fs, two.fs)
        _, handle = await one.fs.create(ROOT_INODE, b"f", 0o100644, 0, 0, os.O_RDWR)
        await one.fs.write(handle, 0, content)
        await one.fs.fsync(handle)
        reader, complete = await two.fs.open(handle.inode, os.O_RDONLY), peers.map
        peers._adopt(ClusterMap(cluster_id=complete.cluster_id, nodes=complete.nodes, disks=[{"number": 99}]))
        assert bytes(await two.fs.read(reader, 0, len(content))) == content
