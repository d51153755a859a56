"""Applies events to a state. Makes no decision: every choice is in the event.

`apply` accepts every event that was decided on the same state. Any other event means that log and state do
not belong together: `apply` raises DataLossError, so that no replica diverges silently.
"""

from collections.abc import Callable
from contextlib import nullcontext
from typing import Any, Concatenate, TypeVar

from wormfs.core import events as ev
from wormfs.core.auth.accounts import removal_record
from wormfs.core.auth.identities import Kind
from wormfs.core.content.copying import plan_append, plan_copy
from wormfs.core.content.packs import new_pack, plan_packed
from wormfs.core.content.relocation import apply_inline_moved, apply_packs_merged
from wormfs.core.errors import DataLossError
from wormfs.core.features import Feature
from wormfs.core.layout import owners
from wormfs.core.layout.file_map import plan_compact, plan_truncate, plan_write
from wormfs.core.layout.holes import plan_punch
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.bookings import Payment
from wormfs.core.model.patches import overlay_indexes
from wormfs.core.model.records import (
    Allocation,
    Amount,
    DiskRecord,
    FileStripe,
    GarbageChunk,
    Inode,
    NodeRecord,
    ProofProgress,
    Share,
    Snapshot,
    SpaceSettings,
    StripePlace,
    Unmarked,
    WrappedKey,
)
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.core.model.stripe_notes import Fingerprint
from wormfs.core.namespace.changes import (
    attributes_set,
    entries_changed,
    flags_set,
    made_inode,
    moved_to,
    relinked,
    root_inode,
)
from wormfs.core.namespace.snapshots import HIDDEN
from wormfs.core.namespace.space_settings import hand_to_file
from wormfs.core.namespace.unnamed import unnamed_inode
from wormfs.core.retention.effects import apply_retention
from wormfs.core.shares.renaming import former_after
from wormfs.core.state import At, ContentChange, State
from wormfs.core.trash.keeping import apply_trash

E = TypeVar("E", bound=ev.Event)
Apply = Callable[Concatenate[State, E, At, ...], None]
APPLY: dict[type[ev.Event], Apply[Any]] = {
    **{kind: apply_retention for kind in ev.EVENTS if issubclass(kind, ev.RetentionEvent)},
    **{kind: apply_trash for kind in ev.EVENTS if issubclass(kind, ev.TrashEvent)},
}
"""By kind of event, the function that applies it. Filled by the decorator below."""


def _applies[E: ev.Event](kind: type[E]) -> Callable[[Apply[E]], Apply[E]]:
    """Register the decorated function: it applies events of this kind."""

    def add(function: Apply[E]) -> Apply[E]:
        APPLY[kind] = function
        return function

    return add


def apply(state: State, event: ev.Event, at: At, change: ContentChange | None = None) -> None:
    """Change the state by one event.

    `change`: the effect of a ContentEvent, if the caller has computed it from this very state.
    Raises DataLossError when the event cannot follow this state (log and state do not belong together).
    """
    if change is None:
        APPLY[type(event)](state, event, at)
    else:
        APPLY[type(event)](state, event, at, change)


def _inode(state: State, inode: int) -> Inode:
    row = state.inodes.get(inode)
    if row is None:
        raise DataLossError(f"the log names inode {inode}, which the state does not have")
    return row


@_applies(ev.ClusterFormed)
def _cluster_formed(state: State, event: ev.ClusterFormed, at: At) -> None:
    state.cluster.set_identity(event.cluster_id, event.name)
    state.policies.put(0, event.policy)
    state.inodes.put(root_inode(event.policy.stripe_size_bytes, at))
    state.inodes.use_number(ROOT_INODE)


@_applies(ev.PolicySet)
def _policy_set(state: State, event: ev.PolicySet, _at: At) -> None:
    state.policies.put(0, event.policy)


@_applies(ev.PolicyMade)
def _policy_made(state: State, event: ev.PolicyMade, _at: At) -> None:
    state.policies.put(event.number, event.policy)


