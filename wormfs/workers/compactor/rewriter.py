"""Collects moves into batches, and carries these out, for compaction and for dedup.

A crash leaves at most a stripe that is allocated to the session of this work, and that becomes garbage with
the session.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Self

import trio

from wormfs.client.content.stripe_writer import STRIPE_SLACK_BYTES
from wormfs.core.content import packs
from wormfs.core.errors import NotFoundError, StaleError
from wormfs.core.features import Feature
from wormfs.core.layout.compaction import MOVED_PIECES_MAX, Gain, MoveTarget, total
from wormfs.core.layout.holes import holes_between
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.master.placing import is_outdated
from wormfs.metadata.state.convert import hole_messages
from wormfs.rpc.v1 import types_pb2
from wormfs.workers.compactor.candidates import MoveCandidate
from wormfs.workers.compactor.moves import ContentMove, MoveOfRanges, NewStripe, PackLoad
from wormfs.workers.space_work import Shift


@dataclass(slots=True)
class MoveBatch:
    """Moves of one kind that share a new stripe, overlay or pack."""

    moves: list[ContentMove]
    candidates: dict[MoveCandidate, int]  # with the inode of their moves
    load: PackLoad

    @classmethod
    def of(cls, candidate: MoveCandidate, move: ContentMove) -> Self:
        """A batch with its first move."""
        return cls([move], {candidate: move.row.inode}, move.load)

    def add(self, candidate: MoveCandidate, move: ContentMove) -> bool:
        """False: the move does not fit."""
        kind, both = move.kind, PackLoad(*map(sum, zip(self.load, move.load, strict=True)))
        fits = packs.has_space(self.load.length_bytes, move.load.length_bytes, kind.stripe_size_bytes, kind.k)
        if not fits or both.piece_count > MOVED_PIECES_MAX or both.file_count > packs.FILES_MAX:
            return False
        self.moves.append(move)
        self.candidates[candidate], self.load = move.row.inode, both
        return True

    @property
    def gain(self) -> Gain:
        """Of all its moves."""
        return total([each.gain for each in self.moves])

    @property
    def is_worth(self) -> bool:
        """Whether the rule wants a pack for these moves."""
        return self.gain.pays_for_stripe(self.moves[0].kind.k)


async def carry_out(moves: Sequence[ContentMove], work: Shift) -> None:
    """Read the bytes, store them together, and commit. Moves whose bytes have changed or are lost do nothing.

    Raises UnavailableError, NoSpaceError, NotSupportedError.
    """
    await work.master.admit()
    if moves[0].target is MoveTarget.PACK:
        work.master.formats.require(Feature.PACKS)
    fs, read, contents = await work.client(), [], list[bytes]()
    for move in moves:
        await trio.lowlevel.checkpoint()
        with work.item(f"inode {move.row.inode}"):
            if found := await move.read(work):
                read.append(move)
                contents += found
    if not read:
        return
    first = read[0]
    with suppress(NotFoundError, StaleError):  # a program removed the file
        if isinstance(first, MoveOfRanges) and first.target is MoveTarget.STRIPE:
            stripe, offsets = await _store_stripe(first, contents[0], work), [0]
        else:
            stored = list(dict.fromkeys(contents)) if first.stores_equal_once else contents
            stripe, offsets = await fs.pack_builder.write(first.kind, real_inode(first.row.inode), stored)
            if len(stored) < len(contents):
                offsets = list(map(dict(zip(stored, offsets, strict=True)).__getitem__, contents))
        try:
            if not is_outdated(work.nodes, stripe):
                await first.commit(read, NewStripe(fs.session.session_id, stripe, iter(offsets)), work)
        finally:
            fs.stripe_writer.give_up(stripe)  # nothing, if files use it


async def _store_stripe(move: MoveOfRanges, data: bytes, work: Shift) -> types_pb2.Stripe:
    fs, row, (content,) = await work.client(), move.row, move.ranges.contents
    key, size = await fs.keys.for_writing(row.share), row.stripe_size_bytes
    writer, index = fs.stripe_writer, content.layers.range_index
    buffer = bytearray(size + STRIPE_SLACK_BYTES)
    buffer[: len(data)] = data
    try:
        if move.kind.replaces:  # only a pack's placement can name the disks
            stripe = await writer.store_pack(move.kind, row.inode, buffer, len(data), key, index)
        else:
            stripe = await writer.store(row.inode, index, size, buffer, len(data), key)
    finally:
        writer.done_with(row.inode)
    held = [(span.offset_bytes, span.end_bytes) for span in content.spans]
    stripe.holes.extend(hole_messages(holes_between(held, len(data))))
    return stripe
