"""Finds equal stripes, and lets their files share one of them (docs/use/space.md).

The master reads each stripe once, and notes a hash of it in the metadata. No client supplies a hash, and a
hash decides nothing: before a merge the master compares all bytes, and checks every chunk that stays.

A file's tail in a pack has no fingerprint in the metadata. A job hashes it as if it were a stripe.
If an equal stripe or tail is known, the tail gets a stripe of its own, which is then merged as any other.
"""

import hashlib
import logging
from collections.abc import AsyncIterable, Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Self

import xxhash

from wormfs.client.content.stripe_content import whole_bytes
from wormfs.client.filesystem import FileSystem
from wormfs.core.content.compaction import read_page
from wormfs.core.content.dedup import (
    PackedTail,
    decide_note_hash,
    find_stripe,
    has_twin,
    is_as_safe,
    is_candidate,
    packed_tail,
    twins_of,
)
from wormfs.core.errors import DataLossError, NoKeyError, NoSpaceError, NotFoundError, StaleError, WormError
from wormfs.core.features import Feature
from wormfs.core.layout.compaction import MoveTarget, Page
from wormfs.core.layout.owners import is_in_snapshot
from wormfs.core.limits import NUMBER_MAX, ROOT_INODE
from wormfs.core.lru import LruDict
from wormfs.core.model.encryption import Encryption
from wormfs.core.model.jobs import Job
from wormfs.core.model.patches import overlay_index, page_of
from wormfs.core.model.records import FileStripe, Inode, Span
from wormfs.core.namespace.changes import existing_inode
from wormfs.master.nodes import Nodes
from wormfs.master.placing import DiskSupply, disk_supply
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.convert import stripe_message
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import metadata_pb2
from wormfs.system.worker import Seconds, Worker, item, seconds_of
from wormfs.workers.compactor.moves import ContentMove, read_pack
from wormfs.workers.compactor.planner import forced_moves, moves_of_page, would_decrypt
from wormfs.workers.compactor.rewriter import carry_out
from wormfs.workers.space_work import FILES_AT_ONCE, Connect, EndedError, FilesBelow, Shift, SpaceWork
from wormfs.workers.stripe_copier import StripeCopier
from wormfs.workers.tally import JobTally

log = logging.getLogger(__name__)

STRIPES_AT_ONCE = 200
TAILS_MAX = 250_000
"""The master remembers the hashes of so many tails in packs."""


class _FilesWithDedup:
    """`async for inodes in _FilesWithDedup(machine)`: all files whose setting `dedup` is on."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._after = 0

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> list[int]:
        found = self._machine.read(lambda state: state.space_settings.dedup_files(self._after, FILES_AT_ONCE))
        if not found:
            raise StopAsyncIteration
        self._after = found[-1]
        return found


def _needing_work(state: SqliteState, inode: int, first: int, cold_ns: int) -> tuple[list[FileStripe], int]:
    """Stripes of a file without a fingerprint, or with one that others have. Also the next index; 0: none."""
    row, notes = state.inodes.get(inode), state.stripe_notes
    if row is None or not row.nlink or row.ctime_ns > cold_ns or is_in_snapshot(inode):
        return [], 0
    stripes = list(state.content.stripes_from(inode, first, STRIPES_AT_ONCE, NUMBER_MAX))
    found = [
        FileStripe(inode, stripe)
        for stripe in filter(is_candidate, stripes)
        if (noted := notes.fingerprint(stripe.stripe_id)) is None
        or len(notes.with_digest(noted.digest, 2)) > 1
    ]
    return found, stripes[-1].index + 1 if len(stripes) == STRIPES_AT_ONCE else 0


def _next_overlaid(state: SqliteState, inode: int, first: int) -> tuple[Inode, int, Page] | None:
    """A file's next page with an overlay, from the number `first` on."""
    overlay = next(state.content.stripes_from(inode, overlay_index(first, 1), 1, NUMBER_MAX), None)
    row = state.inodes.get(inode)
    if overlay is None or row is None or is_in_snapshot(inode) or would_decrypt(state, row):
        return None
    return row, page_of(overlay.index), read_page(state, row, page_of(overlay.index))


async def _content(fs: FileSystem, each: FileStripe) -> bytearray:
    """All bytes that were written into a stripe, also those that this owner has cut off. DataLossError."""
    message = stripe_message(each.stripe)
    data = bytearray(whole_bytes(message))
    with memoryview(data) as out:
        await fs.stripe_content.read_whole(each.inode, message, out)
    return data[: message.length_bytes] if len(data) > message.length_bytes else data


