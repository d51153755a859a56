"""One etcd process that outlives the node which started it: found, started, signalled, awaited.

It need not be our child: we wait for its end with a pidfd.

Its log file is kept short, and read for why the member died.

Its database is kept in the page cache. etcd maps the file, and faults it in page by page. It does that under
a lock when it hashes its keys or defragments, so with a cold file it answers nobody for seconds. If it is the
leader, the master's lease expires meanwhile.
"""

import json
import logging
import os
import re
import shutil
import signal
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import trio

from wormfs.system import linux
from wormfs.system.page_cache import ReadAhead
from wormfs.system.processes import Process, command_line, spawn_detached, start_ticks_of
from wormfs.system.worker import NodeWorker

LOG_BYTES = 16 << 20
_TAIL_BYTES = 16 << 10
_SHOWN_LINES = 3
_SHOWN_CHARACTERS = 300
_REMOVED = "permanently removed from the cluster"
_ADVICE = {
    "no space left on device": "free some space on the file system of {folder}",
    "address already in use": "another process listens there: end it, or choose another address",
    "invalid downgrade": "this etcd is older than the cluster's: name a newer one in metadata.binary",
}
_CRASH_BYTES = 1 << 20  # a crash prints the stacks of all goroutines after its cause
_PANIC = re.compile(r'panic: |fatal error: |{"level":"panic"')
_OF_DATA = re.compile(
    r"\b(wal|walpb|snap|snapshot|crc|checksum|corrupt\w*|database|backend|bolt|mvcc|proto|unmarshal|EOF)\b",
    re.I,
)
_OF_MACHINE = re.compile(
    "no space left|quota exceeded|read-only file system|permission denied|not permitted|too many open files"
    "|out of memory|cannot allocate|newosproc|already in use|already locked|downgrade"
)
LOOK_S = 2.0
log = logging.getLogger(__name__)


class EtcdProcess(Process):
    """A process that is, or was, an etcd member."""

    __slots__ = ()

    def send(self, number: signal.Signals) -> None:
        """Signal it, unless it is gone. A node without a free descriptor goes on all the same."""
        with suppress(OSError):
            super().send(number)

    async def wait(self) -> str:
        """Wait until the process ends; returns how, in words.

        Of processes that are not our children only the end is known.
        """
        try:
            descriptor = linux.pidfd_open(self.pid)
        except OSError:
            return "it was gone"
        try:
            if start_ticks_of(self.pid) != self.start_ticks:  # checked after the open: ids are reused
                return "it was gone"
            await trio.lowlevel.wait_readable(descriptor)
            return _reap(descriptor)
        finally:
            os.close(descriptor)

    def arguments(self) -> list[str]:
        """The process's command line; empty when it is gone."""
        return command_line(self.pid)


def _reap(descriptor: int) -> str:
    try:
        ended = os.waitid(linux.P_PIDFD, descriptor, os.WEXITED | os.WNOHANG)
    except ChildProcessError:
        return "it ended"  # not our child: only its parent learns how
    if ended is None:
        return "it ended"
    if ended.si_code == os.CLD_EXITED:
        return f"exit code {ended.si_status}"
    return f"signal {ended.si_status}"


def start(command: Sequence[str], log_file: Path, environment: Mapping[str, str]) -> EtcdProcess:
    """Start etcd in a session of its own, its output appended to `log_file`. Raises OSError."""
    pid = spawn_detached(command, log_file, environment)
    return EtcdProcess(pid, start_ticks_of(pid) or -1)


def record(file: Path, process: EtcdProcess) -> None:
    """Store which process runs, for `find_running` of the next node. Raises OSError."""
    new = file.with_name(f".{file.name}.new")
    new.write_text(f"{process.pid} {process.start_ticks}\n", encoding="ascii")
    new.rename(file)


