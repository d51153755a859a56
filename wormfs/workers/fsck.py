"""fsck: compares the metadata with the chunks on the disks, both ways, while the cluster works on.

First it lists every disk into a scratch table (SQLite in a temporary file: memory stays bounded for any
number of chunks). Then it goes through all stripes, and marks their chunks in the table. A difference may
come from a change made meanwhile, so each one is checked again, in the state and on the disk, before it is
reported.

Chunks that no file has are only reported: the collector deletes known garbage, and nothing else. After a
restore these chunks are all that is left of the data written since the backup, so only an administrator can
have them deleted (`collect_unknown`). Chunks that only moved since the backup are adopted (`moved`).
That also holds for the stripe ids that a new master skips: no metadata can tell whether a crash has lost only
their allocation, or whether it is itself an older copy, and lacks their files.
"""

import logging
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from dataclasses import dataclass, field
from functools import partial

import trio

from wormfs.core.errors import ChunkError, NotFoundError, ProtocolError, WormError
from wormfs.core.layout.owners import chunk_key
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES, NUMBER_MAX
from wormfs.core.model.records import FileStripe, Stripe
from wormfs.core.placement.loss import is_lost
from wormfs.core.types import ChunkKey
from wormfs.core.wording import counted
from wormfs.master.links import NodeLinks
from wormfs.master.nodes import Nodes
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.chunk_ids import id_from, key_from
from wormfs.rpc.methods import CHUNKS_DELETE_CHUNKS, CHUNKS_GET_CHUNK, CHUNKS_LIST_CHUNKS
from wormfs.rpc.v1 import chunk_pb2, cluster_pb2
from wormfs.system.scratch import Scratch, ScratchError
from wormfs.workers.moved_chunks import MovedChunks
from wormfs.workers.name_walk import paths_of, shown, unnamed
from wormfs.workers.walk import Page, StripeWalk, Task, work_through

log = logging.getLogger(__name__)

LIST_PAGE = 1000
LIST_TIMEOUT_S = 60.0
VERIFY_PAGE = 32
CONFIRM_TIMEOUT_S = 10.0
DELETE_TIMEOUT_S = 60.0
LEFTOVER_PAGE = 500
ADOPTED_AT_ONCE = 8
NAMES_SHOWN = 3
PROGRESS_EVERY = 5000
HOSTED_SPARE_CHUNKS = 20_000
"""A hosted disk may list two chunks for each stripe of the cluster, its garbage, and so many more."""
HOSTED_LOOKS_S = 60.0
"""The second looks at the chunks of one hosted node may take so long together."""


@dataclass(frozen=True, slots=True)
class _Place:
    disk: int
    key: ChunkKey
    owner: tuple[int, int] = (0, 0)  # inode and stripe index of a file that needs it


@dataclass(slots=True)
class _Gaps:
    """Chunks of a stripe that cannot be read."""

    inode: int
    stripe: Stripe
    missing: int = 0
    damaged: list[int] = field(default_factory=list)  # indexes, as they were listed
    unlisted: int = 0  # on disks that are offline


@dataclass(slots=True)
class Adoption:
    """What a search for moved chunks found."""

    listed: set[int]  # disks
    adopted: int = 0  # chunks
    unreadable: int = 0  # stripes that lack more than m chunks even so


