"""The master's own operations for packing and dedup. No service has their methods."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from wormfs.core.access import Permission
from wormfs.core.dedup import decide_merge
from wormfs.core.owners import owners_of
from wormfs.core.packs import PackedFile, decide_pack
from wormfs.core.records import FileStripe
from wormfs.core.state import At, Decision
from wormfs.metadata.operations.content import written_stripe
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


def _merge_stripes(state: "SqliteState", _: At, request: md.MergeStripesRequest) -> Decision:
    return decide_merge(
        state,
        freed=FileStripe(request.inode, stripe_record(request.freed)),
        kept=FileStripe(request.source, stripe_record(request.kept)),
    )


def _switched_files(state: "SqliteState", request: md.MergeStripesRequest) -> Iterable[int]:
    stripe = state.content.stripe(request.inode, request.freed.index)
    return {owner.inode for owner in owners_of(state, request.inode, stripe)} if stripe is not None else ()


MERGE_STRIPES = Operation(
    m.Method("MergeStripes", md.MergeStripesRequest, types_pb2.Empty),
    Permission.SERVE,
    inodes=("inode", "source"),
    decide=_merge_stripes,
    reaches=_switched_files,
)
