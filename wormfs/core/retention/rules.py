"""Rules for sealing files, and for changing and ending their locks.

A file has the flag SEALED exactly while it has a lock, and all other rules refuse by that flag
(core/model/inode_flags.py). Locks change neither the ctime nor the change number, so entity tags stay.

Mounts know neither rules nor pins, so they must not decide changes there by themselves. The master would
refuse such a change later, and the mount would lose what it had answered since.
"""

from collections.abc import Iterable, Iterator

from wormfs.core import events as ev
from wormfs.core.errors import InvalidError, NoSpaceError, NotFoundError, UnavailableError
from wormfs.core.inheritance import setting_directory
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model import retention as locks
from wormfs.core.model.inode_flags import SEALED
from wormfs.core.model.records import Inode
from wormfs.core.model.retention import (
    NO_LOCK,
    PERIOD_MAX_S,
    RULES_MAX,
    SECOND_NS,
    UNTIL_MAX_NS,
    Lock,
    Mode,
    Rule,
    StoredLock,
)
from wormfs.core.model.snapshot_inodes import check_real, real_inode
from wormfs.core.namespace.changes import check_content, directory, existing_inode
from wormfs.core.state import At, Decision, StateView, Touch


def is_sealed(row: Inode) -> bool:
    """Whether a file has a lock. The master removes a lock about a second after it has expired."""
    return bool(row.flags & SEALED)


def lock_of(view: StateView, row: Inode) -> Lock:
    """A file's lock. For a sealed file in a snapshot: the lock that the real file has now."""
    return view.retention.lock(real_inode(row.inode)).lock if is_sealed(row) else NO_LOCK


def is_retained(view: StateView, at: At, row: Inode) -> bool:
    """Whether a date or a legal hold keeps a file now."""
    return is_sealed(row) and locks.holds(view.retention.lock(row.inode), view.retention.tick, at.time_ns)


def own_rule(view: StateView, directory_inode: int) -> Rule | None:
    """The rule that was set on this very directory."""
    return view.retention.rules.get(directory_inode)


def ruling_directory(view: StateView, directory_inode: int) -> int:
    """The nearest directory with a rule: this one, or one above it; 0: there is none."""
    rules = view.retention.rules
    row = view.inodes.get(directory_inode) if rules else None
    found = 0 if row is None else setting_directory(view, row, lambda each: each.inode in rules).inode
    return found if found in rules else 0


def rule_below(view: StateView, directory_inode: int) -> Rule | None:
    """The rule that seals files in a directory: its own, or the inherited one."""
    rule = own_rule(view, ruling_directory(view, directory_inode))
    return None if rule is None or rule.received else rule


def homes_of(view: StateView, row: Inode) -> tuple[int, ...]:
    """The directories in which a file has names. Raises UnavailableError while the state counts them."""
    homes = view.totals.homes(row.inode)
    if sum(homes.values()) < row.nlink and not view.totals.are_counted:
        raise UnavailableError("the master is counting the files after an upgrade: try again later")
    return tuple(sorted(homes))


def decide_set_rule(view: StateView, at: At, *, inode: int, rule: Rule | None) -> Decision:
    """Set or remove a directory's rule. Sealed files keep their locks. Raises InvalidError, NoSpaceError."""
    check_real(inode)
    row, old = directory(view, inode), own_rule(view, inode)
    if rule == old:
        return Decision((), row)
    if rule is None:
        return Decision((ev.RetentionRuleSet(inode, 0, 0, 0),), row)
    if not row.nlink:
        raise NotFoundError(f"directory {inode} was removed")
    if rule.mode not in (Mode.GOVERNANCE, Mode.COMPLIANCE):
        raise InvalidError("a retention rule needs a mode: governance or compliance")
    if not (0 < rule.period_s <= PERIOD_MAX_S and 0 <= rule.quiet_s <= PERIOD_MAX_S):
        raise InvalidError("the periods of a retention rule must be from 1 second to 100 years")
    if old is None and len(view.retention.rules) >= RULES_MAX:
        raise NoSpaceError(f"there are {RULES_MAX} retention rules already: remove some")
    return Decision((ev.RetentionRuleSet(inode, *rule),), row)


def decide_seal(view: StateView, at: At, *, inode: int, parent: int, lock: Lock | None) -> Decision:
    """Seal a file in directory `parent`. Unless `lock` has a date, the directory's rule gives it one.

    No events if there is neither. Raises InvalidError; RetainedError if the file has a stricter lock.
    """
    mode, until_ns, legal_hold = lock or NO_LOCK
    if not (mode or until_ns) and (rule := rule_below(view, parent)) is not None:
        mode, until_ns = rule.mode, min(at.time_ns + rule.period_s * SECOND_NS, UNTIL_MAX_NS)
    if not (mode or until_ns or legal_hold):
        return Decision(())
    row, old, tick = _file(view, inode), view.retention.lock(inode), view.retention.tick
    new = locks.with_date(old, tick, at.time_ns, mode, until_ns)
    locks.check_change(inode, old, new.lock, tick, at.time_ns, bypass=False)
    return _changed(view, row, old, locks.with_hold(new, on=legal_hold or old.lock.legal_hold), parent)


