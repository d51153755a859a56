"""Rules for commands on files' content, stripe allocation, sessions and orphans."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from wormfs.core.errors import InvalidError, SessionExpiredError, TooLargeError
from wormfs.core.events import (
    ChunksCollected,
    DiskForgotten,
    Event,
    FileTruncated,
    FileWritten,
    HolePunched,
    LongFileInlined,
    NewerProgramNeeded,
    NewFormatUsed,
    OrphanFreed,
    SessionClosed,
    SessionOpened,
    StripeReplaced,
    StripesAbandoned,
    StripesAllocated,
)
from wormfs.core.features import Feature
from wormfs.core.layout.file_map import (
    WrittenStripe,
    check_inline_data,
    complete_stripe,
    plan_write,
)
from wormfs.core.layout.holes import plan_punch, whole_blocks
from wormfs.core.layout.overlays import check_patches
from wormfs.core.layout.owners import tell_owners
from wormfs.core.limits import ALLOCATE_MAX, FILE_SIZE_MAX_BYTES, STRIPE_WIDTH_MAX
from wormfs.core.model.inode_flags import check_writable
from wormfs.core.model.records import InlineRange, Inode, RangePatches, Stripe
from wormfs.core.namespace.changes import check_content, check_size, decide_set_attr, existing_inode
from wormfs.core.shares.share_keys import check_encrypted
from wormfs.core.state import At, Decision, StateView, Touch
from wormfs.core.times import next_written_at, written_at

FREE_BATCH_ROWS = 1024
"""Stripes (and inline ranges) that one step of freeing an orphan removes: a few milliseconds of work."""


class AllocatedPlacement(NamedTuple):
    """Where a stripe to be written may go: the master's choice."""

    codec: int
    k: int
    m: int
    disks: tuple[int, ...]
    policy: int = 0  # the number of the policy that they follow


def check_session(view: StateView, session_id: int) -> None:
    """SessionExpiredError unless the session lives."""
    if not view.sessions.has(session_id):
        raise SessionExpiredError(f"session {session_id} has expired; open a new one")


def decide_commit_write(
    view: StateView,
    at: At,
    *,
    session_id: int,
    inode: int,
    stripes: Sequence[WrittenStripe] = (),
    inline: Iterable[InlineRange] = (),
    patches: tuple[RangePatches, ...] = (),
    size_bytes: int = 0,
    mtime_ns: int = 0,
    is_long_save: bool = False,
    replaces_ranges: bool = False,
) -> Decision:
    """Switch a file over to new stripes and inline ranges, or to an overlay, atomically. The size only grows.

    `is_long_save`: the inline ranges may exceed INLINE_MAX_BYTES (`is_save` in packs.py).
    `replaces_ranges`: the patches are all that their ranges hold afterwards.
    """
    row = existing_inode(view, inode)
    check_content(row)
    if row.flags:
        # Only the client can tell an append: it may store old bytes again with the new ones, and encrypted.
        check_writable(inode, row.flags, appends=True)
    if stripes:
        check_session(view, session_id)
    size = max(row.size_bytes, size_bytes)
    if size > FILE_SIZE_MAX_BYTES:
        raise TooLargeError.at(inode, f"no file may reach past {FILE_SIZE_MAX_BYTES} bytes")
    complete = _complete_stripes(view, row, session_id, stripes) if stripes else ()
    laid = tuple(inline)
    end = check_inline_data(row, laid)
    if view.share_keys.all:
        check_encrypted(view, row, [stripe.encryption for stripe in complete], laid)
    if not (patches or replaces_ranges):
        for stripe in complete:
            end = max(end, stripe.index * row.stripe_size_bytes + stripe.valid_bytes)
    elif patches and len(complete) == 1 and not laid:
        end = check_patches(view, row, complete[0], patches, replace=replaces_ranges)
    else:
        raise InvalidError.at(inode, "patches come with one overlay, and nothing else")
    if end > size:
        raise InvalidError.at(inode, f"data up to {end} in a file of {size} bytes")
    mtime_ns = written_at(row.mtime_ns, mtime_ns) if mtime_ns else at.time_ns
    event = FileWritten(inode, complete, laid, size, mtime_ns, patches, replaces_ranges)
    change = plan_write(view, row, event, at, limited=not is_long_save)
    events: tuple[Event, ...] = (event,)
    if patches:
        events = (NewFormatUsed(), event)
    elif is_long_save:
        events = (LongFileInlined(), event)
    elif change.scattered or (complete and any(stripe.holes for stripe in complete)):
        events = (NewerProgramNeeded(), event)
    return Decision(events, change.inode, (Touch(inode, (), True, True),), change=change)


def _complete_stripes(
    view: StateView, row: Inode, session_id: int, stripes: Sequence[WrittenStripe]
) -> tuple[Stripe, ...]:
    complete = tuple([complete_stripe(view, row, session_id, stripe) for stripe in stripes])
    if len(complete) > min(
        len({each.index for each in complete}), len({each.stripe_id for each in complete})
    ):
        raise InvalidError.at(row.inode, "a stripe is named twice in one write")
    return complete


def decide_truncate(view: StateView, at: At, *, inode: int) -> Decision:
    """Open with O_TRUNC: cut to nothing, whatever the size was."""
    return decide_set_attr(view, at, inode=inode, size_bytes=0)


