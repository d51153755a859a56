"""Background work over real chunks follows drives that are found later. The policy is 4+2."""

import pytest

from tests.support.waiting import until
from tests.unit.workers.test_spreader import CONTENT, quick_looks, servers_of  # noqa: F401
from wormfs.core.events import DriveFound
from wormfs.core.placement.crowding import Crowding
from wormfs.core.state import Decision
from wormfs.workers.health import count_danger
from wormfs.workers.walk import count_stripes

pytestmark = pytest.mark.timeout(90)


def find(servers, drives):
    events = tuple(DriveFound(*each) for each in enumerate(drives, 1))
    servers.world.machine.change(lambda _: Decision(events))
    servers.world.nodes.touch()


async def drives_survived(servers, without=()):
    machine = servers.world.machine
    online = {disk: at for disk, at in machine.cluster.topology().disk_servers.items() if disk not in without}
    return (await count_danger(machine, online))[0].disks


@pytest.mark.parametrize(
    ("drives", "k", "survived"),
    [((1, 1, 1, 0, 0, 0, 0, 0), 4, 2), ((1, 1, 1, 0, 0, 0), 2, 2), ((1, 1, 1, 2, 2, 2), 2, 1)],
)
async def test_stripes_are_moved_or_narrowed_and_widened_again(tmp_path, drives, k, survived):
    async with servers_of(tmp_path, len(drives)) as servers:

        def stripes():
            return servers.world.stripes(servers.inode)

        await servers.write((1, 2, 3, 4, 5, 6))
        ids = {each.stripe_id for each in stripes()}
        find(servers, drives)
        assert await drives_survived(servers) == 0
        crowding = Crowding(servers.world.nodes.views(), servers.world.machine.cluster.policies)
        found = crowding.count(await count_stripes(servers.world.machine))
        assert (found.stripes, found.exposed) == (3, 0)  # `node ready` does not wait for them
        await servers.start()
        await until(lambda: not any(map(crowding.is_crowded, stripes())), "all are mended", timeout_s=30)
        assert {each.k for each in stripes()} == {k}
        assert (ids == {each.stripe_id for each in stripes()}) == (k == 4)
        assert await drives_survived(servers) == survived
        assert await drives_survived(servers, without={4}) == survived - 1
        find(servers, [0] * len(drives))
        await until(lambda: {each.k for each in stripes()} == {4}, "the stripes are wide", timeout_s=30)
        assert await servers.world.read(servers.inode) == CONTENT
        assert await servers.world.fsck() == []


async def test_nothing_is_widened_at_the_cost_of_a_drive_that_is_full(tmp_path):
    async with servers_of(tmp_path, 7) as servers:
        find(servers, (1, 1, 1, 2, 2, 2, 0))
        await servers.write((1, 4, 7))
        servers.report(7, 0)
        await servers.start()
        assert {each.disks for each in servers.world.stripes(servers.inode)} == {(1, 4, 7)}
