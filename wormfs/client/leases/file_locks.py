"""File locks (flock, fcntl) of one mount. The mount grants locks itself if it may; else it asks the master.

`_held` has the locks of this mount's programs. Only the master knows the locks of other mounts. While the
mount has the *lock right* of an inode, it grants and frees locks on the inode without the master. It first
waits for the replies to its earlier lock requests, because these may have granted locks, too.

The master recalls a lock right when another mount wants a lock. The mount then returns the right, with a list
of the locks that it granted. The mount also returns the right before one of its programs must wait for
another: programs wait at the master only, because only the master can detect deadlocks (circles of waiters).

An unlock takes effect at once, even without a master. The mount reports unlocks to the master in order, and
before it asks for the next lock (lock_reports.py). If a reply is lost, the mount closes the connection. The
session then resumes and sends a list of all its locks (`claims`), which replaces all earlier reports. So no
lock request is sent twice: each request is built just before it is sent.

A lock is lost if the mount was cut off for too long and another mount wanted the lock, or if it was
evicted. Until the owner unlocks, reads and writes fail through each descriptor that was used to take the lock
(`check`).
"""

import logging
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Protocol

import trio

from wormfs.client.journal.files import LOSE_ALL, PUT, RELEASE, DamagedFiles, KeptLocks, damage_error
from wormfs.client.journal.records import Journal
from wormfs.client.leases.lock_reports import LockReports
from wormfs.client.master.link import SessionLink
from wormfs.core.errors import LockCircleError, LockedError, LockLostError, WormError
from wormfs.core.leases.locks import LAST_BYTE, InodeLocks, LockOwner, RangeLock
from wormfs.rpc import methods
from wormfs.rpc.lock_messages import from_held, from_lock, to_lock
from wormfs.rpc.methods import Reply
from wormfs.rpc.v1 import metadata_pb2
from wormfs.system.retry import retry

log = logging.getLogger(__name__)

RETRY_S = 0.05
"""The pause between attempts while there is no master, or one too old to know locks."""
INTERRUPT_S = 1.0
"""How long an interrupted program waits to learn whether the master has already granted its lock."""
RIGHTS_MAX = 1_000
"""The number of lock rights kept. Beyond that, old rights without a lock are returned."""


class LockableFile(Protocol):
    """An open file description (client/content/entries.py: Handle)."""

    number: int

    @property
    def inode(self) -> int:
        """The file's inode."""


@dataclass(slots=True, eq=False)
class _LockRequest:
    """One request for a lock that the master decides."""

    inode: int
    lock: RangeLock
    ticket: int
    finds_circles: bool
    over: trio.Event = field(default_factory=trio.Event)
    error: WormError | None = None
    granted: bool = False  # if `over` without this or an error: the mount got the lock right
    interrupted: bool = False
    is_cancelled: bool = False


