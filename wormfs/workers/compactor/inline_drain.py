"""Drains inline data into packs and overlays (docs/use/space.md, "The write buffer").

The state reports each change of inline data to master/inline_buffer.py, so a round costs what was written. A
crash leaves at most a stripe that is allocated to the session of this work, and becomes garbage with it.

What only snapshots keep of a file is listed apart from the file, under its number plus MADE_UP.
"""

import logging
from collections.abc import Iterable, Sequence
from functools import partial
from math import inf
from typing import cast

import trio

from wormfs.client.master.pack_files import PackKind
from wormfs.core.content import packs
from wormfs.core.content.relocation import MovedPage, decide_move_inline
from wormfs.core.errors import DataLossError
from wormfs.core.features import Feature
from wormfs.core.layout.owners import is_in_snapshot
from wormfs.core.model.records import InlineRange
from wormfs.core.model.snapshot_inodes import MADE_UP, real_inode
from wormfs.core.placement.survival import new_stripes
from wormfs.master.inline_buffer import FILES_MAX
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.operations.content import written_stripe
from wormfs.metadata.state.convert import inline_messages
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import types_pb2
from wormfs.system.worker import Seconds, Worker, item, seconds_of
from wormfs.workers.compactor.inline_plan import DrainPart, Way, page_around, plan_file, plan_kept
from wormfs.workers.compactor.rewriter import Batches, Finder, PackLoad, may_pack, pack_kind
from wormfs.workers.space_work import FILES_AT_ONCE, SCAN_S, Connect, Shift, shift

log = logging.getLogger(__name__)

LOOK_S = 60.0
WATCH_S = 1.0
"""How often the worker checks that the state is still the one that reports to it."""
RETRY_S = 10.0
LATER_S = 300.0
"""Files whose inline data could not leave for a passing reason are tried again after this time."""
PACK_MIN_BYTES = 256 << 10
"""Without pressure a pack is full, or holds at least so much. Else a trickle would make many tiny packs."""


_Part = tuple[PackKind, DrainPart]


