"""Mastership in etcd: win it, renew its lease, know until when no other node can be master.

The `epoch` key protects the log: etcd refuses an append of an older epoch, whatever any clock says. The lease
shows which node is master, and lets the master answer reads without asking etcd each time.

A thread renews the lease while the event loop waits for a disk that is busy, but works. A loop that spins, is
deadlocked or stopped, or waits for a disk that completes nothing gets no such help: its lease ends as usual.
Neither does one that has not run for STAND_IN_MAX_S.
"""

import logging
import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress

import trio

from wormfs.core.errors import UnavailableError, WormError
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.types import compare_absent, compare_value, put
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.rpc.v1 import replication_pb2
from wormfs.system.alarms import Alarm
from wormfs.system.clocks import boot_time_s
from wormfs.system.disk_waits import DiskWaitWatch
from wormfs.system.waits import Latch

LEASE_TTL_S = 2
"""etcd's minimum with its default election timeout of one second."""
RENEW_S = 0.4
"""Not on the ticks: a poll that blocks would always begin when the lease is oldest."""
MARGIN_SHARE = 0.1
"""Share of the lease's time that stays unused, because clocks run at different rates."""
GIVE_UP_S = 1.5
"""A master that gets no answer from etcd gives up this long after its lease may have ended: another node may
be master, and requests to this one would wait. An election among etcd's members takes less time."""
RESIGN_TIMEOUT_S = 1.0
_PATIENT_S = 3 * LEASE_TTL_S  # EtcdClient divides it among three members
_PAUSE_S = 0.05
log = logging.getLogger(__name__)
STAND_IN_MAX_S = 10.0
LOOK_S = 0.15
_LATE_S = 1.25 * RENEW_S
"""The loop begins a renewal more often than this, unless etcd is slow."""


class Mastership:
    """One node's time as master. Made by `campaign`; `keep` must run."""

    def __init__(
        self,
        client: EtcdClient,
        epoch: int,
        lease_id: int,
        valid_until_s: float,
        clock_s: Callable[[], float],
    ) -> None:
        self.epoch = epoch
        self.lease_id = lease_id  # of the lease in etcd that the mastership lasts with
        self.ended = ""  # why the mastership is over; empty before that
        self._unheard = False  # the mastership ended because etcd did not answer
        self._client = client
        self._valid_until_s = valid_until_s
        self._clock_s = clock_s
        self._attended_s = clock_s()  # when `keep` began its last renewal
        self._moved = trio.Event()
        self._pause = Alarm()
        self._until_late = trio.CancelScope()

    def is_sure(self) -> bool:
        """True if no other node can have become master yet."""
        return not self.ended and self._clock_s() < self._valid_until_s

    def unattended_s(self) -> float:
        """The time since the event loop began a renewal."""
        return self._clock_s() - self._attended_s

    async def moved(self) -> None:
        """Return at the next renewal or at the end."""
        await self._moved.wait()

    def end(self, reason: str, *, is_cut_off: bool = False) -> None:
        """End the mastership. `is_cut_off`: etcd would not answer `resign`."""
        self._unheard |= is_cut_off
        if not self.ended:
            self.ended = reason
            log.warning("this node is no longer master (epoch %d): %s", self.epoch, reason)
        self._pause.wake()
        self._notify()

    def _notify(self) -> None:
        self._moved.set()
        self._moved = trio.Event()

    async def keep(self) -> None:
        """Renew the lease until it is lost, or cannot be renewed, or the mastership ended otherwise."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._renew_patiently)
            while not self.ended:
                self._attended_s = self._clock_s()
                problem = await self._renew(LEASE_TTL_S / 2)
                if problem and self._clock_s() > self._valid_until_s + GIVE_UP_S:
                    self.end(f"its lease in etcd cannot be renewed: {problem}", is_cut_off=True)
                if not self.ended:
                    await self._pause.wait(trio.current_time() + RENEW_S)
            nursery.cancel_scope.cancel()

    async def _renew_patiently(self) -> None:
        """A renewal waits for the commits under way. If all disks are slow, no member answers a quick try."""
        while True:
            if self._early_s() > 0:
                with trio.move_on_after(max(self._early_s(), _PAUSE_S)) as self._until_late:
                    await trio.sleep_forever()
            else:
                await self._renew(_PATIENT_S)
                await trio.sleep(_PAUSE_S)

    def _early_s(self) -> float:
        """The time until the lease is in danger."""
        return self._valid_until_s - LEASE_TTL_S / 2 - self._clock_s()

    async def _renew(self, timeout_s: float) -> str:
        """Returns why etcd has not answered; empty if it has."""
        try:
            is_alive = await self.extend(self._client, timeout_s)
        except WormError as error:
            log.debug("the mastership's lease was not renewed: %s", error.message)
            return error.message
        if is_alive:
            self._until_late.deadline = trio.current_time() + self._early_s()
            self._notify()
        else:
            self.end("its lease in etcd has expired")
        return ""

    async def extend(self, client: EtcdClient, timeout_s: float) -> bool:
        """Renew the lease once, from any thread. False: it has expired. Raises as EtcdClient."""
        sent_s = self._clock_s()
        left_s = await client.renew_lease(self.lease_id, timeout_s=timeout_s)
        if left_s > 0:  # if two threads race here, either time is true
            self._valid_until_s = max(self._valid_until_s, sent_s + left_s * (1 - MARGIN_SHARE))
        return left_s > 0

    async def resign(self) -> None:
        """Give the lease back, so that another node need not wait for its end."""
        self.end("it resigns")
        if self._unheard:
            return  # the lease expires by itself, and this node must refuse requests without delay
        with trio.move_on_after(RESIGN_TIMEOUT_S, shield=True), suppress(WormError):
            await self._client.revoke_lease(self.lease_id)


async def current_leader(
    client: EtcdClient, keys: EtcdKeys
) -> tuple[replication_pb2.LeaderRecord | None, int]:
    """The master's record, None when there is no master, and the etcd revision this holds for."""
    found = await client.range(keys.leader)
    record = replication_pb2.LeaderRecord.FromString(found.kvs[0].value) if found.kvs else None
    return record, found.revision


