"""Changes what a share's users see: another instant, the working tree, or a snapshot in its place."""

import math
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import aclosing
from functools import partial
from typing import Any

import trio

from wormfs.core.errors import BusyError
from wormfs.core.events import Event, MirrorSet, PeerSet
from wormfs.core.model.mirrors import MirrorRole
from wormfs.core.model.records import Snapshot
from wormfs.core.model.snapshot_inodes import MIRROR_SLOT
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.shares.membership import shares_with
from wormfs.core.state import StateView
from wormfs.master.mirror_gate import Changed
from wormfs.master.pacer import Pacer
from wormfs.master.snapshots.changed_names import undo_pages
from wormfs.metadata.state.policy_places import path_of
from wormfs.metadata.state.undo_records import ENTRIES, INODES
from wormfs.workers.mirroring.kept_locks import lock_before_failback
from wormfs.workers.mirroring.settings import Settings
from wormfs.workers.mirroring.site import InterruptedWorkError, Site
from wormfs.workers.mirroring.working_tree import WorkingTree

SCHEDULE = "hourly=24,daily=30"
"""Of new targets. Without snapshots of their own they would only repeat what ransomware does."""
RECALLED_MAX = 20_000
"""If more inodes and names have changed, it is quicker to let the readers' leases expire."""
_PAGE = 1000


def check_may_show(view: StateView) -> None:
    """Raises BusyError if a snapshot of release 0.5.0 has the inode numbers that targets need."""
    if taken := view.snapshots.by_slot.get(MIRROR_SLOT):
        raise BusyError(f"the snapshot {taken.name} is in the way of mirrors to this cluster: remove it")


async def _changed_between(site: Site, old: Snapshot, new: Snapshot) -> Changed | None:
    inodes: set[int] = set()
    names = defaultdict[int, set[bytes]](set)
    count, pacer, (first, end) = 0, Pacer(site.machine), sorted((old.number, new.number))
    for table in (INODES, ENTRIES):
        async with aclosing(undo_pages(site.machine, pacer, table, new.share, first, end)) as pages:
            async for page in pages:
                inodes.update([row[1] for row in page])
                for _, directory, name, _ in page if table is ENTRIES else ():
                    names[directory].add(name)
                if (count := count + len(page)) > RECALLED_MAX:
                    return None
    return Changed(inodes, names)


def _all_of_top(site: Site, share: int) -> Changed | None:
    """The entries of the top get other inode numbers. Who has cached more gets ESTALE for it."""
    top = site.share(share).inode
    page = site.machine.read(lambda state: state.names.page(top, b"", _PAGE + 1))
    return Changed((), {top: [name for name, _ in page]}, ends_all=True) if len(page) <= _PAGE else None


async def show(site: Site, snapshot: Snapshot, *events: Callable[[], Sequence[Event]], **fields: Any) -> None:
    """Let a target's users see another of its snapshots.

    The same log entry has what `events` return, and changes these fields of the mirror.
    """

    def switch() -> None:
        mirror = site.mirror(snapshot.share)._replace(shown=snapshot.number, **fields)
        site.log(*[event for each in events for event in each()], MirrorSet(mirror))

    old = site.shown(snapshot.share)
    changed = Changed((), {}) if old is None else await _changed_between(site, old, snapshot)
    await site.master.mirrors.show(snapshot.share, changed, switch)


def make_read_only(site: Site, share: int, role: MirrorRole) -> None:
    """Begin a switch or a failback, or go on with it."""
    if site.mirror(share).role == MirrorRole.SOURCE:
        site.progress[share].frozen_s, site.progress[share].cancelled = trio.current_time(), ""
    site.update(share, role=role)


async def freeze(site: Site, share: int, role: MirrorRole) -> None:
    """Make a source read-only, and return when the state has all that mounts have answered.

    If a mount cannot flush, the share becomes writable again, and InterruptedWorkError is raised.
    """
    make_read_only(site, share, role)
    await site.master.end_exclusive(share)
    await site.master.admit_to_content(share)
    unflushed = site.master.recalls.unflushed(site.progress[share].frozen_s)
    if share in site.machine.read(lambda state: shares_with(state, unflushed)):
        site.update(share, role=MirrorRole.SOURCE)  # a target would refuse that data for good
        change = "switch" if role == MirrorRole.FREEZING else "failback"
        site.progress[share].cancelled = why = (
            f"the {change} was cancelled, because a mount did not answer or could not flush: "
            "see `wormfs status` and `wormfs client list`, and try again after a minute"
        )
        raise InterruptedWorkError(why)


async def demote(site: Site, settings: Settings, snapshot: Snapshot, role: MirrorRole) -> None:
    """Make a frozen source a target that shows its last snapshot."""
    share = snapshot.share

    def switch() -> None:
        mirror = site.mirror(share)._replace(role=role, shown=snapshot.number, synced_ns=snapshot.taken_ns)
        site.log(settings.store_own(share), MirrorSet(mirror._replace(wants_locks=role == MirrorRole.TARGET)))

    await site.master.mirrors.show(share, _all_of_top(site, share), switch)
    site.progress[share].equal_ns = 0
    accept_new_shares(site, share)
    await settings.suspend(share)


def accept_new_shares(site: Site, share: int) -> None:
    """A first site that follows its peer also takes the shares that were made there, beside this target."""
    mirror, top = site.mirror(share), site.share(share).inode
    if not (peer := site.mirrors.peers[mirror.peer]).path:
        path = site.machine.read(lambda state: path_of(state, existing_inode(state, top).parent))
        site.log(PeerSet(peer._replace(path=path, schedule=SCHEDULE, takes_users=mirror.with_users)))


async def give_way(site: Site, settings: Settings, share: int) -> None:
    """Make a source a target, and keep its state as a snapshot. Can be repeated."""
    progress, own = site.progress[share], site.machine.keeper.identity.snapshots.of(share).in_order
    if site.mirror(share).role != MirrorRole.YIELDING or progress.kept_as not in own:
        progress.kept_as = None
    await freeze(site, share, MirrorRole.YIELDING)
    progress.kept_as = progress.kept_as or await site.keep_for_admin(share, "before-failback")
    await lock_before_failback(site, progress.kept_as)
    await demote(site, settings, await site.take(share), MirrorRole.TARGET)


async def promote(site: Site, settings: Settings, share: int) -> None:
    """Make a target a source with what it shows. Any master can do it again after an interruption."""
    site.update(share, role=MirrorRole.PROMOTING)
    tree, shown = WorkingTree(site, share), site.shown(share)
    if shown is not None and site.mirror(share).receiving:
        await tree.roll_back(shown)
    await tree.remove_superseded()
    await tree.remove_empty_superseded()
    await site.keep_only(share)
    await settings.enforce(share)
    switch = partial(site.update, share, role=MirrorRole.SOURCE, shown=0, has_ended=False)
    await site.master.mirrors.show(share, _all_of_top(site, share), switch)
    progress = site.progress[share]
    progress.watched, progress.acknowledged, progress.warning = None, 0, ""
    progress.contact_s = -math.inf