@_applies(ev.PolicyGiven)
def _policy_given(state: State, event: ev.PolicyGiven, _at: At) -> None:
    if event.inode == ROOT_INODE:
        state.policies.set_root_number(event.policy_number)
    else:
        state.inodes.put(_inode(state, event.inode)._replace(policy=event.policy_number))


@_applies(ev.SettingsGiven)
def _settings_given(state: State, event: ev.SettingsGiven, _at: At) -> None:
    settings = SpaceSettings(event.compression, event.dedup)
    state.space_settings.put(event.inode, settings, is_directory=_inode(state, event.inode).is_dir)


@_applies(ev.NodeRegistered)
def _node_registered(state: State, event: ev.NodeRegistered, _at: At) -> None:
    state.cluster.put_node(
        NodeRecord(event.number, event.name, event.addresses, event.grpc_address, event.machine_id)
    )


@_applies(ev.DiskRegistered)
def _disk_registered(state: State, event: ev.DiskRegistered, _at: At) -> None:
    state.cluster.put_disk(DiskRecord(event.number, event.uuid, event.node, event.path))


@_applies(ev.NodeLabelled)
def _node_labelled(state: State, event: ev.NodeLabelled, _at: At) -> None:
    state.cluster.label_node(event.number, event.zone, event.server, event.machine)


@_applies(ev.DiskLabelled)
def _disk_labelled(state: State, event: ev.DiskLabelled, _at: At) -> None:
    state.cluster.label_disk(event.number, event.disk_class)


@_applies(ev.NodeIdentified)
def _node_identified(state: State, event: ev.NodeIdentified, _at: At) -> None:
    state.cluster.identify_node(event.number, event.name, event.identity)


@_applies(ev.DriveFound)
def _drive_found(state: State, event: ev.DriveFound, _at: At) -> None:
    state.cluster.set_drive(event.number, event.drive)


@_applies(ev.SessionOpened)
def _session_opened(state: State, event: ev.SessionOpened, _at: At) -> None:
    if state.sessions.has(event.session_id):
        state.sessions.identify(event.session_id, event.identity)
        return
    state.sessions.put(event.session_id, event.label, event.identity)
    state.sessions.use_id(event.session_id)


@_applies(ev.SessionRelabelled)
def _session_relabelled(state: State, event: ev.SessionRelabelled, _at: At) -> None:
    state.sessions.relabel(event.session_id, event.label)


@_applies(ev.SessionClosed)
def _session_closed(state: State, event: ev.SessionClosed, _at: At) -> None:
    for allocation in state.allocations.of_session(event.session_id):
        _to_garbage(state, allocation)
    state.sessions.delete(event.session_id, keeps_replies=event.keeps_replies)


def _to_garbage(state: State, allocation: Allocation) -> None:
    state.allocations.delete(allocation.stripe_id)
    state.garbage.add(allocation.inode, allocation.stripe_id, allocation.disks)


@_applies(ev.InodeMade)
def _inode_made(state: State, event: ev.InodeMade, at: At) -> None:
    row = made_inode(event, at)
    parent = _inode(state, event.parent)
    state.inodes.put(row)
    state.inodes.use_number(event.inode)
    state.names.put(event.parent, event.name, event.inode)
    state.inodes.put(entries_changed(parent, 1 if row.is_dir else 0, at))
    if state.space_settings.of_directories and row.is_file:
        hand_to_file(state, parent, event.inode)


@_applies(ev.UnnamedMade)
def _unnamed_made(state: State, event: ev.UnnamedMade, at: At) -> None:
    state.inodes.put(unnamed_inode(event, at))
    state.inodes.use_number(event.inode)
    state.inodes.add_orphan(event.inode)
    if state.space_settings.of_directories:
        hand_to_file(state, _inode(state, event.parent), event.inode)


