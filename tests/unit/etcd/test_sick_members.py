"""A link that loses large packets and a slow disk are told from a cluster that is slow everywhere."""

from collections.abc import Sequence
from functools import partial
from itertools import cycle
from math import inf
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from wormfs.core.errors import UnavailableError
from wormfs.etcd import links
from wormfs.etcd.channel import STATUS, CallFailedError
from wormfs.etcd.endpoints import EtcdEndpoints
from wormfs.etcd.leader import relief
from wormfs.etcd.links import ProbeOutcome, race
from wormfs.etcd.queries import Syncs
from wormfs.etcd.slow_disks import IS_SLOW, RECOVERY_S, SlowDisks
from wormfs.etcd.types import EtcdOptions, EtcdStatus


@pytest.mark.parametrize(
    ("large_s", "small_s", "outcome", "within_s"),
    [
        pytest.param(0.001, [inf], ProbeOutcome.PASSED, 0.001, id="sound"),
        pytest.param(inf, [0.001], ProbeOutcome.LOST, 0.7, id="wrong MTU"),
        pytest.param(inf, [0.1], ProbeOutcome.LOST, 1.3, id="wrong MTU far away"),
        pytest.param(0.45, [0.001], ProbeOutcome.PASSED, 0.45, id="a packet sent again"),
        pytest.param(2.0, [0.3], ProbeOutcome.PASSED, 2.0, id="busy"),
        pytest.param(1.6, [0.001, 0.21], ProbeOutcome.PASSED, 1.6, id="loses any packets"),
        pytest.param(inf, [inf], ProbeOutcome.SILENT, 3.0, id="paused"),
    ],
)
async def test_only_large_packets_that_lag_far_behind_count_as_lost(
    autojump_clock, large_s, small_s, outcome, within_s
):
    delays_s = cycle(small_s)

    async def small():
        await trio.sleep(next(delays_s))

    assert await race(partial(trio.sleep, large_s), small) is outcome
    assert trio.current_time() <= within_s


def named(samples: Sequence[Sequence[float]]) -> list[str]:
    """The slow members after each second. A sample has the time of a sync of a, b and c; 0: there is none."""
    disks, counts, found = SlowDisks(3), dict.fromkeys("abc", Syncs(1, 0.0)), []
    disks.note(counts, 0)
    for now_s, sample in enumerate(samples, 1):
        for name, sync_s in zip("abc", sample, strict=True):
            counts[name] = Syncs(counts[name].count + 5 * bool(sync_s), counts[name].total_s + 5 * sync_s)
        disks.note(counts, now_s)
        found.append("".join(disks.complaints))
    return found


QUICK = (0.001, 0.001, 0.001)


def test_a_slow_disk_is_named_with_the_second_sample_and_taken_back():
    wait = int(RECOVERY_S)
    assert named([(0.001, 0.1, 0.002)] * 2 + [QUICK] * wait) == ["", *"b" * wait, ""]


def test_a_spinning_disk_beside_ssds_is_taken_back():
    found = named([(0.1, 0.001, 0.001)] * 2 + [(0.017, 0.001, 0.001)] * int(RECOVERY_S))
    assert (found[1], found[-1]) == ("a", "")


def test_a_slow_disk_is_taken_back_only_well_below_the_factor():
    assert named([(0.2, 0.02, 0.02)] * 2 + [(0.06, 0.02, 0.02)] * 30)[-1] == "a"


@pytest.mark.parametrize("has_leader", [True, False])
def test_a_member_that_stores_nothing_any_more_is_not_merely_slow(has_leader):
    disks, is_slow = SlowDisks(3), []
    for now_s in range(1, 20):
        count, quick = min(now_s, 5), Syncs(now_s, now_s / 1000)
        disks.note({"a": Syncs(count, count / 2, has_leader), "b": quick, "c": quick}, now_s)
        is_slow.append(disks.complaints.get("a", "").startswith(IS_SLOW))
    assert (is_slow[6], is_slow[-1], bool(disks.complaints)) == (True, False, has_leader)


