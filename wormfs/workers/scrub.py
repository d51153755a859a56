"""Scrub: finds rot before it is needed. All chunks that the metadata names must be on their disks, and sound.

It goes through the stripes in order and asks each disk for its chunks of a page: their headers, or with a
deep scrub every byte. A parity scrub fetches the chunks, and compares them.
Repair rebuilds what is missing or damaged; then the scrub reports it, with disk and
file. At the end fsck looks for chunks that nobody needs. The next master goes on where the scrub stopped.

A writer with bad memory or a bug can store a wrong chunk with right checksums. Only the other chunks show it.
"""

import logging
from collections.abc import Callable, Sequence
from contextlib import aclosing
from functools import partial
from typing import NamedTuple

import trio

from wormfs.client.content.chunk_calls import get_chunk
from wormfs.codec.erasure import find_misfits, get_codec
from wormfs.core.errors import ChunkError, NotFoundError, ProtocolError, WormError
from wormfs.core.layout.owners import chunk_key
from wormfs.core.model.jobs import Job, JobKind
from wormfs.core.model.records import FileStripe
from wormfs.core.pacing import rest_s
from wormfs.core.placement.loss import is_lost
from wormfs.core.types import ChunkKey
from wormfs.master.links import NodeLinks
from wormfs.master.nodes import Nodes
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.convert import stripe_message
from wormfs.rpc.chunk_ids import id_from, key_from
from wormfs.rpc.methods import CHUNKS_CHECK_CHUNKS, CHUNKS_DELETE_CHUNKS, REPLICATION_SCRUB_METADATA
from wormfs.rpc.v1 import chunk_pb2
from wormfs.rpc.v1.cluster_pb2 import FsckReply, FsckRequest
from wormfs.rpc.v1.replication_pb2 import ScrubMetadataRequest
from wormfs.store.buffer_pool import BufferPool
from wormfs.system.scratch import ScratchError
from wormfs.system.worker import item
from wormfs.workers.fsck import Fsck
from wormfs.workers.name_walk import paths_of, shown, unnamed
from wormfs.workers.repair import Repair
from wormfs.workers.space_work import FilesBelow
from wormfs.workers.stripe_copier import StripeCopier
from wormfs.workers.tally import JobTally
from wormfs.workers.walk import PAGE, Page, StripeWalk

TIMEOUT_S = 60.0
MISFIT = "its checksums are right, but it does not fit the other chunks of its stripe"
BATCH = 1000
DEEP_BATCH = 16
"""Chunks that a disk is asked for at once; a deep scrub reads a few MiB each time."""
FOUND_MAX = 100
_CONTRADICT = (
    "contradict each other, and none could be singled out and replaced: compare the file with its original"
)
_SEEN_BEFORE = {"missing-chunk", "damaged-chunk", "offline-disk", "accepted"}
"""Problems that fsck reports again: the scrub has them already, fsck passes new damage to repair."""
SCRUB_S = 3600.0
"""A state of many GiB on a spinning disk."""
log = logging.getLogger(__name__)


class ParityResult(NamedTuple):
    """The result for a stripe. The keys are indexes of chunks, the values say why."""

    bad: dict[int, str]  # missing, damaged, or deleted because they did not fit
    unchecked: dict[int, str]
    contradicts: bool  # the chunks do not fit together, and the wrong one is not known or not deleted
    users_bytes_s: int


