"""XFS on models of 7,200 rpm disks, which count their work. For benches and tests; needs root.

spinning_disk.c has the model. The disks' images lie in memory, so that no real disk adds its own delays.
"""

import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from benches import programs
from benches.programs import BenchError, run

DISK_BYTES = 16 << 30
MEMORY_BYTES = min(14 << 30, os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") * 2 // 3)
"""The most that all images take together."""
BUSY = "disks busy, ms"
_MARGIN_BYTES = 64 << 20
_HUGE_PAGES = Path("/sys/kernel/mm/transparent_hugepage/shmem_enabled")
_UNMOUNT_S = 60


class Counts(NamedTuple):
    """What disks have done."""

    busy_s: float = 0
    read_seeks: float = 0
    write_seeks: float = 0
    flushes: float = 0
    read_bytes: float = 0
    written_bytes: float = 0

    def since(self, earlier: Counts) -> Counts:
        """The work between two readings."""
        return Counts(*(now - then for now, then in zip(self, earlier, strict=True)))

    def for_each(self, units: float) -> dict[str, float]:
        """The figures for one of so many units of work, by "name, unit"."""
        return {
            BUSY: self.busy_s * 1e3 / units,
            "read seeks": self.read_seeks / units,
            "write seeks": self.write_seeks / units,
            "flushes": self.flushes / units,
            "read, KiB": self.read_bytes / 1024 / units,
            "written, KiB": self.written_bytes / 1024 / units,
        }


class SpinningDisks(NamedTuple):
    """File systems at `paths`, each on the model that is mounted at its place in `models`."""

    paths: Sequence[Path]
    models: Sequence[Path]
    images: Path

    def counts(self) -> Counts:
        """The sum of all disks since their start."""
        return Counts(*map(sum, zip(*map(counts_of, self.models), strict=True)))

    def memory_bytes(self) -> int:
        """What the images take now."""
        return shutil.disk_usage(self.images).used

    def trim(self) -> None:
        """Give the memory of deleted files back. Else an image keeps every block that was written."""
        for path in self.paths:
            run("fstrim", path)

    def check_memory(self) -> None:
        """Raise BenchError if the images cannot grow: the disks then fail their writes."""
        if shutil.disk_usage(self.images).free < _MARGIN_BYTES:
            raise BenchError(
                f"the modelled disks have filled their {MEMORY_BYTES / (1 << 30):.0f} GiB of memory; "
                "choose less work, or --disks ssd"
            )


def counts_of(model: Path) -> Counts:
    """What one disk has done since its start."""
    return Counts(*map(float, (model / "counts").read_text(encoding="ascii").split()))


def build_model(folder: Path) -> Path:
    """Compile the model into `folder`. Raises BenchError."""
    flags = run("pkg-config", "--cflags", "--libs", "fuse3").split()
    return programs.compiled(Path(__file__).with_name("spinning_disk.c"), folder, *flags)


@contextmanager
def model_mounted(program: Path, image: Path, model: Path) -> Iterator[None]:
    """`model`/disk has the bytes of `image`, and the delays of a disk. Raises BenchError."""
    model.mkdir()
    # In a session of its own the process outlives Ctrl-C, so that the file system above it can be unmounted.
    process = subprocess.Popen([program, image, model], stdin=subprocess.DEVNULL, start_new_session=True)
    try:
        programs.wait_until(lambda: process.poll() is not None or os.path.ismount(model), "a modelled disk")
        if process.poll() is not None:
            raise BenchError(f"a modelled disk could not be mounted at {model}; it needs root and /dev/fuse")
        yield
    finally:
        with programs.uninterrupted():
            process.kill()
            process.wait()
            _unmount(model)


@contextmanager
def spinning_disks(folder: Path, paths: Sequence[Path]) -> Iterator[SpinningDisks]:
    """Mount an empty disk at each of `paths`. The new `folder` gets all that they need. Raises BenchError."""
    programs.from_debian("mkfs.xfs", "xfsprogs")
    disks = SpinningDisks(paths, [folder / f"model-{each}" for each in range(len(paths))], folder / "images")
    disks.images.mkdir(parents=True)
    program = build_model(folder)
    with ExitStack() as stack:
        stack.callback(_unmount, disks.images)
        huge = ",huge=always" if _HUGE_PAGES.exists() else ""  # the first touch of small pages is slow
        run("mount", "-t", "tmpfs", "-o", f"size={MEMORY_BYTES},mode=700{huge}", "images", disks.images)
        for path, model in zip(paths, disks.models, strict=True):
            image = disks.images / model.name
            with image.open("wb") as file:
                file.truncate(DISK_BYTES)
            run("mkfs.xfs", "-q", image)
            stack.enter_context(model_mounted(program, image, model))
            stack.callback(_unmount, path)
            _mount_through_loop(model / "disk", path)
        try:
            yield disks
        except BenchError:
            disks.check_memory()  # it may be the cause
            raise


def _mount_through_loop(file: Path, path: Path) -> None:
    with programs.uninterrupted():
        device = Path(run("losetup", "--find", "--show", "--direct-io=on", file).split()[-1])
        try:
            Path("/sys/block", device.name, "queue/rotational").write_text("1", encoding="ascii")
            run("mount", "-o", "noatime", device, path)
        finally:
            run("losetup", "--detach", device)  # takes effect when the file system is unmounted


def _unmount(path: Path) -> None:
    with programs.uninterrupted(), suppress(BenchError):  # it may not be mounted
        run("umount", "--lazy", "--no-canonicalize", path, timeout_s=_UNMOUNT_S)
