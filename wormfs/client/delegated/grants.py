"""Gets exclusive leases and inode numbers when programs change a directory often, and returns unused ones."""

import logging
from collections.abc import Sequence
from copy import copy
from dataclasses import replace
from itertools import islice
from typing import NoReturn

import trio

from wormfs.client.caches.held_state import HeldDirectory, row_of
from wormfs.client.caches.holdings import BLIND, Holdings
from wormfs.client.caches.misses import Misses
from wormfs.client.content.shared_packs import PackBatcher
from wormfs.client.master.delegated_commands import Place
from wormfs.client.master.pack_files import PackKind
from wormfs.client.master.session import ClientSession
from wormfs.core.errors import WormError
from wormfs.core.limits import GRANTED_NUMBERS_MAX, NAMES_END
from wormfs.core.model.records import Share
from wormfs.metadata.state.convert import policy_record
from wormfs.rpc.methods import METADATA_TAKE_EXCLUSIVE
from wormfs.rpc.v1 import metadata_pb2, types_pb2

log = logging.getLogger(__name__)

NUMBERS_FIRST = 64
"""Each further grant of inode numbers is four times as large. Unused numbers are gone for ever."""
ROWS_MAX = 50_000  # about 25 MiB
PAGED_ROWS_MAX = 120_000
"""The limit while the mount makes no inodes. GNU rm lists 100,000 names, and removes them by inode number."""
NAMES_MAX = 200_000  # about 25 MiB
RELEASED_MAX = 16_384
"""One request returns at most so many leases."""
IDLE_S = 10.0
"""After this time without a delegated change, all leases go back: a dead mount would block others."""
WAIT_S = 1.0
"""How long a change waits for leases or credit. Then the master decides it."""
BLIND_WAIT_S = 0.02


