"""etcd's leader is kept off the master's server, and a node asks its own member first."""

from dataclasses import replace

import pytest
import trio

from wormfs.etcd.endpoints import EtcdEndpoints
from wormfs.etcd.leader import successor
from wormfs.etcd.types import EtcdOptions, EtcdStatus

OWN, SLOW, QUICK = (EtcdStatus(f"s{each}:1", member_id=each, leader=1, revision=each) for each in (1, 2, 3))


def test_the_own_member_hands_over_to_the_one_that_is_furthest():
    assert successor([OWN, SLOW, QUICK], OWN.endpoint) == QUICK
    assert successor([OWN, SLOW, QUICK], SLOW.endpoint) is None
    assert successor([EtcdStatus(OWN.endpoint, problem="down"), SLOW, QUICK], OWN.endpoint) is None


@pytest.mark.parametrize(
    "third",
    [
        EtcdStatus(QUICK.endpoint, problem="down"),
        replace(QUICK, is_learner=True),
        replace(QUICK, leader=0),
        replace(QUICK, alarms=("NOSPACE",)),
    ],
)
def test_the_leader_stays_while_the_others_are_no_sound_majority(third):
    assert successor([OWN, SLOW, third], OWN.endpoint) is None


async def test_the_own_member_is_asked_first_unless_it_has_just_failed(autojump_clock):
    endpoints = EtcdEndpoints(EtcdOptions(("127.0.0.1:1", "127.0.0.1:2"), own="127.0.0.1:2"))
    other, own = endpoints.all
    assert endpoints.best() is own
    own.failed()
    assert endpoints.best() is other
    await trio.sleep(11)
    assert endpoints.best() is own
    endpoints.close()
