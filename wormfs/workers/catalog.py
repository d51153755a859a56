"""The catalog: a coded copy of the metadata on the data disks, for `wormfs rescue` (docs/operate/rescue.md).

It consists of a copy of the state, and the records of the log since. No request waits for it, and it logs no
event. Old stripes are deleted only when a newer copy of the state is complete. The collector waits for it.
"""

import logging
import sqlite3
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import BinaryIO

import trio

from wormfs.codec.catalog_format import CatalogHead, CatalogKind
from wormfs.core.errors import NoSpaceError, NotMasterError, WormError
from wormfs.core.placement.catalog import STRIPE_BYTES
from wormfs.master.links import NodeLinks
from wormfs.master.nodes import Nodes
from wormfs.metadata.database import connect, copy_compact
from wormfs.metadata.log.spare_disks import free_bytes
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.files import state_path
from wormfs.rpc.v1.disk_care_pb2 import CatalogStatus
from wormfs.store.layout import TEMPORARY_NAME
from wormfs.system.worker import Worker
from wormfs.workers.catalog_stripes import CatalogStripes, Written

log = logging.getLogger(__name__)

WAITING_MAX_BYTES = 64 << 20
"""Beyond this, records that wait for the disks are dropped, and a new copy of the state takes their place."""
SLACK_BYTES = 16 << 20
"""A new copy is made when the catalog is longer than this plus twice the state. Mere growth causes none."""
STRIPE_MIN_BYTES = 32 << 10
"""A shorter stripe of records counts as this long: each of its chunks takes 8 KiB of a disk."""
RENEW_S = 86400.0
"""Nobody reads the catalog, so nobody would notice rot: it is written anew instead."""
OFFLINE_S = 60.0
REST_FACTOR = 10
"""After a copy of the state the next one waits so many times as long as this one took."""
SPARE_BYTES = 256 << 20
"""A temporary copy of the state leaves so much of the metadata disk free."""
CATCH_UP_S = 8.0
"""A master that stops waits at most so long for its catalog: for two writes on busy spinning disks."""
_FORMING_ENTRIES = 100
"""A cluster with fewer is new. Its catalog follows the disks closely, to be there before the first files."""
_RETRY_MAX_S = 5.0
"""Bounds the pauses that `configure` cannot end."""
_POLL_S = 0.01
_RECORDS, _COPY = "the newest changes", "a copy of the state"


