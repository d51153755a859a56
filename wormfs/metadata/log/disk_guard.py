"""Lets the metadata give up a disk that hangs, if another disk with a copy of the log works.

A thread cannot leave a system call on a frozen disk. So a helper thread makes the call, and the caller waits
for it. When the call is late, test syncs decide: the disk hangs if its device completes no write for HANG_S,
while another copy's disk answers at the beginning and at the end of that time. A busy disk completes writes,
and a loaded machine or a stalled controller delays both tests.

With all copies on one device there is no disk to go on with, and calls are made directly.
"""

import errno
import logging
import os
import tempfile
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import Any, TypeVar

import trio

from wormfs.system import block_devices
from wormfs.system.disk_waits import waiting_for_helper
from wormfs.system.durable import fsync_folder
from wormfs.system.waits import Latch

LOOK_S = 0.1
"""Times are counted in looks, so that a pause of this process does not add to them."""
HANG_S = 0.7
"""A master that waits much longer loses its lease in etcd."""
HANG_WITHOUT_COUNTERS_S = 3.0
_TEST_AGAIN_S = 0.5
T = TypeVar("T")
logger = logging.getLogger(__name__)


class DiskHangError(OSError):
    """The disk was given up. The call may still take effect, until `DiskGuard.hangs` is false again."""

    def __init__(self, disk: Path) -> None:
        super().__init__(errno.ETIMEDOUT, f"{disk} does not answer")


class _Job:
    """Calls that one helper makes in turn. A result is what a call returned, or the error that it raised."""

    __slots__ = ("calls", "ended", "results")

    def __init__(self, calls: Sequence[Callable[[], object]]) -> None:
        self.calls = calls
        self.results: list[Any] = []
        self.ended = Latch()


class _Helpers:
    """A thread for each job that runs; idle ones are used again."""

    def __init__(self) -> None:
        self.lock = threading.Lock()  # for `calls` and `results` of all jobs
        self._idle: list[SimpleQueue[_Job | None]] = []
        self._is_closed = False

    def start(self, *calls: Callable[[], object]) -> _Job:
        try:
            jobs = self._idle.pop()
        except IndexError:
            jobs = SimpleQueue()
            threading.Thread(target=self._work, args=(jobs,), name="metadata disk", daemon=True).start()
        job = _Job(calls)
        jobs.put(job)
        return job

    def close(self) -> None:
        with self.lock, suppress(IndexError):  # `start` takes no lock
            self._is_closed = True
            while self._idle:
                self._idle.pop().put(None)

    def _work(self, jobs: SimpleQueue[_Job | None]) -> None:
        while job := jobs.get():
            while len(job.results) < len(job.calls):
                result = _result_of(job.calls[len(job.results)])
                with self.lock:
                    job.results.append(result)
            with self.lock:
                if self._is_closed:
                    jobs.put(None)
                else:
                    self._idle.append(jobs)
            job.ended.set()
            del job, result


def _result_of(call: Callable[[], object]) -> object:
    try:
        return call()
    except Exception as error:
        return error


def touch(disk: Path) -> None:
    """Change nothing that matters, but wait as any write does while the file system is frozen."""
    with suppress(OSError):
        os.utime(disk)


def _test(disk: Path) -> None:
    try:
        with tempfile.TemporaryFile(dir=disk, buffering=0) as file:
            file.write(b"test")
            os.fsync(file.fileno())
    except OSError:  # a full disk may answer, too
        touch(disk)
        fsync_folder(disk)


def wait_for_sync(disk: Path) -> None:
    """Return when the disk has completed or refused a write."""
    with suppress(OSError):
        _test(disk)


class _Trial:
    """Test syncs on a disk that may hang, and on the others."""

    def __init__(self, helpers: _Helpers, disk: Path, device: int, others: Sequence[Path]) -> None:
        self.test = helpers.start(partial(_test, disk))
        self._helpers = helpers
        self._others = self._start_tests(others)
        self._again: dict[Path, _Job] = {}  # of the others, shortly before the verdict
        self._device = device
        self._writes = self._count_writes()
        self._looks = self._unanswered_looks = self._still_looks = 0

    def _start_tests(self, disks: Sequence[Path]) -> dict[Path, _Job]:
        return {disk: self._helpers.start(partial(_test, disk)) for disk in disks}

    def _count_writes(self) -> int | None:
        found = block_devices.completed(self._device)
        return None if found is None else found.writes

    @property
    def is_over(self) -> bool:
        have_ended = all(job.ended.is_set for job in (self.test, *self._others.values()))
        return have_ended and self._looks * LOOK_S >= _TEST_AGAIN_S

    def shows_hang(self, others: Sequence[Path]) -> bool:
        """One look. `others`: the disks that could be gone on with now."""
        self._looks += 1
        before, self._writes = self._writes, self._count_writes()
        is_answered = _has_answer(self._others, others)
        self._unanswered_looks += not is_answered
        self._still_looks = self._still_looks + 1 if is_answered and before == self._writes else 0
        limit_s = HANG_WITHOUT_COUNTERS_S if self._writes is None else HANG_S
        looks = max(round(limit_s / LOOK_S), 2 * self._unanswered_looks)
        if self._still_looks == looks - 1 and not self.test.ended.is_set:
            self._again = self._start_tests(others)
        return not self.test.ended.is_set and self._still_looks >= looks and _has_answer(self._again, others)


