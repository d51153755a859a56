"""The steady load: programs on both mounts change the same files in turn, and check all that they read.

Each change ends with fsync. A call may fail while faults last: that is counted, and the file is then in doubt
(model.py). Wrong bytes end the storm.
"""

import errno
import itertools
import os
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from random import Random

from tests.storm.model import ABSENT, BrokenPromiseError, Version
from tests.support.files.system_calls import copy_file_range

FILES = 80
_SIZES_BYTES = ((1, 60_000), (70_000, 250_000), (70_000, 250_000), (260_000, 1_300_000))
"""In the metadata, one stripe, several stripes."""
_PIECES_BYTES = (100, 5000, 100_000, 300_000)
STAGING = "staging"
"""Has a directory for each mount, which no other mount uses, and chunks that are long enough for packs."""
_PAUSE_S = 0.25
_BLOCK_BYTES = 4096


def read(path: Path) -> bytes | None:
    """A file's bytes, without the kernel's cache; None if there is no such file. Raises OSError."""
    try:
        with path.open("rb", buffering=0) as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            return file.readall()
    except FileNotFoundError:
        return None


def check_tree(root: Path, folders: Sequence[str], files: Mapping[str, Version]) -> None:
    """These folders hold the files, and no others. Raises BrokenPromiseError, OSError."""
    names = {f"{folder}/{name}" for folder in folders for name in os.listdir(root / folder)}
    for name in sorted(names | files.keys()):
        version, found = files.get(name, ABSENT), read(root / name)
        version.check(found, root / name)
        if version.is_certain and (found is not None) != (name in names):
            raise BrokenPromiseError(f"{root / name}: the listing of its directory disagrees")


@contextmanager
def _synced(path: Path, flags: int = os.O_RDWR) -> Iterator[int]:
    descriptor = os.open(path, flags)
    try:
        yield descriptor
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _write(descriptor: int, content: bytes, at: int) -> None:
    while content:
        count = os.pwrite(descriptor, content, at)
        content, at = content[count:], at + count


