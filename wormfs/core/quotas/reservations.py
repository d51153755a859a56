"""The master's ledger of reservations: space in quotas that is promised to sessions.

A *reservation* is the size up to which a session may make an open file grow without asking. The ledger is in
the master's memory only. Sessions report their dirty data whenever they resume.

Invariant: what is used of a quota, plus what is promised, grows only through `ReservationTable.take`, and so
only as far as the limit. Reports of sessions are the exception: they tell what programs were answered
already.
"""

from collections.abc import Collection, Iterable, Mapping
from math import inf
from typing import NamedTuple

from wormfs.core import events as ev
from wormfs.core.leases.table import LeaseTable
from wormfs.core.limits import GRANTED_NUMBERS_MAX, NEW_FILE_RESERVATION_BYTES
from wormfs.core.model.records import Amount
from wormfs.core.quotas.growth import Growth, Loan, Loans
from wormfs.core.quotas.subjects import quotas_over, used
from wormfs.core.state import StateView

DELEGATED_AMOUNT = Amount(GRANTED_NUMBERS_MAX * NEW_FILE_RESERVATION_BYTES, GRANTED_NUMBERS_MAX)
"""What delegated operations can add between two grants of inode numbers."""
AHEAD_MIN_BYTES = 1 << 20
AHEAD_MAX_BYTES = 256 << 20
"""A reservation lets a file double, within these limits."""
AHEAD_SHARE = 8
"""A reservation reaches ahead by this fraction of the space, at most: other writers need some, too."""
_PRUNED_FROM = 256


class QuotaSpace(NamedTuple):
    """What is left of a quota: negative if more is used, infinite without a limit."""

    bytes: float
    files: float

    def minus(self, amount: Amount) -> QuotaSpace:
        """What is left after an amount. Limits may pass the precision of floats, so ints stay ints."""
        return QuotaSpace(self.bytes - amount.bytes, self.files - amount.files)

    def holds(self, amount: Amount) -> bool:
        """Whether an amount fits. A full quota holds whatever adds nothing."""
        return amount.bytes <= max(0, self.bytes) and amount.files <= max(0, self.files)


def unused(view: StateView, subject: int) -> QuotaSpace:
    """The space of a quota if nothing were promised."""
    limit = view.quotas.all[subject]
    return QuotaSpace(limit.bytes or inf, limit.files or inf).minus(used(view, subject))


