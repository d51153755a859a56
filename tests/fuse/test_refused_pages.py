"""Mapped pages that the mount refuses are logged, and `umount` reports them only if no other call has."""

import errno
import subprocess
import sys

import pytest

from tests.fuse.test_inodes import APPEND_ONLY, set_flags
from tests.support.clusters.harness import run

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(180)]
OLD = b"old " * 4096

_MAPPER = """
import ctypes, mmap, os, sys
libc = ctypes.CDLL(None, use_errno=True)
libc.mmap.restype = ctypes.c_void_p
file, length = os.open(sys.argv[1], os.O_RDWR), ctypes.c_size_t(16384)
pages = libc.mmap(None, length, mmap.PROT_READ | mmap.PROT_WRITE, mmap.MAP_SHARED, file, ctypes.c_long(0))
print(flush=True), input()
calls = {
    "store": lambda: [ctypes.memmove(pages + offset, b"new", 3) for offset in (0, 8192)],
    "msync": lambda: libc.msync(ctypes.c_void_p(pages), length, 4),  # MS_SYNC
    "munmap": lambda: libc.munmap(ctypes.c_void_p(pages), length),
    "fsync": lambda: libc.fsync(file),
    "close": lambda: libc.close(file),
}
for name in sys.argv[2:]:
    if calls[name]() == -1:
        print(name, ctypes.get_errno())
"""


@pytest.fixture(scope="module")
def served(module_cluster):
    return module_cluster(nodes=1, disks=6, policy="4+2")


@pytest.mark.parametrize(
    ("calls", "refused", "is_reported"),
    [
        ("store msync munmap close", "msync", True),
        ("store msync", "msync", True),
        ("store fsync fsync munmap close", "fsync", True),
        ("close store munmap", None, False),
        ("store", None, False),
        ("store msync fsync close store munmap", "msync", False),
    ],
)
def test_umount_reports_only_refused_pages_that_no_call_has_reported(served, calls, refused, is_reported):
    name = calls.replace(" ", "-")
    point = served.mount(name)
    path = point / name
    path.write_bytes(OLD)
    inode = path.stat().st_ino
    command = [sys.executable, "-c", _MAPPER, path, *calls.split()]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as mapper:
        mapper.stdout.readline()
        set_flags(path, APPEND_ONLY)
        assert mapper.communicate("\n")[0] == (f"{refused} {errno.EPERM}\n" if refused else "")
    done = run("umount", str(point))
    served.mounts.remove(point)
    assert (done.returncode == 0, "are lost" not in done.stderr) == (is_reported, is_reported), done.stderr
    log = (served.folder / f"{point.name}.log").read_text().splitlines()
    lines = [line for line in log if f"data is lost: mapped pages of inode {inode} " in line]
    assert len(lines) == calls.count("store")
    assert all("append-only" in line for line in lines)
