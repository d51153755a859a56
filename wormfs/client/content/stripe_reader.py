"""Reading one stripe: data chunks first, parity when a chunk is missing, damaged or slow.

Chunks are equal-length and the code works byte by byte, so a range of a lost chunk is rebuilt
from the same range of any k others. Of copies, and of parity, those in the client's zone are read first.
"""

import logging
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

import trio

from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.chunk_calls import (
    batch_of_gets,
    checking,
    get_chunk,
    get_request,
    payload_bytes,
    start_get,
)
from wormfs.client.content.computing import compute_if_long
from wormfs.client.content.local_chunks import LocalChunks
from wormfs.client.content.parallel_reads import read_each
from wormfs.client.content.true_stripes import read_true
from wormfs.client.master.peers import PeerTable
from wormfs.client.options import ClientOptions
from wormfs.codec.erasure import get_codec
from wormfs.core.errors import (
    ChunksNotReadyError,
    ChunksOfflineError,
    ChunksRefusedError,
    NotFoundError,
    RefusedError,
    TooFewChunksError,
    UnavailableError,
    WormError,
)
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES
from wormfs.core.lru import LruDict
from wormfs.core.model.encryption import coded_length_bytes
from wormfs.core.model.stripes import split_range
from wormfs.core.types import ChunkKey
from wormfs.rpc.batches import Answered, CallBatch
from wormfs.rpc.native_link import has_threads
from wormfs.rpc.stream_client import Cancel
from wormfs.rpc.v1 import types_pb2
from wormfs.security.encryption import ShareKey
from wormfs.system.alarms import Alarm

log = logging.getLogger(__name__)

LONE_CALL_MAX_BYTES = 256 << 10
"""A longer range is hedged instead of asked for again: a slow link would carry it twice."""
_OVERDUE_MAX = 1024


@dataclass(slots=True)
class _Gather:
    """The fetches of one read: the same range of several chunks, by the chunk's index."""

    inode: int
    stripe: types_pb2.Stripe
    start: int
    length: int
    began_s: float
    last_took_s: float = 0.0  # the chunk that has arrived last
    have: dict[int, memoryview] = field(default_factory=dict)
    problems: dict[int, WormError] = field(default_factory=dict)
    running: dict[int, Cancel] = field(default_factory=dict)
    slow: set[int] = field(default_factory=set)  # no read relies on these
    is_plain: bool = True  # it fetches only the wanted chunks, and none has failed
    scratch: list[bytearray] = field(default_factory=list)  # for chunks that were not wanted
    changed: Alarm = field(default_factory=Alarm)

    def take_over(
        self, batch: CallBatch, replies: list[Answered | None], wanted: dict[int, memoryview]
    ) -> None:
        for position, (chunk, out) in enumerate(wanted.items()):
            if (reply := replies[position]) is not None:
                self.have[chunk], self.last_took_s = out, max(self.last_took_s, reply[1])
                continue
            request = get_request(self.inode, self.stripe, chunk, self.start, self.length)
            done = checking(request, out, partial(self.note_ended, chunk, out))
            try:
                self.running[chunk] = batch.take_over(position, done)
            except WormError as error:
                self.problems[chunk] = error

    def note_ended(self, chunk: int, out: memoryview, result: object) -> None:
        del self.running[chunk]
        if isinstance(result, WormError):
            self.problems[chunk] = result
            log.debug("stripe %d chunk %d: %s", self.stripe.stripe_id, chunk, result.message)
        else:
            self.have[chunk], self.last_took_s = out, trio.current_time() - self.began_s
        if not (self.is_plain and self.running and chunk in self.have):  # else nothing is to decide
            self.changed.wake()


