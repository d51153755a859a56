"""Writes one stripe: encodes it and writes its k+m chunks in parallel; after a failure, to other disks.

A stripe is committed only after all its chunks are durable. When a disk fails during the write, the client
writes the whole stripe again, with a new id and without that disk. The stripe may then be narrower. So no
committed stripe lacks a chunk from the beginning.
"""

import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import nullcontext
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeAlias

import trio

from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.chunk_calls import batch_of_puts, payload_bytes, put_request, start_put
from wormfs.client.content.compressed_stripes import compress_stripe
from wormfs.client.content.computing import compute_if_long
from wormfs.client.content.deferred_flushes import Deferral
from wormfs.client.content.placements import Placements, Purpose
from wormfs.client.content.server_parity import ServerParity
from wormfs.client.content.stragglers import Stragglers, first_look_s
from wormfs.client.content.window import Convoy, Window
from wormfs.client.master.pack_files import PackKind
from wormfs.client.master.peers import PeerTable
from wormfs.client.master.session import ClientSession
from wormfs.client.options import ClientOptions
from wormfs.codec.checksums import block_checksums
from wormfs.codec.erasure import StripeCodec, get_codec
from wormfs.core.content.packs import PACK_INDEX
from wormfs.core.errors import (
    CapabilityError,
    InvalidError,
    NoSpaceError,
    NotPermittedError,
    NotSupportedError,
    RefusedError,
    StaleError,
    UnavailableError,
    WormError,
    WrongClusterError,
)
from wormfs.core.limits import CHUNK_ALIGNMENT_BYTES, STRIPE_WIDTH_MAX
from wormfs.core.model.encryption import encrypted_length_bytes
from wormfs.core.model.patches import OVERLAY_FIRST_INDEX
from wormfs.core.model.stripes import chunk_length_bytes
from wormfs.rpc.native_link import has_threads
from wormfs.rpc.peer import Peer
from wormfs.rpc.stream_client import CallReply, Cancel, Done
from wormfs.rpc.v1 import chunk_pb2, types_pb2
from wormfs.security.encryption import ShareKey, encrypt_stripe

log = logging.getLogger(__name__)

STRIPE_SLACK_BYTES = CHUNK_ALIGNMENT_BYTES * STRIPE_WIDTH_MAX
"""Space after a stripe's bytes in a buffer: k chunks, each rounded up, are a little longer."""
_FIRST_TRY_SHARE = 2 / 3
"""A chunk on a slow link may use so much of the deadline. The rest is for a try on other disks."""
_REFUSALS = (NotPermittedError, InvalidError, NotSupportedError, WrongClusterError)
Assemble: TypeAlias = Callable[[types_pb2.Stripe, list[chunk_pb2.PutChunkRequest]], Awaitable[bool]]
"""Has a node that holds a stripe's data make all its chunks durable. False: nothing was sent."""


@dataclass(slots=True)
class _Failures:
    disks: list[int] = field(default_factory=list)
    messages: list[str] = field(default_factory=list)
    full: list[int] = field(default_factory=list)  # those of `disks` that have no space
    refused: bool = False
    whole_s: float | None = None  # the time of a PutStripe that has failed, for which no disk is blamed
    refusals: int = 0  # errors of the kinds in _REFUSALS
    hosted: list[int] = field(default_factory=list)  # those of `disks` that are to be doubted
    tickets: dict[int, int] = field(default_factory=dict)  # by disk, of puts that are not durable yet

    def noting_ticket(self, disk: int, done: Done[Any]) -> Done[CallReply[chunk_pb2.PutChunkReply]]:
        def ended(result: CallReply[chunk_pb2.PutChunkReply] | WormError) -> None:
            if isinstance(result, CallReply) and result.message.ticket:
                self.tickets[disk] = result.message.ticket
            done(result)

        return ended


@dataclass(frozen=True, slots=True)
class _Attempt:
    """One try to put a stripe on the disks of its placement."""

    inode: int
    stripe: types_pb2.Stripe
    stripe_size_bytes: int
    key: ShareKey | None
    is_retry: bool  # its bytes have failed on other disks
    frees_space: bool  # it replaces at least as many bytes on its disks
    defers_flush: bool
    is_pack: bool = False  # the master waits for it only for a few seconds
    may_go_whole: bool = False  # to a server that makes the parity
    assemble: Assemble | None = None