class ParityCheck:
    """Compares the parity of stripes with their data."""

    def __init__(self, machine: Machine, nodes: Nodes, links: NodeLinks, copier: StripeCopier) -> None:
        self._copier = copier
        self._machine = machine
        self._nodes = nodes
        self._links = links
        self._pool = BufferPool()

    async def check(self, each: FileStripe) -> ParityResult:
        """Read all chunks. One that is known to be wrong is deleted; the caller has it rebuilt.

        Marking it would not do: its checksums are right, so readers, repair and the mover would still use it.
        """
        stripe = each.stripe
        length, width = stripe.chunk_length_bytes, len(stripe.disks)
        have: dict[int, memoryview] = {}
        found = ParityResult({}, {}, False, 0)
        users_bytes_s = [0]
        message = stripe_message(stripe)

        async def get(index: int, out: memoryview) -> None:
            try:
                peer = self._links.of_disk(stripe.disks[index])
                reply = await get_chunk(
                    peer, each.inode, message, index, 0, out, timeout_s=TIMEOUT_S, upkeep=True
                )
            except WormError as error:
                is_bad = isinstance(error, ChunkError | NotFoundError)
                (found.bad if is_bad else found.unchecked)[index] = error.message
            else:
                have[index] = out
                users_bytes_s.append(reply.users_bytes_s)

        buffer = self._pool.acquire(width * length)
        try:
            async with trio.open_nursery() as nursery:
                for index, disk in enumerate(stripe.disks):
                    if self._nodes.is_online(disk):
                        nursery.start_soon(get, index, buffer.data[index * length : (index + 1) * length])
                    else:
                        found.unchecked[index] = "it is offline"
            misfits: tuple[int, ...] | None = ()
            if len(have) > stripe.k:
                codec = get_codec(stripe.codec, stripe.k, stripe.m)
                misfits = await trio.to_thread.run_sync(find_misfits, codec, have)
        finally:
            (buffer.release if len(have) == width else buffer.disown)()
        if misfits != () and self._links.has_hosted(stripe.disks):  # two hosts can make a third look wrong
            misfits = await self._forged(each)
        deleted = [
            index
            for index in misfits or ()
            # A host may keep its chunk: decryption shows everybody that it is forged.
            if await self._delete(each, index) or self._links.has_hosted([stripe.disks[index]])
        ]
        found.bad.update(dict.fromkeys(deleted, MISFIT))
        contradicts = misfits is None or len(deleted) < len(misfits)
        return found._replace(
            contradicts=contradicts and self._machine.content.is_owned(each), users_bytes_s=max(users_bytes_s)
        )

    async def _forged(self, each: FileStripe) -> tuple[int, ...] | None:
        try:
            return tuple((await self._copier.read_true(*each, self._nodes.offline())).forged)
        except WormError:
            return None

    async def _delete(self, each: FileStripe, index: int) -> bool:
        """Delete a chunk, unless it has moved since it was read: a rebuilt chunk may be in its place."""
        key = chunk_key(each.inode, each.stripe, index)
        await self._machine.log.confirm()
        now = self._machine.content.stripe_by_id(key.file, key.stripe_id, each.stripe.index)
        if now is None or now.disks[index] != each.stripe.disks[index]:
            return False
        request = chunk_pb2.DeleteChunksRequest(disk=now.disks[index], chunks=[id_from(key)])
        try:
            peer = self._links.of_disk(request.disk)
            reply = await peer.call(CHUNKS_DELETE_CHUNKS, request, timeout_s=TIMEOUT_S)
        except WormError:
            return False
        return not reply.message.failed


class _ExpectedChunk(NamedTuple):
    """A chunk that must be there."""

    length_bytes: int
    inode: int  # of a file that needs it
    stripe_index: int  # in this file


class _Damage(NamedTuple):
    disk: int
    key: ChunkKey
    wanted: _ExpectedChunk
    problem: str