def find_running(file: Path, data_argument: str) -> EtcdProcess | None:
    """The etcd that has `data_argument` on its command line: the recorded one, else any of this user's.

    The search closes the gap between the start of a process and its record.
    """
    with suppress(OSError, ValueError):
        pid, ticks = map(int, file.read_text(encoding="ascii").split())
        if _is_member(recorded := EtcdProcess(pid, ticks), data_argument):
            return recorded
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(OSError):  # it has ended, or /proc hides other users' processes
            process = EtcdProcess(pid, start_ticks_of(pid) or -1)
            if _is_member(process, data_argument) and Path(f"/proc/{pid}").stat().st_uid == os.geteuid():
                return process
    return None


def _is_member(process: EtcdProcess, data_argument: str) -> bool:
    arguments = process.arguments()  # of a zombie: none
    return (
        bool(arguments)
        and "etcd" in Path(arguments[0]).name
        and data_argument in arguments[1:]
        and process.running
    )


def bound(log_file: Path, limit_bytes: int = LOG_BYTES) -> None:
    """Copy a log over its limit to a file `.old`, then empty it; etcd goes on appending to it.

    Lines that etcd writes in between are lost. Errors of the disk are ignored: other code reports them.
    """
    try:
        if log_file.stat().st_size > limit_bytes:
            try:
                shutil.copyfile(log_file, log_file.with_name(f"{log_file.name}.old"))
            finally:
                os.truncate(log_file, 0)
    except OSError:
        pass


def length(log_file: Path) -> int:
    """The log's length in bytes; 0 when there is no log."""
    try:
        return log_file.stat().st_size
    except OSError:
        return 0


def says_removed(log_file: Path, since: int = 0) -> bool:
    """True if the member ended because it was removed from the cluster for good."""
    try:
        return any(_REMOVED in line for line in _tail(log_file, since))
    except OSError:
        return False


def damage(log_file: Path, since: int = 0) -> str:
    """The words with which the member died, if they point at its data and not at its machine; else empty."""
    try:
        lines = _tail(log_file, since, _CRASH_BYTES)
    except OSError:
        return ""
    for line in lines:
        if _PANIC.match(line) or (line.startswith('{"level":"fatal"') and _OF_DATA.search(_complaint(line))):
            said = _complaint(line) or line
            return "" if _OF_MACHINE.search(said) else said[:_SHOWN_CHARACTERS]
    return ""


def last_words(log_file: Path, since: int = 0) -> str:
    """The last warnings and errors behind offset `since`, in one line, with what to do where we know."""
    try:
        lines = _tail(log_file, since)
    except OSError as error:
        return f"its log cannot be read: {error.strerror}"
    worst = [text for line in lines if (text := _complaint(line))]
    said = worst[-_SHOWN_LINES:] or [line.strip() for line in lines if line.strip()][-1:]
    advice = [
        text.format(folder=log_file.parent) for sign, text in _ADVICE.items() if any(sign in w for w in worst)
    ]
    return "; ".join([*(text[:_SHOWN_CHARACTERS] for text in said), *advice]) or "its log says nothing"


def _tail(log_file: Path, since: int, most_bytes: int = _TAIL_BYTES) -> list[str]:
    with log_file.open("rb") as log:
        end = log.seek(0, os.SEEK_END)
        log.seek(max(0, end - most_bytes, since if since <= end else 0))  # shorter: it was emptied since
        return log.read().decode(errors="replace").splitlines()


def _complaint(line: str) -> str:
    """A line of zap's JSON from warning up, short; '' for all else."""
    try:
        fields = json.loads(line)
        if fields["level"] in ("debug", "info"):
            return ""
        return ": ".join(str(fields[name]) for name in ("msg", "error") if fields.get(name))
    except ValueError, KeyError, TypeError:
        return ""


async def keep_cached(data: Path) -> None:
    """Work until cancelled. `data`: the member's data directory."""
    ahead = ReadAhead()

    def files() -> Iterator[int]:
        with (data / "member/snap/db").open("rb", buffering=0) as file:  # a defragmentation replaces it
            yield file.fileno()

    async def look() -> None:
        await trio.to_thread.run_sync(ahead.look, files(), abandon_on_cancel=True)

    await NodeWorker("etcd-cache", "reads the etcd member's database into memory", log).run(look, LOOK_S)
