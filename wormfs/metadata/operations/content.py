"""Operations on what files hold: opens, maps, stripes and inline ranges."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from wormfs.core.auth.access import Permission
from wormfs.core.content.compaction import MovedRanges, decide_compact
from wormfs.core.content.copying import SLICES_MAX, decide_append, decide_copy
from wormfs.core.content.packs import PACK_INDEX, decide_mount_pack, is_save
from wormfs.core.content.writing import (
    decide_commit_write,
    decide_punch,
    decide_replace_stripe,
    decide_truncate,
)
from wormfs.core.errors import InvalidError
from wormfs.core.events import RangeCopied, SlicesAppended
from wormfs.core.features import Feature
from wormfs.core.layout.file_map import WrittenStripe
from wormfs.core.layout.owners import is_shared, owners_of
from wormfs.core.layout.slices import Slice
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT, INLINE_MAX_BYTES, NUMBER_MAX
from wormfs.core.model.inode_flags import check_not_sealed, check_writable
from wormfs.core.model.patches import OVERLAY_FIRST_INDEX, PACK_NUMBER, PATCH_BYTES, newest
from wormfs.core.namespace.changes import check_content, existing_inode, then_set_times
from wormfs.core.placement.moving import Move, decide_adopt_chunks, decide_move_chunks
from wormfs.core.state import At, Decision
from wormfs.metadata.operations.record import Operation
from wormfs.metadata.operations.replies import changed_attributes, map_reply, opened_file
from wormfs.metadata.state.convert import attributes_message, hole_records, patch_records
from wormfs.rpc import methods as m
from wormfs.rpc.inline_ranges import inline_records
from wormfs.rpc.v1 import metadata_pb2 as md
from wormfs.rpc.v1 import types_pb2
from wormfs.rpc.v1.slices_pb2 import AppendSlicesReply, AppendSlicesRequest, Gap

if TYPE_CHECKING:
    from wormfs.metadata.state.sqlite_state import SqliteState


def _open_file(state: SqliteState, at: At, request: md.OpenFileRequest) -> Decision:
    row = existing_inode(state, request.inode)
    check_content(row)
    if request.write:
        check_writable(row.inode, row.flags, appends=request.append)
    if request.truncate:
        return decide_truncate(state, at, inode=request.inode)
    return Decision((), row)


OPEN_FILE = Operation(
    m.METADATA_OPEN_FILE,
    Permission.READ,
    inodes=("inode",),
    writes=lambda request: request.write or request.truncate,
    decide=_open_file,
    make_reply=opened_file,
    speculative=True,
    reaches=lambda _, request: (request.inode,),
    describes=lambda request, _: (request.inode,),
    takes_write_lease=lambda request: request.inode if request.write else 0,
    opens=True,
    program_waits=True,
)

CLOSE_FILES = Operation(
    m.METADATA_CLOSE_FILES, Permission.READ, inodes=(), reported=("inodes", "opened"), shows_state=False
)


def _get_file_map(state: SqliteState, request: md.GetFileMapRequest) -> md.FileMapReply:
    row = existing_inode(state, request.inode)
    check_content(row)
    first = request.first_index
    if request.skip_holes and row.allocated_bytes:
        next_held = state.content.next_held_stripe(row, first)
        if next_held is not None:
            count = request.count or FILE_MAP_PAGE_DEFAULT
            first += (next_held - first) // count * count
    return map_reply(state, row, first, request.count)


GET_FILE_MAP = Operation(
    m.METADATA_GET_FILE_MAP,
    Permission.READ,
    inodes=("inode",),
    answer=_get_file_map,
    speculative=True,
    reaches=lambda _, request: (request.inode,),
    describes=lambda request, _: (request.inode,),
    ends_reads=True,
)


def _acquire_write_lease(state: SqliteState, request: md.AcquireWriteLeaseRequest) -> md.FileMapReply:
    row = existing_inode(state, request.inode)
    check_content(row)
    check_not_sealed(row.inode, row.flags)
    return map_reply(state, row)


ACQUIRE_WRITE_LEASE = Operation(
    m.METADATA_ACQUIRE_WRITE_LEASE,
    Permission.WRITE,
    inodes=("inode",),
    answer=_acquire_write_lease,
    speculative=True,
    reaches=lambda _, request: (request.inode,),
    describes=lambda request, _: (request.inode,),
    takes_write_lease=lambda request: request.inode,
)

ALLOCATE_STRIPES = Operation(
    m.METADATA_ALLOCATE_STRIPES, Permission.WRITE, inodes=("inode",), of_one_session=True, speculative=True
)
"""A client writes chunks under the new ids at once. No id is given out twice: see SKIPPED_STRIPES."""


def written_stripe(stripe: types_pb2.Stripe) -> WrittenStripe:
    """What a client reports of a stripe that it wrote."""
    lengths = stripe.length_bytes, stripe.valid_bytes
    form = stripe.seal, stripe.compressed_bytes
    return WrittenStripe(stripe.index, stripe.stripe_id, *lengths, hole_records(stripe.holes), *form)


def names_pack(request: md.CommitWriteRequest) -> bool:
    """Whether a commit gives an empty file a part of a pack. An overlay of its own has no `file`."""
    stripes = request.stripes
    return len(stripes) == 1 and stripes[0].index == PACK_INDEX and stripes[0].file != 0


def _commit_packed(state: SqliteState, at: At, request: md.CommitWriteRequest) -> Decision:
    row, patches = existing_inode(state, request.inode), patch_records(request.patches)
    if len(patches) == 1 and len(patches[0].packed) == PATCH_BYTES and not request.extents:
        *patch, offset_bytes = newest(patches[0].packed)
        if (patches[0].index, *patch) == (0, 0, request.size_bytes, PACK_NUMBER):
            place = written_stripe(request.stripes[0]), request.size_bytes, offset_bytes
            return decide_mount_pack(state, at, row, request.caller.session_id, *place, request.mtime_ns)
    raise InvalidError.at(row.inode, "a pack comes with one patch for the whole file, and nothing else")


def _commit_write(state: SqliteState, at: At, request: md.CommitWriteRequest) -> Decision:
    if names_pack(request):
        written = _commit_packed(state, at, request)
    else:
        written = commit_write(state, at, request, request.caller.session_id)
    if request.HasField("times"):
        return then_set_times(written, at, request.times.atime_ns, request.times.mtime_ns)
    return written


def commit_write(state: SqliteState, at: At, request: md.CommitWriteRequest, session_id: int) -> Decision:
    """Decide a commit that names no pack. A delegated one has no caller of its own."""
    inline = inline_records(request.extents[:])
    is_long = bool(inline) and not inline[0].offset_bytes and request.size_bytes > INLINE_MAX_BYTES
    is_long = is_long and state.features.has(Feature.RELOCATION)  # until then, no client is offered saves
    return decide_commit_write(
        state,
        at,
        session_id=session_id,
        inode=request.inode,
        stripes=list(map(written_stripe, request.stripes[:])),
        patches=patch_records(request.patches),
        inline=inline,
        size_bytes=request.size_bytes,
        mtime_ns=request.mtime_ns,
        is_long_save=is_long and is_save(existing_inode(state, request.inode), inline),
        replaces_ranges=request.replaces_ranges,
    )


def _only_overwrites(state: SqliteState, request: md.CommitWriteRequest) -> bool:
    """Whether a commit has only stripes, and each makes garbage of an old one."""
    inode, indexes = request.inode, [each.index for each in request.stripes]
    if request.extents or not indexes or max(indexes) >= OVERLAY_FIRST_INDEX or inode > NUMBER_MAX:
        return False
    replaced = [state.content.stripe(inode, index) for index in indexes]
    return all(old and not is_shared(state, inode, old) for old in replaced)


GET_SHARE_KEYS = Operation(m.METADATA_GET_SHARE_KEYS, Permission.READ, inodes=())


COMMIT_WRITE = Operation(
    m.METADATA_COMMIT_WRITE,
    Permission.WRITE,
    inodes=("inode",),
    decide=_commit_write,
    make_reply=changed_attributes,
    grows=True,
    frees_chunks=_only_overwrites,
    speculative=True,
    reaches=lambda _, request: (request.inode,),
    describes=lambda request, _: (request.inode,),
    needs_write_lease=True,
    of_one_session=True,
)


def commit_inline(state: SqliteState, at: At, request: md.CommitWriteRequest) -> Decision:
    """Decide a commit that may share its log entry. No commit of another file can change this decision."""
    if request.stripes or request.patches:  # files may share stripes
        raise InvalidError.at(request.inode, "a commit with stripes needs a log entry of its own")
    return _commit_write(state, at, request)


COMMIT_SYNCS = Operation(
    m.METADATA_COMMIT_SYNCS, Permission.WRITE, inodes=("commits.inode",), of_one_session=True
)
"""Each commit is checked by the record of CommitWrite."""


def _punch_hole(state: SqliteState, at: At, request: md.PunchHoleRequest) -> Decision:
    return decide_punch(
        state,
        at,
        inode=request.inode,
        offset_bytes=request.offset_bytes,
        length_bytes=request.length_bytes,
        size_bytes=request.size_bytes,
    )


PUNCH_HOLE = Operation(
    m.METADATA_PUNCH_HOLE,
    Permission.WRITE,
    inodes=("inode",),
    decide=_punch_hole,
    make_reply=changed_attributes,
    speculative=True,
    reaches=lambda _, request: (request.inode,),
    describes=lambda request, _: (request.inode,),
    needs_write_lease=True,
)


def _share_range(state: SqliteState, at: At, request: md.ShareRangeRequest) -> Decision:
    return decide_copy(
        state,
        at,
        inode=request.inode,
        offset_bytes=request.offset_bytes,
        source=request.source,
        source_offset_bytes=request.source_offset_bytes,
        length_bytes=request.length_bytes,
    )


def _shared_range(_: SqliteState, decision: Decision, sequence: int) -> md.ShareRangeReply:
    (event,) = decision.events
    assert decision.inode is not None
    assert isinstance(event, RangeCopied)
    return md.ShareRangeReply(
        attributes=attributes_message(decision.inode), sequence=sequence, length_bytes=event.length_bytes
    )


SHARE_RANGE = Operation(
    m.METADATA_SHARE_RANGE,
    Permission.WRITE,
    inodes=("inode", "source"),
    only_reads=("source",),
    decide=_share_range,
    make_reply=_shared_range,
    grows=True,
    speculative=True,
    reaches=lambda _, request: (request.inode,),
    # The target shows the source's content, so the reply also waits for pending recalls of the source.
    describes=lambda request, _: (request.inode, request.source),
    needs_write_lease=True,
)
"""Does not reach the source: two sessions that copy in opposite directions would wait for each other. The
master refuses to share a file that another session writes."""


def _replace_stripe(state: SqliteState, _: At, request: md.ReplaceStripeRequest) -> Decision:
    return decide_replace_stripe(
        state,
        inode=request.inode,
        holder=request.holder,
        index=request.index,
        old_stripe_id=request.old_stripe_id,
        new_stripe_id=request.new_stripe_id,
    )


def files_of_stripe(state: SqliteState, inode: int, index: int) -> Iterable[int]:
    """All files that share the stripe at this place."""
    stripe = state.content.stripe(inode, index)
    return {owner.inode for owner in owners_of(state, inode, stripe)} if stripe is not None else ()


REPLACE_STRIPE = Operation(
    m.Method("ReplaceStripe", md.ReplaceStripeRequest, types_pb2.Empty),
    Permission.SERVE,
    inodes=("inode",),
    decide=_replace_stripe,
    reaches=lambda state, request: files_of_stripe(state, request.inode, request.index),
    describes=lambda request, _: (request.inode,),
)
"""Only repair, inside the master, asks for this: no service has the method."""


def _move_chunks(state: SqliteState, _: At, request: md.MoveChunksRequest) -> Decision:
    decide = decide_adopt_chunks if request.found else decide_move_chunks
    return decide(
        state,
        inode=request.inode,
        index=request.index,
        stripe_id=request.stripe_id,
        moves=[Move(each.index, each.old_disk, each.new_disk) for each in request.moves],
    )


MOVE_CHUNKS = Operation(
    m.Method("MoveChunks", md.MoveChunksRequest, types_pb2.Empty),
    Permission.SERVE,
    inodes=("inode",),
    decide=_move_chunks,
    reaches=lambda state, request: files_of_stripe(state, request.inode, request.index),
    describes=lambda request, _: (request.inode,),
)
"""Only the mover, inside the master, asks for this."""


def _fold_patches(state: SqliteState, _: At, request: md.FoldPatchesRequest) -> Decision:
    files = [
        MovedRanges(each.inode, each.digest, patch_records(each.patches), each.keeps_stripes)
        for each in request.files
    ]
    stripe = written_stripe(request.stripe)
    return decide_compact(state, holder=request.holder, share=request.share, stripe=stripe, files=files)


COMPACT_PATCHES = Operation(
    m.Method("FoldPatches", md.FoldPatchesRequest, types_pb2.Empty),
    Permission.SERVE,
    inodes=("inode", "files.inode"),
    decide=_fold_patches,
    reaches=lambda _, request: [each.inode for each in request.files],
)
"""Only compaction, inside the master, asks for this. A mount that writes one of the files flushes first."""


def _append_slices(state: SqliteState, at: At, request: AppendSlicesRequest) -> Decision:
    if not len(request.sources) == len(request.offsets_bytes) == len(request.lengths_bytes):
        raise InvalidError("each slice needs a source, an offset and a length")
    slices = list(map(Slice, request.sources, request.offsets_bytes, request.lengths_bytes))
    return decide_append(state, at, inode=request.inode, offset_bytes=request.offset_bytes, slices=slices)


def _appended(_: SqliteState, decision: Decision, sequence: int) -> AppendSlicesReply:
    event = next(each for each in decision.events if isinstance(each, SlicesAppended))
    assert decision.inode is not None
    gaps = [Gap(**each._asdict()) for each in event.gaps]
    return AppendSlicesReply(attributes=attributes_message(decision.inode), sequence=sequence, gaps=gaps)


APPEND_SLICES = Operation(
    m.METADATA_APPEND_SLICES,
    Permission.WRITE,
    inodes=("inode", "sources"),
    only_reads=("sources",),
    decide=_append_slices,
    make_reply=_appended,
    grows=True,
    reaches=lambda _, request: (request.inode, *request.sources[:SLICES_MAX]),
    # The target shows the content of the sources, so the reply also waits for their pending recalls.
    describes=lambda request, _: (request.inode, *request.sources),
    needs_write_lease=True,
)
"""Unlike ShareRange, it recalls the write leases of its sources. Its targets are new files that nobody copies
from, so no two sessions wait for each other."""