async def campaign(
    client: EtcdClient,
    keys: EtcdKeys,
    candidate: replication_pb2.LeaderRecord,
    *,
    clock_s: Callable[[], float] = boot_time_s,
) -> Mastership | None:
    """Try to become master; None when another node is master, or was quicker.

    `clock_s` must run while the machine is suspended, because the lease runs out meanwhile.
    Raises UnavailableError when etcd does not answer; if etcd made this node master, that ends with the
    lease.
    """
    if (await client.range(keys.leader, keys_only=True)).kvs:
        return None
    known = (await client.range(keys.epoch)).kvs
    before = known[0].value if known else b""
    epoch = int(before or b"0") + 1
    sent_s = clock_s()
    lease = await client.grant_lease(LEASE_TTL_S)
    record = replication_pb2.LeaderRecord()
    record.CopyFrom(candidate)
    record.epoch = epoch
    unchanged = compare_value(keys.epoch, before) if known else compare_absent(keys.epoch)
    try:
        answer = await client.txn(
            [compare_absent(keys.leader), unchanged],
            [
                put(keys.epoch, str(epoch).encode()),
                put(keys.leader, record.SerializeToString(), lease=lease.id),
            ],
        )
        won = answer.succeeded
    except UnavailableError:
        leader, _ = await current_leader(client, keys)
        won = leader == record
    if not won:
        with suppress(WormError):
            await client.revoke_lease(lease.id)
        return None
    log.warning("%s is master now (epoch %d)", candidate.name, epoch)
    return Mastership(client, epoch, lease.id, sent_s + lease.ttl_s * (1 - MARGIN_SHARE), clock_s)


@contextmanager
def standing_in(
    mastership: Mastership, client: EtcdClient, devices: Callable[[], Collection[int]]
) -> Iterator[None]:
    """Stand in for the calling thread during this block. `devices`: st_dev of the metadata's disks."""
    stop = Latch()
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
    stop: Latch,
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
