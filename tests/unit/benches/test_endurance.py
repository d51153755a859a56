"""The verdict of `make bench-long`, and its loads on a plain folder."""

import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from benches.endurance.__main__ import parse_options
from benches.endurance.churn import KEPT_SNAPSHOTS, Block, Churn, distinct_bytes
from benches.endurance.many_files import ManyFiles, content_bytes_of
from benches.endurance.record import MIB, Record, Sample
from benches.programs import BenchError

STEADY = Sample(0, 1, 100, MIB, 1000 * MIB, 1250 * MIB, 500 * MIB, 0, {"node": 200 * MIB})


def record(step: Callable[[int], Sample] = lambda _: STEADY, idle: Sample = STEADY) -> Record:
    return Record("op/s", 20, [step(number) for number in range(20)], [idle])


def test_a_steady_run_meets_the_goals() -> None:
    assert record().missed() == []
    assert "| 10 | 100 | 1.00 | 0 | 1,000 | 1,250 | 500 | 1.25 | 1.75 |\n" in record().as_markdown()


@pytest.mark.parametrize(("took_s", "missed"), [(3, []), (3.2, ["rates range from 47.6 to 100 op/s"])])
def test_rates_are_compared_by_tenths(took_s: float, missed: list[str]) -> None:
    assert record(lambda step: replace(STEADY, took_s=took_s if step == 7 else 1)).missed() == missed


def test_memory_may_grow_at_first_but_not_all_the_time() -> None:
    def sample(step: int) -> Sample:
        memory = {"filling": min(step, 5) * 100 * MIB, "leaking": step * 10 * MIB}
        return replace(STEADY, memory_bytes=memory | ({"helper": 900 * MIB} if step == 6 else {}))

    assert record(sample).missed() == ["leaking grew from 70 to 170 MiB"]


def test_wasted_space_and_failovers_miss_goals() -> None:
    assert record(idle=replace(STEADY, data_disks_bytes=1260 * MIB, failovers=2)).missed() == [
        "the data disks hold 1.26 times what the policy needs",
        "2 failovers",
    ]


def test_a_run_that_broke_off_has_its_tables_and_fails() -> None:
    broken = Record("op/s", 20, [STEADY] * 5)
    assert broken.as_json()["rates"] == [100, 100]
    assert "Missed: the run did not end" in broken.as_markdown()


@pytest.mark.parametrize(
    ("mib_by_second", "has_settled"),
    [
        ({0: 2000, 10: 1200, 70: 1195}, True),
        ({0: 1200, 50: 1200}, False),
        ({0: 1240, 60: 1200}, False),
        ({0: 1300, 60: 1300}, False),
    ],
)
def test_space_has_settled_after_a_calm_minute(mib_by_second: dict[int, int], has_settled: bool) -> None:
    idle = [replace(STEADY, at_s=at_s, data_disks_bytes=mib * MIB) for at_s, mib in mib_by_second.items()]
    assert Record("op/s", 10, idle=idle).has_settled() is has_settled


def test_bytes_that_a_snapshot_shares_count_once() -> None:
    kept, old, new = Block(1, 100), Block(2, 20), Block(3, 20)
    assert distinct_bytes([{"a": (kept, old), "gone": (Block(4, 3),)}, {"a": (kept, new)}]) == 143


def damage(path: Path) -> None:
    content = path.read_bytes()
    path.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))


def test_many_files_finds_a_wrong_byte_and_a_lost_file(tmp_path: Path) -> None:
    load = ManyFiles(tmp_path, tmp_path, 105)
    assert sum(load.work(step).operations for step in range(load.steps)) == 105
    files = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert sum(path.stat().st_size for path in files) == load.content_bytes() == content_bytes_of(105)
    load.check()
    damage(files[0])
    with pytest.raises(BenchError, match="wrong bytes"):
        load.check()
    files[0].unlink()
    with pytest.raises(BenchError, match="has 104 files"):
        load.check()


def test_churn_knows_its_files_and_snapshots(tmp_path: Path) -> None:
    top, copies = tmp_path / "churn", tmp_path / "copies"

    def snapshot(verb: str, name: str) -> None:
        if verb == "delete":
            shutil.rmtree(copies / name)
            return
        shutil.copytree(top, copies / name, ignore=shutil.ignore_patterns(".snapshots"))
        if not (top / ".snapshots").is_symlink():
            (top / ".snapshots").symlink_to(copies)  # a walk does not enter it

    load = Churn([tmp_path, tmp_path], snapshot, 0.1, 2 * MIB)
    for step in range(load.steps):
        load.prepare(step)
        assert load.work(step).operations
    load.check()
    assert len(list(copies.iterdir())) == KEPT_SNAPSHOTS
    damage(next(copies.glob("*/*/*/*")))
    with pytest.raises(BenchError, match=r"\.snapshots.* has wrong bytes"):
        load.check()
    (top / "0/0/stray").touch()
    with pytest.raises(BenchError, match="such as 0/0/stray"):
        load.check()


def test_work_beyond_the_memory_of_modelled_disks_is_refused(capsys: pytest.CaptureFixture[str]) -> None:
    arguments = ["--only", "churn", "--live-mib", "4096"]
    assert parse_options([*arguments, "--disks", "ssd"]).live_mib == 4096
    with pytest.raises(SystemExit, match="2"):
        parse_options(arguments)
    assert "may need 30.0 GiB" in capsys.readouterr().err