def decide_set_retention(
    view: StateView, at: At, *, inode: int, mode: Mode, until_ns: int, bypass_governance: bool = False
) -> Decision:
    """Give a file a date, or a later one. Raises InvalidError, RetainedError.

    `bypass_governance`: a governance lock may get an earlier date, another mode, or Mode.NONE with date 0.
    """
    row, old, tick = _file(view, inode), view.retention.lock(inode), view.retention.tick
    new = locks.with_date(old, tick, at.time_ns, mode, until_ns)
    bypasses = locks.check_change(inode, old, new.lock, tick, at.time_ns, bypass=bypass_governance)
    decision = _changed(view, row, old, new)
    if bypasses:
        return decision._replace(events=(ev.GovernanceBypassed(inode, old.lock.until_ns), *decision.events))
    return decision


def decide_set_hold(view: StateView, at: At, *, inode: int, on: bool) -> Decision:
    """Put a file under a legal hold, or end the hold. Raises InvalidError."""
    row, old = _file(view, inode), view.retention.lock(inode)
    new = locks.with_hold(old, on=on)
    return _changed(
        view, row, old, new if locks.holds(new, view.retention.tick, at.time_ns) else StoredLock()
    )


def decide_release(view: StateView, at: At, *, inode: int, bypass_governance: bool = False) -> Decision:
    """Unseal a file, so that it can be removed. Raises RetainedError while its lock holds."""
    row = existing_inode(view, inode)
    if not is_sealed(row):
        return Decision((), row)
    lock = lock_of(view, row)
    may_bypass = bypass_governance and lock.mode == Mode.GOVERNANCE and not lock.legal_hold
    if is_retained(view, at, row) and not may_bypass:
        raise locks.refusal(inode, lock)
    return decide_set_retention(
        view, at, inode=inode, mode=Mode.NONE, until_ns=0, bypass_governance=may_bypass
    )


def decide_follow_lock(view: StateView, at: At, *, inode: int, lock: Lock) -> Decision:
    """Give a file the lock that it has at a mirror's source. No date in compliance mode gets earlier."""
    row, old, tick = _file(view, inode), view.retention.lock(inode), view.retention.tick
    mode, until_ns = (
        (lock.mode, min(lock.until_ns, UNTIL_MAX_NS)) if lock.until_ns > at.time_ns else (Mode.NONE, 0)
    )
    if old.lock.mode == Mode.COMPLIANCE and locks.left_ns(old, tick, at.time_ns):
        mode, until_ns = Mode.COMPLIANCE, max(until_ns, old.lock.until_ns)
    new = locks.with_date(old, tick, at.time_ns, mode, until_ns)
    return _changed(view, row, old, locks.with_hold(new, on=lock.legal_hold))


def _file(view: StateView, inode: int) -> Inode:
    check_real(inode)
    row = existing_inode(view, inode)
    check_content(row)
    return row


def _changed(view: StateView, row: Inode, old: StoredLock, new: StoredLock, parent: int = 0) -> Decision:
    if new == old:
        return Decision((), row)
    touched = (Touch(row.inode),)
    if new.lock == NO_LOCK:
        return Decision((ev.FileUnsealed(row.inode),), row._replace(flags=row.flags & ~SEALED), touched)
    if not (row.nlink or parent):
        raise NotFoundError(f"inode {row.inode} was removed")
    homes = () if is_sealed(row) else (parent,) if parent and row.nlink <= 1 else homes_of(view, row)
    event = ev.FileSealed(row.inode, *new.lock, new.release_ns, homes)
    return Decision((event,), row._replace(flags=row.flags | SEALED), touched)


def may_delegate(view: StateView, row: Inode) -> bool:
    """Whether a mount may hold a directory, or a file in a directory that it may hold."""
    if row.is_dir:
        may_move = row.inode == ROOT_INODE or not view.retention.is_pinned(row.inode)
        return may_move and rule_below(view, row.inode) is None
    others = view.totals.homes(row.inode) if row.nlink > 1 else ()
    return not is_sealed(row) and not any(rule_below(view, home) for home in others)


def newly_pinned(view: StateView, homes: Iterable[int]) -> Iterator[int]:
    """The directories that can no longer move when a file in these is sealed."""
    for home in homes:
        row = view.inodes.get(home)
        while row is not None and row.inode != ROOT_INODE and not view.retention.is_pinned(row.inode):
            yield row.inode
            row = view.inodes.get(row.parent)
