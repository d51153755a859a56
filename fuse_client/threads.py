"""What /proc says about threads of this process, and about threads that wait for a reply of the mount."""

import os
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
_CAP_FOWNER = 1 << 3
_MAPS_S = 1.0  # a page fault that waits for the mount can block the list of mappings


def is_blocked(thread: int) -> bool:
    """Whether a thread of this process waits in the kernel for a lock: state D, see proc(5)."""
    try:
        stat = Path(f"/proc/self/task/{thread}/stat").read_bytes()
    except OSError:
        return False
    return stat.rpartition(b")")[2].split()[0] == b"D"


def system_call(thread: int) -> list[int] | None:
    """The number and the arguments of the system call in which a thread sleeps.

    None while the thread runs. Empty if it is in no system call, or if this process may not see that.
    """
    try:
        words = Path(f"/proc/{thread}/syscall").read_text(encoding="ascii").split()
    except OSError:
        return []
    if words == ["running"]:
        return None
    return [int(word, 0) for word in words[:7]] if len(words) > 7 else []


def locks_no_directory(thread: int) -> bool:
    """True if a thread is certainly in a system call that does not lock a directory for a change."""
    call = system_call(thread)
    if not call:
        return False
    return call[0] in _READING_CALLS or (call[0] == _OPENAT and not call[3] & os.O_CREAT)


async def may_map(thread: int, inode: int) -> bool:
    """Whether a thread's READ may come from a shared mapping of the inode. True if /proc does not tell."""
    call = system_call(thread)
    if call == []:  # as in a page fault
        return True
    if call and call[0] in _READS:
        return False
    with trio.move_on_after(_MAPS_S):
        return await trio.to_thread.run_sync(_has_shared_mapping, thread, inode, abandon_on_cancel=True)
    return True


def _has_shared_mapping(thread: int, inode: int) -> bool:
    try:
        lines = Path(f"/proc/{thread}/maps").read_bytes().splitlines()
    except OSError:
        return True
    fields = (line.split(maxsplit=5) for line in lines)
    return any(each[1].endswith(b"s") and int(each[4]) == inode for each in fields)


def groups(thread: int) -> list[int]:
    """The supplementary groups of a thread; none if this process cannot see the thread."""
    try:
        status = Path(f"/proc/{thread}/status").read_bytes()
    except OSError:
        return []
    return [int(word) for word in status.partition(b"\nGroups:")[2].partition(b"\n")[0].split()]


def overrides_owner(thread: int, uid: int) -> bool:
    """Whether a thread may act as this owner: it has CAP_FOWNER, in a user namespace that has the uid."""
    try:
        status = Path(f"/proc/{thread}/status").read_bytes()
        ranges = [
            map(int, line.split()) for line in Path(f"/proc/{thread}/uid_map").read_bytes().splitlines()
        ]
    except OSError:
        return False
    effective = int(status.partition(b"\nCapEff:")[2].split()[0], 16)
    return bool(effective & _CAP_FOWNER) and any(first <= uid < first + count for _, first, count in ranges)
