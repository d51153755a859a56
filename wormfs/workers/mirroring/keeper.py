"""Runs all mirrors of one mastership: starts the rounds that are due, and says how each mirror stands."""

import math
import secrets
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial

import trio

from wormfs.client.filesystem import open_filesystem
from wormfs.client.options import ClientOptions
from wormfs.core.errors import NoSpaceError, NotMasterError, UnavailableError
from wormfs.core.events import Event, MirrorSet, PeerRemoved
from wormfs.core.model.mirrors import MIRRORS_MAX, Mirror, MirrorPeer, MirrorRole
from wormfs.core.model.records import Share
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.namespace.snapshots import ended_with
from wormfs.core.shares.membership import RETIRED_PREFIX
from wormfs.core.shares.mirrored import has_mirror, is_removed, mirror_count
from wormfs.core.state import StateView
from wormfs.master.admission import MIRROR_LABEL
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.master.snapshots.keeper import SnapshotKeeper
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import mirrors_pb2 as pb
from wormfs.rpc.v1.mirror_link_pb2 import LinkMessage
from wormfs.security.clock_jump import deletion_time_ns
from wormfs.system.cores import core_wait_s
from wormfs.workers.mirroring import roles
from wormfs.workers.mirroring.old_data import OldDataLimit
from wormfs.workers.mirroring.pace import LoadTotals
from wormfs.workers.mirroring.peers import Peers
from wormfs.workers.mirroring.settings import Settings
from wormfs.workers.mirroring.site import PAST_STEP_S, MirrorProgress, Site
from wormfs.workers.mirroring.source import MirrorSource
from wormfs.workers.mirroring.stalls import stall_problem
from wormfs.workers.mirroring.target import MirrorTarget

LOOK_S = 0.5
CONTACT_S = 10.0
"""A source without changes tells its target so this often."""
RETRY_MAX_S = 10.0
_NEW_NS = 60 * 10**9
_CHARTED = 8
_OPTIONS = ClientOptions(
    cache_bytes=32 << 20, block_cache_bytes=0, pack_cache_bytes=16 << 20, early_answers=False
)
_ROLES = {
    MirrorRole.SOURCE: "source",
    MirrorRole.TARGET: "target",
    MirrorRole.FREEZING: "switching",
    MirrorRole.HANDING_OVER: "switching",
    MirrorRole.YIELDING: "switching",
    MirrorRole.PROMOTING: "promoting",
}