def _has_answer(tests: Mapping[Path, _Job], disks: Sequence[Path]) -> bool:
    return any(job.results == [None] for disk, job in tests.items() if disk in disks)


class DiskGuard:
    """Thread safe."""

    def __init__(self) -> None:
        self._helpers = _Helpers()
        self._devices: Mapping[Path, int] = {}
        self._is_spread = False
        self._left: list[tuple[int, _Job]] = []  # device, and a job there that nobody waits for

    def set_copies(self, devices: Mapping[Path, int]) -> None:
        """The disks with a current copy of the log, and their devices."""
        self._devices, self._is_spread = devices, len(set(devices.values())) > 1

    def set_candidates(self, disks: Iterable[Path]) -> None:
        """As `set_copies`, while the log is being opened: the disks that it could go on with."""
        self.set_copies({disk: self._device(disk) for disk in disks})

    def renewed(self) -> DiskGuard:
        """Close this guard, and return one for another log on the same disks, which knows those that hang."""
        self.close()
        guard = DiskGuard()
        guard._left = self._left[:]
        return guard

    def close(self) -> None:
        """End the idle threads."""
        self._helpers.close()

    def hangs(self, disk: Path) -> bool:
        """Whether a call that was given up is still running there. Then all further calls fail at once."""
        return bool(self._left) and bool(self._left_on(self._device(disk)))

    def others(self, disk: Path) -> list[Path]:
        """Copies on other devices that do not hang."""
        device = self._device(disk)
        return [each for each, other in self._devices.items() if other != device and not self.hangs(each)]

    def call(self, disk: Path, function: Callable[..., T], *arguments: object) -> T:
        """Call a function that uses this disk. Raises DiskHangError, and what the function raises."""
        return self.call_on([disk], function, *arguments)

    def call_on(self, disks: Sequence[Path], function: Callable[..., T], *arguments: object) -> T:
        """As `call`, for a function that uses several disks."""
        if not self._guards(disks):
            return function(*arguments)
        result: T = self._run([disks], [partial(function, *arguments)])[0]
        if isinstance(result, Exception):
            raise result
        return result

    async def in_thread(self, disks: Sequence[Path], function: Callable[..., T], *arguments: object) -> T:
        """As `call_on`, while the event loop goes on."""
        return await trio.to_thread.run_sync(partial(self.call_on, disks, function, *arguments))

    def each(self, disks: Sequence[Path], calls: Sequence[Callable[[], object]]) -> dict[Path, OSError]:
        """Make one call on each disk, with one switch of threads for all. Returns the errors."""
        results = [] if self._guards(disks) else list(map(_result_of, calls))
        while (done := len(results)) < len(calls):
            results += self._run([(disk,) for disk in disks[done:]], calls[done:])
        errors = {}
        for disk, result in zip(disks, results, strict=True):
            if isinstance(result, OSError):
                errors[disk] = result
            elif isinstance(result, Exception):
                raise result
        return errors

    def later(self, disk: Path, function: Callable[[], object]) -> None:
        """Call a function after all calls that were given up there. The disk `hangs` until it has ended."""
        device = self._device(disk)
        waits = [job.ended.wait for job in self._left_on(device)]
        job = self._helpers.start(*waits, partial(_test, disk), function)
        with self._helpers.lock:
            self._left.append((device, job))

    def _guards(self, disks: Sequence[Path]) -> bool:
        if self._is_spread or self._left:
            return True
        return any(self.others(disk) for disk in disks if disk not in self._devices)

    def _device(self, disk: Path) -> int:
        with suppress(OSError):  # the node has the folder open, so its inode is in memory
            return self._devices.get(disk) or disk.stat().st_dev
        return 0

    def _left_on(self, device: int) -> list[_Job]:
        return [job for other, job in self._left if other == device and not job.ended.is_set]

    def _run(self, uses: Sequence[Sequence[Path]], calls: Sequence[Callable[[], object]]) -> list[Any]:
        """The results of the first calls, at least one. `uses`: the disks of each call."""
        if self._left:
            with self._helpers.lock:
                self._left = [each for each in self._left if not each[1].ended.is_set]
            for at, disks in enumerate(uses):
                if hung := next(filter(self.hangs, disks), None):
                    return self._run(uses[:at], calls[:at]) if at else [DiskHangError(hung)]
        with waiting_for_helper():
            return self._await(self._helpers.start(*calls), uses)

    def _await(self, job: _Job, uses: Sequence[Sequence[Path]]) -> list[Any]:
        trials: dict[Path, _Trial] = {}
        while not job.ended.wait(LOOK_S):
            with self._helpers.lock:  # so the job stays at its call, and two disks are not given up at once
                at = len(job.results)
                for disk in uses[at] if at < len(uses) else ():
                    if self.hangs(disk) or self._is_found_hanging(disk, trials):
                        job.calls = job.calls[: at + 1]
                        self._left.append((self._device(disk), job))
                        return [*job.results, DiskHangError(disk)]
        return job.results

    def _is_found_hanging(self, disk: Path, trials: dict[Path, _Trial]) -> bool:
        others, device = self.others(disk), self._device(disk)
        if not others:
            return False
        if disk not in trials or trials[disk].is_over:
            trials[disk] = _Trial(self._helpers, disk, device, others)
        elif trials[disk].shows_hang(others):
            logger.warning("%s does not answer: the metadata go on without it", disk)
            self._left.append((device, trials[disk].test))
            return True
        return False