class Grants:
    """Acquires and returns exclusive leases and inode numbers. One request is under way at a time.

    `run` must be running.
    """

    def __init__(
        self,
        session: ClientSession,
        holdings: Holdings,
        misses: Misses,
        packs: PackBatcher,
        nursery: trio.Nursery,
    ) -> None:
        self._session = session
        self._holdings = holdings
        self._state = holdings.state
        self._nursery = nursery
        self._misses = misses
        self._packs = packs
        self._asking = trio.Lock()
        self._number_count = NUMBERS_FIRST

    def next_number(self) -> int:
        """The granted inode number for the next command; 0: there is none.

        For an identity that is bound to shares each number belongs to one operation, and ends with it.
        """
        numbers, delegated = self._state.numbers, self._session.delegated
        if delegated.grant is None:
            return next(reversed(numbers), 0)
        due = delegated.grant.first_number + delegated.next_operation - delegated.grant.first_operation
        while numbers and (passed := next(reversed(numbers))) < due:
            self._state.drop(passed)
        return due if due in numbers else 0

    async def prepare(self, places: Sequence[Place], *, makes: bool, file_bytes: int = 0) -> bool:
        """Get what a delegated change of these names, or the commit of a file, lacks.

        False: ask the master.
        """
        state, delegated, now_s = self._state, self._session.delegated, trio.current_time()
        if not delegated.is_offered or not self._session.link.is_connected:
            return False
        lacking = [each for each in places if not state.covers(*each)]
        due = [
            self._misses.is_due(each, now_s, makes=makes, is_held=each in state.directories)
            for each in dict(lacking)
        ]
        if not all(due):
            return False
        with trio.move_on_after(WAIT_S):
            for place in lacking:
                await self._ask_apart(place)
            if not all(state.covers(*each) for each in places):
                return False
            if makes and self._lacks_numbers():
                await self._ask_apart(None, makes=True)
            with trio.move_on_after(BLIND_WAIT_S):
                await self._holdings.wait_sighted()
            await delegated.wait_credit(file_bytes)
            return True
        return False

    def _lacks_numbers(self) -> bool:
        return not self.next_number() and not self._state.numbers

    async def _ask_apart(self, place: Place | None, *, makes: bool = False) -> None:
        """Ask in another task: a cancelled request would cost the connection."""
        done = trio.Event()

        async def ask() -> None:
            await self._ask(place, makes=makes)
            done.set()

        self._nursery.start_soon(ask)
        await done.wait()

    async def _ask(self, place: Place | None, *, makes: bool = False) -> None:
        """Ask for the page of a name, or for inode numbers (`makes`). Return what was dropped."""
        holdings, state = self._holdings, self._state
        disturbed: set[int] = set()
        request = metadata_pb2.TakeExclusiveRequest()

        def question() -> metadata_pb2.TakeExclusiveRequest | None:
            if place is None:
                holdings.drop(state.excess(ROWS_MAX if makes else PAGED_ROWS_MAX, NAMES_MAX))
            elif not state.covers(*place):
                directory, request.page.name = place
                if held := state.directories.get(directory):
                    request.page.after, request.page.last = held.gap_at(request.page.name)
                self._misses.fill(request, directory, trio.current_time())
            request.number_count = self._number_count if makes and self._lacks_numbers() else 0
            delegated = self._session.delegated
            request.next_operation = delegated.next_operation
            # Commands that wait for a pack need their leases.
            unused = state.released - delegated.inodes() if delegated.has_files else state.released
            request.released.extend(islice(unused, RELEASED_MAX))
            state.released.difference_update(request.released)
            holdings.disturbed = disturbed
            return request if request.inode or request.number_count or request.released else None

        async with self._asking:
            try:
                reply = await self._session.link.ask_now(METADATA_TAKE_EXCLUSIVE, question)
            except WormError as error:
                log.debug("no exclusive lease of directory %d: %s", request.inode, error.message)
                return
            finally:
                holdings.disturbed = None
            if reply is not None:
                self._adopt_numbers(reply, disturbed)
                self._adopt_pages(request, reply, disturbed)

    def _adopt_numbers(self, reply: metadata_pb2.TakeExclusiveReply, disturbed: set[int]) -> None:
        numbers = range(reply.first_number, reply.end_number)
        if numbers:
            self._session.delegated.grant = (
                copy(reply.number_grant) if reply.HasField("number_grant") else None
            )
        if BLIND in disturbed or not disturbed.isdisjoint(numbers):
            self._state.released.update(numbers)
        elif numbers:
            self._state.numbers.update(dict.fromkeys(reversed(numbers)))
            self._number_count = min(4 * self._number_count, GRANTED_NUMBERS_MAX)

    def _adopt_pages(
        self,
        request: metadata_pb2.TakeExclusiveRequest,
        reply: metadata_pb2.TakeExclusiveReply,
        disturbed: set[int],
    ) -> None:
        state, rows_before = self._state, len(self._state.rows)
        for each in (reply, *reply.more):
            if each.HasField("directory"):
                self._adopt(each, disturbed)
        if request.inode in state.directories and reply.HasField("directory"):
            self._misses.paid(request, reply, len(state.rows) - rows_before)
        if reply.after or reply.last or len(state.rows) > PAGED_ROWS_MAX:
            self._holdings.drop(state.excess(PAGED_ROWS_MAX, NAMES_MAX))

    def _adopt(self, reply: metadata_pb2.TakeExclusiveReply, disturbed: set[int]) -> None:
        state, changing, delegated = self._state, self._holdings.changing, self._session.delegated

        def take(attributes: types_pb2.Attributes) -> bool:
            inode = attributes.inode
            is_current = BLIND not in disturbed and inode not in disturbed and inode not in changing
            if inode not in state.rows:  # a held row is as new, or newer
                if is_current:
                    state.rows[inode] = row_of(attributes)
                    state.released.discard(inode)
                else:
                    state.released.add(inode)
            return is_current

        inode, share, policy = reply.directory.inode, reply.directory.share, policy_record(reply.policy)
        entries = []
        for entry in reply.entries:
            name, child = entry.name, entry.inode
            entries.append((name, child))
            if entry.HasField("attributes") and take(entry.attributes):
                state.names.places[child] = (inode, name)
                if entry.lacks_xattrs:
                    state.without_xattrs.add(child)
        if take(reply.directory):
            kind = PackKind(
                reply.policy_number, share, policy.k, policy.stripe_size_bytes, reply.compress, policy.m > 0
            )
            held = HeldDirectory(reply.policy_number, {}, reply.quota, kind if reply.takes_packs else None)
            held.buffers_saves = reply.buffers_saves
            if known := state.directories.get(inode):
                held = replace(held, names=known.names, bounds=known.bounds)
            held.add_page(reply.after, reply.last or NAMES_END, entries)
            state.directories[inode] = held
            state.names.estimate += len(entries) + 2
            self._misses.granted(inode)
        state.limited_uids = frozenset(reply.limited_uids)
        state.policies.all[reply.policy_number] = policy
        if reply.share_root:
            state.shares.all[share] = Share(share, "", reply.share_root)
        else:
            state.shares.all.pop(share, None)
        delegated.seen_sequence = max(delegated.seen_sequence, reply.sequence)
        self._session.clock.changed(reply.time_ns)

    async def run(self) -> NoReturn:
        """Return leases that are not used, until cancelled."""
        while True:
            count = self._session.delegated.count
            await trio.sleep(IDLE_S)
            if self._session.delegated.count == count:
                self._holdings.clear()
                self._packs.rest()
                self._number_count = NUMBERS_FIRST
            if self._state.released or self._state.rows:
                for _ in range(len(self._state.released) // RELEASED_MAX + 1):
                    await self._ask(None)
