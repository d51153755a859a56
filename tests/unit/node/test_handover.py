"""A node in maintenance, or one that would be a worse master, leaves the master's role to the others."""

import sqlite3
from pathlib import Path
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest
import trio

from tests.unit.node.serving import join, open_machine
from wormfs.core.events import NodeMaintenanceSet
from wormfs.core.state import Decision
from wormfs.master.nodes import Nodes
from wormfs.node import candidate, handover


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


@pytest.mark.parametrize("has_had_master", [False, True])
@pytest.mark.parametrize("flaw", ["revoked", "full", "cut off", "no CA"])
async def test_a_head_start_counts_for_one_election_only(autojump_clock, monkeypatch, flaw, has_had_master):
    """The winner may resign just as the wait ends, and the others then need their head start again."""

    async def current_leader(*_):
        return "another node" if has_had_master and 0.1 < trio.current_time() < 1.9 else None, 1

    campaign, own = AsyncMock(return_value=None), MagicMock()
    own.name, own.replica.catch_up = AsyncMock(), AsyncMock()
    own.parts.config.name, own.parts.info.addresses, own.parts.info.machine_id = "a", [], ""
    own.parts.access.table.closing = own.replica.keeper.is_lost = False  # the last master has not told it
    own.replica.keeper.identity.access.table.closing = flaw == "no CA"
    own.replica.keeper.has_space, own.health.is_cut_off = flaw != "full", flaw == "cut off"
    monkeypatch.setattr(candidate, "is_revoked_here", lambda _: flaw == "revoked")
    monkeypatch.setattr(candidate.Candidate, "_may_begin", AsyncMock(return_value=True))
    monkeypatch.setattr(candidate, "campaign", campaign)
    monkeypatch.setattr(handover, "current_leader", current_leader)
    await candidate.Candidate(own, MagicMock()).campaign()
    assert (campaign.called, trio.current_time() >= 2) == (not has_had_master, not has_had_master)
