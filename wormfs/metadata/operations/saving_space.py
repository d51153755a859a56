"""The master's own operations for packing and dedup. No service has their methods."""

from typing import TYPE_CHECKING

from wormfs.core.auth.access import Permission
from wormfs.core.content.dedup import decide_merge
from wormfs.core.content.packs import PackedFile, decide_pack
from wormfs.core.content.relocation import decide_merge_packs
from wormfs.core.model.records import FileStripe
from wormfs.core.state import At, Decision
from wormfs.metadata.operations.content import files_of_stripe, written_stripe
from wormfs.metadata.operations.record import Operation
from wormfs.metadata.state.convert import stripe_record
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import metadata_pb2 as md
from wormfs.rpc.v1 import types_pb2

if TYPE_CHECKING:
    from wormfs.metadata.state.sqlite_state import SqliteState


def _pack_files(state: "SqliteState", _: At, request: md.PackFilesRequest) -> Decision:
    return decide_pack(
        state,
        holder=request.holder,
        share=request.share,
        stripe=written_stripe(request.stripe),
        files=[PackedFile(each.inode, each.change, each.offset_bytes) for each in request.files],
    )


PACK_FILES = Operation(
    m.Method("PackFiles", md.PackFilesRequest, types_pb2.Empty),
    Permission.SERVE,
    inodes=("files.inode",),
    decide=_pack_files,
    reaches=lambda _, request: [each.inode for each in request.files],
)


def _merge_packs(state: "SqliteState", _: At, request: md.MergePacksRequest) -> Decision:
    packs = zip(request.stripe_ids, request.runs, strict=True)
    stripe = written_stripe(request.stripe)
    return decide_merge_packs(state, holder=request.holder, share=request.share, stripe=stripe, packs=packs)


MERGE_PACKS = Operation(
    m.Method("MergePacks", md.MergePacksRequest, types_pb2.Empty),
    Permission.SERVE,
    inodes=(),
    decide=_merge_packs,
    reaches=lambda state, request: {
        owner.inode for stripe_id in request.stripe_ids for owner in state.content.owners(stripe_id)
    },
)


def _merge_stripes(state: "SqliteState", _: At, request: md.MergeStripesRequest) -> Decision:
    return decide_merge(
        state,
        freed=FileStripe(request.inode, stripe_record(request.freed)),
        kept=FileStripe(request.source, stripe_record(request.kept)),
    )


MERGE_STRIPES = Operation(
    m.Method("MergeStripes", md.MergeStripesRequest, types_pb2.Empty),
    Permission.SERVE,
    inodes=("inode", "source"),
    decide=_merge_stripes,
    reaches=lambda state, request: files_of_stripe(state, request.inode, request.freed.index),
)
