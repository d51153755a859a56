"""What the master has seen of each hosted disk. It goes into the log once an hour, and soon after a failure.

The reputation follows from the saved history alone. As in the ledger, hours count only while a master runs.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping

from wormfs.core.events import HostPardoned, ProofsCounted
from wormfs.core.model.records import HostedDay, ProofProgress
from wormfs.core.state import Decision
from wormfs.hosting.reputation import Reputation, reputation_of, reputations_of
from wormfs.master.nodes import Nodes
from wormfs.metadata.machine.machine import Machine

_NEW = reputation_of(())
_HARMLESS = frozenset(("passed", "looks", "online_looks", "replies", "reply_ms"))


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
