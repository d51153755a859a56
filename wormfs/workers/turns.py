"""Who works at stripes when: repair first, then less urgent work, and all of them together at one rate."""

from collections.abc import Collection

import trio

from wormfs.core.errors import NotMasterError, WormError
from wormfs.core.model.records import FileStripe
from wormfs.core.pacing import rest_s
from wormfs.core.placement.repair import Need
from wormfs.metadata.machine.machine import Machine
from wormfs.system.worker import is_due, item
from wormfs.workers.comparison import Comparison
from wormfs.workers.mover import ChunkMover
from wormfs.workers.walk import Task


class RepairTurns:
    """Repair says what it is doing, and the others wait here."""

    def __init__(
        self, machine: Machine, comparison: Comparison, mover: ChunkMover, doubted: Collection[int]
    ) -> None:
        """`doubted`: as in Repair."""
        self._machine = machine
        self._comparison = comparison
        self._mover = mover
        self.doubted = doubted
        self._rate_bytes = 0
        self._rate_changed = trio.lowlevel.ParkingLot()
        self._next_start_s = 0.0
        self._rested = trio.Event()  # not set before repair has begun
        self._rebuilt = trio.Event()  # the same, but set while stripes are only widened

    def set_rate(self, rate_bytes: int) -> None:
        """Bytes a second from now on. 0, as at first: no limit."""
        if rate_bytes != self._rate_bytes:
            self._rate_bytes, self._next_start_s = rate_bytes, 0.0
            self._rate_changed.unpark_all()

    def repair_works(self, need: Need) -> None:
        """A pass of repair begins."""
        if self._rested.is_set():
            self._rested = trio.Event()
        if need is Need.WIDEN:
            self._rebuilt.set()
        elif self._rebuilt.is_set():
            self._rebuilt = trio.Event()

    def repair_rests(self) -> None:
        """Repair makes no pass now."""
        self._rested.set()
        self._rebuilt.set()

    async def rested(self) -> None:
        """Return when no stripe is being repaired: less urgent work may go on.

        After an election it may not begin sooner than repair: it would come before the entries that sessions
        kept of the master before, and they would be lost.
        """
        await self._comparison.settled()
        await self._rested.wait()

    async def in_turn(self, each: FileStripe, task: Task) -> bool:
        """Do less urgent work at a stripe: after repair, at its rate, and sparing users. True if it worked.

        A failure is recorded for the calling worker. Raises NotMasterError.
        """
        stripe_id, is_done = each.stripe.stripe_id, False
        if stripe_id in self.doubted or not is_due(stripe_id):
            return False
        await self.wait(each.stripe.length_bytes)
        began_s = trio.current_time()
        with item(stripe_id, passes=()):
            try:
                await task()
                is_done = True
            except WormError as error:
                if isinstance(error, NotMasterError) or is_there(self._machine, each):
                    raise
        await trio.sleep(rest_s(trio.current_time() - began_s, self._mover.users_bytes_s))
        return is_done

    async def wait(self, length_bytes: int) -> None:
        """Return when less urgent work at stripes of so many bytes may begin: no chunk is being rebuilt."""
        await self._comparison.settled()
        await self._rebuilt.wait()
        await self.keep_rate(length_bytes)

    async def keep_rate(self, length_bytes: int) -> None:
        """Return when the rate allows work at stripes of so many bytes."""
        if self._rate_bytes:
            start_s = max(self._next_start_s, trio.current_time())
            self._next_start_s = start_s + length_bytes / self._rate_bytes
            with trio.move_on_at(start_s):
                await self._rate_changed.park()


def is_there(machine: Machine, each: FileStripe) -> bool:
    """True if a file still has the stripe, or if there is no state that could show it."""
    try:
        return machine.content.is_owned(each)
    except WormError:
        return True
