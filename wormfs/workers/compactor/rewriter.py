"""Moves live bytes into new stripes, overlays and packs, for compaction and for dedup.

It reads and stores as a client does, because the bytes may be encrypted, and it takes no lease: each commit
checks that what was read is still current. A crash leaves at most a stripe that is allocated to the session
of this work, and that becomes garbage with the session.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Generic, NamedTuple, TypeVar

import trio

from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.stripe_writer import STRIPE_SLACK_BYTES
from wormfs.client.master.pack_files import PackKind
from wormfs.core.content import packs
from wormfs.core.content.compaction import digest_of, layers_of, read_page
from wormfs.core.errors import DataLossError, NoKeyError, NotFoundError, StaleError, WormError
from wormfs.core.features import Feature
from wormfs.core.layout.compaction import MOVED_PIECES_MAX, MoveTarget, RangeMove, content_of, into_moves
from wormfs.core.layout.holes import holes_between
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.patches import PACK_NUMBER, overlay_number, pack, page_of
from wormfs.core.model.records import InlineRange, Inode, Span, Stripe
from wormfs.core.namespace.space_settings import OFF, settings_for
from wormfs.core.placement.new_stripes import new_k
from wormfs.core.shares.share_keys import newest_key
from wormfs.master.nodes import Nodes
from wormfs.master.placing import is_outdated
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.operations.replies import map_reply
from wormfs.metadata.state.convert import attributes_message, inline_messages, patch_messages, stripe_message
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import metadata_pb2, types_pb2
from wormfs.system.worker import item
from wormfs.workers.space_work import Connect, Shift

T = TypeVar("T")
Commit = Callable[[int, types_pb2.Stripe, Sequence[int]], Awaitable[None]]
"""Gets the session that a new stripe is allocated to, the stripe, and the offset of each content in it."""


def would_decrypt(state: SqliteState, row: Inode) -> bool:
    """Whether rewriting a file would decrypt it. Release 0.5.0 let encrypted files into plain shares."""
    is_plain = state.share_keys.all and not newest_key(state, row.share)
    return bool(is_plain) and state.content.has_encrypted(row.inode)


def may_pack(machine: Machine, master: MasterService) -> bool:
    """Whether the master may write packs by itself: that must not be what prevents a downgrade.

    Not while old inline data gets its checksums: a pack would make this replica's damage permanent.
    """
    if machine.keeper.identity.old_inline.are_left:
        return False
    return machine.cluster.has(Feature.PACKS) and master.formats.allows(Feature.PACKS)


def pack_kind(state: SqliteState, row: Inode) -> PackKind:
    """The kind of pack that takes bytes of a file."""
    compresses = settings_for(state, row).compression != OFF
    return PackKind(
        row.policy, row.share, state.policies.all[row.policy].k, row.stripe_size_bytes, compresses
    )


class PackLoad(NamedTuple):
    """What something takes of a pack, and of the event that commits it."""

    length_bytes: int = 0
    piece_count: int = 1
    file_count: int = 1


class Batches(Generic[T]):
    """Collects what goes into packs, for each kind of pack."""

    def __init__(self) -> None:
        self._filling: dict[tuple[PackKind, object], tuple[list[T], PackLoad]] = {}

    def add(self, kind: PackKind, part: T, load: PackLoad, group: object = None) -> list[T]:
        """Returns the batch that had no space for the part, if any. Parts of two groups share no pack."""
        parts, held = self._filling.get((kind, group), ([], PackLoad(0, 0, 0)))
        both = PackLoad(*map(sum, zip(held, load, strict=True)))
        fits = packs.has_space(held.length_bytes, load.length_bytes, kind.stripe_size_bytes, kind.k)
        if fits and both.piece_count <= MOVED_PIECES_MAX and both.file_count <= packs.FILES_MAX:
            parts.append(part)
            self._filling[kind, group] = parts, both
            return []
        self._filling[kind, group] = [part], load
        return parts

    @property
    def unfilled(self) -> list[list[T]]:
        """The batches that `add` has not returned."""
        return [parts for parts, _ in self._filling.values()]


def map_of(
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


class Finder:
    """Finds one kind of work for the Rewriter."""

    def __init__(self, machine: Machine, nodes: Nodes, master: MasterService, connect: Connect) -> None:
        self._machine = machine
        self._nodes = nodes
        self._master = master
        self._connect = connect

    def _rewriter(self, work: Shift) -> "Rewriter":
        return Rewriter(self._machine, self._nodes, self._master, work)

    def _is_weakened(self, policy: int) -> bool:
        """Whether a new stripe would be less safe than the old ones may be."""
        return packs.is_weakened(self._nodes.views(), self._machine.cluster.policies[policy])

    def _has_disks(self, policy: int, *, is_encrypted: bool) -> bool:
        """Whether a new stripe gets disks with space, and is as strong as on a healthy cluster."""
        views, wanted = self._nodes.views(hosted=is_encrypted), self._machine.cluster.policies[policy]
        return new_k(views, wanted) > 0 and not packs.is_weakened(views, wanted)


class Rewriter:
    """The mover of one pass."""

    def __init__(self, machine: Machine, nodes: Nodes, master: MasterService, work: Shift) -> None:
        self._machine = machine
        self._nodes = nodes
        self._master = master
        self._work = work

    async def read(
        self, shown: metadata_pb2.FileMapReply, spans: Sequence[Span], is_current: Callable[[], bool]
    ) -> list[bytes]:
        """The bytes of sorted spans of a map. None at all if they are lost.

        That is reported if the map `is_current`. Otherwise the collector has deleted its chunks.
        """
        await trio.lowlevel.checkpoint()
        fs = await self._work.client()
        try:
            await fs.keys.have_keys(shown.extents)
            inline = fs.keys.decrypted(shown.extents, shown.attributes.stripe_size_bytes)
            return await fs.reader.segments.read_scattered(InodeState.of_map(shown, inline), spans) or []
        except (DataLossError, NoKeyError) as error:
            if is_current():
                self._work.skip(shown.attributes.inode, error.message)
            return []

    async def store(self, kind: PackKind, inode: int, contents: Sequence[bytes], commit: Commit) -> None:
        """Write a pack or an overlay whose chunks `inode` names. It is given up unless `commit` uses it."""
        fs = await self._work.client()
        await self._commit(*await fs.pack_builder.write(kind, inode, contents), commit)

    async def _commit(self, stripe: types_pb2.Stripe, offsets: Sequence[int], commit: Commit) -> None:
        fs = await self._work.client()
        try:
            if not is_outdated(self._nodes, stripe):
                await commit(fs.session.session_id, stripe, offsets)
        finally:
            fs.stripe_writer.give_up(stripe)  # nothing, if files use it

    async def pack_files(self, kind: PackKind, rows: Iterable[Inode]) -> None:
        """Put whole files into one pack, except those that change meanwhile or are lost."""
        contents = {}
        for row in rows:
            with item(f"inode {row.inode}", passes=(WormError,)):
                if data := await self._read_file(row):
                    contents[row] = data[0]
        different = list(dict.fromkeys(contents.values()))

        async def commit(holder: int, stripe: types_pb2.Stripe, offsets: Sequence[int]) -> None:
            request = metadata_pb2.PackFilesRequest(holder=holder, share=kind.share, stripe=stripe)
            places = dict(zip(different, offsets, strict=True))
            for row, data in contents.items():
                request.files.add(inode=row.inode, change=row.change, offset_bytes=places[data])
            await self._master.pack_files(request)

        if first := next(iter(contents), None):
            with item(f"the pack for inode {first.inode}", passes=(WormError,)):
                await self.store(kind, first.inode, different, commit)

    async def _read_file(self, row: Inode) -> list[bytes]:
        def shown(state: SqliteState) -> metadata_pb2.FileMapReply | None:
            now = state.inodes.get(row.inode)
            return map_reply(state, row) if now is not None and now.change == row.change else None

        def is_current() -> bool:
            now = self._machine.read(shown)
            return now is not None and reply is not None and now.stripes == reply.stripes

        reply = self._machine.read(shown)
        return [] if reply is None else await self.read(reply, [Span(0, row.size_bytes)], is_current)

    async def rewrite(self, row: Inode, indexes: Sequence[int], *, as_stripes: bool = False) -> None:
        """Write ranges anew, whatever that gains, unless they change meanwhile."""
        for number in dict.fromkeys(map(page_of, indexes)):
            page = self._machine.read(partial(read_page, row=row, number=number))
            page = page._replace(takes_overlays=page.takes_overlays and not as_stripes)
            on_page = [index for index in indexes if page_of(index) == number]
            ranges = self._machine.read(partial(layers_of, row=row, indexes=on_page))
            contents = [
                content_of(page, each) for each in ranges if each.stripe or each.patches or each.inline
            ]
            for move in into_moves(page, contents):
                await self.move([(row, move)])

    async def move(self, moves: Sequence[tuple[Inode, RangeMove]]) -> None:
        """Carry out one move, or several into one pack. Ranges that have changed or are lost stay."""
        found = [(row, move, await self._read_ranges(row, move)) for row, move in moves]
        read = [(row, move, *each) for row, move, each in found if each]
        if not read:
            return
        row, first, _, data = read[0]

        async def commit(holder: int, stripe: types_pb2.Stripe, offsets: Sequence[int]) -> None:
            request = metadata_pb2.FoldPatchesRequest(holder=holder, share=row.share, stripe=stripe)
            for (owner, move, digest, _), at in zip(read, offsets, strict=True):
                patches = patch_messages(_patches_for(move, stripe.stripe_id, at))
                request.files.add(
                    inode=owner.inode, digest=digest, patches=patches, keeps_stripes=move.keeps_stripes
                )
            await self._master.compact_patches(request)

        if first.target is MoveTarget.STRIPE:
            with suppress(NotFoundError, StaleError):  # a program removed the file
                await self._commit(await self._store_stripe(row, first, data), [0], commit)
        else:
            kind = self._machine.read(lambda state: pack_kind(state, row))
            await self.store(kind, row.inode, [each[-1] for each in read], commit)
        await self._work.rest()

    async def _read_ranges(self, row: Inode, move: RangeMove) -> tuple[bytes, bytes] | None:
        """The digest of the layers, and the bytes. None: the ranges are not as planned, or are lost."""
        planned, size = [each.layers for each in move.contents], row.stripe_size_bytes
        indexes = [each.range_index for each in planned]

        def is_current() -> bool:
            return self._machine.read(lambda state: layers_of(state, row, indexes)) == planned

        def shown(state: SqliteState) -> tuple[bytes, metadata_pb2.FileMapReply]:
            stripes = {overlay.index: overlay for each in planned for overlay in each.overlays}
            inline: list[InlineRange] = []
            for index, stripe, *_ in () if move.keeps_stripes else planned:
                stripes |= {index: stripe} if stripe else {}
                inline += state.content.inline_ranges(row.inode, index * size, (index + 1) * size)
            patches = [(each.range_index, each.patches) for each in planned]
            reply = map_of(row, page_of(indexes[0]), stripes.values(), patches, inline)
            return digest_of(state, row, indexes), reply

        if not is_current():
            return None
        digest, reply = self._machine.read(shown)
        spans = [
            Span(each.layers.range_index * size + start, length)
            for each in move.contents
            for start, length in ([Span(0, each.length_bytes)] if each.needs_stripe else each.spans)
        ]
        data = await self.read(reply, spans, is_current)
        return (digest, b"".join(data)) if data else None

    async def _store_stripe(self, row: Inode, move: RangeMove, data: bytes) -> types_pb2.Stripe:
        fs, (content,), size = await self._work.client(), move.contents, row.stripe_size_bytes
        key = await fs.keys.for_writing(row.share)
        buffer = bytearray(size + STRIPE_SLACK_BYTES)
        buffer[: len(data)] = data
        try:
            index = content.layers.range_index
            stripe = await fs.stripe_writer.store(row.inode, index, size, buffer, len(data), key)
        finally:
            fs.stripe_writer.done_with(row.inode)
        held = [(span.offset_bytes, span.end_bytes) for span in content.spans]
        for start, length in holes_between(held, len(data)):
            stripe.holes.add(offset_bytes=start, length_bytes=length)
        return stripe


def _patches_for(move: RangeMove, stripe_id: int, offset_bytes: int) -> Iterator[tuple[int, bytes]]:
    """The new patches of each range, if the move's bytes begin at this offset of an overlay or pack."""
    number = PACK_NUMBER if move.target is MoveTarget.PACK else overlay_number(stripe_id)
    for content in () if move.target is MoveTarget.STRIPE else move.contents:
        patches = []
        for start, length in content.spans:
            patches.append((start, length, number, offset_bytes))
            offset_bytes += length
        yield content.layers.range_index, pack(patches)
