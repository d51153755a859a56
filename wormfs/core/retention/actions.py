"""What changes the locks of files and snapshots: administrators, `chmod -w`, the quiet period, and expiry."""

from enum import IntEnum
from typing import NamedTuple

from wormfs.core import events as ev
from wormfs.core.errors import InvalidError
from wormfs.core.events import SnapshotLockSet
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model import retention as locks
from wormfs.core.model.inode_flags import SEALED
from wormfs.core.model.mirrors import is_following
from wormfs.core.model.records import Inode, Snapshot
from wormfs.core.model.retention import NO_LOCK, Lock, Mode, Rule, StoredLock, seals_by_mode, snapshot_subject
from wormfs.core.namespace.own_names import PUT_PREFIX, S3_NAME, UPLOAD_PREFIX, has_name_with_prefix
from wormfs.core.retention.rules import (
    decide_release,
    decide_seal,
    decide_set_hold,
    decide_set_retention,
    homes_of,
    is_retained,
    is_sealed,
    lock_of,
    rule_below,
)
from wormfs.core.state import At, Decision, StateView

SCAN_PAGE = 200


class Action(IntEnum):
    """As LockAction in retention.proto."""

    SEAL = 1
    EXTEND = 2
    HOLD = 3
    RELEASE = 4
    LIFT = 5


class LockChange(NamedTuple):
    """An action with its arguments."""

    action: Action
    mode: Mode = Mode.NONE
    until_ns: int = 0
    confirmed: bool = False


def check_confirmed(mode: int, *, confirmed: bool) -> None:
    """Check that whoever sets compliance mode has confirmed it. Raises InvalidError."""
    if mode == Mode.COMPLIANCE and not confirmed:
        raise InvalidError(
            "nobody can take compliance mode back: confirm it (--yes, or the field `confirmed`)"
        )


def _new_date(what: int | str, old: Lock, change: LockChange) -> tuple[Mode, int, bool]:
    """The mode and the date after a change, and whether it may override a governance lock."""
    if change.action == Action.LIFT:
        return Mode.NONE, 0, True
    if change.action == Action.EXTEND and not old.mode:
        raise InvalidError.about(what, "has no date to extend: `wormfs retention set` gives it one")
    mode = old.mode if change.action == Action.EXTEND else change.mode
    if not mode:
        raise InvalidError("a lock needs a mode: governance or compliance")
    check_confirmed(mode, confirmed=change.confirmed)
    return mode, change.until_ns, change.until_ns >= old.until_ns


def decide_file_lock(view: StateView, at: At, inode: int, change: LockChange) -> Decision:
    """Change a file's lock. Raises InvalidError, RetainedError."""
    if change.action in (Action.HOLD, Action.RELEASE):
        return decide_set_hold(view, at, inode=inode, on=change.action == Action.HOLD)
    mode, until_ns, bypass = _new_date(inode, view.retention.lock(inode).lock, change)
    return decide_set_retention(view, at, inode=inode, mode=mode, until_ns=until_ns, bypass_governance=bypass)


def decide_snapshot_lock(view: StateView, now_ns: int, snapshot: Snapshot, change: LockChange) -> Decision:
    """Change a snapshot's lock. Raises InvalidError, RetainedError."""
    what, tick = f"the snapshot {snapshot.name}", view.retention.tick
    old = view.retention.lock(snapshot_subject(snapshot.number))
    if change.action in (Action.HOLD, Action.RELEASE):
        new = locks.with_hold(old, on=change.action == Action.HOLD)
    else:
        mode, until_ns, bypass = _new_date(what, old.lock, change)
        new = locks.with_date(old, tick, now_ns, mode, until_ns)
        locks.check_change(what, old, new.lock, tick, now_ns, bypass=bypass)
    return Decision(() if new == old else (SnapshotLockSet(snapshot.number, *new.lock, new.release_ns),))


