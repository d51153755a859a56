"""How much free space the metadata need on each file system, and how much is left beyond that.

A checkpoint is the only way to shorten the log, and it is written before the old one is removed. So every
disk with a copy needs free space for one more copy of the state, and a reserve in which deletes can go on.
The *headroom* is the free space beyond those needs. Commands that make the metadata grow stop at zero.
"""

import os
import shutil
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from wormfs.metadata.log import disks as files
from wormfs.metadata.log import spare_disks
from wormfs.metadata.log.embedded import EmbeddedLog
from wormfs.metadata.page_checksums import wal_path
from wormfs.metadata.state.files import staged_path, state_path
from wormfs.metadata.state.sqlite_state import StateSize
from wormfs.system.descriptors import is_shortage

RESERVE_PART = 8
"""The reserve grows with the state, by one part in so many: deleting a file writes to log and state."""
INODES_NEEDED = 16
"""For a new segment, a checkpoint and a new state."""
REMEDY = "free some space"
ETCD_LOG_BYTES = 128 << 20
"""etcd allocates its write-ahead log in files of 64 MB, one file ahead, and exits when it cannot."""
ETCD_FOLDER_BYTES = 512 << 20
"""What a busy member's folder grows to. Deletes do not shrink it, so this is set aside from the start."""


@dataclass(frozen=True, slots=True)
class NodeFolders:
    """A node's folders apart from its disks.

    `spill`: holds the state while no disk has space for it. `etcd`: the folder of the node's etcd member.
    `fast`: those that had a copy of the log at the start. `reserves`: bytes to leave free for others there.
    """

    spill: Path | None = None
    etcd: Path | None = None
    fast: tuple[Path, ...] = ()
    reserves: Mapping[Path, int] = field(default_factory=dict)


NO_PLACES = NodeFolders()


@dataclass(frozen=True, slots=True)
class FileSystemSpace:
    """One file system, which `folder` is on. `needed_bytes` includes `reserve_bytes`."""

    folder: Path
    free_bytes: int
    needed_bytes: int
    reserve_bytes: int
    has_inodes: bool
    filled_gradually: bool = False
    """It became short in small steps, as it does when the metadata grow: stopping the writers saves it.
    Otherwise another program filled it, and it counts as a failing disk."""

    @property
    def headroom_bytes(self) -> int:
        """Negative when the reserve is in use."""
        return self.free_bytes - self.needed_bytes

    @property
    def is_short(self) -> bool:
        """Whether the metadata must not grow here."""
        return self.headroom_bytes < 0 or not self.has_inodes

    @property
    def is_exhausted(self) -> bool:
        """Whether hardly any of the reserve is left."""
        return self.headroom_bytes < -self.reserve_bytes * 7 // 8 or not self.has_inodes


class RetryPause:
    """The pause between attempts to copy the state, so that repeated failures do not keep the disks busy.

    It is four times as long as the attempt. It ends early when enough space is freed, so that the
    admin who did that need not wait.
    """

    def __init__(self, free_bytes: Callable[[], Mapping[Path, int]], needed_bytes: Callable[[], int]) -> None:
        """`free_bytes`: by folder. `needed_bytes`: so much must be freed in one of them."""
        self._free_bytes, self._needed_bytes = free_bytes, needed_bytes
        self._least: dict[Path, int] = {}  # free bytes, since the last attempt began
        self.until_s = 0.0

    @contextmanager
    def attempt(self) -> Iterator[None]:
        """The pause begins when the block ends. Space that is freed during the block counts, too."""
        began_s, self._least = time.monotonic(), dict(self._free_bytes())
        try:
            yield
        finally:
            self.begin(began_s)
            self._note(self._free_bytes())

    def begin(self, attempt_began_s: float) -> None:
        """After an attempt that ends now. Does not look at the disks, which may hang."""
        now_s = time.monotonic()
        self.until_s = now_s + 4 * (now_s - attempt_began_s)

    def end(self) -> None:
        """The next attempt may begin at once."""
        self.until_s = 0.0

    def is_over(self) -> bool:
        """Whether the next attempt may begin."""
        if time.monotonic() >= self.until_s:
            return True
        self._note(free := self._free_bytes())
        return any(now - self._least[folder] >= self._needed_bytes() for folder, now in free.items())

    def _note(self, free: Mapping[Path, int]) -> None:
        self._least = {folder: min(now, self._least.get(folder, now)) for folder, now in free.items()}


