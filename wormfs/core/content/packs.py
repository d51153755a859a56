"""Rules for packs: one stripe that holds many small files (docs/use/space.md).

A pack is an overlay with the number PACK_NUMBER that all its files own (core/layout/overlays.py,
core/layout/owners.py). Each file has one patch, which says where its bytes lie in the pack. So reads, writes,
truncation, copies, repair and garbage need no rule for packs.

A mount may put the first bytes of files into a pack of its own. Each file then joins the pack in a log entry
of its own, in the order of the mount's commands. The first entry also notes the pack, by a FilesPacked
without files. If a file's pack never comes, its bytes become inline ranges.

A long file comes in several commands, each with a part of its inline ranges. The first one gives it all its
bytes in the pack, and the others then change nothing.

The tail of a longer file follows its stripes in the same way.
"""

from collections.abc import Sequence
from dataclasses import replace
from itertools import accumulate
from typing import NamedTuple

from wormfs.core.errors import InvalidError, StaleError
from wormfs.core.events import Event, FilesPacked, FileWritten, LongFileInlined, NewFormatUsed
from wormfs.core.layout.file_map import WrittenStripe, check_inline_data, complete_stripe, plan_write
from wormfs.core.layout.owners import is_shared
from wormfs.core.limits import (
    CHUNK_ALIGNMENT_BYTES,
    DELEGATED_STRIPES_MAX,
    INLINE_MAX_BYTES,
    MOUNT_PACKED_MAX_BYTES,
    NUMBER_MAX,
)
from wormfs.core.model.inode_flags import check_writable
from wormfs.core.model.patches import (
    OVERLAY_FIRST_INDEX,
    PACK_NUMBER,
    is_pack,
    overlay_index,
    pack,
    unpack,
)
from wormfs.core.model.records import InlineRange, Inode, RangePatches, Span, Stripe
from wormfs.core.model.stripe_notes import Pack
from wormfs.core.namespace.changes import check_content, existing_inode
from wormfs.core.namespace.space_settings import OFF, settings_for
from wormfs.core.placement.domains import FailureDomains
from wormfs.core.placement.new_stripes import DiskView, new_k, writable
from wormfs.core.placement.survival import new_stripes
from wormfs.core.shares.membership import share_of
from wormfs.core.shares.share_keys import check_encrypted
from wormfs.core.state import At, ContentChange, Decision, StateView, Touch
from wormfs.core.times import written_at
from wormfs.core.types import Policy

PACK_INDEX = overlay_index(0, PACK_NUMBER)
FILE_MIN_BYTES = 512
"""The rows of a packed file take about 200 bytes of the metadata: shorter files would gain little."""
FILE_MAX_BYTES = 256 << 10
"""A longer file wastes little in a stripe of its own."""
PADDING_SHARE = 8
"""Padding may take the length of a pack's files divided by this."""
FILES_MIN = 8
FILES_MAX = 256
"""One event switches all files of a pack, and the master answers nobody meanwhile."""


class PackedFile(NamedTuple):
    """A file whose bytes were copied into a new pack."""

    inode: int
    change: int  # of the file when its bytes were read
    offset_bytes: int  # in the pack


def held_memory_bytes(length_bytes: int) -> int:
    """What a closed file takes of its holder's memory: the data threads' buffers are powers of two."""
    return max(INLINE_MAX_BYTES, 1 << (length_bytes - 1).bit_length())