@_applies(ev.EntryLinked)
def _entry_linked(state: State, event: ev.EntryLinked, at: At) -> None:
    row = _inode(state, event.inode)
    if not row.nlink and row.parent:  # core.namespace.unnamed
        state.inodes.delete_orphan(event.inode)
    state.inodes.put(relinked(row, 1, at))
    state.names.put(event.parent, event.name, event.inode)
    state.inodes.put(entries_changed(_inode(state, event.parent), 0, at))


def _unlinked(state: State, row: Inode, at: At) -> None:
    after = relinked(row, -1, at)
    state.inodes.put(after)
    if not after.nlink:
        state.inodes.add_orphan(row.inode)


@_applies(ev.EntryRemoved)
def _entry_removed(state: State, event: ev.EntryRemoved, at: At) -> None:
    row = _inode(state, event.inode)
    state.names.delete(event.parent, event.name, event.inode)
    _unlinked(state, row, at)
    state.inodes.put(entries_changed(_inode(state, event.parent), -1 if row.is_dir else 0, at))


@_applies(ev.EntryRenamed)
def _entry_renamed(state: State, event: ev.EntryRenamed, at: At) -> None:
    row = _inode(state, event.inode)
    replaced = _inode(state, event.replaced_inode) if event.replaced_inode else None
    old_delta = -1 if row.is_dir else 0  # subdirectories the old and the new parent gain
    new_delta = 1 if row.is_dir else 0
    state.inodes.put(moved_to(row, event.new_parent, at))
    if replaced is not None and replaced.is_dir:
        new_delta -= 1
    if event.exchange and replaced is not None:
        state.names.put(event.parent, event.name, replaced.inode)
        state.inodes.put(moved_to(replaced, event.parent, at))
        old_delta += 1 if replaced.is_dir else 0
    else:
        state.names.delete(event.parent, event.name, event.inode)
        if replaced is not None:
            _unlinked(state, replaced, at)
    state.names.put(event.new_parent, event.new_name, event.inode)
    if event.parent == event.new_parent:
        new_delta += old_delta
    else:
        state.inodes.put(entries_changed(_inode(state, event.parent), old_delta, at))
    state.inodes.put(entries_changed(_inode(state, event.new_parent), new_delta, at))


@_applies(ev.AttributesSet)
def _attributes_set(state: State, event: ev.AttributesSet, at: At) -> None:
    state.inodes.put(attributes_set(_inode(state, event.inode), event, at))


@_applies(ev.InlineXattrsUsed)
def _inline_xattrs_used(state: State, _event: ev.InlineXattrsUsed, _at: At) -> None:
    state.inodes.use_inline_xattrs()


@_applies(ev.FlagsSet)
def _flags_set(state: State, event: ev.FlagsSet, at: At) -> None:
    state.inodes.put(flags_set(_inode(state, event.inode), event.flags, at))


@_applies(ev.AccessTimesSet)
def _access_times_set(state: State, event: ev.AccessTimesSet, _at: At) -> None:
    for inode, atime_ns in zip(event.inodes, event.atimes_ns, strict=True):
        state.inodes.put(_inode(state, inode)._replace(atime_ns=atime_ns))


def _xattr_changed(state: State, inode: int, at: At) -> None:
    state.inodes.put(_inode(state, inode)._replace(ctime_ns=at.time_ns, change=at.sequence))


@_applies(ev.XattrSet)
def _xattr_set(state: State, event: ev.XattrSet, at: At) -> None:
    _xattr_changed(state, event.inode, at)
    state.inodes.put_xattr(event.inode, event.name, event.value)


@_applies(ev.XattrRemoved)
def _xattr_removed(state: State, event: ev.XattrRemoved, at: At) -> None:
    _xattr_changed(state, event.inode, at)
    state.inodes.delete_xattr(event.inode, event.name)


@_applies(ev.StripesAllocated)
def _stripes_allocated(state: State, event: ev.StripesAllocated, _at: At) -> None:
    for stripe in event.stripes:
        state.allocations.put(
            Allocation(
                stripe.stripe_id,
                event.session_id,
                event.inode,
                stripe.codec,
                stripe.k,
                stripe.m,
                stripe.disks,
                stripe.policy,
            )
        )
        state.allocations.use_id(stripe.stripe_id)


