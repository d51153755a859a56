"""No way through a mount changes the old bytes of an append-only, immutable or sealed file."""

import ctypes
import errno
import fcntl
import mmap
import os
import subprocess
import sys
from contextlib import suppress

import pytest

from tests.fuse.test_inodes import APPEND_ONLY, IMMUTABLE, errno_of, set_flags
from tests.support.clusters.harness import wait_until
from tests.support.files.system_calls import copy_file_range, pwrite_with

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(180)]
OLD = b"old " * 3000
RWF_NOAPPEND = 0x20
PUNCH_HOLE, ZERO_RANGE = 0x03, 0x10
_LIBC = ctypes.CDLL(None, use_errno=True)


@pytest.fixture(scope="module")
def served(module_cluster):
    return module_cluster(nodes=1, disks=6, policy="4+2")


@pytest.fixture(scope="module")
def mounts(served):
    return served.mount("one"), served.mount("two")


@pytest.fixture
def twins(mounts, request):
    """A file with the bytes OLD, on both mounts."""
    paths = [mount / request.node.name / "file" for mount in mounts]
    paths[0].parent.mkdir()
    paths[0].write_bytes(OLD)
    return paths


def allocate(descriptor, mode):
    if _LIBC.fallocate(descriptor, mode, ctypes.c_int64(0), ctypes.c_int64(8192)):
        raise OSError(ctypes.get_errno(), "fallocate")


def refusals(descriptor, source):
    """The errno of each way to overwrite, through a descriptor without O_APPEND."""
    with source.open("rb") as other:
        changes = (
            lambda: os.pwrite(descriptor, b"new", 0),
            lambda: os.pwrite(descriptor, b"across the end", len(OLD) - 1),
            lambda: copy_file_range(other.fileno(), descriptor, 3, 0, 0),
            lambda: os.sendfile(descriptor, other.fileno(), 0, 3),
            lambda: allocate(descriptor, PUNCH_HOLE),
            lambda: allocate(descriptor, ZERO_RANGE),
            lambda: os.ftruncate(descriptor, 1),
        )
        os.lseek(descriptor, 0, os.SEEK_SET)
        return set(map(errno_of, changes))


@pytest.fixture
def source(twins):
    path = twins[0].with_name("source")
    path.write_bytes(b"new")
    return path


def test_an_append_only_file_has_no_shared_mapping_through_a_writable_descriptor(twins):
    set_flags(twins[0], APPEND_ONLY)
    for path in twins:
        with path.open("a+b") as file:
            for protection in (mmap.PROT_READ | mmap.PROT_WRITE, mmap.PROT_READ):  # mprotect may follow
                with pytest.raises(OSError, match="No such device"):
                    mmap.mmap(file.fileno(), 0, prot=protection)
            with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY) as private:
                private[:3] = b"new"
        with path.open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as shared:
            assert shared[:] == OLD


@pytest.mark.parametrize("mode", ["ab", "a+b"])
def test_appends_of_both_mounts_reach_readers_that_have_cached_the_end(twins, mode):
    set_flags(twins[0], APPEND_ONLY)
    one, two = twins
    wanted = OLD
    with one.open(mode, 0) as first, two.open(mode, 0) as second, one.open("rb", 0) as reader:
        for data in (b"a", b"b", os.urandom(5 << 20), b"c"):
            for writer in (first, first, second):
                assert os.pread(reader.fileno(), 10, len(wanted) - 10) == wanted[-10:]
                assert writer.write(data) == len(data)
                wanted += data
        if mode == "a+b":
            assert os.pread(first.fileno(), 100, len(wanted) - 10) == wanted[-10:]
    assert one.read_bytes() == two.read_bytes() == wanted


def test_a_descriptor_that_gives_up_o_append_overwrites_nothing(twins, source):
    set_flags(twins[0], APPEND_ONLY)
    with twins[0].open("ab", 0) as file:
        fcntl.fcntl(file, fcntl.F_SETFL, 0)
        assert refusals(file.fileno(), source) == {errno.EPERM}
        fcntl.fcntl(file, fcntl.F_SETFL, os.O_APPEND)
        with suppress(OSError):  # before Linux 6.9; later ones do not tell the mount, which appends
            pwrite_with(file.fileno(), b"new", 0, RWF_NOAPPEND)
    assert {path.read_bytes().removesuffix(b"new") for path in twins} == {OLD}


@pytest.fixture(params=["append-only", "immutable", "sealed"])
def guard(request, served):
    """Protects a file."""

    def seal(path):
        inside = "/" + "/".join(path.parts[-2:])
        served.wormfs("retention hold", inside)

    flag = APPEND_ONLY if request.param == "append-only" else IMMUTABLE
    return seal if request.param == "sealed" else lambda path: set_flags(path, flag)


@pytest.mark.parametrize("where", [0, 1], ids=["same-mount", "other-mount"])
def test_an_earlier_descriptor_overwrites_nothing(twins, source, guard, where):
    with twins[0].open("r+b", 0) as file:
        file.write(b"OLD")
        guard(twins[where])
        assert refusals(file.fileno(), source) == {errno.EPERM}
    assert {path.read_bytes() for path in twins} == {b"OLD" + OLD[3:]}


_MAPPER = """
import mmap, sys
with open(sys.argv[1], "r+b") as file, mmap.mmap(file.fileno(), 0) as pages:
    pages[:3] = b"OLD"
    print(flush=True), input()
    pages[:3] = pages[5000:5003] = b"new"
    try:
        pages.flush()
    except OSError:
        print("refused", flush=True), input()
"""


@pytest.mark.parametrize("where", [0, 1], ids=["same-mount", "other-mount"])
def test_an_earlier_mapping_keeps_only_its_earlier_stores(twins, guard, where):
    command = [sys.executable, "-c", _MAPPER, twins[0]]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as mapper:
        mapper.stdout.readline()
        guard(twins[where])
        mapper.stdin.write(b"\n")
        assert mapper.stdout.readline() == b"refused\n"
        assert twins[1].read_bytes() == b"OLD" + OLD[3:]
        wait_until(lambda: twins[0].read_bytes() == b"OLD" + OLD[3:], "the kernel drops the refused pages")
        mapper.stdin.write(b"\n")


@pytest.mark.parametrize("way", ["ftruncate", "O_TRUNC"])
def test_a_refused_truncation_keeps_appended_bytes_that_are_not_flushed(twins, way):
    set_flags(twins[0], APPEND_ONLY)
    with twins[0].open("ab", 0) as file:
        file.write(b"dirty")
        cut = file.truncate if way == "ftruncate" else lambda _: os.open(twins[0], os.O_WRONLY | os.O_TRUNC)
        assert errno_of(lambda: cut(len(OLD))) == errno.EPERM
    assert {path.read_bytes() for path in twins} == {OLD + b"dirty"}


def test_an_earlier_descriptor_may_write_at_the_end(twins):
    with twins[0].open("r+b", 0) as file:
        set_flags(twins[1], APPEND_ONLY)
        file.seek(0, os.SEEK_END)
        file.write(b"more")
    assert twins[1].read_bytes() == OLD + b"more"
