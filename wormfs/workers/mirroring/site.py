"""What the two ends of mirrors have in common: their records, their snapshots, and clients for the bytes."""

import logging
import math
import secrets
from collections import Counter, defaultdict, deque
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

import trio

from wormfs.client.filesystem import FileSystem
from wormfs.core.errors import BusyError, NotFoundError, UnavailableError, WormError
from wormfs.core.events import Event, MirrorSet
from wormfs.core.features import Feature
from wormfs.core.model.mirrors import MIRRORED, Mirror, instant_digits
from wormfs.core.model.records import Inode, Share, Snapshot
from wormfs.core.model.snapshot_inodes import number_in
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.namespace.snapshots import Wanted, time_name
from wormfs.core.shares.membership import share_numbered
from wormfs.core.state import Decision
from wormfs.core.wording import printable
from wormfs.fs.replication.parallel_files import FILES_AT_ONCE
from wormfs.master.service import MasterService
from wormfs.master.snapshots.keeper import SnapshotKeeper
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.mirrors import MirrorRows
from wormfs.rpc.v1.mirror_link_pb2 import ShareSettings
from wormfs.system.worker import Worker
from wormfs.workers.mirroring.link import TEXT_MAX
from wormfs.workers.mirroring.pace import Pace

log = logging.getLogger(__name__)

PAST_STEP_S, PAST_STEPS = 2.0, 300
IDLE_S = 60.0
"""A client that is not used for so long ends its session."""
Connect = Callable[[], AbstractAsyncContextManager[FileSystem]]


@dataclass(slots=True)
class MirrorProgress:
    """What this mastership knows of a mirror. Times with `_s` are trio's."""

    lock: trio.Lock = field(default_factory=trio.Lock)
    holder: trio.CancelScope | None = None
    is_running: bool = False  # a task works on it, or waits to
    began_s: float = -math.inf  # the last round
    contact_s: float = -math.inf
    urgent_until_s: float = -math.inf  # its sender does not rest
    rested_s: float = -math.inf  # when its sender was last resting
    equal_ns: int = 0  # as Mirror.synced_ns, which is logged rarely while the share is idle
    watched: tuple[object, int] | None = None  # undo records that have seen all changes since this snapshot
    acknowledged: int = 0  # the number of the snapshot that the target shows
    problem: str = ""
    may_name_files: bool = False  # the problem
    failing_s: float = math.inf  # since when
    absent_s: float = math.inf  # the same for the limit of old data: a transfer that sends ends it sooner
    failures: int = 0
    place: tuple[int, ...] = ()  # the number of the snapshot that is sent, and where it last resumed
    advanced_ns: int = 0  # since when it is there
    refusals: int = 0  # the failures there that were not the link's
    step_began_s: float | None = None  # a target works on a record since then; a source waits for its target
    step_path: bytes = b""  # of that record
    stalls: int = 0  # transfers in a row that the source has cancelled because they did not advance
    offered: ShareSettings | None = None  # the quotas and rules of a target's last offer
    kept_as: Snapshot | None = None  # by a failback
    warning: str = ""
    frozen_s: float = -math.inf  # when a switch or failback made the source read-only
    cancelled: str = ""  # why the master has cancelled the last switch or failback
    is_transferring: bool = False
    is_ending: bool = False  # a nearly full source counts the old data of a finished transfer
    freed_bytes: int = 0  # the result of that count
    freed_s: float = -math.inf  # when it ended
    link_bytes: int = 0
    changes_done: int = 0
    changes: int = 0
    kept_bytes: int = 0
    count_s: float = 0.0  # when `kept_bytes` is counted next; inf during a count
    too_much_s: float = math.inf  # since when `kept_bytes` exceeds a limit
    counted_s: float = -math.inf  # when the last finished count began, or the share was seen unchanged
    free_at_count_bytes: int = 0  # the cluster's free space when the last count began
    dropped: str = ""  # why the next stream has all of the share
    is_writable_twice: bool = False
    may_give_way: bool = False  # a failback asks the other site; ends with `alone`
    superseded_after: bytes = b""
    old_paths: dict[bytes, bytes] = field(default_factory=dict)  # of sealed files that the transfer has moved
    past_lags_s: deque[float] = field(default_factory=lambda: deque(maxlen=PAST_STEPS))

    @property
    def may_advance(self) -> bool:
        """Whether a transfer runs that has not failed at its present place."""
        return self.is_transferring and not self.refusals

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """For a source while it waits for its target to take more."""
        self.step_began_s = trio.current_time()
        try:
            yield
        finally:
            self.step_began_s = None

    def end_problem(self) -> None:
        """Forget the earlier failures, and with them their alert."""
        self.problem, self.failing_s, self.failures = "", math.inf, 0

    def succeed(self) -> None:
        """Nothing is wrong any more."""
        self.end_problem()
        self.absent_s = self.too_much_s = math.inf
        self.dropped, self.is_writable_twice, self.refusals, self.stalls = "", False, 0, 0


