"""Simulated programs that work through a mount that answers by itself.

See docs/design/delegated-operations.md.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

import trio

from wormfs.client.caches import misses
from wormfs.client.content.entries import KernelCache, NoKernelCache
from wormfs.client.content.flush_plan import SmallForm, plan_new_file
from wormfs.client.content.inode_state import InodeState
from wormfs.client.delegated import operations
from wormfs.client.master import holders, pack_files
from wormfs.client.master.command_ranges import SplitRange
from wormfs.client.master.delegated_commands import Place
from wormfs.client.master.pack_files import LongFile, PackFile
from wormfs.core.leases.table import LeaseTable, Recall
from wormfs.core.limits import DELEGATED_PART_MAX_BYTES, EXCLUSIVE_PAGE_MAX, INLINE_MAX_BYTES
from wormfs.master import takeover
from wormfs.rpc.v1 import metadata_pb2
from wormfs.sim.runs import Size
from wormfs.sim.seams import replaced
from wormfs.sim.small_files import SmallFilesMount

RACE_SHARE = 0.25
_PACKED_ABOVE_BYTES = 150
_HELD_ABOVE_BYTES = 180
_SHORT_PAGE = 2


class _Kernel(NoKernelCache):
    """Only mounts with a kernel get exclusive leases. This one neither caches nor orders requests."""

    has_kernel = True


class DelegateMount(SmallFilesMount):
    """A simulated mount that uses delegated operations."""

    delegated_count = 0
    delegated_commit_count = 0
    delegated_long_count = 0
    held_count = 0

    def make_kernel(self) -> KernelCache:
        """As SimMount."""
        return _Kernel()

    async def begin(self) -> None:
        """Note the number of each delegated command, so that the checkers can look for it in the log."""
        await super().begin()
        self._moments: list[int] = []  # of the delegated commands, in the history
        self._late_count = 0  # the delegated commands up to this one may come too late
        commands = self._fs.session.delegated
        send = commands.send

        def send_noted(
            requests: Sequence[tuple[metadata_pb2.TellOwnRequest, Sequence[SplitRange]]],
            inodes: list[int],
            now_s: float,
            place: Place | None,
            file: PackFile | None = None,
            long_file: LongFile | None = None,
        ) -> bool:
            if not send(requests, inodes, now_s, place, file, long_file):
                return False
            request, _ = requests[-1]
            self._keys[trio.lowlevel.current_task()] = request.session_id, request.commands[0].operation
            self._moments += [self._history.begin_sync()] * len(requests)
            self.delegated_count += 1
            self.delegated_commit_count += request.commands[0].HasField("commit_write")
            self.delegated_long_count += long_file is not None
            self.answered_itself.notify()
            if file is not None and file.hold is not None:
                self.held_count += 1
                self.holder = file.hold.holder.node.addresses[0]
                self.sent_to_holder.notify()
            return True

        commands.send = send_noted  # type: ignore[method-assign]
        for directory in self.directories:
            self._fs.start_soon(self._witness, partial(self.list, directory))
        self._fs.start_soon(self._witness, self.read_newest)

    async def act_on(self, parent: int, name: bytes, other: int, new_name: bytes) -> None:
        """As NamesMount.

        Often three operations race for the names, so delegated operations meet ordinary commands.
        """
        act_on = super().act_on
        async with trio.open_nursery() as nursery:
            if self._random.random() < RACE_SHARE:
                nursery.start_soon(act_on, parent, name, other, new_name)
                nursery.start_soon(act_on, other, new_name, parent, name)
            await act_on(parent, name, other, new_name)

    async def _witness(self, look: Callable[[], Awaitable[object]]) -> None:
        """Look whenever a fault asks for it: the programs seldom look at the right moment."""
        while True:
            await self.suspicion.wait()
            await look()

    def session_expired(self, session: int) -> None:
        """A master no longer waits for a session: it serves others before the unconfirmed commands come."""
        is_ours = self._mounted.is_set() and self._fs.session.session_id == session
        if is_ours and (count := self._fs.session.delegated.unconfirmed_count):
            self._history.postpone(self.alias, self._moments[-count])
            self._late_count = len(self._moments)

    def may_lose_changes(self) -> bool:
        """As SimMount. The master refuses late commands after the resume, which has renewed the leases."""
        is_late, self._late_count = self._late_count == len(self._moments) > 0, 0
        return is_late or super().may_lose_changes()


@contextmanager
def eager_owners(mounts: Sequence[DelegateMount], size: Size) -> Iterator[None]:
    """In this block, mounts ask for leases at each change, and learn when a session expires.

    Mostly the mounts also put the longer half of their small files into packs, in several commands.
    Most of these go to holders.
    """
    packs, pages = not (size.saving or size.long_files), size.pages
    expire = LeaseTable.expire

    def expiry_noted(table: LeaseTable, number: int, now_s: float) -> tuple[Recall, ...]:
        for mount in mounts:
            mount.session_expired(number)
        return expire(table, number, now_s)

    def plan_packs(state: InodeState, *arguments: Any, **conditions: Any) -> SmallForm | None:
        if packs and state.size_bytes > _PACKED_ABOVE_BYTES:
            conditions["is_crowded"] = True
        return plan_new_file(state, *arguments, **conditions)

    with (
        replaced(operations, "plan_new_file", plan_packs),
        replaced(LeaseTable, "expire", expiry_noted),
        replaced(misses, "ASK_EVERY", 1),
        replaced(takeover, "EXCLUSIVE_PAGE_MAX", _SHORT_PAGE if pages else EXCLUSIVE_PAGE_MAX),
        replaced(operations, "INLINE_MAX_BYTES", _PACKED_ABOVE_BYTES if packs else INLINE_MAX_BYTES),
        replaced(holders, "INLINE_MAX_BYTES", _HELD_ABOVE_BYTES),
        replaced(pack_files, "BURST_BYTES", 0 if size.long_files else pack_files.BURST_BYTES),
        replaced(
            operations, "DELEGATED_PART_MAX_BYTES", _PACKED_ABOVE_BYTES if packs else DELEGATED_PART_MAX_BYTES
        ),
    ):
        yield
