"""What goes into the trash, and how it leaves.

No event says that a name goes into the trash. That follows from the removal and the state before it, so every
replica, and a master that replays the entry, comes to the same result. Mounts know nothing of the trash: a
removal costs no further request or log entry, and mounts of older releases fill the trash, too.

The trash gives way on the disks where writers lack space. A low disk does not count while the others take
stripes that are as safe, in each class that a policy names.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from wormfs.core import events as ev
from wormfs.core.errors import DataLossError, InvalidError
from wormfs.core.features import Feature
from wormfs.core.limits import ROOT_INODE, TRASH_KEEP_MAX_S
from wormfs.core.model.records import Inode
from wormfs.core.model.trash import NO_SHARE, Restore, ShareTrash, TrashRow
from wormfs.core.namespace.own_names import S3_NAME, UPLOAD_PREFIX, has_name_with_prefix, is_own_name
from wormfs.core.placement.domains import FailureDomains
from wormfs.core.placement.new_stripes import DiskView
from wormfs.core.shares.membership import share_below
from wormfs.core.state import At, Decision, State, StateView
from wormfs.core.types import Policy

PAGE = 256
"""One log entry drops or moves so many entries at most. All requests wait for that."""
_UNUSED = ShareTrash()
_RESIZING = (ev.FileWritten, ev.FileTruncated, ev.HolePunched, ev.RangeCopied, ev.SlicesAppended)
FREE_MIN_BYTES = 128 << 20
"""A disk with less free space is low, however small it is."""
INLINE = 0
"""As a disk's number: the bytes of files that lie in the metadata."""


def keep_s(view: StateView, share: int) -> int:
    """How long a share's deleted files are kept. The files of a removed share keep its time, if shorter."""
    shares = view.trash.shares
    cluster_s, own_s = shares.get(NO_SHARE, _UNUSED).keep_s or 0, shares.get(share, _UNUSED).keep_s
    if own_s is None:
        return cluster_s
    return own_s if share in view.shares.all else min(own_s, cluster_s)


def keep_removed(state: State, event: ev.Event, at: At) -> None:
    """Put the name that an event removes into the trash. Call this before the event is applied."""
    if type(event) is ev.EntryRemoved:
        _keep(state, at, event.parent, event.name, event.inode, is_replaced=False)
    elif type(event) is ev.EntryRenamed and event.replaced_inode and not event.exchange:
        _keep(state, at, event.new_parent, event.new_name, event.replaced_inode, is_replaced=True)


def follow_size(state: State, event: ev.Event) -> None:
    """A program may write a file that is in the trash. Call this after the event is applied."""
    if isinstance(event, _RESIZING) and (row := state.inodes.get(event.inode)) is not None and not row.nlink:
        _weigh(state, row.inode, row.allocated_bytes)


def _weigh(state: State, inode: int, size_bytes: int) -> None:
    if (entry := state.trash.of_inode(inode)) is not None and entry.size_bytes != size_bytes:
        state.trash.resize(entry, size_bytes)


def _keep(state: State, at: At, parent: int, name: bytes, inode: int, *, is_replaced: bool) -> None:
    holder, row = state.inodes.get(parent), state.inodes.get(inode)
    if holder is None or row is None:  # applying the event reports that
        return
    share = share_below(state, holder) or (NO_SHARE if row.share in state.shares.all else row.share)
    size_bytes = row.allocated_bytes if row.nlink == 1 else 0
    if not keep_s(state, share) or is_own_name(name) or _is_own_directory(state, holder):
        if size_bytes:
            _weigh(state, inode, size_bytes)  # the trash may have one of its other names
        return
    own = state.trash.next_number, parent, name, inode, at.time_ns, share, size_bytes, is_replaced, False
    before = holder.mtime_ns, holder.mode, holder.uid, holder.gid, holder.inline_xattrs
    state.trash.add(TrashRow._make(own + before))


def _is_own_directory(view: StateView, directory: Inode) -> bool:
    """Whether it is in a mirror's working tree, or holds parts of uploads or older versions of objects."""
    if view.mirrors.shown(directory.share) and view.features.has(Feature.PRIVATE_TRANSFERS):
        return True
    if directory.mode & 0o077:  # the others are all private
        return False
    if has_name_with_prefix(view.names, directory.parent, directory.inode, UPLOAD_PREFIX):
        return True
    share = view.shares.all.get(directory.share)
    hidden = None if share is None else view.names.get(share.inode, S3_NAME)
    row: Inode | None = directory
    while hidden and row is not None and row.inode not in (hidden, ROOT_INODE):
        row = view.inodes.get(row.parent)
    return row is not None and row.inode == hidden


