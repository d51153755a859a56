"""Locks the snapshot that keeps a replaced state, if it has the last copy of a locked file.

A target's locks follow its source, so a failback or a resend removes files that only this site had under a
legal hold or in governance mode. Only an admin may end these locks, so the snapshot inherits them.
"""

from collections.abc import Callable, Iterable
from functools import partial

from wormfs.core.model.records import Snapshot
from wormfs.core.model.retention import NO_LOCK, Lock, Mode, snapshot_subject
from wormfs.core.retention.actions import changes_to_adopt, decide_snapshot_lock
from wormfs.core.retention.rules import is_sealed, lock_of
from wormfs.master.pacer import Pacer
from wormfs.master.snapshots.changed_names import changed_names
from wormfs.master.snapshots.comparing import PathPair, pairs
from wormfs.workers.mirroring.site import Site


def snapshot_lock(site: Site, snapshot: Snapshot) -> Lock:
    """As it is now."""
    return site.machine.read(lambda state: state.retention.lock(snapshot_subject(snapshot.number)).lock)


async def lock_before_failback(site: Site, kept: Snapshot) -> None:
    """Inherit the locks of files that have changed since the mirror's oldest snapshot. Raises WormError."""
    if _may_have_locks(site, kept.share):
        sent = next(iter(site.instants(kept.share).values()), None)
        async with changed_names(site.machine, sent, kept) as changed:
            paths = pairs(site.machine, sent and site.top_in(sent), site.top_in(kept), changed)
            await _inherit(site, kept, paths, lambda _: True)  # `differs` does not see a changed lock


async def lock_after_resend(site: Site, kept: Snapshot, received: Snapshot) -> None:
    """Inherit the locks of files that have not come again with a lock. Raises WormError."""
    if _may_have_locks(site, kept.share):
        await _inherit(site, kept, pairs(site.machine, site.top_in(received), site.top_in(kept)), _is_missing)


def _may_have_locks(site: Site, share: int) -> bool:
    return site.machine.read(lambda state: state.retention.is_pinned(site.share(share).inode))


def _is_missing(pair: PathPair) -> bool:
    copy, row = pair.old, pair.new
    if copy is None or row is None or not is_sealed(copy):
        return True
    return (copy.size_bytes, copy.mtime_ns) != (row.size_bytes, row.mtime_ns)


def _with(found: Lock, more: Lock) -> Lock:
    """A file in compliance mode is set aside with its date, so only its hold counts."""
    until_ns = max(found.until_ns, more.until_ns if more.mode == Mode.GOVERNANCE else 0)
    return Lock(Mode.GOVERNANCE if until_ns else Mode.NONE, until_ns, found.legal_hold or more.legal_hold)


async def _inherit(
    site: Site, kept: Snapshot, paths: Iterable[PathPair], is_only_here: Callable[[PathPair], bool]
) -> None:
    """The new side of each pair is in `kept`."""
    machine, found, pacer = site.machine, NO_LOCK, Pacer(site.machine)
    for pair in paths:
        if pair.new is not None and is_sealed(pair.new) and is_only_here(pair):
            found = _with(found, machine.read(partial(lock_of, row=pair.new)))
        await pacer.rest_if_due()
    now_ns = machine.now_ns()
    for change in changes_to_adopt(snapshot_lock(site, kept), found, now_ns, confirmed=True):
        machine.change(partial(decide_snapshot_lock, now_ns=now_ns, snapshot=kept, change=change))
