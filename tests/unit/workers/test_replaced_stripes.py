"""The mover meets a stripe that its file gave up after a job had listed it."""

from pathlib import Path

import pytest

from tests.unit.node.one_node import CHUNK_BYTES, one_node
from wormfs.core.errors import TooFewChunksError
from wormfs.core.layout.owners import chunk_key
from wormfs.core.model.records import FileStripe

CONTENT = b"ab" * CHUNK_BYTES


async def test_missing_chunks_are_an_error_only_while_the_file_has_their_stripe(tmp_path: Path) -> None:
    async with one_node(tmp_path) as world:
        inode, session = world.make_file()
        world.machine.execute(await world.write(inode, session, CONTENT, [1, 2, 3]))
        listed = FileStripe(inode, world.stripes(inode)[0])
        for index, disk in enumerate(listed.stripe.disks):
            world.store.chunk_path(disk, chunk_key(*listed, index)).unlink()
        mover = world.repair().mover
        with pytest.raises(TooFewChunksError):
            await mover.rewrite(listed)
        world.machine.execute(await world.write(inode, session, CONTENT, [1, 2, 3]))
        assert not await mover.rewrite(listed)
