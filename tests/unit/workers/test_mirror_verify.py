"""`mirror verify` finds a lock that is weaker at the target."""

import pytest

from tests.unit.workers.two_sites import SHARE, two_sites
from wormfs.core.events import FileSealed, FileUnsealed
from wormfs.core.model.retention import SECOND_NS, Mode
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.core.state import Decision

DAY_NS = 86400 * SECOND_NS


async def sealed_at_both(a, b):
    """Returns the date of the lock, and the file's inode at the target."""
    await a.write("deed", b"data")
    await a.lock("deed", mode=Mode.COMPLIANCE, until_ns=(until_ns := a.machine.now_ns() + 10 * DAY_NS))
    await a.send(b)
    return until_ns, real_inode(await b.inode("deed"))


@pytest.mark.parametrize(
    ("mode", "days", "is_weaker"),
    [
        (Mode.COMPLIANCE, -1, True),
        (Mode.GOVERNANCE, 1, True),
        (Mode.NONE, 0, True),
        (Mode.COMPLIANCE, 1, False),
    ],
)
async def test_a_weaker_lock_is_found_and_a_resend_mends_it(tmp_path, mode, days, is_weaker):
    async with two_sites(tmp_path) as (a, b):
        until_ns, inode = await sealed_at_both(a, b)
        assert await a.differences(b) == []
        damage = FileSealed(inode, mode, until_ns + days * DAY_NS, False, 0, ())
        await b.change(lambda _: Decision((damage if mode else FileUnsealed(inode),)))
        found = [each.partition(" (")[0] for each in await a.differences(b)]
        assert found == ["/deed: the target's lock is weaker"] * is_weaker
        await a.site.keep_only(SHARE)
        await a.send(b)
        assert await a.differences(b) == []


async def test_a_date_that_was_extended_after_the_instant_is_no_difference(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        until_ns, inode = await sealed_at_both(a, b)
        await a.lock("deed", mode=Mode.COMPLIANCE, until_ns=until_ns + DAY_NS)
        assert await a.differences(b) == []
        await a.send(b)
        assert b.machine.read(lambda state: state.retention.lock(inode)).lock.until_ns == until_ns + DAY_NS
        assert await a.differences(b) == []
