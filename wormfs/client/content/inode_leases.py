"""What a mount holds of one inode at the master: opens, a read lease, a write lease. No I/O and no clock.

Everything that happens to a lease is one method here; other modules read the fields and never set them.

The *read lease* covers the attributes and the file map that the client has cached. It ends with the session's
lease, or earlier: at `read_until_s`, as long as the master does not know that the file is open.

The *write lease* lets the mount keep dirty data. Its states:

    NONE --- granted ---> HELD --- ended, all bytes flushed ---> NONE
                          HELD --- ended, bytes dirty -----> DOUBTFUL
    DOUBTFUL --- granted, the file is as it was -------------> HELD
    DOUBTFUL --- a lock or the file's history is lost -------> VOID      (also from HELD)
    DOUBTFUL, VOID --- the bytes are flushed or dropped -------> NONE

Invariants:
- An inode has dirty data only in HELD, DOUBTFUL and VOID.
- In DOUBTFUL the bytes may be committed only if the file still stands at `base_change`: then no other mount
  changed the file since the lease ended. Own commits that end late move `base_change` on.
- In VOID the bytes are never committed: they must be dropped, and the loss reported.
"""

from dataclasses import dataclass
from enum import Enum, auto
from math import inf


class WriteLease(Enum):
    """The states of a write lease; the module says how one follows another."""

    NONE = auto()
    HELD = auto()
    DOUBTFUL = auto()
    VOID = auto()


@dataclass(slots=True, eq=False, repr=False)
class InodeLeases:
    """The opens and leases of one inode. Times are in seconds of the caller's clock."""

    open_count: int = 0
    unreported_opens: int = 0  # opens that the master does not know yet
    read: bool = False
    read_until_s: float = inf
    attributes_stale: bool = False  # must be fetched again, although the read lease is valid
    marks: int = 0  # counts how often the attributes became stale
    write: WriteLease = WriteLease.NONE
    base_change: int = 0  # in DOUBTFUL only, else 0
    own_change: int = 0  # the file's `change` after this mount's last commit
    recalls: int = 0  # of the write lease, without an answer yet

    # --- opens --------------------------------------------------------------------------------

    def opened(self) -> None:
        """The file was opened."""
        self.open_count += 1

    def open_unreported(self) -> None:
        """The master does not know of one open."""
        self.unreported_opens += 1

    def closed(self) -> bool:
        """One open ended. True if the master knows of that open, and so must learn of its end."""
        self.open_count -= 1
        if not self.unreported_opens:
            return True
        self.unreported_opens -= 1
        return False

    def opens_listed(self) -> int:
        """A list of all opens goes to the master. Returns how many of them it did not know yet."""
        count, self.unreported_opens = self.unreported_opens, 0
        return count

    def opens_reported(self, now_s: float) -> None:
        """The master knows that the file is open: the read lease stays valid if it has not ended."""
        if now_s >= self.read_until_s:
            self.read = False
        self.read_until_s = inf

    # --- the read lease -----------------------------------------------------------------------

    def read_granted(self, cacheable_s: float, now_s: float) -> None:
        """A reply brought attributes and map. Its lease is valid for `cacheable_s`; 0: recalled already."""
        self.read = cacheable_s > 0
        self.attributes_stale = False
        if self.read_until_s != inf:
            self.read_until_s = now_s + cacheable_s

    def read_granted_unopened(self, until_s: float) -> None:
        """Attributes and map came with a listing: the master does not know that the file is open."""
        self.read = True
        self.read_until_s = until_s

    def read_left_s(self, session_left_s: float, now_s: float) -> float:
        """How long attributes and map are covered, if the session's lease lasts for `session_left_s`."""
        if not self.read:
            return 0.0
        return max(0.0, min(session_left_s, self.read_until_s - now_s))

    def read_ended(self) -> None:
        """Another mount may change the file, or has: attributes and map must be asked for again."""
        self.read = False

    def mark_stale(self) -> None:
        """The attributes changed. Replies to questions that were sent before may not show the change."""
        self.attributes_stale = True
        self.marks += 1

    def attributes_answered(self, marks: int) -> None:
        """Attributes came for a question that was sent when `marks` had this value."""
        self.attributes_stale = self.marks != marks

    # --- the write lease ----------------------------------------------------------------------

    @property
    def can_write(self) -> bool:
        """Whether the write lease is held."""
        return self.write is WriteLease.HELD

    @property
    def in_doubt(self) -> bool:
        """Whether dirty bytes may be committed only after a look at the file, or never."""
        return self.write is WriteLease.DOUBTFUL or self.write is WriteLease.VOID

    def may_commit_over(self, change: int) -> bool:
        """Whether dirty data in doubt may be committed over a file that stands at `change`."""
        return self.write is WriteLease.DOUBTFUL and change == self.base_change

    def write_granted(self) -> None:
        """The master granted both leases. Dirty data, if there are any, may be committed."""
        self.read = True
        self.write, self.base_change = WriteLease.HELD, 0

    def write_granted_at_open(self) -> None:
        """An open brought the write lease. Dirty data in DOUBTFUL or VOID stay in that state."""
        if self.read and self.write is WriteLease.NONE:
            self.write = WriteLease.HELD

    def write_ended(self, change: int, *, unsaved: bool) -> None:
        """The lease was returned or lost; the file stood at `change`. `unsaved`: there are such bytes."""
        if not self.in_doubt:
            self.write = WriteLease.DOUBTFUL if unsaved else WriteLease.NONE
            self.base_change = change if unsaved else 0

    def own_commit(self, change: int) -> None:
        """The file came to `change` by a commit of this mount, not of another."""
        self.own_change = max(self.own_change, change)
        if self.write is WriteLease.DOUBTFUL:
            self.base_change = max(self.base_change, change)

    def void(self) -> None:
        """Other mounts may have used the old content. The dirty data over it must be dropped."""
        self.write, self.base_change = WriteLease.VOID, 0

    def all_flushed(self) -> None:
        """No byte is dirty any more: all were committed or dropped."""
        if self.write is not WriteLease.HELD:
            self.write, self.base_change = WriteLease.NONE, 0

    # --- recalls and lost sessions ------------------------------------------------------------

    def recalled(self, *, write: bool, data: bool) -> None:
        """A recall arrived: from now on nothing that it names is trusted."""
        self.mark_stale()
        self.recalls += write
        if write or data:
            self.read = False

    def recall_ended(self) -> None:
        """The master knows that the write lease was returned."""
        self.recalls = max(0, self.recalls - 1)

    def session_changed(self, change: int, *, keeps_write: bool, unsaved: bool) -> None:
        """The session expired, was resumed or replaced. Only the leases that the session names are left."""
        if not keeps_write:
            self.write_ended(change, unsaved=unsaved)
        self.read = False
        self.mark_stale()
        if not self.unreported_opens:  # the session listed the opens when it resumed
            self.read_until_s = inf
