"""The mover: writes chunks elsewhere, has the file use them, and only then drops the old ones.

It has two ways. `rewrite` reads any k chunks of a stripe and writes k+m new ones under a new stripe id: for
lost chunks, and for another k and m. `move` copies single chunks to other disks; the stripe keeps its id.

A crash leaves nothing behind: a new stripe is allocated to the mover's own session, which the next master
closes, and copies of single chunks are garbage until the file uses them (core/placement/moving.py). No chunk
is written before the log has committed its allocation: else the next master could give out the same stripe id
again. One event switches the file over, if the file still has the old stripe. The mover does not wait until
this event is committed, because the old chunks are deleted only when it is durable (collector.py).
"""

import logging
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from random import Random

from wormfs.codec.erasure import codec_for
from wormfs.core.errors import (
    DecryptionError,
    NoSpaceError,
    NotFoundError,
    StaleError,
    TooFewChunksError,
    UnavailableError,
)
from wormfs.core.events import PolicyGiven
from wormfs.core.model.records import FileStripe, Stripe
from wormfs.core.placement.crowding import places_of
from wormfs.core.placement.moving import Move, decide_begin_copies
from wormfs.core.placement.new_stripes import Placement, place_stripes
from wormfs.core.placement.repair import target_policy
from wormfs.core.placement.survival import NO_TOLERANCE, Tolerance
from wormfs.core.state import Decision, StateView
from wormfs.core.types import Codec, Policy
from wormfs.master.links import NodeLinks
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2, types_pb2
from wormfs.workers.stripe_copier import PutFailedError, StripeCopier

SESSION_LABEL = "repair"
log = logging.getLogger(__name__)


