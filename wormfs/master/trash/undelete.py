"""Brings back a file or a tree, by one ordinary request for each name: so leases and quotas hold.

A tree is what was deleted together with its top (`Deletions`), and of each name the newest entry. A directory
keeps its entry until all below it is back, so a repeated undelete goes on where the first one ended.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from functools import partial
from typing import NamedTuple

import trio

from wormfs.core.auth.permissions import READ, SEARCH
from wormfs.core.errors import (
    ExistsError,
    NoSpaceError,
    NotFoundError,
    QuotaError,
    ReadOnlyError,
    UnavailableError,
    WormError,
)
from wormfs.core.limits import NAMES_END
from wormfs.core.model.trash import Restore
from wormfs.core.trash.keeping import PAGE
from wormfs.core.trash.restoring import PAUSE_S, Deletions, decide_leave, unfinished
from wormfs.core.wording import name_text
from wormfs.master.service import MasterService
from wormfs.master.trash.search import TrashMatch, TrashSearch, live_child, names_in
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.operations.internal import UNDELETE_STEP, step_for
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import trash_pb2 as pb

REPORT_S = 0.2
_NEVER_NS = (1 << 63) - 1
_ENDS_ALL = (NoSpaceError, QuotaError, ReadOnlyError, UnavailableError)
"""These end the undelete, which can be repeated when the cause is gone. Other errors leave out one path."""


class _Step(NamedTuple):
    """The newest entry of a name. A directory comes a second time, after all below it."""

    found: TrashMatch
    is_due: bool = True  # False: it stays in the trash, and so does all below it
    begun: Restore | None = None
    leaves: bool = False


class UndeleteRun:
    """One undelete. Its methods raise WormError, and report now and then."""

    def __init__(
        self, machine: Machine, master: MasterService, search: TrashSearch, since_ns: int | None
    ) -> None:
        """`since_ns`: all that was deleted from then on comes back; None: what was deleted together."""
        self._machine = machine
        self._perform = master.perform
        self._search = search
        self._is_given = since_ns is not None
        self._since_ns = since_ns or 0
        self._shares: set[int] = set()
        self._progress = pb.UndeleteProgress()
        self._reported_s = trio.current_time()

    async def bring_back(self, found: TrashMatch, to: bytes) -> AsyncGenerator[pb.UndeleteProgress]:
        """Bring an entry back as `to`; else in its own place, with the directories above it."""
        way: list[tuple[bytes, TrashMatch | None]]
        way = [(name, None) for name in names_in(to)] if to else self._search.way_to(found)
        if not way:
            raise ExistsError("/ exists: choose a new name") if to else NotFoundError("it has left the trash")
        self._progress.path = b"".join([b"/" + name for name, _ in way])
        begun = self._machine.read(lambda state: unfinished(state, found.entry))
        top = _Step(found, begun=begun)
        async for report in self._find_since(self._tree(top)):
            yield report
        try:
            parent = await self._directory(way[:-1])
            inode = await self._restore(found, parent, way[-1][0], self._since_ns)
        except WormError as error:
            raise _named(error, self._progress.path) from None
        if found.row.is_dir:
            async for report in self._restore_all(self._below(found.entry.inode), inode):
                yield report
            await self._finish(found, inode, self._since_ns)
            self._progress.partial = self._may_be_partial()
        yield await self._end()

    async def fill(self, directory: int, path: bytes) -> AsyncGenerator[pb.UndeleteProgress]:
        """Bring back what was last deleted below a directory that exists. NotFoundError: there is nothing."""
        self._progress.path = path
        holders = [each async for each in self._search.holders_below(directory)]
        async for report in self._find_since(each for holder in holders for each in self._below(holder)):
            yield report
        for holder in holders:
            async for report in self._restore_all(self._below(holder), holder, is_live=True):
                yield report
        if not (self._shares or self._progress.left):
            raise NotFoundError(f"{name_text(path)} exists, and the trash has nothing that was below it")
        self._progress.partial = self._may_be_partial()
        yield await self._end()

    # --- choosing -------------------------------------------------------------------------------

    def _tree(self, top: _Step) -> Iterator[_Step | None]:
        yield top
        if top.found.row.is_dir:
            yield from self._below(top.found.entry.inode)

    def _below(self, directory: int) -> Iterator[_Step | None]:
        """The names below a live or deleted directory, depth first. None: one that the asker cannot see."""
        levels: list[tuple[_Step | None, bytes]] = [(None, NAMES_END)]
        while levels:
            top, before = levels.pop()
            parent = directory if top is None else top.found.entry.inode
            name, step = self._machine.read(partial(self._next, parent=parent, before=before))
            if not name:
                yield top and top._replace(leaves=True)
                continue
            levels.append((top, name))
            yield step
            if step is not None and step.is_due and step.found.row.is_dir:
                levels.append((step, NAMES_END))

    def _next(self, state: SqliteState, parent: int, before: bytes) -> tuple[bytes, _Step | None]:
        entry, holder = state.trash.newest_before(parent, before), state.inodes.get(parent)
        if entry is None or holder is None or not self._search.asker.may(holder, READ | SEARCH):
            return b"", None
        found = None if entry.is_replaced else self._search.seen(state, entry)
        if found is None:
            return entry.name, None
        begun = unfinished(state, entry) if found.row.is_dir else None
        is_free = state.names.get(parent, entry.name) in (None, begun and begun.inode)
        is_recent = entry.deleted_ns >= self._since_ns and (self._is_given or not entry.is_passed_over)
        return entry.name, _Step(found, is_free and is_recent, begun)

    async def _find_since(self, steps: Iterator[_Step | None]) -> AsyncIterator[pb.UndeleteProgress]:
        """Work out when the deletion began, unless the caller has said so."""
        deletions, begun_ns = Deletions(), _NEVER_NS
        for step in () if self._is_given else steps:
            if step is not None and step.is_due:
                deletions.add(step.found.entry.deleted_ns)
                begun_ns = min(begun_ns, step.begun.since_ns if step.begun else _NEVER_NS)
            if await self._is_time_to_report():
                yield self._report()
        if (began_ns := deletions.began_ns()) is not None:
            self._since_ns = min(began_ns, begun_ns)
        self._progress.since_ns = self._since_ns

    # --- restoring ------------------------------------------------------------------------------

    async def _directory(self, way: list[tuple[bytes, TrashMatch | None]]) -> int:
        """The live directory at the end of a way. Deleted ones on it come back, without their files."""
        row = self._machine.read(lambda state: state.inodes.get(self._search.root))
        for name, found in way:
            if row is None or not row.is_dir or not self._search.asker.may(row, SEARCH):
                row = None
                break
            look = partial(live_child, parent=row.inode, name=name)
            if found is not None and self._machine.read(look) is None:
                await self._finish(found, await self._restore(found, row.inode, name, _NEVER_NS), 0)
            row = self._machine.read(look)
        if row is None or not row.is_dir:
            raise NotFoundError("there is no directory for it that you may enter: choose a place with --to")
        return row.inode

    async def _restore_all(
        self, steps: Iterator[_Step | None], top: int, *, is_live: bool = False
    ) -> AsyncIterator[pb.UndeleteProgress]:
        """`top`: the directory that gets the names. `is_live`: it is the one that they were deleted from."""
        parents, left = [top], []  # a parent 0 could not be brought back
        for step in steps:
            if step is None:
                pass
            elif step.leaves:
                if inode := parents.pop():
                    await self._finish(step.found, inode, self._since_ns)
            elif not step.is_due:
                self._progress.left += 1
                if is_live and len(parents) == 1 and not step.found.entry.is_passed_over:
                    left.append(step.found.entry.number)
            else:
                inode = parents[-1] and await self._try(step.found, parents[-1])
                if step.found.row.is_dir:
                    parents.append(inode)
            if await self._is_time_to_report():
                yield self._report()
        for start in range(0, len(left), PAGE):
            await self._leave(left[start : start + PAGE], top, self._since_ns)

    async def _try(self, found: TrashMatch, parent: int) -> int:
        """As `_restore`, under the entry's own name. 0: it failed, and is reported."""
        try:
            return await self._restore(found, parent, found.entry.name, self._since_ns)
        except WormError as error:
            named = _named(error, self._search.path_of(found) or found.entry.name)
            if isinstance(error, _ENDS_ALL):
                raise named from None
            self._progress.problems.append(named.message)
            return 0

    async def _restore(self, found: TrashMatch, parent: int, name: bytes, since_ns: int) -> int:
        """Give an entry a name. Returns the inode that has it."""
        entry, request = found.entry, step_for(self._search.asker)
        request.number, request.inode, request.parent, request.name = entry.number, entry.inode, parent, name
        if found.row.is_dir:
            request.since_ns, request.mtime_ns = since_ns, await self._mtime_before(found, since_ns)
        self._shares.add(entry.share)
        inode = (await self._perform(UNDELETE_STEP, request)).inode
        self._progress.restored += 1
        return inode

    async def _mtime_before(self, directory: TrashMatch, since_ns: int) -> int:
        """The mtime that a directory had before its entries were deleted."""
        first = _NEVER_NS, directory.row.mtime_ns
        async for page in self._search.pages(directory.entry.inode):
            due = [each for each in page if each.deleted_ns >= since_ns and not each.is_replaced]
            first = min([first, *[(each.number, each.parent_mtime_ns) for each in due]])
        return first[1]

    async def _finish(self, directory: TrashMatch, inode: int, since_ns: int) -> None:
        """Hand the entries that stay in the trash to the new directory `inode`, and give it its times."""
        async for page in self._search.pages(directory.entry.inode):
            await self._leave([each.number for each in page], inode, since_ns)
        await self._perform(UNDELETE_STEP, pb.UndeleteStepRequest(number=directory.entry.number, inode=inode))

    async def _leave(self, numbers: list[int], parent: int, since_ns: int) -> None:
        self._machine.change(partial(decide_leave, numbers=numbers, parent=parent, since_ns=since_ns))
        await self._search.pacer.rest_if_due()

    # --- reporting ------------------------------------------------------------------------------

    async def _is_time_to_report(self) -> bool:
        return await self._search.pacer.rest_if_due() and trio.current_time() > self._reported_s + REPORT_S

    def _report(self) -> pb.UndeleteProgress:
        self._reported_s, report = trio.current_time(), pb.UndeleteProgress()
        report.CopyFrom(self._progress)
        del self._progress.problems[:]
        return report

    async def _end(self) -> pb.UndeleteProgress:
        await self._machine.log.wait_durable(self._machine.sequence)
        self._progress.end = True
        return self._report()

    def _may_be_partial(self) -> bool:
        shares = self._machine.keeper.identity.trash.shares
        dropped_ns = max([shares[each].dropped_ns for each in self._shares if each in shares], default=0)
        return dropped_ns > 0 and dropped_ns >= self._since_ns - PAUSE_S * 10**9


def _named(error: WormError, path: bytes) -> WormError:
    if not isinstance(error, UnavailableError):
        error.args = (f"{name_text(path)}: {error.message}",)
    return error
