"""Decides whether a signal ends a call (open, read, ...) of a program that waits for the reply.

Few programs expect EINTR from a file system. So most signals, such as those of timers, do not end a call.
Only signals that ask the program to end (^C, kill) do:

- The program does not handle the signal and is killed: the call ends at once.
- The program handles the signal: a call that changes nothing ends after END_AFTER_S. A change continues,
  because the program would take EINTR for "not done" and repeat the change.
- /proc hides the program, and so the signal: a call that changes nothing ends after HIDDEN_END_AFTER_S.

The pyfuse3 handler of an ended call runs on until it is done. But it sends no new change to the master
(CallerGoneError), because the kernel may already let other programs change the same file or directory. The
kernel discards the handler's reply, so the reply must not count as a lookup or an open file (`check_heard`).
"""

import errno
import signal
from collections.abc import Callable
from contextvars import ContextVar

import trio
from pyfuse3 import FUSEError

from fuse_client import native, threads
from fuse_client.opcodes import CHANGES, RESENT, Opcode

END_AFTER_S = 1.0
HIDDEN_END_AFTER_S = 60.0
"""Longer than a failover and a call's default deadline. A killed program must not wait for ever."""
_FIRST_LOOK_S = 0.02  # most calls have ended by then
_LOOK_MAX_S = 0.25
_ENDING = (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM)

# The request that each pyfuse3 worker handles: `unique`, the caller's thread id, the opcode.
_running: dict[trio.lowlevel.Task, tuple[int, int, int]] = {}
_abandoned: set[trio.lowlevel.Task] = set()  # workers whose request was answered with EINTR
_direct_writes: set[trio.lowlevel.Task] = set()
task_request = ContextVar("task_request", default=0)  # `unique` of the request that a task handles


def begin() -> trio.lowlevel.Task:
    """Note which request the current worker handles. Call this before the handler's first await."""
    task = trio.lowlevel.current_task()
    if native.requests is not None:
        request = _running[task] = native.requests.caller()
        if request[0]:  # else pyfuse3 calls a second handler for the same request
            task_request.set(request[0])
    return task


def current_request() -> int:
    """The number of the request that the caller works for. It stays the same if the request is sent again."""
    return 0 if native.requests is None else native.requests.offered() or task_request.get() & ~RESENT


def end(task: trio.lowlevel.Task) -> None:
    """The worker has handled its request."""
    _running.pop(task, None)
    _abandoned.discard(task)
    _direct_writes.discard(task)


def note_direct_write() -> None:
    """The current worker writes for a program with O_DIRECT, and not for the kernel's cache."""
    _direct_writes.add(trio.lowlevel.current_task())


def caller_thread() -> int:
    """The thread whose request the current worker handles; 0 if that is not known."""
    return _running.get(trio.lowlevel.current_task(), (0, 0, 0))[1]


def may_have_write(thread: int) -> bool:
    """Whether a WRITE of this thread is being handled, or may be among the queued requests."""
    if any(request[1:] == (thread, Opcode.WRITE) for request in _running.values()):
        return True
    return native.requests is not None and bool(native.requests.is_queued())


def is_any_running() -> bool:
    """Whether any pyfuse3 handler is at work."""
    return bool(_running)


def is_alone() -> bool:
    """Whether the current task is the only pyfuse3 handler at work. False without the extension."""
    return len(_running) == 1 and trio.lowlevel.current_task() in _running


def is_heard() -> bool:
    """Whether the caller still waits for the reply of the current handler."""
    return not _abandoned or trio.lowlevel.current_task() not in _abandoned


def check_heard() -> None:
    """Raise FUSEError(EINTR) if the caller is gone. Call this before you count a lookup or an open file."""
    if not is_heard():
        raise FUSEError(errno.EINTR)


async def interrupt(unique: int) -> None:
    """A signal reached the caller of a request that pyfuse3 handles: answer EINTR if it ends the call."""
    asked = next((each for each in _running.items() if each[1][0] == unique), None)
    if asked is None:
        return  # already answered
    task, request = asked
    _, thread, opcode = request
    repeats = opcode not in CHANGES
    if await ends_call(thread, lambda: _running.get(task) == request, may_be_repeated=repeats):
        _abandoned.add(task)
        native.requests.answer(unique, errno.EINTR, b"")


def release_dead_callers(old: set[int]) -> set[int]:
    """Answer those of the `old` requests whose callers are dying. Returns `old` for the next call.

    The kernel sends no interrupt for direct I/O, nor for the closes of a process that is exiting.
    """
    waiting = set()
    for task, (unique, thread, opcode) in _running.items():
        if task not in _abandoned and (opcode in (Opcode.FLUSH, Opcode.READ) or task in _direct_writes):
            waiting.add(unique)
            if unique in old and threads.is_dying(thread):
                _abandoned.add(task)
                native.requests.answer(unique, errno.EINTR, b"")
    return waiting


async def ends_call(thread: int, is_running: Callable[[], bool], *, may_be_repeated: bool) -> bool:
    """Wait until a pending signal must end the thread's call (True), or the call has ended (False)."""
    begun_s = trio.current_time()
    pause_s = _FIRST_LOOK_S
    while True:
        await trio.sleep(pause_s)
        if not is_running():
            return False
        pending = _pending_signals(thread)
        if pending is None and pause_s == _FIRST_LOOK_S:
            threads.note_hidden(f"no signal ends a waiting call within {HIDDEN_END_AFTER_S:.0f} s")
        killed, ending = pending or (False, True)
        end_s = begun_s + (END_AFTER_S if pending else HIDDEN_END_AFTER_S)
        if killed or (ending and may_be_repeated and trio.current_time() >= end_s):
            return True
        pause_s = min(2 * pause_s, _LOOK_MAX_S)


def _pending_signals(thread: int) -> tuple[bool, bool] | None:
    """Whether SIGKILL is pending, and whether any signal is that ends programs. None for a hidden thread."""
    status = threads.read(thread, "status")
    if status is None:
        return None
    lines = status.decode("ascii", "replace").splitlines()
    sets = {
        name: int(value, 16) for name, _, value in (line.partition(":") for line in lines) if name in _SETS
    }
    pending = (sets["SigPnd"] | sets["ShdPnd"]) & ~sets["SigBlk"]
    # When a program does not handle a fatal signal, the kernel sends SIGKILL to each of its threads.
    killed = bool(pending & _bit(signal.SIGKILL))
    return killed, killed or any(pending & _bit(number) for number in _ENDING)


_SETS = ("SigPnd", "ShdPnd", "SigBlk")


def _bit(number: int) -> int:
    return 1 << (number - 1)