class ChunkMover:
    """Works for repair and for jobs."""

    def __init__(
        self, machine: Machine, nodes: Nodes, master: MasterService, links: NodeLinks, random: Random
    ) -> None:
        self._machine = machine
        self._nodes = nodes
        self._master = master
        self.copier = StripeCopier(links, machine.cluster.id, master.share_keys.key)
        self._random = random
        self._session = 0
        self.copies: set[tuple[int, int]] = set()
        """Disk and stripe id of the running copies: garbage that the collector leaves alone."""
        self.on_moves: Callable[[FileStripe, Sequence[Move]], None] = lambda _each, _moves: None
        """Called when chunks of a stripe have moved, or have failed to."""

    @property
    def users_bytes_s(self) -> int:
        """How busy users keep the node that the mover used last: bytes a second."""
        return self.copier.users_bytes_s

    def begin(self) -> None:
        """Open the session that new stripes are allocated to."""
        self._session = self._machine.sessions.open(SESSION_LABEL)

    async def give_policy(self, decide: Callable[[StateView], Decision]) -> None:
        """Log `PolicyGiven` events. Sessions that write these files use the new policy from then on."""
        for event in self._machine.change(decide).events:
            if isinstance(event, PolicyGiven):
                with suppress(NotFoundError, StaleError):  # removed meanwhile
                    await self._master.recall_writer(event.inode)

    async def rewrite(
        self,
        each: FileStripe,
        number: int | None = None,
        *,
        damaged: Collection[int] = (),
        wider: bool = False,
        least: Tolerance = NO_TOLERANCE,
        full: Collection[int] = (),
    ) -> bool:
        """Write a stripe anew; narrower, if too few disks are online.

        `number`: of the policy for the new stripe; None: as the old one was written. `damaged`: indexes of
        chunks to read last. `wider`: the new stripe must have a larger k. `least`: what it must survive.
        `full`: disks that count as having no space.
        Returns False when the file does not have the stripe any more. Raises NoSpaceError, TooFewDisksError,
        TooFewChunksError, PutFailedError, NotMasterError.
        """
        inode, stripe = each
        policies = self._machine.cluster.policies
        policy = target_policy(stripe, policies) if number is None else policies[number]
        number = stripe.policy if number is None else number
        place = partial(self._place, stripe, policy, least=least, wider=wider, full=full)
        place(())  # before anything is read for nothing
        offline = self._nodes.offline()
        try:
            data = await self.copier.read(inode, stripe, offline, damaged)
        except TooFewChunksError, DecryptionError:
            if self._machine.content.is_owned(each):
                raise
            return False  # a program overwrote or removed it, and the collector deleted its chunks
        stripe_size_bytes = self.stripe_size_bytes(inode)
        suspects: set[int] = set()
        while True:
            placement = place(suspects)
            new = self._allocate(inode, placement, number, policy.codec)
            try:
                await self._machine.log.confirm()
                await self.copier.write(inode, stripe, new, data, stripe_size_bytes)
                return await self._master.replace_stripe(
                    metadata_pb2.ReplaceStripeRequest(
                        inode=inode,
                        holder=self._session,
                        index=stripe.index,
                        old_stripe_id=stripe.stripe_id,
                        new_stripe_id=new.stripe_id,
                    )
                )
            except PutFailedError as error:
                if suspects.issuperset(error.disks) or len(suspects) > len(stripe.disks):
                    raise
                suspects.update(error.disks)
            finally:
                self._machine.content.abandon(self._session, [new.stripe_id])  # nothing, if it is committed

    def _place(
        self,
        stripe: Stripe,
        policy: Policy,
        suspects: Collection[int],
        *,
        least: Tolerance,
        wider: bool,
        full: Collection[int],
    ) -> Placement:
        """Choose disks. NoSpaceError if the stripe would stay too narrow or crowded, round after round."""
        disks = [
            replace(disk, free_bytes=0) if disk.number in full else disk
            for disk in self._nodes.views(suspects, hosted=bool(stripe.encryption))
        ]
        (placement,) = place_stripes(disks, policy, 1, self._random)
        if wider and placement.k <= stripe.k:
            raise NoSpaceError(
                f"stripe {stripe.stripe_id} stays {stripe.k}+{stripe.m}: too few disks have space for more"
            )
        if (found := Tolerance.of(placement.disks, placement.m, *places_of(disks))) < least:
            lacking = "zones" if found.zones < least.zones else "servers"
            raise NoSpaceError(f"stripe {stripe.stripe_id} stays where it is: too few {lacking} take chunks")
        return placement

    def _allocate(self, inode: int, placement: Placement, number: int, codec: Codec) -> types_pb2.Stripe:
        request = metadata_pb2.AllocateStripesRequest(inode=inode, count=1)
        request.caller.session_id = self._session
        chosen = types_pb2.Stripe(
            codec=types_pb2.Codec.Name(codec_for(codec, placement.k)),
            k=placement.k,
            m=placement.m,
            disks=placement.disks,
            policy=number,
        )
        reply = self._machine.allocate(request, [chosen]).reply
        made: types_pb2.Stripe = reply.stripes[0]  # type: ignore[attr-defined]
        return made

    def stripe_size_bytes(self, inode: int) -> int:
        """The range of the file that one stripe covers. Raises NotFoundError."""
        query = filesystem_pb2.GetAttrRequest(inode=inode)
        size_bytes: int = self._machine.execute(query).reply.attributes.stripe_size_bytes  # type: ignore[attr-defined]
        return size_bytes

    async def move(self, each: FileStripe, moves: Sequence[Move]) -> None:
        """Copy chunks of a stripe to other disks, and have the file use the copies.

        Does nothing when the file does not have the stripe any more.
        A chunk that cannot be read is made from others. Raises TooFewChunksError, PutFailedError, and
        UnavailableError when a disk still has an old chunk of the stripe; NotMasterError.
        """
        inode, stripe = each
        self.check_free(stripe.stripe_id, moves)
        with ExitStack() as stack:
            stack.callback(self.on_moves, each, moves)  # garbage that was in the way is collected then
            stack.enter_context(self.protected({(move.new_disk, stripe.stripe_id) for move in moves}))
            begun = self._machine.change(
                lambda view: decide_begin_copies(
                    view, inode=inode, index=stripe.index, stripe_id=stripe.stripe_id, moves=moves
                )
            )
            if not begun.events:
                return
            await self._machine.log.wait_durable(self._machine.sequence)
            size_bytes = self.stripe_size_bytes(inode)
            await self.copier.copy(inode, stripe, moves, size_bytes, self._nodes.offline())
            await self.switch(each, moves)

    async def move_or_rewrite(
        self, each: FileStripe, moves: Sequence[Move], *, least: Tolerance = NO_TOLERANCE
    ) -> None:
        """As `move`; the stripe is written anew if a disk refuses its chunk. Raises as both."""
        try:
            await self.move(each, moves)
        except PutFailedError as error:  # such as a disk that had this chunk before
            log.info("the stripe is written anew instead: %s", error.message)
            await self.rewrite(each, least=least)

    def check_free(self, stripe_id: int, moves: Sequence[Move]) -> None:
        """Raise UnavailableError if one of the copies runs already: the first to end would unprotect both."""
        if any((move.new_disk, stripe_id) in self.copies for move in moves):
            raise UnavailableError(f"a chunk of stripe {stripe_id} is being copied there already")

    @contextmanager
    def protected(self, copies: set[tuple[int, int]]) -> Iterator[None]:
        """The collector leaves these copies alone while the block lasts."""
        self.copies |= copies
        try:
            yield
        finally:
            self.copies -= copies

    async def switch(self, each: FileStripe, moves: Sequence[Move]) -> None:
        """Have the file use the copies, if it still has the stripe. Raises as the master's `move_chunks`."""
        request = metadata_pb2.MoveChunksRequest(
            inode=each.inode, index=each.stripe.index, stripe_id=each.stripe.stripe_id
        )
        for move in moves:
            request.moves.add(index=move.index, old_disk=move.old_disk, new_disk=move.new_disk)
        await self._master.move_chunks(request)
        self.on_moves(each, moves)
