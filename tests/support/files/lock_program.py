"""Processes that lock files on a test's orders, and report the results of the system calls."""

import errno
import fcntl
import mmap
import os
import select
import signal
import struct
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType

_FLOCK = struct.Struct("hhqqi4x")  # struct flock
_OFD = {"": 0, "ofd-": 31}  # the F_OFD_ commands have numbers that are 31 higher
_KINDS = {"r": fcntl.F_RDLCK, "w": fcntl.F_WRLCK, "u": fcntl.F_UNLCK}
_LETTERS = {value: letter for letter, value in _KINDS.items()}
_FLOCKS = {"r": fcntl.LOCK_SH, "w": fcntl.LOCK_EX, "u": fcntl.LOCK_UN}
_IN_LOCK_CALLS = ("72", "73")  # fcntl and flock on x86-64
SHOWS_SYSTEM_CALLS = Path("/proc/self/syscall").exists()  # user-mode Linux does not
_mappings: dict[str, mmap.mmap] = {}


def _do(files: dict[str, int], words: list[str]) -> str:
    """One order: `open x f [flags]`, `close x`, `dup x y`, `lock x w START LENGTH`, `wait ...`, `test ...`,
    the last three also with `ofd-` before; `flock x w [nb]`; `write x TEXT`, `map x TEXT` (the same through
    a shared mapping that stays, without a sync), `read x`.
    """
    order, file, *rest = words
    if order == "open":
        files[file] = os.open(rest[0], eval(rest[1], vars(os)) if len(rest) > 1 else os.O_RDWR | os.O_CREAT)
    elif order == "close":
        os.close(files.pop(file))
    elif order == "dup":
        files[rest[0]] = os.dup(files[file])
    elif order == "flock":
        fcntl.flock(files[file], _FLOCKS[rest[0]] | (fcntl.LOCK_NB if "nb" in rest else 0))
    elif order == "write":
        os.pwrite(files[file], rest[0].encode(), 0)
    elif order == "map":
        if file not in _mappings:  # keep it: closing a mapping closes a descriptor, which frees POSIX locks
            _mappings[file] = mmap.mmap(files[file], 4096)
        _mappings[file][: len(rest[0])] = rest[0].encode()
    elif order == "read":
        return os.pread(files[file], 100, 0).rstrip(b"\0").decode()
    else:
        prefix = "ofd-" if order.startswith("ofd-") else ""
        command = {"lock": fcntl.F_SETLK, "wait": fcntl.F_SETLKW, "test": fcntl.F_GETLK}[
            order.removeprefix("ofd-")
        ]
        wanted = _FLOCK.pack(_KINDS[rest[0]], os.SEEK_SET, int(rest[1]), int(rest[2]), 0)
        found = _FLOCK.unpack(fcntl.fcntl(files[file], command + _OFD[prefix], wanted))
        if order.endswith("test"):
            kind, _, start, length, pid = found
            return "free" if kind == fcntl.F_UNLCK else f"{_LETTERS[kind]} {start} {length} {pid}"
    return "done"


def _serve() -> None:
    signal.signal(signal.SIGALRM, lambda *_: (_ for _ in ()).throw(InterruptedError(errno.EINTR, "")))
    files: dict[str, int] = {}
    for line in sys.stdin:
        try:
            answer = _do(files, line.split())
        except OSError as error:
            answer = errno.errorcode[error.errno or 0]
        print(answer, flush=True)


class LockProgram:
    """One process that locks files in a folder. Use it in a `with` block."""

    def __init__(self, folder: Path) -> None:
        self._process = subprocess.Popen(
            [sys.executable, __file__], cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.pid = self._process.pid

    @property
    def output(self) -> int:
        """The descriptor from which the test reads the answers."""
        assert self._process.stdout is not None
        return self._process.stdout.fileno()

    def begin(self, order: str) -> None:
        """Give an order, and return when it is done or waits for a lock."""
        assert self._process.stdin is not None
        self._process.stdin.write(order + "\n")
        self._process.stdin.flush()

    def end(self) -> str:
        """Wait for the end of the order, and return its result."""
        assert self._process.stdout is not None
        return self._process.stdout.readline().strip()

    def do(self, order: str) -> str:
        """Give an order, wait for its end, and return its result."""
        self.begin(order)
        return self.end()

    def wait_blocked(self, limit_s: float = 30.0) -> None:
        """Return when the process sleeps in a call that locks."""
        until_s = time.monotonic() + limit_s
        while not self._is_in_lock_call():
            assert time.monotonic() < until_s, "it does not wait for a lock"
            time.sleep(0.005)

    def _is_in_lock_call(self) -> bool:
        if SHOWS_SYSTEM_CALLS:
            return Path(f"/proc/{self.pid}/syscall").read_text().split()[0] in _IN_LOCK_CALLS
        stack = Path(f"/proc/{self.pid}/stack").read_text()
        return "sys_fcntl" in stack or "sys_flock" in stack

    def kill(self) -> None:
        """Kill the process with SIGKILL."""
        self._process.kill()
        self._process.wait(timeout=30)

    def interrupt(self) -> None:
        """Interrupt the call in which the process waits, by a signal."""
        os.kill(self.pid, signal.SIGALRM)

    def __enter__(self) -> LockProgram:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.kill()
        for stream in (self._process.stdin, self._process.stdout):
            assert stream is not None
            stream.close()


def next_to_answer(programs: Sequence[LockProgram], limit_s: float = 60.0) -> LockProgram:
    """Return the program that ends its order first."""
    outputs = {program.output: program for program in programs}
    ready, _, _ = select.select(list(outputs), (), (), limit_s)
    assert ready, "all wait for each other"
    return outputs[ready[0]]


if __name__ == "__main__":
    _serve()
