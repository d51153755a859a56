"""Writes dirty data back in the background: old bytes always, and more when too many bytes are dirty.

Stripes whose last write is the longest ago go first. Each file has its own turns, so a file that cannot be
written does not delay other files. A turn holds the file's lock only until it has begun to store the stripes;
then writers continue.
"""

import logging
from typing import NamedTuple

import trio

from wormfs.client.content.entries import locked_for_writing
from wormfs.client.content.file_writer import FileWriter
from wormfs.client.content.inode_state import InodeState
from wormfs.client.leases.write_leases import WriteLeases
from wormfs.client.master.session import ClientSession
from wormfs.client.options import ClientOptions
from wormfs.core.errors import WormError

log = logging.getLogger(__name__)

CHECKS_PER_PERIOD = 4
"""How many times per `write_back_s` all files are checked for old dirty data."""
REST_FACTOR = 3
"""After a turn a file is left alone for this many times the turn's duration: else stripes that are written
all the time would be stored all the time."""
TURNS_PER_LIMIT = 8
"""When too much is dirty, one turn stores `dirty_bytes` divided by this."""
LOOK_AGAIN_S = 0.1
"""A writer that waits for space checks again after this time: an fsync also makes room, without a turn."""


class _Memory(NamedTuple):
    """What counts against `dirty_bytes`, over all files."""

    files: int
    dirty_bytes: int
    excess_bytes: int  # > 0: this much must be flushed now, even if it is new


def weight_bytes(state: InodeState) -> int:
    """What a file counts. Stripes for which its writer or a flush waits have other limits."""
    waiting = [each.dirty for each in state.storing.values() if each.behind or each.error]
    return sum([dirty.weight_bytes for dirty in (*state.dirty.values(), *waiting)])


class WriteBack:
    """Flushes dirty data in the background, and makes writers wait if that is too slow."""

    def __init__(
        self,
        session: ClientSession,
        writer: FileWriter,
        leases: WriteLeases,
        nursery: trio.Nursery,
        options: ClientOptions,
    ) -> None:
        self._hides = session.outage.hides
        self._writer = writer
        self._nursery = nursery
        self._options = options
        self._ready = leases.ready_to_flush
        self._sync = session.sync
        self._wanted = trio.Event()  # too much is dirty
        self._turn_ended = trio.lowlevel.ParkingLot()
        self._flushed = False  # bytes were flushed since the last sync of the log

    async def run(self) -> None:
        """Write back until cancelled."""
        period_s = self._options.write_back_s
        synced_s = trio.current_time()
        while True:
            with trio.move_on_after(period_s / CHECKS_PER_PERIOD):
                await self._wanted.wait()
            self._wanted = trio.Event()
            memory = self._weigh()
            for state in self._writer.held():
                indexes = self._choose(state, memory)
                if indexes:
                    state.turn.busy = True
                    self._nursery.start_soon(self._take_turn, state, indexes)
            if self._flushed and trio.current_time() >= synced_s + period_s:
                self._flushed = False
                synced_s = trio.current_time()
                self._nursery.start_soon(self._sync_log)

    def has_space(self) -> bool:
        """Whether `make_space` would have nothing to do."""
        return self._weigh().excess_bytes <= 0

    async def make_space(self, writing: InodeState) -> None:
        """Wait while too many bytes are dirty and this file has more than its share of them.

        Raises the error that keeps the file's bytes from being written back.
        """
        while True:
            memory = self._weigh()
            if memory.excess_bytes > 0:
                self._wanted.set()
            limit_bytes = self._options.dirty_bytes
            if memory.dirty_bytes <= limit_bytes or weight_bytes(writing) <= limit_bytes // memory.files:
                return
            error = writing.turn.error
            if error is not None and not self._hides(error):
                raise error.copy() from error
            with trio.move_on_after(LOOK_AGAIN_S):
                await self._turn_ended.park()

    @property
    def dirty_bytes(self) -> int:
        """The bytes that wait for write-back."""
        return sum(
            dirty.dirty_bytes
            for state in self._writer.held()
            for dirty in (*state.dirty.values(), *[each.dirty for each in state.storing.values()])
        )

    def _weigh(self) -> _Memory:
        files = self._writer.held()
        dirty_bytes = sum(map(weight_bytes, files))
        return _Memory(max(1, len(files)), dirty_bytes, dirty_bytes - self._options.dirty_bytes * 3 // 4)

    def _choose(self, state: InodeState, memory: _Memory) -> list[int]:
        """The stripes of a file to store now. Those whose last write is the longest ago come first."""
        turn, now_s = state.turn, trio.current_time()
        if not turn.is_due(now_s):
            return []
        turn_bytes = self._options.dirty_bytes // TURNS_PER_LIMIT
        share_bytes = min(memory.dirty_bytes, self._options.dirty_bytes) // memory.files
        pressed = memory.excess_bytes > 0 and weight_bytes(state) >= share_bytes
        if pressed:
            turn_bytes = min(turn_bytes, memory.excess_bytes)
        elif now_s < turn.rest_until_s:
            return []
        old_s = now_s - self._options.write_back_s
        stripes = {
            index: dirty.last_write
            for index, dirty in state.dirty.items()
            if pressed or dirty.since_s <= old_s
        }
        stripes |= {index: 0 for index, storing in state.storing.items() if storing.error is not None}
        chosen = []
        for index in sorted(stripes, key=stripes.__getitem__):
            if turn_bytes <= 0:
                break
            chosen.append(index)
            turn_bytes -= state.dirty[index].weight_bytes if index in state.dirty else 0
        return chosen

    async def _take_turn(self, state: InodeState, indexes: list[int]) -> None:
        turn = state.turn
        started_s = trio.current_time()
        try:
            async with locked_for_writing(state):
                if not state.has_dirty:
                    return
                await self._ready(state)
                begun = await self._writer.store_behind(state, indexes)
            if not begun:  # other tasks store these stripes already
                await self._writer.stored(state)
            for storing in begun:
                await storing.ended.wait()
            failed = next((storing.error for storing in begun if storing.error is not None), None)
            if failed is not None:
                raise failed
        except WormError as error:
            if not state.has_dirty:  # the bytes were dropped; the log says so
                return
            if turn.error is None:
                log.warning("inode %d: dirty data cannot be written back now: %s", state.inode, error.message)
            turn.failed(error, trio.current_time())
        else:
            if turn.error is not None:
                log.info("inode %d: dirty bytes are written back again", state.inode)
            self._flushed = True
            ended_s = trio.current_time()
            turn.ended(ended_s + REST_FACTOR * (ended_s - started_s))
        finally:
            turn.busy = False
            self._turn_ended.unpark_all()

    async def _sync_log(self) -> None:
        try:
            await self._sync()
        except WormError as error:
            self._flushed = True
            log.debug("bytes that were written back are not synced yet: %s", error.message)
