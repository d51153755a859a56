"""The table of `make bench-peers`."""

from benches.peers.comparison import Comparison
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
    assert "| mkdir, op/s | 2,000 | 10 | 4,000 | 0.50 |\n" in found.as_markdown()
    assert "wormfs 1.0: 3, gluster 1.0: 1" in found.as_markdown()


def test_a_peer_that_failed_is_named_and_gives_no_ratio() -> None:
    found = comparison(wormfs=[(1, 2)])
    found.problems.append("moosefs, round 1: no mount")
    assert found.ratios() == {}
    assert "Failed: moosefs, round 1: no mount" in found.as_markdown()
