"""Makes two runs of one seed equal. These things would differ, and this is how each of them is controlled:

- the order in which trio runs what is due: its own random numbers are seeded, its batches sorted
- the order in which it cancels tasks, and ends scopes whose deadlines are equal: as they were begun
- threads: what code sends to a thread runs at once in its task, after a simulated while
- random numbers and ids: drawn from seeded numbers
- real time: trio's MockClock; each machine has clocks of its own (clocks.py)
- the garbage collector, which ends forgotten generators at odd moments: off during a run
- hashes of str and bytes: PYTHONHASHSEED=0, which must be set before Python starts (see __main__.py)

Files lie in the current folder, on tmpfs; no order depends on their names' order on disk.
"""

import gc
import os
import random
import secrets
import uuid
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import count
from types import SimpleNamespace
from typing import Any

import trio
from trio._core import _run as trio_run

from wormfs.metadata import keeper, space, upkeep, warming
from wormfs.metadata.log.sync_threads import SyncThreads
from wormfs.rpc import stream_server
from wormfs.sim.processes import current_process
from wormfs.sim.seams import replaced
from wormfs.store import chunk_reader, io_meter, read_lane, speed_watch
from wormfs.store.disk_threads import DiskThreads
from wormfs.system import clocks

THREAD_MAX_S = 0.02
MAINTENANCE_INTERVALS_S = {
    "COMMIT_INTERVAL_S": 0.7,
    "SYNC_INTERVAL_S": 1.1,
    "CARE_INTERVAL_S": 3.0,
    "WARM_INTERVAL_S": 3600.0,
}
"""The keeper's duties, less often than on a node: simulated hours pass in minutes."""


class _OrderedSet(dict[Any, None]):
    """A set in the order of its making. That of a `set` follows from where its members lie in memory."""

    def add(self, member: Any) -> None:
        self[member] = None

    def remove(self, member: Any) -> None:
        del self[member]

    def discard(self, member: Any) -> None:
        self.pop(member, None)


_make_status = trio_run.CancelStatus.__init__


def _make_ordered_status(status: Any, *args: Any, **named: Any) -> None:
    _make_status(status, *args, **named)
    status._children, status._tasks = _OrderedSet(), _OrderedSet()


@contextmanager
def deterministic(seed: int) -> Iterator[None]:
    """In this block, trio runs depend on the seed alone."""
    numbers = random.Random(f"threads and ids {seed}")
    seeded = random.Random

    async def in_no_thread(function: Callable[..., Any], *args: Any, **_: Any) -> Any:
        await trio.sleep(numbers.random() * THREAD_MAX_S)
        return function(*args)

    async def sync_in_no_thread(_: SyncThreads, jobs: Sequence[Callable[[], None]], **__: bool) -> None:
        for job in jobs:
            await in_no_thread(job)

    def counted_uuid() -> uuid.UUID:
        return uuid.UUID(int=numbers.getrandbits(128), version=4)

    machine_time = SimpleNamespace(
        CLOCK_BOOTTIME=0,
        clock_gettime=lambda _: current_process().clock.boot_s(),
        clock_gettime_ns=lambda _: round(current_process().clock.boot_s() * 1e9),
        time_ns=lambda: current_process().clock.wall_ns(),  # noqa: PLW0108 - of the process that asks
    )
    moments = count()
    scheduler_state = trio_run._r.getstate()
    collecting = gc.isenabled()
    with ExitStack() as stack:
        for owner, name, value in (
            (trio_run, "_ALLOW_DETERMINISTIC_SCHEDULING", True),
            (trio_run.CancelStatus, "__init__", _make_ordered_status),
            (trio_run, "id", lambda _: next(moments)),
            (trio.to_thread, "run_sync", in_no_thread),
            (SyncThreads, "run", sync_in_no_thread),
            (uuid, "uuid4", counted_uuid),
            (random, "random", numbers.random),
            (random, "Random", lambda: seeded(numbers.getrandbits(64))),
            (random, "SystemRandom", lambda: seeded(numbers.getrandbits(64))),
            (secrets, "randbits", numbers.getrandbits),
            (os, "getloadavg", lambda: (0.0, 0.0, 0.0)),
            (clocks, "time", machine_time),
            (keeper, "time", SimpleNamespace(monotonic=trio.current_time)),
            (space, "time", SimpleNamespace(monotonic=trio.current_time)),
            (warming, "COLD_S", 0.0),  # the kernel's cache is not simulated
            (stream_server, "perf_counter", trio.current_time),
            (DiskThreads, "run", staticmethod(in_no_thread)),
            (read_lane, "perf_counter", trio.current_time),
            (read_lane, "PATIENCE_S", 0.0),
            (io_meter, "perf_counter", trio.current_time),
            (speed_watch, "SAMPLE_S", 3600.0),  # simulated disks take no time
            (chunk_reader, "perf_counter", trio.current_time),
            *((upkeep, name, value) for name, value in MAINTENANCE_INTERVALS_S.items()),
        ):
            stack.enter_context(replaced(owner, name, value))
        trio_run._r.seed(seed)
        gc.disable()
        try:
            yield
        finally:
            trio_run._r.setstate(scheduler_state)
            if collecting:
                gc.enable()
