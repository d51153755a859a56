import threading
import time

from fuse_client import serving


def test_a_jump_of_the_wall_clock_does_not_end_a_mount_that_flushes(monkeypatch):
    """Some builds of Python time the waits for locks by the wall clock, so a jump ends them."""
    ended_s, wait = [], threading.Event.wait
    monkeypatch.setattr(threading.Event, "wait", lambda event, timeout=None: wait(event, timeout and 0))
    monkeypatch.setattr(serving.os, "_exit", lambda _: (ended_s.append(time.monotonic()), has_ended.set()))
    has_ended, began_s = threading.Event(), time.monotonic()
    with serving._watchdog(0.3) as start:
        start()
        assert wait(has_ended, 60)
    assert ended_s[0] - began_s >= 0.3