async def _digest(fs: FileSystem, each: FileStripe, data: bytes | bytearray) -> bytes:
    """The hash of a stripe. If it is encrypted, the hash needs the key: else it would confirm guesses."""
    digest = xxhash.xxh3_128_digest(data)
    if not each.stripe.encryption:
        return digest
    key = await fs.keys.key(Encryption.unpack(each.stripe.encryption).key)
    return hashlib.blake2b(digest, key=key.secret, person=b"wormfs dedup", digest_size=len(digest)).digest()


class Dedup:
    """The worker that stores equal stripes once."""

    def __init__(
        self, machine: Machine, nodes: Nodes, master: MasterService, copier: StripeCopier, connect: Connect
    ) -> None:
        self._space = SpaceWork(machine, nodes, master, connect)
        self._machine, self._nodes, self._master = machine, nodes, master
        self._copier = copier
        self._tails = LruDict[tuple[bytes, int, int], PackedTail](TAILS_MAX)  # by digest, share and policy

    async def work(self, job: Job, tally: JobTally, goes_on: Callable[[], bool]) -> None:
        """Do a job: look at all stripes below its path."""
        top = job.inode or ROOT_INODE
        counted: set[int] = set()

        async def count(each: FileStripe, _: Shift) -> None:
            if each.stripe.stripe_id not in counted:
                tally.left_bytes += each.stripe.length_bytes
                counted.update([each.stripe.stripe_id] if each.stripe.file else [])

        async def count_tail(tail: PackedTail, _: Shift) -> None:
            tally.left_bytes += tail.length_bytes

        async with self._space.shift(tally, goes_on) as work:
            tally.left_bytes = 0
            async for inodes in FilesBelow(self._machine, top):
                for inode in inodes:
                    with item(f"inode {inode}", passes=(WormError, EndedError)):
                        await self._merge_overlays(inode, work)
                await work.rest()
            for do in ((count, count_tail), (self._dedup, self._dedup_tail)):
                await self._go_through(FilesBelow(self._machine, top), NUMBER_MAX, work, *do)

    async def _merge_overlays(self, inode: int, work: Shift) -> None:
        """Give the ranges stripes that compaction gives them in a file with the setting `dedup`."""
        number = 0
        while inode not in self._master.leases.writers and (
            found := self._machine.read(partial(_next_overlaid, inode=inode, first=number))
        ):
            row, number, page = found
            for move in await moves_of_page(self._machine, row, page._replace(dedups=True)):
                if move.target is MoveTarget.STRIPE:
                    with suppress(NoSpaceError):  # merging the other stripes needs no space
                        await self._carry_out(move, work)
                    await work.rest()
            number += 1

    async def _carry_out(self, move: ContentMove, work: Shift) -> None:
        if disk_supply(self._machine, self._nodes, move.kind.policy, move.kind.share) is not DiskSupply.WEAK:
            await carry_out([move], work)

    async def run(self, after_s: Seconds) -> None:
        """Look at files with `dedup: on` that have not changed for `after_s`, until no longer master."""
        worker = Worker("dedup", "stores equal stripes once", log)
        await worker.run(lambda: self.look(seconds_of(after_s)), after_s, share=0.5)

    async def look(self, after_s: float) -> None:
        """One pass of `run`."""
        cold_ns = self._machine.now_ns() - int(after_s * 1e9)
        async with self._space.shift(gently=True) as work:
            await self._go_through(_FilesWithDedup(self._machine), cold_ns, work, self._dedup)

    async def _go_through(
        self,
        files: AsyncIterable[list[int]],
        cold_ns: int,
        work: Shift,
        do: Callable[[FileStripe, Shift], Awaitable[None]],
        do_tail: Callable[[PackedTail, Shift], Awaitable[None]] | None = None,
    ) -> None:
        async for inodes in files:
            for inode in inodes:
                first = 0
                with item(f"inode {inode}", passes=(WormError, EndedError)):
                    while inode not in self._master.leases.writers:
                        found, first = self._machine.read(
                            partial(_needing_work, inode=inode, first=first, cold_ns=cold_ns)
                        )
                        for each in found:
                            await do(each, work)
                        if not first:
                            if do_tail and (tail := self._tail(inode)):
                                await do_tail(tail, work)
                            break
                        await work.rest()
            await work.rest()

    def _now(self, each: FileStripe) -> FileStripe | None:
        inode, stripe = each
        return self._machine.read(lambda state: find_stripe(state, inode, stripe.index, stripe.stripe_id))

    async def _dedup(self, seen: FileStripe, work: Shift) -> None:
        await self._share(seen, work)
        work.advance(seen.stripe.length_bytes)
        await work.rest()

    async def _dedup_tail(self, tail: PackedTail, work: Shift) -> None:
        """If bytes in a pack seem to have a twin, give both a stripe, and merge these."""
        self._master.formats.require(Feature.SPACE_SAVING)
        fs = await work.client()
        try:
            row = self._machine.read(lambda state: existing_inode(state, tail.inode))
            if not self._machine.read(lambda state: would_decrypt(state, row)):
                spans, now = [Span(tail.offset_bytes, tail.length_bytes)], partial(self._tail, tail.inode)
                for data in await read_pack(work, row, tail.pack, spans, lambda: now() == tail):
                    digest = await _digest(fs, FileStripe(tail.inode, tail.pack), data)
                    for each in self._with_twin(tail, row, digest):
                        await self._unpack(each, work)
        except NotFoundError, StaleError:
            pass  # a program removed or changed the file
        except (DataLossError, NoKeyError, NoSpaceError) as error:  # merging stripes needs no space
            work.skip(tail.inode, error.message)
        work.advance(tail.length_bytes)
        await work.rest()

    def _tail(self, inode: int) -> PackedTail | None:
        return self._machine.read(lambda state: packed_tail(state, inode))

    def _with_twin(self, tail: PackedTail, row: Inode, digest: bytes) -> list[PackedTail]:
        """The tails that should get stripes now."""
        key = digest, row.share, row.policy
        if self._machine.read(lambda state: has_twin(state, row, digest)):
            return [tail]
        seen = self._tails.get(key)
        now = seen and self._tail(seen.inode)
        if seen and now and now.change == seen.change and now.place != tail.place:  # copies share their place
            return [now, tail]
        self._tails.put(key, tail)
        return []

    async def _unpack(self, tail: PackedTail, work: Shift) -> None:
        row = self._machine.read(lambda state: existing_inode(state, tail.inode))
        for move in self._machine.read(lambda s: forced_moves(s, row, [tail.range_index], as_stripes=True)):
            await self._carry_out(move, work)
        if stripe := self._machine.read(lambda state: state.content.stripe(tail.inode, tail.range_index)):
            await self._share(FileStripe(tail.inode, stripe), work)

    async def _share(self, seen: FileStripe, work: Shift) -> None:
        """Take a stripe's fingerprint, and merge the stripe with an equal one if there is one."""
        each = self._now(seen)
        if each is None:
            return
        self._master.formats.require(Feature.SPACE_SAVING)
        noted = self._machine.read(lambda state: state.stripe_notes.fingerprint(each.stripe.stripe_id))
        data = None
        if noted is not None:
            digest = noted.digest
        elif data := await self._read(each, work):
            digest = await _digest(await work.client(), each, data)
            self._machine.change(lambda state: decide_note_hash(state, each, digest))
        else:
            return
        for twin in self._machine.read(lambda state: twins_of(state, each, digest)):
            pairs = [pair for pair in ((twin, each), (each, twin)) if self._is_as_safe(*pair)]
            pairs.sort(key=lambda pair: pair[0].stripe.chunk_length_bytes)  # one may be compressed
            if (
                pairs
                and (data := data or await self._read(each, work))
                and data == await self._read(twin, work)
            ):
                await self._merge(pairs)
                break

    async def _read(self, each: FileStripe, work: Shift) -> bytearray | None:
        try:
            return await _content(await work.client(), each)
        except (DataLossError, NoKeyError) as error:
            if self._now(each) == each:  # else the collector has deleted old chunks
                work.skip(each.inode, error.message)
            return None

    def _is_as_safe(self, kept: FileStripe, freed: FileStripe) -> bool:
        unchecked = self._master.delegated_queues.unflushed.places()
        if any(each.stripe_id == kept.stripe.stripe_id for each in unchecked):
            return False
        disks = {*kept.stripe.disks, *freed.stripe.disks}
        unsound = {disk for disk in disks if not self._nodes.is_online(disk)} | self._nodes.drained
        topology = self._machine.cluster.topology()
        return all(
            is_as_safe(kept.stripe, freed.stripe, unsound, domain_of)
            for domain_of in (topology.server_of_disk, topology.zone_of_disk, topology.drive_of)
        )

    async def _merge(self, pairs: list[tuple[FileStripe, FileStripe]]) -> None:
        """Merge two equal stripes. `pairs`: the choices (kept, freed), the better one first."""
        for kept, freed in pairs:
            problem = await self._copier.check(*kept)
            if not problem:
                await self._master.merge_stripes(
                    metadata_pb2.MergeStripesRequest(
                        inode=freed.inode,
                        freed=stripe_message(freed.stripe),
                        source=kept.inode,
                        kept=stripe_message(kept.stripe),
                    )
                )
                return
            log.info("dedup does not keep stripe %d: %s", kept.stripe.stripe_id, problem)