def decide_snapshot_expiry(view: StateView, now_ns: int, number: int) -> Decision:
    """Remove a snapshot's lock if it has expired."""
    old = view.retention.lock(snapshot_subject(number))
    stays = old == StoredLock() or locks.holds(old, view.retention.tick, now_ns)
    return Decision(() if stays else (SnapshotLockSet(number, *NO_LOCK, 0),))


def changes_to_adopt(here: Lock, sent: Lock, now_ns: int, *, confirmed: bool) -> list[LockChange]:
    """What makes a lock at least as strict as the one of another cluster."""
    changes = [LockChange(Action.HOLD)] if sent.legal_hold and not here.legal_hold else []
    wanted = max(here.mode, sent.mode), max(here.until_ns, sent.until_ns)
    if sent.until_ns > now_ns and wanted != (here.mode, here.until_ns):
        changes.append(LockChange(Action.SEAL, *wanted, confirmed))
    return changes


def sealing_rules(view: StateView, row: Inode) -> list[tuple[Rule, int]]:
    """The rules over a file's names, each with the name's directory. The largest is the strictest."""
    if not (view.retention.rules and row.is_file and row.nlink):
        return []
    if is_following(view.mirrors, row.share):
        return []  # its locks are the source's, also below a rule of this cluster
    found = [(rule_below(view, home), home) for home in homes_of(view, row)]
    return [(rule, home) for rule, home in found if rule and not _is_exempt(view, home, row.inode)]


def _is_exempt(view: StateView, parent: int, inode: int) -> bool:
    """Whether an inode, or a directory above it, has one of our own names."""
    while inode != ROOT_INODE and (holder := view.inodes.get(parent)) is not None:
        if view.names.get(parent, S3_NAME) == inode or any(
            has_name_with_prefix(view.names, parent, inode, prefix) for prefix in (PUT_PREFIX, UPLOAD_PREFIX)
        ):
            return True
        parent, inode = holder.parent, parent
    return False


def sealed_by_chmod(view: StateView, at: At, chmod: Decision) -> Decision:
    """A change of the mode, with the seal if it leaves a file below a rule without write permission."""
    row = chmod.inode
    if row is None or not seals_by_mode(row.mode) or not (rules := sealing_rules(view, row)):
        return chmod
    seal = decide_seal(view, at, inode=row.inode, parent=max(rules)[1], lock=None)
    return chmod._replace(events=chmod.events + seal.events, inode=row._replace(flags=row.flags | SEALED))


def decide_due(view: StateView, at: At, inode: int) -> Decision:
    """Unseal a file whose lock has expired, or seal one whose quiet period is over."""
    row = view.inodes.get(inode)
    if row is not None and is_sealed(row) and not is_retained(view, at, row):
        return decide_release(view, at, inode=inode)
    waited_s = view.retention.quiet_over_s(inode)
    if not waited_s:  # the recall of its write lease has brought new bytes
        return Decision(())
    is_open = row is not None and lock_of(view, row).mode == Mode.NONE
    rules = [each for each in sealing_rules(view, row) if each[0].quiet_s] if row and is_open else []
    if not rules:
        return Decision((ev.FileUnwatched(inode),))
    rule, home = max(rules)
    if waited_s < rule.quiet_s:  # the rule has changed, and its scan is not here yet
        return Decision((ev.FilesWatched(home, (inode,)),))
    return decide_seal(view, at, inode=inode, parent=home, lock=None)


def decide_scan(view: StateView) -> Decision:
    """Begin the quiet periods of some files that are older than their rule. No events: none are left."""
    scan = view.retention.next_scan()
    if scan is None:
        return Decision(())
    directory, page = scan[0], view.names.page(*scan, SCAN_PAGE)
    scanned = ev.DirectoryScanned(directory, page[-1][0] if len(page) == SCAN_PAGE else b"")
    return Decision((scanned, ev.FilesWatched(directory, tuple(inode for _, inode in page))))
