"""Which names lead to a share."""

import pytest

from tests.unit.core.memory_state import World
from tests.unit.core.shares.test_shares import share
from wormfs.core.errors import NotFoundError
from wormfs.core.shares.membership import decide_remove_share, decide_retire_share
from wormfs.core.shares.renaming import FORMER_NAMES_MAX, decide_rename_share, former_names, share_known_as


def rename(world, old, new):
    world.take(decide_rename_share(world.state, share_known_as(world.state, old), new))


@pytest.fixture
def world():
    made = World()
    for name in "ab":
        share(made, name, made.folder(name.encode()).inode)
    return made


def test_a_share_remembers_its_latest_names_but_not_those_that_are_in_use(world):
    rename(world, "a", "c"), rename(world, "c", "d"), rename(world, "d", "c"), rename(world, "b", "a")
    world.state.shares.load()
    assert [former_names(world.state, each) for each in (1, 2)] == [["d"], ["b"]]
    for number in range(FORMER_NAMES_MAX + 1):
        rename(world, world.state.shares.all[1].name, f"n{number}")
    assert former_names(world.state, 1) == [f"n{number}" for number in range(FORMER_NAMES_MAX)]


@pytest.mark.parametrize("stays_for_snapshots", [False, True])
def test_no_name_leads_to_a_removed_share(world, stays_for_snapshots):
    rename(world, "a", "c")
    gone = world.state.shares.all[1]
    world.take(decide_retire_share(world.state, gone) if stays_for_snapshots else decide_remove_share(gone))
    for name in "ac":
        with pytest.raises(NotFoundError):
            share_known_as(world.state, name)
