"""Programs on two clients create, overwrite, read and delete files, while snapshots come and go.

A model knows each block of each file and snapshot. So all bytes can be checked, and it is known how many
different bytes the cluster has to keep.
"""

import itertools
import math
import os
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from pathlib import Path
from random import Random
from typing import NamedTuple, TypeAlias

from benches.endurance.record import MIB, TENTHS, Work
from benches.meter import check_file, in_threads, write_file
from benches.programs import BenchError
from wormfs.system.durable import fsync_folder

BLOCK_BYTES = 16 << 10
KEPT_SNAPSHOTS = 3
_PROGRAMS = 4
_STEP_S = 36.0
_SNAPSHOTS_IN_RUN = 20
_SIZES = {(500, 64 << 10): 0.80, (64 << 10, MIB): 0.19, (MIB, 16 * MIB): 0.01}
"""The share of the files in each range of bytes. Within a range, the logarithm of the size is uniform."""
_MEAN_BYTES = sum(share * (most - least) / math.log(most / least) for (least, most), share in _SIZES.items())
_DELETING, _REPLACING, _PATCHING, _READING = 0.25, 0.3, 0.25, 0.2
"""What happens to a file that exists. A name without a file gets one."""
_IN_USE = 1 / (1 + _DELETING)
"""The share of the names that have a file, in the long run."""
_SYNCED, _READ_BY_OTHER = 0.05, 0.2
_NAMES_IN_FOLDER = 100
_CHECKED_IN_SNAPSHOT, _CHECK_THREADS = 300, 8
_NOISE = Random(3).randbytes(MIB + BLOCK_BYTES)


class Block(NamedTuple):
    """Bytes that one write has made. No other block has this number."""

    number: int
    size_bytes: int

    def content(self) -> bytes:
        start = self.number * 7919 % MIB
        return (self.number.to_bytes(8, "little") + _NOISE[start : start + BLOCK_BYTES])[: self.size_bytes]


File: TypeAlias = tuple[Block, ...]
Tree: TypeAlias = Mapping[str, File]
"""By path."""


def distinct_bytes(trees: Iterable[Tree]) -> int:
    """The bytes of all files. A block that several trees have counts once."""
    blocks = {block for tree in trees for file in tree.values() for block in file}
    return sum(block.size_bytes for block in blocks)


def _content(blocks: Iterable[Block]) -> bytes:
    return b"".join(block.content() for block in blocks)


class Program:
    """Changes the files of its own folder below `own`. `other` is the same place on the other client."""

    def __init__(self, number: int, own: Path, other: Path, names: int) -> None:
        self._own, self._other = own, other
        self._names = [f"{number}/{each // _NAMES_IN_FOLDER}/{each}" for each in range(names)]
        self._random = Random(number)
        self._block_numbers = itertools.count(number, _PROGRAMS)
        self.files: dict[str, File] = {}
        self.checked_files = 0

    def fill(self, is_over: threading.Event) -> None:
        """Make as many files as there will be in the long run."""
        for name in self._names[::_NAMES_IN_FOLDER]:
            (self._own / name).parent.mkdir(parents=True)
        for name in self._names:
            if self._random.random() < _IN_USE and not is_over.is_set():
                self._write(name)

    def operate(self) -> int:
        """One operation; the bytes that it wrote. Some names are much busier than others."""
        name = self._names[int(len(self._names) * self._random.random() ** 2)]
        if name not in self.files:
            return self._write(name)
        actions: list[Callable[[str], int]] = [self._delete, self._write, self._patch, self._read]
        (action,) = self._random.choices(actions, (_DELETING, _REPLACING, _PATCHING, _READING))
        return action(name)

    def _blocks(self, size_bytes: int) -> File:
        return tuple(
            Block(next(self._block_numbers), min(BLOCK_BYTES, size_bytes - start))
            for start in range(0, size_bytes, BLOCK_BYTES)
        )

    def _write(self, name: str) -> int:
        least, most = self._random.choices(list(_SIZES), list(_SIZES.values()))[0]
        size_bytes = round(least * math.pow(most / least, self._random.random()))
        self.files[name] = self._blocks(size_bytes)
        write_file(self._own / name, [_content(self.files[name])], sync=self._random.random() < _SYNCED)
        return size_bytes

    def _patch(self, name: str) -> int:
        old = self.files[name]
        first = self._random.randrange(len(old))
        end = first + self._random.randint(1, 4)
        new = self._blocks(sum(block.size_bytes for block in old[first:end]))
        self.files[name] = (*old[:first], *new, *old[end:])
        with (self._own / name).open("r+b") as file:
            file.seek(first * BLOCK_BYTES)
            return file.write(_content(new))

    def _delete(self, name: str) -> int:
        (self._own / name).unlink()
        del self.files[name]
        return 0

    def _read(self, name: str) -> int:
        root = self._other if self._random.random() < _READ_BY_OTHER else self._own
        check_file(root / name, _content(self.files[name]))
        self.checked_files += 1
        return 0


