"""The arithmetic of top and profile, hostile reports of mounts, and the names in docs/monitoring."""

import math
import re

import pytest

from tests.monitoring.watched import DOCS
from wormfs.cli.top import ClusterRates, next_rates, summed, tables
from wormfs.core.timings import Timing, quantile_s
from wormfs.core.wording import human_latency
from wormfs.metrics.process import ProcessFigures
from wormfs.metrics.profile import covered_s
from wormfs.node.monitoring.activity import mount_activity
from wormfs.node.monitoring.debug_archive import without_secrets
from wormfs.rpc.hops import Hop
from wormfs.rpc.v1.monitoring_pb2 import Activity


def _sample(uptime_s: float, reads: int, name: str = "a", operation: str = "read") -> Activity:
    timing = Timing()
    for _ in range(reads):
        timing.add(0.002)
    sample = ProcessFigures({operation: timing}).activity(reads * 4096, 0)
    sample.name, sample.uptime_s = name, uptime_s
    return sample


def test_rates_use_the_clock_of_the_process_and_survive_its_restart() -> None:
    rates = next_rates(next_rates([], [_sample(10, 100)]), [_sample(12, 300)])
    assert (rates[0].total.cells(), rates[0].read_bytes_s) == (["100", "2.0 ms", "3.0 ms", "0"], 409_600)
    assert next_rates(rates, [_sample(12, 300)]) == rates
    assert next_rates(rates, [_sample(1, 5)])[0].problem == "no rates yet"


def test_bytes_moved_are_compared_with_what_programs_read_and_write() -> None:
    def moved(**counts: int) -> list[object]:
        before = next_rates([], [Activity(name="a", uptime_s=1)])
        rates = ClusterRates(*2 * [next_rates(before, [Activity(name="a", uptime_s=3, **counts)])])
        assert "MOVED" not in tables(rates, "node")[0]
        shown = [tables(rates, by)[0].splitlines() for by in ("client", "share")]
        cells = {row[: head.index("MOVED") + len("MOVED")].split()[-1] for head, row in shown}
        return [rates.clients[0].plain()["moved_per_byte"], *cells]

    busy = {"read_bytes": 100_000, "written_bytes": 300_000}
    assert moved(**busy, to_cluster_bytes=900_000, from_cluster_bytes=100_000) == [2.5, "2.5x"]
    assert moved(**busy) == [None, "-"]  # an older client
    assert moved(read_bytes=10, from_cluster_bytes=5000) == [None, "-"]


def test_an_older_client_does_not_lower_the_bytes_moved_of_its_share() -> None:
    before = next_rates([], [Activity(name=name, uptime_s=1) for name in ("new", "old")])
    new = Activity(name="new", uptime_s=2, read_bytes=100_000, from_cluster_bytes=300_000)
    rates = next_rates(before, [new, Activity(name="old", uptime_s=2, read_bytes=900_000)])
    (share,) = summed(rates, lambda _: "share")
    assert (share.read_bytes_s, share.moved_per_byte) == (1_000_000, 3.0)


def test_thirty_nodes_fit_a_small_terminal_and_a_dead_one_is_shown() -> None:
    names = [f"a-server-with-a-long-name.example.org-{number}" for number in range(30)]
    first = next_rates([], [_sample(1, 0, name) for name in names])
    rates = next_rates(
        first, [*(_sample(2, 200, name) for name in names), Activity(name="z", problem="offline")]
    )
    lines = "\n\n".join(tables(ClusterRates(rates, rates), width=79, height=23)).splitlines()
    assert len(lines) < 23
    assert max(map(len, lines)) <= 79
    assert "z: offline" in lines


def test_quantiles_and_their_words() -> None:
    timing = Timing()
    assert quantile_s(timing.buckets, 0.5) == 0
    for took_s in (1e-5, 0.3, 0.3, 1000):
        timing.add(took_s)
    assert [human_latency(quantile_s(timing.buckets, share)) for share in (0.25, 0.5, 1)] == [
        "10 us",
        "200 ms",
        "10 s",
    ]


def test_calls_side_by_side_count_once() -> None:
    assert covered_s(Hop("", *times, 0) for times in ((8, 9), (1, 5), (2, 3), (4, 6))) == 6


def test_a_hostile_mount_gets_nothing_onto_the_screen() -> None:
    short = _sample(1, 1)
    del short.operations[0].buckets[-1]
    samples = short, _sample(math.nan, 1), _sample(math.inf, 1), _sample(1, 1, operation="\x1b[2J")
    for report in (b"\xff", *(each.SerializeToString() for each in samples)):
        assert mount_activity(report) == Activity(problem="its report cannot be read")


@pytest.mark.parametrize(
    "secret",
    [
        "worm1.abcdefgh.ijklmnop.SECRET",
        "wormkey.anna/backup.SECRETSECRET",
        "clusterkey1.1.SECRETSECRETSECRET.12",
        "https://anna:SECRET@example.org",
        "-----BEGIN EC PRIVATE KEY-----\nSECRET\n-----END EC PRIVATE KEY-----",
    ],
)
def test_a_secret_in_a_log_stays_out_of_the_archive(secret: str) -> None:
    assert re.fullmatch(r"before [^A-Z]+ after", without_secrets(f"before {secret} after"))


def test_the_docs_have_all_metrics_and_no_others() -> None:
    sources = [*DOCS.parents[1].glob("wormfs/node/monitoring/*.py"), DOCS / "../../fuse_client/insight.py"]
    sources += DOCS.parents[1].glob("wormfs/csi/*.py")
    sources.append(DOCS / "../../wormfs/hosting/extension.py")
    sources.append(DOCS / "../../wormfs/metrics/s3_figures.py")
    code = "".join(path.read_text() for path in (*sources, DOCS / "../../wormfs/metrics/page.py"))
    made = set(re.findall(r'page\.(?:gauge|counter|histogram)\(\s*"(\w+)"', code))
    for prefix in re.findall(r'page\.operations\("(\w+)"', code):
        made |= {f"{prefix}_duration_seconds", f"{prefix}_failures_total"}

    def named(file: str) -> set[str]:
        return set(re.findall(r"wormfs_(\w+?)(?:_bucket|_count|_sum)?\b", (DOCS / file).read_text()))

    assert named("metrics.md") == made
    assert named("alerts.yml") | named("csi-alerts.yml") | named("dashboard.json") <= made
