"""Tells whether a thread waits for a disk that works, or hangs."""

import threading
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from wormfs.system import block_devices

_waiting: set[int] = set()


@contextmanager
def waiting_for_helper() -> Iterator[None]:
    """In this block the thread waits for another one, which uses a disk. The kernel cannot know that."""
    thread = threading.get_ident()
    is_outermost = thread not in _waiting
    _waiting.add(thread)
    try:
        yield
    finally:
        if is_outermost:
            _waiting.discard(thread)


class DiskWaitWatch:
    """Watches the thread that made it, from another thread. It never waits for a disk itself."""

    def __init__(self) -> None:
        self._thread = threading.get_ident()
        self._status = Path(f"/proc/self/task/{threading.get_native_id()}/status")
        self._switches: bytes | None = None
        self._completed: dict[int, block_devices.Completed | None] = {}

    def forget(self) -> None:
        """The next look has no earlier one to compare with."""
        self._switches, self._completed = None, {}

    def makes_progress(self, devices: Collection[int]) -> bool:
        """Whether the thread waits for a disk now, and its disks have worked since the last look.

        `devices`: st_dev of those that it uses.
        """
        status: dict[bytes, bytes] = {}
        with suppress(OSError):
            status = dict(line.partition(b":\t")[::2] for line in self._status.read_bytes().splitlines())
        switches, self._switches = self._switches, status.get(b"voluntary_ctxt_switches")
        before, self._completed = self._completed, {each: block_devices.completed(each) for each in devices}
        is_in_kernel = status.get(b"State", b"").startswith(b"D")
        if is_in_kernel and switches not in (None, self._switches):
            return True  # one wait has ended, and this is another one
        working = {each for each, now in self._completed.items() if before.get(each, now) != now}
        is_stuck = any(block_devices.in_flight(each) for each in devices if each not in working)
        return (is_in_kernel or self._thread in _waiting) and bool(working) and not is_stuck
