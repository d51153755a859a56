"""Holes on a mount, compared with the same calls on a local directory; and tools that look for holes."""

import errno
import mmap
import os
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.conftest import ClusterFactory
from tests.support.files.sparse import (
    COLLAPSE,
    INSERT,
    KEEP_SIZE,
    PUNCH_HOLE,
    ZERO_RANGE,
    data_ranges,
    fallocate,
)
from tests.support.files.system_calls import copy_file_range

pytestmark = [pytest.mark.fuse, pytest.mark.timeout(120)]
BLOCK = 4096
SIZE = 100_000
MIB = 1 << 20


@pytest.fixture(scope="module")
def mounts(module_cluster: ClusterFactory) -> tuple[Path, Path]:
    cluster = module_cluster(nodes=1, disks=6)
    return cluster.mount("one"), cluster.mount("two")


def outcome(folder: Path, mode: int, offset: int, length: int) -> tuple[object, ...]:
    """The state of a file after fallocate(2), and whether its times and blocks changed."""
    path = folder / "f"
    descriptor = os.open(path, os.O_CREAT | os.O_TRUNC | os.O_RDWR)
    try:
        os.write(descriptor, b"x" * SIZE)
        os.fsync(descriptor)
        os.utime(path, ns=(0, 0))
        before = os.fstat(descriptor)
        time.sleep(0.025)  # before Linux 6.13, local times advance only with the timer tick
        failed: int | None = None
        try:
            fallocate(descriptor, mode, offset, length)
        except OSError as error:
            failed = error.errno
        after = os.fstat(descriptor)
        times = after.st_mtime_ns > 0, after.st_ctime_ns > before.st_ctime_ns
        smaller = after.st_blocks < before.st_blocks
        # The local file system takes zeroed blocks for data while large pages of its cache cover them.
        os.fsync(descriptor)
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
        punched = smaller if mode & PUNCH_HOLE else None  # local file systems keep zeroed ranges allocated
        return failed, after.st_size, times, punched, data_ranges(descriptor), path.read_bytes()
    finally:
        os.close(descriptor)


@pytest.mark.parametrize(
    ("mode", "offset", "length"),
    [
        (0, 0, MIB),
        (0, 0, BLOCK),
        (KEEP_SIZE, MIB, MIB),
        (KEEP_SIZE | PUNCH_HOLE, BLOCK, 2 * BLOCK),
        (KEEP_SIZE | PUNCH_HOLE, 1 << 24, BLOCK),
        (KEEP_SIZE | PUNCH_HOLE, 90_000, MIB),
        (ZERO_RANGE, BLOCK, 2 * BLOCK),
        (ZERO_RANGE, 100, 9000),
        (ZERO_RANGE, 90_000, MIB),
        (ZERO_RANGE | KEEP_SIZE, 90_000, MIB),
        (PUNCH_HOLE, 0, BLOCK),
        (ZERO_RANGE | PUNCH_HOLE | KEEP_SIZE, 0, BLOCK),
        (0, 0, 0),
        (0, 1 << 62, 1 << 61),
        (0, 0, 1 << 52),
    ],
)
def test_fallocate_does_what_it_does_on_a_plain_directory(
    mounts: tuple[Path, Path], tmp_path: Path, mode: int, offset: int, length: int
) -> None:
    if length == 1 << 52:  # ext4 would fill the disk before it fails
        assert outcome(mounts[0], mode, offset, length)[0] == errno.ENOSPC
        return
    expected = list(outcome(tmp_path, mode, offset, length))
    if mode == KEEP_SIZE | PUNCH_HOLE and offset > SIZE:
        expected[2] = True, True  # ext4 of Linux 6.1 keeps the times here, and later ones do not
    assert list(outcome(mounts[0], mode, offset, length)) == expected


@pytest.mark.parametrize("mode", [COLLAPSE, INSERT])
def test_ranges_are_not_moved(mounts: tuple[Path, Path], mode: int) -> None:
    assert outcome(mounts[0], mode, 0, BLOCK)[0] == errno.EOPNOTSUPP


def test_a_large_file_is_allocated_at_once(mounts: tuple[Path, Path]) -> None:
    with (mounts[0] / "large").open("wb") as file:
        begun_s = time.monotonic()
        os.posix_fallocate(file.fileno(), 0, 256 * MIB)
        assert time.monotonic() - begun_s < 10  # writing each block takes 48 s
        assert os.fstat(file.fileno()).st_size == 256 * MIB
    assert (mounts[1] / "large").stat().st_size == 256 * MIB


