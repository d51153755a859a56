"""The tables, goals and options of `make bench-peers`."""

import pytest

from benches.peers import goals, workloads
from benches.peers.__main__ import parse_options
from benches.peers.comparison import Comparison
from benches.peers.site import Hardware
from benches.peers.spinning_disks import BUSY, Counts
from benches.rows import Row


def comparison(**systems: list[tuple[int, int]]) -> Comparison:
    rounds = {
        system: [{"read": Row(read, "MB/s"), "mkdir": Row(mkdir, "op/s")} for read, mkdir in rates]
        for system, rates in systems.items()
    }
    return Comparison(rounds, dict.fromkeys(systems, "1.0"))


def test_each_median_is_compared_with_the_best_peer_of_its_row() -> None:
    found = comparison(wormfs=[(900, 1), (300, 2000), (1, 9000)], gluster=[(200, 10)], moosefs=[(100, 4000)])
    assert found.ratios() == {"wormfs": {"read": 1.5, "mkdir": 0.5}}
    assert "| mkdir, op/s | 2,000 | 10.0 | 4,000 | 200.00 | 0.50 |\n" in found.as_markdown()
    assert "wormfs 1.0: 3, gluster 1.0: 1" in found.as_markdown()


def test_a_peer_that_failed_is_named_and_gives_no_ratio() -> None:
    found = comparison(wormfs=[(1, 2)])
    found.problems.append("moosefs, round 1: no mount")
    assert found.ratios() == {}
    assert "Failed: moosefs, round 1: no mount" in found.as_markdown()


def day(disks_ms: float = 9.0, **rates: float) -> Comparison:
    """MooseFS has the rate 1 in each row."""
    ours = {name: Row(rate, "MiB/s", details={BUSY: disks_ms}) for name, rate in rates.items()}
    rounds = {"wormfs": [ours], "moosefs": [dict.fromkeys(rates, Row(1, "MiB/s"))]}
    return Comparison(rounds, dict.fromkeys(rounds, "1.0"), workloads=dict.fromkeys(rates, "day"))


def test_each_workload_and_peer_has_its_own_geometric_mean() -> None:
    found = comparison(wormfs=[(800, 5)], gluster=[(100, 10)], moosefs=[(200, 5)])
    for system, rate in (("wormfs", 3), ("moosefs", 1)):
        found.rounds[system][0]["move_in"] = Row(rate, "file/s")
    found.workloads["move_in"] = "move"
    assert [(*mean[:3], round(mean.ratio, 6), *mean[4:]) for mean in found.means()] == [
        ("standard", "wormfs", "gluster", 2, 2, 1),
        ("standard", "wormfs", "moosefs", 2, 2, 0),
        ("move", "wormfs", "moosefs", 3, 1, 0),
    ]
    assert "| standard: wormfs / gluster | 2.00 | 1 of 2 |\n" in found.as_markdown()
    assert "| move_in, file/s | 3.00 |  | 1.00 |  | 3.00 |\n" in found.as_markdown()


def test_the_counts_of_the_disks_are_medians_for_one_unit_of_work() -> None:
    counts = [
        Counts(busy_s, 1, 2, 8, 0, 4096).since(Counts(flushes=2)).for_each(4) for busy_s in (1, 0.04, 0)
    ]
    found = Comparison(
        {"wormfs": [{"film": Row(1, "MiB/s", details=each)} for each in counts]}, {"wormfs": ""}
    )
    assert "| film, one MiB: wormfs | 10.0 | 0.25 | 0.50 | 1.50 | 0.00 | 1.00 |\n" in found.as_markdown()


def test_the_goals_of_the_day_depend_on_the_disks() -> None:
    found = day(append_lines=0.7, postgres_4_clients=0.5, git_clone=8)
    assert goals.missed(found, Hardware("ssd")) == []
    assert goals.missed(found, Hardware("hdd")) == [
        "append_lines: ratio 0.70 of 0.8",
        "the day's mean: ratio 1.41 of 1.5",
    ]


def test_ceph_has_goals_on_spinning_disks_with_slow_links() -> None:
    found = day(write_film=0.85, postgres_4_clients=2.9)
    found.rounds["ceph"], found.versions["ceph"] = found.rounds["moosefs"], ""
    assert goals.missed(found, Hardware("hdd", link_mbit_s=1000)) == [
        "write_film: ratio 0.85 of 0.9",
        "beside Ceph, write_film: ratio 0.85 of 1.0",
        "beside Ceph, postgres_4_clients: ratio 2.90 of 3.0",
    ]
    assert "wormfs / ceph" in found.as_markdown()


def test_busy_disks_and_failovers_miss_goals() -> None:
    found = day(read_film=2, write_film=2)
    found.failovers["wormfs"] = 2
    assert goals.missed(found, Hardware("hdd")) == [
        "read_film: disks busy for 9.0 ms, at most 8",
        "wormfs: 2 failovers",
    ]


def test_a_workload_stands_for_its_parts() -> None:
    assert workloads.chosen(["day", "tar"]) == {
        "standard": ["tar"],
        "day": ["media", "programs", "neighbour"],
    }


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ("--only day,night", "there is no part 'night'"),
        ("--scale nan", "nan is not between"),
        ("--rounds 0", "0 is not between 1 and 100"),
        ("--round-trip-ms soon", "invalid number value"),
        ("--folder /dev/null", "is not a folder"),
        ("--one-machine --only move", "move needs three servers"),
        ("--systems wormfs-etcd --disks hdd", "does not go with wormfs-etcd"),
    ],
)
def test_a_bad_option_gets_one_line(arguments: str, reason: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        parse_options(arguments.split())
    (line,) = capsys.readouterr().err.splitlines()
    assert reason in line
