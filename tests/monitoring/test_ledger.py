"""When alerts fire and end, who is told, and how copies of the ledger merge."""

from functools import reduce
from itertools import permutations

import pytest

from wormfs.cli.status_text import status_text
from wormfs.node.admin.problems import find_problems
from wormfs.node.monitoring.conditions import of_status
from wormfs.node.monitoring.forecast import DAY_S, HOUR_S, add_forecast, growth_bytes_s, hourly, sample_of
from wormfs.node.monitoring.ledger import NS, RESOLVED_MAX, Judge, due, merged, note_told
from wormfs.rpc.v1.cluster_pb2 import DISK_STATE_ONLINE, StatusReply
from wormfs.rpc.v1.job_pb2 import JOB_STATE_RUNNING, Job
from wormfs.rpc.v1.monitoring_pb2 import Alert, Ledger, Silence, SpaceSample
from wormfs.settings.alerts import AlertsConfig

START_S = 1_800_000_000
GIB = 1 << 30


class Node:
    """The rounds of one node, with one receiver."""

    def __init__(self) -> None:
        self.ledger, self._judge = Ledger(cluster_id="c"), Judge(30)
        self.now_ns = START_S * NS
        self.clock_error_s = 0

    def see(self, at_s: int, *names: str, is_whole: bool = True, delivers: bool = True) -> list[str]:
        """The messages of a round: `+A` fires, `-A` has ended."""
        now_ns = self.ledger.checked_ns = self.now_ns = (START_S + self.clock_error_s + at_s) * NS
        seen = [Alert(name=name, text=f"at {at_s}") for name in names]
        self._judge.judge(self.ledger, seen, is_whole=is_whole, clock_s=at_s, now_ns=now_ns)
        self.take(Ledger())
        alerts = due(self.ledger, "r", repeat_s=DAY_S, muted=["Muted"], now_ns=now_ns)
        if delivers:
            note_told(self.ledger, "r", alerts, now_ns)
        return [f"{'-' if each.ended_ns else '+'}{each.name}" for each in alerts]

    def take(self, other: Ledger) -> None:
        self.ledger = merged(self.ledger, other, self.now_ns)


def firing(at_s: int = 0) -> Node:
    node = Node()
    assert (node.see(at_s, "A"), node.see(at_s + 29, "A"), node.see(at_s + 30, "A")) == ([], [], ["+A"])
    return node


def test_an_alert_is_told_once_with_a_reminder_each_day_and_its_end() -> None:
    node = firing()
    assert [node.see(at_s, "A") for at_s in (35, DAY_S, DAY_S + 30)] == [[], [], ["+A"]]
    assert [node.see(DAY_S + at_s) for at_s in (40, 70, 80)] == [[], ["-A"], []]
    (entry,) = node.ledger.entries
    assert (entry.alert.since_ns, entry.alert.ended_ns) == (START_S * NS, (START_S + DAY_S + 40) * NS)


