"""Replaces the process of a mount, while programs use it."""

import ctypes
import json
import mmap
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

from tests.harness import run_well, wait_until
from wormfs.system.mounts import read_record

LINE_BYTES = 3000


def kill(point):
    old = read_record(point)
    old.process.send(signal.SIGKILL)
    wait_replaced(point, old)


def wait_replaced(point, old):
    wait_until(lambda: read_record(point).pid != old.pid, "another process has taken over", 70)


def upgrade(point):
    old = read_record(point)
    (told,) = json.loads(run_well("mount", "--upgrade", point, "--json"))["mounts"]
    assert old.pid != told["pid"] == read_record(point).pid
    assert not old.process.running


@contextmanager
def without_process(point):
    """Kill the mount's process. The next one takes over after the block."""
    old = read_record(point)
    old.supervisor.send(signal.SIGSTOP)
    try:
        old.process.send(signal.SIGKILL)
        yield
    finally:
        old.supervisor.send(signal.SIGCONT)
    wait_replaced(point, old)


def sync_folder(path):
    """As `sync PATH`."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


@contextmanager
def mapped_page(path):
    """A new file of one synced page, mapped without a descriptor. Python's mmap would keep one."""
    libc = ctypes.CDLL(None)
    libc.mmap.restype = ctypes.c_void_p
    length, access = ctypes.c_size_t(mmap.PAGESIZE), mmap.PROT_READ | mmap.PROT_WRITE
    with path.open("x+b", buffering=0) as file:
        file.write(b"." * mmap.PAGESIZE)
        os.fsync(file.fileno())
        address = libc.mmap(None, length, access, mmap.MAP_SHARED, file.fileno(), ctypes.c_long(0))
    try:
        yield (ctypes.c_char * mmap.PAGESIZE).from_address(address)
    finally:
        libc.munmap(ctypes.c_void_p(address), length)


def _line(writer, number):
    return (b"%d %d " % (writer, number)).ljust(LINE_BYTES - 1, b"%d" % writer) + b"\n"


@contextmanager
def appending(paths, flags=os.O_WRONLY):
    """During the block a thread appends lines through each path of one file. All must be there, and whole."""
    stop = Event()

    def append(writer, path):
        lines, descriptor = [], os.open(path, flags | os.O_APPEND)
        try:
            while not stop.is_set():
                lines.append(_line(writer, len(lines)))
                assert os.write(descriptor, lines[-1]) == LINE_BYTES
        finally:
            os.close(descriptor)
        return lines

    paths[0].touch()
    with ThreadPoolExecutor(len(paths)) as pool:
        writers = [pool.submit(append, *each) for each in enumerate(paths)]
        try:
            yield
        finally:
            stop.set()
    written = {line for each in writers for line in each.result()}
    found = paths[-1].read_bytes().splitlines(keepends=True)
    torn = len(written.difference(found))
    print(f"{torn} of {len(written)} lines are torn")
    assert (torn, len(found)) == (0, len(written))
