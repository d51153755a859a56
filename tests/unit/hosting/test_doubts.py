"""Which hosted disks a writer goes past, and for how long."""

from wormfs.core.placement.doubts import Doubts, with_their_owners

OWNERS = {2: "user/anna", 3: "user/anna", 4: "user/anna", 5: "user/bert", 6: "user/bert"}


def test_two_suspect_disks_make_all_disks_of_their_owner_suspect() -> None:
    assert with_their_owners([1, 2, 2, 5], OWNERS) == {1, 2, 5}
    assert with_their_owners([1, 2, 3, 5], OWNERS) == {1, 2, 3, 4, 5}


def test_doubts_about_an_owner_grow_until_it_has_worked_for_an_hour() -> None:
    doubts, now_s = Doubts(), 0
    for disk, length_s in enumerate([15, 30, 60, 120, 240, 480, 960, 1920, 3600, 3600]):
        doubts.note(disk, "user/anna", now_s)
        now_s += length_s
        assert (doubts.disks(now_s - 1), doubts.disks(now_s)) == ({disk}, set())
    doubts.note(2, "user/anna", now_s + 3600)
    assert doubts.disks(now_s + 3615) == set()


def test_refusals_are_excused_for_a_moment_in_each_minute() -> None:
    doubts = Doubts()
    assert [doubts.excuses(now_s) for now_s in (100, 102, 103, 159, 160)] == [True, True, False, False, True]
