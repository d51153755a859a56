"""Senders rest while users saturate the master, but not at the price of an alert."""

import time

import pytest

from wormfs.core.model.mirrors import Mirror, MirrorRole
from wormfs.system.cores import runnable_s
from wormfs.workers.mirroring.pace import Pace, is_behind, may_rest

SOURCE = Mirror(1, "id", "peer", MirrorRole.SOURCE)


def after_two_seconds(load=0.95, entries_s=1500):
    pace = Pace()
    pace.sample(100, 70, 90_000)
    assert pace.rest_s(100, 0.1) == 0
    pace.sample(102, 70 + 2 * load, 90_000 + 2 * entries_s)
    return pace


@pytest.mark.parametrize(
    ("load", "entries_s", "rest_s"), [(0.95, 1500, 4.9), (0.85, 350, 4.9), (0.5, 1500, 0), (0.95, 250, 0)]
)
def test_a_sender_rests_only_if_changes_saturate_the_master(load, entries_s, rest_s):
    assert after_two_seconds(load, entries_s).rest_s(102, 0.1) == pytest.approx(rest_s)


def test_senders_share_their_part_of_the_time():
    pace = after_two_seconds()
    assert [pace.rest_s(now_s, 0.1) for now_s in (102, 102.1, 120)] == pytest.approx([4.9, 9.7, 4.9])


def test_a_wait_for_a_slow_disk_is_no_work():
    assert after_two_seconds().rest_s(102, 30) == pytest.approx(9.8)


def test_the_rests_end_with_the_burst():
    pace = after_two_seconds()
    pace.rest_s(103.9, 0.2)
    pace.sample(104, 74, 93_000)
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


def test_a_thread_that_works_is_runnable():
    before_s, until_s = runnable_s(), time.thread_time() + 0.02
    while time.thread_time() < until_s:
        pass
    assert runnable_s() - before_s >= 0.02
