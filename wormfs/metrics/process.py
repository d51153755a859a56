"""The figures that every process has: its operations, the lag of its event loop, processor time, memory."""

import os
import time
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

import trio

from wormfs.core.timings import Timing
from wormfs.rpc.link_meter import LinkMeter
from wormfs.rpc.v1 import monitoring_pb2 as pb
from wormfs.system.alarms import Alarm
from wormfs.system.ticks import on_tick

TICK_S = 0.25
RECENT_S = 2.0


class ProcessFigures:
    """`timings`: of the process's operations, by name. `run` measures the lag."""

    def __init__(self, timings: Mapping[str, Timing]) -> None:
        self.timings = timings
        self.lag = Timing()
        self._recent_lags_s = deque([0.0], maxlen=round(RECENT_S / TICK_S))
        self._began_s = time.monotonic()

    async def run(self) -> NoReturn:
        """Measure how late a sleeping task wakes up, until cancelled."""
        while True:
            await Alarm().wait(due_s := on_tick(TICK_S))
            await trio.lowlevel.checkpoint()  # the polls of this tick go first, so that their stalls count
            lag_s = max(0.0, trio.current_time() - due_s)
            self.lag.add(lag_s)
            self._recent_lags_s.append(lag_s)

    def activity(self, read_bytes: int, written_bytes: int, link: LinkMeter | None = None) -> pb.Activity:
        """A sample of the counters, without a name. `link`: of a client."""
        sample = pb.Activity(
            time_ns=time.time_ns(),
            uptime_s=time.monotonic() - self._began_s,
            read_bytes=read_bytes,
            written_bytes=written_bytes,
            loop_lag_s=max(self._recent_lags_s),
            cpu_s=time.process_time(),
            memory_bytes=_resident_bytes(),
        )
        if link is not None:
            sample.to_cluster_bytes, sample.from_cluster_bytes = link.sent_bytes, link.received_bytes
        for name, timing in sorted(self.timings.items()):
            if count := timing.count:
                sample.operations.add(
                    operation=name,
                    count=count,
                    total_s=timing.total_s,
                    buckets=timing.buckets,
                    failures=timing.failures,
                )
        return sample


def _resident_bytes() -> int:
    with suppress(OSError):  # no /proc, or no free descriptor
        return int(Path("/proc/self/statm").read_bytes().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    return 0
