"""Only a share whose users saturate the master gets a longer interval."""

import time

import pytest

from wormfs.core.model.mirrors import Mirror, MirrorRole
from wormfs.system.cores import runnable_s
from wormfs.workers.mirroring.pace import Pace

BUSY, QUIET = (Mirror(share, "id", "peer", MirrorRole.SOURCE) for share in (1, 2))


def after_two_seconds(load):
    pace, entries = Pace(), {1: 90_000, 2: 90_000}
    pace.sample(100, 70, entries)
    assert pace.interval_s(BUSY) == 5
    entries[1] += 3000
    entries[2] += 600
    pace.sample(102, 70 + 2 * load, entries)
    return pace


@pytest.mark.parametrize(("load", "intervals_s"), [(0.95, [60, 5]), (0.5, [5, 5])])
def test_the_interval_grows_for_the_share_that_causes_the_load(load, intervals_s):
    assert [after_two_seconds(load).interval_s(each) for each in (BUSY, QUIET)] == intervals_s


def test_the_limits_of_the_admin_hold():
    limits = {"every_s": 2}, {"lag_limit_s": 30}, {"lag_limit_s": 6}
    assert [after_two_seconds(1).interval_s(BUSY._replace(**each)) for each in limits] == [2, 10, 5]


def test_the_interval_is_short_again_when_the_burst_has_ended():
    pace = after_two_seconds(1)
    pace.sample(104, 74, {1: 93_000})
    assert pace.interval_s(BUSY) == 5


def test_a_thread_that_works_is_runnable():
    before_s, until_s = runnable_s(), time.thread_time() + 0.02
    while time.thread_time() < until_s:
        pass
    assert runnable_s() - before_s >= 0.02
