"""The one way to go through stripes: page by page, so that other tasks of the master run in between."""

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from typing import Self, TypeAlias

import trio

from wormfs.core.errors import NotMasterError
from wormfs.core.model.records import FileStripe
from wormfs.core.placement.stripe_counts import CountedStripe, StripeCounts
from wormfs.metadata.machine.machine import Machine
from wormfs.system.nurseries import plain_nursery

PAGE = 500
"""Stripes of one page: some milliseconds of work."""
REST = 2.0
"""After each page the walk rests this many times as long as the page took: the master answers users then."""
GENTLE_REST = 15.0
"""The same for a walk that nobody waits for, while the master has requests."""
WORK_MAX_S = 0.05
"""What the loop does about a page counts up to this time: beyond it the loop has waited, not worked."""
Page: TypeAlias = Sequence[FileStripe]
Task: TypeAlias = Callable[[], Awaitable[object]]


class _Walk[T]:
    """Pages about the stripes, with a rest after each.

    The loop raises UnavailableError while there is no state. (No async generator: those must be closed when a
    loop over them ends early.)
    """

    def __init__(
        self,
        machine: Machine,
        after: tuple[int, int] | None = None,
        *,
        lists: Collection[int] | None = None,
        page_size: int = PAGE,
        is_urgent: bool = True,
        goes_on: Callable[[], bool] = lambda: True,
    ) -> None:
        """`after`: begin behind the stripe at this place of this inode.

        `lists`: only the stripes on these disks, or in these other lists, are wanted
        (core/placement/stripe_counts.py). The walk then costs what they hold. While the index is being built,
        other stripes come, too. `goes_on`: asked before each page; False ends the walk early.
        """
        self.is_finished = False
        """Whether the last page has come."""
        self._lists = lists
        self._goes_on = goes_on
        self._machine = machine
        self._after = after
        self._page_size = page_size
        self._is_urgent = is_urgent
        self._took_s = 0.0  # to read the page before
        self._given_s = trio.current_time()  # when the loop got it

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        worked_s = min(trio.current_time() - self._given_s, WORK_MAX_S)
        requests = self._machine.request_count
        await trio.sleep(REST * (self._took_s + worked_s))
        if not self._is_urgent and self._machine.request_count != requests:
            await trio.sleep((GENTLE_REST - REST) * (self._took_s + worked_s))
        if self.is_finished or not self._goes_on():
            raise StopAsyncIteration
        began_s = trio.current_time()
        page = self._next_page()
        self._given_s = trio.current_time()
        self._took_s = self._given_s - began_s
        return page

    def _next_page(self) -> T:
        raise NotImplementedError


class StripeWalk(_Walk[Page]):
    """`async for page in StripeWalk(machine)`: every stripe once, at the first file that has it."""

    def _next_page(self) -> Page:
        page = self._machine.content.stripes_page(self._after, self._page_size, self._lists)
        self._after = page.next
        self.is_finished = page.next is None
        return page.stripes


class LayoutWalk(_Walk[Mapping[CountedStripe, int]]):
    """A faster walk for those who only count: each page says how many stripes have which layout."""

    def _next_page(self) -> Mapping[CountedStripe, int]:
        page = self._machine.content.layouts_page(self._after, self._page_size, self._lists)
        self._after = page.next
        self.is_finished = page.next is None
        return page.counts


async def count_stripes(machine: Machine, *, is_urgent: bool = True) -> StripeCounts:
    """The counts of all stripes: at once, unless their index is being built. Raises UnavailableError."""
    walk, walked = StripeWalk(machine, is_urgent=is_urgent), StripeCounts()
    while (indexed := machine.content.stripe_counts()) is None:
        page = await anext(walk, None)
        if page is None:
            return walked
        topology = machine.cluster.topology()
        servers, zones, drives = topology.disk_servers, topology.disk_zones, topology.disk_drives
        policies = machine.cluster.policies
        for _, stripe in page:
            walked.add(CountedStripe.of(stripe), servers, policies, zone_of=zones, drive_of=drives)
    return indexed


async def work_through(walk: StripeWalk, tasks_of: Callable[[Page], Iterable[Task]], *, at_once: int) -> None:
    """Go through the stripes, and do the tasks that `tasks_of` finds in each page, `at_once` side by side.

    Raises NotMasterError as soon as a task does, and UnavailableError while there is no state. Tasks raise no
    other WormError.
    """
    slots = trio.Semaphore(at_once)

    async def do(task: Task) -> None:
        try:
            await task()
        finally:
            slots.release()

    async with plain_nursery(NotMasterError) as nursery:
        async for page in walk:
            for task in tasks_of(page):
                await slots.acquire()
                nursery.start_soon(do, task)


async def side_by_side(tasks: Iterable[Task]) -> None:
    """Do tasks at the same time; other tasks of the master run between their starts.

    Raises NotMasterError as soon as a task does. Tasks raise no other WormError.
    """
    async with plain_nursery(NotMasterError) as nursery:
        for task in tasks:
            nursery.start_soon(task)
            await trio.lowlevel.checkpoint()
