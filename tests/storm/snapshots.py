"""Snapshots are taken and dropped while the storm lasts. Each one must hold what it held."""

import itertools
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random

from tests.storm.cluster import StormCluster
from tests.storm.load import Load, check_tree, read
from tests.storm.model import Version

KEPT = 3
"""The first snapshot stays to the end; one of the others goes for each new one."""
_PAUSE_S = 4.0


@dataclass(slots=True)
class _Snapshot:
    files: dict[str, Version]
    unknown: set[str]
    """Files that were in use while it was taken. The first read of each says what the snapshot holds."""


class Snapshots:
    """`counts`: how many were taken, checked and dropped, and how many tries failed."""

    def __init__(self, cluster: StormCluster, load: Load) -> None:
        self._cluster = cluster
        self._load = load
        self._kept: dict[str, _Snapshot] = {}
        self._doubtful: list[str] = []  # a command failed: they may exist
        self._names = (f"s{number}" for number in itertools.count())
        self.counts: Counter[str] = Counter()

    def work(
        self, mounts: Sequence[Path], random: Random, ended: threading.Event, note: Callable[[str], None]
    ) -> None:
        """Raises BrokenPromiseError."""
        while not ended.wait(_PAUSE_S):
            try:
                if len(self._kept) > KEPT:
                    name = random.choice(list(self._kept)[1:])
                    self._check(name, random.choice(mounts))
                    del self._kept[name]
                    self._doubtful.append(name)
                self._drop_doubtful()
                self.take(random.choice(mounts))
            except OSError as error:
                self.counts["failed"] += 1
                note(f"snapshots: {error}")

    def take(self, mount: Path) -> None:
        """Raises OSError."""
        name = next(self._names)
        self._doubtful.append(name)
        with self._load.watched() as (files, used):
            self._command("create", name)
        self._doubtful.remove(name)
        used |= {path for path, version in files.items() if not version.is_certain}
        self._kept[name] = _Snapshot(files, used)
        self.counts["taken"] += 1
        self._learn(name, mount)

    def check_all(self, mount: Path) -> None:
        """Raises BrokenPromiseError, OSError."""
        for name in self._kept:
            self._check(name, mount)

    def drop_all(self) -> None:
        """Raises OSError."""
        self._doubtful += self._kept
        self._kept.clear()
        self._drop_doubtful()

    def _learn(self, name: str, mount: Path) -> None:
        snapshot = self._kept[name]
        for path in sorted(snapshot.unknown):
            snapshot.files[path] = Version(read(mount / ".snapshots" / name / path))
            snapshot.unknown.remove(path)

    def _check(self, name: str, mount: Path) -> None:
        self._learn(name, mount)
        check_tree(mount / ".snapshots" / name, self._load.folders, self._kept[name].files)
        self.counts["checked"] += 1

    def _drop_doubtful(self) -> None:
        while self._doubtful:
            try:
                self._command("delete", self._doubtful[-1])
                self.counts["dropped"] += 1
            except OSError:
                if f'"{self._doubtful[-1]}"' in self._command("list", "--json"):
                    raise
            self._doubtful.pop()

    def _command(self, *arguments: str) -> str:
        done = self._cluster.command("snapshot", *arguments)
        if done.returncode:
            raise OSError(f"wormfs snapshot {' '.join(arguments)}: {done.stderr.strip()}")
        return done.stdout