@_applies(ev.StripesAbandoned)
def _stripes_abandoned(state: State, event: ev.StripesAbandoned, _at: At) -> None:
    for stripe_id in event.stripe_ids:
        allocation = state.allocations.get(stripe_id)
        if allocation is None:
            raise DataLossError(f"the log abandons stripe {stripe_id}, which the state does not have")
        _to_garbage(state, allocation)


def _content_changed(state: State, change: ContentChange) -> None:
    inode = change.inode.inode
    if change.freed:
        state.content.delete_stripes(inode, [stripe.index for stripe in change.freed])
    for stripe in change.stripes:
        state.content.put_stripe(inode, stripe)
    if change.freed:
        owners.release(state, inode, change.freed)  # last: a freed stripe may have been put again
    if change.removed:
        state.content.delete_inline(inode, change.removed)
    for inline_range in change.inline:
        state.content.put_inline(inode, *inline_range)
    if change.patches:
        state.content.put_patches(inode, change.patches)
    state.inodes.put(change.inode)
    if state.content.on_change is not None:
        state.content.on_change(change)


@_applies(ev.FileWritten)
def _file_written(state: State, event: ev.FileWritten, at: At, change: ContentChange | None = None) -> None:
    if change is None:
        change = plan_write(state, _inode(state, event.inode), event, at)
    for stripe in event.stripes:
        state.allocations.delete(stripe.stripe_id)
    _content_changed(state, change)


@_applies(ev.InlineChecksumsAdded)
def _inline_checksums_added(state: State, event: ev.InlineChecksumsAdded, _at: At) -> None:
    state.old_inline.add(event.checksums)
    if event.is_last:
        state.old_inline.finish()


@_applies(ev.FeaturesEnabled)
def _features_enabled(state: State, event: ev.FeaturesEnabled, _at: At) -> None:
    state.features.enable(event.features)


@_applies(ev.NewFormatUsed)
def _new_format_used(state: State, _event: ev.NewFormatUsed, _at: At) -> None:
    state.content.use_new_format()


@_applies(ev.PatchesFolded)
def _patches_folded(
    state: State, event: ev.PatchesFolded, at: At, change: ContentChange | None = None
) -> None:
    with state.relocation.with_snapshots() if event.with_snapshots else nullcontext():
        _content_changed(state, change or plan_compact(state, _inode(state, event.inode), event, at))
    state.allocations.delete(event.stripes[0].stripe_id)


@_applies(ev.FilesPacked)
def _files_packed(state: State, event: ev.FilesPacked, _at: At) -> None:
    (stripe,) = event.stripes
    rows = [_inode(state, inode) for inode in event.inodes]
    for row, offset_bytes in zip(rows, event.offsets_bytes, strict=True):
        _content_changed(state, plan_packed(state, row, stripe, offset_bytes))
    state.allocations.delete(stripe.stripe_id)
    state.stripe_notes.put_pack(new_pack(event, rows))


@_applies(ev.InlineMoved)
def _inline_moved(state: State, event: ev.InlineMoved, _at: At) -> None:
    apply_inline_moved(state, event)


@_applies(ev.PacksMerged)
def _packs_merged(state: State, event: ev.PacksMerged, _at: At) -> None:
    apply_packs_merged(state, event)


@_applies(ev.StripeHashed)
def _stripe_hashed(state: State, event: ev.StripeHashed, _at: At) -> None:
    state.stripe_notes.put_fingerprint(Fingerprint(event.stripe_id, event.digest, event.inode, event.index))


@_applies(ev.StripesMerged)
def _stripes_merged(state: State, event: ev.StripesMerged, _at: At) -> None:
    old = state.content.stripe(event.inode, event.index)
    kept = state.content.stripe(event.source, event.source_index)
    if old is None or kept is None:
        raise DataLossError(f"the log merges a stripe of inode {event.inode}, which the state does not have")
    owners.merge(state, event.inode, old, FileStripe(event.source, kept))