def apply_trash(state: State, event: ev.TrashEvent, _at: At) -> None:
    """Apply an event of the trash. Raises DataLossError if the state lacks an entry that it names."""
    table = state.trash
    match event:
        case ev.TrashSet():
            own_s = None if event.inherits else event.keep_s
            table.put_share(event.share, table.shares.get(event.share, _UNUSED)._replace(keep_s=own_s))
        case ev.TrashDropped():
            for number in event.numbers:
                _release(state, _logged(state, number), is_noted=not event.is_asked)
        case ev.TrashRestoreBegun():
            table.put_restore(event.number, Restore(event.inode, event.since_ns, event.mtime_ns))
        case ev.TrashMoved():
            for entry in [_logged(state, number) for number in event.numbers]:
                is_passed_over = entry.is_passed_over or entry.deleted_ns < event.since_ns
                table.move(entry.number, event.directory, is_passed_over=is_passed_over)
        case ev.TrashRestored():
            _release(state, _logged(state, event.number), is_noted=False)


def _logged(view: StateView, number: int) -> TrashRow:
    entry = view.trash.get(number)
    if entry is None:
        raise DataLossError(f"the log names entry {number} of the trash, which the state does not have")
    return entry


def _release(state: State, entry: TrashRow, *, is_noted: bool) -> None:
    state.trash.delete(entry)
    left = state.trash.shares[entry.share]
    if not left.entries and left.keep_s is None and entry.share and entry.share not in state.shares.all:
        state.trash.put_share(entry.share, None)
    elif is_noted and entry.deleted_ns > left.dropped_ns:
        state.trash.put_share(entry.share, left._replace(dropped_ns=entry.deleted_ns))
    if (row := state.inodes.get(entry.inode)) is not None:
        _weigh(state, row.inode, 0 if row.nlink else row.allocated_bytes)
        if not row.nlink:
            state.inodes.add_orphan(entry.inode)


def decide_set(view: StateView, share: int, new_s: int | None, now_ns: int, *, confirmed: bool) -> Decision:
    """Set the time of a share or of the cluster. None: the share follows the cluster. Raises InvalidError."""
    if new_s is None and share == NO_SHARE:
        raise InvalidError("only a share can follow the cluster's time: name a share, or give a time")
    if (new_s or 0) > TRASH_KEEP_MAX_S:
        raise InvalidError(f"the trash keeps files for {TRASH_KEEP_MAX_S // 86400} days at most")
    shares = view.trash.shares
    if new_s == shares.get(share, _UNUSED).keep_s or (share == NO_SHARE and new_s == keep_s(view, share)):
        return Decision(())
    then_s = keep_s(view, NO_SHARE) if new_s is None else new_s
    following = [each for each in shares if shares[each].keep_s is None or each not in view.shares.all]
    for each in () if confirmed else following if share == NO_SHARE else [share]:
        if then_s < keep_s(view, each) and _expired(view, each, then_s, now_ns, 1):
            raise InvalidError(
                "the trash has older entries, which would be lost for good: confirm with --yes"
            )
    return Decision((ev.TrashSet(share, new_s or 0, inherits=new_s is None),))


def _expired(view: StateView, share: int, time_s: int, now_ns: int, limit: int) -> list[int]:
    oldest = view.trash.oldest(share, limit)
    return [each.number for each in oldest if not time_s or each.deleted_ns + time_s * 10**9 <= now_ns]


def decide_expire(view: StateView, share: int, now_ns: int) -> Decision:
    """Drop a page of a share's entries whose time is over. No events: there are none."""
    time_s = keep_s(view, share)
    if not _expired(view, share, time_s, now_ns, 1):
        return Decision(())
    return Decision((ev.TrashDropped(tuple(_expired(view, share, time_s, now_ns, PAGE))),))


def decide_drop_oldest(view: StateView, count: int) -> Decision:
    """Drop up to a page of the oldest entries of the share that has most. No events: the trash is empty.

    So one share's deletions do not push out those of others.
    """
    shares = view.trash.shares
    largest = max(shares, key=lambda share: shares[share].entries, default=NO_SHARE)
    return decide_drop(view, [each.number for each in view.trash.oldest(largest, min(count, PAGE))])