class Churn:
    """In each step all programs work for the same time. `snapshot` runs `wormfs snapshot VERB NAME`."""

    unit = "op/s"

    def __init__(
        self, mounts: Sequence[Path], snapshot: Callable[[str, str], object], length_s: float, live_bytes: int
    ) -> None:
        self._mounts, self._snapshot = mounts, snapshot
        self.steps = TENTHS * max(1, round(length_s / _STEP_S / TENTHS))
        self._step_s = length_s / self.steps
        names = math.ceil(live_bytes / _MEAN_BYTES / _IN_USE / _PROGRAMS)
        self._programs = [
            Program(each, mounts[each % 2] / "churn", mounts[1 - each % 2] / "churn", names)
            for each in range(_PROGRAMS)
        ]
        self._snapshots: dict[str, Tree] = {}
        self._random = Random(4)
        self._checked_files = 0

    @property
    def checked_files(self) -> int:
        return self._checked_files + sum(program.checked_files for program in self._programs)

    def prepare(self, step: int) -> None:
        """The programs rest meanwhile, but their mounts may still hold back what they wrote."""
        if step == 0:
            self._in_all_programs(Program.fill)
        elif step % max(2, self.steps // _SNAPSHOTS_IN_RUN) == 0:
            self._snapshot("create", f"step-{step}")
            self._snapshots[f"step-{step}"] = self._live()
            if len(self._snapshots) > KEPT_SNAPSHOTS:
                name = self._random.choice(list(self._snapshots)[:-1])
                self._check_snapshot(name)
                self._snapshot("delete", name)
                del self._snapshots[name]

    def work(self, step: int) -> Work:
        until_s, written = time.monotonic() + self._step_s, list[int]()

        def operate(program: Program, is_over: threading.Event) -> None:
            while not is_over.is_set() and (not written or time.monotonic() < until_s):
                written.append(program.operate())

        self._in_all_programs(operate)
        if step == self.steps - 1:
            for mount in self._mounts:
                fsync_folder(mount)
        return Work(len(written), sum(written))

    def content_bytes(self) -> int:
        return distinct_bytes([self._live(), *self._snapshots.values()])

    def check(self) -> None:
        """All live files, and a sample of each snapshot."""
        live = self._live()
        self._check_tree(self._mounts[1] / "churn", live, len(live))
        for name in self._snapshots:
            self._check_snapshot(name)

    def _live(self) -> Tree:
        return {name: file for program in self._programs for name, file in program.files.items()}

    def _in_all_programs(self, action: Callable[[Program, threading.Event], None]) -> None:
        is_over = threading.Event()
        with ThreadPoolExecutor(_PROGRAMS) as pool:
            try:
                running = [pool.submit(action, program, is_over) for program in self._programs]
                wait(running, return_when=FIRST_EXCEPTION)
            finally:
                is_over.set()
        for each in running:
            each.result()

    def _check_snapshot(self, name: str) -> None:
        root = self._mounts[1] / "churn/.snapshots" / name
        self._check_tree(root, self._snapshots[name], _CHECKED_IN_SNAPSHOT)

    def _check_tree(self, root: Path, tree: Tree, most_files: int) -> None:
        """All names, and the bytes of some files."""
        found = {
            os.path.relpath(f"{folder}/{name}", root) for folder, _, names in os.walk(root) for name in names
        }
        if wrong := found ^ tree.keys():
            raise BenchError(f"{root} has {len(wrong)} names too many or too few, such as {min(wrong)}")
        names = self._random.sample(list(tree), min(most_files, len(tree)))
        in_threads(_CHECK_THREADS, lambda name: check_file(root / name, _content(tree[name])), names)
        self._checked_files += len(names)