@_applies(ev.FileTruncated)
def _file_truncated(
    state: State, event: ev.FileTruncated, at: At, change: ContentChange | None = None
) -> None:
    if change is None:
        change = plan_truncate(state, _inode(state, event.inode), event, at)
    _content_changed(state, change)


@_applies(ev.RangeCopied)
def _range_copied(state: State, event: ev.RangeCopied, at: At, change: ContentChange | None = None) -> None:
    source, first = _inode(state, event.source), event.source_offset_bytes
    change = change or plan_copy(state, _inode(state, event.inode), event, at)
    size = source.stripe_size_bytes
    indexes = first // size, -(-(first + event.length_bytes) // size)
    state.content.share_stripes(real_inode(event.source), *indexes)  # a snapshot shows the file's rows, too
    state.content.share_stripes(real_inode(event.source), *overlay_indexes(*indexes))
    _content_changed(state, change)


@_applies(ev.SlicesAppended)
def _slices_appended(
    state: State, event: ev.SlicesAppended, at: At, change: ContentChange | None = None
) -> None:
    state.content.use_joins()
    for source, index in zip(event.inodes, event.indexes, strict=True):
        state.content.share_stripes(real_inode(source), index, index + 1)
    _content_changed(state, change or plan_append(state, _inode(state, event.inode), event, at))


@_applies(ev.OrphanFreed)
def _orphan_freed(state: State, event: ev.OrphanFreed, at: At) -> None:
    row = _inode(state, event.inode)
    if row.is_file:
        cut = ev.FileTruncated(event.inode, 0, row.mtime_ns)
        _content_changed(state, plan_truncate(state, row, cut, at))
    state.space_settings.delete(event.inode)
    if row.is_dir:
        state.quotas.put(event.inode, Amount())
    state.inodes.delete_xattrs(event.inode)
    state.inodes.delete_orphan(event.inode)
    state.inodes.delete(event.inode)


@_applies(ev.ChunksCollected)
def _chunks_collected(state: State, event: ev.ChunksCollected, _at: At) -> None:
    state.garbage.delete(event.disk, event.stripe_ids)


@_applies(ev.StripesUnchecked)
def _stripes_unchecked(state: State, event: ev.StripesUnchecked, _at: At) -> None:
    state.unchecked.put(map(StripePlace, event.inodes, event.indexes, event.stripe_ids))


@_applies(ev.StripesChecked)
def _stripes_checked(state: State, event: ev.StripesChecked, _at: At) -> None:
    state.unchecked.delete(event.stripe_ids)


@_applies(ev.StripeReplaced)
def _stripe_replaced(state: State, event: ev.StripeReplaced, _at: At) -> None:
    (stripe,) = event.stripes
    old = state.content.stripe(event.inode, stripe.index)
    if old is None or old.stripe_id != event.old_stripe_id:
        raise DataLossError(f"the log replaces stripe {event.old_stripe_id}, which the state does not have")
    state.allocations.delete(stripe.stripe_id)
    owners.replace(state, event.inode, old, stripe)


@_applies(ev.CopiesBegun)
def _copies_begun(state: State, event: ev.CopiesBegun, _at: At) -> None:
    chunks = [GarbageChunk(event.file, event.stripe_id, index) for index in event.indexes]
    state.garbage.add_chunks(zip(event.disks, chunks, strict=True))