def test_a_disk_that_stays_slow_after_all_were_is_named():
    assert named([(0.2, 0.2, 0.2)] * 5 + [(0.2, 0.001, 0.001)] * 4)[-2:] == ["", "a"]


def test_a_disk_that_hangs_is_named():
    assert named([QUICK] + [(0.001, 0.001, 0)] * 4)[-2:] == ["", "c"]


@pytest.mark.parametrize(
    "samples",
    [
        pytest.param([(0.3, 0.1, 0.2)] * 9, id="all slow"),
        pytest.param([(0.15, 0.15, 0.15), *[(0.15, 0.001, 0.002)] * 2] * 3, id="all slow, two lucky"),
        pytest.param([(0.3, 0.3, 0.001)] * 9, id="one quick"),
        pytest.param([(0.012, 0.0002, 0.0002)] * 99, id="one spinning"),
        pytest.param([(3.0, 0.001, 0.001), QUICK] * 9, id="hiccups"),
        pytest.param([QUICK] + [(0, 0, 0)] * 9, id="idle"),
    ],
)
def test_no_disk_is_blamed(samples):
    assert not any(named(samples))


def test_only_a_sick_leader_is_relieved_also_if_it_does_not_answer():
    one, two, three = (EtcdStatus(f"s{each}", member_id=each, leader=1) for each in (1, 2, 3))
    assert relief([one, two, three], ["s1"], "s2", prefers_own=False) == ("s1", three)
    assert relief([EtcdStatus("s1", "late"), two, three], ["s1"], "s2", prefers_own=True) == ("s1", two)
    assert relief([one, two, EtcdStatus("s3", "late")], ["s3"], "s2", prefers_own=True) is None
    assert relief([EtcdStatus("s3", "late"), one, two], ["s1", "s3"], "s2", prefers_own=True) == ("s1", two)


async def test_a_sick_member_is_asked_last_even_on_its_own_server():
    endpoints = EtcdEndpoints(EtcdOptions(("127.0.0.1:1", "127.0.0.1:2"), own="127.0.0.1:1"))
    endpoints.avoided = frozenset(["127.0.0.1:1"])
    endpoints.all[1].failed()
    assert endpoints.best().address == "127.0.0.1:2"
    endpoints.close()


async def test_a_link_recovers_while_its_name_cannot_be_resolved(autojump_clock, monkeypatch):
    monkeypatch.setattr(links, "packet_bytes", AsyncMock(side_effect=[1500, OSError("no name server")]))
    monkeypatch.setattr(links, "race", AsyncMock(side_effect=[ProbeOutcome.LOST, ProbeOutcome.PASSED]))
    monkeypatch.setattr(links.LinkProbe, "_prepare", AsyncMock())
    link = links.LinkProbe("server:2379", Mock(), b"probes/")
    await link.probe()
    assert link.loses_large
    await trio.sleep(links.RECOVERY_S)
    await link.probe()
    assert (link.outcome, link.loses_large) == (ProbeOutcome.PASSED, False)


async def test_a_client_that_is_cut_off_tries_less_and_less_often(autojump_clock, monkeypatch):
    endpoints = EtcdEndpoints(EtcdOptions(("127.0.0.1:1",)))
    call = AsyncMock(side_effect=CallFailedError("127.0.0.1:1", "UNAVAILABLE", "refused"))
    monkeypatch.setattr(type(endpoints.all[0]), "call", call)

    async def tries_within(limit_s):
        call.reset_mock()
        with pytest.raises(UnavailableError):
            await endpoints.call(STATUS, None, limit_s)
        return call.await_count

    first = await tries_within(1)
    await tries_within(20)
    assert (first >= 14, await tries_within(10)) == (True, 20)
    failure, call.side_effect = call.side_effect, None
    await endpoints.call(STATUS, None, 1)
    call.side_effect = failure
    assert await tries_within(1) == first
    endpoints.close()