def _encode(codec: StripeCodec, chunks: list[memoryview]) -> list[bytes]:
    """Compute the parity. Returns the checksums of all chunks, while the processor has these cached."""
    if codec.makes_copies:
        return [block_checksums(chunks[0])] * len(chunks)
    codec.complete(chunks)
    return [block_checksums(chunk) for chunk in chunks]


class StripeWriter:
    """Makes stripes durable on the cluster; the caller commits them to the metadata."""

    def __init__(
        self, peers: PeerTable, session: ClientSession, pool: BytesPool, options: ClientOptions
    ) -> None:
        self._peers = peers
        self._session = session
        self._link = session.link
        self._pool = pool
        self._options = options
        self._longest_s = _FIRST_TRY_SHARE * options.deadline_s
        self.window = Window(options.stores_in_flight, options.dirty_bytes, options.straggler_s / 4)
        self._server_parity = ServerParity(peers, options)
        self._convoy = Convoy(self.window, self._server_parity.backlog_bytes)
        self._placements = placements = Placements(peers, session)
        self.give_up, self.done_with = placements.give_up, placements.done_with
        self.done_with_packs = placements.done_with_packs
        self._stored_s: dict[int, float] = {}  # when each disk last stored a chunk

    async def store(
        self,
        inode: int,
        index: int,
        stripe_size_bytes: int,
        buffer: bytearray,
        length_bytes: int,
        key: ShareKey | None = None,
        deferral: Deferral | None = None,
    ) -> types_pb2.Stripe:
        """Encode the first `length_bytes` of `buffer` and put every chunk; return the record to commit.

        `key`: encrypt them first. If the file's settings say so, they are compressed before that.
        `deferral`: the stripe shares the flushes of its disks with others.

        `buffer` has STRIPE_SLACK_BYTES of space after the stripe. No other task may change the buffer
        meanwhile. Raises NoSpaceError, or UnavailableError when no placement could be written within the
        deadline.
        """
        return await self._session.outage.store(
            lambda: self._store(inode, inode, index, stripe_size_bytes, buffer, length_bytes, key, deferral)
        )

    async def store_pack(
        self,
        kind: PackKind,
        inode: int,
        buffer: bytearray,
        length_bytes: int,
        key: ShareKey | None,
        index: int = PACK_INDEX,
        assemble: Assemble | None = None,
    ) -> types_pb2.Stripe:
        """As `store`, placed as a pack. `inode`: one of its files, which the master need not know."""
        size_bytes = kind.stripe_size_bytes
        return await self._store(kind, inode, index, size_bytes, buffer, length_bytes, key, None, assemble)

    async def _store(
        self,
        purpose: Purpose,
        inode: int,
        index: int,
        stripe_size_bytes: int,
        buffer: bytearray,
        length_bytes: int,
        key: ShareKey | None,
        deferral: Deferral | None = None,
        assemble: Assemble | None = None,
    ) -> types_pb2.Stripe:
        deadline_s = trio.current_time() + self._options.deadline_s
        # Overlays are read in tiny pieces, and their bytes are compressed when they are compacted.
        may_compress = index < OVERLAY_FIRST_INDEX or isinstance(purpose, PackKind)
        suspects: dict[int, bool] = {}  # True: it was full
        pause_s, is_refused, may_go_whole = 0.0, True, True
        while True:
            stripe = await self._placements.take(deadline_s, purpose, inode, suspects, deferral)
            stripe.index = index
            stripe.length_bytes = stripe.valid_bytes = length_bytes
            compresses = may_compress and self._placements.compresses(purpose)
            put = self._put_compressed if compresses else self._put_payload
            frees_space = isinstance(purpose, PackKind) and bool(purpose.replaces)
            may_go_whole &= not frees_space
            attempt = _Attempt(
                inode,
                stripe,
                stripe_size_bytes,
                key,
                is_retry=bool(pause_s) and suspects.keys().isdisjoint(stripe.disks),
                frees_space=frees_space,
                defers_flush=deferral is not None and not deferral.written.is_set(),
                is_pack=isinstance(purpose, PackKind),
                may_go_whole=may_go_whole,
                assemble=assemble if may_go_whole else None,
            )
            try:
                run = partial(put, attempt, buffer)
                failures = await (self._put_deferred(run, attempt, deferral) if deferral else run())
            except trio.Cancelled:
                self._abandon(stripe, deferral)
                raise
            if not failures.disks:
                return stripe
            self._abandon(stripe, deferral)
            self._avoid(purpose, failures, suspects)
            log.warning(
                "stripe %d of inode %d is written again%s: %s",
                stripe.stripe_id,
                inode,
                "" if failures.refused else ", to other disks",
                "; ".join(failures.messages),
            )
            may_go_whole = False
            if failures.whole_s is not None:  # the usual tries begin only now
                deadline_s += failures.whole_s
                continue
            is_refused &= failures.refusals == len(failures.disks)
            if trio.current_time() + pause_s > deadline_s:  # else the next placement would time out
                # A hard mount waits out UnavailableError, but refusals in every attempt are no outage.
                other = WormError if is_refused and self._options.hard else UnavailableError
                kind = NoSpaceError if failures.full else other
                raise kind(f"a stripe of inode {inode} cannot be written: {failures.messages[0]}")
            await trio.sleep(pause_s)  # the second attempt, on other disks, follows at once
            pause_s = min(2 * pause_s or 0.05, 1.0)

    def _abandon(self, stripe: types_pb2.Stripe, deferral: Deferral | None) -> None:
        """A stripe that a delegated command names must stay: the master needs it if this mount dies."""
        if deferral is None or not (deferral.is_closed and deferral.stripe is stripe):
            self.give_up(stripe)

    async def _put_deferred(
        self, put: Callable[[], Awaitable[_Failures]], attempt: _Attempt, deferral: Deferral
    ) -> _Failures:
        """Put a stripe, and wait for a shared flush. After a failed flush, nothing is deferred."""
        if not attempt.defers_flush:
            # The window may be full of stripes whose allocation waits for the closed file's command.
            async with nullcontext() if deferral.is_closed else self.window:
                return await put()
        failures = await put()
        if not failures.disks:
            deferral.note_written(attempt.stripe)
            if failures.tickets:
                failures = await self._flush(attempt, deferral, failures.tickets)
        return failures

    async def _flush(self, attempt: _Attempt, deferral: Deferral, tickets: Mapping[int, int]) -> _Failures:
        batch, failures = await deferral.flushes.join(deferral, tickets), _Failures()

        def flushed(index: int, done: Done[Any]) -> Cancel | None:
            def ended(error: WormError | None) -> None:
                failures.refused |= isinstance(error, StaleError)  # the node has restarted; its disk is sound
                done(error)

            if (disk := attempt.stripe.disks[index]) in tickets:
                return batch.watch(disk, ended)
            done(None)
            return None

        await self._for_each_chunk(attempt, flushed, failures, trio.current_time(), {})
        if failures.disks:
            deferral.hurry()
        return failures

    def _avoid(self, purpose: Purpose, failures: _Failures, suspects: dict[int, bool]) -> None:
        """Learn from a failure. Disks that refuse are sound: placements from long ago cannot be used."""
        for disk in failures.hosted:
            self._placements.doubts.note(disk, self._peers.owner_of_disk(disk), trio.current_time())
        for disk in failures.hosted if failures.refused else failures.disks:
            suspects[disk] = disk in failures.full
        self._placements.give_back(
            purpose
        )  # so the next try asks the master, which then deletes the abandoned chunks

    async def _put_compressed(self, attempt: _Attempt, buffer: bytearray) -> _Failures:
        """Put the stripe compressed, or as it is if that saves too little."""
        stripe = attempt.stripe
        out = self._pool.acquire(attempt.stripe_size_bytes + STRIPE_SLACK_BYTES)
        data = memoryview(buffer)[: stripe.length_bytes]
        stripe.compressed_bytes = await compress_stripe(data, memoryview(out))
        failures = await self._put_payload(attempt, out if stripe.compressed_bytes else buffer)
        self._pool.release(out)
        return failures

    async def _put_payload(self, attempt: _Attempt, payload: bytearray) -> _Failures:
        stripe, key = attempt.stripe, attempt.key
        if key is None:
            stripe.chunk_length_bytes = chunk_length_bytes(payload_bytes(stripe), stripe.k)
            return await self._put_all(attempt, payload)
        encrypted = await self._encrypt(attempt, payload, key)
        failures = await self._put_all(attempt, encrypted)
        self._pool.release(encrypted)
        return failures

    def _buffer_for(self, attempt: _Attempt, length_bytes: int) -> bytearray:
        """A buffer of at least this length."""
        repeats = payload_bytes(attempt.stripe) == attempt.stripe_size_bytes
        return (self._pool.acquire if repeats else self._pool.acquire_at_least)(length_bytes)

    async def _encrypt(self, attempt: _Attempt, buffer: bytearray, key: ShareKey) -> bytearray:
        """Encrypt a stripe into another buffer, and note in its record how."""
        stripe = attempt.stripe
        length, parts = payload_bytes(stripe), stripe.k
        plain_bytes = parts * chunk_length_bytes(length, parts)
        stripe.chunk_length_bytes = encrypted_length_bytes(plain_bytes // parts)
        buffer[length:plain_bytes] = bytes(plain_bytes - length)
        encrypted_bytes = parts * stripe.chunk_length_bytes
        encrypted = self._buffer_for(attempt, encrypted_bytes)
        with memoryview(buffer)[:plain_bytes] as data, memoryview(encrypted)[:encrypted_bytes] as out:
            encryption = await compute_if_long(length, partial(encrypt_stripe, key, data, length, parts, out))
        stripe.seal = encryption.pack()
        return encrypted

    async def _put_all(self, attempt: _Attempt, buffer: bytearray) -> _Failures:
        stripe, size_bytes = attempt.stripe, attempt.stripe_size_bytes
        data_end = stripe.k * stripe.chunk_length_bytes
        if not stripe.seal:
            buffer[payload_bytes(stripe) : data_end] = bytes(data_end - payload_bytes(stripe))
        view = memoryview(buffer)[:data_end]
        codec = get_codec(stripe.codec, stripe.k, stripe.m)
        parity_buffer = self._buffer_for(attempt, codec.parity_bytes(data_end))
        parity = memoryview(parity_buffer)
        chunks = codec.chunks_in(view, parity)

        failures, encode = _Failures(), partial(compute_if_long, data_end, partial(_encode, codec, chunks))
        in_threads = (
            has_threads() and not attempt.assemble and (codec.encoder or codec.makes_copies or not codec.m)
        )
        checksums = None if in_threads else await encode()  # before the wait, so stripes leave in order
        async with self._convoy.joined(size_bytes) if stripe.length_bytes == size_bytes else nullcontext():
            is_long = 2 * stripe.length_bytes > size_bytes
            server = self._server_parity.server_for(stripe) if is_long and attempt.may_go_whole else None
            if server or checksums or not await self._put_in_threads(attempt, codec, chunks, failures):
                checksums = checksums or await encode()
                puts = [self._request(attempt, index, each) for index, each in enumerate(checksums)]
                if not await self._put_whole(attempt, server, puts, view, failures):
                    await self._put_each(attempt, puts, chunks, failures)
        chunks.clear()
        parity.release()
        view.release()
        self._pool.release(parity_buffer)
        return failures

    def _request(self, attempt: _Attempt, index: int, checksums: bytes) -> chunk_pb2.PutChunkRequest:
        cluster_id = self._link.cluster_id
        request = put_request(attempt.inode, attempt.stripe, index, cluster_id, attempt.stripe_size_bytes)
        request.checksums, request.frees_space = checksums, attempt.frees_space
        request.defer_flush = attempt.defers_flush
        return request

    async def _put_in_threads(
        self, attempt: _Attempt, codec: StripeCodec, chunks: list[memoryview], failures: _Failures
    ) -> bool:
        """Let the data threads encode the stripe and put its chunks. False: nothing was sent."""
        disks, peers = list(attempt.stripe.disks), self._peers
        if not all(map(peers.knows_disk, disks)):
            return False
        request, limit_s = self._request(attempt, 0, b""), self._options.chunk_write_s
        batch = batch_of_puts(
            peers.peer_of_disk,
            request,
            disks,
            chunks,
            codec.encoder,
            timeout_s=limit_s,
            longest_s=self._longest_s,
        )
        if batch is None:
            return False

        def take_over(index: int, done: Done[Any]) -> Cancel:
            return batch.take_over(index, failures.noting_ticket(disks[index], done))

        with batch:
            stored_s: dict[int, float] = {}
            replies = await batch.wait(first_look_s(batch.began_s, self._straggler_s(attempt)))
            for disk, reply in zip(disks, replies, strict=True):
                if reply is not None:
                    stored_s[disk] = batch.began_s + reply[1]
                    self._stored_s[disk] = max(stored_s[disk], self._stored_s.get(disk, 0.0))
                    if ticket := chunk_pb2.PutChunkReply.FromString(reply[0]).ticket:
                        failures.tickets[disk] = ticket
            if None in replies:
                await self._for_each_chunk(attempt, take_over, failures, batch.began_s, stored_s)
        return True

    async def _put_each(
        self,
        attempt: _Attempt,
        puts: list[chunk_pb2.PutChunkRequest],
        chunks: list[memoryview],
        failures: _Failures,
    ) -> None:
        def put(index: int, done: Done[Any]) -> Cancel:
            return start_put(
                self._peers.peer_of_disk(puts[index].disk),
                attempt.stripe,
                puts[index],
                chunks[index],
                failures.noting_ticket(puts[index].disk, done),
                timeout_s=self._options.chunk_write_s,
                longest_s=self._longest_s,
            )

        await self._for_each_chunk(attempt, put, failures, trio.current_time(), {})

    async def _put_whole(
        self,
        attempt: _Attempt,
        server: Peer | None,
        puts: list[chunk_pb2.PutChunkRequest],
        data: memoryview,
        failures: _Failures,
    ) -> bool:
        """Have the node that holds the data make the parity, or else `server`. False: nothing was sent."""
        began_s = trio.current_time()
        try:
            if attempt.assemble is None or not await attempt.assemble(attempt.stripe, puts):
                if server is None:
                    return False
                failures.tickets = await self._server_parity.put(
                    server, puts, data, self._longest_s, is_urgent=attempt.is_pack
                )
        except WormError as error:
            failures.disks, failures.refused = list(attempt.stripe.disks), True
            failures.whole_s = trio.current_time() - began_s
            failures.messages.append(f"the server that was to make its parity failed: {error.message}")
        else:
            self._stored_s.update(dict.fromkeys(attempt.stripe.disks, trio.current_time()))
        return True

    def _straggler_s(self, attempt: _Attempt) -> float:
        """A stripe that is written again may meet further disks that hang, and the waits add up."""
        return self._options.straggler_s / (2 if attempt.is_retry else 1)

    async def _for_each_chunk(
        self,
        attempt: _Attempt,
        start: Callable[[int, Done[Any]], Cancel | None],
        failures: _Failures,
        began_s: float,
        done_s: Mapping[int, float],
    ) -> None:
        """Start a step for each chunk, wait, and note the disks that fail or fall behind.

        `done_s`: the disks for which the step has succeeded already, and when.
        """
        stripe, needed = attempt.stripe, self._placements.needed
        stragglers = Stragglers(
            stripe, self._peers, self._straggler_s(attempt), self._stored_s, needed, began_s
        )
        for disk in sorted(done_s, key=done_s.__getitem__):
            stragglers.note_ended(disk, done_s[disk], is_durable=True)
        cancels: dict[int, Cancel | None] = {}
        await trio.lowlevel.checkpoint_if_cancelled()
        try:
            for index, disk in enumerate(stripe.disks):
                if disk in done_s:
                    continue
                done = partial(self._note_ended, stripe, disk, failures, stragglers)
                try:
                    cancels[disk] = start(index, done)
                except WormError as error:
                    done(error)
            await stragglers.wait()
        finally:
            for disk in stragglers.waiting:
                if cancel := cancels.get(disk):
                    cancel()
        for disk in stragglers.waiting:
            self._peers.note_late(disk)
            failures.disks.append(disk)
            if self._peers.owner_of_disk(disk):
                failures.hosted.append(disk)
            failures.messages.append(f"disk {disk}: {stragglers.grace_s:.2g} s behind the other disks")

    def _note_ended(
        self, stripe: types_pb2.Stripe, disk: int, failures: _Failures, stragglers: Stragglers, result: object
    ) -> None:
        if isinstance(result, WormError):
            stragglers.note_ended(disk, trio.current_time(), is_durable=False)
            if isinstance(result, UnavailableError) and stragglers.waited_s > self._options.hedge_s:
                self._peers.note_late(disk)
            failures.disks.append(disk)
            failures.messages.append(f"disk {disk}: {result.message}")
            failures.full += [disk] if isinstance(result, NoSpaceError) else []
            failures.refusals += isinstance(result, _REFUSALS)
            is_excused = isinstance(result, CapabilityError) and self._placements.doubts.excuses(
                trio.current_time()
            )
            if stripe.seal and self._peers.owner_of_disk(disk) and not is_excused:
                failures.hosted.append(disk)
            elif isinstance(result, RefusedError):
                failures.refused = True
        else:
            now_s = self._stored_s[disk] = trio.current_time()
            stragglers.note_ended(disk, now_s, is_durable=True)
