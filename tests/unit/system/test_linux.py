"""What some builds of Python lack is called through wormfs.system.linux only."""

import errno
import os
import re
import signal
from pathlib import Path

import pytest

from wormfs.system import linux

ROOT = Path(__file__).parents[3]


def test_no_source_needs_what_the_pythons_of_conda_forge_lack():
    lacking = re.compile(
        r"\b(os|signal|socket)\.(pidfd_\w+|P_PIDFD|RWF_\w+|TCP_NOTSENT_LOWAT|copy_file_range)"
    )
    files = [file for package in ("wormfs", "fuse_client") for file in (ROOT / package).rglob("*.py")]
    assert [file.name for file in files if lacking.search(file.read_text())] == ["linux.py"]


def test_a_signal_reaches_the_process_of_a_pidfd():
    got = []
    descriptor = linux.pidfd_open(os.getpid())
    before = signal.signal(signal.SIGUSR2, lambda number, _: got.append(number))
    try:
        assert not os.get_inheritable(descriptor)
        linux.pidfd_send_signal(descriptor, signal.SIGUSR2)
        while not got:  # another thread may take the signal
            os.sched_yield()
        with pytest.raises(ChildProcessError):
            os.waitid(linux.P_PIDFD, descriptor, os.WEXITED | os.WNOHANG)
    finally:
        signal.signal(signal.SIGUSR2, before)
        os.close(descriptor)
    assert got == [signal.SIGUSR2]
    with pytest.raises(ProcessLookupError):
        linux.pidfd_open(2**22)  # above every pid_max


@pytest.mark.parametrize("has_flag", [True, False])
def test_a_read_that_may_not_wait(has_flag, monkeypatch):
    if not has_flag:
        monkeypatch.delattr(os, "RWF_NOWAIT", raising=False)
    reader, writer = os.pipe()  # unlike files, pipes take the flag on every file system
    try:
        into = bytearray(4)
        os.write(writer, b"abcdef")
        try:
            assert (linux.pread_nowait(reader, into, -1), into) == (4, b"abcd")
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise
            pytest.skip("pipes take RWF_NOWAIT since Linux 6.4")
        assert (linux.pread_nowait(reader, into, -1), into) == (2, b"efcd")
        with pytest.raises(BlockingIOError):
            linux.pread_nowait(reader, into, -1)
    finally:
        os.close(reader)
        os.close(writer)