class StripeReader:
    """Fetches, checks and if need be rebuilds the bytes of stripes."""

    def __init__(self, peers: PeerTable, pool: BytesPool, options: ClientOptions) -> None:
        self._peers = peers
        self._pool = pool
        self._options = options
        self._local = LocalChunks(peers.meter) if options.local_reads else None
        self._overdue = LruDict[tuple[int, int, int], bool](_OVERDUE_MAX)

    def note_overdue(self, stripe_id: int, chunk: int, start: int) -> None:
        """A call for this range has waited for `hedge_s` in vain, so `read_range` skips its lone call."""
        self._overdue.put((stripe_id, chunk, start), True)

    async def read_full(self, inode: int, stripe: types_pb2.Stripe, out: memoryview) -> None:
        """Fill `out` (k * chunk_length bytes) with the stripe's data chunks, encrypted ones as they are.

        Raises TooFewChunksError when fewer than k chunks can be read in time.
        """
        length = stripe.chunk_length_bytes
        used = -(-coded_length_bytes(payload_bytes(stripe), stripe.seal) // length)  # then only padding
        nearest = self._peers.nearest_copy
        views = {j: out[j * length : (j + 1) * length] for j in range(stripe.k)}
        await self._read_chunks(inode, stripe, 0, length, {nearest(stripe, j): views[j] for j in range(used)})
        out[used * length : stripe.k * length] = bytes((stripe.k - used) * length)

    async def read_range(
        self, inode: int, stripe: types_pb2.Stripe, start: int, end: int, out: memoryview
    ) -> None:
        """Put bytes [start, end) of the data chunks, as if they were one after the other, into `out`.

        Chunks of which it needs the same range are read together, and share the decoding if one is lost.
        """
        length = stripe.chunk_length_bytes
        wanted: dict[tuple[int, int], dict[int, memoryview]] = {}
        for chunk, part, view in chunk_parts(stripe, start, end, out):
            wanted.setdefault(part, {})[self._peers.nearest_copy(stripe, chunk)] = view

        async def read(part: tuple[int, int]) -> None:
            low, high = block_range(*part, length)
            if (low, high) == part:
                await self._read_blocks(inode, stripe, low, high - low, wanted[part])
                return
            ((chunk, view),) = wanted[part].items()  # only the first and the last can be partial
            blocks = memoryview(bytearray(high - low))
            await self._read_blocks(inode, stripe, low, high - low, {chunk: blocks})
            view[:] = blocks[part[0] - low : part[1] - low]

        await read_each(read, list(wanted))

    async def _read_blocks(
        self, inode: int, stripe: types_pb2.Stripe, start: int, length: int, wanted: dict[int, memoryview]
    ) -> None:
        """As `_read_chunks`. The usual short read is one call, without a scope."""
        chunk, out = next(iter(wanted.items()))
        disk, hedge_s = stripe.disks[chunk], self._options.hedge_s
        is_overdue = self._overdue.pop((stripe.stripe_id, chunk, start), False)
        is_short = len(wanted) == 1 and length <= LONE_CALL_MAX_BYTES
        if is_short and self._peers.connection_of_disk(disk) and not is_overdue:
            try:
                peer = self._peers.peer_of_disk(disk)
                await get_chunk(peer, inode, stripe, chunk, start, out, timeout_s=hedge_s)
            except WormError as error:
                log.debug("stripe %d chunk %d: %s", stripe.stripe_id, chunk, error.message)
            else:
                return
        await self._read_chunks(inode, stripe, start, length, wanted)

    async def read_past_forgery(self, inode: int, stripe: types_pb2.Stripe, key: ShareKey) -> bytes | None:
        """The data chunks of a stripe that did not decrypt. None: no hosted node can have forged a chunk.

        The forgers are asked last for a while. Raises DecryptionError.
        """
        peers = self._peers
        if not any(peers.knows_disk(disk) and peers.peer_of_disk(disk).owner for disk in stripe.disks):
            return None
        timeout_s = self._options.chunk_read_s
        found = await read_true(
            peers.peer_of_disk, inode, stripe, key, offline=peers.offline_disks, timeout_s=timeout_s
        )
        for disk in (stripe.disks[index] for index in found.forged):
            log.warning("disk %d sent a forged chunk of stripe %d: others are used", disk, stripe.stripe_id)
            with suppress(NotFoundError):
                peers.peer_of_disk(disk).mark_suspect()
        return b"".join(found.chunks[: stripe.k])

    async def _read_chunks(
        self, inode: int, stripe: types_pb2.Stripe, start: int, length: int, wanted: dict[int, memoryview]
    ) -> None:
        await trio.lowlevel.checkpoint_if_cancelled()
        if (batch := self._batch_for(inode, stripe, start, length, wanted)) is None:
            await self._complete(_Gather(inode, stripe, start, length, trio.current_time()), wanted)
            return
        with batch:
            replies = await batch.wait(batch.began_s + self._options.hedge_s)
            if None in replies:
                gather = _Gather(inode, stripe, start, length, batch.began_s)
                gather.take_over(batch, replies, wanted)
                await self._complete(gather, wanted)

    def _batch_for(
        self, inode: int, stripe: types_pb2.Stripe, start: int, length: int, wanted: dict[int, memoryview]
    ) -> CallBatch | None:
        """Let the data threads fetch the wanted chunks, if all their disks will probably answer."""
        peers, disks = self._peers, list(stripe.disks)
        if not has_threads() or not length or not wanted:
            return None
        if any(peers.likely_down(disks[j]) or self._is_local(stripe, j, length) for j in wanted):
            return None
        request = get_request(inode, stripe, 0, start, length)
        each_s, all_s = self._options.chunk_read_s, self._options.deadline_s
        return batch_of_gets(peers.peer_of_disk, request, disks, wanted, timeout_s=each_s, longest_s=all_s)

    async def _complete(self, gather: _Gather, wanted: dict[int, memoryview]) -> None:
        """Fetch the wanted chunks that are missing, or decode them from others."""
        stripe, length = gather.stripe, gather.length
        try:
            try:
                await self._drive(gather, wanted)
            finally:
                for cancel in gather.running.values():
                    cancel()
            missing = [j for j in wanted if j not in gather.have]
            if missing and len(gather.have) < stripe.k:
                raise self._kind_of_failure(stripe, gather)(self._explain(stripe, gather))
            if missing:
                codec = get_codec(stripe.codec, stripe.k, stripe.m)
                decode = partial(codec.decode, gather.have, missing, [wanted[j] for j in missing])
                await compute_if_long(stripe.k * length, decode)
                for j in gather.slow.difference(gather.have):
                    self._peers.probe_node_of(stripe.disks[j])
        finally:
            gather.have.clear()
            for buffer in gather.scratch:
                self._pool.release(buffer)

    async def _drive(self, gather: _Gather, wanted: dict[int, memoryview]) -> None:
        """Start fetches until all wanted chunks, or any k chunks, have arrived, or none is left to fetch."""
        stripe, have, running = gather.stripe, gather.have, gather.running
        unasked = [j for j in wanted if j not in have and j not in running and j not in gather.problems]
        doubtful = {j for j in unasked if self._peers.likely_down(stripe.disks[j])}
        spare = [j for j in range(stripe.k + stripe.m) if j not in wanted]
        near = self._peers.near_disks
        spare.sort(key=lambda j: (self._peers.likely_down(stripe.disks[j]), stripe.disks[j] not in near))
        queue = [*spare, *sorted(doubtful)]

        def start(j: int) -> None:
            if (out := wanted.get(j)) is None:
                gather.scratch.append(self._pool.acquire(gather.length))
                out = memoryview(gather.scratch[-1])
            try:
                running[j] = self._start_fetch(gather, j, out)
            except WormError as error:
                gather.problems[j] = error

        for j in unasked:
            if j not in doubtful:
                start(j)
        hedge_at_s = gather.began_s + self._options.hedge_s
        is_first = True  # after a batch, its first wait may be over before it begins
        while not all(j in have for j in wanted) and len(have) < stripe.k:
            impaired = bool(doubtful or gather.problems)
            if impaired or (not is_first and trio.current_time() >= hedge_at_s):
                while queue and len(have) + len(running) < stripe.k:
                    start(queue.pop(0))
            if not running:
                return
            gather.is_plain = not (impaired or gather.slow)
            if impaired or not queue:
                hedge_at_s = max(hedge_at_s, trio.current_time() + self._options.hedge_s)
            is_first = False
            if await gather.changed.wait(hedge_at_s):
                continue
            if gather.is_plain and (due_s := self._hedge_due_s(gather, len(queue))) > trio.current_time():
                hedge_at_s = due_s
            else:  # slow, not failed: fetch other chunks, too
                gather.slow.update(running)
                while queue and len(have) + len(running.keys() - gather.slow) < stripe.k:
                    start(queue.pop(0))
                hedge_at_s = trio.current_time() + self._options.hedge_s

    def _hedge_due_s(self, gather: _Gather, spare_count: int) -> float:
        """Chunks are slow only beside the others. On a busy link all are late, and hedges add to that."""
        if len(gather.have) + spare_count < gather.stripe.k:  # the spare chunks could not end the wait
            return trio.current_time() + self._options.hedge_s
        return gather.began_s + 2 * gather.last_took_s

    def _start_fetch(self, gather: _Gather, chunk: int, out: memoryview) -> Cancel:
        inode, stripe, start = gather.inode, gather.stripe, gather.start
        each_s, all_s = self._options.chunk_read_s, self._options.deadline_s
        peers, local, disk = self._peers, self._local, stripe.disks[chunk]
        peer = peers.peer_of_disk(disk)
        done = partial(gather.note_ended, chunk, out)
        if local is None or not self._is_local(stripe, chunk, len(out)):
            request = get_request(inode, stripe, chunk, start, len(out))
            return start_get(peer, request, out, done, timeout_s=each_s, longest_s=all_s)
        key, path = ChunkKey(stripe.file or inode, stripe.stripe_id, chunk), peers.disk_paths[disk]

        async def read_locally() -> None:
            with trio.move_on_after(each_s):
                if await local.read(path, peers.cluster_id, key, out):
                    return
            await get_chunk(peer, inode, stripe, chunk, start, out, timeout_s=each_s, longest_s=all_s)

        return peer.start_task(read_locally, done)

    def _is_local(self, stripe: types_pb2.Stripe, chunk: int, length: int) -> bool:
        """Whether this process reads so many bytes of a chunk from its file, and not through the node."""
        if self._local is None or length != stripe.chunk_length_bytes:
            return False
        link = self._peers.connection_of_disk(disk := stripe.disks[chunk])
        return link is not None and link.opens_chunk_files and disk not in self._peers.spinning_disks

    def _kind_of_failure(self, stripe: types_pb2.Stripe, gather: _Gather) -> type[TooFewChunksError]:
        if any(isinstance(error, RefusedError) for error in gather.problems.values()):
            return ChunksRefusedError
        offline = sum(
            isinstance(error, UnavailableError) or stripe.disks[chunk] in self._peers.offline_disks
            for chunk, error in gather.problems.items()
        )
        if len(gather.have) + offline < stripe.k:
            return TooFewChunksError
        is_starting = any(
            type(each) is UnavailableError and each.is_reply for each in gather.problems.values()
        )
        return ChunksNotReadyError if is_starting else ChunksOfflineError

    def _explain(self, stripe: types_pb2.Stripe, gather: _Gather) -> str:
        causes = "; ".join(f"chunk {j}: {gather.problems[j].message}" for j in sorted(gather.problems))
        return (
            f"stripe {stripe.stripe_id}: {len(gather.have)} of the {stripe.k} chunks needed can be read "
            f"({causes}); bring the nodes or disks back"
        )


def chunk_parts(
    stripe: types_pb2.Stripe, start: int, end: int, out: memoryview
) -> Iterator[tuple[int, tuple[int, int], memoryview]]:
    """Split bytes [start, end) of the data chunks: each chunk, the range in it, and its part of `out`."""
    for part in split_range(start, end - start, stripe.chunk_length_bytes):
        yield part.index, (part.start_bytes, part.end_bytes), out[: part.length_bytes]
        out = out[part.length_bytes :]


def block_range(start: int, end: int, chunk_length: int) -> tuple[int, int]:
    """Widen [start, end) of a chunk to checksum block borders."""
    low = start // CHECKSUM_BLOCK_BYTES * CHECKSUM_BLOCK_BYTES
    high = -(-end // CHECKSUM_BLOCK_BYTES) * CHECKSUM_BLOCK_BYTES
    return low, min(high, chunk_length)