class Load:
    """`files`: by path from the root. A name is used once."""

    def __init__(self, folders: Sequence[str]) -> None:
        self.folders = folders
        self.files: dict[str, Version] = {}
        self.done: Counter[str] = Counter()
        self.failed: Counter[str] = Counter()
        self.longest_s = 0.0
        self._busy: set[str] = set()  # names that a program reads or changes
        self._watchers: list[set[str]] = []
        self._lock = threading.Lock()
        self._numbers = itertools.count()

    def populate(self, mount: Path, random: Random) -> None:
        def create(seed: float) -> None:
            with self._taken(None) as held:
                self._create(mount, Random(seed), held)

        with ThreadPoolExecutor(8) as threads:
            list(threads.map(create, [random.random() for _ in range(FILES)]))

    def work(self, mount: Path, random: Random, ended: threading.Event, note: Callable[[str], None]) -> None:
        """One program. Raises BrokenPromiseError."""
        steps = (self._overwrite, self._scatter, self._append, self._truncate, self._rename, self._replace)
        while not ended.wait(_PAUSE_S):
            step = random.choice((*steps, self._replace, self._pack, None, None))
            kind, began_s = step.__name__[1:] if step else "read", time.monotonic()
            with self._taken(random) as held:
                try:
                    self._step(mount, random, held, step)
                except OSError as error:
                    self.failed[f"{kind} {errno.errorcode[error.errno or 0]}"] += 1
                    note(f"{kind} of {held} failed after {time.monotonic() - began_s:.1f} s: {error}")
                else:
                    self.done[kind] += 1
            self.longest_s = max(self.longest_s, time.monotonic() - began_s)

    @contextmanager
    def watched(self) -> Iterator[tuple[dict[str, Version], set[str]]]:
        """The files as they are now, and the names that are in use from now until the block ends."""
        with self._lock:
            files, used = dict(self.files), set(self._busy)
            self._watchers.append(used)
        try:
            yield files, used
        finally:
            with self._lock:
                self._watchers = [each for each in self._watchers if each is not used]

    @contextmanager
    def _taken(self, random: Random | None) -> Iterator[list[str]]:
        """A file that no other program uses. New names are added to the list."""
        held: list[str] = []
        if random is not None:
            with self._lock:
                self._hold(held, random.choice([name for name in self.files if name not in self._busy]))
        try:
            yield held
        finally:
            with self._lock:
                self._busy.difference_update(held)

    def _hold(self, held: list[str], name: str) -> str:
        held.append(name)
        for names in (self._busy, *self._watchers):
            names.add(name)
        return name

    def _new_name(self, held: list[str], folder: str) -> str:
        with self._lock:
            return self._hold(held, f"{folder}/{next(self._numbers)}")

    @contextmanager
    def _changing(self, contents: Mapping[str, bytes | None]) -> Iterator[None]:
        """The files are in doubt from now on, and have these contents if the block succeeds."""
        with self._lock:
            for name, content in contents.items():
                self.files[name] = Version(self.files.get(name, ABSENT).synced, content, is_certain=False)
        yield
        with self._lock:
            for name, content in contents.items():
                if content is None:
                    del self.files[name]
                else:
                    self.files[name] = Version(content)

    def _step(
        self,
        mount: Path,
        random: Random,
        held: list[str],
        step: Callable[[Path, Random, list[str]], None] | None,
    ) -> None:
        """Check the file, so that no change hides a loss. A file in doubt is only read."""
        version = self.files[held[0]]
        version.check(read(mount / held[0]), mount / held[0])
        if step is not None and version.is_certain:
            step(mount, random, held)

    def _content(self, name: str) -> bytes:
        return self.files[name].synced or b""

    def _create(self, mount: Path, random: Random, held: list[str]) -> None:
        name, size = (
            self._new_name(held, random.choice(self.folders)),
            random.randint(*random.choice(_SIZES_BYTES)),
        )
        content = random.randbytes(size)
        if random.random() < 0.4:  # compressible
            content = content.hex().encode()[:size]
        with (
            self._changing({name: content}),
            _synced(mount / name, os.O_WRONLY | os.O_CREAT | os.O_EXCL) as file,
        ):
            _write(file, content, 0)

    def _replace(self, mount: Path, random: Random, held: list[str]) -> None:
        """Make a new file, or copy this one. Then remove this one, unless files are few."""
        name, content, way = held[0], self._content(held[0]), random.randrange(4)
        if way > 1:
            self._create(mount, random, held)
        else:
            copy = self._new_name(held, name.partition("/")[0])
            with self._changing({copy: content}), _synced(mount / copy, os.O_WRONLY | os.O_CREAT) as target:
                with (mount / name).open("rb") as source:
                    while way and copy_file_range(source.fileno(), target, len(content)):
                        pass
                _write(target, b"" if way else content, 0)
        with self._lock:
            certain = sum(version.is_certain for version in self.files.values())
        if certain > FILES + random.randint(-10, 10):
            with self._changing({name: None}), _synced(mount, os.O_RDONLY):
                (mount / name).unlink()

    def _pack(self, mount, random, held):
        """Close several new files, and sync once: they share a pack. Then one of them replaces this file."""
        folder, number = mount / STAGING / mount.name, next(self._numbers)
        files = {
            folder / f"{number}.{each}": random.randbytes(random.randint(70_000, 250_000))
            for each in range(4)
        }
        with _synced(folder, os.O_RDONLY):
            for path, content in files.items():
                path.write_bytes(content)
        for path, content in files.items():
            with _synced(path):  # another program's sync of a directory may have got the report of a loss
                pass
            Version(content).check(read(path), path)
        kept, new = random.choice(list(files)), self._new_name(held, held[0].partition("/")[0])
        with self._changing({held[0]: None, new: files.pop(kept)}), _synced(mount, os.O_RDONLY):
            kept.rename(mount / new)
            for path in (mount / held[0], *files):
                path.unlink()

    def _rename(self, mount: Path, _: Random, held: list[str]) -> None:
        name, new = held[0], self._new_name(held, held[0].partition("/")[0])
        with self._changing({name: None, new: self._content(name)}), _synced(mount, os.O_RDONLY):
            (mount / name).rename(mount / new)

    def _truncate(self, mount: Path, random: Random, held: list[str]) -> None:
        old = self._content(held[0])
        size = random.randint(len(old) // 2, len(old) + 20_000)
        with self._changing({held[0]: old[:size].ljust(size, b"\0")}), _synced(mount / held[0]) as file:
            os.ftruncate(file, size)

    def _overwrite(self, mount: Path, random: Random, held: list[str]) -> None:
        size = len(self._content(held[0]))
        length = min(size, random.choice(_PIECES_BYTES))
        self._patch(mount, held[0], {random.randint(0, size - length): random.randbytes(length)})

    def _scatter(self, mount: Path, random: Random, held: list[str]) -> None:
        """Many small writes: in a long file they become an overlay."""
        places = range(0, len(self._content(held[0])), 2 * _BLOCK_BYTES)
        chosen = random.sample(places, min(40, len(places) // 3))
        self._patch(mount, held[0], {at: random.randbytes(_BLOCK_BYTES) for at in chosen})

    def _append(self, mount: Path, random: Random, held: list[str]) -> None:
        piece = random.randbytes(random.choice(_PIECES_BYTES[:-1]))
        self._patch(mount, held[0], {len(self._content(held[0])): piece})

    def _patch(self, mount: Path, name: str, pieces: Mapping[int, bytes]) -> None:
        content = bytearray(self._content(name))
        for at, piece in pieces.items():
            content[at : at + len(piece)] = piece
        with self._changing({name: bytes(content)}), _synced(mount / name) as file:
            for at, piece in pieces.items():
                _write(file, piece, at)
