"""Answers the requests of a source. None of them can delete a snapshot that the target's admin has."""

import re
import stat
from collections import deque
from functools import partial

import trio

from wormfs.core.auth.identities import check_name
from wormfs.core.errors import (
    BusyError,
    ExistsError,
    InvalidError,
    NoSpaceError,
    NotFoundError,
    RefusedError,
    WormError,
)
from wormfs.core.events import InodesMarked, MirrorSet, ScheduleSet
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.mirrors import FROZEN, MIRRORS_MAX, UNKNOWN, Mirror, MirrorPeer, MirrorRole
from wormfs.core.model.records import Snapshot
from wormfs.core.namespace.changes import decide_make_node
from wormfs.core.objects.editor import Draft
from wormfs.core.shares.membership import decide_make_share
from wormfs.core.shares.mirrored import is_removed, mirror_count, target_directory_name
from wormfs.core.shares.share_keys import newest_key
from wormfs.core.state import Decision
from wormfs.core.wording import name_text
from wormfs.fs.replication.receiver import Place, follow_stream
from wormfs.fs.replication.stream import order_of, path_of_record
from wormfs.fs.replication.writer import TreeWriter
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.errors_wire import to_reply
from wormfs.rpc.v1 import mirror_link_pb2 as pb
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamRecord
from wormfs.workers.mirroring import roles
from wormfs.workers.mirroring.direct_requests import DirectRequests
from wormfs.workers.mirroring.kept_locks import keep_before_resend, lock_after_resend
from wormfs.workers.mirroring.link import LinkConnection
from wormfs.workers.mirroring.pace import has_recovered
from wormfs.workers.mirroring.settings import Settings, check_size, directory_at
from wormfs.workers.mirroring.site import MirrorProgress, Site
from wormfs.workers.mirroring.verifying import send_digests
from wormfs.workers.mirroring.working_tree import WorkingTree

_ID = re.compile("[0-9a-f]{1,64}")