class InlineDrain(Finder):
    """The worker that keeps inline data within its bound."""

    def __init__(self, machine: Machine, nodes: Nodes, master: MasterService, connect: Connect) -> None:
        super().__init__(machine, nodes, master, connect)
        self._buffer = master.inline
        self._worker = Worker("inline-packing", "moves inline data out of the metadata", log)
        self._watched: tuple[SqliteState, bool] | None = None  # with `_relocates`
        self._scan_after: int | None = None  # an inode; None: no scan is under way
        self._scan_s = self._later_s = -inf  # when these are due
        self._later: set[int] = set()
        self._found: list[int] = []  # by the scan, or due again; they wait for space in the buffer

    async def run(self, after_s: Seconds) -> None:
        """Work until cancelled or no longer master. Without pressure, inline data stays for `after_s`."""
        self._buffer.on_pressure = self._worker.wake
        watcher = Worker("inline-watch", "keeps count of the inline data", log, level=logging.DEBUG)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(partial(watcher.run, at_once=True), self.watch, WATCH_S)
                await self._worker.run(
                    lambda: self.look(seconds_of(after_s)),
                    lambda: min(seconds_of(after_s) or LOOK_S, LOOK_S),
                    RETRY_S,
                )
                nursery.cancel_scope.cancel()
        finally:
            self._unwatch()

    def watch(self) -> None:
        """Have the state report changes. What another state had, or what could not leave, needs a scan."""
        keeper = self._machine.keeper
        if not self._buffer.bound_bytes or not may_pack(self._machine, self._master):
            self._unwatch()
        elif self._watched != (keeper.state, self._relocates):
            self._watched, self._scan_s = (keeper.state, self._relocates), -inf
            keeper.state.content.on_inline = self._buffer.note

    def _unwatch(self) -> None:
        if self._watched is not None and self._watched[0].content.on_inline == self._buffer.note:
            self._watched[0].content.on_inline = None
        self._watched = None
        self._buffer.clear()

    @property
    def _relocates(self) -> bool:
        return self._machine.cluster.has(Feature.RELOCATION)

    async def look(self, after_s: float) -> None:
        """Drain what has waited for `after_s`, and under pressure the oldest of the rest."""
        self.watch()
        if self._watched is None:
            return
        buffer = self._buffer
        buffer.note_drain(works=not self._worker.failures_in_a_row)
        try:
            async with shift(self._machine, self._connect) as work:
                while buffer.bound_bytes and await self._round(after_s, work):
                    await trio.lowlevel.checkpoint()
        except Exception:
            buffer.note_drain(works=False)
            raise
        finally:
            if buffer.is_pressed:
                self._worker.wake()

    async def _round(self, after_s: float, work: Shift) -> bool:
        """True: another one should follow at once."""
        buffer = self._buffer
        goes_on = await self._find_older(after_s, work)
        due = buffer.due(trio.current_time() - after_s)
        batches = Batches[_Part]()
        for at in range(0, len(due), FILES_AT_ONCE):
            for kind, part in await self._plan(due[at : at + FILES_AT_ONCE], work):
                load = PackLoad(part.length_bytes, len(part.spans))
                if part.way is Way.OVERLAY:
                    await self._write([(kind, part)], work)
                elif full := batches.add(kind, (kind, part), load, part.way):
                    await self._write(full, work)
            await self._rest(work)
        for batch in batches.unfilled:
            is_long = sum([part.length_bytes for _, part in batch]) >= PACK_MIN_BYTES
            if is_long or len(batch) == packs.FILES_MAX or buffer.is_pressed:
                await self._write(batch, work)
        return goes_on or buffer.is_pressed

    async def _rest(self, work: Shift) -> None:
        await work.rest(is_urgent=self._buffer.is_half_full)

    # --- finding --------------------------------------------------------------------------------

    async def _find_older(self, after_s: float, work: Shift) -> bool:
        """List some of the inline data that the buffer does not know. True: there is more of it."""
        buffer, now_s = self._buffer, trio.current_time()
        if packs.is_weakened(self._nodes.views(), self._machine.cluster.policy):
            return False
        if self._scan_after is None and (now_s >= self._scan_s or buffer.has_overflowed):
            self._scan_after, self._scan_s, buffer.has_overflowed = 0, now_s + SCAN_S, False
        if now_s >= self._later_s and not self._found:
            self._found, self._later = sorted(self._later, reverse=True), set()
            self._later_s = now_s + LATER_S
        end_bytes = buffer.waiting_bytes + buffer.start_bytes
        while (self._found or self._scan_after is not None) and not buffer.is_half_full:
            if not self._found:
                self._found = self._machine.read(self._scan_page)[::-1]
            self._machine.read(partial(self._list, after_s=after_s, end_bytes=end_bytes))
            if buffer.waiting_bytes >= end_bytes:
                break
            await self._rest(work)
        return bool(self._found) or self._scan_after is not None

    def _scan_page(self, state: SqliteState) -> list[int]:
        after = self._scan_after or 0
        found, self._scan_after = state.content.inline_files(after, packs.FILE_MIN_BYTES, FILES_AT_ONCE)
        return found

    def _list(self, state: SqliteState, after_s: float, end_bytes: int) -> None:
        """Move files from the end of `_found` into the buffer."""
        buffer, cold_ns = self._buffer, self._machine.now_ns() - int(after_s * 1e9)
        for _ in range(FILES_AT_ONCE):
            if not self._found or buffer.waiting_bytes >= end_bytes:
                return
            row = state.inodes.get(self._found.pop())
            if row and (held_bytes := state.content.listed_bytes(row.inode)):
                since_s = -inf if row.ctime_ns <= cold_ns else trio.current_time()
                buffer.add(row.inode, min(held_bytes, buffer.start_bytes // 2), since_s)

    async def _plan(self, inodes: Iterable[int], work: Shift) -> list[_Part]:
        """What can leave of these files. The others stop counting."""
        machine, buffer, views = self._machine, self._buffer, self._nodes.views()
        lacking = {
            number
            for number, policy in machine.cluster.policies.items()
            if not (self._nodes.topology.untrusted_disks or new_stripes(views, policy))
        }
        found = []
        for inode in inodes:
            listed_bytes = buffer.bytes_of(inode)
            parts, next_bytes = machine.read(partial(self._plan_page, inode=inode, offset_bytes=0))
            while next_bytes is not None:
                await self._rest(work)
                more, next_bytes = machine.read(
                    partial(self._plan_page, inode=inode, offset_bytes=next_bytes)
                )
                parts += more
            leaving = [
                (kind, part)
                for kind, part in parts
                if part.way is not Way.LATER and kind.policy not in lacking
            ]
            has_changed = buffer.bytes_of(inode) != listed_bytes  # perhaps on a page that was planned already
            if len(leaving) < len(parts) or (has_changed and not parts):
                self._postpone(inode)
            elif not parts:
                buffer.forget(inode)
            found += leaving
        return found

    def _plan_page(self, state: SqliteState, inode: int, offset_bytes: int) -> tuple[list[_Part], int | None]:
        """The parts on the page of the map that has this offset, and the next offset with inline data."""
        row, relocates = state.inodes.get(inode), self._relocates
        if row is None or (is_in_snapshot(inode) and not relocates):
            return [], None
        page = page_around(row, offset_bytes)
        if is_in_snapshot(inode):
            parts = plan_kept(state, row, page)
        else:
            is_written = inode in self._master.leases.writers
            parts = plan_file(state, row, page, is_written=is_written, relocates=relocates)
        is_last = page.end_bytes >= row.size_bytes and not is_in_snapshot(inode)
        next_bytes = None if is_last else state.content.next_listed(inode, page.end_bytes)
        return [(_kind_for(state, part), part) for part in parts], next_bytes

    def _postpone(self, inode: int) -> None:
        self._buffer.forget(inode)
        if len(self._later) < FILES_MAX:
            self._later.add(inode)
        else:
            self._scan_s = min(self._scan_s, trio.current_time() + LATER_S)

    # --- moving ---------------------------------------------------------------------------------

    async def _write(self, batch: list[_Part], work: Shift) -> None:
        """Afterwards none of the files counts, unless the batch waits for disks to come back."""
        machine, buffer, kind, parts = self._machine, self._buffer, batch[0][0], [each[1] for each in batch]
        if not buffer.is_pressed and self._is_weakened(kind.policy):
            return
        rows = {_listed_as(part.row.inode): part.row for part in parts}
        try:
            await self._master.admit()
            await work.client()  # if that fails, it is not the fault of an item
            with item(f"the inline data of inode {parts[0].row.inode}"):
                if parts[0].way is Way.WHOLE_FILE:
                    await self._rewriter(work).pack_files(kind, rows.values())
                else:
                    await self._move(kind, parts, work)
                buffer.note_drain(works=True)
        except Exception:
            for inode in rows:
                self._postpone(inode)
            raise
        for inode in rows:
            if machine.read(partial(_has_inline, inode=inode)):  # they have changed meanwhile, or failed
                self._postpone(inode)
            else:
                buffer.forget(inode)
        await self._rest(work)

    async def _move(self, kind: PackKind, parts: list[DrainPart], work: Shift) -> None:
        fs = await work.client()
        read: list[tuple[int, list[InlineRange], bytes]] = []
        for part in parts:
            await trio.lowlevel.checkpoint()
            inline = self._machine.read(partial(_planned_inline, part=part))
            messages = inline_messages(inline)
            try:
                await fs.keys.have_keys(messages)
                opened = fs.keys.decrypted(messages, part.row.stripe_size_bytes)
            except DataLossError as error:
                work.skip(part.row.inode, error.message)
                continue
            if inline:
                read.append((part.row.inode, inline, b"".join([cast("bytes", each.data) for each in opened])))

        async def commit(holder: int, stripe: types_pb2.Stripe, offsets: Sequence[int]) -> None:
            self._master.formats.require(Feature.PACKS)
            pages = [MovedPage(*each[:2], offset) for each, offset in zip(read, offsets, strict=True)]
            decide = partial(decide_move_inline, holder=holder, share=kind.share, pages=pages)
            self._machine.change(
                partial(decide, stripe=written_stripe(stripe), is_pack=parts[0].way is Way.PACK)
            )
            await self._machine.log.confirm()

        if read:
            await self._rewriter(work).store(kind, real_inode(read[0][0]), [each[2] for each in read], commit)


def _kind_for(state: SqliteState, part: DrainPart) -> PackKind:
    """Overlays are read in tiny pieces, and their bytes are compressed when they are compacted."""
    kind = pack_kind(state, part.row)
    return kind._replace(compress=False) if part.way is Way.OVERLAY else kind


def _listed_as(inode: int) -> int:
    return real_inode(inode) + MADE_UP if is_in_snapshot(inode) else inode


def _has_inline(state: SqliteState, inode: int) -> bool:
    return state.content.listed_bytes(inode) > 0


def _planned_inline(state: SqliteState, part: DrainPart) -> list[InlineRange]:
    """The inline ranges of a part, as far as they still have their places and lengths."""
    planned = set(part.spans)
    inline = state.content.inline_ranges(part.row.inode, part.spans[0].offset_bytes, part.spans[-1].end_bytes)
    return [each for each in inline if (each.offset_bytes, len(each.data)) in planned]
