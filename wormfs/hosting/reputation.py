"""The reputation of a hosted disk: the product of three factors, for proofs, uptime and speed.

All are thousandths, and come from the disk's days in the metadata, so each master computes the same.

What the master sees of each disk goes into the log once an hour, and soon after a failure. The reputation
follows from this saved history alone. As in the ledger, hours count only while a master runs.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from wormfs.core.events import HostPardoned, ProofsCounted
from wormfs.core.model.records import HostedDay, ProofProgress
from wormfs.core.placement.doubts import DISKS_OF_OWNER
from wormfs.core.state import Decision
from wormfs.core.wording import counted
from wormfs.hosting.ledger import UPTIME_WANTED, WHOLE
from wormfs.master.nodes import Nodes
from wormfs.metadata.machine.machine import Machine

SHUNNED_BELOW = 600
"""A disk with a lower reputation gets no chunks, and its chunks move to other disks."""
_FAILURES = (
    ("wrong", 1000, "chunk", "answered wrongly or forged"),
    ("lost", 200, "chunk", "missing or damaged"),
    ("missed", 10, "proof", "not answered"),
    ("late", 10, "proof", "answered late"),
)
"""One failure outweighs so many passed proofs. A chunk passes 180 proofs in 30 days, and is lost once."""
_PASSED_AT_FIRST = 400
_LOOKS_AT_FIRST = 48
"""A new disk begins with so many good results: one mishap must not end its first day."""
_FAST_MS, _SLOW_MS, _SLOW_FACTOR = 500, 2500, 800
_HARMLESS = frozenset(("passed", "looks", "online_looks", "replies", "reply_ms"))


class Reputation(NamedTuple):
    """What follows from the history of a disk."""

    score: int
    uptime: int
    reasons: tuple[str, ...]  # why the score is not full

    @property
    def is_shunned(self) -> bool:
        """Whether the disk may keep no chunks."""
        return self.score < SHUNNED_BELOW

    @property
    def weight(self) -> float:
        """For placement: DiskView.weight."""
        return 0.0 if self.is_shunned else (self.score / WHOLE) ** 3


def reputation_of(days: Sequence[HostedDay]) -> Reputation:
    """`days`: those of one disk that the metadata keeps."""
    total = HostedDay(*map(sum, zip(HostedDay(0, 0), *days, strict=True)))
    failures = [(getattr(total, name), weight, noun, what) for name, weight, noun, what in _FAILURES]
    reasons = [f"{counted(count, noun)} {what}" for count, _, noun, what in failures if count]
    passed = total.passed + _PASSED_AT_FIRST
    score = WHOLE * passed // (passed + sum(count * weight for count, weight, _, _ in failures))
    uptime = WHOLE * (total.online_looks + _LOOKS_AT_FIRST) // (total.looks + _LOOKS_AT_FIRST)
    if uptime < UPTIME_WANTED:
        score = score * uptime // UPTIME_WANTED
        reasons.append(f"online {uptime / 10:g} % of the time")
    reply_ms = total.reply_ms // max(1, total.replies)
    if reply_ms > _FAST_MS:
        loss = (WHOLE - _SLOW_FACTOR) * (min(reply_ms, _SLOW_MS) - _FAST_MS) // (_SLOW_MS - _FAST_MS)
        score = score * (WHOLE - loss) // WHOLE
        reasons.append(f"answers take {reply_ms / 1000:.1f} s")
    return Reputation(score, uptime, tuple(reasons))


def reputations_of(
    days: Mapping[int, Sequence[HostedDay]], owners: Mapping[int, str]
) -> dict[int, Reputation]:
    """The reputation of each disk in `owners`. `days`: by disk.

    A cheat must not begin anew with each new disk. So if several disks of an owner are shunned, the owner's
    disks that have passed no proof yet are shunned, too. One shunned disk may be a broken one.
    """
    found = {disk: reputation_of(days.get(disk, ())) for disk in owners}
    shunned_scores = defaultdict(list)
    for disk, reputation in found.items():
        if reputation.is_shunned:
            shunned_scores[owners[disk]].append(reputation.score)
    for disk, reputation in found.items():
        scores = shunned_scores[owners[disk]]
        is_new = not reputation.is_shunned and not any(day.passed for day in days.get(disk, ()))
        if is_new and len(scores) >= DISKS_OF_OWNER:
            reason = f"it is new, and {len(scores)} other disks of {owners[disk]} are shunned"
            found[disk] = reputation._replace(score=max(scores), reasons=(*reputation.reasons, reason))
    return found


_NEW = reputation_of(())


class HostHistory:
    """Of one mastership. Methods that log raise UnavailableError, NotMasterError and NoSpaceError."""

    def __init__(self, machine: Machine, nodes: Nodes) -> None:
        self._machine = machine
        self._nodes = nodes
        self._unlogged: defaultdict[int, Counter[str]] = defaultdict(Counter)
        self._reputations: Mapping[int, Reputation] = {}
        self.days: Mapping[int, list[HostedDay]] = {}
        """By disk, the oldest first."""
        self.progress = machine.read(lambda state: state.hosted_days.progress())
        """Saved with the days."""
        self._load()
        nodes.listen(self._note_new_disks)

    def _load(self) -> None:
        days = defaultdict(list)
        for day in self._machine.read(lambda state: state.hosted_days.all()):
            days[day.disk].append(day)
        self.days = dict(days)
        self._rate()

    def _note_new_disks(self) -> None:
        if self._reputations.keys() != self._nodes.hosted.keys():
            self._rate()

    def _rate(self) -> None:
        self._reputations = reputations_of(self.days, self._nodes.owners)
        self._nodes.weights = {disk: each.weight for disk, each in self._reputations.items()}

    def reputation(self, disk: int) -> Reputation:
        """Of a hosted disk."""
        return self._reputations.get(disk, _NEW)

    def count(self, disk: int, **counts: int) -> None:
        """Add to fields of the disk's HostedDay. Nothing is kept of trusted disks."""
        if disk in self._nodes.hosted:
            self._unlogged[disk].update(counts)

    @property
    def has_dirty_failures(self) -> bool:
        """Whether `save` would lower a reputation."""
        return any(not counts.keys() <= _HARMLESS for counts in self._unlogged.values())

    def save(self, *, ends_hour: bool) -> None:
        """Log what was counted."""
        today = self.progress.day
        days = []
        for disk in sorted(self._unlogged.keys() & self._nodes.hosted.keys()):
            before = next(
                (day for day in self.days.get(disk, ())[-1:] if day.day == today), HostedDay(disk, today)
            )
            sums = {name: getattr(before, name) + count for name, count in self._unlogged[disk].items()}
            days.append(before._replace(**sums))
        progress = ProofProgress(self.progress.hours + ends_hour, *self.progress[1:])
        self._machine.change(lambda _: Decision((ProofsCounted(tuple(days), *progress),)))
        self.progress = progress
        self._unlogged.clear()
        self._load()

    def pardon(self, disk: int) -> None:
        """Forget all about a disk."""
        self._machine.change(lambda _: Decision((HostPardoned(disk),)))
        self._unlogged.pop(disk, None)
        self._load()
