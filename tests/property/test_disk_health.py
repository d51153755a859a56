"""The rules that judge disks take out no sound disk, whatever the mix of drives and the load."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from wormfs.core.placement.disk_health import Day, DiskGrade, Evidence, judge_disks, slow_disks, why_left_in
from wormfs.core.placement.new_stripes import DiskView
from wormfs.core.types import Policy

TODAY = 20_000
KINDS = st.sampled_from(["hdd", "ssd", ""])


def measured(disk: int, node: int, kind: str, fast_s: float, spread: float = 1.0) -> Evidence:
    return Evidence(disk, node, kind=kind, probe_count=60, fast_probe_s=fast_s, usual_probe_s=fast_s * spread)


def failing(disks: list[Evidence]) -> set[int]:
    return {disk for disk, verdict in judge_disks(disks, TODAY).items() if verdict.grade is DiskGrade.FAILING}


def clusters(fast_s: st.SearchStrategy[float]) -> st.SearchStrategy[list[Evidence]]:
    disks = st.lists(st.tuples(st.integers(1, 4), KINDS, fast_s, st.floats(1, 1000)), max_size=12)
    return disks.map(lambda rows: [measured(number, *row) for number, row in enumerate(rows, 1)])


@given(clusters(st.floats(1e-5, 0.2)))
def test_sound_drives_of_any_kind_stay_however_slow_their_usual_writes_are(disks: list[Evidence]) -> None:
    assert not slow_disks(disks)


@given(clusters(st.floats(1, 9)), st.floats(1e-4, 10), st.floats(1e-4, 10))
def test_a_load_on_all_drives_of_a_kind_takes_out_none(
    disks: list[Evidence], hdd: float, other: float
) -> None:
    factors = [hdd if each.kind == "hdd" else other for each in disks]
    assert not slow_disks(
        [
            each._replace(fast_probe_s=each.fast_probe_s * factor, usual_probe_s=each.usual_probe_s * factor)
            for each, factor in zip(disks, factors, strict=True)
        ]
    )


@given(clusters(st.floats(1e-5, 30)))
@example([measured(disk, 1 + disk // 4, "hdd", fast_s) for disk, fast_s in enumerate([1, 1, 10, 10], 1)])
def test_fewer_than_half_of_the_disks_and_one_of_each_server_fail_by_latency(disks: list[Evidence]) -> None:
    found = failing(disks)
    assert not found or 2 * len(found) < len(disks)
    assert len({each.node for each in disks if each.disk in found}) == len(found)


@given(st.lists(st.floats(1e-4, 0.02), min_size=2, max_size=10), KINDS, st.floats(0.25, 20))
def test_a_disk_far_from_its_peers_fails(peers_s: list[float], kind: str, slow_s: float) -> None:
    disks = [measured(number, number % 2, kind, each) for number, each in enumerate([slow_s, *peers_s], 1)]
    assert failing(disks) == {1}
    assert not failing([disks[0]._replace(probe_count=29), *disks[1:]])


def chunks(*counts: int) -> tuple[Day, ...]:
    """Found by monthly scrubs; the last count is today's."""
    return tuple(Day(TODAY - 30 * age, count) for age, count in enumerate(reversed(counts)))


@pytest.mark.parametrize(
    ("days", "others", "grade"),
    [
        (chunks(3), (), DiskGrade.GOOD),
        (chunks(5000), (), DiskGrade.SUSPECT),
        (chunks(1, 1, 1), (), DiskGrade.SUSPECT),
        (chunks(1, 4, 9), (), DiskGrade.FAILING),
        (chunks(1, 4, 9), chunks(2, 3, 2), DiskGrade.SUSPECT),
        (chunks(9, 9, 9, 0, 0, 0), (), DiskGrade.GOOD),
        ((Day(TODAY, io_errors=1),), (), DiskGrade.SUSPECT),
        ((Day(TODAY - 9, io_errors=1), Day(TODAY, io_errors=1)), (), DiskGrade.FAILING),
        ((Day(TODAY, bad_sectors=64),), (), DiskGrade.SUSPECT),
        ((Day(TODAY - 1, bad_sectors=8), Day(TODAY, bad_sectors=16)), (), DiskGrade.FAILING),
    ],
)
def test_histories(days: tuple[Day, ...], others: tuple[Day, ...], grade: DiskGrade) -> None:
    disks = [Evidence(1, 1, days), Evidence(2, 1, others), Evidence(3, 1, others)]
    assert judge_disks(disks, TODAY)[1].grade is grade


def test_a_disk_stays_if_files_would_survive_fewer_servers_without_it() -> None:
    disks = [DiskView(number, node, 1 << 40) for number, node in enumerate([1, 1, 1, 2, 2, 2, 3, 3], 1)]
    policies = [Policy(4, 2, 1 << 20)]
    assert not why_left_in(1, disks, (), 0, policies)
    assert "fewer servers" in why_left_in(8, disks, (), 0, policies)
    assert "no more" in why_left_in(1, disks, (), 2, policies)
