"""Which policy files and stripes get from their directories, and when directories share a number."""

import stat

import pytest

from tests.unit.core.memory_state import POLICY, World
from wormfs.core.events import PolicyGiven, PolicyMade, PolicySet
from wormfs.core.model.records import Stripe
from wormfs.core.namespace.renaming import decide_rename
from wormfs.core.namespace.unnamed import decide_make_unnamed
from wormfs.core.placement.policies import (
    decide_set_policy,
    file_policy,
    must_convert,
    policy_below,
    policy_for,
    policy_source,
)
from wormfs.core.types import Codec, Policy

WIDE = Policy(8, 3, 65536)
COPIES = Policy(1, 2, 65536)


@pytest.fixture
def world() -> World:
    return World()


def give(world: World, inode: int, policy: Policy | None) -> None:
    world.take(decide_set_policy(world.state, world.row(inode), policy))


def test_directories_hand_their_policy_down_to_the_next_that_has_one(world: World) -> None:
    photos = world.folder(b"photos").inode
    year = world.folder(b"2026", photos).inode
    give(world, photos, WIDE)
    july = world.folder(b"july", year).inode
    file = world.file(b"a", july)
    assert world.state.policies.all[file.policy] == WIDE
    assert (file.stripe_size_bytes, policy_source(world.state, world.row(july)).inode) == (8 * 65536, photos)
    give(world, year, COPIES)
    assert world.state.policies.all[world.file(b"b", july).policy] == COPIES
    assert world.row(file.inode) == file  # what was made before keeps its policy
    assert world.file(b"c", photos).policy == file.policy
    assert world.file(b"d").policy == 0
    give(world, year, None)
    assert world.file(b"e", july).policy == file.policy


def test_the_roots_policy_is_the_clusters(world: World) -> None:
    folder = world.folder().inode
    give(world, folder, POLICY)  # its own, though the values are the cluster's
    before = world.file(b"before")
    give(world, 1, WIDE)
    assert world.state.policies.root == WIDE
    assert world.state.policies.all[world.file(b"after").policy] == WIDE
    assert world.state.policies.all[before.policy] == POLICY
    assert world.state.policies.all[world.file(b"inside", folder).policy] == POLICY


def test_equal_policies_have_one_number(world: World) -> None:
    first, second = world.folder(b"1"), world.folder(b"2")
    made = decide_set_policy(world.state, first, WIDE)
    assert made.events == (PolicyMade(1, WIDE), PolicyGiven(first.inode, 1))
    world.take(made)
    assert decide_set_policy(world.state, second, WIDE).events == (PolicyGiven(second.inode, 1),)
    assert decide_set_policy(world.state, world.row(first.inode), WIDE).events == ()
    assert decide_set_policy(world.state, second, None).events == ()
    assert decide_set_policy(world.state, world.row(1), POLICY).events == ()


def test_files_keep_their_policy_when_they_move(world: World) -> None:
    folder = world.folder().inode
    give(world, folder, WIDE)
    moved = world.file(b"moved")
    world.take(
        decide_rename(world.state, world.next(), parent=1, name=b"moved", new_parent=folder, new_name=b"x")
    )
    assert world.row(moved.inode).policy == 0
    unnamed = world.take(
        decide_make_unnamed(world.state, world.next(), parent=folder, mode=0o600, uid=1, gid=1)
    ).inode
    assert unnamed is not None
    assert (world.state.policies.all[unnamed.policy], unnamed.stripe_size_bytes) == (WIDE, 8 * 65536)


def test_what_is_written_in_a_directory_or_file(world: World) -> None:
    folder, file = world.folder().inode, world.file().inode
    give(world, folder, WIDE)
    assert [policy_for(world.state, inode) for inode in (1, folder, file, 99)] == [
        POLICY,
        WIDE,
        POLICY,
        POLICY,
    ]


def test_only_files_and_directories_have_a_policy(world: World) -> None:
    folder = world.folder().inode
    give(world, folder, WIDE)
    below = world.folder(b"below", folder)
    fifo = world.make(folder, b"fifo", stat.S_IFIFO | 0o600)
    assert (below.policy, fifo.policy) == (0, 0)
    assert world.state.policies.all[policy_below(world.state, below)] == WIDE


def test_chunks_are_as_long_as_the_files_stripes_need(world: World) -> None:
    file = world.file()
    give(world, 1, WIDE)
    world.apply(PolicyGiven(file.inode, world.state.policies.root_number))  # converted: its stripe size stays
    assert file_policy(world.state, world.row(file.inode)) == Policy(8, 3, 4 * 65536 // 8)


def test_a_log_of_an_older_program_changes_the_first_policy(world: World) -> None:
    file = world.file()
    world.apply(PolicySet(WIDE))
    assert (world.state.policies.root, dict(world.state.policies.all)) == (WIDE, {0: WIDE})
    assert file_policy(world.state, world.row(file.inode)).m == 3


def test_stripes_are_converted_when_values_differ_not_numbers() -> None:
    policies = {0: POLICY, 1: POLICY, 2: WIDE, 3: Policy(4, 2, 65536, Codec.ZFEC)}
    stripe = Stripe(0, 1, Codec.ISAL_CAUCHY, 4, 2, 64, 256, 256, tuple(range(1, 7)))
    assert not must_convert(stripe, 0, policies)
    assert not must_convert(stripe, 1, policies)
    assert must_convert(stripe, 2, policies)
    assert must_convert(stripe, 3, policies)
    assert not must_convert(stripe._replace(k=3), 1, policies)  # narrow for want of disks: repair widens it
    assert must_convert(stripe._replace(m=1), 0, policies)  # an older program's, under an earlier policy
