"""Times, flags, handles and names of inodes: each case gives the same result on a mount as on ext4."""

import ctypes
import errno
import fcntl
import os
import subprocess
import time
import uuid
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from fuse_client.notify import kernel_version
from tests.support.clusters.harness import drop_caches, is_on_ext4

Case = Callable[[Path], object]
S = 1_000_000_000
RENAME_WHITEOUT = 4
IMMUTABLE, APPEND_ONLY, NO_DUMP = 0x10, 0x20, 0x40
AT_HERE = -100
_LIBC = ctypes.CDLL(None, use_errno=True)


class _Timespec(ctypes.Structure):
    _fields_ = (("seconds", ctypes.c_int64), ("nanoseconds", ctypes.c_int64))


def set_times(path: Path, seconds: int, nanoseconds: int = 0) -> None:
    """utimensat(2), for any year. os.utime accepts only times that fit into 64 bits as nanoseconds."""
    times = (_Timespec * 2)(_Timespec(seconds, nanoseconds), _Timespec(seconds, nanoseconds))
    if _LIBC.utimensat(AT_HERE, os.fsencode(path), times, 0) != 0:
        raise OSError(ctypes.get_errno(), "utimensat")


def errno_of(change: Callable[[], object]) -> int:
    try:
        change()
    except OSError as error:
        return error.errno or 0
    return 0


def rename_with_flags(old: Path, new: Path, flags: int) -> None:
    """renameat2(2)."""
    if _LIBC.renameat2(AT_HERE, os.fsencode(old), AT_HERE, os.fsencode(new), flags) != 0:
        raise OSError(ctypes.get_errno(), "renameat2")


def name_descriptor(descriptor: int, path: Path) -> None:
    """linkat(2) with AT_SYMLINK_FOLLOW; os.link does not follow."""
    source = f"/proc/self/fd/{descriptor}".encode()
    if _LIBC.linkat(AT_HERE, source, AT_HERE, os.fsencode(path), 0x400) != 0:
        raise OSError(ctypes.get_errno(), "linkat")


def birth_of(path: Path) -> int:
    """The birth time in seconds since 1970. Only statx(2) returns it, not os.stat."""
    return int(subprocess.run(["stat", "-c", "%W", path], capture_output=True, check=True).stdout)


def flags_of(path: Path) -> int:
    """The inode's flags, as lsattr(1) reads them."""
    with_descriptor = os.open(path, os.O_RDONLY)
    try:
        return int.from_bytes(fcntl.ioctl(with_descriptor, 0x80086601, bytes(8)), "little")
    finally:
        os.close(with_descriptor)


def set_flags(path: Path, flags: int) -> None:
    """Set flags as chattr(1) does. Other flags that the file system uses are kept."""
    kept = flags_of(path) & ~(IMMUTABLE | APPEND_ONLY | NO_DUMP)
    descriptor = os.open(path, os.O_RDONLY)
    try:
        fcntl.ioctl(descriptor, 0x40086602, (kept | flags).to_bytes(8, "little"))
    finally:
        os.close(descriptor)


class _FileHandle(ctypes.Structure):
    _fields_ = (("bytes", ctypes.c_uint), ("type", ctypes.c_int), ("handle", ctypes.c_ubyte * 128))


def handle_of(path: Path) -> _FileHandle:
    """name_to_handle_at(2)."""
    made = _FileHandle(bytes=128)
    mount_id = ctypes.c_int()
    if _LIBC.name_to_handle_at(AT_HERE, os.fsencode(path), ctypes.byref(made), ctypes.byref(mount_id), 0):
        raise OSError(ctypes.get_errno(), "name_to_handle_at")
    return made


def open_handle(mount: Path, handle: _FileHandle, flags: int) -> int:
    """open_by_handle_at(2), as servers of NFS do."""
    root = os.open(mount, os.O_RDONLY)
    try:
        descriptor = int(_LIBC.open_by_handle_at(root, ctypes.byref(handle), flags))
        if descriptor < 0:
            raise OSError(ctypes.get_errno(), "open_by_handle_at")
        return descriptor
    finally:
        os.close(root)


@pytest.fixture
def folder(mounted: Path) -> Path:
    made: Path = mounted / uuid.uuid4().hex
    made.mkdir()
    return made