class MirrorKeeper:
    """The state knows where each mirror stands, so a change of master loses at most some seconds of work."""

    def __init__(
        self,
        machine: Machine,
        nodes: Nodes,
        master: MasterService,
        snapshots: SnapshotKeeper,
        seeds: Sequence[str],
        own_host: str,
    ) -> None:
        """`seeds`: where a client finds this cluster. `own_host`: on which the master's node listens."""
        connect = partial(open_filesystem, seeds, label=MIRROR_LABEL, options=_OPTIONS)
        self.site = site = Site(machine, master, snapshots, connect)
        self.settings = Settings(site)
        self.peers = Peers(site, MirrorTarget(site, self.settings).serve, own_host)
        self.old_data = OldDataLimit(site, nodes)
        self.source = MirrorSource(site, self.peers, self.settings, self.old_data)
        self._listed_s: dict[str, float] = {}  # by peer
        self._sampled_s = -math.inf
        self.is_ready = trio.Event()

    async def run(self) -> None:
        """Until cancelled."""
        site = self.site
        await site.master.wait_kept_entries()
        async with trio.open_nursery() as site.nursery:
            self.is_ready.set()
            await site.worker.run(self._look, LOOK_S, at_once=True)
            site.nursery.cancel_scope.cancel()

    async def _look(self) -> None:
        site = self.site
        if not (site.mirrors.peers or self.peers.links):
            return
        await site.master.admit()
        await self.peers.follow()
        now_s = trio.current_time()
        for peer in list(site.mirrors.peers.values()):
            self._look_at_peer(peer, now_s)
        for share in site.progress.keys() - site.mirrors.all.keys():
            if holder := site.progress.pop(share).holder:
                holder.cancel()
        written = self.source.written_shares() if site.mirrors.all else set()
        if samples := now_s >= self._sampled_s + PAST_STEP_S:
            self._sampled_s = max(self._sampled_s + PAST_STEP_S, now_s - PAST_STEP_S)
            times_s = time.thread_time(), core_wait_s()
            site.pace.sample(now_s, LoadTotals(*times_s, site.machine.sequence, site.machine.written_bytes))
        for share, mirror in list(site.mirrors.all.items()):
            progress = site.progress[share]
            is_equal = share not in written and self.source.is_unchanged(share, progress.acknowledged)
            if mirror.role == MirrorRole.SOURCE and is_equal:
                progress.equal_ns, progress.kept_bytes, progress.counted_s = site.machine.now_ns(), 0, now_s
            self._log_equal_time(mirror, progress, is_equal=is_equal)
            if not progress.is_running and now_s >= self._due_s(mirror, progress, is_equal=is_equal):
                progress.is_running, progress.began_s = True, now_s
                self._start(f"the mirror of {site.share(share).name}", partial(self._round, share, progress))
            lag_s = site.lag_s(mirror)
            if samples and lag_s is not None:
                progress.past_lags_s.append(lag_s)
            is_resting = now_s < progress.rested_s + LOOK_S
            if not is_equal and self.old_data.claim_count(mirror, is_resting=is_resting):
                self._start(
                    f"the space of {site.share(share).name}", partial(self.old_data.enforce, share, progress)
                )

    def _log_equal_time(self, mirror: Mirror, progress: MirrorProgress, *, is_equal: bool) -> None:
        """So that the next master does not count idle time as lag. It is logged rarely until that ends."""
        has_changed = mirror.role == MirrorRole.SOURCE and not is_equal
        unlogged_s = CONTACT_S if has_changed else max(CONTACT_S, mirror.max_lag_s / 2)
        if mirror.synced_ns and progress.equal_ns > mirror.synced_ns + unlogged_s * 1e9:
            with suppress(NoSpaceError):
                self.site.update(mirror.share, synced_ns=progress.equal_ns)

    def _due_s(self, mirror: Mirror, progress: MirrorProgress, *, is_equal: bool) -> float:
        if mirror.role == MirrorRole.TARGET or is_removed(mirror) or progress.lock.locked():
            return math.inf
        if mirror.role == MirrorRole.SOURCE and not self.site.mirrors.peers[mirror.peer].cluster_id:
            return math.inf  # it was promoted after its peer was removed
        if progress.is_writable_twice:  # a failback at the other site should show soon
            return progress.began_s + 1
        if progress.failures:
            return progress.began_s + min(2.0 ** min(progress.failures - 1, 10), RETRY_MAX_S)
        if mirror.role != MirrorRole.SOURCE:
            return -math.inf
        return progress.began_s + (max(CONTACT_S, mirror.interval_s) if is_equal else mirror.interval_s)

    def hurry(self, share: int) -> None:
        """Begin the share's next round now."""
        self.site.progress[share].began_s = -math.inf
        self.site.worker.wake()

    def _start(self, what: str, work: Callable[[], Awaitable[None]]) -> None:
        async def contained() -> None:
            with suppress(NotMasterError), self.site.worker.item(what):
                await work()

        self.site.nursery.start_soon(contained)

    async def _round(self, share: int, progress: MirrorProgress) -> None:
        site = self.site
        try:
            mirror = site.mirror(share)
            if mirror.role == MirrorRole.TARGET or is_removed(mirror) or progress.lock.locked():
                return
            async with site.alone(share):
                with site.noting(share):
                    if site.mirror(share).role == MirrorRole.PROMOTING:
                        await roles.promote(site, self.settings, share)
                    elif site.mirror(share).role == MirrorRole.YIELDING:
                        await roles.give_way(site, self.settings, share)
                    else:
                        await self.source.round(share)
                        if trio.current_time() > progress.began_s + site.mirror(share).interval_s:
                            site.worker.wake()  # the wait for the next look would make each round longer
        finally:
            progress.is_running = False

    # --- peers --------------------------------------------------------------------------------

    def _look_at_peer(self, peer: MirrorPeer, now_s: float) -> None:
        site = self.site
        if not peer.cluster_id and peer.until_ns < deletion_time_ns(site.machine.now_ns()):
            if all(each.peer != peer.id for each in site.mirrors.all.values()):
                site.log(PeerRemoved(peer.id))
            return
        for share in self.unmirrored() if peer.all_shares else ():
            if share.number not in peer.left_out and self._may_mirror(share):
                site.log(*begun_with(site.machine.keeper.identity, share.number, peer))
        if self.peers.links[peer.id].connections and now_s >= self._listed_s.get(peer.id, 0):
            self._listed_s[peer.id] = math.inf
            self._start(f"the peer {peer.name}", partial(self._tell_mirrors, peer.id))

    def unmirrored(self) -> list[Share]:
        """The shares that `mirror add --all` is for."""
        state = self.site.machine.keeper.identity
        shares = [each for each in state.shares.all.values() if not has_mirror(state.mirrors, each.number)]
        return [each for each in shares if not each.name.startswith(RETIRED_PREFIX)]

    def _may_mirror(self, share: Share) -> bool:
        """A new bucket is often encrypted right after it is made, which makes it another share."""
        site = self.site

        def is_new(state: SqliteState) -> bool:
            is_young = existing_inode(state, share.inode).birth_ns > site.machine.now_ns() - _NEW_NS
            return share.number in state.shares.unmarked or (
                is_young and not state.names.has_any(share.inode)
            )

        return mirror_count(site.mirrors) < MIRRORS_MAX and not site.machine.read(is_new)

    async def _tell_mirrors(self, peer: str) -> None:
        """So that a target knows a mirror that was removed from one that is late."""
        try:
            with suppress(UnavailableError):
                async with self.peers.links[peer].lane() as connection:
                    mirrors = self.site.mirrors.all.values()
                    ids = [each.id for each in mirrors if each.peer == peer and not is_removed(each)]
                    await connection.send(LinkMessage(listing={"mirrors": ids}))
                    await connection.answer()
        finally:
            self._listed_s[peer] = trio.current_time() + CONTACT_S

    # --- status -------------------------------------------------------------------------------

    def statuses(
        self, is_shown: Callable[[int], bool], *, with_past: bool = False, with_paths: bool = True
    ) -> list[pb.MirrorStatus]:
        """Of the mirrors of some shares, by name. `with_paths`: a problem may name a file."""
        site = self.site
        found = {
            share: self._status(each, site.progress[share], with_paths=with_paths)
            for share, each in site.mirrors.all.items()
            if is_shown(share) and not is_removed(each)
        }
        if with_past:
            worst = sorted(found, key=lambda each: -max(site.progress[each].past_lags_s, default=0))
            for share in worst[:_CHARTED]:
                found[share].past_lags_s.extend(site.progress[share].past_lags_s)
        return sorted(found.values(), key=lambda each: each.share)

    def removed(self, is_shown: Callable[[int], bool]) -> list[pb.MirrorStatus]:
        """Of the removed mirrors of some shares, as far as they keep their last common state."""
        site = self.site
        found = [
            self._status(each, site.progress[share], with_paths=False)
            for share, each in site.mirrors.all.items()
            if is_shown(share) and is_removed(each) and site.instants(share)
        ]
        return sorted(found, key=lambda each: each.share)

    def _status(self, mirror: Mirror, progress: MirrorProgress, *, with_paths: bool) -> pb.MirrorStatus:
        peer, link = self.site.mirrors.peers[mirror.peer], self.peers.links[mirror.peer]
        lag_s, limit_s, is_target = self.site.lag_s(mirror), mirror.max_lag_s, bool(mirror.shown)
        problem = progress.problem
        if problem and progress.may_name_files and not with_paths:
            problem = "a transfer has failed; an admin of all files can see why"
        if problem and progress.is_transferring:
            problem = f"an earlier attempt failed: {problem}"
        problem = stall_problem(mirror, progress, with_paths=with_paths) or problem
        if not link.connections and not problem:
            problem = link.problem or ("the other site is not connected" if is_target else "")
        if has_ended := mirror.has_ended or not peer.cluster_id:
            state, problem = "ended", problem if mirror.role == MirrorRole.PROMOTING else ""
        elif progress.is_transferring:
            state = "first copy" if lag_s is None else "receiving" if is_target else "sending"
        else:
            has_met = lag_s is not None and progress.contact_s > -math.inf
            state = "failing" if problem else "following" if has_met else "connecting"
        is_late = (
            (lag_s or 0) > limit_s
            or trio.current_time() - progress.failing_s > limit_s
            or bool(progress.dropped)
            or progress.is_writable_twice
        )
        return pb.MirrorStatus(
            share=self.site.share(mirror.share).name,
            peer=peer.name,
            role=_ROLES[MirrorRole(mirror.role)],
            state=state,
            lag_s=lag_s,
            problem="; ".join(filter(None, (problem, progress.dropped))),
            is_late=is_late and not has_ended,
            link_bytes=progress.link_bytes,
            changes_done=progress.changes_done if progress.is_transferring else 0,
            changes=progress.changes if progress.is_transferring else 0,
            kept_bytes=progress.kept_bytes,
            limits=pb.MirrorLimits(
                rate_bytes=peer.rate_bytes,
                every_s=mirror.interval_s,
                lag_limit_s=limit_s,
                keep_bytes=self.old_data.keep_bytes(mirror),
                users=mirror.with_users,
            ),
            warning=progress.warning,
            cancelled=progress.cancelled,
            failures=progress.failures,
            is_writable_twice=progress.is_writable_twice,
            has_contact=progress.contact_s > -math.inf,
        )

    def peer_statuses(self) -> Iterator[pb.PeerStatus]:
        """Of all peers and unused tokens."""
        for peer in [each for each in self.site.mirrors.peers.values() if each.cluster_id or each.until_ns]:
            link = self.peers.links[peer.id]
            yield pb.PeerStatus(
                id=peer.id,
                name=peer.name,
                addresses=peer.addresses,
                listen=peer.listen,
                is_connected=bool(link.connections),
                problem="" if link.connections else link.problem,
                all_shares=peer.all_shares,
                left_out=len(self.unmirrored()) if peer.all_shares else 0,
                until_ns=0 if peer.cluster_id else peer.until_ns,
            )


def new_mirror(share: int, peer: MirrorPeer) -> Mirror:
    """A source, with the limits that the peer's mirrors begin with."""
    limits = {name: getattr(peer, name) for name in ("with_users", "every_s", "lag_limit_s", "keep_bytes")}
    return Mirror(share, secrets.token_hex(16), peer.id, MirrorRole.SOURCE, **limits)


def begun_with(view: StateView, share: int, peer: MirrorPeer) -> tuple[Event, ...]:
    """What to log to give a share a mirror. One that was removed goes on if it was to the same peer."""
    new, old = new_mirror(share, peer), view.mirrors.all.get(share)
    if old is not None and old.peer == peer.id:
        return (MirrorSet(new._replace(id=old.id, synced_ns=old.synced_ns)),)
    return *ended_with(view, share), MirrorSet(new)