@dataclass(slots=True)
class _Client:
    filesystem: FileSystem
    session: trio.CancelScope  # cancelled to end it
    use: trio.CancelScope = field(default_factory=trio.CancelScope)  # cancelled if the client has failed

    @property
    def is_usable(self) -> bool:
        return not self.use.cancel_called and self.session.deadline > trio.current_time() + 1


class Site:
    """This cluster, for one mastership. Shares are given by their numbers."""

    nursery: trio.Nursery
    """Set by the keeper. It ends with the mastership."""

    def __init__(
        self, machine: Machine, master: MasterService, snapshots: SnapshotKeeper, connect: Connect
    ) -> None:
        self.machine, self.master, self.snapshots = machine, master, snapshots
        self._connect = connect
        self._idle: list[_Client] = []
        self._pinned = Counter[int]()
        self.progress = defaultdict[int, MirrorProgress](MirrorProgress)
        self.pace = Pace()
        self.worker = Worker(
            "mirrors", "sends and receives the snapshots of mirrors", log, errors=(WormError, OSError)
        )

    # --- records ------------------------------------------------------------------------------

    @property
    def mirrors(self) -> MirrorRows:
        """As they are now."""
        return self.machine.keeper.identity.mirrors

    def share(self, share: int) -> Share:
        """Raises NotFoundError."""
        return share_numbered(self.machine.keeper.identity, share)

    def mirror(self, share: int) -> Mirror:
        """Raises NotFoundError."""
        if (found := self.mirrors.all.get(share)) is None:
            raise NotFoundError(f"the share {self.share(share).name} has no mirror: see `wormfs mirror list`")
        return found

    def lag_s(self, mirror: Mirror) -> float | None:
        """None before the first copy is complete."""
        equal_ns = max(mirror.synced_ns, self.progress[mirror.share].equal_ns)
        return max(self.machine.now_ns() - equal_ns, 0) / 1e9 if mirror.synced_ns else None

    def log(self, *events: Event) -> None:
        """Log and apply events of the master's own."""
        self.machine.change(lambda _: Decision(events))

    def update(self, share: int, **changed: Any) -> None:
        """Change fields of a mirror. Raises NotFoundError."""
        if (new := self.mirror(share)._replace(**changed)) != self.mirror(share):
            self.log(MirrorSet(new))

    async def settle(self) -> None:
        """Return when all changes so far are durable."""
        await self.machine.log.wait_durable(self.machine.sequence)

    # --- snapshots ----------------------------------------------------------------------------

    def instants(self, share: int) -> dict[str, Snapshot]:
        """A mirror's snapshots, the oldest first."""
        own = self.machine.keeper.identity.snapshots.of(share).in_order
        return {each.note: each for each in own if each.period == MIRRORED}

    def shown(self, share: int) -> Snapshot | None:
        """The snapshot that a target shows."""
        return self.machine.keeper.identity.snapshots.by_number.get(self.mirrors.shown(share))

    @property
    def has_whole_instants(self) -> bool:
        """Whether this cluster's mirrors can carry all names: see `is_whole`."""
        return self.machine.keeper.identity.features.has(Feature.PRIVATE_TRANSFERS)

    def new_instant(self, *, may_be_whole: bool = True) -> str:
        """A name that no instant has."""
        return secrets.token_hex(instant_digits(is_whole=may_be_whole and self.has_whole_instants) // 2)

    async def take(self, share: int, instant: str = "", *, flushes: bool = True) -> Snapshot:
        """A snapshot of the working tree. Without `instant` it is a new one. Raises WormError."""
        wanted = Wanted(share, instant or self.new_instant(), of_working_tree=True)
        name = f"{MIRRORED}-{secrets.token_hex(6)}"
        return await self.snapshots.take(name, MIRRORED, wanted=wanted, flushes=flushes)

    async def keep_for_admin(self, share: int, prefix: str, note: str = "") -> Snapshot:
        """Take a listed snapshot of what users see. Raises WormError."""
        for each in self.machine.keeper.identity.snapshots.of(share).in_order if note else ():
            if each.note == note:  # of an earlier try
                return each
        name = time_name(prefix, self.machine.now_ns())
        return await self.snapshots.take(name, wanted=Wanted(share, note, is_needed=True))

    async def keep_only(self, share: int, *kept: Snapshot | None, keeps_pinned: bool = True) -> None:
        """Delete a mirror's other snapshots, unless they are shown or pinned."""
        for each in self.machine.keeper.identity.snapshots.of(share).in_order:
            is_pinned = keeps_pinned and self._pinned[each.number]
            is_needed = each in kept or each == self.shown(share) or is_pinned
            if each.period == MIRRORED and not is_needed:
                with suppress(NotFoundError):
                    await self.snapshots.delete(each.name, share)

    @contextmanager
    def pinned(self, snapshot: Snapshot) -> Iterator[None]:
        """`keep_only` leaves it during the block."""
        self._pinned[snapshot.number] += 1
        try:
            yield
        finally:
            self._pinned -= Counter([snapshot.number])

    def top_in(self, snapshot: Snapshot) -> Inode:
        """The share's directory in one of its snapshots. Raises StaleError."""
        number = number_in(snapshot.number, self.share(snapshot.share).inode)
        return self.machine.read(lambda state: existing_inode(state, number))

    # --- work ---------------------------------------------------------------------------------

    @asynccontextmanager
    async def alone(self, share: int) -> AsyncIterator[MirrorProgress]:
        """One task at a time works on a share. A later one interrupts it: the block raises BusyError then."""
        progress = self.progress[share]
        if progress.holder is not None:
            progress.holder.cancel()
        async with progress.lock:
            progress.holder = trio.CancelScope()
            with progress.holder:
                try:
                    yield progress
                    return
                finally:
                    progress.holder, progress.is_transferring, progress.may_give_way = None, False, False
                    progress.step_began_s = None
        raise InterruptedWorkError("another operation on the mirror has come between: try again")

    @contextmanager
    def noting(self, share: int, *, ends_problem: bool = True) -> Iterator[None]:
        """Keep the outcome of the block for the status."""
        progress = self.progress[share]
        try:
            yield
        except InterruptedWorkError:
            raise
        except Exception as error:
            text = error.message if isinstance(error, WormError) else str(error) or type(error).__name__
            progress.problem = printable(text, 2 * TEXT_MAX)
            progress.may_name_files = not isinstance(error, UnavailableError | BusyError)
            progress.failing_s = min(progress.failing_s, trio.current_time())
            progress.absent_s = min(progress.absent_s, trio.current_time())
            progress.failures += 1
            raise
        if ends_problem:
            progress.succeed()

    @asynccontextmanager
    async def client(self) -> AsyncIterator[FileSystem]:
        """A client for the block alone. An exception ends its session, with all that it has not committed."""
        self._idle = [each for each in self._idle if each.is_usable]
        client: _Client = self._idle.pop() if self._idle else await self.nursery.start(self._hold_client)
        client.session.deadline = math.inf
        try:
            with client.use:
                yield client.filesystem
        except BaseException:
            client.session.cancel()
            raise
        if client.use.cancel_called:
            raise UnavailableError("a transfer has failed with an internal error; the master's log says more")
        client.session.deadline, client.use = trio.current_time() + IDLE_S, trio.CancelScope()
        self._idle.append(client)

    async def _hold_client(self, *, task_status: trio.TaskStatus[_Client]) -> None:
        client = None
        try:
            with suppress(InterruptedWorkError):
                async with self._connect() as filesystem:
                    filesystem.writer.is_repeatable = True
                    # The other files arrive or commit while a pack is written.
                    filesystem.shared_packs.batcher.files_wanted = FILES_AT_ONCE // 4
                    with trio.move_on_after(IDLE_S) as session:
                        task_status.started(client := _Client(filesystem, session))
                        await trio.sleep_forever()
                    raise InterruptedWorkError("not needed")  # noqa: TRY301 (it ends without a flush)
        except Exception:
            if client is None:
                raise  # to the caller of `client`
            client.use.cancel()  # it may wait for the task that has failed
            with self.worker.item("a client"):
                raise


class InterruptedWorkError(BusyError):
    """See Site.alone."""
