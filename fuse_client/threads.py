"""What /proc says about threads of this process, and about threads that wait for a reply of the mount.

A caller outside the mount's PID namespace has the id 0, and /proc may hide others (hidepid, ptrace rules).
Each user of this module has a safe answer for such a *hidden* caller, and calls `note_hidden`.
"""

import logging
import math
import os
import signal
import time
from collections import Counter
from pathlib import Path

import trio

# System calls that resolve a path without a directory's lock: the stat, access and readlink families, chdir
# and execve. Then openat, which takes the lock only with O_CREAT.
_READING_CALLS, _OPENAT = {
    "x86_64": (frozenset((4, 5, 6, 21, 59, 80, 89, 262, 267, 269, 332, 439)), 257),
    "aarch64": (frozenset((48, 49, 78, 79, 80, 221, 291, 439)), 56),
}.get(os.uname().machine, (frozenset(), None))
# read, pread64, readv, preadv
_READS = {"x86_64": (0, 17, 19, 295), "aarch64": (63, 67, 65, 69)}.get(os.uname().machine, ())
_WRITEV = {"x86_64": b"20", "aarch64": b"66"}.get(os.uname().machine)
_CAP_FOWNER = 1 << 3
_PF_EXITING = 4
_MAPS_S = 1.0  # a page fault that waits for the mount can block the list of mappings
_WARN_AGAIN_S = 3600.0

_log = logging.getLogger(__name__)
_warned_s: dict[str, float] = {}
hidden_callers: Counter[str] = Counter()
"""How often the mount had to do without /proc, by the consequence."""


def note_hidden(consequence: str) -> None:
    """Count a decision for a hidden caller, and warn of it now and then."""
    hidden_callers[consequence] += 1
    if time.monotonic() >= _warned_s.get(consequence, -math.inf) + _WARN_AGAIN_S:
        _warned_s[consequence] = time.monotonic()
        _log.warning(
            "this mount cannot see a calling program in /proc, so %s; run the mount in its callers' PID "
            "namespace (Docker: --pid host --cap-add SYS_PTRACE; Kubernetes: hostPID)",
            consequence,
        )


def read(thread: int, name: str) -> bytes | None:
    """A caller's file in /proc. None if it is hidden."""
    try:
        if os.readlink("/proc/self") != str(os.getpid()):
            return None  # /proc is that of another PID namespace, where this id is another thread's
        return Path(f"/proc/{thread}/{name}").read_bytes()
    except OSError:
        return None


def is_blocked(thread: int) -> bool:
    """Whether a thread of this process waits for a lock of the kernel within an invalidation.

    That is state D (see proc(5)) in writev(2). A page fault before that call has the same state.
    """
    folder = Path(f"/proc/self/task/{thread}")
    try:
        call = (folder / "syscall").read_bytes().partition(b" ")[0]
    except OSError:  # this kernel does not tell
        call = None
    if None not in (call, _WRITEV) and call != _WRITEV:
        return False
    try:
        return (folder / "stat").read_bytes().rpartition(b")")[2].split()[0] == b"D"
    except OSError:
        return False


def stat_fields(thread: int) -> list[bytes]:
    """A caller's stat from field 3 on, see proc(5). Empty if it is hidden, or has ended."""
    return (read(thread, "stat") or b"").rpartition(b")")[2].split()


def is_dying(thread: int) -> bool:
    """Whether a thread is exiting, or has SIGKILL pending: fields 9 and 31 of its stat, see proc(5)."""
    if not (fields := stat_fields(thread)):
        return False
    return bool(int(fields[6]) & _PF_EXITING or int(fields[28]) >> (signal.SIGKILL - 1) & 1)


def system_call(thread: int) -> list[int] | None:
    """The number and the arguments of the system call in which a thread sleeps.

    None while the thread runs. Empty if it is in no system call, or if this process may not see that.
    """
    words = (read(thread, "syscall") or b"").split()
    if words == [b"running"]:
        return None
    return [int(word, 0) for word in words[:7]] if len(words) > 7 else []


def locks_no_directory(thread: int) -> bool:
    """True if a thread is certainly in a system call that does not lock a directory for a change."""
    call = system_call(thread)
    if call == []:
        note_hidden("in a busy directory it may briefly find a name that another mount has removed")
    if not call:
        return False
    return call[0] in _READING_CALLS or (call[0] == _OPENAT and not call[3] & os.O_CREAT)


async def may_map(thread: int, inode: int) -> bool:
    """Whether a thread's READ may come from a shared mapping of the inode. True if /proc does not tell."""
    number = (read(thread, "syscall") or b"").partition(b" ")[0]
    if not thread or number == b"-1":  # in no system call, as in a page fault
        return True
    if number.isdigit() and int(number) in _READS:
        return False
    with trio.move_on_after(_MAPS_S):
        return await trio.to_thread.run_sync(_has_shared_mapping, thread, inode, abandon_on_cancel=True)
    return True


def _has_shared_mapping(thread: int, inode: int) -> bool:
    maps = read(thread, "maps")
    if maps is None:
        return True
    fields = (line.split(maxsplit=5) for line in maps.splitlines())
    return any(each[1].endswith(b"s") and int(each[4]) == inode for each in fields)


def groups(thread: int) -> list[int] | None:
    """The supplementary groups of a thread. None if it is hidden."""
    status = read(thread, "status")
    if status is None:
        return None
    return [int(word) for word in status.partition(b"\nGroups:")[2].partition(b"\n")[0].split()]


def overrides_owner(thread: int, uid: int) -> bool:
    """Whether a thread may act as this owner: it has CAP_FOWNER, in a user namespace that has the uid."""
    status, uid_map = read(thread, "status"), read(thread, "uid_map")
    if status is None or uid_map is None:
        note_hidden("only root and a file's owner may set its ACL")
        return False
    ranges = [map(int, line.split()) for line in uid_map.splitlines()]
    effective = int(status.partition(b"\nCapEff:")[2].split()[0], 16)
    return bool(effective & _CAP_FOWNER) and any(first <= uid < first + count for _, first, count in ranges)
