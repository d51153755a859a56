"""Programs without a mount lose set-id bits as on ext4, which tests/fuse/test_set_id.py asks."""

import os
import stat

import pytest

from tests.unit.client.masters import masters
from wormfs.client.user_filesystem import Reached, UserFileSystem
from wormfs.core.auth.permissions import User
from wormfs.core.limits import ROOT_INODE

OWNER, OWN_GROUP, GROUP = 21001, 21001, 21500
# The mode, and what is left of it for a user outside and inside the file's group.
MODES = ((0o2666, 0o666, 0o2666), (0o6666, 0o666, 0o2666), (0o6776, 0o776, 0o776))


@pytest.mark.parametrize("is_member", [False, True])
async def test_set_gid_stays_only_for_members_of_the_group(tmp_path, is_member):
    user = User(OWNER, OWN_GROUP, frozenset((OWN_GROUP, GROUP) if is_member else (OWN_GROUP,)))
    async with masters(tmp_path) as made, made.mount("one") as one:
        theirs = UserFileSystem(one.fs, user, Reached())
        await one.fs.make_node(ROOT_INODE, b"f", stat.S_IFREG, OWNER, GROUP)
        inode = (await theirs.lookup(ROOT_INODE, b"f")).attributes.inode

        async def reopen(flags):
            await one.fs.release(await theirs.open(inode, flags))

        changes = {
            "write": lambda: reopen(os.O_WRONLY),
            "O_TRUNC": lambda: reopen(os.O_RDONLY | os.O_TRUNC),
            "truncate": lambda: theirs.setattr(inode, size_bytes=1),
            "chgrp": lambda: theirs.setattr(inode, gid=OWN_GROUP),
        }
        for name, change in changes.items():
            for mode, *left in MODES:
                await one.fs.setattr(inode, mode=mode, gid=GROUP)
                await change()
                found = (await one.fs.getattr(inode)).attributes
                assert stat.S_IMODE(found.mode) == left[is_member], (name, oct(mode))
