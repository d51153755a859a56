"""Time limits of threads hold when the wall clock jumps."""

import os
import signal
import subprocess
import sys
import threading
import time

import pytest

from wormfs.system.waits import Latch, call_after, start_thread

# The program reads another time than the kernel has, as if the clock had jumped when a wait began.
SHIFTED_CLOCK = """
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    if (clock == CLOCK_REALTIME) now->tv_sec += SHIFT;
    return result;
}
"""
WAITS = {
    "watchdog": """
from fuse_client import serving
serving.os._exit = lambda _: ended.set()
began_s = time.monotonic()
with serving._watchdog(0.3) as start:
    start()
    ended.wait()
""",
    "ready": """
from wormfs.system import service_manager
os.environ["NOTIFY_SOCKET"] = "unused"
service_manager._notify = lambda _: ended.set()
began_s = time.monotonic()
with service_manager.ready_at_latest(0.3):
    ended.wait()
""",
    "lease stand-in": """
from unittest.mock import Mock
from wormfs.metadata.log import election
election.LOOK_S = 0.3
mastership = Mock(ended=False, unattended_s=lambda: ended.set() or 0)
began_s = time.monotonic()
with election.standing_in(mastership, Mock(), tuple):
    ended.wait()
""",
}


@pytest.mark.process
@pytest.mark.parametrize("shift_s", [-3600, 3600])
@pytest.mark.parametrize("wait", WAITS)
def test_a_jump_of_the_wall_clock_makes_a_wait_neither_shorter_nor_endless(tmp_path, wait, shift_s):
    library = tmp_path / "clock.so"
    build = ["cc", "-shared", "-fPIC", f"-DSHIFT={shift_s}", "-o", library, "-xc", "-"]
    subprocess.run(build, input=SHIFTED_CLOCK, text=True, check=True)
    program = f"import os, threading, time\nended = threading.Event(){WAITS[wait]}"
    command = [sys.executable, "-c", f"{program}print(time.monotonic() - began_s)"]
    assert (
        float(subprocess.check_output(command, env=os.environ | {"LD_PRELOAD": library}, timeout=60)) >= 0.3
    )


def test_a_latch_ends_the_waits_of_all_threads_and_stays_set():
    latch, results = Latch(), []
    assert not latch.wait(0)
    threads = [
        start_thread(lambda limit=limit: results.append(latch.wait(limit))) for limit in (None, 60) * 4
    ]
    assert not any(thread.wait(0.01) for thread in threads)
    latch.set()
    assert all(thread.wait() for thread in threads)
    assert results == [True] * 8
    assert latch.wait(0)


def test_a_signal_runs_its_handler_and_does_not_end_a_wait():
    signals, latch = [], Latch()

    def interrupt(main=threading.get_ident()):  # noqa: B008
        while len(signals) < 3:
            signal.pthread_kill(main, signal.SIGUSR1)
            time.sleep(0.01)
        latch.set()

    before = signal.signal(signal.SIGUSR1, lambda *_: signals.append(1))
    try:
        start_thread(interrupt)
        assert latch.wait(60)
    finally:
        signal.signal(signal.SIGUSR1, before)


def test_a_delayed_call_is_left_out_once_its_latch_is_set():
    called, cancelled = Latch(), Latch()
    cancelled.set()
    call_after(0, called.set, unless=cancelled)
    assert not called.wait(0.1)
    call_after(0, called.set, unless=Latch())
    assert called.wait(60)
