"""Simulated clusters under faults: fixed seeds, a fresh batch, replays, and bugs that must be found."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.sim.planted import PLANTED
from tests.support.run.sampling import rounds
from wormfs.sim.__main__ import guarded
from wormfs.sim.runs import (
    COMPRESSED_FROM,
    FORWARDING_SEEDS,
    HOLDER_SEEDS,
    LOCKING_FROM,
    LONG_FILE_SEEDS,
    OVERLAYS_FROM,
    OWNING_FROM,
    OWNING_SNAPSHOT_SEEDS,
    SAVING_FROM,
    SHARE_SEEDS,
    SNAPSHOT_SEEDS,
    TRASH_SEEDS,
)

ROOT = Path(__file__).parents[2]
FIXED = rounds(2, 5)
FRESH_S, FRESH_ALL_S = "4", "240"
PLANTED_SEEDS = 20
QUICKLY_FOUND = (
    "no epoch in the append's compares",
    "fsync saves nothing",
    "syncs are answered before the commit",
    "lock rights are not recalled",
    "a file gets another's place in its pack",
)
LONG = pytest.mark.unsampled
pytestmark = pytest.mark.timeout(300)


def run(*arguments: str, hash_seed: str = "0") -> subprocess.CompletedProcess[str]:
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    return subprocess.run(
        [sys.executable, "-m", *arguments],
        cwd=ROOT,
        env=environment,
        capture_output=True,
        text=True,
        timeout=280,
        check=False,
    )


def test_the_fixed_seeds_keep_every_promise() -> None:
    done = run("wormfs.sim", "--seeds", f"1-{FIXED}")
    assert done.returncode == 0, done.stdout + done.stderr
    assert re.match(rf"{FIXED} seeds, \d{{3,4}} commands, \d\d+ faults,", done.stdout)


@pytest.mark.parametrize(
    ("first", "count", "seen"),
    [
        pytest.param(
            LOCKING_FROM, rounds(1, 3), rf"; \d{{{rounds(2, 3)},}} locks taken$", id="locks", marks=LONG
        ),
        pytest.param(
            OWNING_FROM,
            rounds(1, 3),
            r"; \d{2,} delegated operations, [1-9]\d* with bytes;",
            id="own-answers",
        ),
        pytest.param(OWNING_FROM + 2, 2, r"; \d{2,} delegated operations", id="pages", marks=LONG),
        pytest.param(LONG_FILE_SEEDS[0], 1, r"; [1-9]\d* long files closed", id="long-files"),
        pytest.param(FORWARDING_SEEDS[0], rounds(1, 5), r"; [1-9]\d* forwarded stripes", id="server-parity"),
        pytest.param(HOLDER_SEEDS[0], rounds(2, 6), r"held files, [1-9]\d* fetches", id="holders"),
        pytest.param(OVERLAYS_FROM, 1, r"; [1-9]\d* overlays", id="overlays"),
        pytest.param(SNAPSHOT_SEEDS[1], 1, r"; [1-9]\d* snapshots read again", id="snapshots", marks=LONG),
        pytest.param(
            OWNING_SNAPSHOT_SEEDS[1], 1, r"; [1-9]\d* snapshots read again", id="own-snapshots", marks=LONG
        ),
        pytest.param(
            COMPRESSED_FROM, rounds(1, 2), r"; [1-9]\d* compressed stripes", id="compression", marks=LONG
        ),
        pytest.param(SHARE_SEEDS[1], rounds(1, 4), r"; \d{2,} delegated operations", id="share", marks=LONG),
        pytest.param(TRASH_SEEDS[0], 5, r"; [1-9]\d* drops from the trash", id="trash", marks=LONG),
        pytest.param(
            SAVING_FROM, rounds(1, 2), r"; [1-9]\d* packs, [1-9]\d* stripes merged", id="packs-and-dedup"
        ),
    ],
)
def test_a_feature_keeps_every_promise(first, count, seen):
    """Every seed must pass. What a seed does moves with the code, so go on until one has used the feature."""
    for start in range(first, first + 10 * count, count):
        done = run("wormfs.sim", "--seeds", f"{start}-{start + count - 1}")
        assert done.returncode == 0, done.stdout + done.stderr
        if re.search(seen, done.stdout, re.MULTILINE):
            return
    pytest.fail(f"no seed has used the feature: {done.stdout}")


def test_entries_that_were_answered_early_are_replayed():
    """Random faults seldom kill a master at that moment, so a script does, with most seeds."""
    for seed in range(6):
        report = guarded(seed, PLANTED["entries are not adopted"].world)
        assert report.problems == []
        if report.adopted:
            return
    pytest.fail("no seed has replayed an entry")


def test_fresh_seeds_keep_every_promise() -> None:
    seconds = FRESH_ALL_S if os.environ.get("WORMFS_ROUNDS") == "all" else FRESH_S
    done = run("wormfs.sim", "--seconds", seconds)
    print(done.stdout)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.unsampled
def test_a_seed_is_one_run() -> None:
    """Its trace is the same in another process, and behind another run."""
    code = (
        "import sys\n"
        "from wormfs.sim.world import simulate\n"
        "for seed in sys.argv[1:]: print(simulate(int(seed)).trace_digest)"
    )
    seeds = ("3", str(LOCKING_FROM), str(OVERLAYS_FROM), str(OWNING_FROM))
    done = subprocess.run(
        [sys.executable, "-c", code, *seeds],
        cwd=ROOT,
        env={**os.environ, "PYTHONHASHSEED": "0"},
        capture_output=True,
        text=True,
        timeout=120,
        check=True,
    )
    for seed, digest in list(zip(seeds, done.stdout.split(), strict=True))[rounds(1, 0) :]:
        replay = run("wormfs.sim", "--seed", seed, hash_seed="1")
        assert replay.returncode == 0, replay.stdout + replay.stderr
        assert len(replay.stdout.splitlines()) > 150
        assert f"seed {seed}: trace {digest}," in replay.stdout


def search(*names: str) -> dict[str, str]:
    """What is found of these planted bugs, all in one process: starting one takes longer than most."""
    done = run("tests.sim.planted", str(PLANTED_SEEDS), *names)
    assert done.returncode == 0, done.stdout + done.stderr
    return dict(line.split("\t", 1) for line in done.stdout.splitlines())


def test_planted_bugs_are_found() -> None:
    found = search(*QUICKLY_FOUND)
    assert [found[name] for name in QUICKLY_FOUND if not re.match(r"seed \d+: ", found[name])] == []


@pytest.mark.unsampled
@pytest.mark.parametrize("name", [name for name in PLANTED if name not in QUICKLY_FOUND])
def test_a_planted_bug_is_found(name: str) -> None:
    assert re.match(r"seed \d+: \S+", search(name)[name])


def test_a_failing_seed_is_told_with_its_replay() -> None:
    code = (
        "import sys\n"
        "from tests.sim.planted import PLANTED, planted\n"
        "from wormfs.sim import __main__ as sim, world\n"
        "name = 'entries are not adopted'\n"
        "sim.simulate = lambda seed, _: world.simulate(seed, PLANTED[name].world)\n"
        "sys.argv = ['sim', '--seeds', '0-9']\n"
        "with planted(name): sys.exit(sim.main())"
    )
    done = subprocess.run(
        [sys.executable, "-c", code],
        cwd=ROOT,
        env={**os.environ, "PYTHONHASHSEED": "0"},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 1, done.stderr
    assert re.search(r"seed (\d+) FAILED; replay it with: make sim SIM='--seed \1'", done.stdout)