def dates_in_range(folder: Path) -> object:
    """These times are kept to the nanosecond, also before 1970."""
    file = folder / "f"
    file.touch()
    seen = []
    for seconds, nanoseconds in ((0, 0), (-1, 999_999_999), (-(10**9), 1), (7 * 10**9, 123_456_789)):
        set_times(file, seconds, nanoseconds)
        seen.append((file.stat().st_mtime_ns, file.stat().st_atime_ns))
    return seen


def dates_out_of_range(folder: Path) -> object:
    """The year 2446 is kept. Later and much earlier years are accepted, but some file systems clamp them."""
    file = folder / "f"
    file.touch()
    set_times(file, 15_020_726_400)
    shown: list[object] = [file.stat().st_mtime]
    for seconds in (-14_831_769_600, 253_370_764_800, -(1 << 62), 1 << 62):
        set_times(file, seconds)
        shown.append(file.stat().st_mtime < 0)
    return shown


def write_to_a_file_of_the_future(folder: Path) -> object:
    file = folder / "f"
    file.write_bytes(b"x")
    born = file.stat().st_ctime_ns
    os.utime(file, ns=(born, born + 3600 * S))
    with file.open("r+b", buffering=0) as opened:
        opened.write(b"y")
        shown = os.fstat(opened.fileno())
    after = file.stat()
    assert (shown.st_mtime_ns, shown.st_ctime_ns) == (after.st_mtime_ns, after.st_ctime_ns)
    return born <= after.st_mtime_ns < born + 600 * S


def file_without_a_name(folder: Path) -> object:
    seen: list[object] = []
    before = folder.stat().st_mtime_ns
    for flags, name in ((0, "named"), (os.O_EXCL, "never")):
        descriptor = os.open(folder, os.O_TMPFILE | os.O_RDWR | flags, 0o640)
        os.write(descriptor, b"unnamed")
        has = os.fstat(descriptor)
        seen += [
            has.st_nlink,
            has.st_size,
            has.st_mode,
            os.listdir(folder),
            folder.stat().st_mtime_ns == before,
        ]
        seen.append(errno_of(partial(name_descriptor, descriptor, folder / name)))
        seen.append(os.fstat(descriptor).st_nlink)
        os.close(descriptor)
        before = folder.stat().st_mtime_ns
    return seen, (folder / "named").read_bytes()


def whiteout(folder: Path) -> object:
    (folder / "a").write_bytes(b"a")
    (folder / "b").write_bytes(b"b")
    rename_with_flags(folder / "a", folder / "b", RENAME_WHITEOUT)
    left = (folder / "a").lstat()
    return (folder / "b").read_bytes(), left.st_mode, left.st_rdev, sorted(os.listdir(folder))


def time_of_birth(folder: Path) -> object:
    file = folder / "f"
    file.write_bytes(b"x")
    born = birth_of(file)
    os.utime(file, (5, 5))
    file.chmod(0o600)
    file.write_bytes(b"longer")
    return birth_of(file) == born, abs(born - time.time()) < 600, birth_of(folder) <= born


def flags_of_inodes(folder: Path) -> object:
    """For each flag, which operations fail."""
    seen: list[object] = []
    for flag in (IMMUTABLE, APPEND_ONLY, NO_DUMP):
        file, directory = folder / f"f{flag}", folder / f"d{flag}"
        file.write_bytes(b"12345")
        directory.mkdir()
        (directory / "inside").touch()
        opened = os.open(file, os.O_WRONLY)
        for path in (file, directory):
            set_flags(path, flag)
            assert flags_of(path) & (IMMUTABLE | APPEND_ONLY | NO_DUMP) == flag
        changes: tuple[Callable[[], object], ...] = (
            lambda: os.pwrite(opened, b"x", 5),  # noqa: B023
            lambda: file.open("r+b").close(),  # noqa: B023
            lambda: file.open("ab").close(),  # noqa: B023
            file.read_bytes,
            lambda: os.truncate(file, 1),  # noqa: B023
            lambda: os.utime(file),  # noqa: B023
            lambda: os.utime(file, (5, 5)),  # noqa: B023
            lambda: os.close(os.open(directory, os.O_TMPFILE | os.O_RDWR)),  # noqa: B023
            lambda: file.chmod(0o600),  # noqa: B023
            lambda: os.chown(file, 5, 5),  # noqa: B023
            lambda: os.setxattr(file, "user.a", b""),  # noqa: B023
            lambda: os.link(file, folder / f"l{flag}"),  # noqa: B023
            lambda: os.rename(file, folder / f"r{flag}"),  # noqa: B023
            lambda: os.unlink(file),  # noqa: B023
            (directory / "new").touch,
            lambda: os.unlink(directory / "inside"),  # noqa: B023
            lambda: os.rename(directory, folder / f"rd{flag}"),  # noqa: B023
        )
        seen.append([errno_of(change) for change in changes])
        os.close(opened)
        for path in folder.glob(f"*{flag}"):
            set_flags(path, 0)
    return seen


