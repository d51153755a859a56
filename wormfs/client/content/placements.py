"""Gets the placements of new stripes from the master, several at a time, and gives unused ones back."""

from collections import defaultdict
from contextlib import nullcontext
from dataclasses import dataclass, field
from functools import partial
from typing import TypeAlias

import trio

from wormfs.client.content.deferred_flushes import Deferral
from wormfs.client.master.outage import DISKS_PAUSE_S
from wormfs.client.master.pack_files import PackKind
from wormfs.client.master.peers import PeerTable
from wormfs.client.master.session import ClientSession
from wormfs.core.errors import (
    SessionExpiredError,
    TooFewDisksError,
    UnavailableError,
    WormError,
)
from wormfs.core.placement.doubts import Doubts
from wormfs.rpc.methods import METADATA_ALLOCATE_STRIPES
from wormfs.rpc.v1 import metadata_pb2, types_pb2

ALLOCATE_AHEAD_MAX = 16
Purpose: TypeAlias = int | PackKind
"""What placements are for: a file, by its inode, or packs."""


@dataclass(slots=True)
class _Ahead:
    """Placements allocated for one inode, or for one kind of packs, and not used yet."""

    epoch: int = 0  # see SessionLink.allocation_epoch
    batch: int = 1
    compress: bool = False  # the file's setting, as it came with the last placements
    stripes: list[types_pb2.Stripe] = field(default_factory=list)


class Placements:
    """Of one client. The next allocation tells the master which stripes were given up."""

    def __init__(self, peers: PeerTable, session: ClientSession) -> None:
        self._peers = peers
        self._session = session
        self._link = session.link
        self.doubts = Doubts()
        self.needed: set[int] = set()
        """Suspect disks that the master has chosen all the same."""
        self._ahead: defaultdict[Purpose, _Ahead] = defaultdict(_Ahead)
        self._abandoned: list[int] = []
        self._allocating: defaultdict[Purpose, trio.Lock] = defaultdict(trio.Lock)

    def done_with(self, inode: int) -> None:
        """Give back the placements that were allocated for an inode and not used."""
        self.give_back(inode)
        self._ahead.pop(inode, None)
        self._allocating.pop(inode, None)

    def done_with_packs(self) -> None:
        """The same for the placements of packs."""
        for purpose in self._ahead:
            if isinstance(purpose, PackKind):
                self.give_back(purpose)
                self._ahead[purpose].batch = 1

    def give_back(self, purpose: Purpose) -> None:
        """Give up the placements that were allocated ahead."""
        if ahead := self._ahead.get(purpose):
            self._abandoned.extend(stripe.stripe_id for stripe in ahead.stripes)
            ahead.stripes.clear()

    def give_up(self, stripe: types_pb2.Stripe) -> None:
        """Have a stripe deleted that was stored and not committed. If it was committed, it stays."""
        self._abandoned.append(stripe.stripe_id)

    def compresses(self, purpose: Purpose) -> bool:
        """The file's setting, as it came with the last placements."""
        return purpose in self._ahead and self._ahead[purpose].compress

    async def take(
        self,
        deadline_s: float,
        purpose: Purpose,
        inode: int,
        suspects: dict[int, bool],
        deferral: Deferral | None,
    ) -> types_pb2.Stripe:
        """Get a placement before the deadline. With too few disks, wait for nodes that are starting.

        `suspects`: the disks to avoid, and whether each was full. Disks that seem to be down are added.
        """
        if not self._allocating[purpose].locked() and (stripe := self._spare(purpose, suspects)):
            return stripe
        place = partial(self._placement, purpose, inode, suspects, deferral)
        failure: WormError = UnavailableError(
            f"a stripe of inode {inode} got no placement from the master in time"
        )
        with trio.move_on_at(deadline_s):
            while True:
                try:
                    return await place()
                except TooFewDisksError as error:
                    failure = error
                if not await self._peers.is_node_starting():
                    return await place()  # one may have joined just now
                await trio.sleep(DISKS_PAUSE_S)
        raise failure

    def _spare(self, purpose: Purpose, suspects: dict[int, bool]) -> types_pb2.Stripe | None:
        """A placement that was allocated ahead, and has no suspect disk."""
        ahead = self._ahead[purpose]
        if ahead.epoch != self._link.allocation_epoch:
            self.give_back(purpose)
            ahead.epoch = self._link.allocation_epoch
        while ahead.stripes:
            stripe = ahead.stripes.pop(0)
            suspects.update({disk: False for disk in stripe.disks if self._peers.likely_down(disk)})
            if suspects.keys().isdisjoint(stripe.disks):
                return stripe
            self._abandoned.append(stripe.stripe_id)
        return None

    async def _placement(
        self, purpose: Purpose, inode: int, suspects: dict[int, bool], deferral: Deferral | None
    ) -> types_pb2.Stripe:
        kind = deferral.kind if deferral else None  # of a file that the master may not know yet
        # The allocation for the file's next content may wait for the command that names a closed stripe.
        async with nullcontext() if deferral and deferral.is_closed else self._allocating[purpose]:
            if stripe := self._spare(purpose, suspects):
                return stripe
            ahead = self._ahead[purpose]
            stripe = await self._allocate(purpose, inode, ahead, suspects, kind)
            if (self._peers.late_disks() - self.needed).isdisjoint(stripe.disks):
                return stripe
            self.give_up(stripe)  # a disk was found to hang while the request waited, as in a failover
            self.give_back(purpose)
            return await self._allocate(purpose, inode, ahead, suspects, kind)

    async def _allocate(
        self, purpose: Purpose, inode: int, ahead: _Ahead, suspects: dict[int, bool], kind: PackKind | None
    ) -> types_pb2.Stripe:
        abandoned, self._abandoned = self._abandoned[:1000], self._abandoned[1000:]
        doubted = self._peers.late_disks() | self.doubts.disks(trio.current_time())
        request = metadata_pb2.AllocateStripesRequest(
            inode=inode,
            count=1 if suspects else ahead.batch,
            suspect_disks=sorted(doubted.union(suspects)),
            full_disks=[disk for disk, was_full in suspects.items() if was_full and disk not in doubted],
            abandoned=abandoned,
        )
        request.caller.SetInParent()
        kind = purpose if isinstance(purpose, PackKind) else kind
        if kind is not None:
            request.pack.CopyFrom(metadata_pb2.PackKind(policy=kind.policy, share=kind.share))
            request.pack.for_objects, request.pack.replaces = kind.for_objects, kind.replaces
            request.pack.for_file = not isinstance(purpose, PackKind)
        try:
            reply = await self._session.command(METADATA_ALLOCATE_STRIPES, request)
        except SessionExpiredError:
            raise
        except BaseException:  # the deadline of `store` cancels, too
            self._abandoned.extend(abandoned)
            raise
        ahead = self._ahead[purpose]  # `done_with` may have dropped it meanwhile
        ahead.epoch = self._link.allocation_epoch
        ahead.batch = min(ahead.batch * 2, ALLOCATE_AHEAD_MAX)
        stripes = list(reply.message.stripes)
        self.needed = set(request.suspect_disks).intersection(stripes[0].disks)
        ahead.compress = reply.message.compress if kind is None else kind.compress
        if isinstance(purpose, PackKind):
            for stripe in stripes:
                stripe.file = stripe.file or inode  # later packs have other files
        if any(not self._peers.knows_disk(disk) for stripe in stripes for disk in stripe.disks):
            await self._peers.refresh()
        ahead.stripes.extend(stripes[1:])
        return stripes[0]
