"""Keep the log in etcd short: remove the entries that enough replicas hold durably.

Enough are three replicas, or all when there are fewer. When a server stays away and the log grows too long, a
majority is enough: etcd itself asks for no more to acknowledge an entry, and must not fill up.

One transaction moves the floor and deletes the keys; only the current mastership can make it. A replica that
ends before the floor needs another replica's checkpoint, so a tail of entries stays in etcd for replicas that
were away for a moment.

The log must also stay within etcd's quota. The steps, as etcd fills: trim and compact sooner, slow writers
down until trimming catches up, raise an alert, refuse what makes the metadata grow. The last quarter of the
quota is left for deletions and elections.
"""

import logging
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass, replace

import trio

from wormfs.core.errors import UnavailableError
from wormfs.core.wording import human_bytes
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.space import EtcdSpace, MemberSpace
from wormfs.etcd.types import compare_value, delete, prefix_end, put
from wormfs.metadata.log.etcd import BATCH_MAX_BYTES, PAGE_BATCHES
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.metadata.log.port import LogRecord
from wormfs.metadata.log.replica_table import ReplicaTable
from wormfs.metadata.replica import read_floor
from wormfs.rpc.v1 import replication_pb2
from wormfs.system.worker import NodeWorker

ROUND_S = 1.0
LISTED_S = 10.0
"""The list of replicas is read after this time, before each trim, and when the set of nodes or of reporting
replicas has changed."""
COMPACT_S = 30.0
BATCHES_AT_ONCE = 2_000
"""Keys deleted in one transaction: etcd answers nobody else meanwhile."""
log = logging.getLogger(__name__)
# Shares of the quota
LOW = 0.55
FULL = 0.75
FULL_UNTIL = 0.70
IDLE_S = 2.0
BUSY_S = 0.05
WAIT_S = 3.0
"""A batch waits at most so long for space. Replies wait behind it, also those to reads."""
UNMEASURED_S = 30.0
"""After so long without a measurement no batch waits: some versions of etcd tell their size only to root."""
BATCHES_IN_QUOTA = 64
SMALL_BATCH_BYTES = 16 << 10
"""Smaller batches never wait: deletions and access times are among them."""
COMPACT_BYTES = 64 << 20
"""etcd is compacted when so much was trimmed, and sooner under a small quota."""
REMEDY = "start servers that are offline, delete other programs' keys in etcd, or raise its quota"
_FIRST_ALLOWANCE_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class TrimLimits:
    """What stays in etcd although enough replicas hold it."""

    tail_entries: int = 10_000
    tail_bytes: int = 16 << 20  # the tail is the shorter of the two
    lag_bytes: int = 64 << 20  # an online replica that is further behind installs a checkpoint
    patient_bytes: int = 512 << 20  # a longer log does not wait for replicas that are away: etcd fills up


