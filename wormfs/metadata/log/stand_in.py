"""Renews the master's lease from a thread while the event loop waits for a disk that is busy, but works.

A loop that spins, is deadlocked or stopped, or waits for a disk that completes nothing gets no such help:
its lease ends as usual. Neither does one that has not run for STAND_IN_MAX_S.
"""

import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress

import trio

from wormfs.core.errors import WormError
from wormfs.etcd.client import EtcdClient
from wormfs.metadata.log.election import LEASE_TTL_S, RENEW_S, Mastership
from wormfs.system.disk_waits import DiskWaitWatch

STAND_IN_MAX_S = 10.0
LOOK_S = 0.15
_LATE_S = 1.25 * RENEW_S
"""The loop begins a renewal more often than this, unless etcd is slow."""


@contextmanager
def standing_in(
    mastership: Mastership, client: EtcdClient, devices: Callable[[], Collection[int]]
) -> Iterator[None]:
    """Stand in for the calling thread during this block. `devices`: st_dev of the metadata's disks."""
    stop = threading.Event()
    arguments = (mastership, client, devices, DiskWaitWatch(), stop)
    threading.Thread(target=_watch, args=arguments, name="lease stand-in", daemon=True).start()
    try:
        yield
    finally:
        stop.set()


def _watch(
    mastership: Mastership,
    client: EtcdClient,
    devices: Callable[[], Collection[int]],
    watch: DiskWaitWatch,
    stop: threading.Event,
) -> None:
    own: EtcdClient | None = None  # a client serves one thread
    try:
        while not stop.wait(LOOK_S) and not mastership.ended:
            with suppress(WormError):
                if own is None or own.options is not client.options:
                    older, own = own, client.twin()  # now: it reads files, and their disk may be busy later
                    if older is not None:
                        older.close()
                if not _LATE_S < mastership.unattended_s() < STAND_IN_MAX_S:
                    watch.forget()
                elif watch.makes_progress(devices()):
                    trio.run(mastership.extend, own, LEASE_TTL_S / 2)
    finally:
        if own is not None:
            own.close()
