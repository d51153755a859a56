"""A node in maintenance leaves the master's role to the others."""

import sqlite3
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.unit.node.serving import join, open_machine
from wormfs.core.events import NodeMaintenanceSet
from wormfs.core.state import Decision
from wormfs.master.nodes import Nodes
from wormfs.node import handover


async def test_a_node_that_has_just_started_knows_its_maintenance_by_its_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def current_leader(*_: object) -> tuple[str, int]:
        return "another node", 1

    monkeypatch.setattr(handover, "current_leader", current_leader)
    machine = open_machine(tmp_path)
    nodes, now_ns = Nodes(machine, silent_after_s=3), machine.now_ns()
    join(nodes, "a", ["u1"])
    window = NodeMaintenanceSet(join(nodes, "b", ["u2"]), now_ns, now_ns + 3600 * 10**9)
    machine.change(lambda _: Decision((window,)))
    found = [await handover.leaves_to_others(machine.keeper, name, None, None) for name in "ab"]
    assert found == [False, True]
    machine.close()


async def test_an_error_of_sqlite_does_not_end_a_candidate(tmp_path, monkeypatch):
    """A commit in the background that found the disk full is reported by the next query."""
    machine = open_machine(tmp_path)
    full = Mock(side_effect=sqlite3.OperationalError("database or disk is full"))
    monkeypatch.setattr(machine.keeper.state.cluster, "nodes", full)
    assert not await handover.leaves_to_others(machine.keeper, "a", None, None)
    assert full.called
    machine.close()