class LogTrimmer:
    """The trimmer of one mastership. Call `note` with every committed batch; `run` does the work."""

    def __init__(
        self,
        client: EtcdClient,
        keys: EtcdKeys,
        epoch: int,
        table: ReplicaTable,
        *,
        own: Callable[[], tuple[str, int, int]],
        members: Callable[[], Collection[str]],
        limits: TrimLimits | None = None,
    ) -> None:
        """`own`: the master's name, applied and durable sequences. `members`: names of registered nodes."""
        self._client = client
        self._keys = keys
        self._epoch = str(epoch).encode()
        self._table = table
        self._own = own
        self._members = members
        self.limits = limits or TrimLimits()  # may be changed at any time
        self._sizes: dict[int, int] = {}  # of the batches in etcd, by their last sequence
        self._compacted_to = self._compact_to = 0
        self._listed: tuple[object, ...] = ()  # what the list of replicas was read for
        self._worker = NodeWorker(
            "etcd-trim",
            "deletes log entries that all replicas have",
            log,
            level=logging.WARNING,
            failing="the log in etcd is not trimmed now",
        )
        self.floor = 0
        self.trimmed_bytes = 0  # by this trimmer

    @property
    def log_bytes(self) -> int:
        """Size of the known entries in etcd."""
        return sum(self._sizes.values())

    def note(self, batch: Sequence[LogRecord]) -> None:
        """Count a batch that etcd has taken."""
        self._sizes[batch[-1].sequence] = sum(len(record.payload) for record in batch)

    async def run(self) -> None:
        """Trim and compact until cancelled."""
        loaded, compact_at_s = False, trio.current_time() + COMPACT_S

        async def work() -> None:
            nonlocal loaded, compact_at_s
            is_listed = await self.look()
            if not loaded:
                await self.load()
                loaded = True
            if is_listed:
                await self.trim()
            if trio.current_time() >= compact_at_s:
                compact_at_s = trio.current_time() + COMPACT_S
                await self._compact()

        await self._worker.run(work, ROUND_S, at_once=True)

    def hurry(self) -> None:
        """Begin the next round now."""
        self._worker.wake()

    async def touch(self) -> None:
        """Write to etcd. Its members release the pages that a compaction freed only with later writes."""
        await self._client.txn(
            [compare_value(self._keys.epoch, self._epoch)], [put(self._keys.epoch, self._epoch)]
        )

    async def look(self) -> bool:
        """Note how far the master's own replica is. True: the list of replicas was due, and has been read."""
        registered = set(self._members())
        stamp = registered, self._table.reporting(), trio.current_time() // LISTED_S
        if is_due := stamp != self._listed or self._before_tail(sorted(self._sizes)) > 0:
            found = await self._client.range(self._keys.replicas, prefix_end(self._keys.replicas))
            names = {replication_pb2.ReplicaRecord.FromString(kv.value).name for kv in found.kvs}
            # A replica whose node never joined, or was forgotten, does not count.
            self._table.set_known((names & registered) | {self._own()[0]})
            self._listed = stamp
        self._note_own()
        return is_due

    def _note_own(self) -> None:
        own, applied, durable = self._own()
        self._table.acknowledge(own, applied=applied, durable=durable)
        self._table.sample(applied)

    async def load(self) -> None:
        """Read the sizes of the batches that are in etcd already; call it once."""
        after = self._keys.log
        while True:
            page = await self._client.range(after, prefix_end(self._keys.log), limit=PAGE_BATCHES)
            for kv in page.kvs:
                self._sizes[int(kv.key.removeprefix(self._keys.log), 16)] = len(kv.value)
                after = kv.key + b"\0"
            if not page.more:
                break
            self._note_own()  # a long log takes seconds, and `status` would blame this replica
        self.floor = await read_floor(self._client, self._keys)
        self._sizes = dict(sorted(self._sizes.items()))

    def target(self) -> int:
        """The last entry that may leave etcd; 0 for none. It ends a batch, but never the last one."""
        lasts = sorted(self._sizes)
        if len(lasts) < 2 or not (before_tail := self._before_tail(lasts)):
            return 0
        head = lasts[-1]
        held = min(self._table.held(self._table.needed), self._table.held_on_servers())
        if self.log_bytes > self.limits.patient_bytes:
            held = max(held, self._table.held(self._table.majority))
        bound = min(before_tail, held, lasts[-2])
        for applied in self._table.applied():
            missing_bytes = sum(self._sizes[last] for last in lasts if last > applied)
            if missing_bytes <= self.limits.lag_bytes and applied < head:
                bound = min(bound, applied)
        return max((last for last in lasts if last <= bound), default=0)

    def _before_tail(self, lasts: Sequence[int]) -> int:
        """The end of the newest batch that is not in the tail."""
        if not lasts or (
            self.log_bytes <= self.limits.tail_bytes and lasts[-1] - lasts[0] < self.limits.tail_entries
        ):
            return 0
        kept_bytes = 0
        for last in reversed(lasts):
            kept_bytes += self._sizes[last]
            if kept_bytes > self.limits.tail_bytes or lasts[-1] - last >= self.limits.tail_entries:
                return last
        return 0

    async def trim(self) -> int:
        """Remove the entries up to `target`, in bounded steps; returns the number of batches.

        Raises UnavailableError.
        """
        target = self.target()
        going = sorted(last for last in self._sizes if last <= target)
        for at in range(0, len(going), BATCHES_AT_ONCE):
            part = going[at : at + BATCHES_AT_ONCE]
            floor = part[-1]
            answer = await self._client.txn(
                [compare_value(self._keys.epoch, self._epoch)],
                [
                    put(self._keys.floor, str(floor).encode()),
                    delete(self._keys.log, self._keys.batch(floor + 1)),
                ],
            )
            if not answer.succeeded:
                raise UnavailableError("another node has become master")
            self.floor = floor
            for last in part:
                self.trimmed_bytes += self._sizes.pop(last)
            log.debug("the log in etcd begins behind entry %d now", floor)
        return len(going)

    async def _compact(self) -> None:
        """Compact etcd's history up to the revision of the previous call: no watch is so far behind.

        etcd reads all keys for that, and commits its database again and again, which holds up the log on slow
        disks. So the history must first be as long as the log. QuotaGuard limits its bytes.
        """
        if self._compact_to - self._compacted_to > len(self._sizes):
            await self._client.compact(self._compact_to)
            self._compacted_to = self._compact_to
        # Members cannot be compared at the revision of a compaction, where an idle etcd would stay.
        self._compact_to = (await self._client.range(self._keys.epoch)).revision - 1


