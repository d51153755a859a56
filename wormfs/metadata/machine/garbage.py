"""Garbage: chunks of released stripes, and inodes without a name."""

from collections.abc import Sequence
from contextlib import suppress

from wormfs.core.content.writing import decide_collected, decide_free_orphan, is_orphan
from wormfs.core.errors import UnavailableError
from wormfs.core.events import OrphanFreed
from wormfs.core.model.records import GarbageChunk
from wormfs.core.state import Decision, StateView
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.machine.sequencer import Sequencer

SMALL_ORPHAN_BYTES = 64 << 10


class GarbageQueue:
    """The collector's view of the metadata."""

    def __init__(self, keeper: StateKeeper, sequencer: Sequencer) -> None:
        self._read = keeper.read
        self._change = sequencer.change

    def page(self, disk: int, after: int = 0, limit: int = 1_000) -> list[GarbageChunk]:
        """Garbage chunks of a disk with stripe ids above `after`, in order."""
        return self._read(lambda state: state.garbage.page(disk, after, limit))

    def has(self, disk: int, stripe_id: int) -> bool:
        """Whether a chunk of the stripe on that disk is garbage."""
        return self._read(lambda state: state.garbage.has(disk, stripe_id))

    def disks(self) -> list[int]:
        """Disk numbers that have garbage; an empty list while there is no state."""
        with suppress(UnavailableError):
            return self._read(lambda state: state.garbage.disks())
        return []

    def collected(self, disk: int, stripe_ids: Sequence[int]) -> None:
        """A disk no longer holds these garbage chunks."""
        self._change(lambda _: decide_collected(disk, stripe_ids))

    def orphans(self, after: int = 0, limit: int = 1_000) -> list[int]:
        """Inodes without a name, above `after`."""
        return self._read(lambda state: state.inodes.orphans(after, limit))

    def free_small_orphans(self, inodes: Sequence[int]) -> list[int]:
        """Free the small ones of these orphans, which nobody holds open, in one entry. Returns the others."""
        events = self._change(lambda state: _decide_free_small(state, inodes)).events
        freed = {event.inode for event in events if isinstance(event, OrphanFreed)}
        return [inode for inode in inodes if inode not in freed]

    def free_orphan(self, inode: int) -> bool:
        """One bounded step (some ms) of freeing an orphan that nobody holds open; True when it is gone."""
        events = self._change(lambda state: decide_free_orphan(state, inode)).events
        return not events or isinstance(events[-1], OrphanFreed)


def _decide_free_small(view: StateView, inodes: Sequence[int]) -> Decision:
    rows = map(view.inodes.get, dict.fromkeys(inodes))
    small = [row for row in rows if row and is_orphan(view, row) and row.size_bytes <= SMALL_ORPHAN_BYTES]
    return Decision(tuple([OrphanFreed(row.inode) for row in small]))
