"""A short storm. `make storm` runs a long one."""

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.sampling import rounds

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.long, pytest.mark.timeout(1300)]

FAULTS = 200
"""Four waves, which have every kind of fault."""


def test_a_storm_loses_nothing(short_folder: Callable[[], Path]) -> None:
    folder, faults = short_folder(), max(FAULTS, rounds(FAULTS, 1000))
    command = [sys.executable, "-m", "tests.storm", "--json", "--seed=1", f"--faults={faults}"]
    with subprocess.Popen(
        [*command, f"--folder={folder}"], cwd=Path(__file__).parents[2], stdout=subprocess.PIPE
    ) as storm:
        try:
            out, _ = storm.communicate(timeout=1200)
        finally:
            storm.terminate()  # it ends its cluster
    assert storm.returncode == 0, (folder / "faults.log").read_text(encoding="utf-8")
    figures = json.loads(out)
    assert sum(figures["faults"].values()) >= faults
    assert all(figures["faults"].values()), figures
    assert sum(figures["steps"].values()) > 10 * sum(figures["failed_steps"].values()), figures
    assert figures["snapshots"]["checked"], figures
