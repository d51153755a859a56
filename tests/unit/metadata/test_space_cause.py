"""Whether the metadata have filled a disk, or another program has."""

import os
from unittest.mock import Mock

import pytest

from wormfs.metadata.log import spare_disks
from wormfs.metadata.space import NO_PLACES, SpaceBudget
from wormfs.metadata.state.files import state_path
from wormfs.metadata.state.sqlite_state import StateSize

MIB = 1 << 20


@pytest.mark.parametrize(
    ("wal_bytes", "is_new", "is_ours"), [(0, True, False), (MIB, True, True), (MIB, False, False)]
)
def test_a_burst_of_the_write_ahead_log_is_not_taken_for_another_program(
    tmp_path, monkeypatch, wal_bytes, is_new, is_ours
):
    budget = SpaceBudget(Mock(segment_bytes=MIB, used_disks=list), NO_PLACES)
    (path := state_path(tmp_path)).parent.mkdir(parents=True)
    path.touch()
    path.with_name(f"{path.name}-wal").write_bytes(os.urandom(wal_bytes))
    if not is_new:
        monkeypatch.setattr(spare_disks, "free_bytes", lambda _: 100 * MIB)
        budget.measure(StateSize(0, 0), tmp_path)
    monkeypatch.setattr(spare_disks, "free_bytes", lambda _: budget.reserve_bytes - 5 * MIB // 2)
    budget.measure(StateSize(0, 0), tmp_path)
    space = budget.space_of(tmp_path)
    assert (space.is_short, space.is_exhausted, space.filled_gradually) == (True, False, is_ours)
