"""Tells from the members' own counts of syncs whose disk is slow. Pure: time is an input.

A disk is slow only in comparison with those of a majority. So no member is blamed if all are slow or busy.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from math import ceil

from wormfs.etcd.queries import Syncs

SLOW_S = 0.03
"""A spinning disk syncs in a third of this."""
SLOW_FACTOR = 5
EVIDENCE_S = 0.7
"""A member is named when it has spent this long in slow syncs, without a quick sample in between."""
RECOVERY_S = 10.0
"""It is taken back when it has had no slow sample for this long."""
IS_SLOW = "its disk is slow"
"""How the complaint about a member begins that still stores entries. `wormfs node ready` looks for it."""
_RECENT_S = 3.0
"""A disk that is short of operations has quick syncs now and then. So it is judged by this time, too."""
_SAMPLE_MAX_S = 0.5  # one hiccup is not enough, however long
_STUCK_SAMPLE_S = 0.2


@dataclass(slots=True)
class _Disk:
    syncs: Syncs
    seen_s: float
    evidence_s: float = 0.0
    slow_at_s: float = 0.0
    complaint: str = ""
    recent: list[tuple[float, int, float]] = field(default_factory=list)  # samples: when, syncs, their time

    def note(self, count: int, spent_s: float, now_s: float) -> None:
        self.recent = [
            *(each for each in self.recent if now_s < each[0] + _RECENT_S),
            (now_s, count, spent_s),
        ]

    @property
    def synced_s(self) -> float:
        """When the last sample with a sync was taken."""
        return self.recent[-1][0] if self.recent else 0.0

    @property
    def mean_s(self) -> float:
        """The time of a sync in that sample. There must be one."""
        _, count, spent_s = self.recent[-1]
        return spent_s / count

    @property
    def usual_s(self) -> float:
        """The time of a sync, as a measure for other disks."""
        _, counts, times_s = zip(*self.recent, strict=True)
        return max(self.mean_s, float(sum(times_s) / sum(counts)))


class SlowDisks:
    """The disks of `member_count` members, by endpoint."""

    def __init__(self, member_count: int) -> None:
        self._needed = member_count // 2 + 1
        self._disks: dict[str, _Disk] = {}

    @property
    def complaints(self) -> dict[str, str]:
        """What is wrong with each slow member."""
        return {endpoint: disk.complaint for endpoint, disk in self._disks.items() if disk.complaint}

    @property
    def has_suspect(self) -> bool:
        """Whether the next sample may name another member."""
        return any(disk.evidence_s and not disk.complaint for disk in self._disks.values())

    def note(self, sample: Mapping[str, Syncs], now_s: float) -> None:
        """Take the counts of the members that answer."""
        spent_s: dict[str, float] = {}
        known = {
            endpoint: disk
            for endpoint, disk in self._disks.items()
            if endpoint in sample and sample[endpoint].count >= disk.syncs.count  # else it has restarted
        }
        for endpoint, disk in known.items():
            before, disk.syncs, disk.seen_s = disk.syncs, sample[endpoint], now_s
            if count := disk.syncs.count - before.count:
                spent_s[endpoint] = disk.syncs.total_s - before.total_s
                disk.note(count, spent_s[endpoint], now_s)
        # A slow disk also delays the member's answers.
        self._disks = {each: disk for each, disk in self._disks.items() if now_s < disk.seen_s + RECOVERY_S}
        self._disks |= {
            endpoint: known.get(endpoint) or _Disk(syncs, now_s) for endpoint, syncs in sample.items()
        }
        means_s = sorted(disk.usual_s for disk in known.values() if disk.recent)
        if len(means_s) < self._needed:
            return
        usual_s = means_s[self._needed - 1]
        for endpoint, disk in known.items():
            limit_s = max(SLOW_S, SLOW_FACTOR * usual_s / (2 if disk.complaint else 1))
            if endpoint not in spent_s:
                if disk.complaint.startswith(IS_SLOW) and now_s >= disk.synced_s + RECOVERY_S:
                    disk.complaint = ""  # it must not hide a worse fault
                if len(spent_s) >= self._needed and disk.syncs.has_leader and usual_s < SLOW_S:
                    text = disk.complaint or "it stores nothing: its disk hangs, or its link loses packets"
                    _blame(disk, _STUCK_SAMPLE_S, text, now_s)
            elif disk.mean_s >= limit_s:
                its_ms, usual_ms = ceil(disk.mean_s * 1000), ceil(usual_s * 1000)
                text = f"{IS_SLOW}: a sync takes {its_ms} ms, and {usual_ms} ms elsewhere"
                _blame(disk, min(spent_s[endpoint], _SAMPLE_MAX_S), text, now_s)
            else:
                disk.evidence_s = 0.0
                if now_s >= disk.slow_at_s + RECOVERY_S:
                    disk.complaint = ""


def _blame(disk: _Disk, evidence_s: float, text: str, now_s: float) -> None:
    disk.evidence_s += evidence_s
    disk.slow_at_s = now_s
    if disk.evidence_s >= EVIDENCE_S:
        disk.complaint = text