class Scrub:
    """Does scrubs for Jobs."""

    def __init__(self, machine: Machine, nodes: Nodes, links: NodeLinks, repair: Repair) -> None:
        self._machine = machine
        self._nodes = nodes
        self._links = links
        self._repair = repair
        self._parity = ParityCheck(machine, nodes, links, repair.mover.copier)

    async def work(self, job: Job, tally: JobTally, save: Callable[[], bool]) -> None:
        """Check everything once. `save` is called after each page; False: the job was cancelled.

        Raises UnavailableError, NotMasterError.
        """
        if job.inode:
            async for inodes in FilesBelow(self._machine, job.inode):
                for inode in inodes:
                    if not await self._check_file(inode, job, tally, save):
                        return
            return
        total_bytes = sum(self._repair.used_bytes.values())
        tally.left_bytes = max(0, total_bytes - tally.done_bytes)
        async for page in StripeWalk(self._machine, after=tally.cursor):
            await self._check_or_skip(page, job, tally)
            if page:
                tally.cursor = page[-1].inode, page[-1].stripe.index
            if not save():
                return
        for found in await scrub_metadata(self._nodes, self._links) if job.deep else ():
            self._add(tally, f"{found.kind}: {found.problem}")
        try:
            await self._compare(tally)
        except ScratchError as error:  # a paused job would list all disks again and again
            self._add(tally, f"the disks were not searched for leftover chunks: {error.message}")

    async def _check_file(self, inode: int, job: Job, tally: JobTally, save: Callable[[], bool]) -> bool:
        """False: the job was cancelled."""
        index = 0
        while save():
            await trio.lowlevel.checkpoint()
            if not (stripes := self._machine.content.file_stripes(inode, index, PAGE)):
                return True
            await self._check_or_skip([FileStripe(inode, stripe) for stripe in stripes], job, tally)
            index = stripes[-1].index + 1
        return False

    async def _check_or_skip(self, page: Page, job: Job, tally: JobTally) -> None:
        what = f"the page of stripes that begins at inode {page[0].inode if page else 0}"
        with item(what, passes=(WormError,)):
            await self._check(page, job, tally)
            return
        if len(tally.found) < FOUND_MAX:
            tally.found += (f"{what} was not checked: `wormfs workers` shows the error",)

    async def _check(self, page: Page, job: Job, tally: JobTally) -> None:
        """Check a page of stripes, and have repair rebuild what is wrong with them."""
        registered = self._machine.cluster.topology().places
        page = [each for each in page if not is_lost(each.stripe, registered)]
        if job.kind == JobKind.PARITY:
            await self._check_parity(page, job, tally)
            return
        wanted: dict[int, dict[ChunkKey, _ExpectedChunk]] = {}  # by disk
        for inode, stripe in page:
            for index, disk in enumerate(stripe.disks):
                if not self._nodes.is_online(disk):
                    self._skip(tally, disk, "it is offline")
                    continue
                chunk = _ExpectedChunk(stripe.chunk_length_bytes, inode, stripe.index)
                wanted.setdefault(disk, {})[chunk_key(inode, stripe, index)] = chunk
        damaged: list[_Damage] = []
        async with trio.open_nursery() as nursery:
            for disk, chunks in wanted.items():
                check = partial(self._check_disk, deep=job.deep, at_once=len(wanted))
                nursery.start_soon(check, disk, chunks, tally, damaged)
        if damaged:
            await self._report([each for each in damaged if self._is_needed(each)], tally)

    async def _check_parity(self, page: Page, job: Job, tally: JobTally) -> None:
        """Stripe by stripe. A stripe whose chunks contradict each other is reported, and not rebuilt."""
        damaged: list[_Damage] = []
        contradicting: list[FileStripe] = []
        for each in page:
            if not any(other.number == job.number and other.runs for other in self._machine.jobs()):
                break
            inode, stripe = each
            began_s = trio.current_time()
            self._repair.doubted.add(stripe.stripe_id)  # nodes report each damaged chunk that is read
            try:
                checked = await self._parity.check(each)
            finally:
                self._repair.doubted.discard(stripe.stripe_id)
            for index, why in checked.unchecked.items():
                self._skip(tally, stripe.disks[index], why)
            if checked.contradicts:
                self._repair.doubted.add(stripe.stripe_id)
                contradicting.append(each)
            else:
                wanted = _ExpectedChunk(stripe.chunk_length_bytes, inode, stripe.index)
                for index, why in checked.bad.items():
                    damage = _Damage(stripe.disks[index], chunk_key(inode, stripe, index), wanted, why)
                    if self._is_needed(damage):
                        self._repair.note_damaged(damage.disk, damage.key, stripe.index)
                        damaged.append(damage)
            now_s = trio.current_time()
            tally.advance(now_s, stripe.chunk_length_bytes * len(stripe.disks))
            await trio.sleep(rest_s(now_s - began_s, checked.users_bytes_s))
        name_of = await self._names({each.inode for each in contradicting})
        for inode, stripe in contradicting:
            self._add(tally, f"the chunks of stripe {stripe.index} of {name_of(inode)} {_CONTRADICT}")
        await self._report(damaged, tally)

    async def _check_disk(
        self,
        disk: int,
        chunks: dict[ChunkKey, _ExpectedChunk],
        tally: JobTally,
        damaged: list[_Damage],
        *,
        deep: bool,
        at_once: int,
    ) -> None:
        keys = list(chunks)
        size = DEEP_BATCH if deep else BATCH
        for first in range(0, len(keys), size):
            batch = keys[first : first + size]
            request = chunk_pb2.CheckChunksRequest(disk=disk, chunks=map(id_from, batch), verify=deep)
            began_s = trio.current_time()
            try:
                peer = self._links.of_disk(disk)
                reply = (await peer.call(CHUNKS_CHECK_CHUNKS, request, timeout_s=TIMEOUT_S)).message
            except WormError as error:
                self._skip(tally, disk, error.message)
                return
            for info in reply.damaged:
                key = key_from(info.chunk)
                damaged.append(_Damage(disk, key, chunks[key], info.problem))
            now_s = trio.current_time()
            tally.advance(now_s, sum(chunks[key].length_bytes for key in batch))
            await trio.sleep(rest_s(at_once * (now_s - began_s), reply.users_bytes_s))

    async def _report(self, damaged: Sequence[_Damage], tally: JobTally) -> None:
        """Have the chunks rebuilt, then add them to what the scrub found."""
        await self._repair.mend([(each.disk, each.key, each.wanted.stripe_index) for each in damaged])
        name_of = await self._names({each.wanted.inode for each in damaged})
        for each in damaged:
            name = name_of(each.wanted.inode)
            end = "could not be rebuilt yet" if self._is_needed(each) else "is rebuilt"
            self._add(tally, f"disk {each.disk}: a chunk of {name} was bad, and {end}: {each.problem}")

    async def _names(self, files: set[int]) -> Callable[[int], str]:
        """A function that names each of these files, for people."""
        names: dict[int, bytes] = {}
        if files:
            async for inode, path in paths_of(self._machine, files.__contains__):
                names.setdefault(inode, path)
        return lambda inode: shown(names[inode]) if inode in names else unnamed(inode, self._machine)

    def _skip(self, tally: JobTally, disk: int, why: str) -> None:
        """Report once that a scrub could not check a disk, or not all of it."""
        line = f"disk {disk} was not checked whole: "
        if not any(found.startswith(line) for found in tally.found):
            self._add(tally, line + why)

    def _add(self, tally: JobTally, line: str) -> None:
        log.warning("scrub: %s", line)
        if len(tally.found) < FOUND_MAX:
            tally.found += (line,)

    def _is_needed(self, each: _Damage) -> bool:
        """Whether a file has this chunk on this disk."""
        key, index = each.key, each.wanted.stripe_index
        stripe = self._machine.content.stripe_by_id(key.file, key.stripe_id, index)
        return stripe is not None and stripe.disks[key.index] == each.disk

    async def _compare(self, tally: JobTally) -> None:
        """Let fsck find chunks that the metadata does not name."""
        request, found = FsckRequest(), self._repair.note_damaged
        check = Fsck(self._machine, self._nodes, self._links, request, found_damaged=found)
        async with aclosing(check.run()) as replies:
            async for reply in replies:
                if reply.problem and reply.kind not in _SEEN_BEFORE:
                    self._add(tally, f"{reply.kind}: {reply.problem}")


async def scrub_metadata(nodes: Nodes, links: NodeLinks) -> list[FsckReply]:
    """The problems of all online nodes, which repair them. The master is last, because it may step down."""
    found = []
    for node in sorted((each for each in nodes.trusted() if each.online), key=lambda each: each.master):
        try:
            peer = links.of_node(node.number)
            reply = await peer.call(REPLICATION_SCRUB_METADATA, ScrubMetadataRequest(), timeout_s=SCRUB_S)
        except ProtocolError:  # an earlier release
            continue
        except WormError as error:
            found.append(FsckReply(kind="unchecked-metadata", problem=f"{node.name}: {error.message}"))
        else:
            for line in reply.message.damage:
                found += [FsckReply(kind="damaged-metadata", problem=f"{node.name}: {line}; it repairs that")]
    return found
