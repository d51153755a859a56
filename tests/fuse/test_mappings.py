"""Shared mappings of one file on two mounts behave as on one machine."""

import ctypes
import errno
import fcntl
import mmap
import os
import signal
import sqlite3
import subprocess
import sys
import threading
from contextlib import ExitStack, closing, contextmanager

import pytest

from tests.support.clusters.harness import SLOWDOWN, freeze, mount_pid
from wormfs.client.leases.page_leases import TAKEOVERS

pytestmark = [pytest.mark.fuse, pytest.mark.timeout(900)]
PAGE = mmap.PAGESIZE
SYNC_FILE_RANGE_WRITE = 2

# Takes turns with another program through one byte, and changes a byte of its own in each page. No locks.
TURNS = """
import mmap, os, sys, time
me, count = int(sys.argv[2]), int(sys.argv[3])
mapped = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 0)
for _ in range(count):
    for page in range(0, len(mapped), mmap.PAGESIZE):
        mapped[page + 1 + me] = (mapped[page + 1 + me] + 1) % 256
    while mapped[0] != me:
        time.sleep(0.001)
    mapped[0] = 1 - me
"""
# Counts in a byte of its own in every other page, without locks. The file's name says how each pass ends.
COUNTS = """
import mmap, os, sys
me, count = int(sys.argv[2]), int(sys.argv[3])
descriptor = os.open(sys.argv[1], os.O_RDWR)
mapped = mmap.mmap(descriptor, 0)
print(flush=True)
sys.stdin.read()
for _ in range(count):
    for page in range(0, len(mapped), 2 * mmap.PAGESIZE):  # each needs a request of its own
        mapped[page + me] += 1
    if sys.argv[1].endswith("msync"):
        mapped.flush()
    elif sys.argv[1].endswith("close"):
        os.close(os.dup(descriptor))
    else:
        mapped.close()
        mapped = mmap.mmap(descriptor, 0)
os.fsync(descriptor)
"""
INSERTS = """
import sqlite3, sys, time
database = sqlite3.connect(sys.argv[1], timeout=500, isolation_level=None)
database.execute("SELECT count(*) FROM rows").fetchall()
print(flush=True)
sys.stdin.read()
for number in range(int(sys.argv[3])):
    database.execute("INSERT INTO rows VALUES (?, ?)", (int(sys.argv[2]), number))
    time.sleep(0.02)  # SQLite's locks are not fair: let the other writer in
database.close()
"""


@pytest.fixture(scope="module")
def shared(module_cluster):
    return module_cluster(nodes=1, disks=3, policy="2+1")


@pytest.fixture(scope="module")
def mounts(shared):
    return shared.mount("one"), shared.mount("two")


@contextmanager
def mapping(path):
    with path.open("r+b", buffering=0) as opened, mmap.mmap(opened.fileno(), 0) as mapped:
        yield opened.fileno(), mapped


@contextmanager
def programs(code, paths, count):
    with ExitStack() as stack:
        started = []
        for number, path in enumerate(paths):
            command = [sys.executable, "-S", "-c", code, path, str(number), str(count)]
            program = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            started.append(stack.enter_context(program))
            stack.callback(program.kill)
        yield started
        assert [each.wait(timeout=(90 + count) * SLOWDOWN) for each in started] == [0] * len(started)


def start_together(started):
    for program in started:
        program.stdout.readline()
    for program in started:
        program.stdin.close()


@pytest.mark.parametrize("cached", [False, True], ids=["cold", "read before"])
def test_two_mounts_change_different_bytes_of_one_page(mounts, cached):
    paths = [mount / f"bytes-{cached}" for mount in mounts]
    paths[0].write_bytes(bytes(PAGE))
    with ExitStack() as stack:
        if cached:
            for path in paths:
                stack.enter_context(path.open("rb")).read()
        both = [stack.enter_context(mapping(path)) for path in paths]
        for number, (descriptor, _) in enumerate(both):
            fcntl.lockf(descriptor, fcntl.LOCK_EX, 1, number)
        for number, (_, mapped) in enumerate(both):
            mapped[number] = b"AB"[number]
        for number, (descriptor, _) in enumerate(both):
            fcntl.lockf(descriptor, fcntl.LOCK_UN, 1, number)
    assert [path.read_bytes()[:2] for path in paths] == [b"AB", b"AB"]


