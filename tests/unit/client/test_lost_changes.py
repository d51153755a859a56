"""Lost changes are reported for each inode once, and never for what was made after the loss."""

import pickle

import pytest

from wormfs.client.leases import lost_changes
from wormfs.client.leases.lost_changes import LostChanges


def test_a_loss_is_reported_once_by_each_inode_and_once_by_a_sync() -> None:
    losses = LostChanges()
    assert not losses.take(2)
    losses.add(frozenset({2}))
    assert [losses.take(2), losses.take(2), losses.take(3)] == [True, False, False]
    assert [losses.take_any(), losses.take_any()] == [True, False]


def test_if_it_is_not_known_what_was_lost_every_older_inode_reports_a_loss() -> None:
    losses = LostChanges()
    losses.add(None)
    losses.made(7)
    assert [losses.take(2), losses.take(2), losses.take(7)] == [True, False, False]


def test_losses_of_many_inodes_take_little_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lost_changes, "LOST_MAX", 2)
    losses = LostChanges()
    losses.add(frozenset({1, 2}))
    losses.add(frozenset({3}))
    assert [losses.take(inode) for inode in (1, 4, 1)] == [True, True, False]


def test_many_new_inodes_hide_no_loss_and_take_no_more_memory() -> None:
    losses, sizes_bytes = LostChanges(), []
    losses.add(None)
    for first in (100_000, 120_000):
        for inode in range(first, first + 20_000):
            losses.made(inode)
        sizes_bytes.append(len(pickle.dumps(losses)))
    assert [losses.take(inode) for inode in (2, 3, 100_000, 139_999)] == [True, True, False, False]
    assert sizes_bytes[0] == sizes_bytes[1]
    losses.add(None)
    assert [losses.take(inode) for inode in (100_000, 139_999)] == [True, True]