@_applies(ev.ChunksMoved)
def _chunks_moved(state: State, event: ev.ChunksMoved, _at: At) -> None:
    stripe = state.content.stripe(event.inode, event.index)
    if stripe is None or stripe.stripe_id != event.stripe_id:
        raise DataLossError(f"the log moves stripe {event.stripe_id}, which the state does not have")
    moved = [at for at, (old, new) in enumerate(zip(stripe.disks, event.disks, strict=True)) if old != new]
    for at in moved:
        state.garbage.delete(event.disks[at], [event.stripe_id])
    file = stripe.file or event.inode
    state.garbage.add_chunks([(stripe.disks[at], GarbageChunk(file, event.stripe_id, at)) for at in moved])
    for inode, place in owners.owners_of(state, event.inode, stripe):
        state.content.move_stripe(inode, place._replace(disks=event.disks))


@_applies(ev.DiskForgotten)
def _disk_forgotten(state: State, event: ev.DiskForgotten, _at: At) -> None:
    state.cluster.delete_disk(event.disk)
    state.garbage.delete_disk(event.disk)
    state.hosted_days.forget(event.disk)
    if event.node:
        state.cluster.delete_node(event.node)


@_applies(ev.ProofsCounted)
def _proofs_counted(state: State, event: ev.ProofsCounted, _at: At) -> None:
    state.hosted_days.put(event.hosted_days, ProofProgress(event.hours, event.inode, event.stripe_index))


@_applies(ev.HostPardoned)
def _host_pardoned(state: State, event: ev.HostPardoned, _at: At) -> None:
    state.hosted_days.forget(event.disk)


@_applies(ev.MasterElected)
def _master_elected(state: State, event: ev.MasterElected, _at: At) -> None:
    state.cluster.set_epoch(event.epoch, event.node)


@_applies(ev.NumbersSkipped)
def _numbers_skipped(state: State, event: ev.NumbersSkipped, _at: At) -> None:
    state.inodes.use_number(event.last_inode)


@_applies(ev.HolePunched)
def _hole_punched(state: State, event: ev.HolePunched, at: At, change: ContentChange | None = None) -> None:
    _content_changed(state, change or plan_punch(state, _inode(state, event.inode), event, at))


@_applies(ev.NewerProgramNeeded)
def _newer_program_needed(_state: State, _event: ev.NewerProgramNeeded, _at: At) -> None:
    """Only older programs stop here."""


@_applies(ev.LongFileInlined)
def _long_file_inlined(_state: State, _event: ev.LongFileInlined, _at: At) -> None:
    """Only older programs stop here."""


@_applies(ev.SnapshotTaken)
def _snapshot_taken(state: State, event: ev.SnapshotTaken, at: At) -> None:
    last_inode = (
        state.snapshots.by_number[event.like].last_inode if event.like else state.inodes.next_number - 1
    )
    instant = at.time_ns, at.sequence, last_inode
    details = event.share, event.note, event.is_incomplete
    state.snapshots.put(Snapshot(event.number, event.name, event.period, *instant, *details))
    if event.period not in HIDDEN:
        state.snapshots.list_changed(event.share, at.time_ns)


@_applies(ev.SnapshotDeleted)
def _snapshot_deleted(state: State, event: ev.SnapshotDeleted, at: At) -> None:
    gone = state.snapshots.by_number[event.number]
    state.snapshots.delete(event.number)
    if gone.period not in HIDDEN:
        state.snapshots.list_changed(gone.share, at.time_ns)


@_applies(ev.SnapshotPurged)
def _snapshot_purged(state: State, event: ev.SnapshotPurged, _at: At) -> None:
    released = {each.stripe.stripe_id: each for each in state.kept.purge(event.number, event.row_count)}
    for inode, stripe in released.values():
        owners.release(state, inode, [stripe])


@_applies(ev.ScheduleSet)
def _schedule_set(state: State, event: ev.ScheduleSet, _at: At) -> None:
    state.snapshots.set_schedule(event.schedule, event.share)


@_applies(ev.SnapshotLimitSet)
def _snapshot_limit_set(state: State, event: ev.SnapshotLimitSet, _at: At) -> None:
    state.snapshots.set_limit(event.share, event.limit)


@_applies(ev.ShareMade)
def _share_made(state: State, event: ev.ShareMade, at: At) -> None:
    state.shares.put(Share(event.number, event.name, event.inode))
    if state.snapshots.by_name:  # its directories list these no more
        state.snapshots.list_changed(event.number, at.time_ns)