@contextmanager
def read_by_both(mounts, name):
    """Descriptors for reading and writing of a file that both mounts have read in turns, with read(2)."""
    (mounts[0] / name).write_bytes(bytes(PAGE))
    with (mounts[0] / name).open("r+b") as one, (mounts[1] / name).open("r+b") as other:
        for _ in range(TAKEOVERS + 2):
            assert [os.pread(each.fileno(), 2, 0) for each in (one, other)] == [bytes(2)] * 2
        yield one.fileno(), other.fileno()


def test_mounts_that_only_read_keep_their_pages(mounts):
    with read_by_both(mounts, "only read") as descriptors:
        for descriptor in descriptors:
            with mmap.mmap(descriptor, 0) as mapped:
                resident, start = ctypes.c_ubyte(), ctypes.c_char.from_buffer(mapped)
                ctypes.CDLL(None).mincore(ctypes.byref(start), ctypes.c_size_t(1), ctypes.byref(resident))
                del start
            assert resident.value & 1


def test_locks_protect_stores_into_pages_that_both_mounts_have_read(mounts):
    with read_by_both(mounts, "locked") as descriptors, ExitStack() as stack:
        both = [stack.enter_context(mmap.mmap(descriptor, 0)) for descriptor in descriptors]
        for number, descriptor in enumerate(descriptors):
            fcntl.lockf(descriptor, fcntl.LOCK_EX, 1, number)
        for descriptor in descriptors:
            os.pread(descriptor, 2, 0)
        both[0][0], both[1][1] = b"AB"
        assert [mapped[:2] for mapped in both] == [b"AB", b"AB"]


def test_a_conflict_in_pages_that_both_mounts_have_read_is_an_error(mounts):
    with read_by_both(mounts, "conflict") as (one, other), mmap.mmap(one, 0) as mapped:
        mapped[0] = ord("A")
        os.pwrite(other, b"B", 1)
        try:
            mapped.flush()
        except OSError as error:
            outcome = error.errno, os.pread(one, 2, 0)
        else:  # the kernel has written the page back by itself in time
            outcome = 0, os.pread(one, 2, 0)
        assert outcome in ((errno.EIO, b"\0B"), (0, b"AB"))


def test_a_changed_page_does_not_undo_a_write_of_another_mount(mounts):
    here, there = (mount / "written" for mount in mounts)
    here.write_bytes(bytes(PAGE))
    with mapping(here) as (_, mapped), there.open("r+b", buffering=0) as other:
        for letter in b"abc":
            mapped[0] = letter
            os.pwrite(other.fileno(), bytes([letter]).upper(), 1)
            assert mapped[:2] == bytes([letter]) + bytes([letter]).upper()
    assert there.read_bytes()[:2] == b"cC"


def test_a_reader_on_another_mount_sees_a_live_mapping(mounts):
    here, there = (mount / "live" for mount in mounts)
    here.write_bytes(bytes(40 * PAGE))
    with mapping(here) as (_, mapped), there.open("rb") as reader:
        for letter in b"abc":
            mapped[0] = mapped[39 * PAGE] = letter
            assert os.pread(reader.fileno(), 40 * PAGE, 0)[:: 39 * PAGE] == bytes([letter, letter])


