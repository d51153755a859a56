"""Keeps the state whole while disks fail. upkeep.py has the background duties that use the keeper.

The keeper decides which SQLite file is live. When that file is lost, callers go on: the keeper copies the
state from its open connection, or rebuilds it from checkpoint and log, on the first healthy metadata disk.
When no disk has space for a state, it goes to the node's spill folder. Without that, every use of the state
raises UnavailableError, the log still takes entries, and a care round rebuilds the state once there is space.
"""

import logging
import sqlite3
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import chain
from math import inf
from pathlib import Path
from typing import TypeVar

import trio

from wormfs.core.errors import (
    DataLossError,
    InvalidError,
    NewerProgramError,
    UnavailableError,
    WormError,
)
from wormfs.metadata.checkpointer import Checkpointer
from wormfs.metadata.database import is_damage
from wormfs.metadata.log import spare_disks
from wormfs.metadata.log.disk_guard import DiskHangError
from wormfs.metadata.log.disks import checksums_mark, recover_swap
from wormfs.metadata.log.embedded import EmbeddedLog
from wormfs.metadata.log.port import EventLog
from wormfs.metadata.log.spare_disks import SpareDisks
from wormfs.metadata.mover import MetadataMover
from wormfs.metadata.page_checksums import found_damage, mark_damaged, wal_path
from wormfs.metadata.space import NO_PLACES, REMEDY, NodeFolders, RetryPause
from wormfs.metadata.space_keeper import SpaceKeeper
from wormfs.metadata.state import files as state_files
from wormfs.metadata.state import guarded
from wormfs.metadata.state.sqlite_state import SqliteState, move_wal, wal_reaches
from wormfs.system import descriptors

LEAVE_PAUSE_MIN_S = 10.0
LEAVE_PAUSE_MAX_S = 3600.0
"""The pause after a failed move off a slow disk doubles between these."""
REPORT_S = 2.0
"""A master whose scrub has found damage steps down so much later, so that its report gets out."""
WAL_MAX_BYTES = 8 << 20
WAL_PASSES = 3
"""Each pass of the thread moves what came during the one before, so commands wait for little."""
T = TypeVar("T")
_NO_COPIES = "no disk holds the metadata log: bring a metadata disk back, and start the node again"
logger = logging.getLogger(__name__)