@_applies(ev.ShareRenamed)
def _share_renamed(state: State, event: ev.ShareRenamed, _at: At) -> None:
    state.shares.put_former_names(event.number, former_after(state, event))
    state.shares.put(state.shares.all[event.number]._replace(name=event.name))


@_applies(ev.MirrorSet)
def _mirror_set(state: State, event: ev.MirrorSet, _at: At) -> None:
    state.mirrors.put(event.mirror)


@_applies(ev.MirrorRemoved)
def _mirror_removed(state: State, event: ev.MirrorRemoved, _at: At) -> None:
    state.mirrors.delete(event.share)


@_applies(ev.MirrorSettingsSet)
def _mirror_settings_set(state: State, event: ev.MirrorSettingsSet, _at: At) -> None:
    state.mirrors.put_settings(event.share, event.packed)


@_applies(ev.PeerSet)
def _peer_set(state: State, event: ev.PeerSet, _at: At) -> None:
    state.mirrors.put_peer(event.peer)


@_applies(ev.PeerRemoved)
def _peer_removed(state: State, event: ev.PeerRemoved, _at: At) -> None:
    state.mirrors.delete_peer(event.id)


@_applies(ev.InodesMarked)
def _inodes_marked(state: State, event: ev.InodesMarked, _at: At) -> None:
    for inode in event.inodes:
        row = _inode(state, inode)
        state.inodes.put(row._replace(share=event.share))
        if row.is_dir:
            state.shares.put_unmarked(Unmarked(inode, event.share, b""))
    if event.after:
        state.shares.put_unmarked(Unmarked(event.directory, event.share, event.after))
    else:
        state.shares.delete_unmarked(event.directory)


@_applies(ev.QuotaSet)
def _quota_set(state: State, event: ev.QuotaSet, _at: At) -> None:
    state.quotas.put(event.subject, Amount(event.bytes_max, event.files_max))


@_applies(ev.ShareRemoved)
def _share_removed(state: State, event: ev.ShareRemoved, at: At) -> None:
    state.shares.delete(event.number)
    if state.snapshots.by_name:  # its directories list all of these again
        state.snapshots.list_changed(event.number, at.time_ns)
    state.snapshots.remove_share(event.number)
    state.ledger.set_payer(event.number, "")


@_applies(ev.PayerSet)
def _payer_set(state: State, event: ev.PayerSet, _at: At) -> None:
    state.ledger.set_payer(event.share, event.payer)


@_applies(ev.HourBegun)
def _hour_begun(state: State, _event: ev.HourBegun, at: At) -> None:
    state.ledger.begin_hour(at.time_ns)


@_applies(ev.HourSettled)
def _hour_settled(state: State, event: ev.HourSettled, at: At) -> None:
    state.ledger.settle(event.hour_items, event.kept_until_ns, at.time_ns)


@_applies(ev.PaymentBooked)
def _payment_booked(state: State, event: ev.PaymentBooked, at: At) -> None:
    payment = Payment(event.kind, event.giver, event.taker, event.units, event.request_id, event.note)
    state.ledger.pay(payment, at.time_ns)


@_applies(ev.ObjectChanged)
def _object_changed(_state: State, _event: ev.ObjectChanged, _at: At) -> None:
    """Only the history reads it."""


@_applies(ev.ConfigSet)
def _config_set(state: State, event: ev.ConfigSet, _at: At) -> None:
    state.config.put(event)


@_applies(ev.ConfigRemoved)
def _config_removed(state: State, event: ev.ConfigRemoved, _at: At) -> None:
    state.config.delete(event.name)


@_applies(ev.NodeMaintenanceSet)
def _node_maintenance_set(state: State, event: ev.NodeMaintenanceSet, _at: At) -> None:
    state.config.put_maintenance(event)