def decide_punch(
    view: StateView, at: At, *, inode: int, offset_bytes: int, length_bytes: int, size_bytes: int
) -> Decision:
    """Make a hole of the whole blocks in [offset, offset + length); extend the file to at least `size_bytes`.

    The caller clears the parts of blocks at both ends of the range. A length of 0 makes no hole.
    """
    row = existing_inode(view, inode)
    check_writable(inode, row.flags, appends=not length_bytes)
    size = max(row.size_bytes, size_bytes)
    check_size(row, size)
    hole = whole_blocks(offset_bytes, offset_bytes + length_bytes, row.size_bytes)
    mtime_ns = next_written_at(row.mtime_ns, at.time_ns)
    event = HolePunched(inode, hole.offset_bytes, hole.length_bytes, size, mtime_ns)
    change = plan_punch(view, row, event, at)
    return Decision((event,), change.inode, (Touch(inode, (), True, True),), change=change)


def decide_allocate(
    view: StateView,
    *,
    session_id: int,
    inode: int,
    placements: Sequence[AllocatedPlacement],
    abandoned: Sequence[int] = (),
    for_packs: bool = False,
) -> Decision:
    """Allocate stripes with these placements to a session, and make the stripes garbage that it gave up.

    `for_packs`: `inode` only names the chunks, so the file need not exist.
    """
    check_session(view, session_id)
    if not for_packs:
        check_content(existing_inode(view, inode))
    if not 1 <= len(placements) <= ALLOCATE_MAX:
        raise InvalidError(f"{len(placements)} stripes asked for; 1 to {ALLOCATE_MAX} at a time")
    stripe_id = view.allocations.next_id
    stripes = []
    for codec, k, m, disks, policy in placements:
        if k < 1 or m < 0 or not len(disks) == len(set(disks)) == k + m <= STRIPE_WIDTH_MAX:
            raise InvalidError(f"a placement of {k}+{m} chunks on disks {disks}")
        stripes.append(Stripe(0, stripe_id, codec, k, m, 0, 0, 0, tuple(disks), policy=policy))
        stripe_id += 1
    events: tuple[Event, ...] = (StripesAllocated(session_id, inode, tuple(stripes)),)
    abandonment = decide_abandon(view, session_id=session_id, stripe_ids=abandoned)
    return Decision(abandonment.events + events)


def decide_replace_stripe(
    view: StateView, *, inode: int, holder: int, index: int, old_stripe_id: int, new_stripe_id: int
) -> Decision:
    """Repair: put a stripe with the same bytes in the place of another, if the file still has the old one.

    No events if it does not: then the caller must abandon the new stripe. Size, times, inline ranges and
    `change` stay, because the content is the same. Bytes that a truncation cut off meanwhile stay cut off.
    Other files that share the old stripe switch in the same event. Raises InvalidError when the new stripe is
    not allocated to `holder` for this inode.
    """
    row = view.inodes.get(inode)
    old = view.content.stripe(inode, index)
    if row is None or old is None or old.stripe_id != old_stripe_id:
        return Decision(())
    lengths = old.length_bytes, old.valid_bytes
    written = WrittenStripe(index, new_stripe_id, *lengths, (), old.encryption, old.compressed_bytes)
    stripe = complete_stripe(view, row, holder, written)
    event = StripeReplaced(inode, (stripe._replace(holes=old.holes),), old_stripe_id)
    return Decision((event,), touched=tell_owners(view, inode, old))


def decide_forget_disk(disk: int, node: int) -> Decision:
    """A lost disk leaves the cluster (and `node`, when it was its last)."""
    return Decision((DiskForgotten(disk, node),))


def decide_abandon(view: StateView, *, session_id: int, stripe_ids: Sequence[int]) -> Decision:
    """Make allocated stripes garbage. Skips stripes that the session does not have any more."""
    held = []
    for stripe_id in dict.fromkeys(stripe_ids):
        allocation = view.allocations.get(stripe_id)
        if allocation is not None and allocation.session_id == session_id:
            held.append(stripe_id)
    return Decision((StripesAbandoned(tuple(held)),) if held else ())


def is_orphan(view: StateView, row: Inode) -> bool:
    """Whether an inode has no name, not even in the trash. One that was made without a name may get both.

    Snapshots have no settings, so a directory with its own stays while a transfer may be taken back.
    """
    if row.inode in view.space_settings.of_directories:
        mirror = view.mirrors.all.get(row.share)
        if mirror is not None and mirror.receiving:
            return False
    return not row.nlink and view.trash.of_inode(row.inode) is None


def decide_free_orphan(view: StateView, inode: int) -> Decision:
    """One bounded step of freeing an orphan: cut a piece off a long file, or remove the inode.

    The last step's event is OrphanFreed. No events: it is not an orphan.
    """
    row = view.inodes.get(inode)
    if row is None or not is_orphan(view, row):
        return Decision(())
    cut = view.content.tail_offset(row, FREE_BATCH_ROWS)
    if cut:
        return Decision((FileTruncated(inode, cut, row.mtime_ns),))
    return Decision((OrphanFreed(inode),))


def decide_open_session(view: StateView, label: str, identity: str = "") -> Decision:
    """A new session. `identity`: as in Rights; empty: the client's connection has none."""
    return Decision((SessionOpened(view.sessions.next_id, label, identity),))


def decide_close_session(view: StateView, session_id: int, *, may_return: bool = False) -> Decision:
    """End a session; closing one that ended already changes nothing. `may_return`: its client may live on."""
    keeps_replies = may_return and view.features.has(Feature.ENDED_SESSIONS)
    return Decision((SessionClosed(session_id, keeps_replies),) if view.sessions.has(session_id) else ())


def decide_collected(disk: int, stripe_ids: Sequence[int]) -> Decision:
    """A disk deleted garbage chunks."""
    return Decision((ChunksCollected(disk, tuple(stripe_ids)),) if stripe_ids else ())
