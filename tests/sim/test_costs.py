"""Cost follows the work: the patterns of `python -m wormfs.sim.costs`, and waste that it must find."""

import subprocess
import sys
from pathlib import Path
from random import Random
from typing import Any

import pytest
import trio

from wormfs.client.requests.reading import ReadRequests
from wormfs.client.requests.writing import WriteRequests
from wormfs.sim.costs.model import BLOCK_BYTES, ModelFile
from wormfs.sim.costs.patterns import KIB, MIB, NAMED, Order, Pattern, Program, StepKind, made_up
from wormfs.sim.costs.world import simulate_costs
from wormfs.workers.collector import Collector

SEEDS = (3, 9, 10, 12, 14, 17, 22, 23, 28, 34, 36)
"""Quick ones that exceed a bound on release 0.6.0's data path."""
WRITE = Program("a", StepKind.WRITE, MIB, 2)
pytestmark = pytest.mark.timeout(300)


def assert_holds(*arguments: str) -> None:
    """In a process of its own, because only that fixes the hashes of strings."""
    command = [sys.executable, "-m", "wormfs.sim.costs", *arguments]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=280, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "1 of 1 patterns hold" in ended.stdout


def too_high(*programs: Program) -> set[str]:
    outcome = simulate_costs(Pattern(tuple((program,) for program in programs), MIB, by_mounts=False))
    assert outcome.errors == []
    return {cost.what for cost in outcome.costs if not cost.holds}


@pytest.mark.parametrize("name", NAMED)
def test_named_pattern_keeps_its_bounds(name: str) -> None:
    assert_holds(name)


@pytest.mark.parametrize("seed", SEEDS)
def test_made_up_pattern_keeps_its_bounds(seed: int) -> None:
    assert_holds("--seed", str(seed))


def test_bytes_that_are_stored_again_and_again_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    write = WriteRequests.write

    async def write_often(self: WriteRequests, *arguments: Any) -> int:
        for _ in range(5):
            await write(self, *arguments)
            await trio.sleep(3)
        return await write(self, *arguments)

    monkeypatch.setattr(WriteRequests, "write", write_often)
    assert too_high(WRITE) == {"link of a", "written to disks"}


def test_bytes_that_are_fetched_in_vain_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    read = ReadRequests.read

    async def read_more(self: ReadRequests, handle: Any, offset_bytes: int, length_bytes: int) -> Any:
        await read(self, handle, offset_bytes, MIB)
        return await read(self, handle, offset_bytes, length_bytes)

    monkeypatch.setattr(ReadRequests, "read", read_more)
    assert too_high(WRITE, Program("b", StepKind.READ, 4 * KIB)) == {"link of b, reads in 2"}


def test_garbage_that_stays_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Collector, "_begin_deleting", lambda *_: None)
    assert too_high(WRITE, WRITE) == {"space at rest"}


def test_a_wrong_byte_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    read = ReadRequests.read

    async def read_wrongly(self: ReadRequests, *arguments: Any) -> bytearray:
        data = bytearray(await read(self, *arguments))
        data[1000] ^= 1
        return data

    monkeypatch.setattr(ReadRequests, "read", read_wrongly)
    (problem,) = simulate_costs(Pattern(((WRITE,),), MIB)).problems
    assert "differ from 1,000 to 1,000" in problem


def test_seeds_cover_every_kind_of_access() -> None:
    patterns = [made_up(seed) for seed in range(300)]
    programs = [program for pattern in patterns for phase in pattern.phases for program in phase]
    assert {each.action for each in programs} == set(StepKind) - {
        StepKind.SYNC,
        StepKind.CLOSE,
        StepKind.PAUSE,
    }
    assert {each.order for each in programs} == set(Order)
    lengths = [each.length_bytes for each in programs if each.action is StepKind.WRITE]
    assert min(lengths) == 1
    assert max(lengths) > 8 * MIB
    assert max(each.files for each in programs) > 400


def test_model_agrees_with_a_real_file(tmp_path: Path) -> None:
    random, model = Random(1), ModelFile()
    with (tmp_path / "file").open("w+b", buffering=0) as file:
        for _ in range(500):
            offset, length = random.randrange(8 * BLOCK_BYTES), random.randint(1, 3 * BLOCK_BYTES)
            file.seek(offset)
            match random.randrange(3):
                case 0:
                    model.write(offset, data := random.randbytes(length))
                    file.write(data)
                case 1:
                    model.punch(offset, length)
                    file.write(bytes(max(min(length, model.size_bytes - offset), 0)))
                case _:
                    model.truncate(offset)
                    file.truncate(offset)
            assert model.read(0, MIB) == (tmp_path / "file").read_bytes()
            assert 0 <= model.live_bytes <= model.size_bytes


def test_model_counts_no_holes_as_live() -> None:
    model = ModelFile()
    model.write(MIB, bytes(3 * BLOCK_BYTES + 5))
    model.punch(MIB + 1, 2 * BLOCK_BYTES)
    assert model.live_bytes == 2 * BLOCK_BYTES + 5
