"""Computes what events, or reservations, add to directories and users. Changes nothing.

A file weighs its size, or its largest reservation if that is more. It weighs on a directory once for each
name there, and on its owner once. An open file without a name weighs as before, but is no file.
Any inode also weighs the charge of its extended attributes (core/namespace/xattrs.py).

A *loan* is the bytes that a file without a name shares with the files that it was joined from. It weighs once
on the quotas that both files are under. So an upload needs no space for its parts and for their sum. The loan
ends when the *borrower* is closed or gets a name: the command that names it needs the space then, unless it
also removes the *lenders*. A file lends to one borrower, and at most its size.
"""

import stat
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from wormfs.core import events as ev
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.records import Amount
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.namespace.xattrs import xattr_charge, xattrs_bytes
from wormfs.core.quotas.subjects import used, user_subject
from wormfs.core.state import StateView

_Resizing = ev.FileWritten | ev.FileTruncated | ev.HolePunched | ev.RangeCopied | ev.SlicesAppended
_GROWING = ev.InodeMade | ev.EntryLinked | ev.EntryRenamed | ev.XattrSet | _Resizing


class Loan(NamedTuple):
    """What one lender has lent."""

    borrower: int
    length_bytes: int


class Loans:
    """All loans. They are in the master's memory only: under the next master both files weigh in full."""

    def __init__(self) -> None:
        self.by_lender: dict[int, Loan] = {}
        self.borrowed_bytes: Counter[int] = Counter()
        """By borrower."""

    def lenders(self, borrower: int) -> Iterable[int]:
        """The files that have lent to this one."""
        if borrower not in self.borrowed_bytes:
            return ()
        return [lender for lender, loan in self.by_lender.items() if loan.borrower == borrower]

    def update(self, loans: Mapping[int, Loan]) -> None:
        """Replace the loans of these lenders."""
        for lender, loan in loans.items():
            if old := self.by_lender.get(lender):
                self.borrowed_bytes[old.borrower] -= old.length_bytes
            self.by_lender[lender] = loan
            self.borrowed_bytes[loan.borrower] += loan.length_bytes

    def end(self, has_ended: Callable[[int], bool]) -> None:
        """Forget the loans of the borrowers for which this is true."""
        for borrower in list(filter(has_ended, self.borrowed_bytes)):
            for lender in self.lenders(borrower):
                del self.by_lender[lender]
            del self.borrowed_bytes[borrower]


def may_grow(events: Iterable[ev.Event]) -> bool:
    """False if the events surely add nothing."""
    return any(
        isinstance(event, _GROWING)
        or (isinstance(event, ev.AttributesSet) and (event.uid is not None or event.inline_xattrs))
        for event in events
    )


class Promises(Protocol):
    """What weighs on quotas, but is not in the metadata."""

    loans: Loans

    def promised_inodes(self) -> Iterable[int]:
        """At least the files for which the other two methods return something."""

    def reserved_bytes(self, inode: int) -> int:
        """A file's largest reservation, or 0."""

    def last_home(self, inode: int) -> int | None:
        """The directory that a file weighs on if it has no name; 0: only on its owner; None: on nothing."""


@dataclass(slots=True)
class _ProjectedInode:
    """An inode, as the events so far have left it."""

    uid: int
    size_bytes: int
    homes: dict[int, int]  # names, by directory
    is_dir: bool = False
    inline_xattrs: bytes = b""
    xattr_bytes: int | None = None  # None: not read yet; most changes do not need them