class SpaceBudget:
    """The result of the last `measure`."""

    def __init__(self, log: EmbeddedLog, places: NodeFolders) -> None:
        self._log = log
        self._etcd = places.etcd
        self._reserves = places.reserves
        self.size = StateSize(0, 0)
        self.spaces: dict[int, FileSystemSpace] = {}  # by device
        self._devices: dict[Path, int] = {}
        self._transient_bytes = 0  # of the state's write-ahead log and preallocated blocks

    def measure(self, size: StateSize, state_disk: Path) -> None:
        """Look at the disks of the log, the disk of the state and etcd's folder. Raises OSError."""
        spaces: dict[int, FileSystemSpace] = {}
        devices: dict[Path, int] = {}

        def add(folder: Path, needed_bytes: int, reserve_bytes: int) -> None:
            device = devices[folder] = spare_disks.device(folder)
            space = spaces.get(device) or FileSystemSpace(
                folder, spare_disks.free_bytes(folder), 0, 0, files.free_inodes(folder) >= INODES_NEEDED
            )
            spaces[device] = replace(
                space,
                needed_bytes=space.needed_bytes + needed_bytes + reserve_bytes,
                reserve_bytes=space.reserve_bytes + reserve_bytes,
            )

        self.size = size
        for disk in self._log.used_disks():
            with _unless_failing():
                begun_bytes = min(size.used_bytes, self._unfinished_bytes(disk))
                add(disk, size.used_bytes - begun_bytes + self._reserves.get(disk, 0), self.reserve_bytes)
        burst_bytes = 0
        with _unless_failing():  # the file grows when the write-ahead log is moved into it
            path = state_path(state_disk)
            file_bytes = path.stat().st_size
            growth_bytes = max(0, size.total_bytes - file_bytes)
            add(state_disk, growth_bytes, 0 if state_disk in devices else self.reserve_bytes)
            transient_bytes = max(0, _bytes_of([path, wal_path(path)]) - file_bytes)
            burst_bytes, self._transient_bytes = (
                max(0, transient_bytes - self._transient_bytes),
                transient_bytes,
            )
        if self._etcd is not None:
            with _unless_failing():
                needed_bytes = _etcd_needs(self._etcd, is_shared=spare_disks.device(self._etcd) in spaces)
                add(self._etcd, needed_bytes - ETCD_LOG_BYTES // 2, ETCD_LOG_BYTES // 2)
        self.spaces = {
            device: self._with_cause(device, space, burst_bytes if device == devices.get(state_disk) else 0)
            for device, space in spaces.items()
        }
        self._devices = devices

    def _unfinished_bytes(self, disk: Path) -> int:
        """What a checkpoint or a copy of the state under way has taken of the space that is kept for it."""
        stored = self._log.checkpoint and files.checkpoint_path(disk, self._log.checkpoint.sequence)
        found = [each for each in files.checkpoint_path(disk, 0).parent.iterdir() if each != stored]
        return _bytes_of([*found, staged_path(disk)])

    def _with_cause(self, device: int, space: FileSystemSpace, burst_bytes: int) -> FileSystemSpace:
        """`burst_bytes`: what the state's write-ahead log has taken since the last `measure`."""
        if not space.is_short or space.is_exhausted:
            return space
        before = self.spaces.get(device)
        if before is not None and before.is_short:
            return replace(space, filled_gradually=before.filled_gradually)
        # A new segment is allocated at once, and a checkpoint begins one more.
        step_bytes = 2 * self._log.segment_bytes + self.size.used_bytes // RESERVE_PART // 2
        return replace(space, filled_gradually=space.headroom_bytes >= -step_bytes - burst_bytes)

    @property
    def reserve_bytes(self) -> int:
        """The reserve of a disk with a copy of the log."""
        return spare_disks.RESERVE_SEGMENTS * self._log.segment_bytes + self.size.used_bytes // RESERVE_PART

    def space_of(self, folder: Path) -> FileSystemSpace | None:
        """None for a folder that was not measured."""
        return self.spaces.get(self._devices.get(folder, -1))

    def shares_space(self, folder: Path) -> bool:
        """Whether a folder is on a file system that was measured. Raises OSError."""
        return spare_disks.device(folder) in self.spaces

    def tightest(self) -> FileSystemSpace | None:
        """The file system that runs out first."""
        return min(
            self.spaces.values(), key=lambda each: (each.has_inodes, each.headroom_bytes), default=None
        )

    def is_low(self, space: FileSystemSpace) -> bool:
        """Whether it is time for an alert: the metadata can grow by about a third at most."""
        return space.is_short or space.headroom_bytes < max(4 * self._log.segment_bytes, self.size.used_bytes)

    def is_worth(self, gain_bytes: int, space: FileSystemSpace | None) -> bool:
        """Whether to copy the whole state in order to free so many bytes on a file system."""
        segment_bytes = self._log.segment_bytes
        is_much = gain_bytes >= max(segment_bytes // 4, self.size.used_bytes // RESERVE_PART // 4)
        return is_much and space is not None and space.headroom_bytes < segment_bytes + 8 * gain_bytes

    def fits(self, folder: Path) -> bool:
        """Whether a copy of the state can be written into a folder now, with space left for a new segment."""
        needed_bytes = self.size.used_bytes + self._log.segment_bytes // 16
        with suppress(OSError):
            return spare_disks.free_bytes(folder) >= needed_bytes and files.free_inodes(folder) > 1
        return False


@contextmanager
def _unless_failing() -> Iterator[None]:
    """A folder that cannot be read is left out: the keeper's other checks deal with failing disks."""
    try:
        yield
    except OSError as error:
        if is_shortage(error):
            raise


def _etcd_needs(folder: Path, *, is_shared: bool) -> int:
    """The free space that a member needs: for its log, to defragment, and to grow beside the metadata."""
    member = f"{folder}/data/member"
    used_bytes = _bytes_of([*_files_in(f"{member}/snap"), *_files_in(f"{member}/wal")])
    set_aside_bytes = min(ETCD_FOLDER_BYTES, shutil.disk_usage(folder).total // 2) if is_shared else 0
    database_bytes = _bytes_of([f"{member}/snap/db"])
    return max(ETCD_LOG_BYTES, set_aside_bytes - used_bytes, ETCD_LOG_BYTES // 2 + database_bytes)


def _files_in(folder: str) -> list[str]:
    try:
        return [f"{folder}/{name}" for name in os.listdir(folder)]
    except OSError:
        return []


def _bytes_of(paths: Iterable[Path | str]) -> int:
    total = 0
    for path in paths:
        with suppress(FileNotFoundError):
            total += os.stat(path).st_blocks * 512  # XFS allocates ahead of growing files
    return total
