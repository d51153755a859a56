"""Counting stripes in danger goes on whatever becomes of the metadata's state."""

import logging
from pathlib import Path

import pytest
import trio
import trio.testing

from tests.unit.metadata.test_lost_state import bar, fail_writes, unbar
from tests.unit.node.serving import join, open_machine
from wormfs.core.errors import UnavailableError
from wormfs.core.placement.danger import Danger
from wormfs.master.nodes import Nodes
from wormfs.workers.health import Health


async def test_a_count_that_fails_is_tried_again(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, autojump_clock: trio.testing.MockClock
) -> None:
    """A disk goes while no disk takes the metadata's state: the node serves on, and counts later."""
    machine = open_machine(tmp_path)
    nodes = Nodes(machine, silent_after_s=3.0)
    join(nodes, "a", ["u1"])
    disks = [tmp_path / "disk-1", tmp_path / "disk-2"]
    fail_writes(machine.keeper)
    for disk in disks:
        bar(disk)
    with pytest.raises(UnavailableError):
        machine.sessions.open("the state is lost")
    await trio.sleep(4.0)
    nodes.sweep()
    assert not nodes.is_online(1)
    health = Health(machine, nodes)
    async with trio.open_nursery() as nursery:
        with caplog.at_level(logging.WARNING, logger="wormfs.workers.health"):
            nursery.start_soon(health.run)
            assert await health.counted(60.0) == Danger()  # not counted yet
        told = [record.message for record in caplog.records if record.name == "wormfs.workers.health"]
        assert len(told) == 1
        assert told[0].startswith("health pauses: no disk takes the metadata state")
        for disk in disks:
            unbar(disk)
        machine.keeper.rebuild_state("there is space again")
        health.by_policy = {0: Danger(lost=7)}
        await trio.sleep(30.0)
        assert health.danger == Danger()
        nursery.cancel_scope.cancel()
    machine.close()
