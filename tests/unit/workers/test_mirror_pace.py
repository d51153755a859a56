"""Senders rest while users saturate the master, but not at the price of an alert."""

import pytest

from wormfs.core.model.mirrors import Mirror, MirrorRole
from wormfs.system.cores import core_wait_s
from wormfs.workers.mirroring.pace import LoadTotals, Pace, is_behind, may_rest

SOURCE = Mirror(1, "id", "peer", MirrorRole.SOURCE)


def after_two_seconds(load=0.95, entries_s=1500, wait=0.0, mib_s=0):
    pace = Pace()
    pace.sample(100, LoadTotals(70, 40, 90_000, 1 << 40))
    assert pace.rest_s(100, 0.1) == 0
    written_bytes = (1 << 40) + (2 * mib_s << 20)
    pace.sample(102, LoadTotals(70 + 2 * load, 40 + 2 * wait, 90_000 + 2 * entries_s, written_bytes))
    return pace


@pytest.mark.parametrize(
    ("load", "entries_s", "rest_s"), [(0.95, 1500, 4.9), (0.85, 350, 4.9), (0.5, 1500, 0), (0.95, 250, 0)]
)
def test_a_sender_rests_only_if_changes_saturate_the_master(load, entries_s, rest_s):
    assert after_two_seconds(load, entries_s).rest_s(102, 0.1) == pytest.approx(rest_s)


def test_a_master_that_waits_for_a_core_is_as_busy_as_one_that_runs():
    assert after_two_seconds(load=0.5, wait=0.4).rest_s(102, 0.1) == pytest.approx(4.9)


@pytest.mark.parametrize(("wait", "mib_s", "rest_s"), [(0.3, 40, 4.9), (0.1, 900, 0), (0.6, 25, 0)])
def test_a_sender_rests_for_large_writes_only_if_no_core_is_spare(wait, mib_s, rest_s):
    assert after_two_seconds(0.25, 40, wait, mib_s).rest_s(102, 0.1) == pytest.approx(rest_s)


def test_a_moment_is_too_short_for_a_rate():
    pace = after_two_seconds(load=0.1)
    for now_s in 102, 102.1:
        pace.sample(now_s, LoadTotals(70.2, 40.05, 93_001, (1 << 40) + (8 << 20)))
    assert pace.rest_s(102.1, 0.1) == 0


def test_senders_share_their_part_of_the_time():
    pace = after_two_seconds()
    assert [pace.rest_s(now_s, 0.1) for now_s in (102, 102.1, 120)] == pytest.approx([4.9, 9.7, 4.9])


def test_a_wait_for_a_slow_disk_is_no_work():
    assert after_two_seconds().rest_s(102, 30) == pytest.approx(9.8)


def test_the_rests_end_with_the_burst():
    pace = after_two_seconds()
    pace.rest_s(103.9, 0.2)
    pace.sample(104, LoadTotals(74, 40, 93_000, 1 << 40))
    assert pace.rest_s(104, 0.1) == 0


@pytest.mark.parametrize(
    ("limits", "most_s"), [({}, 152), ({"lag_limit_s": 30}, 17), ({"every_s": 600, "lag_limit_s": 900}, 749)]
)
def test_the_rests_end_well_before_the_alert(limits, most_s):
    mirror = SOURCE._replace(**limits)
    assert [may_rest(mirror, each) for each in (most_s, most_s + 1)] == [True, False]


def test_a_switch_does_not_rest():
    assert not may_rest(SOURCE._replace(role=MirrorRole.FREEZING), 1)


def test_a_mirror_is_behind_a_minute_after_its_interval():
    assert [is_behind(SOURCE, each) for each in (None, 65, 66)] == [True, False, True]
    assert not is_behind(SOURCE._replace(every_s=600), 660)


def test_the_wait_for_a_core_is_zero_if_the_kernel_does_not_count_it(tmp_path):
    assert core_wait_s(tmp_path) == 0
    (thread := tmp_path / "proc/thread-self").mkdir(parents=True)
    (thread / "schedstat").write_text("7000000000 1500000000 420\n")
    assert core_wait_s(tmp_path) == 1.5