def test_a_snapshot_has_what_was_written_through_a_live_mapping(shared, mounts):
    (mounts[0] / "shot").write_bytes(bytes(PAGE))
    with mapping(mounts[0] / "shot") as (_, mapped):
        mapped[:6] = b"before"
        shared.wormfs("snapshot create", "mapped")
        mapped[:6] = b"behind"
        assert (mounts[1] / ".snapshots/mapped/shot").read_bytes()[:6] == b"before"


def test_programs_on_two_mounts_take_turns_through_shared_memory(mounts, rounds):
    count, pages = rounds(5, 200), 20
    (mounts[0] / "turns").write_bytes(bytes(pages * PAGE))
    with programs(TURNS, [mount / "turns" for mount in mounts], count):
        pass
    content = (mounts[1] / "turns").read_bytes()
    assert content[1::PAGE] == content[2::PAGE] == bytes([count % 256]) * pages


@pytest.mark.parametrize("ending", ["msync", "close", "munmap"])
def test_no_store_is_lost_while_the_kernel_writes_pages_back(mounts, rounds, ending):
    count, pages = rounds(4, 100), 200
    (mounts[0] / ending).write_bytes(bytes(2 * pages * PAGE))
    with programs(COUNTS, [mount / ending for mount in mounts], count) as counters:
        start_together(counters)
    content = (mounts[1] / ending).read_bytes()
    assert (sum(content[0::PAGE]), sum(content[1::PAGE])) == (count * pages, count * pages)


def test_a_recall_waits_for_pages_whose_write_back_has_begun(mounts):
    here, there = (mount / "begun" for mount in mounts)
    here.write_bytes(bytes(600 * PAGE))
    with there.open("rb") as reader, mapping(here) as (descriptor, mapped):
        mapped[:: 2 * PAGE] = b"A" * 300  # more requests than the kernel sends at a time
        stopped, whole = mount_pid(mounts[0]), ctypes.c_int64(0)
        resume = threading.Timer(0.5, os.kill, (stopped, signal.SIGCONT))
        freeze(stopped)
        resume.start()
        assert ctypes.CDLL(None).sync_file_range(descriptor, whole, whole, SYNC_FILE_RANGE_WRITE) == 0
        assert os.pread(reader.fileno(), 1, 598 * PAGE) == b"A"
        mapped.flush()
    assert there.read_bytes().count(b"A") == 300


def test_sqlite_in_wal_mode_keeps_the_commits_of_two_mounts(mounts, rounds):
    count = rounds(25, 300)
    with closing(sqlite3.connect(mounts[0] / "wal.db", isolation_level=None)) as database:
        assert database.execute("PRAGMA journal_mode=WAL").fetchone() == ("wal",)
        database.execute("CREATE TABLE rows (writer, number)")
    with programs(INSERTS, [mount / "wal.db" for mount in mounts], count) as writers:
        start_together(writers)
    with closing(sqlite3.connect(mounts[1] / "wal.db")) as database:
        assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        found = database.execute("SELECT * FROM rows ORDER BY 1, 2").fetchall()
    assert found == [(writer, number) for writer in (0, 1) for number in range(count)]


def test_pages_of_a_mount_that_was_cut_off_overwrite_nothing_newer(mounts):
    for name in ("changed", "untouched"):
        (mounts[0] / name).write_bytes(bytes(PAGE))
    with mapping(mounts[0] / "changed") as (_, changed), mapping(mounts[0] / "untouched") as (_, untouched):
        changed[0] = untouched[0] = ord("A")
        stopped = mount_pid(mounts[0])
        freeze(stopped)
        try:
            with (mounts[1] / "changed").open("r+b") as other:  # waits until the lease has expired
                os.pwrite(other.fileno(), b"B", 1)
        finally:
            os.kill(stopped, signal.SIGCONT)
        with pytest.raises(OSError, match="Input/output error"):
            changed.flush()
        untouched.flush()
        assert (mounts[1] / "changed").read_bytes()[:2] == b"\0B"
        assert (mounts[1] / "untouched").read_bytes()[:2] == b"A\0"
