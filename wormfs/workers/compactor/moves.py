"""The four kinds of moves. They differ in what they read, and in what their commit requires to be unchanged.

A move reads as a client does, because the bytes may be encrypted, and it takes no lease.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import ClassVar, NamedTuple, Self, cast

from wormfs.client.content.inode_state import InodeState
from wormfs.client.master.pack_files import PackKind
from wormfs.core.content.compaction import digest_of, layers_of
from wormfs.core.content.relocation import MovedPage, decide_move_inline
from wormfs.core.errors import DataLossError, NoKeyError
from wormfs.core.features import Feature
from wormfs.core.layout.compaction import Gain, MoveTarget, RangeMove
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.patches import PACK_NUMBER, overlay_number, pack, page_of
from wormfs.core.model.records import InlineRange, Inode, Span, Stripe
from wormfs.metadata.operations.content import written_stripe
from wormfs.metadata.operations.internal import MERGE_PACKS
from wormfs.metadata.operations.replies import map_reply
from wormfs.metadata.state.convert import attributes_message, inline_messages, patch_messages, stripe_message
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import metadata_pb2, types_pb2
from wormfs.workers.space_work import Shift


class PackLoad(NamedTuple):
    """What something takes of a pack, and of the event that commits it."""

    length_bytes: int = 0
    piece_count: int = 1
    file_count: int = 1


class NewStripe(NamedTuple):
    """A stripe, overlay or pack that is stored, and not committed yet."""

    holder: int  # the session that it is allocated to
    stripe: types_pb2.Stripe
    offsets_bytes: Iterator[int]  # of each content that the moves have read


@dataclass(slots=True)
class ContentMove(ABC):
    """Live bytes that can go into a new stripe, overlay or pack."""

    row: Inode
    kind: PackKind
    target: MoveTarget
    load: PackLoad
    gain: Gain  # without the headers of the new stripe
    replaced: Stripe | None = field(default=None, kw_only=True)
    """If the move frees at least what it writes: a stripe that it frees, whose disks may take it."""
    stores_equal_once: ClassVar[bool] = False

    @abstractmethod
    async def read(self, work: Shift) -> list[bytes]:
        """The contents to store. None at all: they are not as planned, or are lost."""

    @classmethod
    @abstractmethod
    async def commit(cls, moves: Sequence[Self], new: NewStripe, work: Shift) -> None:
        """Let the owners use the new stripe, except those whose bytes have changed since they were read."""


@dataclass(slots=True)
class MoveOfRanges(ContentMove):
    """Ranges of one page, or only their patches. The commit requires that their layers are unchanged."""

    ranges: RangeMove
    digest: bytes = b""  # of the layers that were read

    async def read(self, work: Shift) -> list[bytes]:
        """See ContentMove."""
        row, move, size = self.row, self.ranges, self.row.stripe_size_bytes
        planned = [each.layers for each in move.contents]
        indexes = [each.range_index for each in planned]

        def is_current() -> bool:
            return work.machine.read(lambda state: layers_of(state, row, indexes)) == planned

        def shown(state: SqliteState) -> tuple[bytes, metadata_pb2.FileMapReply]:
            stripes = {overlay.index: overlay for each in planned for overlay in each.overlays}
            inline: list[InlineRange] = []
            for index, stripe, *_ in () if move.keeps_stripes else planned:
                stripes |= {index: stripe} if stripe else {}
                inline += state.content.inline_ranges(row.inode, index * size, (index + 1) * size)
            patches = [(each.range_index, each.patches) for each in planned]
            reply = _map_of(row, page_of(indexes[0]), stripes.values(), patches, inline)
            return digest_of(state, row, indexes), reply

        if not is_current():
            return []
        self.digest, reply = work.machine.read(shown)
        spans = [
            Span(each.layers.range_index * size + start, length)
            for each in move.contents
            for start, length in ([Span(0, each.length_bytes)] if each.needs_stripe else each.spans)
        ]
        data = await _read(work, reply, spans, is_current)
        return data and [b"".join(data)]

    def _patches(self, stripe_id: int, offset_bytes: int) -> Iterator[tuple[int, bytes]]:
        """The new patches of each range, if the bytes begin at this offset of an overlay or pack."""
        number = PACK_NUMBER if self.target is MoveTarget.PACK else overlay_number(stripe_id)
        for content in () if self.target is MoveTarget.STRIPE else self.ranges.contents:
            patches = []
            for start, length in content.spans:
                patches.append((start, length, number, offset_bytes))
                offset_bytes += length
            yield content.layers.range_index, pack(patches)

    @classmethod
    async def commit(cls, moves: Sequence[Self], new: NewStripe, work: Shift) -> None:
        """See ContentMove."""
        request = metadata_pb2.FoldPatchesRequest(
            holder=new.holder, share=moves[0].kind.share, stripe=new.stripe
        )
        for move, at in zip(moves, new.offsets_bytes, strict=True):
            request.files.add(
                inode=move.row.inode,
                digest=move.digest,
                patches=patch_messages(move._patches(new.stripe.stripe_id, at)),
                keeps_stripes=move.ranges.keeps_stripes,
            )
        await work.master.compact_patches(request)


@dataclass(slots=True)
class MoveOfInline(ContentMove):
    """Inline ranges of one page. The commit leaves out those that have changed."""

    spans: Sequence[Span]
    inline: Sequence[InlineRange] = ()  # as they were read

    async def read(self, work: Shift) -> list[bytes]:
        """See ContentMove."""
        fs, planned = await work.client(), set(self.spans)
        start, end = self.spans[0].offset_bytes, self.spans[-1].end_bytes
        found = work.machine.read(lambda state: state.content.inline_ranges(self.row.inode, start, end))
        self.inline = [each for each in found if (each.offset_bytes, len(each.data)) in planned]
        messages = inline_messages(self.inline)
        try:
            await fs.keys.have_keys(messages)
            opened = fs.keys.decrypted(messages, self.row.stripe_size_bytes)
        except DataLossError as error:
            work.skip(self.row.inode, error.message)
            return []
        return [b"".join([cast("bytes", each.data) for each in opened])] if self.inline else []

    @classmethod
    async def commit(cls, moves: Sequence[Self], new: NewStripe, work: Shift) -> None:
        """See ContentMove."""
        work.master.formats.require(Feature.PACKS)
        pages = [MovedPage(each.row.inode, each.inline, next(new.offsets_bytes)) for each in moves]
        decide = partial(decide_move_inline, holder=new.holder, share=moves[0].kind.share, pages=pages)
        is_pack = moves[0].target is MoveTarget.PACK
        work.machine.change(partial(decide, stripe=written_stripe(new.stripe), is_pack=is_pack))
        await work.machine.log.confirm()


@dataclass(slots=True)
class MoveOfPack(ContentMove):
    """What files and snapshots need of a pack. The commit requires that they need no more of it by then."""

    stripe: Stripe
    runs: Sequence[Span]

    async def read(self, work: Shift) -> list[bytes]:
        """See ContentMove."""

        def exists() -> bool:
            return work.machine.read(lambda state: state.stripe_notes.pack(self.stripe.stripe_id)) is not None

        return await read_pack(work, self.row, self.stripe, self.runs, exists)

    @classmethod
    async def commit(cls, moves: Sequence[Self], new: NewStripe, work: Shift) -> None:
        """See ContentMove."""
        request = metadata_pb2.MergePacksRequest(
            holder=new.holder, share=moves[0].kind.share, stripe=new.stripe
        )
        request.caller.SetInParent()
        for move in moves:
            request.stripe_ids.append(move.stripe.stripe_id)
            request.runs.append(pack([(*run, PACK_NUMBER, next(new.offsets_bytes)) for run in move.runs]))
        await work.master.perform(MERGE_PACKS, request)


class MoveOfFile(ContentMove):
    """All bytes of a small file. The commit requires that the file is unchanged."""

    stores_equal_once = True

    async def read(self, work: Shift) -> list[bytes]:
        """See ContentMove."""

        def shown(state: SqliteState) -> metadata_pb2.FileMapReply | None:
            now = state.inodes.get(self.row.inode)
            return map_reply(state, self.row) if now is not None and now.change == self.row.change else None

        def is_current() -> bool:
            now = work.machine.read(shown)
            return now is not None and reply is not None and now.stripes == reply.stripes

        reply = work.machine.read(shown)
        return [] if reply is None else await _read(work, reply, [Span(0, self.row.size_bytes)], is_current)

    @classmethod
    async def commit(cls, moves: Sequence[Self], new: NewStripe, work: Shift) -> None:
        """See ContentMove."""
        request = metadata_pb2.PackFilesRequest(
            holder=new.holder, share=moves[0].kind.share, stripe=new.stripe
        )
        for move, at in zip(moves, new.offsets_bytes, strict=True):
            request.files.add(inode=move.row.inode, change=move.row.change, offset_bytes=at)
        await work.master.pack_files(request)


def _map_of(
    row: Inode,
    page: int,
    stripes: Iterable[Stripe],
    patches: Iterable[tuple[int, bytes]] = (),
    inline: Iterable[InlineRange] = (),
) -> metadata_pb2.FileMapReply:
    """A page of a map that has only these layers."""
    return metadata_pb2.FileMapReply(
        attributes=attributes_message(row),
        first_index=page * FILE_MAP_PAGE_DEFAULT,
        count=FILE_MAP_PAGE_DEFAULT,
        stripes=map(stripe_message, stripes),
        patches=patch_messages([each for each in patches if each[1]]),
        extents=inline_messages(inline),
    )


async def _read(
    work: Shift, shown: metadata_pb2.FileMapReply, spans: Sequence[Span], is_current: Callable[[], bool]
) -> list[bytes]:
    """The bytes of sorted spans of a map. None at all if they are lost.

    That is reported if the map `is_current`. Otherwise the collector has deleted its chunks.
    """
    fs = await work.client()
    try:
        await fs.keys.have_keys(shown.extents)
        inline = fs.keys.decrypted(shown.extents, shown.attributes.stripe_size_bytes)
        return await fs.reader.segments.read_scattered(InodeState.of_map(shown, inline), spans) or []
    except (DataLossError, NoKeyError) as error:
        if is_current():
            work.skip(shown.attributes.inode, error.message)
        return []


async def read_pack(
    work: Shift, owner: Inode, stripe: Stripe, spans: Sequence[Span], is_current: Callable[[], bool]
) -> list[bytes]:
    """The bytes of sorted spans of a pack. None at all if they are lost; reported if it `is_current`."""
    return await _read(work, _map_of(owner, 0, [stripe._replace(index=0)]), spans, is_current)