class StateKeeper:
    """The live state, and the disk that it lies on. There is no state while no disk has space for one."""

    def __init__(
        self,
        log: EmbeddedLog,
        disks: Sequence[Path],
        places: NodeFolders = NO_PLACES,
        *,
        has_peers: bool = False,
    ) -> None:
        """`has_peers`: a state that cannot be rebuilt here is no error; see `needs_peer`."""
        self.has_peers = has_peers
        self.needs_peer = False  # state and log are both damaged: only another replica's checkpoint helps
        self.has_asked_peer = False  # a checkpoint may still come when it is no longer needed
        self._read_failed = False  # that is why it needs a peer; the next read may succeed
        self.log = log
        """This node's copies of log and checkpoints."""
        self._guard = log.guard
        self._identity = (0, 0)  # device and inode of the state's file
        self._committing = trio.Lock()
        self._must_leave = False  # the disk of the state hung, or is slow
        self._no_leaving_before_s = 0.0
        self._leave_pause_s = LEAVE_PAUSE_MIN_S
        self.source: EventLog = log  # the log that the state follows; on a master with etcd, the EtcdLog
        self.spare_disks = SpareDisks(log, disks)
        self.space = SpaceKeeper(self, self.spare_disks, places)
        self.checkpointer = Checkpointer(self, self.spare_disks, self.space.budget)
        self.mover = MetadataMover(self, self.space, self.spare_disks, has_peers=has_peers)
        self.is_copying = False  # a thread copies the state, for a checkpoint or to another place
        self._wal_moved_at = 0  # the last entry then; only the next one begins the write-ahead log anew
        self._rebuild_pause = RetryPause(self._free_bytes, lambda: self._rebuild_bytes)
        self._scrub_failed_s = inf  # when a scrub first found this state damaged
        self.log_full = ""
        """Set from outside while the shared log has no space, as "WHAT: REMEDY"; see `short_of_space`."""
        self.replicas_full: Callable[[], str] = str
        """Likewise, while other replicas have no space."""
        self.has_space = True  # False: something else has filled the disks, and another node should be master
        self.on_loss: Callable[[str], None] | None = None
        """Called with the reason when the state is lost, or has no space left."""
        self._state: SqliteState | None = None
        self._last: SqliteState | None = None  # the newest state, maybe closed; its memory can be read
        self._problem = ""  # why there is no state
        self.disk = log.copy_disks()[0]
        self._rebuilt_after: set[str] = set()  # errors of workers; see `distrust`
        self._is_damaged = False  # the last state has wrong bytes, and must not be opened again
        if places.spill:
            recover_swap(places.spill)
        if not (places.spill and state_files.stored_bytes(places.spill) and state_files.log_loss(log)):
            self.space.remove_spill()
        try:
            self._install(*state_files.open_state(log, disks, self.space.spill_folder(), self._old_states()))
        except UnavailableError as error:
            self._lost(error.message)
        except DataLossError as error:
            if not self._asks_peer(error):
                raise
            self._lost(error.message)

    def _asks_peer(self, error: DataLossError) -> bool:
        self.needs_peer = self.has_peers and not isinstance(error, NewerProgramError)
        self.has_asked_peer |= self.needs_peer
        self._read_failed = isinstance(error.__cause__, OSError)
        return self.needs_peer

    @property
    def state(self) -> SqliteState:
        """The live state, at the log's end. Raises UnavailableError while there is none."""
        if self._state is None:
            raise UnavailableError(self._problem)
        return self._state

    @property
    def short_of_space(self) -> str:
        """Why commands that make the metadata grow are refused, as "WHAT: REMEDY"; empty: they are not."""
        shortage = self.space.shortage
        return f"{shortage}: {REMEDY}" if shortage else self.log_full or self.replicas_full()

    @property
    def is_lost(self) -> bool:
        """Whether there is no state now."""
        return self._state is None

    @property
    def is_about_to_step_down(self) -> bool:
        """See REPORT_S. Reads check their checksums meanwhile, as always."""
        return self._state is not None and self._scrub_failed_s < inf

    @property
    def identity(self) -> SqliteState:
        """The state, or the last one after a loss: only for the parts that are in memory, as its head.

        Raises UnavailableError when there was no state since the start.
        """
        return self._last if self._last is not None else self.state

    def _old_states(self) -> state_files.OldStates:
        """With peers, a replica whose log is damaged gets the checkpoint of another one."""
        places = dict.fromkeys([self.disk, *self.log.copy_disks(), self.space.places.spill])
        disks = [disk for disk in places if disk is not None and not self._guard.hangs(disk)]
        return state_files.OldStates(
            disks, not (self._is_damaged or self.has_peers), self.checkpointer.replace_damaged
        )

    def _install(self, state: SqliteState, disk: Path) -> None:
        if self._problem:
            logger.warning("there is a metadata state again, on %s", disk)
        guarded.prepare(state)
        self._must_leave = self.needs_peer = self._is_damaged = False
        self._scrub_failed_s = inf
        self._state = self._last = state
        self._problem = ""
        left, self.disk = self.disk, disk
        self._identity = (0, 0)
        with suppress(OSError):  # gone already: the next round sees it
            found = state_files.state_path(disk).stat()
            self._identity = (found.st_dev, found.st_ino)
            # First: without the mark, a start trusts only the old state.
            self._guard.call(disk, checksums_mark(disk).touch)
        if left != disk:
            guarded.remove(self._guard, left)
            if self.space.is_spilled:
                logger.warning("no metadata disk has space for the state: it is kept in %s for now", disk)
        if not self.space.is_spilled:
            self.space.remove_spill()

    def close(self) -> None:
        """Commit and close the state, sync and close the node's log."""
        state, self._state = self._state, None
        self._problem = "the metadata is closed"
        if state is not None:
            try:
                if self._is_settled(state):
                    guarded.write(self._guard, self.disk, state, state.commit)
            except (sqlite3.Error, DiskHangError) as error:
                logger.warning("metadata state not committed, it will be rebuilt: %s", error)
            guarded.close(self._guard, self.disk, state)
        self.log.close()

    def copy_disks(self) -> list[Path]:
        """Disk folders that hold whole copies of log and checkpoints now."""
        return self.log.copy_disks()

    @property
    def devices(self) -> set[int]:
        """st_dev of the disks with log or state. Any thread may ask."""
        segments = [copy.segment for copy in self.log.copies.all]
        return {self._identity[0], *(segment.device for segment in segments if segment)}

    # --- the live file ------------------------------------------------------------------------

    def read(self, question: Callable[[SqliteState], T]) -> T:
        """Call `question` with the state; when SQLite fails, call it again with a rebuilt state.

        `question` may change the state only through the log. Raises UnavailableError, and what `question`
        raises.
        """
        try:
            return question(self.state)
        except sqlite3.Error as error:
            return self.put_right(error, lambda: question(self.state))
        except OverflowError as error:
            raise InvalidError("a number past 63 bits names nothing here") from error

    def put_right(self, error: sqlite3.Error, again: Callable[[], T]) -> T:
        """Rebuild the state after an error of SQLite, then call `again`.

        Only for work that had changed nothing when SQLite failed. Raises UnavailableError when there is no
        state, and what `again` raises.
        """
        self.rebuild_state(error)
        try:
            return again()
        except sqlite3.Error as failed:
            raise UnavailableError(f"the metadata state on {self.disk} fails: {failed}; check it") from failed

    def distrust(self, error: sqlite3.Error) -> None:
        """A worker has met this error outside of `read`: in the state, or in another database.

        An error that comes back after a rebuild causes no further one, unless the state shows a failure.
        """
        if self._state is None:
            return
        if str(error) not in self._rebuilt_after or self._state.is_rolled_back or self._state_problem():
            self._rebuilt_after.add(str(error))
            with suppress(WormError):  # then there is no state, and a care round rebuilds it
                self.rebuild_state(error)

    def _is_settled(self, state: SqliteState) -> bool:
        """True if no entry in the state can be taken back. Checkpoints copy what SQLite has committed."""
        return self.source.settled_sequence >= state.head.applied

    def commit(self) -> None:
        """Commit a settled state, or rebuild it when SQLite fails. Raises UnavailableError.

        After a failure SQLite may have rolled back uncommitted changes: such a state must not be read.
        """
        state = self.state
        try:
            with self._rebuilt_after_bug():
                if state.connection.in_transaction:
                    guarded.write(self._guard, self.disk, state, state.commit)
                else:
                    state.commit()  # it writes nothing, but fails if SQLite has rolled back
        except (sqlite3.Error, DiskHangError) as error:
            self.rebuild_state(error)

    @contextmanager
    def _rebuilt_after_bug(self) -> Iterator[None]:
        """Workers go on after a bug, so a state that the body has left half written must not stay."""
        try:
            yield
        except sqlite3.Error, DiskHangError, WormError:
            raise
        except Exception as error:
            self.rebuild_state(repr(error))
            raise

    def rebuild_state(self, reason: Exception | str) -> None:
        """Replace the state by one from checkpoint and log. If these are damaged, open its file again.

        Raises UnavailableError when no disk takes the state: then there is none until a care round rebuilds
        it. So does a master with etcd whose state is damaged: it steps down, because a rebuild may take long.
        """
        logger.warning("metadata state on %s is rebuilt: %s", self.disk, reason)
        state, self._state = self._state, None
        self._is_damaged |= is_damage(reason)
        has_closed = state is None or guarded.close(self._guard, self.disk, state)
        if isinstance(reason, DiskHangError) or not has_closed:
            if self._guard.others(self.disk):
                self.log.drop([self.disk], "it does not answer")
            if self.has_peers:  # another node leads, and this one serves its chunks, while a thread rebuilds
                self._must_leave = True
                self._lost(f"{self.disk} does not answer, and the metadata state is rebuilt on another disk")
                raise UnavailableError(self._problem)
        elif state_files.note_damage(self.disk, reason) and self.on_loss is not None:
            self._lost(f"the metadata state on {self.disk} is damaged, and is rebuilt")
            raise UnavailableError(self._problem)
        try:
            self._build()
        except Exception as error:  # whatever it is: there is no state now
            self._lost(str(error))
            raise

    def _lost(self, problem: str) -> None:
        if problem != self._problem:
            logger.error("there is no metadata state now: %s", problem)
        self._problem = problem
        if self.on_loss is not None:
            self.on_loss(problem)

    def _build(self) -> None:
        copies = self.log.copy_disks()
        if not copies:
            raise UnavailableError(_NO_COPIES)
        left = self.disk  # the disk that just failed comes last
        disks = chain(sorted(copies, key=lambda disk: disk == left), self.space.spill_folder())
        try:
            with self._rebuild_pause.attempt():
                self._install(*state_files.rebuild(self.log, disks, self.source, self._old_states()))
        except DataLossError as error:
            if descriptors.is_shortage(error) or self._asks_peer(error):
                raise UnavailableError(error.message) from error
            raise

    @property
    def _rebuild_bytes(self) -> int:
        checkpoint = self.log.checkpoint
        return self.log.segment_bytes + (checkpoint.length_bytes if checkpoint is not None else 0)

    def _free_bytes(self) -> dict[Path, int]:
        free = {}
        for disk in self.log.copy_disks():
            with suppress(OSError):
                free[disk] = self._guard.call(disk, spare_disks.free_bytes, disk)
        return free

    def _make_again(self) -> None:
        """Rebuild the lost state, if a disk has space now."""
        if (self.needs_peer and not self._read_failed) or not self._rebuild_pause.is_over():
            return
        if self.on_loss is not None and found_damage(state_files.state_path(self.disk)):
            return  # a rebuild would hold up the resignation
        copies, needed = self.log.copy_disks(), self._rebuild_bytes
        places = chain(copies, self.space.spill_folder()) if copies else ()
        if not any(
            spare_disks.free_bytes(disk) + state_files.stored_bytes(disk) >= needed for disk in places
        ):
            return
        try:
            self._build()
        except WormError as error:
            self._lost(error.message)

    def reset_state(self) -> None:
        """Take back applied entries that are not in the log; `source` is the node's own log (again).

        Raises DataLossError. When the state cannot be rebuilt now, a care round does it.
        """
        if self._state is None:
            return
        problem: Exception | str = (
            f"it holds {self._state.head.applied} entries, the log {self.log.last_sequence}"
        )
        try:
            self._state.rollback()
            if self._state.head.applied <= self.log.last_sequence and self.log.copy_disks():
                replay = partial(state_files.replay, self._state, self.log)
                guarded.write(self._guard, self.disk, self._state, replay)
                return
        except (sqlite3.Error, DiskHangError) as error:
            problem = error
        with suppress(UnavailableError):
            self.rebuild_state(problem)

    def move_state(self, reason: str) -> None:
        """Move the state to another disk: its file was deleted, or its disk failed.

        A copy has only what SQLite has committed: a state with newer entries is rebuilt there instead. Raises
        UnavailableError.
        """
        logger.warning("metadata state leaves %s: %s", self.disk, reason)
        problem = "it holds entries that may be taken back, so it cannot be copied"
        if self._is_settled(self.state):
            if self._moved_to(self.log.used_disks()):
                return
            problem = "it could not be copied"
        if not self.log.copy_disks():
            raise UnavailableError(_NO_COPIES)  # the open connection holds the only state
        self.rebuild_state(problem)

    def _moved_to(self, disks: Sequence[Path]) -> bool:
        """Copy the settled state to one of these disks; True if it was copied, or rebuilt elsewhere."""
        before = self.state
        self.commit()
        if self._state is not before:
            return True
        moved = state_files.move_live(before, disks)
        if moved is not None:
            guarded.close(self._guard, self.disk, before)
            self._install(*moved)
        return moved is not None

    def check_state(self) -> None:
        """Move the state if its file is no longer where it was made."""
        try:
            found = state_files.state_path(self.disk).stat()
            if (found.st_dev, found.st_ino) == self._identity:
                return
            reason = "its file was replaced"
        except OSError as error:
            reason = str(error)
        if self.log.used_disks():
            self.move_state(reason)

    async def relocate_state(self, disk: Path) -> None:
        """Replace the state by a copy without free pages, on this or another disk. Commands go on meanwhile.

        Raises UnavailableError, OSError, sqlite3.Error.
        """
        if self.is_copying:
            return
        self.is_copying = True  # no checkpoint trims the entries that the copy lacks
        try:
            await self.commit_when_settled()
            await self._guard.in_thread([self.disk, disk], state_files.stage, self.disk, disk, self.log)
        finally:
            self.is_copying = False
        self._take_staged(disk)

    async def _leave_disk(self) -> None:
        """Rebuild the state on another disk, in a thread. A state that is only slow is used meanwhile."""
        if self.is_copying or time.monotonic() < self._rebuild_pause.until_s:
            return
        self._must_leave = False  # after a failure, a lost state is rebuilt in the usual way
        if not (others := self._successors(self.disk)):
            return
        self.is_copying, begun_s = True, time.monotonic()
        try:
            await self._guard.in_thread(others[:1], state_files.stage_from_log, self.log, others[0])
        except (OSError, sqlite3.Error, WormError) as error:
            logger.warning("the metadata state cannot leave %s for %s now: %s", self.disk, others[0], error)
            if isinstance(error, DataLossError) and not isinstance(error.__cause__, OSError):
                self.checkpointer.replace_damaged(error.message)
            self._no_leaving_before_s = time.monotonic() + self._leave_pause_s
            self._leave_pause_s = min(2 * self._leave_pause_s, LEAVE_PAUSE_MAX_S)
            return
        finally:
            self.is_copying = False
            self._rebuild_pause.begin(begun_s)
        self._leave_pause_s = LEAVE_PAUSE_MIN_S
        self._take_staged(others[0])

    def _successors(self, disk: Path) -> list[Path]:
        """Copies on other devices that have space for what this disk holds; slow ones last."""
        copies = [other for other in self._guard.others(disk) if other in self.log.copy_disks()]
        others = self.space.with_headroom(copies, for_state=disk == self.disk)
        return sorted(others, key=lambda other: other in self.spare_disks.slow)

    def _take_staged(self, disk: Path) -> None:
        left, state, self._state = self.disk, self._state, None
        is_sick = left != disk and left not in self.log.used_disks() and not self.space.is_spilled
        if state is not None and is_sick and disk in self._guard.others(left):
            guarded.abandon(self._guard, left, state)
        elif state is not None:
            guarded.close(self._guard, left, state)
        try:
            moved = state_files.take_staged(self.log, disk, self.source)
        except (OSError, sqlite3.Error, WormError) as error:
            if left != disk:  # else one file is left there, the old one or its copy
                guarded.remove(self._guard, disk)
            self.rebuild_state(error)
            return
        self._install(moved, disk)
        if left != disk:
            logger.warning("metadata state left %s for %s", left, disk)

    # --- disks --------------------------------------------------------------------------------

    def disk_failed(self, path: Path) -> None:
        """Stop using a disk."""
        self.spare_disks.note_failed(path)
        self.log.drop([path], "its disk failed")
        if self.disk == path and self._state is not None and self.log.used_disks():
            with suppress(UnavailableError):  # then there is no state, and a care round rebuilds it
                self.move_state("its disk failed")

    def avoid(self, slow: Collection[Path]) -> None:
        """Move log and state off these disks, if another has a copy and space; stop avoiding the rest."""
        self.spare_disks.slow = slow
        for disk in slow:
            if disk in self.log.used_disks() and self._successors(disk):
                self.log.drop([disk], "its disk is slow")
        if self._state is not None and self.disk in slow and time.monotonic() >= self._no_leaving_before_s:
            self._must_leave = self._must_leave or bool(self._successors(self.disk))

    def disk_usable(self, path: Path) -> None:
        """A disk may be used (again)."""
        self.spare_disks.note_usable(path)

    # --- for upkeep ---------------------------------------------------------------------------

    async def commit_when_settled(self) -> None:
        """Wait until no entry in the state can be taken back, and commit the state. See `commit`."""
        if self._state is not None:
            async with self._committing, self.source.settled():
                if self._state is not None:
                    await self._commit_apart()
        await trio.lowlevel.checkpoint()

    async def _commit_apart(self, then: Callable[[], None] | None = None) -> None:
        """As `commit`, in a thread, which also calls `then`. The caller holds `_committing`."""
        state = self.state
        if state.is_rolled_back or not (then or state.connection.in_transaction):
            self.commit()
            return
        try:
            with self._rebuilt_after_bug():
                await guarded.commit_apart(self._guard, self.disk, state, then)
        except (sqlite3.Error, DiskHangError) as error:
            if self._state is state:  # else a user of the state has met the error first
                self.rebuild_state(error)

    async def mend(self) -> bool:
        """Rebuild a state that is damaged or lost, or whose disk is sick. True: it is fit for more care."""
        if self.is_about_to_step_down and time.monotonic() < self._scrub_failed_s + REPORT_S:
            return False
        if self._state is not None and (problem := self._state_problem()):
            self.rebuild_state(problem)
        elif self.is_about_to_step_down:  # a full disk took no mark
            self.rebuild_state("a scrub has found it damaged")
        if self._must_leave:
            await self._leave_disk()
        elif self._state is None:
            self._make_again()
        return self._state is not None

    def _state_problem(self) -> Exception | str:
        """Its disk hangs, or another connection has met damage."""
        try:
            return self._guard.call(self.disk, found_damage, state_files.state_path(self.disk))
        except DiskHangError as error:
            return error

    def is_live(self, state: SqliteState) -> bool:
        """False if this state has been lost or replaced."""
        return self._state is state

    def scrub_failed(self, problem: sqlite3.Error | str) -> None:
        """A scrub has found this problem in the live state. Raises as `rebuild_state`."""
        self._is_damaged |= isinstance(problem, str) or is_damage(problem)
        if self.on_loss is not None and state_files.note_damage(self.disk, problem):
            mark_damaged(state_files.state_path(self.disk), str(problem))
            self._scrub_failed_s = min(self._scrub_failed_s, time.monotonic())
        else:
            self.rebuild_state(problem)

    def derive(self, do_page: Callable[[SqliteState], None]) -> None:
        """Write rows that follow from the others, and so need no entry in the log. Raises as `read`."""

        def step(state: SqliteState) -> None:
            state.begin()
            with self._rebuilt_after_bug():
                do_page(state)

        self.read(step)

    async def move_wal(self) -> None:
        """Move the write-ahead log into the database: the bulk while commands go on, then the rest."""
        disk, path = self.disk, state_files.state_path(self.disk)
        space = self.space.budget.space_of(self.disk)
        is_tight = space is not None and space.headroom_bytes < 8 * self.log.segment_bytes
        if is_tight:  # the file itself takes space that writers need
            if wal_path(path).stat().st_size < self.log.segment_bytes // 8:
                return
        elif self.state.head.applied == self._wal_moved_at or not self._guard.call(
            disk, wal_reaches, path, WAL_MAX_BYTES
        ):
            return
        for _ in range(WAL_PASSES):
            await self.commit_when_settled()
            await self._guard.in_thread([disk], move_wal, path)
        failed: list[sqlite3.Error] = []

        def restart() -> None:
            try:
                state.restart_write_ahead_log(truncate=is_tight)
                if not is_tight:
                    state.begin_write_ahead_log()
            except sqlite3.Error as error:  # the state is whole all the same
                failed.append(error)

        async with self._committing, self.source.settled():
            state = self.state
            await self._commit_apart(restart)
        if failed:
            raise failed[0]
        self._wal_moved_at = self.state.head.applied
