"""The rounds of a source: it asks the target where that stands, and sends what is missing."""

import math
from contextlib import aclosing, suppress
from functools import partial

import trio

from wormfs.client.filesystem import FileSystem
from wormfs.core.errors import BusyError, DataLossError
from wormfs.core.model.mirrors import MirrorRole, is_whole
from wormfs.core.model.records import Snapshot
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.shares.membership import shares_with
from wormfs.core.shares.share_keys import newest_key
from wormfs.core.wording import printable
from wormfs.fs.replication.content_source import WHOLE_BYTES
from wormfs.fs.replication.sender import SpooledChanges, StreamSource, diff_request, empty_spool
from wormfs.fs.replication.stream import order_of
from wormfs.master.pacer import Pacer
from wormfs.master.snapshots.diffing import differences, file_differences
from wormfs.metadata.operations.replies import map_reply
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import mirror_link_pb2 as pb
from wormfs.rpc.v1.metadata_pb2 import FileMapReply
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamHead, StreamRecord
from wormfs.rpc.v1.snapshots_pb2 import DiffFileReply, DiffFileRequest
from wormfs.workers.mirroring import roles
from wormfs.workers.mirroring.link import TEXT_MAX, LinkConnection, PeerError
from wormfs.workers.mirroring.old_data import OldDataLimit
from wormfs.workers.mirroring.pace import RECOVERED_S, has_recovered, may_rest
from wormfs.workers.mirroring.peers import Peers
from wormfs.workers.mirroring.settings import Settings
from wormfs.workers.mirroring.site import InterruptedWorkError, Site
from wormfs.workers.mirroring.stalls import StalledError, until_stalled
from wormfs.workers.mirroring.users import confirm_users, withheld_warning
from wormfs.workers.space_work import read_by_map

TRIES_MIN = 3
"""A transfer begins anew only after so many failures that were not the link's."""
_RECHECK_S = 0.1
"""A resting sender notices so soon that its transfer has become urgent."""


class BothWritableError(BusyError):
    """The target was promoted, and this site has not given way."""


