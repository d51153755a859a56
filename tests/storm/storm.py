"""The course of a storm: files, then waves of faults under load, then the verdict."""

import datetime
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from random import Random

from tests.storm.cluster import StormCluster
from tests.storm.etcd_alarm import raise_alarm
from tests.storm.faults import RunningWave
from tests.storm.healing import Healing, check_cluster, check_logs
from tests.storm.load import STAGING, Load, check_tree
from tests.storm.model import BrokenPromiseError
from tests.storm.plan import Kind, waves
from tests.storm.snapshots import Snapshots

FOLDERS: dict[str, Sequence[Sequence[str]]] = {
    "plain": (),
    "compressed": (("settings", "set", "{}", "compression=zstd"),),
    "quota": (("quota", "set", "{}", "--bytes", "10GiB", "--files", "100000"),),
    "dedup": (("settings", "set", "{}", "compression=zstd", "dedup=on"),),
}
"""The directories of the load, and the commands that set each one up."""
_STAGING = {STAGING: (("policy", "set", "{}", "4+2", "--chunk-size", "256KiB"),)}
PROGRAMS = 2
"""On each mount."""
HANG_S = 240.0
"""No step of a program, a few calls with a deadline of 30 s each, may take so long."""


class Storm:
    """`journal` gets a line for each fault of a node and each call that failed, with the true time."""

    def __init__(self, cluster: StormCluster, seed: int, journal: Path, alarm_every: int = 0) -> None:
        """`alarm_every`: etcd is filled once in so many waves; 0: never."""
        self._alarm_every = alarm_every
        self._cluster = cluster
        self._seed = seed
        self._journal = journal
        self._load = Load(list(FOLDERS))
        self._snapshots = Snapshots(cluster, self._load)
        self._healing = Healing(cluster)
        self._counts: Counter[Kind] = Counter()
        self._healing_s: list[float] = []

    def run(self, fault_count: int) -> dict[str, object]:
        """Returns the figures. Raises BrokenPromiseError."""
        began_s = time.monotonic()
        mounts = self._prepare()
        with self._loaded(mounts) as programs:
            self._blow(fault_count, programs)
        try:
            self._judge()
        except OSError as error:
            raise BrokenPromiseError(f"after the storm: {error}") from error
        return {
            "seed": self._seed,
            "seconds": round(time.monotonic() - began_s),
            "waves": len(self._healing_s),
            "faults": {kind.value: self._counts[kind] for kind in Kind},
            "steps": dict(self._load.done),
            "failed_steps": dict(self._load.failed),
            "longest_step_s": round(self._load.longest_s, 1),
            "longest_healing_s": round(max(self._healing_s), 1),
            "snapshots": dict(self._snapshots.counts),
            "files": len(self._load.files),
        }

    def _note(self, line: str) -> None:
        with self._journal.open("a", encoding="utf-8") as journal:
            journal.write(f"{datetime.datetime.now(datetime.UTC):%H:%M:%S.%f} {line}\n")

    def _prepare(self) -> list[Path]:
        mounts = self._cluster.mount_all()
        for folder, commands in (FOLDERS | _STAGING).items():
            (mounts[0] / folder).mkdir()
            for command in commands:
                done = self._cluster.command(*(word.format(f"/{folder}") for word in command))
                assert done.returncode == 0, done.stderr
        for mount in mounts:
            (mount / STAGING / mount.name).mkdir()
        self._load.populate(mounts[0], Random(self._seed))
        self._snapshots.take(mounts[1])
        self._healing.wait()
        return mounts

    @contextmanager
    def _loaded(self, mounts: Sequence[Path]) -> Iterator[list[Future[None]]]:
        ended, random = threading.Event(), Random(self._seed)
        threads = ThreadPoolExecutor(PROGRAMS * len(mounts) + 1)
        programs = [
            threads.submit(self._load.work, mount, Random(random.random()), ended, self._note)
            for mount in PROGRAMS * list(mounts)
        ]
        programs.append(threads.submit(self._snapshots.work, mounts, random, ended, self._note))
        try:
            yield programs
        finally:
            ended.set()
            threads.shutdown(wait=False)
        try:
            for program in programs:
                program.result(HANG_S)
        except TimeoutError:
            raise BrokenPromiseError(f"a call on a mount hangs for more than {HANG_S:.0f} s") from None

    def _blow(self, fault_count: int, programs: Sequence[Future[None]]) -> None:
        began_s = time.monotonic()
        committed: set[int] = set()  # also earlier stripes: snapshots may keep them
        for number, wave in enumerate(waves(self._seed), 1):
            self._note(f"wave {number}; node-{self._healing.master} is master")
            committed |= self._cluster.stripes_of(list(self._load.files), self._healing.master)
            running = RunningWave(
                self._cluster, wave, self._healing.master, committed, self._counts, self._note
            )
            if self._alarm_every and not number % self._alarm_every:
                raise_alarm(self._cluster)
                self._note("etcd has raised its NOSPACE alarm")
            running.run()
            calm_s = time.monotonic()
            try:
                self._healing.wait(running.damage)
            finally:  # these say more than a cluster that does not heal
                check_logs(self._cluster)
                for program in programs:
                    if program.done():
                        program.result()
            self._healing_s.append(time.monotonic() - calm_s)
            count, passed_s = self._counts.total(), time.monotonic() - began_s
            print(
                f"storm: {count:,} of {fault_count:,} faults in {passed_s:.0f} s; wave {number} healed in "
                f"{self._healing_s[-1]:.1f} s; {self._load.done.total():,} steps of programs, "
                f"{self._load.failed.total()} failed; {self._snapshots.counts['taken']} snapshots; "
                f"{max(0, fault_count - count) * passed_s / count / 60:.0f} min to go",
                file=sys.stderr,
            )
            if count >= fault_count:
                return

    def _judge(self) -> None:
        """Read everything through new mounts, whose caches are empty."""
        cluster = self._cluster
        self._healing.wait()
        check_cluster(cluster)
        for mount in list(cluster.mounts):
            cluster.unmount(mount)
        first, second = cluster.mount_all()
        check_tree(first, self._load.folders, self._load.files)
        self._snapshots.check_all(second)
        self._snapshots.drop_all()
        check_cluster(cluster)  # what only snapshots had is released, and nothing else
        check_logs(cluster)