class Catalog:
    """Writes the catalog during one mastership. `every_s`: how often it gets the new records; 0: never."""

    def __init__(self, machine: Machine, nodes: Nodes, links: NodeLinks, *, every_s: float) -> None:
        self._machine = machine
        self._nodes = nodes
        self.every_s = every_s
        self._stripes = CatalogStripes(machine, nodes, links)
        self._log = machine.keeper.log
        self._waiting: deque[bytes] = deque()  # packed records
        self._waiting_bytes = 0
        self._store_now = trio.Event()
        self._copy_now = trio.Event()
        self._records_after = 0  # no record behind this entry was dropped
        self._records_through = 0  # the records up to this entry are stored
        self._records_begun = 0  # those up to this one are stored, or under way
        self._records_bytes = 0  # stored since the last copy began
        self._copy_sequence = 0  # 0: this series has no complete copy of the state
        self._copy_bytes = 0
        self._state_bytes = 0  # at the last look
        self._copied_s = 0.0
        self._next_copy_s = 0.0
        self._floor = (0, 0)  # series and number of the oldest stripe that is needed
        self._live = Written()
        self._current_s = trio.current_time()  # the catalog has all changes from before
        self._forming_s = self._current_s + 2 * every_s
        self._workers: dict[str, Worker] = {}

    def start(self, nursery: trio.Nursery) -> None:
        """Keep the catalog current in the background, if it is turned on."""
        if self.every_s:
            nursery.start_soon(self._run)

    def configure(self, every_s: float) -> None:
        """Use another interval from now on. Whether the catalog is turned on cannot change."""
        if every_s != self.every_s:
            self.every_s = every_s
            self._store_now.set()
            self._copy_now.set()

    async def _run(self) -> None:
        self._records_after = self._records_through = self._log.last_sequence
        self._log.tap = self._take
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._repeat, "catalog-log", _RECORDS, self._store_records)
                nursery.start_soon(self._repeat, "catalog-copy", _COPY, self._mind_copy)
        except* NotMasterError as group:
            log.info("the catalog is left to the next master: %s", group.exceptions[0])
        finally:
            if self._log.tap == self._take:
                self._log.tap = None

    async def _repeat(self, name: str, what: str, duty: Callable[[], Awaitable[None]]) -> None:
        errors = (OSError, sqlite3.Error, WormError)
        purpose = f"stores {what} in the catalog"
        self._workers[what] = Worker(name, purpose, log, errors=errors, fatal=(NotMasterError,))
        await self._workers[what].run(duty, 0.0, min(self.every_s, _RETRY_MAX_S))

    @property
    def _problems(self) -> dict[str, str]:
        return {what: worker.problem for what, worker in self._workers.items() if worker.problem}

    @property
    def _is_whole(self) -> bool:
        """Whether the stored records begin where the copy of the state ends, or before."""
        return self._copy_sequence > 0 and self._copy_sequence >= self._records_after

    @property
    def _is_paused(self) -> bool:
        """Only a new copy frees space. While none can be made, records must not fill the disks."""
        return _COPY in self._problems and (not self._is_whole or self._is_too_long)

    @property
    def _is_too_long(self) -> bool:
        return self._copy_bytes + self._records_bytes > SLACK_BYTES + 2 * self._state_bytes

    @property
    def _sequence(self) -> int:
        """A rescue gets the entries up to this one."""
        return max(self._copy_sequence, self._records_through if self._is_whole else 0)

    @property
    def is_failing(self) -> bool:
        """Whether the catalog cannot get the newest changes now."""
        return _RECORDS in self._problems or self._is_paused

    def lacks(self, sequence: int) -> bool:
        """Whether a rescue would get metadata from before this entry. False if the catalog is turned off."""
        return bool(self.every_s) and self._sequence < sequence

    def hurry(self, sequence: int) -> None:
        """Store this entry without waiting for `every_s`. Copies of the state keep their pauses."""
        if self._records_begun < sequence or _RECORDS in self._problems:
            self._store_now.set()
        if (not self._is_whole or self._is_paused) and trio.current_time() >= self._next_copy_s:
            self._copy_now.set()

    async def catch_up(self, patience_s: float = CATCH_UP_S) -> None:
        """Store all changes so far at once, as before a node stops. Gives up if the catalog has a problem."""
        wanted = self._machine.log.last_sequence
        with trio.move_on_after(patience_s):
            while self._log.tap == self._take and self.lacks(wanted) and not self.is_failing:
                if not self._is_whole:
                    self._next_copy_s = 0.0
                self.hurry(wanted)
                await trio.sleep(_POLL_S)

    def status(self) -> CatalogStatus:
        """For GetStatus."""
        sequence = self._sequence
        behind_s = max(1, round(trio.current_time() - self._current_s))
        lost = sum(not self._nodes.is_online(disk) for disk in self._live.disks)
        return CatalogStatus(
            enabled=bool(self.every_s),
            sequence=sequence,
            behind_s=behind_s if self.every_s and sequence < self._log.last_sequence else 0,
            stored_bytes=self._live.stored_bytes,
            spare_disks=max(0, min((each.disks for each in self._live.strengths), default=0) - lost),
            problem=next(iter(self._problems.values()), ""),
        )

    # Records of the log

    def _take(self, records: bytes) -> None:
        """The log calls this at each write: it must stay cheap."""
        self._waiting.append(records)
        self._waiting_bytes += len(records)
        if self._waiting_bytes >= STRIPE_BYTES:
            self._store_now.set()
            if self._waiting_bytes > WAITING_MAX_BYTES:
                self._waiting, self._waiting_bytes = deque(), 0
                self._records_after = self._log.last_sequence

    async def _store_records(self) -> None:
        """Wait for a full stripe or for `every_s`, then store all records that wait."""
        with trio.move_on_after(self.every_s):
            await self._store_now.wait()
        while self._is_paused:  # noqa: ASYNC110 - a state without an event
            await trio.sleep(min(self.every_s, _RETRY_MAX_S))
        self._store_now = trio.Event()
        waiting, left_bytes = self._waiting, self._waiting_bytes
        began_s, through = trio.current_time(), self._log.last_sequence
        self._records_begun = through
        head = CatalogHead(CatalogKind.LOG, 0, 0, 0, self._machine.now_ns())
        while left_bytes:
            count, content = _first_records(waiting, min(left_bytes, STRIPE_BYTES))
            await self._stripes.write(head, content)
            if waiting is not self._waiting:  # dropped meanwhile
                self._records_begun = 0
                return
            for _ in range(count):
                waiting.popleft()
            left_bytes -= len(content)
            self._waiting_bytes -= len(content)
            self._records_bytes += max(len(content), STRIPE_MIN_BYTES)
        self._records_through = through
        if self._is_whole:
            self._current_s = began_s

    # Copies of the state

    async def _mind_copy(self) -> None:
        is_forming = self._log.last_sequence < _FORMING_ENTRIES and trio.current_time() < self._forming_s
        with trio.move_on_after(self.every_s / 10 if is_forming else self.every_s):
            await self._copy_now.wait()
        self._copy_now = trio.Event()
        if _COPY in self._problems:  # a round without an attempt would pass for the end of the problem
            await trio.sleep_until(self._next_copy_s)
        newest = await self._stripes.trim(self._floor)
        if newest > self._stripes.series:  # an earlier master's clock was ahead, or this is an old master
            await self._machine.log.confirm()
            self._stripes.series, self._copy_sequence = newest + 1, 0
        self._state_bytes = state_path(self._machine.keeper.disk).stat().st_size
        if trio.current_time() >= self._next_copy_s and self._needs_copy():
            began_s = trio.current_time()
            try:
                await self._store_copy()
            finally:
                self._next_copy_s = trio.current_time() + REST_FACTOR * (trio.current_time() - began_s)

    def _needs_copy(self) -> bool:
        _, possible = self._stripes.placement()
        staying = {disk.number for disk in self._nodes.views()} - self._nodes.drained
        return (
            not self._is_whole
            or self._is_too_long
            or trio.current_time() > self._copied_s + RENEW_S
            or not self._live.disks <= staying - self._nodes.offline(OFFLINE_S).keys()
            or not all(strength.reaches(possible) for strength in self._live.strengths)
        )

    async def _store_copy(self) -> None:
        """Store a whole copy of the state. The stripes from before it began are then not needed."""
        stripes, keeper = self._stripes, self._machine.keeper
        stripes.require_space(self._state_bytes)
        keeper.space.require_space_for_copy()
        written = Written()
        async with self._machine.log.settled():
            keeper.commit()
            first, records_bytes = stripes.next_number, self._records_bytes
        stripes.tallies = [self._live, written]
        began_s, time_ns = trio.current_time(), self._machine.now_ns()
        copy = await trio.to_thread.run_sync(_copy_state, keeper.disk, abandon_on_cancel=True)
        with copy.file as file:
            total_bytes = file.seek(0, 2)
            file.seek(0)
            content = memoryview(bytearray(min(total_bytes, STRIPE_BYTES)))
            for offset_bytes in range(0, total_bytes, STRIPE_BYTES):
                count = await trio.to_thread.run_sync(file.readinto, content)  # type: ignore[attr-defined]
                await stripes.write(
                    CatalogHead(CatalogKind.STATE, first, offset_bytes, total_bytes, time_ns), content[:count]
                )
        await self._machine.log.confirm()
        self._floor, self._live, stripes.tallies = (stripes.series, first), written, [written]
        self._copy_sequence, self._copy_bytes, self._copied_s = copy.sequence, total_bytes, began_s
        self._records_bytes -= records_bytes
        self._current_s = max(self._current_s, began_s)