def access_times(folder: Path) -> object:
    """relatime: the first read after a change updates the access time. Reads with O_NOATIME never do."""
    file, link, directory = folder / "f", folder / "l", folder / "d"
    file.write_bytes(b"content")
    link.symlink_to("f")
    directory.mkdir()

    def is_read(path: Path, read: Callable[[], object]) -> bool:
        before = path.lstat().st_atime_ns
        time.sleep(0.02)  # the clock of local file systems is coarse
        read()
        return path.lstat().st_atime_ns > before

    def read_quietly() -> None:
        descriptor = os.open(file, os.O_RDONLY | os.O_NOATIME)
        os.read(descriptor, 10)
        os.close(descriptor)

    seen = [is_read(file, read_quietly)]
    reads = (
        (file, file.read_bytes),
        (link, partial(os.readlink, link)),
        (directory, partial(os.listdir, directory)),
    )
    for path, read in reads:
        seen += [is_read(path, read), is_read(path, read)]
    file.write_bytes(b"changed")
    return seen, is_read(file, file.read_bytes), is_read(file, file.read_bytes)


CASES: dict[Case, object] = {
    access_times: ([False, True, False, True, False, True, False], True, False),
    dates_in_range: [(each, each) for each in (0, -1, -999_999_999_999_999_999, 7_000_000_000_123_456_789)],
    dates_out_of_range: [15_020_726_400.0, True, False, True, False],
    write_to_a_file_of_the_future: True,
    file_without_a_name: (
        [0, 7, 0o100640, [], True, 0, 1, 0, 7, 0o100640, ["named"], True, 2, 0],
        b"unnamed",
    ),
    whiteout: (b"a", 0o020000, 0, ["a", "b"]),
    time_of_birth: (True, True, True),
    flags_of_inodes: [
        [1, 1, 1, 0, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1],
        [0, 1, 0, 0, 1, 0, 1, 0, 1, 1, 1, 1, 1, 1, 0, 1, 1],
        [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0],
    ],
}
"""The result of each case on ext4."""


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.__name__)
def test_a_mount_does_as_ext4(folder: Path, case: Case) -> None:
    if case is time_of_birth and kernel_version() < (6, 6):
        pytest.skip("before Linux 6.6 the kernel does not pass statx(2) on")
    assert case(folder) == CASES[case]


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.__name__)
def test_ext4_does_so(tmp_path: Path, case: Case) -> None:
    if not is_on_ext4(tmp_path):
        pytest.skip("temporary folders do not lie on ext4 here")
    assert case(tmp_path) == CASES[case]


def test_files_are_opened_by_handles_of_before(folder: Path, mounted: Path) -> None:
    """The kernel has none of the files in its caches, as after the restart of an NFS server."""
    file, directory, link = folder / "f", folder / "d", folder / "l"
    file.write_bytes(b"by handle")
    directory.mkdir()
    link.symlink_to("f")
    gone = folder / "gone"
    gone.touch()
    handles = [handle_of(path) for path in (file, directory, link, gone)]
    numbers = [os.lstat(path).st_ino for path in (file, directory, link)]
    gone.unlink()
    drop_caches()
    opened = open_handle(mounted, handles[0], os.O_RDONLY)
    assert os.read(opened, 100) == b"by handle"
    os.close(opened)
    for handle, number in zip(handles, numbers, strict=False):
        opened = open_handle(mounted, handle, os.O_PATH | os.O_NOFOLLOW)
        assert os.fstat(opened).st_ino == number
        os.close(opened)
    with pytest.raises(OSError, match="open_by_handle_at") as refused:
        open_handle(mounted, handles[3], os.O_RDONLY)
    assert refused.value.errno == errno.ESTALE