def decide_drop(view: StateView, numbers: Iterable[int], *, is_asked: bool = False) -> Decision:
    """Drop entries before their time. Those that are gone already are ignored.

    `is_asked`: an administrator wants it; else they give way for lack of space.
    """
    found = present(view, numbers)
    return Decision((ev.TrashDropped(found, is_asked=is_asked),) if found else (), result=len(found))


def present(view: StateView, numbers: Iterable[int]) -> tuple[int, ...]:
    """Those of these entries that the trash still has, each once."""
    return tuple([number for number in dict.fromkeys(numbers) if view.trash.get(number) is not None])


def totals(view: StateView) -> ShareTrash:
    """The sums of all shares."""
    shares = view.trash.shares.values()
    return ShareTrash(None, sum([each.entries for each in shares]), sum([each.size_bytes for each in shares]))


def _file_system(disk: DiskView) -> str | int:
    return disk.file_system or disk.number


def with_freed(disks: Sequence[DiskView], freed: Mapping[int, int]) -> list[DiskView]:
    """The disks once they have gained these bytes. Inline data would have moved to any of them."""
    if not freed:
        return list(disks)
    gains = Counter[str | int]()
    for disk in disks:
        gains[_file_system(disk)] += freed.get(disk.number, 0) + freed.get(INLINE, 0) // len(disks)
    return [replace(disk, free_bytes=disk.free_bytes + gains[_file_system(disk)]) for disk in disks]


def lacking_bytes(
    disks: Sequence[DiskView],
    total_bytes: Mapping[int, int],
    policies: Iterable[Policy],
    free_percent: int,
    stopping_nodes: Collection[int] = (),
) -> dict[int, int]:
    """By disk, or INLINE, the bytes whose freeing would help writers. Ask again when one has gained them.

    `disks`: those that take new chunks. `stopping_nodes`: their metadata has no space, which stops writers.
    """
    wanted = {disk.number: total_bytes[disk.number] * free_percent // 100 for disk in disks}
    gaps = {disk.number: max(wanted[disk.number], FREE_MIN_BYTES) - disk.free_bytes for disk in disks}
    low = {number: gap for number, gap in gaps.items() if gap > 0}
    if not low:
        return {}
    trusted = [disk for disk in disks if not disk.owner]  # an owner may fill a hosted disk at will
    found = _lacking_together(trusted, wanted, low)
    is_general = bool(found)
    helpful = [disk for disk in trusted if disk.node in stopping_nodes]
    for policy in set(policies):
        for pool in (trusted, disks):
            if _safety(pool, policy) and not _safety(_without(pool, low), policy):
                helpful += pool
                is_general = True
        helpful += _needed_for_safety(trusted, low, policy)
        if policy.disk_class:
            own = [disk for disk in trusted if disk.disk_class == policy.disk_class]
            helpful += _needed_for_safety(own, low, policy)
    found |= {disk.number: low[disk.number] for disk in helpful if disk.number in low}
    sharing = Counter(map(_file_system, disks))
    found = {
        disk.number: -(-found[disk.number] // sharing[_file_system(disk)])
        for disk in disks
        if disk.number in found
    }
    return found | {INLINE: min(found.values()) * len(disks)} if is_general else found


def _lacking_together(
    disks: Sequence[DiskView], wanted: Mapping[int, int], low: Mapping[int, int]
) -> dict[int, int]:
    """The low disks' parts of what all disks lack together: repair needs that space, and an alert is near."""
    gap = sum({_file_system(disk): wanted[disk.number] - disk.free_bytes for disk in disks}.values())
    numbers = [disk.number for disk in disks if disk.number in low] if gap > 0 else []
    return {number: min(low[number], -(-gap // len(numbers))) for number in numbers}


def _needed_for_safety(disks: Sequence[DiskView], low: Collection[int], policy: Policy) -> list[DiskView]:
    """If stripes are less safe without the low ones of these disks: those whose space could mend that."""
    ample = _without(disks, low)
    safety = _safety(ample, policy)
    if safety >= _safety(disks, policy):
        return []
    on_server = Counter([disk.domain for disk in ample])
    return [disk for disk in disks if not safety or on_server[disk.domain] < policy.m]


def _without(disks: Sequence[DiskView], low: Collection[int]) -> list[DiskView]:
    return [disk for disk in disks if disk.number not in low]


def _safety(disks: Sequence[DiskView], policy: Policy) -> int:
    return FailureDomains.of(disks).safety(policy.k, policy.m)