def has_space(content_bytes: int, size_bytes: int, stripe_size_bytes: int, k: int) -> bool:
    """Whether a pack takes another file. Space stays for padding, unless the file fills most of a chunk."""
    is_long = 4 * k * size_bytes > 3 * stripe_size_bytes
    padding_bytes = 0 if is_long else -(-stripe_size_bytes // (PADDING_SHARE + 1))
    return content_bytes + size_bytes + padding_bytes <= stripe_size_bytes


def file_max_bytes(stripe_size_bytes: int) -> int:
    """The longest file that a pack takes: it leaves space for another one."""
    return min(MOUNT_PACKED_MAX_BYTES, stripe_size_bytes // 2)


def save_max_bytes(stripe_size_bytes: int) -> int:
    """The longest file that one synced commit may put into the write buffer as a whole."""
    return min(FILE_MAX_BYTES, file_max_bytes(stripe_size_bytes))


def is_save(row: Inode, inline: Sequence[InlineRange]) -> bool:
    """Whether the inline ranges of a commit are all bytes of such a file."""
    end_bytes = 0
    for offset_bytes, data, _ in inline:
        if offset_bytes != end_bytes:
            return False
        end_bytes += len(data)
    return row.size_bytes <= end_bytes <= save_max_bytes(row.stripe_size_bytes)


def fits(view: StateView, row: Inode) -> bool:
    """Whether a pack can take a file: it is small, and has no holes."""
    if not row.is_file or not 0 < row.size_bytes <= row.allocated_bytes:
        return False
    chunk_bytes = row.stripe_size_bytes // view.policies.all[row.policy].k
    if row.size_bytes > min(FILE_MAX_BYTES, chunk_bytes) and view.content.stripe(row.inode, 0) is not None:
        return False
    return row.size_bytes <= file_max_bytes(row.stripe_size_bytes)


def gains(view: StateView, row: Inode) -> bool:
    """Whether a pack would free inline ranges or a stripe of a file that fits."""
    if row.size_bytes < FILE_MIN_BYTES or not row.nlink:
        return False
    stripe = view.content.stripe(row.inode, 0)
    if stripe is None:
        return bool(view.content.inline_bytes(row.inode, 0, row.size_bytes))
    if stripe.compressed_bytes and settings_for(view, row).compression == OFF:
        return False  # its pack would not be compressed
    return not is_shared(view, row.inode, stripe)


def is_weakened(disks: Sequence[DiskView], policy: Policy) -> bool:
    """Whether a new pack would be narrower, or survive fewer losses, than on a healthy cluster.

    False if no stripe can be written at all: placement says why.
    """

    def strength(views: Sequence[DiskView]) -> tuple[int, ...] | None:
        if (k := new_k(views, policy)) < 1:
            return None
        if any(disk.owner for disk in views):  # every stripe survives the owner of a hosted disk
            return k, FailureDomains.of(writable(views, policy), policy.m).surviving_k(policy.k, policy.m)
        stripe = new_stripes(views, policy)[0]
        return k, stripe.servers, stripe.zones, stripe.disks

    kept = [disk for disk in disks if disk.weight and not disk.suspect]
    now = strength(kept)
    return now not in (None, strength([replace(disk, online=True, free_bytes=NUMBER_MAX) for disk in kept]))


def packs_of(view: StateView, inode: int) -> list[Stripe]:
    """The packs that a file owns. It has several only if packed files were copied into it."""
    overlays = view.content.stripes_from(inode, OVERLAY_FIRST_INDEX, -1, NUMBER_MAX)
    return [each for each in overlays if is_pack(each.index)]


def pieces_in_pack(patches: bytes) -> list[Span]:
    """The parts of a pack that the patches of a stripe name."""
    return [Span(at, length) for _, length, number, at in unpack(patches) if number == PACK_NUMBER]


def is_foreign(view: StateView, row: Inode, stripe_id: int) -> bool:
    """Whether a stripe of a file is a pack that identities of the file's share must not read."""
    found = view.stripe_notes.pack(stripe_id)
    return found is not None and share_of(view, row) not in (0, found.share)


def _offsets_in_chunks(lengths_bytes: Sequence[int], k: int, chunk_bytes: int) -> list[int] | None:
    """Lay each file into the first of k chunks that has space for all of it. None: they do not fit."""
    offsets, filled = [], [0] * k
    for length in lengths_bytes:
        chunk = next((at for at in range(k) if filled[at] + length <= chunk_bytes), None)
        if chunk is None:
            return None
        offsets.append(chunk * chunk_bytes + filled[chunk])
        filled[chunk] += length
    return offsets


def lay_out(lengths_bytes: Sequence[int], k: int, stripe_size_bytes: int) -> tuple[list[int], int]:
    """The offset of each file in a pack, and the pack's length in bytes. The files fit into a stripe.

    The chunks are as short as they can be if no file crosses a border, so that one request reads a file. If
    this needs much padding, the files follow each other without gaps: then k-1 of them may cross a border.
    """
    total_bytes, unit = sum(lengths_bytes), CHUNK_ALIGNMENT_BYTES
    longest_bytes = min(stripe_size_bytes, total_bytes + total_bytes // PADDING_SHARE)
    found = [0, *accumulate(lengths_bytes[:-1])], total_bytes
    low, high = total_bytes // (k * unit), longest_bytes // (k * unit)
    while low <= high:
        middle = (low + high + 1) // 2
        offsets = _offsets_in_chunks(lengths_bytes, k, middle * unit)
        if offsets is None:
            low = middle + 1
        else:
            found, high = (offsets, k * middle * unit), middle - 1
    return found


def decide_pack(
    view: StateView, *, holder: int, share: int, stripe: WrittenStripe, files: Sequence[PackedFile]
) -> Decision:
    """Let files use a new pack. Their bytes, times and `change` stay the same.

    Leaves out files that have changed, or have another share or policy by now. No events if none is left:
    then the caller must abandon the pack. Raises InvalidError if the pack is not allocated to the session
    `holder` or lacks a file's bytes, NoKeyError if it is not encrypted as the share is.
    """
    allocation = view.allocations.get(stripe.stripe_id)
    if allocation is None:
        raise InvalidError(f"the pack {stripe.stripe_id} is not allocated to session {holder}")
    taken: dict[Inode, int] = {}
    for inode, change, offset_bytes in files:
        row = view.inodes.get(inode)
        if row is None or (row.change, row.share, row.policy) != (change, share, allocation.policy):
            continue
        if offset_bytes + row.size_bytes > stripe.valid_bytes:
            raise InvalidError(f"inode {inode} reaches past the end of the pack {stripe.stripe_id}")
        if fits(view, row):  # a compaction may have shown that it has holes
            taken[row] = offset_bytes
    if not taken:
        return Decision(())
    first = next(iter(taken))
    check_encrypted(view, first, [stripe.encryption], ())
    # The file that names the chunks may be gone.
    whole = complete_stripe(
        view, first._replace(inode=allocation.inode), holder, stripe._replace(index=PACK_INDEX)
    )
    event = FilesPacked(
        tuple([row.inode for row in taken]),
        tuple(taken.values()),
        (whole._replace(file=allocation.inode),),
        share,
    )
    touched = [Touch(row.inode, (), row.allocated_bytes != row.size_bytes, True) for row in taken]
    return Decision((NewFormatUsed(), event), touched=tuple(touched))


def plan_packed(view: StateView, before: Inode, stripe: Stripe, offset_bytes: int) -> ContentChange:
    """Compute the effect of a FilesPacked on one file: a patch replaces all that the file had."""
    inode, size = before.inode, before.size_bytes
    return ContentChange(
        before._replace(allocated_bytes=size),
        freed=tuple(view.content.stripes_from(inode, 0, -1, NUMBER_MAX)),
        stripes=(stripe,),
        removed=tuple(view.content.inline_spans(inode, 0, size)),
        inline=(),
        patches=(RangePatches(0, pack([(0, size, PACK_NUMBER, offset_bytes)])),),
    )


def new_pack(event: FilesPacked, rows: Sequence[Inode]) -> Pack:
    """The note about the pack of an event. `rows`: of its files."""
    lengths = dict(zip(event.offsets_bytes, [row.size_bytes for row in rows], strict=True))
    return Pack(event.stripes[0].stripe_id, event.share, sum(lengths.values()))


def decide_whole_file(
    view: StateView,
    at: At,
    *,
    session_id: int,
    inode: int,
    inline: Sequence[InlineRange],
    size_bytes: int,
    mtime_ns: int,
    stripe: WrittenStripe | None,
    offset_bytes: int,
) -> Decision:
    """Give a file's last range its bytes: those at `offset_bytes` of the pack `stripe`, else `inline`.

    Raises InvalidError, StaleError, NoKeyError.
    """
    row = existing_inode(view, inode)
    check_content(row)
    check_writable(inode, row.flags, appends=True)
    index = max(0, size_bytes - 1) // row.stripe_size_bytes
    base_bytes = index * row.stripe_size_bytes
    tail_bytes = size_bytes - base_bytes
    if (
        not base_bytes <= row.size_bytes <= size_bytes
        or tail_bytes > MOUNT_PACKED_MAX_BYTES
        or index > DELEGATED_STRIPES_MAX
    ):
        raise InvalidError.at(inode, f"a pack takes no file of {size_bytes} bytes")
    mtime_ns = written_at(row.mtime_ns, mtime_ns) if mtime_ns else at.time_ns
    whole = _pack_for(view, row, session_id, stripe) if stripe and _is_empty(view, row, base_bytes) else None
    events: tuple[Event, ...]
    if whole is not None and 0 < tail_bytes <= whole.valid_bytes - offset_bytes:
        check_encrypted(view, row, [whole.encryption], ())
        patches = (RangePatches(index, pack([(0, tail_bytes, PACK_NUMBER, offset_bytes)])),)
        event = FileWritten(inode, (whole,), (), size_bytes, mtime_ns, patches)
        is_first = view.stripe_notes.pack(whole.stripe_id) is None
        events = (NewFormatUsed(), event, FilesPacked((), (), (whole,), row.share)) if is_first else (event,)
    elif row.allocated_bytes >= size_bytes:
        event = FileWritten(inode, (), (), size_bytes, mtime_ns)
        events = (event,)
    elif not inline:
        raise StaleError.at(inode, "the command has neither the file's bytes nor a pack that it can use")
    else:
        end_bytes = check_inline_data(row, inline)
        if end_bytes > size_bytes or any(each.offset_bytes < base_bytes for each in inline):
            raise InvalidError.at(inode, f"data outside the last range of a file of {size_bytes} bytes")
        check_encrypted(view, row, (), inline)
        event = FileWritten(inode, (), tuple(inline), max(row.size_bytes, end_bytes), mtime_ns)
        events = (LongFileInlined(), event) if tail_bytes > INLINE_MAX_BYTES else (event,)
    change = plan_write(view, row, event, at)
    return Decision(events, change.inode, (Touch(inode, (), True, True),), change=change)


def decide_mount_pack(
    view: StateView,
    at: At,
    row: Inode,
    session_id: int,
    stripe: WrittenStripe,
    size_bytes: int,
    offset_bytes: int = 0,
    mtime_ns: int = 0,
) -> Decision:
    """Give a new file bytes of a pack that the session wrote. StaleError: they must be written again."""
    if row.allocated_bytes or row.size_bytes > size_bytes:
        raise StaleError(f"inode {row.inode} is not empty, so no pack takes it")
    whole = _pack_for(view, row, session_id, stripe)
    if whole is None:
        raise StaleError(f"the pack {stripe.stripe_id} is gone, or is of another session, policy or share")
    if not 0 < size_bytes <= whole.valid_bytes - offset_bytes:
        raise InvalidError(f"the pack {stripe.stripe_id} does not have {size_bytes} bytes at {offset_bytes}")
    return decide_whole_file(
        view,
        at,
        session_id=session_id,
        inode=row.inode,
        inline=(),
        size_bytes=size_bytes,
        mtime_ns=mtime_ns,
        stripe=stripe,
        offset_bytes=offset_bytes,
    )


def _is_empty(view: StateView, row: Inode, base_bytes: int) -> bool:
    """Whether a file has no bytes from this offset on, and no pack."""
    if not base_bytes:
        return not row.allocated_bytes
    return row.size_bytes == base_bytes and view.content.stripe(row.inode, PACK_INDEX) is None


def _pack_for(view: StateView, row: Inode, session_id: int, stripe: WrittenStripe) -> Stripe | None:
    """The record of a pack. None if the file cannot use it, or if it is gone: repair may have replaced it."""
    allocation, noted = view.allocations.get(stripe.stripe_id), view.stripe_notes.pack(stripe.stripe_id)
    if allocation is not None and allocation.session_id == session_id:
        named = row._replace(inode=allocation.inode)
        whole = complete_stripe(view, named, session_id, stripe._replace(index=PACK_INDEX))._replace(
            file=named.inode
        )
    elif noted is not None and noted.share == row.share:
        whole = view.content.owners(stripe.stripe_id, 1)[0].stripe._replace(index=PACK_INDEX)
    else:
        return None
    return whole if whole.policy == row.policy else None
