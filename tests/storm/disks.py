"""A real disk: ext4 on a loop device, which can be filled, slowed, frozen, or lose its power."""

import errno
import fcntl
import os
import shutil
import struct
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

SIZE_BYTES = 512 << 20
_SHUTDOWN, _WITHOUT_FLUSH = 0x8004587D, 2  # EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH
_TOOL_S = 120
_THROTTLES = Path("/sys/fs/cgroup/blkio")


def tool(*command: str | Path) -> None:
    """Run a program that must succeed."""
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=_TOOL_S)
    if done.returncode:
        raise AssertionError(f"{' '.join(map(str, command))}: {done.stdout}{done.stderr}")


def cut_power_of(point: Path) -> None:
    """Nothing reaches the device of this ext4 any more: what was not synced is gone after the next mount."""
    descriptor = os.open(point, os.O_RDONLY)
    try:
        fcntl.ioctl(descriptor, _SHUTDOWN, struct.pack("I", _WITHOUT_FLUSH))
    finally:
        os.close(descriptor)


class LoopDisk:
    """The file system of the file `image`, mounted at `path`."""

    def __init__(self, image: Path, path: Path, size_bytes: int = SIZE_BYTES) -> None:
        self._size_bytes = size_bytes
        self.path = path
        self._image = image
        self._filler = -1

    def make(self) -> None:
        """Mount a new, empty file system."""
        self._image.unlink(missing_ok=True)
        with self._image.open("wb") as image:
            image.truncate(self._size_bytes)
        tool("mkfs.ext4", "-q", "-m0", "-b4096", "-N8192", "-Elazy_journal_init,nodiscard", self._image)
        self.mount()

    def mount(self) -> None:
        tool("mount", "-o", "loop,noinit_itable", self._image, self.path)

    def unmount(self) -> None:
        self.free()
        tool("umount", self.path)

    def cut_power(self) -> None:
        cut_power_of(self.path)

    def turn_read_only(self) -> None:
        """As after an error of the drive: ext4 refuses all changes, and still answers reads."""
        tool("mount", "-o", "remount,errors=remount-ro", self.path)
        device = self.path.stat().st_dev
        name = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").resolve().name
        Path(f"/sys/fs/ext4/{name}/trigger_fs_error").write_text("a test", encoding="ascii")

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """Every call that would change the file system waits, also a write into the page cache."""
        try:
            tool("fsfreeze", "--freeze", self.path)
            yield
        finally:
            tool("fsfreeze", "--unfreeze", self.path)

    @staticmethod
    def can_throttle() -> bool:
        """Whether `paused` and `slowed` work on this machine."""
        return os.access(_THROTTLES / "blkio.throttle.write_iops_device", os.W_OK)

    def paused(self) -> AbstractContextManager[None]:
        """The device completes no read and no write. The page cache still works."""
        return self._throttled("bps", 2)

    def slowed(self, operations_s: int) -> AbstractContextManager[None]:
        """The device does so many reads, and so many writes, each second."""
        return self._throttled("iops", operations_s)

    @contextmanager
    def _throttled(self, unit: str, limit: int) -> Iterator[None]:
        assert self.can_throttle(), f"a slow disk needs the blkio controller of cgroup v1 at {_THROTTLES}"
        device = self.path.stat().st_dev

        def set_limit(value: int) -> None:
            for way in ("read", "write"):
                rule = f"{os.major(device)}:{os.minor(device)} {value}"
                (_THROTTLES / f"blkio.throttle.{way}_{unit}_device").write_text(rule, encoding="ascii")

        try:
            set_limit(limit)
            yield
        finally:
            set_limit(0)

    def wipe(self) -> None:
        """Delete all files. The node may make new ones meanwhile."""
        for entry in list(self.path.iterdir()):
            if entry.is_dir():
                shutil.rmtree(entry, ignore_errors=True)
            else:
                entry.unlink(missing_ok=True)

    def fill(self, leave_bytes: int = 0) -> None:
        """Take every free block but `leave_bytes`, with a file that has no name."""
        self._filler = os.open(self.path, os.O_TMPFILE | os.O_WRONLY)
        step_bytes = self._size_bytes
        while step_bytes >= 4096:
            try:
                os.posix_fallocate(self._filler, os.fstat(self._filler).st_size, step_bytes)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                step_bytes //= 8
        if leave_bytes:
            os.ftruncate(self._filler, os.fstat(self._filler).st_size - leave_bytes)

    def free(self) -> None:
        """Undo `fill`, and small_disks.take_inodes."""
        shutil.rmtree(self.path / "crowd", ignore_errors=True)
        filler, self._filler = self._filler, -1
        if filler >= 0:
            with suppress(OSError):  # after a power cut
                os.close(filler)
