"""Locks the snapshot that keeps a replaced state, if the other site lacks a lock of one of its files.

A target's locks follow its source, so a failback or a resend removes the legal holds and governance locks
that only this site had, often with their files. Only an admin may end these, so the snapshot inherits them.
"""

import logging
from collections.abc import Callable, Iterable
from functools import partial

from wormfs.core.model.records import Snapshot
from wormfs.core.model.retention import NO_LOCK, Lock, Mode, lock_text
from wormfs.core.namespace.retained import snapshot_lock
from wormfs.core.retention.actions import changes_to_adopt, decide_snapshot_lock
from wormfs.core.retention.rules import is_sealed, lock_of
from wormfs.core.state import StateView
from wormfs.core.wording import escaped, name_text
from wormfs.master.pacer import Pacer
from wormfs.master.snapshots.changed_names import changed_names
from wormfs.master.snapshots.comparing import PathPair, pairs
from wormfs.workers.mirroring.site import Site

log = logging.getLogger(__name__)

NAMED_MAX = 1000
"""The log names so many files of one snapshot, and beyond that only those with a legal hold."""


def lacking(own: Lock, other: Lock) -> Lock:
    """The part of a lock that is lost if it follows `other`. A date in compliance mode never is."""
    is_later = own.mode == Mode.GOVERNANCE and own.until_ns > other.until_ns
    return (own if is_later else NO_LOCK)._replace(legal_hold=own.legal_hold and not other.legal_hold)


def is_stricter(own: Lock, other: Lock) -> bool:
    """Whether `other` lacks a part of a lock, in any mode."""
    return lacking(own, other) != NO_LOCK or own.until_ns > other.until_ns or own.mode > other.mode


async def lock_before_failback(site: Site, kept: Snapshot) -> None:
    """Inherit the locks of files that have changed since the mirror's oldest snapshot. Raises WormError.

    Without such a snapshot a resend follows, which finds out what the other site lacks.
    """
    sent = next(iter(site.instants(kept.share).values()), None)
    if sent is not None and _may_have_locks(site, kept.share):
        async with changed_names(site.machine, sent, kept) as changed:
            paths = pairs(site.machine, site.top_in(sent), site.top_in(kept), changed)
            await _inherit(site, kept, paths, lambda *_: NO_LOCK)  # snapshots do not have the earlier lock


async def keep_before_resend(site: Site, shown: Snapshot) -> Snapshot:
    """The admin's snapshot of the state that a resend replaces; the first call takes it. Raises WormError."""
    return await site.keep_for_admin(shown.share, "before-resend", f"the mirror's instant {shown.note}")


async def lock_after_resend(site: Site, kept: Snapshot, received: Snapshot) -> None:
    """Inherit the locks that have not come again. Raises WormError."""
    if _may_have_locks(site, kept.share):
        paths = pairs(site.machine, site.top_in(received), site.top_in(kept))
        await _inherit(site, kept, paths, _lock_of_copy)


def _may_have_locks(site: Site, share: int) -> bool:
    return site.machine.read(lambda state: state.retention.is_pinned(site.share(share).inode))


def _lock_of_copy(pair: PathPair, view: StateView) -> Lock:
    copy, row = pair.old, pair.new
    if copy is None or row is None or (copy.size_bytes, copy.mtime_ns) != (row.size_bytes, row.mtime_ns):
        return NO_LOCK
    return lock_of(view, copy)


async def _inherit(
    site: Site, kept: Snapshot, paths: Iterable[PathPair], other_lock: Callable[[PathPair, StateView], Lock]
) -> None:
    """The new side of each pair is in `kept`. `other_lock`: what the other site has for that file."""
    machine, found, pacer = site.machine, NO_LOCK, Pacer(site.machine)
    name, count = site.share(kept.share).name, 0
    for pair in paths:
        if pair.new is not None and is_sealed(pair.new):
            own = machine.read(partial(lock_of, row=pair.new))
            lost = lacking(own, other := machine.read(partial(other_lock, pair)))
            found = max(found, lost)._replace(legal_hold=found.legal_hold or lost.legal_hold)
            if lost.legal_hold or (is_stricter(own, other) and (count := count + 1) <= NAMED_MAX):
                log_own_lock(name, pair.path, own)
        await pacer.rest_if_due()
    if count > NAMED_MAX:
        log.warning("the other site of %s may lack the locks of %d more files", name, count - NAMED_MAX)
    add_lock(site, kept, found)


def log_own_lock(share_name: str, path: bytes, lock: Lock) -> None:
    """Snapshots do not keep the locks of files, so the admin has no other record of one that is replaced."""
    shown = escaped(name_text(path))
    log.warning("the other site of %s may lack the lock of %s: %s", share_name, shown, lock_text(lock))


def add_lock(site: Site, kept: Snapshot, lock: Lock) -> None:
    """Make a snapshot's lock at least as strict as this one. Raises WormError."""
    machine = site.machine
    now_ns, before = machine.now_ns(), machine.read(lambda state: snapshot_lock(state, kept))
    for change in (changes := changes_to_adopt(before, lock, now_ns, confirmed=True)):
        machine.change(partial(decide_snapshot_lock, now_ns=now_ns, snapshot=kept, change=change))
    if changes and before == NO_LOCK:
        name = site.share(kept.share).name
        log.warning("the snapshot %s of %s inherits locks that the other site lacks", kept.name, name)