class Fsck:
    """One run. `run` yields problems and progress; the last reply has `end`."""

    def __init__(
        self,
        machine: Machine,
        nodes: Nodes,
        links: NodeLinks,
        request: cluster_pb2.FsckRequest,
        *,
        found_damaged: Callable[[int, ChunkKey], None],
        moved: MovedChunks | None = None,
        may_name: Callable[[bytes], bool] = lambda _: True,
    ) -> None:
        self._moved = moved
        self._may_name = may_name  # whether the reader may see a path
        self._machine = machine
        self._nodes = nodes
        self._links = links
        self._found_damaged = found_damaged  # called with chunks that repair can rebuild
        self._verify = request.verify_data
        self._collect = request.collect_unknown
        self._first_new_id = machine.content.next_stripe_id  # later stripes may be missing in the lists
        self._checked = 0
        self._total = 0
        self._looked_s: defaultdict[str, float] = defaultdict(float)  # by hosted node
        self._scratch = Scratch(
            "CREATE TABLE found (stripe_id INTEGER, disk INTEGER, chunk INTEGER, file INTEGER,"
            " damaged INTEGER, wanted INTEGER DEFAULT 0, PRIMARY KEY (stripe_id, disk, chunk)) WITHOUT ROWID;"
            # Files with stripes that cannot be read: for good, or until disks are back.
            "CREATE TABLE unreadable (inode INTEGER PRIMARY KEY, lost INTEGER, waiting INTEGER);"
            # The inodes that name the chunks of these stripes: a copy has the chunks of its original.
            "CREATE TABLE needed (file INTEGER PRIMARY KEY);"
            # Chunks of files (or versions of files) that this metadata does not know.
            "CREATE TABLE unknown (file INTEGER, stripe_id INTEGER, disk INTEGER, chunk INTEGER,"
            " PRIMARY KEY (file, stripe_id, disk, chunk)) WITHOUT ROWID;"
            "CREATE TABLE names (inode INTEGER, path BLOB, PRIMARY KEY (inode, path)) WITHOUT ROWID;"
        )

    async def run(self) -> AsyncGenerator[cluster_pb2.FsckReply]:
        """Check everything. Raises ScratchError, and other WormErrors when the metadata cannot be read."""
        try:
            for line in await self._machine.check_namespace_apart():
                yield self._problem("namespace", line)
            listed: set[int] = set()
            async for reply in self._list_all(listed):
                yield reply
            is_restored = self._machine.cluster.restored.stripe_id > 0
            if self._moved and is_restored and (count := (await self._adopt(self._moved, listed)).adopted):
                yield self._problem(
                    "adopted", f"{counted(count, 'chunk')} that moved {self._after_restore()}"
                )
            async for reply in self._compare(listed):
                yield reply
            async for reply in self._leftovers():
                yield reply
            for node in (node for node, took_s in self._looked_s.items() if took_s > HOSTED_LOOKS_S):
                yield self._problem("unreadable-disk", f"{node} answers too slowly, and is not checked whole")
            await self._find_names()
            for reply in self._unreadable():
                yield reply
            async for reply in self._unknown():
                yield reply
            yield cluster_pb2.FsckReply(checked=self._checked, total=self._checked, end=True)
        finally:
            self._scratch.close()

    async def adopt(self, moved: MovedChunks) -> Adoption:
        """Instead of `run`: only list the disks, and adopt the chunks that moved."""
        try:
            listed: set[int] = set()
            async for reply in self._list_all(listed):
                if reply.kind == "unreadable-disk":
                    log.warning("%s", reply.problem)
            return await self._adopt(moved, listed)
        finally:
            self._scratch.close()

    async def _list_all(self, listed: set[int]) -> AsyncIterator[cluster_pb2.FsckReply]:
        """List the disks that are online, and add those to `listed` that were listed whole."""
        for disk in list(self._nodes.map().disks):
            where = f"disk {disk.number} ({disk.path})"
            if not self._nodes.is_online(disk.number):
                continue
            try:
                async for reply in self._list(disk.number):
                    yield reply
                listed.add(disk.number)
            except ScratchError:
                raise
            except WormError as error:
                yield self._problem("unreadable-disk", f"{where} could not be listed: {error.message}")

    def _problem(self, kind: str, line: str) -> cluster_pb2.FsckReply:
        return cluster_pb2.FsckReply(problem=line, kind=kind, checked=self._checked, total=self._total)

    async def _list(self, disk: int) -> AsyncIterator[cluster_pb2.FsckReply]:
        after = b""
        limit = VERIFY_PAGE if self._verify else LIST_PAGE
        counts = self._machine.counts()
        pages_left = (2 * counts.stripes + counts.garbage_chunks + HOSTED_SPARE_CHUNKS) // limit
        while True:
            pages_left -= 1
            if pages_left < 0 and disk in self._nodes.topology.untrusted_disks:
                raise ProtocolError("its list is too long: run fsck again when its garbage is collected")
            request = chunk_pb2.ListChunksRequest(disk=disk, after=after, limit=limit, verify=self._verify)
            reply = await self._links.of_disk(disk).call(
                CHUNKS_LIST_CHUNKS, request, timeout_s=LIST_TIMEOUT_S
            )
            rows = []
            for info in reply.message.chunks:
                key = key_from(info.chunk)
                if max(key.file, key.stripe_id) > NUMBER_MAX:
                    line = f"disk {disk}: {info.path} is named as no chunk can be"
                    yield self._problem("damaged-chunk", line)
                    continue
                rows.append((key.stripe_id, disk, key.index, key.file, bool(info.problem)))
                if info.problem and not self._is_in_transit(
                    disk, key.stripe_id
                ):  # a power cut may tear those
                    self._found_damaged(disk, key)
                    await trio.lowlevel.checkpoint()  # that may have read the whole map of a long file
                    yield self._problem("damaged-chunk", f"disk {disk}: {info.problem}")
            self._scratch.run_for_each(
                "INSERT OR IGNORE INTO found (stripe_id, disk, chunk, file, damaged) VALUES (?, ?, ?, ?, ?)",
                rows,
            )
            self._checked += len(rows)
            self._total = max(self._total, self._checked)
            if self._checked % PROGRESS_EVERY < len(rows):
                yield cluster_pb2.FsckReply(checked=self._checked, total=self._total)
            after = reply.message.next
            if not after:
                return

    async def _adopt(self, moved: MovedChunks, listed: set[int]) -> Adoption:
        """Look on other disks for the chunks that are not where the metadata says."""
        result = Adoption(listed)
        query = "SELECT chunk, disk FROM found WHERE stripe_id = ? AND NOT damaged"

        async def adopt(each: FileStripe, missing: set[int], places: list[tuple[int, int]]) -> None:
            count = len(await moved.adopt_all(each, places))
            result.adopted += count
            result.unreadable += len(missing) - count > each.stripe.m

        def tasks_of(page: Page) -> Iterator[Task]:
            registered = self._machine.cluster.topology().places
            for each in page:
                if each.stripe.stripe_id >= self._first_new_id:
                    continue
                found = self._scratch.run(query, (each.stripe.stripe_id,))
                missing = {index for index, _ in set(enumerate(each.stripe.disks)).difference(found)}
                if places := [(index, disk) for index, disk in found if index in missing]:
                    yield partial(adopt, each, missing, places)
                elif not is_lost(each.stripe, registered):
                    result.unreadable += len(missing) > each.stripe.m

        await work_through(StripeWalk(self._machine), tasks_of, at_once=ADOPTED_AT_ONCE)
        return result

    async def _compare(self, listed: set[int]) -> AsyncIterator[cluster_pb2.FsckReply]:
        """Mark the chunks that stripes need; report those that a second look does not find either."""
        unlisted: dict[int, int] = {}
        accepted = 0
        async for page in StripeWalk(self._machine):
            missing = []
            gaps: dict[int, _Gaps] = {}
            registered = self._machine.cluster.topology().places
            for inode, stripe in page:
                if is_lost(stripe, registered):
                    self._keep_last_chunks(inode, stripe)
                    accepted += 1
                    continue
                for index, disk in enumerate(stripe.disks):
                    key = chunk_key(inode, stripe, index)
                    if disk not in listed:
                        unlisted[disk] = unlisted.get(disk, 0) + 1
                        gaps.setdefault(stripe.stripe_id, _Gaps(inode, stripe)).unlisted += 1
                        continue
                    ticked = self._scratch.run(
                        "UPDATE found SET wanted = 1 "
                        "WHERE stripe_id = ? AND disk = ? AND chunk = ? AND file = ? RETURNING damaged",
                        (stripe.stripe_id, disk, index, key.file),
                    )
                    if not ticked:
                        missing.append(_Place(disk, key, (inode, stripe.index)))
                        gaps.setdefault(stripe.stripe_id, _Gaps(inode, stripe))
                    elif ticked[0][0]:
                        gaps.setdefault(stripe.stripe_id, _Gaps(inode, stripe)).damaged.append(index)
            await trio.lowlevel.checkpoint()
            for place in missing:
                problem = await self._look(place)
                if problem and self._is_committed(place):
                    self._found_damaged(place.disk, place.key)
                    gaps[place.key.stripe_id].missing += 1
                    yield self._problem(
                        "missing-chunk",
                        f"chunk {place.key.index} of stripe {place.key.stripe_id} of inode {place.key.file} "
                        f"is not on disk {place.disk}: {problem.message}",
                    )
            for each in gaps.values():
                await self._note_unreadable(each)
        for disk, count in sorted(unlisted.items()):
            yield self._problem(
                "offline-disk", f"disk {disk} is offline, and not checked: {counted(count, 'chunk')} on it"
            )
        if accepted:
            line = f"the loss of {counted(accepted, 'stripe')} was accepted: see `wormfs loss list`"
            yield self._problem("accepted", line)

    def _keep_last_chunks(self, inode: int, stripe: Stripe) -> None:
        """Nothing is deleted of a stripe whose loss is accepted: its other disks may turn up."""
        self._scratch.run("UPDATE found SET wanted = 1 WHERE stripe_id = ?", (stripe.stripe_id,))
        self._scratch.run("INSERT OR IGNORE INTO needed VALUES (?)", (stripe.file or inode,))

    def _is_committed(self, place: _Place) -> bool:
        stripes = self._machine.content.file_stripes(*place.owner, 1)
        return (
            bool(stripes)
            and stripes[0].stripe_id == place.key.stripe_id
            and stripes[0].disks[place.key.index] == place.disk  # else the chunk was moved meanwhile
        )

    async def _note_unreadable(self, gaps: _Gaps) -> None:
        stripe = gaps.stripe
        if gaps.missing + len(gaps.damaged) + gaps.unlisted <= stripe.m:
            return
        gone = gaps.missing
        for index in gaps.damaged:  # damage may leave the chunk readable, or be repaired by now
            key = chunk_key(gaps.inode, stripe, index)
            place = _Place(stripe.disks[index], key, (gaps.inode, stripe.index))
            problem = await self._look(place, stripe.chunk_length_bytes)
            gone += problem is not None and self._is_committed(place)
        if gone + gaps.unlisted > stripe.m:
            lost = int(gone > stripe.m)
            owners = [owner.inode for owner in self._machine.content.owners(gaps.inode, stripe)]
            self._scratch.run_for_each("INSERT OR IGNORE INTO needed VALUES (?)", zip([stripe.file, *owners]))
            self._scratch.run_for_each(
                "INSERT INTO unreadable VALUES (?, ?, ?) ON CONFLICT (inode) DO UPDATE SET "
                "lost = lost + excluded.lost, waiting = waiting + excluded.waiting",
                [(owner, lost, 1 - lost) for owner in owners],
            )

    # Chunks that no file has

    async def _leftovers(self) -> AsyncIterator[cluster_pb2.FsckReply]:
        """Chunks on the disks that no file needs, without allocated ones and known garbage."""
        last = (-1, -1, -1)
        while rows := self._scratch.run(
            "SELECT stripe_id, disk, chunk, file FROM found WHERE wanted = 0 "
            "AND (stripe_id, disk, chunk) > (?, ?, ?) ORDER BY stripe_id, disk, chunk LIMIT ?",
            (*last, LEFTOVER_PAGE),
        ):
            last = rows[-1][:3]
            leftover = []
            for stripe_id, disk, index, file in rows:
                place = _Place(disk, ChunkKey(file, stripe_id, index))
                if not await self._is_left_over(place):
                    continue
                if self._is_of_before(stripe_id):
                    self._scratch.run(
                        "INSERT INTO unknown VALUES (?, ?, ?, ?)", (file, stripe_id, disk, index)
                    )
                else:
                    leftover.append(place)
                    if not self._collect:
                        yield self._problem(
                            "leftover-chunk",
                            f"chunk {index} of stripe {stripe_id} of inode {file} on disk {disk} "
                            "belongs to no file of this metadata; `fsck --collect-unknown` deletes it",
                        )
            if self._collect and leftover:
                async for reply in self._delete(leftover, "that belonged to no file"):
                    yield reply
            await trio.lowlevel.checkpoint()

    async def _is_left_over(self, place: _Place) -> bool:
        """Whether a listed chunk has no use, and still exists: the collector may have deleted it."""
        return (
            not self._has_use(place)
            and not isinstance(await self._look(place), NotFoundError)
            and not self._has_use(place)
        )

    def _is_of_before(self, stripe_id: int) -> bool:
        """Whether the chunk may be of a file that this metadata has lost: from before a restore, or newer."""
        return (
            stripe_id <= self._machine.cluster.restored.stripe_id
            or stripe_id >= self._machine.content.next_stripe_id
        )

    def _after_restore(self) -> str:
        """The state does not record whether it came from a backup, or from a replica that was left."""
        sequence = self._machine.cluster.restored.sequence
        return f"after event {sequence}, the last one that a restore or a recovery has kept"

    async def _unknown(self) -> AsyncIterator[cluster_pb2.FsckReply]:
        """One line for each file that has chunks which this metadata does not know."""
        last = -1
        while files := self._scratch.run(
            "SELECT file, count(*), count(DISTINCT stripe_id), group_concat(DISTINCT disk), max(stripe_id) "
            "FROM unknown WHERE file > ? GROUP BY file ORDER BY file LIMIT ?",
            (last, LEFTOVER_PAGE),
        ):
            last = files[-1][0]
            for file, chunks, stripes, disks, newest in files:
                which = f"{counted(chunks, 'chunk')} of {counted(stripes, 'stripe')}"
                numbers = [str(disk) for disk in sorted(map(int, disks.split(",")))]
                which += f" on {'disk' if len(numbers) == 1 else 'disks'} {', '.join(numbers)}"
                if newest >= self._machine.content.next_stripe_id:
                    why = "are newer than the metadata: it was not put back by a restore; they stay"
                elif self._scratch.run("SELECT 1 FROM needed WHERE file = ?", (file,)):
                    why = "may be the only copy of a file that cannot be read; they stay until it is removed"
                elif self._collect:
                    async for reply in self._delete(self._places(file), f"of {self._called(file)}"):
                        yield reply
                    continue
                else:
                    why = (
                        f"were written {self._after_restore()}; "
                        "they stay until `wormfs fsck --collect-unknown`"
                    )
                yield self._problem("unknown-chunks", f"{self._called(file)}: {which} {why}")
            await trio.lowlevel.checkpoint()

    def _places(self, file: int) -> list[_Place]:
        rows = self._scratch.run("SELECT disk, stripe_id, chunk FROM unknown WHERE file = ?", (file,))
        return [_Place(disk, ChunkKey(file, stripe_id, index)) for disk, stripe_id, index in rows]

    async def _delete(self, places: list[_Place], whose: str) -> AsyncIterator[cluster_pb2.FsckReply]:
        """Delete chunks that no file has. First make the log durable: no crash may make them needed again."""
        await self._machine.log.wait_durable(self._machine.sequence)
        await self._machine.log.confirm()
        by_disk: dict[int, list[ChunkKey]] = {}
        for place in places:
            # A stripe that was never allocated here may be another master's: never delete its chunks.
            if place.key.stripe_id < self._machine.content.next_stripe_id and not self._has_use(place):
                by_disk.setdefault(place.disk, []).append(place.key)
        for disk, keys in by_disk.items():
            for at in range(0, len(keys), LIST_PAGE):
                request = chunk_pb2.DeleteChunksRequest(
                    disk=disk, chunks=[id_from(key) for key in keys[at : at + LIST_PAGE]]
                )
                try:
                    reply = await self._links.of_disk(disk).call(
                        CHUNKS_DELETE_CHUNKS, request, timeout_s=DELETE_TIMEOUT_S
                    )
                except WormError as error:
                    yield self._problem(
                        "leftover-chunk", f"disk {disk}: chunks {whose} were not deleted: {error.message}"
                    )
                    continue
                gone = len(request.chunks) - len(reply.message.failed)
                yield self._problem("collected", f"disk {disk}: {counted(gone, 'chunk')} {whose} deleted")

    # Names for people

    async def _find_names(self) -> None:
        """Find the names of all files that will be reported."""
        concerned = "SELECT inode FROM unreadable UNION SELECT file FROM unknown"
        if not self._scratch.run(f"{concerned} LIMIT 1"):
            return
        query = (
            "SELECT EXISTS (SELECT 1 FROM unreadable WHERE inode = ?1) "
            "OR EXISTS (SELECT 1 FROM unknown WHERE file = ?1)"
        )
        async for inode, path in paths_of(
            self._machine, lambda inode: bool(self._scratch.run(query, (inode,))[0][0])
        ):
            self._scratch.run("INSERT OR IGNORE INTO names VALUES (?, ?)", (inode, path))

    def _called(self, inode: int) -> str:
        rows = self._scratch.run(
            "SELECT path FROM names WHERE inode = ? ORDER BY path LIMIT ?", (inode, NAMES_SHOWN)
        )
        names = " = ".join(shown(row[0]) for row in rows if self._may_name(row[0]))
        if not names:
            return f"inode {inode}" if rows else unnamed(inode, self._machine)
        return f"{names} (inode {inode})"

    def _unreadable(self) -> Iterator[cluster_pb2.FsckReply]:
        """One line for each file that cannot be read whole."""
        for inode, lost, waiting in self._scratch.run("SELECT * FROM unreadable ORDER BY inode"):
            if lost:
                rest = f", and {waiting} until disks are back" if waiting else ""
                yield self._problem(
                    "lost-file", f"{self._called(inode)}: lost for good: {counted(lost, 'stripe')}{rest}"
                )
            else:
                yield self._problem(
                    "unreadable-file",
                    f"{self._called(inode)}: not readable until disks are back: {counted(waiting, 'stripe')}",
                )

    def _is_in_transit(self, disk: int, stripe_id: int) -> bool:
        """Whether a chunk is not committed yet, or is to be collected."""
        return self._machine.content.is_allocated(stripe_id) or self._machine.garbage.has(disk, stripe_id)

    def _has_use(self, place: _Place) -> bool:
        """Whether the chunk may be there: being written, to be collected, or committed meanwhile."""
        stripe_id = place.key.stripe_id
        if self._is_in_transit(place.disk, stripe_id):
            return True
        stripe = self._machine.content.stripe_by_id(place.key.file, stripe_id)
        return stripe is not None and stripe.disks[place.key.index : place.key.index + 1] == (place.disk,)

    async def _look(self, place: _Place, length_bytes: int = 1) -> NotFoundError | ChunkError | None:
        """Why the chunk's first bytes cannot be read now; None when they can, or its node does not answer."""
        request = chunk_pb2.GetChunkRequest(
            disk=place.disk, chunk=id_from(place.key), length_bytes=length_bytes
        )
        host, began_s = self._nodes.hosted.get(place.disk), trio.current_time()
        if host is not None and self._looked_s[host] > HOSTED_LOOKS_S:
            await trio.lowlevel.checkpoint()
            return None
        buffer = memoryview(bytearray(max(length_bytes, CHECKSUM_BLOCK_BYTES)))
        try:
            await self._links.of_disk(place.disk).call(
                CHUNKS_GET_CHUNK, request, timeout_s=CONFIRM_TIMEOUT_S, into=[buffer]
            )
        except (NotFoundError, ChunkError) as error:
            return error
        except WormError as error:
            log.info("fsck could not look again at %s: %s", place, error.message)
        finally:
            if host is not None:
                self._looked_s[host] += trio.current_time() - began_s
        return None
