"""Tells a program that is held up between two pieces of a write(2) from one whose call has returned."""

from fuse_client import interrupts, threads

_RETURNED_TICKS = 3
"""The kernel needs far less processor time than this to send the next piece."""


class WriterWatch:
    """Watches the thread that has sent a WRITE; 0 stands for a hidden one."""

    def __init__(self, thread: int) -> None:
        self._thread = thread
        self._first_ticks: int | None = None

    def is_writing(self) -> bool:
        """False if the thread has ended, computes, or sleeps for something else than this mount."""
        if not self._thread:
            threads.note_hidden("other mounts wait longer for the end of an append")
            return True
        if not (fields := threads.stat_fields(self._thread)):
            return False
        state, ticks = fields[0], int(fields[11]) + int(fields[12])  # utime and stime
        if self._first_ticks is None:
            self._first_ticks = ticks
        if ticks >= self._first_ticks + _RETURNED_TICKS:
            return False
        # In this order: a thread queues its request before it sleeps.
        return state in (b"R", b"D") or interrupts.may_have_write(self._thread)
