"""Limits the overwritten and deleted data that a source keeps for a target that is behind."""

import logging
import math
from collections.abc import Iterator
from contextlib import contextmanager

import trio

from wormfs.core.model.mirrors import Mirror, MirrorRole
from wormfs.core.model.records import Snapshot
from wormfs.core.shares.mirrored import is_removed
from wormfs.core.wording import human_bytes
from wormfs.master.nodes import Nodes
from wormfs.master.pacer import Pacer
from wormfs.master.snapshots.space import freed_bytes
from wormfs.workers.mirroring.pace import BEHIND_S, URGENT_S, is_behind
from wormfs.workers.mirroring.site import MirrorProgress, Site

log = logging.getLogger(__name__)

ABSENT_S = 300.0
"""A target is absent when its mirror has failed for this long, or for its lag limit if that is less."""
REMOVED_S = 7 * 86400
"""A removed mirror keeps old data until its target is so far behind."""
RESERVE_BYTES = 4 << 30
"""The free space that users may fill between two counts."""
OUTAGE_S = 300.0
"""A discard waits up to this long for a disk that has gone offline: the limits count only online disks."""
FREEING_S = 30.0
"""For this long after a count has found much old data, writers wait for space instead of failing."""
PURGE_S = 10.0
"""What a transfer has freed counts as free for this long. Less than a writer waits for a discard."""
SETTLE_S = 1.0
"""A writer without space waits for a count that begins this much later, so that its commits arrive first."""