@_applies(ev.WebhookAdvanced)
def _webhook_advanced(state: State, event: ev.WebhookAdvanced, _at: At) -> None:
    state.webhooks.put(event)


@_applies(ev.KeysInherited)
def _keys_inherited(state: State, event: ev.KeysInherited, _at: At) -> None:
    state.share_keys.inherit(event.share, event.removed)


@_applies(ev.ShareKeySet)
def _share_key_set(state: State, event: ev.ShareKeySet, _at: At) -> None:
    state.share_keys.put(WrappedKey(event.number, event.share, event.wrapped))


@_applies(ev.JobSet)
def _job_set(state: State, event: ev.JobSet, _at: At) -> None:
    state.jobs.put(event.job)


@_applies(ev.JobRemoved)
def _job_removed(state: State, event: ev.JobRemoved, _at: At) -> None:
    state.jobs.remove(event.number)


@_applies(ev.AccessEnforced)
def _access_enforced(state: State, event: ev.AccessEnforced, at: At) -> None:
    state.access.set_enforced(enforced=event.enforced, closing=event.closing)
    state.access.set_version(at.sequence)


@_applies(ev.RightsSet)
def _rights_set(state: State, event: ev.RightsSet, at: At) -> None:
    state.access.put(event.rights)
    state.access.set_version(at.sequence)


@_applies(ev.CapabilityKeyMade)
def _capability_key_made(state: State, event: ev.CapabilityKeyMade, at: At) -> None:
    state.access.set_capability_key(event.number, at.time_ns)
    state.access.set_version(at.sequence)


@_applies(ev.TokenSet)
def _token_set(state: State, event: ev.TokenSet, _at: At) -> None:
    state.enrollment.put_token(event.token)


@_applies(ev.TokenRemoved)
def _token_removed(state: State, event: ev.TokenRemoved, _at: At) -> None:
    state.enrollment.delete_token(event.number)


@_applies(ev.CertificateIssued)
def _certificate_issued(state: State, event: ev.CertificateIssued, _at: At) -> None:
    state.enrollment.put_certificate(event.certificate)


@_applies(ev.AuthoritiesSet)
def _authorities_set(state: State, event: ev.AuthoritiesSet, at: At) -> None:
    state.access.set_trusted(event.trusted)
    state.access.set_version(at.sequence)


@_applies(ev.AccountSet)
def _account_set(state: State, event: ev.AccountSet, _at: At) -> None:
    state.accounts.put(event.account)


@_applies(ev.AccountRemoved)
def _account_removed(state: State, event: ev.AccountRemoved, at: At) -> None:
    state.accounts.delete(event.name)
    if state.features.has(Feature.S3_RIGHTS):
        state.accounts.put_login(removal_record(event.name, at.time_ns))
    state.access.delete_account(event.name)
    for peer in [each for each in state.mirrors.peers.values() if event.name in each.accounts]:
        state.mirrors.put_peer(peer._replace(accounts=tuple(sorted({*peer.accounts} - {event.name}))))
    state.ledger.close_account(f"{Kind.USER}/{event.name}", at.time_ns)
    state.access.set_version(at.sequence)


@_applies(ev.ApiKeySet)
def _api_key_set(state: State, event: ev.ApiKeySet, at: At) -> None:
    state.access.put_api_key(event.api_key)
    state.access.set_version(at.sequence)


@_applies(ev.ApiKeyRemoved)
def _api_key_removed(state: State, event: ev.ApiKeyRemoved, at: At) -> None:
    state.access.delete_api_key(event.name)
    state.access.set_version(at.sequence)


@_applies(ev.LoginBegun)
def _login_begun(state: State, event: ev.LoginBegun, _at: At) -> None:
    state.accounts.put_login(event.login)


@_applies(ev.LoginsEnded)
def _logins_ended(state: State, event: ev.LoginsEnded, at: At) -> None:
    state.accounts.delete_logins(event.numbers)
    state.access.set_version(at.sequence)  # nodes that have found these logins ask for them again