class MirrorTarget:
    """The receiving end of all mirrors."""

    def __init__(self, site: Site, settings: Settings) -> None:
        self._site = site
        self._settings = settings
        self._shares: dict[str, int] = {}  # by the id of a mirror; may be out of date

    async def serve(self, peer: str, connection: LinkConnection) -> None:
        """Answer requests until the connection ends. Raises UnavailableError then."""
        while True:
            request = await connection.receive()
            if request.HasField("records"):  # of a stream that has failed
                continue
            answer = pb.LinkAnswer(error={"message": "an internal error; its log says more"})
            with self._site.worker.item(f"a request of the peer {peer}"):
                try:
                    answer = await self._answer(peer, connection, request)
                except WormError as error:
                    answer = pb.LinkAnswer(error=to_reply(error))
                    raise
            await connection.send(pb.LinkMessage(answer=answer))

    async def _answer(self, peer: str, connection: LinkConnection, request: pb.LinkMessage) -> pb.LinkAnswer:
        await self._site.master.admit()
        match request.WhichOneof("kind"):
            case "offer":
                return await self._consider(peer, request.offer)
            case "stream":
                await self._receive(
                    self._target(peer, request.stream.mirror).share, connection, request.stream
                )
            case "hand_over":
                await self._take_over(self._known(peer, request.hand_over.mirror), request.hand_over.instant)
            case "verify":
                await send_digests(self._site, self._target(peer, request.verify.mirror).share, connection)
            case "listing":
                self._note_ended(peer, set(request.listing.mirrors))
            case _:
                raise InvalidError("a request of a newer program: upgrade WormFS at both sites")
        return pb.LinkAnswer()

    def _find(self, peer: str, mirror_id: str) -> Mirror | None:
        mirrors = self._site.mirrors.all
        found = mirrors.get(self._shares.get(mirror_id, 0))
        if found is None or found.id != mirror_id:
            self._shares = {each.id: share for share, each in mirrors.items()}
            found = mirrors.get(self._shares.get(mirror_id, 0))
        if found is not None and found.peer != peer:
            raise RefusedError("this mirror is one of another peer")
        return found

    def _known(self, peer: str, mirror_id: str) -> Mirror:
        if (found := self._find(peer, mirror_id)) is None:
            raise NotFoundError("it does not have this mirror")
        return found

    def _target(self, peer: str, mirror_id: str) -> Mirror:
        found = self._known(peer, mirror_id)
        self._check_role(found.share)
        return found

    def _check_role(self, share: int) -> Mirror:
        if (mirror := self._site.mirror(share)).role != MirrorRole.TARGET:
            raise BusyError("its share is no target any more")
        return mirror

    def _note_ended(self, peer: str, theirs: set[str]) -> None:
        for mirror in list(self._site.mirrors.all.values()):
            if mirror.peer == peer and mirror.role == MirrorRole.TARGET and mirror.id not in theirs:
                self._site.update(mirror.share, has_ended=True)

    # --- offers -------------------------------------------------------------------------------

    async def _consider(self, peer: str, offer: pb.LinkOffer) -> pb.LinkAnswer:
        """Bring the working tree to a state from which the source can go on, and say which that is."""
        site = self._site
        found = self._find(peer, offer.mirror) or await self._make(site.mirrors.peers[peer], offer)
        share = found.share
        is_asking = site.progress[share].may_give_way and found.role != MirrorRole.TARGET
        if is_asking or found.role == MirrorRole.YIELDING:  # else both sites could give way
            raise BusyError("it has not finished its failback")
        if is_removed(found):
            if offer.gives_way:
                raise RefusedError("its mirror was removed: add it there again")
            name = site.share(share).name
            warning = f"its mirror was removed; `wormfs mirror failback {name}` there lets it follow again"
            return pb.LinkAnswer(is_source=True, warning=warning)
        if found.role not in (MirrorRole.TARGET, MirrorRole.HANDING_OVER):
            await self._settings.take_revocations(share, offer)
            await site.settle()
            return pb.LinkAnswer(is_source=True)
        async with site.alone(share) as progress:
            if site.mirror(share).role == MirrorRole.HANDING_OVER:  # only a source makes offers
                await self._settings.suspend(share)
                site.update(share, role=MirrorRole.TARGET)
            self._check_role(share)
            site.update(share, has_ended=False)
            roles.accept_new_shares(site, share)  # release 0.6.0 may have made it a target
            progress.contact_s = trio.current_time()
            with site.noting(share, ends_problem=False):
                if offer.encrypted and not newest_key(site.machine.keeper.identity, share):
                    raise RefusedError("its copy is not encrypted: remove that share, and it is made anew")
                answer = await self._position(share, list(offer.instants))
                answer.wants_locks = site.mirror(share).wants_locks
                answer.takes_whole_instants = await WorkingTree(site, share).make_room_for_all_names()
                is_equal = (
                    offer.is_current and [answer.instant] == offer.instants[-1:] and not answer.receiving
                )
                answer.warning = progress.warning = await self._settings.follow(
                    share, offer.settings, answer, is_equal=is_equal
                )
            if is_equal:
                progress.equal_ns = site.machine.now_ns()
                progress.succeed()
        await site.settle()
        return answer

    async def _position(self, share: int, offered: list[str]) -> pb.LinkAnswer:
        site = self._site
        if not site.mirror(share).shown:
            await roles.show(site, await site.take(share))
        mirror, own = site.mirror(share), site.instants(share)
        if mirror.receiving in offered and mirror.since in ("", *offered):
            place = {"change": mirror.change, "offset_bytes": mirror.offset_bytes}
            return pb.LinkAnswer(instant=mirror.since, receiving=mirror.receiving, place=place)
        common = next((own[each] for each in reversed(offered) if each in own), None)
        if common is None:
            return pb.LinkAnswer()
        if common.number != mirror.shown:  # this site was the source, and has changes of its own
            await self._settings.suspend(share)
            await roles.show(site, common, receiving=UNKNOWN, synced_ns=common.taken_ns)
        if site.mirror(share).receiving:
            await WorkingTree(site, share).roll_back(common)
        await site.keep_only(share)
        return pb.LinkAnswer(instant=common.note)

    async def _make(self, peer: MirrorPeer, offer: pb.LinkOffer) -> Mirror:
        site, name = self._site, peer.prefix + offer.share
        if not peer.path:
            raise RefusedError("it takes no new mirrors from this cluster: fail back there, or make a token")
        if not _ID.fullmatch(offer.mirror):
            raise InvalidError("the mirror has no valid id")

        def decide(state: SqliteState) -> Decision:
            roles.check_may_show(state)
            if mirror_count(state.mirrors) >= MIRRORS_MAX:
                raise NoSpaceError(f"it has {MIRRORS_MAX} mirrors already")
            check_name(name, "share")
            if not (parent := directory_at(state, ROOT_INODE, peer.path.strip(b"/"))):
                raise NotFoundError(f"its directory {name_text(peer.path)} is gone")
            if name in state.shares.by_name:
                raise ExistsError(
                    f"it has a share {name} already: `wormfs share rename {name} NEW-NAME` there keeps that "
                    "one with its snapshots"
                )
            entry = target_directory_name(state, parent, name)
            at, number = site.machine.next_place(), state.shares.next_number
            made = decide_make_node(
                state, at, parent=parent, name=entry, mode=stat.S_IFDIR | 0o700, uid=0, gid=0
            )  # it gets the source's rights with the first copy
            assert made.inode is not None
            draft = Draft(state, at)
            draft.add(made)
            draft.append(decide_make_share(draft.view, name, made.inode).events)
            mirror = Mirror(number, offer.mirror, peer.id, MirrorRole.TARGET)
            draft.append(
                (
                    InodesMarked(number, (), made.inode.inode, b""),
                    MirrorSet(mirror),
                    ScheduleSet(peer.schedule, number),
                )
            )
            return draft.decision()

        site.machine.read(decide)  # a refusal disturbs no mount
        if offer.encrypted:
            made = await site.master.share_keys.make_share(decide)
        else:
            await site.master.admit_to_names()
            made = site.machine.change(decide)
        await site.master.recall(made.touched)
        return self._known(peer.id, offer.mirror)

    # --- streams ------------------------------------------------------------------------------

    async def _receive(self, share: int, connection: LinkConnection, request: pb.LinkStream) -> None:
        site, equal_ns = self._site, self._site.machine.now_ns() - max(request.age_ns, 0)
        if not _ID.fullmatch(request.instant):
            raise InvalidError("the stream has no valid instant")
        check_size(request.settings)
        async with site.alone(share) as progress:
            with site.noting(share):
                mirror, shown, tree = self._check_role(share), site.shown(share), WorkingTree(site, share)
                resumes = (mirror.receiving, mirror.since) == (request.instant, request.since)
                if shown is None or (
                    request.since and (shown.note != request.since or (mirror.receiving and not resumes))
                ):
                    raise InvalidError("the stream builds on another state than the target has")
                progress.is_transferring, progress.changes = True, 0  # only the source knows how many
                if not resumes:
                    progress.old_paths.clear()
                    if not request.since:
                        await self._settings.suspend(share)
                        await tree.clear(request.instant)
                    site.update(
                        share, receiving=request.instant, since=request.since, change=0, offset_bytes=0
                    )
                base = site.top_in(shown).inode if request.since else 0
                await self._follow(share, tree, _Records(connection, progress), base, may_repeat=resumes)
                new = await self._take_received(mirror, shown, request)
                sent = request.settings if request.HasField("settings") else progress.offered
                store = partial(self._settings.events_to_store, share, sent)
                await roles.show(
                    site, new, store, receiving="", since="", synced_ns=equal_ns, wants_locks=False
                )
                progress.equal_ns, progress.contact_s = equal_ns, trio.current_time()
                progress.old_paths.clear()
                self._settings.mark_rules(share)
                await site.keep_only(share)
                await tree.remove_superseded()

    async def _take_received(self, mirror: Mirror, shown: Snapshot, request: pb.LinkStream) -> Snapshot:
        site, share, kept = self._site, mirror.share, None
        if not request.since:
            await self._settings.suspend(share)  # the new directories get their rules
            if mirror.synced_ns:  # a restored source may have the older state
                kept = await keep_before_resend(site, shown)
        new = await site.take(share, request.instant)
        if kept is not None:
            await lock_after_resend(site, kept, new)
        return new

    async def _follow(
        self, share: int, tree: WorkingTree, records: _Records, base: int, *, may_repeat: bool
    ) -> None:
        site, mirror = self._site, self._site.mirror(share)
        head, start = (await records.read()).head, (mirror.change, mirror.offset_bytes)
        if order_of(head.start) > start:
            raise InvalidError("the stream leaves out too much")

        began_s = trio.current_time()

        async def note(done: Place) -> None:
            site.update(share, change=done[0], offset_bytes=done[1])
            site.progress[share].changes_done = done[0]
            if done > start and has_recovered(mirror, trio.current_time() - began_s):
                site.progress[share].end_problem()

        async with site.client() as filesystem:
            writer = TreeWriter(filesystem, site.share(share).inode, base)
            writer.mirror(head, tree)
            writer.shortcuts, writer.may_repeat = DirectRequests(site.machine, site.master), may_repeat
            site.master.mirrors.receivers[share] = filesystem.session.link.session_id
            try:
                await follow_stream(writer, records.read, start, note, partial(tree.protect, filesystem))
            finally:
                del site.master.mirrors.receivers[share]

    async def _take_over(self, mirror: Mirror, instant: str) -> None:
        site, share = self._site, mirror.share
        if is_removed(mirror):
            raise RefusedError("its mirror was removed")
        if mirror.role in (MirrorRole.SOURCE, *FROZEN):  # the answer to the first request was lost
            return
        async with site.alone(share):
            with site.noting(share):
                if (shown := site.shown(share)) is None or shown.note != instant:
                    raise InvalidError("it does not show the last state of this site")
                await roles.promote(site, self._settings, share)


class _Records:
    """The records of one stream."""

    def __init__(self, connection: LinkConnection, progress: MirrorProgress) -> None:
        self._connection = connection
        self._progress = progress
        self._waiting = deque[StreamRecord]()

    async def read(self) -> StreamRecord:
        """Raises UnavailableError, InvalidError."""
        self._progress.step_began_s = None
        while not self._waiting:
            message = await self._connection.receive()
            if not message.HasField("records"):
                raise InvalidError("the stream has ended too early")
            self._progress.link_bytes += message.ByteSize()
            self._progress.contact_s = trio.current_time()
            self._waiting.extend(message.records.records)
        record = self._waiting.popleft()
        self._progress.step_began_s, self._progress.step_path = trio.current_time(), path_of_record(record)
        return record