def space_limit_bytes(keep_bytes: int, free_bytes: int, source_count: int) -> int:
    """With more old data, a source is short of space. To free only a little is not worth a resend."""
    least_bytes = min(keep_bytes // 10, 1 << 30) // max(1, source_count)
    return max(least_bytes, free_bytes, 10 * (free_bytes - RESERVE_BYTES))


class OldDataLimit:
    """Counts what the snapshots of a source hold, and deletes them if that is too much."""

    def __init__(self, site: Site, nodes: Nodes) -> None:
        self._site = site
        self._nodes = nodes
        self._freeing_until_s = -math.inf
        self._recount_s = -math.inf  # writers wait for counts that begin after this
        self._next_recount_s = -math.inf  # else a full source would count all the time
        self._flush_waits: dict[int, trio.CancelScope] = {}  # by share
        site.master.space_waits.expects_old_data_freed = self._expects_freed
        site.machine.are_disks_nearly_full = self._is_nearly_full

    def _is_nearly_full(self) -> bool:
        return self._nodes.available_bytes() < RESERVE_BYTES

    def _expects_freed(self) -> bool:
        """A writer lacks space. It may have filled the disks with old data since the last count."""
        now_s = trio.current_time()
        if now_s < self._freeing_until_s:
            self._end_flush_waits()
            return True
        mirrors = self._site.mirrors.all.values()
        if not (mirrors and self._is_nearly_full()):
            return False
        awaited = [self._site.progress[each.share] for each in mirrors if self._is_count_awaited(each)]
        is_counting = any(each.count_s == math.inf for each in awaited)
        if now_s > self._next_recount_s and not is_counting:
            self._recount_s, self._next_recount_s = now_s + SETTLE_S, now_s + FREEING_S
        return any(map(self._is_count_awaited, mirrors))

    @contextmanager
    def until_writers_wait(self, share: int) -> Iterator[trio.CancelScope]:
        """Cancel the block, in which a round waits for a flush, if writers wait for the round's old data."""
        with trio.CancelScope() as scope:
            self._flush_waits[share] = scope
            try:
                yield scope
            finally:
                del self._flush_waits[share]

    def _end_flush_waits(self) -> None:
        for share, scope in self._flush_waits.items():
            mirror = self._site.mirrors.all.get(share)
            if mirror is not None and self._is_much(mirror, self._site.progress[share].kept_bytes):
                scope.cancel()

    def _is_count_awaited(self, mirror: Mirror) -> bool:
        counted_s = self._site.progress[mirror.share].counted_s
        return mirror.role == MirrorRole.SOURCE and counted_s < self._recount_s

    async def announce_deletion(self, snapshot: Snapshot) -> None:
        """Have writers wait if deleting the snapshot frees much. No later count sees that space."""
        if not self._is_nearly_full():
            return
        machine, progress = self._site.machine, self._site.progress[snapshot.share]
        progress.is_ending = True
        try:
            size_bytes = await freed_bytes(machine, Pacer(machine), snapshot.number)
        finally:
            progress.is_ending = False
        progress.freed_bytes, progress.freed_s = size_bytes, trio.current_time()
        self._hold_writers(self._site.mirror(snapshot.share), size_bytes)

    def _hold_writers(self, mirror: Mirror, size_bytes: int) -> None:
        if self._is_much(mirror, size_bytes):
            self._freeing_until_s = trio.current_time() + FREEING_S

    def _is_much(self, mirror: Mirror, size_bytes: int) -> bool:
        """Whether it is more old data than a full source may keep."""
        return size_bytes > self._space_limit_bytes(mirror, free_bytes=0)

    def keep_bytes(self, mirror: Mirror) -> int:
        """The limit of the old data that a source keeps for an absent target."""
        policy = self._site.machine.cluster.policy
        return mirror.keep_bytes or self._nodes.space_bytes()[0] * policy.k // (policy.k + policy.m) // 10

    def claim_count(self, mirror: Mirror, *, is_resting: bool) -> bool:
        """Whether the caller must run `enforce` now. No other count is due until that has ended.

        Slow counts are far apart, unless the free space has halved meanwhile or a writer waits.
        """
        progress = self._site.progress[mirror.share]
        if progress.too_much_s < math.inf and not self._is_too_much(mirror, progress):
            progress.too_much_s = math.inf  # a count may miss the gap between two reboots
        if progress.count_s == math.inf or mirror.role != MirrorRole.SOURCE:
            return False
        if is_removed(mirror) and not self._site.instants(mirror.share):
            progress.counted_s = trio.current_time()  # no writer must wait for a count
            return False
        may_grow = is_resting or self._is_held_up(mirror) or (self._site.lag_s(mirror) or 0) > BEHIND_S
        if not (may_grow or self._is_nearly_full()):
            return False
        due_s = min(progress.count_s, self._recount_s) if self._is_count_awaited(mirror) else progress.count_s
        is_early = trio.current_time() < due_s
        if is_early and self._nodes.available_bytes() >= progress.free_at_count_bytes // 2:
            return False
        progress.count_s = math.inf
        return True

    async def enforce(self, share: int, progress: MirrorProgress) -> None:
        """Count the old data of a share. End its rests, or discard that data, if it is too much."""
        began_s, is_void = trio.current_time(), False
        try:
            progress.free_at_count_bytes = self._nodes.available_bytes()
            if (kept_bytes := await self._count(share)) is None:
                is_void = True  # writers wait for another count
            else:
                progress.kept_bytes = kept_bytes
                await self._apply_limits(self._site.mirror(share), progress)
        finally:
            progress.count_s = trio.current_time() + max(2.0, 20 * (trio.current_time() - began_s))
            if not is_void:
                self._note_count(progress, began_s)

    async def _apply_limits(self, mirror: Mirror, progress: MirrorProgress) -> None:
        if 2 * progress.kept_bytes > min(self.keep_bytes(mirror), self._nodes.available_bytes()):
            progress.urgent_until_s = trio.current_time() + URGENT_S  # more rests could lead to a resend
            if not progress.failures:
                progress.began_s = -math.inf  # so could a long interval
        discards = self._must_discard(mirror, progress)
        is_put_off = not discards and progress.too_much_s < math.inf  # it waits for a disk
        if progress.may_advance or not is_put_off:
            self._hold_writers(mirror, progress.kept_bytes)
        if discards:
            kept, name = human_bytes(progress.kept_bytes), self._site.share(mirror.share).name
            log.warning(
                "the mirror of %s discards the %s of old data that it has kept for its target", name, kept
            )
            await self.resend(mirror.share)
            progress.dropped = f"it has discarded {kept} of old data, so the whole share is sent again"

    def _note_count(self, progress: MirrorProgress, began_s: float) -> None:
        """Record a finished count. If writers waited for it, no extra one precedes the next regular one."""
        if progress.counted_s < self._recount_s <= began_s:
            self._next_recount_s = max(self._next_recount_s, progress.count_s)
        progress.counted_s = began_s

    async def _count(self, share: int) -> int | None:
        """None if a transfer has ended meanwhile, which frees what was counted."""
        machine, numbers = self._site.machine, [each.number for each in self._site.instants(share).values()]
        while True:
            kept_bytes = await freed_bytes(machine, Pacer(machine), *numbers)
            left = [each for each in numbers if each in machine.keeper.identity.snapshots.by_number]
            if self._site.progress[share].is_ending or left[:1] != numbers[:1]:
                return None
            if left == numbers:
                return kept_bytes
            numbers = left  # a failed transfer was aborted, and the target's snapshot still holds old data

    def _must_discard(self, mirror: Mirror, progress: MirrorProgress) -> bool:
        if not (self._is_held_up(mirror) and self._is_too_much(mirror, progress)):
            progress.too_much_s = math.inf
            return False
        progress.too_much_s = min(progress.too_much_s, now_s := trio.current_time())
        has_outage = len(self._nodes.offline()) > len(self._nodes.offline(OUTAGE_S))
        return not has_outage or now_s > progress.too_much_s + OUTAGE_S  # a server may crash in a loop

    def _is_too_much(self, mirror: Mirror, progress: MirrorProgress) -> bool:
        """A transfer that advances may exceed `keep_bytes`: a resend would take longer, and keep more."""
        absent_s = 0 if progress.may_advance else trio.current_time() - progress.absent_s
        is_absent = is_removed(mirror) or absent_s > min(ABSENT_S, mirror.max_lag_s)
        if is_removed(mirror) and progress.kept_bytes and (self._site.lag_s(mirror) or 0) > REMOVED_S:
            return True
        if is_absent and progress.kept_bytes > self.keep_bytes(mirror):
            return True
        free_bytes = self._nodes.available_bytes()
        if trio.current_time() < progress.freed_s + PURGE_S:
            free_bytes = max(free_bytes, progress.freed_bytes)
        return progress.kept_bytes > self._space_limit_bytes(mirror, free_bytes)

    def _space_limit_bytes(self, mirror: Mirror, free_bytes: int) -> int:
        sources = sum(each.role == MirrorRole.SOURCE for each in self._site.mirrors.all.values())
        return space_limit_bytes(self.keep_bytes(mirror), free_bytes, sources)

    def _is_held_up(self, mirror: Mirror) -> bool:
        """Whether it is a source that fails, is behind, or was removed."""
        problem, lag_s = self._site.progress[mirror.share].problem, self._site.lag_s(mirror)
        return mirror.role == MirrorRole.SOURCE and (
            bool(problem) or is_removed(mirror) or is_behind(mirror, lag_s)
        )

    async def resend(self, share: int) -> None:
        """Delete the snapshots of a source, so that its next stream has all of the share."""
        async with self._site.alone(share) as progress:
            await self._site.keep_only(share, keeps_pinned=False)
            progress.kept_bytes, progress.too_much_s = 0, math.inf