class FileLocks:
    """The flock and fcntl locks of one client. Methods without `async` never wait."""

    def __init__(self, link: SessionLink, nursery: trio.Nursery, *, deadline_s: float) -> None:
        """`deadline_s`: a lock request fails after this time without a master."""
        self._link = link
        self._nursery = nursery
        self._deadline_s = deadline_s
        self._held: dict[int, InodeLocks] = {}
        self._rights: OrderedDict[int, None] = OrderedDict()  # inodes, in the order of their next check
        self._used: dict[int, dict[LockOwner, set[LockableFile]]] = {}  # files used to take locks
        self._lost: dict[int, InodeLocks] = {}
        self._reports = LockReports(link, nursery, self._held)
        self._asking: dict[int, list[_LockRequest]] = {}  # those without a reply, by inode
        self._answered = trio.lowlevel.ParkingLot()  # tasks that wait for an answer to one of them
        self._tickets = 0
        self._kept: KeptLocks | None = None
        self.damaged = DamagedFiles()
        """Reads and writes of these files fail like those under a lost lock."""

    # --- what programs ask

    async def lock(
        self,
        file: LockableFile,
        lock: RangeLock,
        *,
        wait: bool,
        is_posix: Callable[[], Awaitable[bool]] | None = None,
    ) -> None:
        """Take a lock, or change the way in which its owner holds these bytes.

        `is_posix` is called before the lock waits at the master: deadlocks are detected for POSIX locks only.
        Raises LockedError (EAGAIN) if it may not wait; LockCircleError (EDEADLK); LockLostError;
        UnavailableError. After an error or a cancellation the owner has the same locks as before, except a
        shared flock lock that was to become exclusive: that lock is freed.
        """
        inode = file.inode
        self._note_use(file, lock.owner)
        if lock.owner.flock and not self._held.get(inode, InodeLocks()).covers(lock):
            # As flock(2) does: else two programs that make a shared lock exclusive would wait for each other.
            self.unlock(inode, lock.owner, 0, LAST_BYTE)
        while not await self._decide(inode, lock, wait=wait):
            finds_circles = wait and is_posix is not None and await is_posix()
            self._tickets += 1
            wanted = _LockRequest(inode, lock, self._tickets, finds_circles)
            self._nursery.start_soon(self._ask, wanted, wait)
            try:
                await wanted.over.wait()
            except trio.Cancelled:
                if not await self._had_after_all(wanted):
                    raise
            if wanted.error is not None:
                raise wanted.error
            if wanted.granted:
                return

    def decides_alone(self, inode: int) -> bool:
        """Whether locks and unlocks of an inode need neither the master nor any wait now."""
        if inode not in self._rights or inode in self._asking or inode in self._lost:
            return False
        return self.is_reported and self._link.lease_left_s() > 0

    def lock_alone(self, file: LockableFile, lock: RangeLock) -> bool:
        """As `lock`, if `decides_alone`. False: another lock is in the way, and nothing has changed."""
        held = self._held.get(file.inode)
        if held is not None and any(held.in_the_way(lock)):
            return False
        self._note_use(file, lock.owner)
        self._put(file.inode, lock)
        return True

    def _note_use(self, file: LockableFile, owner: LockOwner) -> None:
        self._used.setdefault(file.inode, {}).setdefault(owner, set()).add(file)

    async def _decide(self, inode: int, lock: RangeLock, *, wait: bool) -> bool:
        """Grant or refuse a lock without the master; False when only the master can."""
        while True:
            self._check_owner(inode, lock.owner)
            held = self._held.get(inode, InodeLocks())
            if held.covers(lock):
                if not lock.exclusive and held.excludes(lock.owner, lock.start, lock.end):
                    self._put(inode, lock)
                    self._changed(inode, lock)
                return True
            if inode not in self._rights:
                if not self._link.master_is_older:
                    return False
                self._have_right(inode)
            if inode in self._asking:
                await self._answered.park()
            elif self._link.lease_left_s() <= 0:
                await self._link.have_leases()
            elif not any(held.in_the_way(lock)):
                self._put(inode, lock)
                return True
            elif not wait:
                raise LockedError.at(inode, "another program has locked these bytes")
            elif self._link.master_is_older:
                await trio.sleep(RETRY_S)
            else:
                await self._give_right_back(inode)

    def unlock(self, inode: int, owner: LockOwner, start: int, end: int) -> None:
        """Free these bytes of an owner's locks, at once."""
        lost = self._lost.get(inode)
        if lost is not None and lost.release(owner, start, end) and not lost:
            del self._lost[inode]
        held = self._held.get(inode)
        if held is not None and held.release(owner, start, end):
            self._changed(inode, RangeLock(owner, start, end, exclusive=False), unlock=True)
            if not held:
                del self._held[inode]
        if self._kept is not None and (held is not None or lost is not None):
            self._keep(inode, RELEASE, RangeLock(owner, start, end, exclusive=False))

    def has_any(self, inode: int) -> bool:
        """Whether programs here have, had or have lost locks of an inode that a close must free."""
        return inode in self._used or inode in self._held or inode in self._lost

    def has_exclusive(self, inode: int) -> bool:
        """Whether a program here holds an exclusive lock of any bytes of an inode."""
        return any(lock.exclusive for lock in self._held.get(inode, ()))

    def closed_by(self, inode: int, owner: LockOwner) -> None:
        """A process closed any descriptor of the file: all its POSIX locks of the file are gone."""
        used = self._used.get(inode, {})
        used.pop(owner, None)
        self._free(inode, owner, used)

    def released(self, file: LockableFile) -> None:
        """The last descriptor of an open file description is closed: its flock and OFD locks are gone."""
        if file.inode in self.damaged.writers:
            self.damaged.told(file.inode, file.number)
        used = self._used.get(file.inode)
        if used is not None:
            for owner in [each for each, files in used.items() if file in files]:
                del used[owner]
                self._free(file.inode, owner, used)

    def _free(self, inode: int, owner: LockOwner, used: dict[LockOwner, set[LockableFile]]) -> None:
        if not used:
            self._used.pop(inode, None)
        self.unlock(inode, owner, 0, LAST_BYTE)

    async def find(self, inode: int, lock: RangeLock) -> RangeLock | None:
        """Return the first lock that conflicts with this one (F_GETLK). `pid` is 0 for other mounts."""
        if self._link.master_is_older or (inode in self._rights and self._link.lease_left_s() > 0):
            return next(self._held.get(inode, InodeLocks()).in_the_way(lock), None)

        def make() -> metadata_pb2.FindLockRequest:
            return metadata_pb2.FindLockRequest(inode=inode, lock=from_lock(lock))

        reply = await self._ask_master(methods.METADATA_FIND_LOCK, make)
        return to_lock(reply.lock, 0) if reply is not None and reply.HasField("lock") else None

    def has_lost(self, file: LockableFile) -> bool:
        """Whether a lock that was taken through this file is lost, or the file is damaged."""
        if self.damaged.writers and file.inode in self.damaged.writers:
            return True
        lost = self._lost.get(file.inode) if self._lost else None
        if lost is None:
            return False
        used = self._used.get(file.inode, {})
        return any(file in used.get(owner, ()) for owner in lost.owners)

    def check(self, file: LockableFile) -> None:
        """Raise LockLostError or DataLossError if `has_lost`."""
        if self.has_lost(file):
            raise damage_error(file.inode) if file.inode in self.damaged.writers else _lost(file.inode)

    def _check_owner(self, inode: int, owner: LockOwner) -> None:
        lost = self._lost.get(inode)
        if lost is not None and lost.has(owner):
            raise _lost(inode)

    # --- what the master decides

    async def _ask(self, wanted: _LockRequest, wait: bool) -> None:
        """Let the master decide. Runs in its own task: if the caller is cancelled, the reply still counts."""
        self._asking.setdefault(wanted.inode, []).append(wanted)
        try:
            await self._ask_until_decided(wanted, wait)
        finally:
            self._asking[wanted.inode].remove(wanted)
            if not self._asking[wanted.inode]:
                del self._asking[wanted.inode]
            self._answered.unpark_all()

    async def _ask_until_decided(self, wanted: _LockRequest, wait: bool) -> None:
        inode, lock = wanted.inode, wanted.lock

        def is_over() -> bool:
            return wanted.over.is_set() or (wait and wanted.interrupted)

        def make() -> metadata_pb2.AcquireLockRequest | None:
            if is_over():
                return None  # a new master would queue the request, and grant a lock that nobody holds
            self._check_owner(inode, lock.owner)
            return metadata_pb2.AcquireLockRequest(
                inode=inode,
                lock=from_lock(lock),
                wait=wait,
                ticket=wanted.ticket,
                finds_circles=wanted.finds_circles,
                in_turn=not any(held.has(lock.owner) for held in self._held.values()),
            )

        while not is_over():
            try:
                reply = await self._ask_master(methods.METADATA_ACQUIRE_LOCK, make)
            except WormError as error:
                wanted.error = error
                wanted.over.set()
                return
            if reply is None:
                return
            if reply.right:
                self._have_right(inode)
            if reply.state == metadata_pb2.LOCK_STATE_GRANTED:
                self._granted(wanted, alone=reply.right)
            elif reply.state == metadata_pb2.LOCK_STATE_CIRCLE:
                wanted.error = LockCircleError.at(inode, "waiting for this lock would be a deadlock")
            elif reply.state == metadata_pb2.LOCK_STATE_REFUSED:
                wanted.error = LockedError.at(inode, "another program has locked these bytes")
            elif inode not in self._rights:
                continue
            wanted.over.set()

    def _granted(self, wanted: _LockRequest, *, alone: bool) -> None:
        if wanted.granted:
            return
        if not wanted.is_cancelled and not wanted.over.is_set():
            self._put(wanted.inode, wanted.lock)
            wanted.granted = True
        elif not alone:
            self._link.give_up_connection()  # else the master would keep a lock that nobody holds

    async def _had_after_all(self, wanted: _LockRequest) -> bool:
        """A signal interrupted the program: stop waiting. True if the master has granted the lock already."""
        wanted.interrupted = True
        with trio.move_on_after(INTERRUPT_S, shield=True):
            self._nursery.start_soon(self._ask, wanted, False)
            await wanted.over.wait()
        if not wanted.over.is_set():
            wanted.is_cancelled = True
        return wanted.granted

    async def _ask_master(self, method: methods.Method[Any, Reply], make: Callable[[], Any]) -> Reply | None:
        """Ask until there is a reply, or `make` returns None. UnavailableError: no master for too long."""

        async def ask() -> Reply | None:
            await self._reports.send()
            return await self._link.ask_now(method, make)

        return await retry(ask, pause_s=RETRY_S, limit_s=self._deadline_s)

    def _put(self, inode: int, lock: RangeLock) -> None:
        self._held.setdefault(inode, InodeLocks()).put(lock)
        self._keep(inode, PUT, lock)

    # --- lock rights

    def _have_right(self, inode: int) -> None:
        self._rights[inode] = None
        self._reports.right_granted(inode)
        # Each new right checks two old ones: so the checks keep up, however many files stay locked.
        for oldest in list(islice(self._rights, min(2, max(0, len(self._rights) - RIGHTS_MAX)))):
            self._rights.move_to_end(oldest)
            if oldest not in self._held:
                self._nursery.start_soon(self.return_right, oldest)

    async def return_right(self, inode: int) -> None:
        """Return a lock right to the master, and report it. If that fails, the next resume reports it."""
        await self._give_right_back(inode)
        try:
            await self._reports.send()
        except WormError as error:
            log.debug("inode %d: the lock right goes back when the session resumes: %s", inode, error.message)

    async def _give_right_back(self, inode: int) -> None:
        """Give up a lock right, once all requests that may have granted locks have their replies."""
        while inode in self._rights and inode in self._asking:
            await self._answered.park()
        if inode in self._rights:
            del self._rights[inode]
            self._reports.right_returned(inode)

    def _changed(self, inode: int, lock: RangeLock, *, unlock: bool = False) -> None:
        """Report a change to the master, unless the mount has the lock right."""
        if inode not in self._rights:
            self._reports.changed(inode, lock, unlock=unlock)
            asked = [each.lock for each in self._asking.get(inode, ()) if not each.over.is_set()]
            if any(each.owner == lock.owner and each.overlaps(lock) for each in asked):
                self._link.give_up_connection()  # else the report could undo a grant that is on its way

    @property
    def is_reported(self) -> bool:
        """Whether `wait_reported` would return at once."""
        return self._reports.is_sent

    async def wait_reported(self) -> None:
        """Wait until other mounts can take the locks that were freed here, but no longer than REPORTED_S."""
        await self._reports.wait_sent()

    # --- sessions

    def claims(self) -> list[metadata_pb2.HeldLocks]:
        """List all locks and lock rights, for a session that resumes. The list replaces all other reports."""
        self._reports.clear()
        return [
            from_held(inode, self._held.get(inode, ()), right=inode in self._rights)
            for inode in {**self._held, **self._rights}
        ]

    def lost(self, inodes: Iterable[int]) -> None:
        """The master took the locks of these inodes from this mount."""
        for inode in inodes:
            self._rights.pop(inode, None)
            if inode in self._held:
                log.error(
                    "inode %d: its locks are lost: this mount was evicted, or cut off for too long", inode
                )
                self._keep(inode, LOSE_ALL, next(iter(self._lose(inode))))

    def _lose(self, inode: int) -> InodeLocks:
        """Add the locks of an inode to those that were lost earlier, and return them all."""
        lost = self._lost.setdefault(inode, InodeLocks())
        for lock in self._held.pop(inode):
            lost.put(lock)
        return lost

    # --- the mount's journal

    def keep_in(self, journal: Journal, files: Mapping[int, LockableFile]) -> None:
        """Use the journal from now on, and take the locks of earlier processes. `files`: by their numbers."""
        kept = KeptLocks(journal)
        for inode, step, lock, number in kept.take_left():
            held = self._held.setdefault(inode, InodeLocks())
            if step == PUT and (number in files or not number):  # else a close has freed it
                if not held.has(lock.owner):
                    self._used.get(inode, {}).pop(lock.owner, None)
                if number:
                    self._note_use(files[number], lock.owner)
                held.put(lock)
            elif step == RELEASE:
                for locks in (held, self._lost.get(inode, held)):
                    locks.release(lock.owner, lock.start, lock.end)
            elif step == LOSE_ALL:
                self._lose(inode)
        for table in (self._held, self._lost):
            for inode in [inode for inode, locks in table.items() if not locks]:
                del table[inode]
        for inode, used in self._used.items():  # a later close must not free what its owner locks anew
            owners = {
                *self._held.get(inode, InodeLocks()).owners,
                *self._lost.get(inode, InodeLocks()).owners,
            }
            self._used[inode] = {owner: used[owner] for owner in owners & used.keys()}
        self._kept = kept

    def _keep(self, inode: int, step: int, lock: RangeLock) -> None:
        kept = self._kept
        if kept is None:
            return
        if inode not in self._held and inode not in self._lost:
            kept.replace(inode)
        elif kept.add(inode, step, lock, self._number(inode, lock)) and inode not in self._lost:
            kept.replace(inode, [(each, self._number(inode, each)) for each in self._held[inode]])

    def _number(self, inode: int, lock: RangeLock) -> int:
        """The number of a file through which the lock's owner has locked; 0: none."""
        for file in self._used.get(inode, {}).get(lock.owner, ()):
            return file.number
        return 0


def _lost(inode: int) -> LockLostError:
    return LockLostError.at(
        inode, "its lock was lost when this mount was cut off or evicted; unlock or close the file"
    )