class MirrorSource:
    """The sending end of all mirrors."""

    def __init__(self, site: Site, peers: Peers, settings: Settings, old_data: OldDataLimit) -> None:
        self._site = site
        self._machine = site.machine
        self._peers = peers
        self._settings = settings
        self._old_data = old_data

    def written_shares(self) -> set[int]:
        """Those in which a mount may have dirty data."""
        return self._machine.read(lambda state: shares_with(state, self._site.master.leases.writers))

    def is_unchanged(self, share: int, number: int) -> bool:
        """Whether the state of a share is known to equal its snapshot with this number."""
        state = self._machine.keeper.identity
        snapshot = state.snapshots.by_number.get(number)
        if snapshot is None or self._site.progress[share].watched != (state.kept, number):
            return False
        return state.kept.changed_at.get(share, 0) <= snapshot.sequence

    def _seems_current(self, share: int) -> bool:
        """Whether the state equals the mirror's newest snapshot."""
        newest = list(self._site.instants(share).values())[-1:]
        return any(self.is_unchanged(share, each.number) for each in newest)

    async def ask(self, share: int, connection: LinkConnection) -> pb.LinkAnswer:
        """Make an offer. Raises WormError."""
        site, mirror, instants = self._site, self._site.mirror(share), self._site.instants(share)
        offer = pb.LinkOffer(
            mirror=mirror.id,
            share=site.share(share).name,
            encrypted=newest_key(self._machine.keeper.identity, share) > 0,
            instants=instants,
            is_current=self._seems_current(share),
            settings=self._settings.collect(share, is_fresh=mirror.role != MirrorRole.SOURCE),
            gives_way=site.progress[share].may_give_way,
        )
        if offer.settings.HasField(
            "known"
        ):  # what the target gets can then be revoked, also after a power cut
            await site.settle()
        await self._machine.log.confirm()  # a master that was deposed must not speak for the cluster
        await connection.send(pb.LinkMessage(offer=offer))
        answer = await connection.answer()
        warning = printable(answer.warning, TEXT_MAX)
        if not answer.is_source:
            confirm_users(site, share, offer.settings, answer)
            warning = warning or withheld_warning(offer.share, offer.settings, answer)
        progress = site.progress[share]
        progress.is_writable_twice = answer.is_source
        progress.contact_s, progress.warning = trio.current_time(), warning
        return answer

    async def round(self, share: int) -> None:
        """Bring the target up to date, and go on with a switch. Raises WormError, OSError."""
        site = self._site
        async with self._peers.links[site.mirror(share).peer].lane() as connection:
            while (role := site.mirror(share).role) in (MirrorRole.SOURCE, MirrorRole.FREEZING):
                is_frozen = False
                if role == MirrorRole.FREEZING:
                    with self._old_data.until_writers_wait(share):
                        await roles.freeze(site, share, MirrorRole.FREEZING)
                        is_frozen = True
                elif share in self.written_shares() and self._seems_current(share):
                    # Dirty data may be the only change. If there are others, the snapshot flushes it.
                    await self._flush_mounts(share)
                offered_access = self._machine.cluster.access.version
                answer = await self.ask(share, connection)
                if answer.is_source:
                    break
                shown = await self._catch_up(share, connection, answer)
                if role == MirrorRole.SOURCE:
                    return
                # A mount's new process may have got an expired write lease back meanwhile.
                is_flushed = is_frozen and share not in self.written_shares()
                has_sent_users = offered_access == self._machine.cluster.access.version
                if is_flushed and has_sent_users and self.is_unchanged(share, shown.number):
                    await roles.demote(site, self._settings, shown, MirrorRole.HANDING_OVER)
            else:
                return await self._hand_over(share, connection)
        name = site.share(share).name
        raise BothWritableError(
            f"both sites are writable: run `wormfs mirror failback {name}` at the one that is to give way"
        )

    async def _flush_mounts(self, share: int) -> None:
        """Have them commit their dirty data, unless that needs the space which only this round frees."""
        with self._old_data.until_writers_wait(share) as flush:
            await self._site.master.admit_to_content(share)
        if flush.cancelled_caught:  # files may be partly written, so the next round follows at once
            self._site.progress[share].began_s = -math.inf

    async def _hand_over(self, share: int, connection: LinkConnection) -> None:
        site = self._site
        if site.mirror(share).role == MirrorRole.HANDING_OVER and (shown := site.shown(share)):
            await self._settings.suspend(share)
            await site.settle()  # the other site becomes writable only when this one cannot be again
            await connection.send(
                pb.LinkMessage(hand_over={"mirror": site.mirror(share).id, "instant": shown.note})
            )
            await connection.answer()
            site.update(share, role=MirrorRole.TARGET)

    async def _catch_up(self, share: int, connection: LinkConnection, answer: pb.LinkAnswer) -> Snapshot:
        """Returns the snapshot that the target shows then."""
        site, progress, instants = self._site, self._site.progress[share], self._site.instants(share)
        since, new = instants.get(answer.instant), instants.get(answer.receiving)
        if new is not None and self._is_stuck(share, new, order_of(answer.place)):
            # The share may have got rid of the cause, such as a lost file or one that is too large.
            await site.keep_only(share, since)
            raise InterruptedWorkError("the transfer begins anew")
        await site.keep_only(share, since, new)
        wants_names = answer.takes_whole_instants and site.has_whole_instants and not is_whole(answer.instant)
        if (
            since is not None
            and new is None
            and self.is_unchanged(share, since.number)
            and not (answer.wants_locks or wants_names)
        ):
            progress.acknowledged = since.number
            return since
        if new is None:
            answer.ClearField("place")
            await self._flush_mounts(share)
            kept = self._machine.keeper.identity.kept
            new = await site.take(
                share, site.new_instant(may_be_whole=answer.takes_whole_instants), flushes=False
            )
            progress.watched = kept, new.number
        try:
            async with until_stalled(site, new, partial(self.is_unchanged, share, new.number)):
                await self._send(share, connection, since, new, answer)
        except StalledError:
            await site.keep_only(share, since)  # the next round sends the share's present state
            raise
        except DataLossError, PeerError:
            progress.refusals += 1
            raise
        if since is not None:
            await self._old_data.announce_deletion(since)
        progress.acknowledged, progress.equal_ns = new.number, new.taken_ns
        progress.kept_bytes = 0
        site.update(share, synced_ns=new.taken_ns)
        await site.keep_only(share, new)
        return new

    def _is_stuck(self, share: int, new: Snapshot, place: tuple[int, int]) -> bool:
        """Whether a transfer has failed at one place for longer than it took to get there."""
        progress, now_ns = self._site.progress[share], self._machine.now_ns()
        if progress.place != (new.number, *place):
            progress.place, progress.advanced_ns, progress.refusals = (new.number, *place), now_ns, 0
        is_long = now_ns - progress.advanced_ns > progress.advanced_ns - new.taken_ns
        return is_long and progress.refusals >= TRIES_MIN

    async def _send(
        self,
        share: int,
        connection: LinkConnection,
        since: Snapshot | None,
        new: Snapshot,
        answer: pb.LinkAnswer,
    ) -> None:
        site, machine, progress = self._site, self._machine, self._site.progress[share]
        mirror, link = site.mirror(share), self._peers.links[site.mirror(share).peer]
        head = StreamHead(snapshot={"taken_ns": new.taken_ns}, start=answer.place, for_mirror=True)
        if since is not None:
            head.since.taken_ns = since.taken_ns
        progress.is_transferring, progress.changes, progress.changes_done = True, 0, head.start.change
        began_s = reading_s = 0.0  # since when it sends, and since when the next records are being read

        async def write(records: list[StreamRecord]) -> None:
            nonlocal reading_s
            worked_s = trio.current_time() - reading_s
            await trio.lowlevel.checkpoint()
            await self._rest(new, worked_s)
            packed = pb.LinkMessage(records={"records": records}).SerializeToString()
            await link.pace(len(packed), site.mirrors.peers[mirror.peer].rate_bytes)
            if connection.has_message:
                await connection.answer()  # before the end it can only be an error
            with progress.waiting():
                await connection.send_packed(packed)
            progress.link_bytes += len(packed)
            progress.changes_done = max(progress.changes_done, *[each.after.change for each in records])
            reading_s = trio.current_time()
            if reading_s > began_s + RECOVERED_S:
                progress.absent_s = math.inf
            if has_recovered(mirror, reading_s - began_s):
                progress.end_problem()

        async def ranges_of(request: DiffFileRequest) -> DiffFileReply:
            await trio.lowlevel.checkpoint()
            return machine.read(partial(file_differences, request=request))

        with empty_spool(head) as changes:
            await self._collect(changes, since, new, with_all_locks=answer.wants_locks)
            progress.changes = changes.count
            age_ns, builds_on = machine.now_ns() - new.taken_ns, since.note if since else ""
            stream = pb.LinkStream(mirror=mirror.id, instant=new.note, since=builds_on, age_ns=age_ns)
            stream.settings.CopyFrom(self._settings.as_of(new))
            await connection.send(pb.LinkMessage(stream=stream))
            async with site.client() as filesystem:
                short_file = partial(self._short_file, filesystem)
                began_s = reading_s = trio.current_time()
                await StreamSource(filesystem, changes, ranges_of, short_file).send(write)
        with progress.waiting():
            await connection.answer()
        progress.contact_s, progress.is_transferring = trio.current_time(), False

    async def _rest(self, new: Snapshot, worked_s: float) -> None:
        """After a step of work on the transfer of this snapshot."""
        if not self._is_urgent(new):
            end_s = trio.current_time() + self._site.pace.rest_s(trio.current_time(), worked_s)
            while trio.current_time() < end_s and not self._is_urgent(new):
                self._site.progress[new.share].rested_s = trio.current_time()
                await trio.sleep_until(min(end_s, trio.current_time() + _RECHECK_S))

    def _is_urgent(self, new: Snapshot) -> bool:
        site, mirror, now_s = self._site, self._site.mirror(new.share), trio.current_time()
        if now_s < site.progress[new.share].urgent_until_s or self._peers.links[mirror.peer].has_waiters:
            return True
        if (lag_s := site.lag_s(mirror)) is None:  # a first copy must end, too
            lag_s = (self._machine.now_ns() - new.taken_ns) / 1e9
        return not may_rest(mirror, lag_s)

    async def _short_file(self, filesystem: FileSystem, inode: int) -> bytes | None:
        def map_of(state: SqliteState) -> FileMapReply | None:
            row = existing_inode(state, inode)
            return (
                map_reply(state, row) if row.size_bytes <= min(WHOLE_BYTES, row.stripe_size_bytes) else None
            )

        if (shown := self._machine.read(map_of)) is not None:
            with suppress(DataLossError):  # an open file follows repairs, and waits for disks
                return await read_by_map(filesystem, shown)
        return None

    async def _collect(
        self, changes: SpooledChanges, since: Snapshot | None, new: Snapshot, *, with_all_locks: bool
    ) -> None:
        site, machine, request = self._site, self._machine, diff_request(changes.head, with_retention=True)
        pacer = Pacer(machine, partial(self._rest, new))
        tops = since and site.top_in(since), site.top_in(new)
        async with aclosing(differences(machine, since, new, *tops, request, pacer)) as replies:
            async for reply in replies:
                changes.retention.add(reply.retained)
                for change in reply.changes:
                    changes.add(change)
        top = site.share(new.share).inode
        if since and with_all_locks and machine.read(lambda state: state.retention.is_pinned(top)):
            async with aclosing(differences(machine, None, new, None, tops[1], request, pacer)) as replies:
                async for reply in replies:
                    changes.retention.add(reply.retained)
        if changes.head.has_retention:  # read from the live state, and the target cannot take a lock back
            await site.settle()