def test_a_problem_that_comes_and_goes_sends_nothing() -> None:
    for node in (Node(), firing()):
        assert not any(node.see(at_s, *"A" * (at_s // 20 % 2)) for at_s in range(40, 400, 5))


def test_no_alert_ends_while_there_is_no_status() -> None:
    node = firing()
    assert [node.see(at_s, "NoMaster", is_whole=False) for at_s in (40, 500)] == [[], ["+NoMaster"]]


@pytest.mark.parametrize(
    ("bad", "worse"), [("SpaceRunsOut", "CannotWrite"), ("NoRedundancy", "DataUnreadable")]
)
def test_a_problem_that_got_worse_is_not_resolved(bad: str, worse: str) -> None:
    node = Node()
    assert node.see(0, bad) + node.see(30, bad) + node.see(40, worse) + node.see(70, worse) == [
        f"+{bad}",
        f"+{worse}",
    ]
    assert node.see(80) + node.see(110) == [f"-{worse}", f"-{bad}"]


@pytest.mark.parametrize(
    ("online", "key"), [(False, ("NodeOffline", "b")), (True, ("DiskOffline", "disk 2"))]
)
def test_what_is_dead_keeps_its_alert_after_the_repair(online: bool, key: tuple[str, str]) -> None:
    status = _status(50)
    status.map.nodes.add(number=2, name="b", online=online)
    status.map.disks.add(number=2, node=2)
    for empty in ([], [2]):
        status.repair.empty_disks.extend(empty)
        problems = find_problems(status, disk_count=1, metadata_full="", replication=None)
        assert key in [(each.alert, each.subject) for each in problems]


def test_a_muted_alert_is_listed_but_not_sent() -> None:
    node = Node()
    assert node.see(0, "Muted") + node.see(30, "Muted") == []
    assert len(node.ledger.entries) == 1


def test_an_alert_that_ends_during_a_slow_delivery_gets_its_second_message() -> None:
    node = Node()
    node.see(0, "A")
    assert node.see(30, "A", delivers=False) == node.see(35, "A", delivers=False) == ["+A"]
    node.see(40, delivers=False)
    node.see(70, delivers=False)
    note_told(node.ledger, "r", [Alert(name="A", since_ns=START_S * NS)], node.now_ns)
    assert node.see(75) == ["-A"]


def test_both_sides_of_a_partition_end_with_one_alert() -> None:
    one, other = firing(), firing(5)
    one.take(other.ledger)
    assert one.see(40, "A") + one.see(50) + one.see(80) == ["-A"]
    one.take(other.ledger)
    assert one.see(90) + one.see(200) == []


@pytest.mark.parametrize("away_s", [100, 30 * DAY_S])
def test_a_node_that_was_away_brings_no_alert_back(away_s: int) -> None:
    node, away = firing(), firing()
    assert node.see(40) + node.see(70) + node.see(away_s) == ["-A"]
    node.take(away.ledger)
    assert node.see(away_s + 1) + node.see(away_s + 60) == []


def test_a_lasting_problem_has_one_alert_in_whatever_order_three_partitions_heal() -> None:
    nodes = firing(), firing(5), firing(200)
    nodes[0].see(40)
    nodes[0].see(70)
    nodes[1].ledger.backup_ns = 7
    for order in permutations(each.ledger for each in nodes):
        node = Node()
        node.ledger = reduce(lambda a, b: merged(a, b, nodes[2].now_ns), order)
        assert node.see(240, "A") + node.see(270, "A") in ([], ["+A"])
        assert node.see(280) + node.see(310) == ["-A"]
        assert node.ledger.backup_ns == 7


@pytest.mark.parametrize("jump_s", [-400 * DAY_S, -600, 400 * DAY_S])
def test_alerts_end_and_fire_after_the_clock_was_set(jump_s: int) -> None:
    node = firing()
    node.clock_error_s = jump_s
    node.see(40)
    assert node.see(70) + node.see(80, "A") + node.see(110, "A") + node.see(150, "A") == ["-A", "+A"]


def test_many_alerts_that_end_together_are_all_told_and_then_forgotten() -> None:
    node, names = Node(), [str(number) for number in range(200)]
    assert len(node.see(0, *names) + node.see(30, *names)) == len(node.see(40) + node.see(70)) == 200
    node.see(2 * HOUR_S)
    assert len(node.ledger.entries) == RESOLVED_MAX


def _status(free_gib: int) -> StatusReply:
    status = StatusReply(master="a", health="healthy", room_bytes=free_gib * GIB * 2 // 3)
    status.map.policy.k, status.map.policy.m = 4, 2
    status.map.disks.add(number=1, state=DISK_STATE_ONLINE, total_bytes=100 * GIB, free_bytes=free_gib * GIB)
    return status


@pytest.mark.parametrize(
    ("before_gib", "ago_s", "line", "alerts"),
    [
        (33, DAY_S, "2.0 GiB more a day: full in 10 days\n", []),
        (36, DAY_S, "4.0 GiB more a day: full in 5 days\n", ["SpaceRunsOut"]),
        (27, DAY_S, "2.0 GiB less a day\n", []),
        (30, DAY_S, "", []),
        (90, HOUR_S - 1, "", []),
    ],
)
def test_the_forecast(before_gib: int, ago_s: int, line: str, alerts: list[str]) -> None:
    status = _status(30)
    add_forecast(status, sample_of(_status(before_gib), START_S - ago_s), START_S)
    assert line in status_text(status) if line else "growth" not in status_text(status)
    assert [each.name for each in of_status(status, AlertsConfig(), START_S)] == alerts


@pytest.mark.parametrize(
    ("is_held", "left_s", "alerts"),
    [(True, HOUR_S, []), (True, 6 * DAY_S, ["SpaceRunsOut"]), (False, HOUR_S, ["SpaceRunsOut", "JobStuck"])],
)
def test_a_maintenance_explains_less_room_and_stuck_jobs(is_held, left_s, alerts) -> None:
    status = _status(30)
    status.repair_held = is_held
    status.maintenance.add(node="b", until_ns=(START_S + left_s) * NS)
    status.jobs.add(job=Job(number=1, state=JOB_STATE_RUNNING, problem="disk 2 is offline"))
    add_forecast(status, sample_of(_status(36), START_S - DAY_S), START_S)
    assert [each.name for each in of_status(status, AlertsConfig(), START_S)] == alerts


def test_a_new_disk_is_no_growth() -> None:
    samples = [
        SpaceSample(
            time_s=hour * HOUR_S, used_bytes=hour * HOUR_S + (hour > 5) * GIB, disks_key=int(hour > 5)
        )
        for hour in range(12)
    ]
    assert growth_bytes_s(samples) == pytest.approx(1)


def test_samples_stay_few() -> None:
    samples = (SpaceSample(time_s=START_S - ago_s) for ago_s in range(-DAY_S, 30 * DAY_S, 1200))
    assert len(hourly(samples, START_S)) == 7 * 24 + 2


def test_files_without_parity_raise_no_alert() -> None:
    status = _status(50)
    policy = status.policies.add(stripes_one_loss_from_loss=3).policy
    assert not list(of_status(status, AlertsConfig(), START_S))
    policy.m = 1
    assert [each.name for each in of_status(status, AlertsConfig(), START_S)] == ["NoRedundancy"]


def silenced(name, at_s, for_s, subject=""):
    set_ns = (START_S + at_s) * NS
    until_ns = set_ns + for_s * NS if for_s else 0
    return Ledger(silences=[Silence(name=name, subject=subject, set_ns=set_ns, until_ns=until_ns)])


def test_a_silenced_alert_is_sent_when_its_silence_ends():
    node = Node()
    node.take(silenced("A", 0, 100))
    node.take(silenced("B", 0, 100, subject="something else"))
    assert [node.see(at_s, "A", "B") for at_s in (0, 30, 99, 100)] == [[], ["+B"], [], ["+A"]]


def test_an_ended_silence_does_not_come_back_from_an_older_copy():
    node, older = Node(), silenced("A", 0, DAY_S)
    for copy in (older, silenced("A", 1, 0), older):
        node.take(copy)
    assert [node.see(at_s, "A") for at_s in (2, 32)] == [[], ["+A"]]