class Growth:
    """Sums for each subject, whether it has a quota or not."""

    def __init__(self, view: StateView, promises: Promises) -> None:
        self._view = view
        self._promises = promises
        self._nodes: dict[int, _ProjectedInode] = {}
        self._parents: dict[int, int] = {}  # of directories that the events made or moved
        self._moves: list[tuple[int, list[tuple[int, int]]]] = []
        """Moved directories whose promises are not counted yet, with those that they leave (-1) and enter."""
        self._renamed_or_written: set[int] = set()
        self._xattrs: dict[tuple[int, bytes], bytes | None] = {}  # that the events have set or removed
        self.bytes: Counter[int] = Counter()
        self.files: Counter[int] = Counter()
        self.changed: set[int] = set()
        """Files with a reservation that the events move, or change otherwise."""
        self.entering: set[int] = set()
        """Existing files that had no quota, and have one now."""
        self.loans: dict[int, Loan] = {}
        """Those that the events make or raise, by lender."""
        self.moves_tree = False
        """An existing directory is below other quotas now."""

    def amounts(self) -> dict[int, Amount]:
        """The sums of the subjects that have a quota."""
        limits = self._view.quotas.all
        return {each: Amount(self.bytes[each], self.files[each]) for each in self.bytes if each in limits}

    def weights(self, inode: int) -> Counter[int]:
        """How often each byte of a file counts for each quota."""
        node, limits = self._node(inode), self._view.quotas.all
        found: Counter[int] = Counter()
        for subject, times in self._charged(inode, node) if node is not None else ():
            if subject in limits:
                found[subject] += times
        return found

    def weight_bytes(self, inode: int) -> int:
        """A file's size, or its largest reservation."""
        node = self._node(inode)
        if node is None or node.is_dir:
            return 0
        # A borrower that is truncated must not weigh less than its loans take off.
        borrowed_bytes = 0 if node.homes else self._promises.loans.borrowed_bytes.get(inode, 0)
        return max(node.size_bytes, self._promises.reserved_bytes(inode), borrowed_bytes)

    def add_promises(self, inodes: Iterable[int]) -> Growth:
        """Add what these files weigh beyond the totals: their reservations, and all if they have no name."""
        for inode in inodes:
            if (node := self._node(inode)) is not None:
                beyond_bytes = self.weight_bytes(inode)
                beyond_bytes += -node.size_bytes if node.homes else self._xattr_charge(inode, node)
                for subject, times in self._charged(inode, node):
                    self.bytes[subject] += times * beyond_bytes
        self._deduct_loans(self._promises.loans.by_lender, 1)
        return self

    def add_events(self, events: Iterable[ev.Event]) -> Growth:
        """Add the effect of one decision. Later events may build on earlier ones."""
        for event in events:
            match event:
                case ev.InodeMade():
                    self._made(event)
                case ev.UnnamedMade():
                    unnamed = _ProjectedInode(event.uid, 0, {}, inline_xattrs=event.inline_xattrs)
                    self._nodes[event.inode] = unnamed
                case ev.EntryLinked():
                    self._move(event.inode, 0, event.parent)
                case ev.EntryRemoved():
                    self._move(event.inode, event.parent, 0)
                case ev.EntryRenamed():
                    self._renamed_or_written.add(event.inode)
                    self._move(event.inode, event.parent, event.new_parent)
                    if event.replaced_inode:
                        self._move(event.replaced_inode, event.new_parent, event.parent * event.exchange)
                case ev.AttributesSet():
                    self._set_attributes(event)
                case ev.XattrSet() | ev.XattrRemoved():
                    self._set_xattr(event)
                case _ if isinstance(event, _Resizing):
                    self._resize(event)
        return self

    def _set_attributes(self, event: ev.AttributesSet) -> None:
        if event.uid is not None or event.inline_xattrs is not None:
            for node in self._changing(event.inode):
                node.uid = node.uid if event.uid is None else event.uid
                if event.inline_xattrs is not None:
                    node.inline_xattrs = event.inline_xattrs

    def _set_xattr(self, event: ev.XattrSet | ev.XattrRemoved) -> None:
        """An object's record is rewritten when S3 hides it, or a mount writes to it. No quota stops that."""
        key = event.inode, event.name
        old = self._xattrs[key] if key in self._xattrs else self._view.inodes.xattr(*key)
        new = event.value if isinstance(event, ev.XattrSet) else None
        if old is not None and new is not None and event.inode in self._renamed_or_written:
            return
        self._xattrs[key] = new
        had, has = (0 if value is None else len(event.name) + len(value) for value in (old, new))
        for node in self._changing(event.inode):
            node.xattr_bytes = self._xattr_bytes(event.inode, node) + has - had

    def _xattr_bytes(self, inode: int, node: _ProjectedInode) -> int:
        if node.xattr_bytes is None:
            node.xattr_bytes = self._view.totals.own_xattr_bytes(inode)
        return node.xattr_bytes

    def _xattr_charge(self, inode: int, node: _ProjectedInode) -> int:
        return xattr_charge(node.inline_xattrs, self._xattr_bytes(inode, node))

    def _loan(self, lender: int) -> Loan | None:
        loan = self.loans.get(lender) or self._promises.loans.by_lender.get(lender)
        return loan if loan is not None and self.may_borrow(loan.borrower) else None

    def may_borrow(self, inode: int) -> bool:
        """Whether a file is open, and has no name."""
        node = self._node(inode)
        return node is not None and not node.homes and self._promises.last_home(inode) is not None

    def _borrow(self, event: ev.SlicesAppended) -> None:
        if not self.may_borrow(event.inode) or not self.weights(event.inode):
            return
        self._deduct_loans(set(event.inodes), -1)
        for lender, length_bytes in zip(event.inodes, event.lengths_bytes, strict=True):
            loan = self._loan(lender) or Loan(event.inode, 0)
            # Only files with names lend: a chain of borrowers would multiply one file.
            if loan.borrower == event.inode and (node := self._node(lender)) is not None and node.homes:
                self.loans[lender] = Loan(event.inode, loan.length_bytes + length_bytes)
        self._deduct_loans(set(event.inodes), 1)

    def _deduct_loans(self, lenders: Iterable[int], sign: int) -> None:
        """Take loans off the subjects that lender and borrower both weigh on; -1 puts them back."""
        common: dict[tuple[int | None, ...], set[int]] = {}  # the parts of an upload all have the same
        for lender in lenders:
            if (loan := self._loan(lender)) is None or (node := self._node(lender)) is None:
                continue
            key = loan.borrower, node.uid, self._promises.last_home(lender), *node.homes
            if key not in common:
                borrower = self._charged(loan.borrower, self._nodes[loan.borrower])
                common[key] = dict(borrower).keys() & dict(self._charged(lender, node))
            for subject in common[key]:
                self.bytes[subject] -= sign * min(loan.length_bytes, node.size_bytes)

    def _resize(self, event: _Resizing) -> None:
        self._renamed_or_written.add(event.inode)
        for node in self._changing(event.inode, only_size=True):
            node.size_bytes = event.size_bytes
        if isinstance(event, ev.SlicesAppended):
            self._borrow(event)
        elif isinstance(event, ev.RangeCopied) and self._view.inodes.get(event.inode) is None:
            self._add_later_steps(event)

    def _add_later_steps(self, first: ev.RangeCopied) -> None:
        """The first step of a clone needs space for all steps, because it may replace a file."""
        source = existing_inode(self._view, first.source)
        for node in self._changing(first.inode) if first.size_bytes < source.size_bytes else ():
            node.size_bytes, node.inline_xattrs = source.size_bytes, source.inline_xattrs
            node.xattr_bytes = xattrs_bytes(self._view.inodes.xattr_sizes(first.source))

    def _made(self, event: ev.InodeMade) -> None:
        is_dir = stat.S_ISDIR(event.mode)
        node = self._nodes[event.inode] = _ProjectedInode(
            event.uid, len(event.target), {event.parent: 1}, is_dir, event.inline_xattrs, 0
        )
        if is_dir:
            self._parents[event.inode] = event.parent
        self._add(event.inode, node, 1)

    def _move(self, inode: int, source: int, target: int) -> None:
        """An inode loses a name in `source`, and gets one in `target`; 0: none."""
        for node in self._changing(inode) if source != target else ():
            if node.is_dir:
                self._move_tree(inode, source, target)
            homes = Counter(node.homes)
            homes[source] -= 1
            homes[target] += 1
            node.homes = {directory: names for directory, names in homes.items() if directory and names}

    def _move_tree(self, directory: int, source: int, target: int) -> None:
        limits = self._view.quotas.all
        if target and limits.keys() & self._way_up(source) != limits.keys() & self._way_up(target):
            self.moves_tree = True
        if not target:  # it is removed, and so empty
            return
        way = [(each, sign) for parent, sign in ((source, -1), (target, 1)) for each in self._way_up(parent)]
        below = used(self._view, directory)
        size_bytes, files = below.bytes + self.bytes[directory], below.files + self.files[directory]
        for each, sign in way:
            self.bytes[each] += sign * size_bytes
            self.files[each] += sign * files
        self._parents[directory] = target
        self._moves.append((directory, way))
        if self.moves_tree:
            self._move_promises()

    def _move_promises(self) -> None:
        """What is promised below a directory moves with it. To find that, all reservations are added up.

        So this is put off while the moves stay within their quotas, where it would add as much as it takes.
        """
        promised = Growth(self._view, self._promises).add_promises(self._promises.promised_inodes()).bytes
        moved = Counter[int]()
        for directory, way in self._moves:
            size_bytes = promised[directory] + moved[directory]
            for each, sign in way:
                moved[each] += sign * size_bytes
        self.bytes.update(moved)
        self._moves.clear()

    def _changing(self, inode: int, *, only_size: bool = False) -> Iterator[_ProjectedInode]:
        """Yields the inode once, if it exists. Adds the difference that the caller makes."""
        node = self._node(inode)
        if node is not None:
            lenders = [inode] if only_size else [inode, *self._promises.loans.lenders(inode)]
            self._deduct_loans(lenders, -1)
            had_quota = self._add(inode, node, -1, only_size=only_size)
            if self._promises.reserved_bytes(inode):
                self.changed.add(inode)
            yield node
            self._deduct_loans(lenders, 1)
            if self._add(inode, node, 1, only_size=only_size) and not had_quota and not node.is_dir:
                self.entering.add(inode)

    def _add(self, inode: int, node: _ProjectedInode, sign: int, *, only_size: bool = False) -> bool:
        """Add an inode's weight, or take it away. True if it weighs on any quota."""
        size_bytes = sign * (self.weight_bytes(inode) + (0 if only_size else self._xattr_charge(inode, node)))
        files = sign if node.homes else 0
        limits, has_quota = self._view.quotas.all, False
        for subject, times in self._charged(inode, node):
            self.bytes[subject] += times * size_bytes
            self.files[subject] += times * files
            has_quota = has_quota or subject in limits
        return has_quota

    def _charged(self, inode: int, node: _ProjectedInode) -> Iterator[tuple[int, int]]:
        """The subjects that an inode weighs on, and how often. A subject may come several times."""
        homes = node.homes
        if not homes and (last := self._promises.last_home(inode)) is not None:
            homes = {last: 1}
        if homes:
            yield user_subject(node.uid), 1
        for directory, names in homes.items():
            for each in self._way_up(directory):
                yield each, names

    def _way_up(self, directory: int) -> Iterator[int]:
        while directory:
            yield directory
            if directory in self._parents:
                directory = self._parents[directory]
            else:
                row = self._view.inodes.get(directory)
                directory = row.parent if row is not None and directory != ROOT_INODE else 0

    def _node(self, inode: int) -> _ProjectedInode | None:
        if inode not in self._nodes:
            row = self._view.inodes.get(inode)
            if row is None:
                return None
            if row.is_dir:
                homes = {0 if inode == ROOT_INODE else row.parent: 1} if row.nlink else {}
            else:
                homes = self._view.totals.homes(inode)
            self._nodes[inode] = _ProjectedInode(
                row.uid, row.size_bytes, homes, row.is_dir, row.inline_xattrs
            )
        return self._nodes[inode]