def _first_records(waiting: deque[bytes], wanted_bytes: int) -> tuple[int, bytes]:
    """The fewest writes of the log that are together `wanted_bytes` long: their count, and their bytes."""
    taken = []
    for records in waiting:
        taken.append(records)
        wanted_bytes -= len(records)
        if wanted_bytes <= 0:
            break
    return len(taken), b"".join(taken)


@dataclass(frozen=True)
class _StateCopy:
    """A file without a name. It closes itself, because nobody takes it from a thread that was given up."""

    file: BinaryIO
    sequence: int

    def __del__(self) -> None:
        self.file.close()


def _copy_state(disk: Path) -> _StateCopy:
    """A copy of the committed state. Blocks."""
    database = state_path(disk)
    if free_bytes(disk) < database.stat().st_size + SPARE_BYTES:
        raise NoSpaceError(f"{disk} has no space for a copy of the metadata state: free some space")
    (disk / TEMPORARY_NAME).mkdir(exist_ok=True)  # only data disks have it from the start
    with NamedTemporaryFile(dir=disk / TEMPORARY_NAME, prefix="catalog-") as copy:
        copy_compact(database, Path(copy.name))
        with closing(connect(Path(copy.name))) as copied:
            (sequence,) = copied.execute("SELECT value FROM head WHERE key = 'applied'").fetchone()
        return _StateCopy(open(copy.name, "rb"), int(sequence))
