"""Commits: the master switches a file over to new stripes and inline ranges in one event.

The master cannot join or cut encrypted inline ranges, so the client does. Such a range lies in one block of
4 KiB of its file. A write replaces all inline ranges of the blocks that it changes, so none is cut.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from operator import itemgetter

import trio

from wormfs.client.content.file_maps import FileMaps
from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.pieces import Piece, overlay
from wormfs.client.master.session import ClientSession
from wormfs.core.errors import UnavailableError
from wormfs.core.model.encryption import ENCRYPTED_INLINE_MAX_BYTES
from wormfs.core.model.patches import OVERLAY_FIRST_INDEX, patches_end_bytes
from wormfs.rpc.inline_ranges import new_inline_message
from wormfs.rpc.methods import METADATA_COMMIT_WRITE
from wormfs.rpc.v1 import metadata_pb2, types_pb2
from wormfs.security.encryption import ShareKey, encrypt_inline

INLINE_PER_COMMIT_BYTES = 1 << 19  # even with one more piece far below the limit of etcd's log entries
INLINE_OVERHEAD_BYTES = 32  # at most, for the offset, lengths and checksum of an inline range


def pieces_to_encrypt(committed: Sequence[Piece], changed: Sequence[Piece]) -> list[Piece]:
    """What to commit of a stripe, so that it has the `changed` pieces over the `committed` ones.

    `committed`: sorted and disjoint.
    """
    laid = list(committed)
    for piece in changed:
        laid = overlay(laid, piece)
    blocks = {
        block
        for piece in changed
        for block in range(
            piece.start_bytes // ENCRYPTED_INLINE_MAX_BYTES,
            (piece.end_bytes - 1) // ENCRYPTED_INLINE_MAX_BYTES + 1,
        )
    }
    made: list[Piece] = []
    for piece in laid:
        start = piece.start_bytes
        while start < piece.end_bytes:
            block = start // ENCRYPTED_INLINE_MAX_BYTES
            end = min(piece.end_bytes, (block + 1) * ENCRYPTED_INLINE_MAX_BYTES)
            if block in blocks:
                data = piece.data[start - piece.start_bytes : end - piece.start_bytes]
                before = made[-1] if made else None
                if before is not None and before.end_bytes == start and start % ENCRYPTED_INLINE_MAX_BYTES:
                    made[-1] = Piece(before.start_bytes, before.data + data)
                else:
                    made.append(Piece(start, data))
            start = end
    return made


def _in_blocks(
    pieces: Iterable[tuple[int, Piece]], committed: Mapping[int, Sequence[Piece]]
) -> list[tuple[int, Piece]]:
    """As `pieces_to_encrypt`, for pieces that are sorted by the index of their stripe."""
    return [
        (index, piece)
        for index, changed in groupby(pieces, itemgetter(0))
        for piece in pieces_to_encrypt(committed.get(index, ()), [each for _, each in changed])
    ]


def _inline_range(key: ShareKey | None, state: InodeState, index: int, piece: Piece) -> types_pb2.Extent:
    data = piece.data if key is None else encrypt_inline(key, piece.start_bytes, piece.data)
    return new_inline_message(index * state.stripe_size_bytes + piece.start_bytes, data)


def encrypted_ranges(
    key: ShareKey, state: InodeState, batch: list[tuple[int, Piece]]
) -> Iterator[types_pb2.Extent]:
    """Encrypted inline ranges for these pieces, each with the index of its stripe."""
    return (_inline_range(key, state, *each) for each in _in_blocks(batch, state.inline))


class Commits:
    """Sends CommitWrite requests, and adopts their replies."""

    def __init__(self, session: ClientSession, maps: FileMaps) -> None:
        self._session = session
        self._keys = maps.keys
        self._known = maps.known

    async def send_pieces(self, state: InodeState, pieces: list[tuple[int, Piece]]) -> None:
        """Commit small pieces, each with the index of its stripe, as inline ranges in the metadata."""
        key = await self._keys.for_writing(state.attributes.share)
        left = deque(pieces if key is None else _in_blocks(pieces, state.inline))
        while left:
            batch: list[tuple[int, Piece]] = []
            inline: list[types_pb2.Extent] = []
            batch_bytes = 0
            while left and batch_bytes < INLINE_PER_COMMIT_BYTES:
                batch.append(left.popleft())
                inline.append(_inline_range(key, state, *batch[-1]))
                batch_bytes += len(inline[-1].data) + INLINE_OVERHEAD_BYTES
            await self.send(state, [], inline)
            self._known.committed(state.inode, inline)
            for index, piece in batch:
                state.committed_piece(index, piece)

    async def send(
        self,
        state: InodeState,
        stripes: list[types_pb2.Stripe],
        inline: list[types_pb2.Extent],
        patches: Sequence[types_pb2.RangePatches] = (),
        *,
        replaces_ranges: bool = False,
    ) -> None:
        """Commit durable stripes, inline data and patches. They extend the file if they go past its end."""
        size = state.stripe_size_bytes
        request = metadata_pb2.CommitWriteRequest(times=state.final_times, replaces_ranges=replaces_ranges)
        end = 0
        for stripe in stripes:
            request.stripes.append(stripe)
            if stripe.index < OVERLAY_FIRST_INDEX:
                end = max(end, stripe.index * size + stripe.length_bytes)
        for each in patches:
            request.patches.append(each)
            end = max(end, each.index * size + patches_end_bytes(each.packed))
        for inline_range in inline:
            request.extents.append(inline_range)
            end = max(end, inline_range.offset_bytes + (inline_range.sealed_bytes or len(inline_range.data)))
        request.inode, request.size_bytes, request.mtime_ns = state.inode, end, state.mtime_ns
        request.caller.SetInParent()
        request.sync = state.wants_sync
        try:
            reply = await self._session.command(METADATA_COMMIT_WRITE, request)
        except UnavailableError, trio.Cancelled:
            state.unanswered[request.caller.operation] = request.mtime_ns
            raise
        attributes = reply.message.attributes
        state.leases.own_commit(attributes.change)
        if attributes.change > state.attributes.change:  # the answer to a later commit may have come first
            state.adopt_attributes(attributes)
        if reply.message.synced:
            state.synced_change = attributes.change

    def settled(self, state: InodeState, *operations: int) -> None:
        """The results of these commits are known, or do not matter because all bytes are committed."""
        for operation in operations:
            state.unanswered.pop(operation, None)
            self._session.answered(operation)