def limits_within(limits: TrimLimits, share_bytes: int) -> TrimLimits:
    """The limits for a log that may take `share_bytes` of etcd."""
    return replace(
        limits,
        tail_bytes=min(limits.tail_bytes, share_bytes // 8),
        lag_bytes=min(limits.lag_bytes, share_bytes // 3),
        patient_bytes=min(limits.patient_bytes, share_bytes // 3),
    )


class QuotaGuard:
    """The guard of one mastership. The log calls `admit` before each batch; `run` does the work."""

    def __init__(
        self,
        space: EtcdSpace,
        trimmer: LogTrimmer,
        *,
        refuse: Callable[[str], None],
        clear_alarm: Callable[[], Awaitable[None]],
    ) -> None:
        """`refuse` gets the reason why the metadata must not grow, or "" when it may again."""
        self._space = space
        self._trimmer = trimmer
        self._limits = trimmer.limits
        self._refuse = refuse
        self._clear_alarm = clear_alarm
        self.low = ""
        """For the alert: how full etcd is. Empty while it has space."""
        self._full = False
        self.batch_max_bytes = BATCH_MAX_BYTES
        self._allowance_bytes = _FIRST_ALLOWANCE_BYTES  # what may be written until the next measurement
        self._written_bytes = 0
        self._compacted_bytes = 0  # the trimmer's count at the last compaction
        self._stuck_at = -1  # the trimmer's count when a batch waited in vain
        self._worker = NodeWorker(
            "etcd-space",
            "measures and reclaims space in etcd",
            log,
            level=logging.WARNING,
            failing="space in etcd is not reclaimed now",
        )
        self._measured = trio.Event()
        self._measured_s = trio.current_time()

    def hurry(self) -> None:
        """Measure now: etcd has refused a write."""
        self._worker.wake()

    async def admit(self, size_bytes: int) -> None:
        """Return when etcd has space for a batch, or after WAIT_S."""
        if size_bytes >= SMALL_BATCH_BYTES and trio.current_time() < self._measured_s + UNMEASURED_S:
            with trio.move_on_after(WAIT_S) as waiting:
                while self._written_bytes >= self._allowance_bytes:
                    self._worker.wake()
                    await self._measured.wait()
            if waiting.cancelled_caught:
                self._stuck_at = self._trimmer.trimmed_bytes
        self._written_bytes += size_bytes
        if 2 * self._written_bytes >= self._allowance_bytes:
            self._worker.wake()

    async def run(self) -> None:
        """Measure and reclaim until cancelled."""
        await self._worker.run(self.look, BUSY_S + IDLE_S, BUSY_S + IDLE_S / 2, at_once=True, rest_s=BUSY_S)

    async def look(self) -> None:
        """One round. Raises as EtcdClient says."""
        members = await self._space.measure()
        worst = _fullest(members)
        trimmed_bytes = self._trimmer.trimmed_bytes
        is_due = trimmed_bytes - self._compacted_bytes > min(COMPACT_BYTES, self._share_bytes(worst) // 8)
        counted_bytes = self._written_bytes
        try:
            if any(each.alarmed for each in members):
                await self._clear_alarm()
                members = await self._space.measure()
            elif is_due or worst.fullness >= LOW:
                await self._trimmer.touch()
                await self._space.compact()
                self._compacted_bytes = trimmed_bytes
                members = await self._space.measure()
        finally:  # the limits matter most when reclaiming fails
            self._written_bytes -= counted_bytes
            self._judge(_fullest(members))
        await self._space.defragment(members)

    def _share_bytes(self, member: MemberSpace) -> int:
        """What the log may take: the rest is history, or belongs to other programs."""
        other_bytes = max(0, member.used_bytes - self._trimmer.log_bytes)
        return max(0, int(FULL * member.quota_bytes) - other_bytes)

    def _judge(self, member: MemberSpace) -> None:
        share_bytes, log_bytes = self._share_bytes(member), self._trimmer.log_bytes
        self._trimmer.limits = limits = limits_within(self._limits, share_bytes)
        if log_bytes > 2 * limits.tail_bytes:
            self._trimmer.hurry()
        # etcd rewrites whole pages of several batches, and reports its size late: each must be a small part.
        part_bytes = max(member.quota_bytes // BATCHES_IN_QUOTA, 4 * SMALL_BATCH_BYTES)
        self.batch_max_bytes = min(BATCH_MAX_BYTES, part_bytes)
        full = member.fullness >= (FULL_UNTIL if self._full else FULL)
        self._allowance_bytes = max(SMALL_BATCH_BYTES, (member.quota_bytes - member.used_bytes) // 8)
        if not full and self._stuck_at != self._trimmer.trimmed_bytes:  # waiting for the trimmer helps
            # The last batch is never trimmed: waiting for that would not help.
            longest_bytes = max(share_bytes // 2, 2 * BATCH_MAX_BYTES)
            self._allowance_bytes = min(self._allowance_bytes, longest_bytes - log_bytes)
        self._measured.set()
        self._measured = trio.Event()
        self._measured_s = trio.current_time()

        text = (
            f"etcd holds {human_bytes(member.used_bytes)} of its quota of {human_bytes(member.quota_bytes)}"
        )
        self.low = text if member.fullness >= LOW else ""
        if full != self._full:
            log.warning("%s: %s", text, f"writes are refused; {REMEDY}" if full else "writes go on")
        self._full = full
        self._refuse(f"{text}: {REMEDY}" if full else "")


def _fullest(members: list[MemberSpace]) -> MemberSpace:
    return max(members, key=lambda member: member.fullness)
