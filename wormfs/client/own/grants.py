"""Gets exclusive leases and inode numbers when programs change a directory often, and returns unused ones."""

import logging
from collections.abc import Sequence
from copy import copy
from typing import NoReturn

import trio

from wormfs.client.caches.held_state import Directory, row_of
from wormfs.client.caches.holdings import BLIND, Holdings
from wormfs.client.caches.misses import Misses
from wormfs.client.master.pack_files import PackKind
from wormfs.client.master.session import Session
from wormfs.client.own.packs import OwnPacks
from wormfs.core.errors import WormError
from wormfs.core.limits import GRANTED_NUMBERS_MAX
from wormfs.core.records import Share
from wormfs.metadata.state.convert import policy_record
from wormfs.rpc.methods import METADATA_TAKE_EXCLUSIVE
from wormfs.rpc.v1 import metadata_pb2, types_pb2

log = logging.getLogger(__name__)

NUMBERS_FIRST = 64
"""Each further grant of inode numbers is four times as large. Unused numbers are gone for ever."""
ROWS_MAX = 50_000  # about 25 MiB
NAMES_MAX = 200_000  # about 25 MiB
IDLE_S = 10.0
"""After this time without an own change, all leases go back: others would have to wait for a dead mount."""
WAIT_S = 1.0
"""How long a change waits for leases or credit. Then the master decides it."""
BLIND_WAIT_S = 0.02


class Grants:
    """See the module. One request is under way at a time. `run` must be running."""

    def __init__(
        self, session: Session, holdings: Holdings, misses: Misses, packs: OwnPacks, nursery: trio.Nursery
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
        numbers, own = self._state.numbers, self._session.own
        if own.grant is None:
            return next(reversed(numbers), 0)
        due = own.grant.first_number + own.next_operation - own.grant.first_operation
        while numbers and (passed := next(reversed(numbers))) < due:
            self._state.drop(passed)
        return due if due in numbers else 0

    async def prepare(self, inodes: Sequence[int], directories: Sequence[int], *, makes: bool) -> bool:
        """Get what an own change of these inodes and directories lacks. False: the master must decide."""
        state, own = self._state, self._session.own
        if not own.is_offered or not self._session.is_connected:
            return False
        lacking = [each for each in directories if each not in state.directories]
        wanted = [each for each in lacking if self._misses.is_due(each, trio.current_time(), makes=makes)]
        if not all(each in state.directories or each in wanted for each in directories):
            return False
        if not directories and not all(each in state.rows for each in inodes):
            return False
        with trio.move_on_after(WAIT_S):
            for directory in wanted:
                await self._ask_apart(directory, makes=False)
            if not all(each in state.directories for each in directories):
                return False
            if makes and self._lacks_numbers():
                await self._ask_apart(0, makes=True)
            with trio.move_on_after(BLIND_WAIT_S):
                await self._holdings.wait_sighted()
            while not own.has_credit(trio.current_time()):
                await own.wait_round()
            return True
        return False

    def _lacks_numbers(self) -> bool:
        return not self.next_number() and not self._state.numbers

    async def _ask_apart(self, directory: int, *, makes: bool) -> None:
        """Ask in another task: a cancelled request would cost the connection."""
        done = trio.Event()

        async def ask() -> None:
            await self._ask(directory, makes=makes)
            done.set()

        self._nursery.start_soon(ask)
        await done.wait()

    async def _ask(self, directory: int, *, makes: bool) -> None:
        holdings, state = self._holdings, self._state
        disturbed: set[int] = set()

        def question() -> metadata_pb2.TakeExclusiveRequest | None:
            if makes or not directory:
                holdings.drop(state.excess(ROWS_MAX, NAMES_MAX))
            request = self._misses.request(
                0 if directory in state.directories else directory, trio.current_time()
            )
            request.number_count = self._number_count if makes and self._lacks_numbers() else 0
            own = self._session.own
            request.next_operation = own.next_operation
            # Commands that wait for a pack need their leases.
            request.released.extend(state.released - own.inodes() if own.has_files else state.released)
            state.released.difference_update(request.released)
            holdings.disturbed = disturbed
            return request if request.inode or request.number_count or request.released else None

        async with self._asking:
            try:
                reply = await self._session.ask_now(METADATA_TAKE_EXCLUSIVE, question)
            except WormError as error:
                log.debug("no exclusive lease of directory %d: %s", directory, error.message)
                return
            finally:
                holdings.disturbed = None
            if reply is not None:
                self._adopt_numbers(reply, disturbed)
                for each in (reply, *reply.more):
                    if each.HasField("directory"):
                        self._adopt(each, disturbed)
                if reply.more:
                    self._misses.tree_granted()

    def _adopt_numbers(self, reply: metadata_pb2.TakeExclusiveReply, disturbed: set[int]) -> None:
        numbers = range(reply.first_number, reply.end_number)
        if numbers:
            self._session.own.grant = copy(reply.number_grant) if reply.HasField("number_grant") else None
        if BLIND in disturbed or not disturbed.isdisjoint(numbers):
            self._state.released.update(numbers)
        elif numbers:
            self._state.numbers.update(dict.fromkeys(reversed(numbers)))
            self._number_count = min(4 * self._number_count, GRANTED_NUMBERS_MAX)

    def _adopt(self, reply: metadata_pb2.TakeExclusiveReply, disturbed: set[int]) -> None:
        state, changing, own = self._state, self._holdings.changing, self._session.own

        def take(attributes: types_pb2.Attributes) -> bool:
            inode = attributes.inode
            is_current = BLIND not in disturbed and inode not in disturbed and inode not in changing
            if inode not in state.rows:  # a held row is as new, or newer
                if is_current:
                    state.rows[inode] = row_of(attributes)
                else:
                    state.released.add(inode)
            return is_current

        inode, share, policy = reply.directory.inode, reply.directory.share, policy_record(reply.policy)
        for entry in reply.entries:
            if entry.HasField("attributes") and take(entry.attributes):
                state.names.places[entry.inode] = (inode, entry.name)
        if take(reply.directory):
            names = {entry.name: entry.inode for entry in reply.entries}
            kind = PackKind(reply.policy_number, share, policy.k, policy.stripe_size_bytes, reply.compress)
            packs = kind if reply.takes_packs else None
            state.directories[inode] = Directory(reply.policy_number, names, reply.quota, packs)
            self._misses.granted(inode)
        state.limited_uids = frozenset(reply.limited_uids)
        state.policies.all[reply.policy_number] = policy
        if reply.share_root:
            state.shares.all[share] = Share(share, "", reply.share_root)
        else:
            state.shares.all.pop(share, None)
        own.seen_sequence = max(own.seen_sequence, reply.sequence)
        self._session.clock.changed(reply.time_ns)
        if len(state.rows) > ROWS_MAX:
            self._holdings.drop(state.excess(ROWS_MAX, NAMES_MAX))

    async def run(self) -> NoReturn:
        """Return leases that are not used, until cancelled."""
        while True:
            count = self._session.own.count
            await trio.sleep(IDLE_S)
            if self._session.own.count == count:
                self._holdings.clear()
                self._packs.rest()
                self._number_count = NUMBERS_FIRST
            if self._state.released or self._state.rows:
                await self._ask(0, makes=False)