class ReservationTable:
    """The reservations of all sessions in all quotas.

    The caller may read the containers; only methods change them.
    """

    def __init__(self, leases: LeaseTable) -> None:
        self._leases = leases
        self.reservations: dict[int, dict[int, int]] = {}
        """Sizes in bytes, by inode and session. A reservation ends when its session closes the file."""
        self.nameless: dict[int, int] = {}
        """Open files without a name, each with the nearest directory with a quota that it was in, or 0."""
        self.loans = Loans()
        self.answering: dict[int, set[int]] = {}
        """By session: the quotas above its exclusive leases. DELEGATED_AMOUNT of each is promised."""
        self._spaces: dict[
            int, QuotaSpace
        ] = {}  # no more than there is: what is freed shows at the next count
        self._limits: Mapping[int, Amount] | None = None  # that `_spaces` and `_weighing` are about
        self._weighing: dict[int, set[int]] = {}
        """By quota: the promised files that weigh on it, or once did, apart from `_unsorted`."""
        self._unsorted: set[int] = set()  # their promise is new, or they may have come under another quota
        self._prune_at = _PRUNED_FROM
        leases.on_closed = self._end

    def growth(self, view: StateView) -> Growth:
        """An empty sum."""
        return Growth(view, self)

    # --- what is promised ---------------------------------------------------------------------
    # Entries that have ended must not count here: `counted_space` may drop them between a sum and its check.

    def promised_inodes(self) -> set[int]:
        """As Promises."""
        return self.reservations.keys() | self.nameless.keys()

    def reserved_bytes(self, inode: int) -> int:
        """As Promises."""
        given = self.reservations.get(inode)
        if not given:
            return 0
        return max((size for session, size in given.items() if self._has_open(session, inode)), default=0)

    def last_home(self, inode: int) -> int | None:
        """As Promises."""
        return self.nameless[inode] if inode in self.nameless and self.openers(inode) else None

    def _has_open(self, session: int, inode: int) -> bool:
        held = self._leases.sessions.get(session)
        return held is not None and inode in held.opens and session not in self._leases.dormant_sessions

    # --- space ---------------------------------------------------------------------------------

    def free_space(self, view: StateView, subject: int, wanted: Amount) -> QuotaSpace:
        """What is neither used nor promised. Exact if it does not hold `wanted`, else perhaps too little."""
        self._follow_limits(view)
        space = self._spaces.get(subject)
        return space if space is not None and space.holds(wanted) else self.counted_space(view, subject)

    def counted_space(self, view: StateView, subject: int) -> QuotaSpace:
        """The exact space. The cost grows with the quota's open files that have reservations."""
        promised = self.growth(view).add_promises(self._promised_in(view, subject))
        space = unused(view, subject).minus(Amount(promised.bytes[subject]))
        for session in [each for each, subjects in self.answering.items() if subject in subjects]:
            self.end_answers(session)
            if session in self.answering:
                space = space.minus(DELEGATED_AMOUNT)
        if view.totals.are_xattrs_counted:
            self._spaces[subject] = space
        else:  # the space shrinks without `take`
            self._spaces.clear()
        return space

    def _follow_limits(self, view: StateView) -> None:
        if view.quotas.all is not self._limits:
            self._limits, self._spaces = view.quotas.all, {}
            self._weighing, self._unsorted = {}, self.promised_inodes()

    def _promised_in(self, view: StateView, subject: int) -> set[int]:
        """At least the promised files that weigh on a quota. Drops those of its promises that have ended."""
        self._follow_limits(view)
        growth = self.growth(view)
        unsorted = self._lasting(self._unsorted)
        for inode in unsorted:
            for each in growth.weights(inode):
                self._weighing.setdefault(each, set()).add(inode)
        if view.totals.are_counted:  # else the directories of files are not known
            # The files of dormant sessions weigh nothing until these come back.
            self._unsorted = {inode for inode in unsorted if not self.openers(inode)}
        self._weighing[subject] = self._lasting(self._weighing.get(subject, ()))
        return self._weighing[subject]

    def _is_promised(self, inode: int) -> bool:
        return inode in self.reservations or inode in self.nameless

    def short(self, view: StateView, amounts: Mapping[int, Amount]) -> list[int]:
        """The quotas that have no space for their amounts."""
        wanted = {subject: amount for subject, amount in amounts.items() if max(amount) > 0}
        return [
            each for each, amount in wanted.items() if not self.free_space(view, each, amount).holds(amount)
        ]

    def take(self, amounts: Mapping[int, Amount]) -> None:
        """Amounts for which no quota is `short` are about to be used or promised."""
        for subject, amount in amounts.items():
            if subject in self._spaces:
                grown = Amount(max(0, amount.bytes), max(0, amount.files))
                self._spaces[subject] = self._spaces[subject].minus(grown)

    def lend(self, view: StateView, loans: Mapping[int, Loan]) -> None:
        """Note the loans of a decision that is about to be logged, and forget those that have ended."""
        growth = self.growth(view)
        self.loans.end(lambda borrower: not growth.may_borrow(borrower))
        self.loans.update(loans)

    def holders(self, view: StateView, subjects: set[int]) -> set[int]:
        """The sessions that may give space of these quotas back, apart from `answering`."""
        growth, found = self.growth(view), set[int]()
        for inode in set[int]().union(*[self._promised_in(view, each) for each in subjects]):
            if not subjects.isdisjoint(growth.weights(inode)):
                found.update(self.openers(inode) if inode in self.nameless else self.reservations[inode])
        return found

    def openers(self, inode: int) -> list[int]:
        """The sessions that have a file open, and are not dormant."""
        return [each for each in self._leases.openers.of(inode) if each not in self._leases.dormant_sessions]

    # --- reservations ------------------------------------------------------------------------------

    def ahead_bytes(self, view: StateView, weights: Mapping[int, int], size_bytes: int) -> int:
        """How far a reservation may reach beyond `size_bytes`, which is taken already."""
        ahead_bytes = min(max(size_bytes, AHEAD_MIN_BYTES), AHEAD_MAX_BYTES)
        for subject, times in weights.items():
            space = self.free_space(view, subject, Amount(ahead_bytes * times * AHEAD_SHARE))
            ahead_bytes = int(min(ahead_bytes, max(0, space.bytes) / (times * AHEAD_SHARE)))
        return ahead_bytes

    def give(self, session: int, inode: int, size_bytes: int) -> None:
        """Note a reservation, unless the session has a larger one. The caller has taken the space."""
        if len(self.reservations) > self._prune_at:
            self._prune()
        given = self.reservations.setdefault(inode, {})
        given[session] = max(size_bytes, given.get(session, 0))
        self._unsorted.add(inode)

    def replace(self, session: int, sizes: Mapping[int, int]) -> None:
        """A session has given up its reservations, but for these sizes, by inode."""
        for inode in self._leases.sessions[session].opens:
            self._end(session, inode)
        for inode, size_bytes in sizes.items():
            self.give(session, inode, size_bytes)
        self._spaces.clear()

    def _end(self, session: int, inode: int) -> None:
        """End a reservation at once. The next open would revive it, perhaps under a quota without space."""
        self.reservations.get(inode, {}).pop(session, None)

    def note_nameless(self, view: StateView, events: Iterable[ev.Event]) -> None:
        """Before events are applied: remember the quotas of open files that will have no name."""
        for event in events:
            match event:
                case ev.UnnamedMade():
                    self.lost_name(view, event.inode, event.parent)
                case ev.EntryRemoved() if self._leases.is_open(event.inode):
                    self.lost_name(view, event.inode, event.parent)
                case ev.EntryRenamed() if not event.exchange and self._leases.is_open(event.replaced_inode):
                    self.lost_name(view, event.replaced_inode, event.new_parent)

    def note_moves(self, view: StateView, events: Iterable[ev.Event]) -> None:
        """Call right before or after any events are applied: promised files may come under other quotas."""
        for event in events if self._weighing else ():
            self._unsorted.update(filter(self._is_promised, self._moved_by(view, event)))

    def _moved_by(self, view: StateView, event: ev.Event) -> Iterable[int]:
        """At least the files that an event may bring under another quota."""
        if isinstance(event, ev.EntryLinked | ev.AttributesSet):
            return (event.inode,)
        if not isinstance(event, ev.EntryRenamed) or event.parent == event.new_parent:
            return ()
        inodes = event.inode, event.replaced_inode
        if not any(row is not None and row.is_dir for row in map(view.inodes.get, inodes)):
            return inodes
        exist = view.inodes.get(event.parent) and view.inodes.get(event.new_parent)
        stays = exist and quotas_over(view, event.parent) == quotas_over(view, event.new_parent)
        return () if stays else self.promised_inodes()

    def lost_name(self, view: StateView, inode: int, directory: int) -> None:
        """An open file weighs on this directory if it has no name."""
        if len(self.nameless) > self._prune_at:
            self._prune()
        self.nameless[inode] = next(iter(quotas_over(view, directory)), 0)
        self._unsorted.add(inode)

    def answers_below(self, session: int, subjects: Iterable[int]) -> None:
        """A session gets exclusive leases below these quotas, which have space for DELEGATED_AMOUNT."""
        self.answering.setdefault(session, set()).update(subjects)
        self._spaces.clear()

    def end_answers(self, session: int) -> None:
        """Forget a session's `answering` if no delegated command is expected any more."""
        leases = self._leases
        may_return = session in leases.expired_sessions and session not in leases.dormant_sessions
        if session not in leases.exclusive.sessions and not may_return:
            self.answering.pop(session, None)

    def _lasting(self, inodes: Collection[int]) -> set[int]:
        """Drop the promises of these files that have ended, and return the files that have others.

        An expired session keeps all until it is dormant: it may come back soon.
        """
        for inode in inodes:
            given = self.reservations.get(inode, {})
            for session in [each for each in given if not self._has_open(each, inode)]:
                del given[session]
            if not given:
                self.reservations.pop(inode, None)
            if not self._leases.is_open(inode):
                self.nameless.pop(inode, None)
        return set(filter(self._is_promised, inodes))

    def _prune(self) -> None:
        """Drop all that has ended."""
        promised = self._lasting(self.promised_inodes())
        for inodes in (self._unsorted, *self._weighing.values()):
            inodes.intersection_update(promised)
        self.loans.end(lambda borrower: borrower not in self.nameless)
        for session in list(self.answering):
            self.end_answers(session)
        self._prune_at = _PRUNED_FROM + 2 * max(len(self.reservations), len(self.nameless))
