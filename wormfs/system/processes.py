"""Processes of this machine. Recognises another process that got the same process id later.

A process is known by its id and its start time (field 22 of /proc/PID/stat, proc(5)): the pair is
never given twice between two boots. A zombie counts as gone: nobody may be there to reap it.
"""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from wormfs.core.errors import DeadlineError, NotPermittedError
from wormfs.system import linux

_POLL_S = 0.02


@dataclass(frozen=True, slots=True)
class Process:
    """One running process; `start_ticks` are clock ticks since boot."""

    pid: int
    start_ticks: int

    @property
    def running(self) -> bool:
        """Whether this very process is still there and no zombie."""
        found = find_process(self.pid)
        return found is not None and found.start_ticks == self.start_ticks

    def send(self, number: signal.Signals) -> None:
        """Send a signal, unless the process is gone. A pidfd keeps the id from being reused meanwhile.

        Raises NotPermittedError when it runs as another user.
        """
        try:
            descriptor = linux.pidfd_open(self.pid)
        except ProcessLookupError:
            return
        try:
            if self.running:
                linux.pidfd_send_signal(descriptor, number)
        except ProcessLookupError:
            pass
        except PermissionError:
            raise NotPermittedError(f"process {self.pid} is another user's: be that user, or root") from None
        finally:
            os.close(descriptor)

    def wait_gone(self, timeout_s: float) -> bool:
        """Wait until it ended; False when it still runs after `timeout_s`."""
        return _wait_while(lambda: self.running, timeout_s)

    def wait_released(self, timeout_s: float) -> bool:
        """As `wait_gone`, for all threads. Until the last has ended, the files of a zombie stay locked."""
        return _wait_while(self._has_threads, timeout_s)

    def _has_threads(self) -> bool:
        fields = _stat_fields(self.pid)
        if not fields or int(fields[19]) != self.start_ticks:
            return False
        return fields[0] not in {"Z", "X"} or int(fields[17]) > 1

    def end(self, *, timeout_s: float, kill: bool = False) -> None:
        """SIGTERM (or at once SIGKILL), then SIGKILL after `timeout_s`; waits until it is gone.

        Raises DeadlineError when even SIGKILL does not end it within 10 s (stuck in the kernel).
        """
        if not kill:
            self.send(signal.SIGTERM)
            if self.wait_gone(timeout_s):
                return
        self.send(signal.SIGKILL)
        if not self.wait_gone(10):
            raise DeadlineError(f"process {self.pid} does not end, not even by SIGKILL; look at its stack")


def _wait_while(holds: Callable[[], bool], timeout_s: float) -> bool:
    deadline = time.monotonic() + timeout_s
    while holds():
        if time.monotonic() >= deadline:
            return False
        time.sleep(_POLL_S)
    return True


def _stat_fields(pid: int) -> list[str] | None:
    try:
        text = Path(f"/proc/{pid}/stat").read_text(encoding="ascii", errors="replace")
    except FileNotFoundError, ProcessLookupError:
        return None
    return text[text.rindex(")") + 2 :].split()  # the name, in brackets, may hold anything


def find_process(pid: int) -> Process | None:
    """The process that has this id now; None when there is none but a zombie."""
    fields = _stat_fields(pid)
    if fields is None or fields[0] in {"Z", "X"}:
        return None
    return Process(pid, int(fields[19]))


def start_ticks_of(pid: int) -> int | None:
    """The start time of the process that has this id now, also of a zombie. None if it is not known."""
    try:
        fields = _stat_fields(pid)
    except OSError:  # no descriptor is free, or /proc hides other users' processes
        return None
    return int(fields[19]) if fields else None


def parent_of(pid: int) -> int:
    """The id of a process's parent; 0 if it is not known."""
    fields = _stat_fields(pid)
    return int(fields[1]) if fields else 0


def exit_code_of(child: int) -> int | None:
    """As Popen.poll, but the child is not reaped, and counts as ended when its main thread has."""
    if ended := os.waitid(os.P_PID, child, os.WEXITED | os.WNOHANG | os.WNOWAIT):
        return ended.si_status if ended.si_code == os.CLD_EXITED else -ended.si_status
    fields = _stat_fields(child)
    if fields is None or int(fields[1]) != os.getpid():  # /proc is that of another PID namespace
        return None
    return os.waitstatus_to_exitcode(int(fields[49])) if fields[0] == "Z" else None


def command_line(pid: int) -> list[str]:
    """The arguments the process was started with; empty when it is gone."""
    try:
        raw = Path(f"/proc/{pid}/cmdline").read_bytes()
    except FileNotFoundError, ProcessLookupError:
        return []
    return [os.fsdecode(part) for part in raw.split(b"\0")[:-1]]


def resident_bytes(pid: int) -> int:
    """Resident memory of a process; 0 when it is gone."""
    try:
        pages = int(Path(f"/proc/{pid}/statm").read_text(encoding="ascii").split()[1])
    except FileNotFoundError, ProcessLookupError:
        return 0
    return pages * os.sysconf("SC_PAGE_SIZE")


def spawn_detached(command: Sequence[str], log: Path, environment: Mapping[str, str]) -> int:
    """Start a process of its own session, its output appended to `log`; its process id.

    It outlives us and our terminal: no controlling terminal, nothing on standard input.
    """
    with log.open("ab") as output:
        child = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            cwd="/",
            env=dict(environment),
            start_new_session=True,
        )
    child.returncode = 0  # detached on purpose: its end is watched by process id, not by this object
    return child.pid


def run_shell(line: str, every_s: float, meanwhile: Callable[[], object]) -> int:
    """Run a shell command with its output on standard error, and call `meanwhile`. Returns its exit code."""
    with subprocess.Popen(line, shell=True, stdout=sys.stderr) as process:
        while True:
            try:
                return process.wait(every_s)
            except subprocess.TimeoutExpired:
                meanwhile()


def current_umask() -> int:
    """The umask of this process. os.umask would have to change it, which other threads could notice."""
    lines = Path("/proc/self/status").read_bytes().splitlines()
    return next(int(line.split()[1], 8) for line in lines if line.startswith(b"Umask:"))
