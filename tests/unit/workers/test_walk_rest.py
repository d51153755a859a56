"""A walk through all stripes gives way to requests, unless stripes are in danger."""

from pathlib import Path

import pytest
import trio
import trio.testing

from tests.unit.node.one_node import one_node
from wormfs.rpc.v1 import filesystem_pb2
from wormfs.workers.walk import GENTLE_REST, REST, StripeWalk

WORK_S = 0.01


@pytest.mark.parametrize(
    ("is_urgent", "is_busy", "rest"), [(True, True, REST), (False, False, REST), (False, True, GENTLE_REST)]
)
async def test_the_rest_after_a_page(
    tmp_path: Path, autojump_clock: trio.testing.MockClock, is_urgent: bool, is_busy: bool, rest: float
) -> None:
    autojump_clock.autojump_threshold = 0.05  # the node's disks work in threads
    async with one_node(tmp_path) as world, trio.open_nursery() as nursery:

        async def ask() -> None:
            world.machine.execute(filesystem_pb2.GetAttrRequest(inode=1))

        async for _ in StripeWalk(world.machine, is_urgent=is_urgent):
            await trio.sleep(WORK_S)
            began_s = trio.current_time()
            if is_busy:
                nursery.start_soon(ask)
        assert trio.current_time() - began_s == pytest.approx(rest * WORK_S)