def test_a_writer_without_privileges_takes_the_set_id_bits(mounts: tuple[Path, Path]) -> None:
    path = mounts[0] / "set-id"
    path.touch()
    os.chown(path, 1234, 1234)
    path.chmod(0o6755)
    code = "import os, sys; os.posix_fallocate(os.open(sys.argv[1], os.O_RDWR), 0, 4096)"
    subprocess.run(["python3", "-c", code, path], user=1234, group=1234, check=True, timeout=30)
    assert path.stat().st_mode & 0o7777 == 0o755


def test_bytes_changed_through_a_mapping_are_data_at_once(mounts: tuple[Path, Path]) -> None:
    descriptor = os.open(mounts[0] / "mapped", os.O_CREAT | os.O_RDWR)
    try:
        os.ftruncate(descriptor, MIB)
        with mmap.mmap(descriptor, MIB) as mapped:
            mapped[9 * BLOCK] = 7
            assert data_ranges(descriptor) == [(9 * BLOCK, 10 * BLOCK)]
            assert mapped[9 * BLOCK] == 7
    finally:
        os.close(descriptor)


def test_copy_file_range_keeps_holes_and_clears_what_was_there(mounts: tuple[Path, Path]) -> None:
    content = bytearray(12 * MIB)
    source = os.open(mounts[0] / "from", os.O_CREAT | os.O_RDWR)
    target = os.open(mounts[0] / "to", os.O_CREAT | os.O_RDWR)
    try:
        os.ftruncate(source, len(content))
        content[9 * MIB : 10 * MIB] = data = os.urandom(MIB)
        os.pwrite(source, data, 9 * MIB)
        os.pwrite(target, b"old" * MIB, 0)
        with mmap.mmap(source, len(content)) as mapped:
            content[5 * MIB] = mapped[5 * MIB] = 7
            copied = 0
            while copied < len(content):
                copied += copy_file_range(source, target, 2**30, copied, copied)
        assert copy_file_range(source, target, 1, copied, copied) == 0
        assert os.pread(target, 2 * len(content), 0) == content
        assert data_ranges(target) == [(5 * MIB, 5 * MIB + BLOCK), (9 * MIB, 10 * MIB)]
        with pytest.raises(OSError, match=os.strerror(errno.EINVAL)):
            copy_file_range(target, target, MIB, 0, 100)
    finally:
        os.close(source)
        os.close(target)
    assert (mounts[1] / "to").read_bytes() == content


@pytest.mark.parametrize("is_read", [False, True])
def test_a_copy_reaches_the_end_that_another_mount_has_written_since_the_open(
    mounts: tuple[Path, Path], is_read: bool
) -> None:
    old, new, name = os.urandom(1000), os.urandom(5000), f"growing-{is_read}"
    (mounts[0] / name).write_bytes(old)
    with (mounts[1] / name).open("rb", 0) as source, (mounts[1] / f"{name}.copy").open("wb", 0) as target:
        if is_read:
            assert os.pread(source.fileno(), MIB, 0) == old
        with (mounts[0] / name).open("ab") as appended:
            appended.write(new)
        while copy_file_range(source.fileno(), target.fileno(), MIB):
            pass
        assert os.pread(source.fileno(), MIB, 0) == old + new
    assert (mounts[0] / f"{name}.copy").read_bytes() == old + new


TOOLS = {
    "cp": ["cp", "--sparse=always", "source", "copy"],
    "cp-auto": ["cp", "source", "copy"],
    "tar": ["sh", "-c", "tar -S -cf - source | tar -S -xf - --transform s/source/copy/"],
    "rsync": ["rsync", "-S", "source", "copy"],
}


@pytest.mark.parametrize("tool", TOOLS)
@pytest.mark.parametrize("reader", [0, 1], ids=["same-mount", "other-mount"])
def test_tools_copy_a_sparse_file_that_is_being_written(
    mounts: tuple[Path, Path], tool: str, reader: int
) -> None:
    """The writer has not saved its bytes yet. The other mount must first recall the write lease."""
    name = f"{tool}-{reader}"
    written, seen = mounts[0] / name, mounts[reader] / name
    written.mkdir()
    content = bytearray(40 * MIB)
    with (written / "source").open("wb", buffering=0) as file:
        for offset, length in ((0, 10), (5 * MIB + 100, 300_000), (33 * MIB, 5 * MIB)):
            content[offset : offset + length] = data = os.urandom(length)
            os.pwrite(file.fileno(), data, offset)
        os.ftruncate(file.fileno(), len(content))
        os.pwrite(file.fileno(), b"end", 39 * MIB)
        content[39 * MIB : 39 * MIB + 3] = b"end"
        run_tool(TOOLS[tool], seen)
    copied = seen / "copy"
    assert copied.read_bytes() == content
    assert copied.stat().st_blocks * 512 < 12 * MIB


def run_tool(command: Sequence[str], folder: Path) -> None:
    subprocess.run(command, cwd=folder, check=True, timeout=60)
