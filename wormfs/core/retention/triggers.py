"""What seals and unseals files without an administrator: `chmod -w`, the quiet period, and expiry."""

from wormfs.core import events as ev
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.inode_flags import SEALED
from wormfs.core.model.records import Inode
from wormfs.core.model.retention import Mode, Rule, seals_by_mode
from wormfs.core.namespace.own_names import PUT_PREFIX, S3_NAME, UPLOAD_PREFIX, has_name_with_prefix
from wormfs.core.retention.rules import (
    decide_release,
    decide_seal,
    homes_of,
    is_retained,
    is_sealed,
    lock_of,
    rule_below,
)
from wormfs.core.state import At, Decision, StateView

SCAN_PAGE = 200


def sealing_rules(view: StateView, row: Inode) -> list[tuple[Rule, int]]:
    """The rules over a file's names, each with the name's directory. The largest is the strictest."""
    if not (view.retention.rules and row.is_file and row.nlink):
        return []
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
