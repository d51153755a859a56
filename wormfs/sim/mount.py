"""One simulated mount: the real client.FileSystem in a process of its own, and programs that use it.

Subclasses define what the programs do. Requests and results go into a history, which the checkers judge: see
history.py. Some programs are interrupted, and never get the result of their request.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from random import Random
from typing import Any, NoReturn, TypeVar, cast

import trio
from google.protobuf.message import Message

from wormfs.client import filesystem
from wormfs.client.content.entries import KernelCache, NoKernelCache
from wormfs.client.filesystem import FileSystem, open_filesystem
from wormfs.client.master.owner import SessionOwner
from wormfs.client.master.share_root import ShareRoot
from wormfs.client.options import ClientOptions
from wormfs.core.errors import DataLossError, UnavailableError, WormError
from wormfs.sim.clocks import MachineClock
from wormfs.sim.history import CallHistory, SimulatedOperation
from wormfs.sim.processes import SimulatedProcess, current_process, owned_by
from wormfs.sim.seams import replaced
from wormfs.sim.signals import Signal
from wormfs.sim.sockets import SimSockets
from wormfs.sim.trace import RunTrace

REBORN_S = 3.0
BURST_SHARE, BURST_S = 0.5, 0.03
"""The share of pauses between operations that are short. The others are long."""
LAST_OPERATIONS = 4
"""Each program does at most so many operations after the last fault. On a slow network many may be left."""
SYNC_SHARE = 0.05
INTERRUPTED_SHARE = 0.02
AGAIN_S = 0.1
OPTIONS = ClientOptions(suspect_s=12.0)
"""With this, a mount asks for the cluster map less often: that costs more than all else it does."""
T = TypeVar("T")


class MountProcess(SimulatedProcess):
    """One life of a mount."""

    mount: SimMount


class _Events:
    """Passes the session's events on to the file system, and reports some of them to the mount."""

    def __init__(self, owner: Any) -> None:
        self._owner = owner

    def __getattr__(self, name: str) -> Any:
        return getattr(self._owner, name)

    def on_lost(self, inodes: frozenset[int] | None, *, in_log: bool = True) -> None:
        _mount().changes_lost()
        self._owner.on_lost(inodes, in_log=in_log)

    def on_expiry(self) -> None:
        _mount().leases_expired()
        self._owner.on_expiry()

    def command_ended(self, pending: object, request: Message, reply: object, *, refused: bool) -> None:
        if not refused:
            _mount().changed(request)
        self._owner.command_ended(pending, request, reply, refused=refused)


class _FileSystem(FileSystem):
    """A file system that reports events to its simulated mount."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        if isinstance(current_process(), MountProcess):  # else the master compacts patches
            self.session.set_owner(cast("SessionOwner", _Events(self.session.owner)))


def _mount() -> SimMount:
    process = current_process()
    assert isinstance(process, MountProcess)
    return process.mount


def observed_filesystems() -> AbstractContextManager[object]:
    """In this block, open_filesystem() makes file systems that report events to their simulated mounts."""
    return replaced(filesystem, "FileSystem", _FileSystem)


class SimMount:
    """Runs programs until their work is done, in one life or several: after `die` another one begins."""

    def __init__(
        self,
        name: str,
        addresses: Sequence[str],
        sockets: SimSockets,
        clock: MachineClock,
        random: Random,
        *,
        history: CallHistory,
        trace: RunTrace,
        problems: list[str],
    ) -> None:
        self.name = name
        self.alias = name  # in the history; each life has its own
        self.process = MountProcess(name, clock)
        self.options = OPTIONS
        self.identity = ""  # that its session is for; empty: the session may use all files
        self.hurry = trio.Event()
        self.done = trio.Event()  # set when all programs are done
        self.stir = Signal()
        """Notified: act now."""
        self.scripted = ""  # the kind of operation that a script wants; empty: any
        self.suspicion = Signal()
        """Notified: look at what other mounts may have changed."""
        self.answered_itself = Signal()
        self.sent_to_holder = Signal()
        self.holder = ""  # the address of the last one
        self._addresses = addresses
        self._sockets = sockets
        self._random = random
        self._history = history
        self._trace = trace
        self._problems = problems
        self._lives = 0
        self._left: list[int] = []  # operations that each program has still to do
        self._life = trio.CancelScope()
        self._mounted = trio.Event()
        self._fs: FileSystem
        self._keys: dict[trio.lowlevel.Task, tuple[int, int]] = {}  # of each task's last change
        self._untold_losses = 0

    # --- life ---------------------------------------------------------------------------------

    async def run(self, programs: int, operations: int, length_s: float) -> NoReturn:
        """Work until so many operations of so many programs are done, in about `length_s`; then stay."""
        think_s = length_s / operations
        self._left = [operations] * programs
        while True:
            process = self.process = MountProcess(self.name, self.process.clock)
            process.mount = self
            with owned_by(process), trio.CancelScope() as self._life:
                try:
                    async with open_filesystem(
                        self._addresses,
                        label=self.alias,
                        kernel=self.make_kernel(),
                        options=self.options,
                        root=ShareRoot(identity=self.identity),
                    ) as self._fs:
                        await self.begin()
                        self._mounted.set()
                        async with trio.open_nursery() as nursery:
                            for program in range(programs):
                                nursery.start_soon(self._work, program, think_s)
                        self.done.set()
                        await trio.sleep_forever()
                except UnavailableError as error:
                    self._trace.note(self.name, f"cannot mount: {type(error).__name__}")
            await trio.sleep(REBORN_S * self._random.random())

    def die(self) -> None:
        """End the mount at once, with all that it knew. Another mount begins in its place."""
        if self.done.is_set() or self.process.is_dead:
            return
        self._trace.note(self.name, "dies")
        self._sockets.kill(self.process, power=False)
        self.process.is_dead = True
        self._life.cancel()
        self._history.lose(self.alias)
        self._lives += 1
        self.alias = f"{self.name}.{self._lives}"
        self._mounted = trio.Event()
        self._untold_losses = 0

    def make_kernel(self) -> KernelCache:
        """The kernel of a new life."""
        return NoKernelCache()

    async def begin(self) -> None:
        """Do what a new life begins with."""

    async def act(self, program: int) -> None:
        """Run the next operation of one program."""
        raise NotImplementedError

    def choose(self, weights: Mapping[str, int]) -> str:
        """The kind of the next operation."""
        if self.scripted in weights:
            return self.scripted
        return self._random.choices(list(weights), list(weights.values()))[0]

    async def _work(self, program: int, think_s: float) -> None:
        """Do the operations of one program, some close together. The pauses end when there is a hurry."""
        random = self._random
        while self._left[program]:
            if self.hurry.is_set():
                self._left[program] = min(self._left[program], LAST_OPERATIONS)
            self._left[program] -= 1
            mean_s = BURST_S if random.random() < BURST_SHARE else think_s / (1 - BURST_SHARE)
            with trio.move_on_after(random.expovariate(1 / mean_s)):
                await first(self.hurry, self.stir.event)
            if random.random() < SYNC_SHARE:
                await self.sync()
            else:
                await self.act(program)

    # --- events of the file system ------------------------------------------------------------

    def changes_lost(self) -> None:
        """Changes are lost that were answered speculatively.

        This may only happen to a mount that was cut off.
        """
        self._trace.note(self.name, "loses changes")
        if not self.may_lose_changes():
            self._problems.append(f"{self.alias} loses what it was answered, and has its leases still")
        self._untold_losses += 1
        self._history.lose(self.alias)

    def may_lose_changes(self) -> bool:
        """Whether the mount was cut off for so long that a loss keeps the promises."""
        return self._fs.session.lease_left_s() <= 0

    def leases_expired(self) -> None:
        """The mount was cut off for long: others may have been given its leases."""

    def changed(self, request: Any) -> None:
        """A command of the current task has ended."""
        self._keys[trio.lowlevel.current_task()] = (request.caller.session_id, request.caller.operation)

    # --- programs -----------------------------------------------------------------------------

    async def call(
        self,
        operation: SimulatedOperation,
        ask: Callable[[], Awaitable[T]],
        result: Callable[[T], tuple[object, ...]],
    ) -> tuple[object, ...] | None:
        """Do one operation, and put it into the history. None if nobody knows whether it was done."""
        task = trio.lowlevel.current_task()
        self._keys.pop(task, None)
        begun = self._history.begin(self.alias, operation)
        limit_s = self._random.random() if self._random.random() < INTERRUPTED_SHARE else float("inf")
        told: tuple[object, ...] | None = None
        with trio.move_on_after(limit_s):
            try:
                told = result(await ask())
            except UnavailableError as error:
                self._trace.note(self.name, f"{begun}: {type(error).__name__}")
                return None
            except WormError as error:
                told = ("error", type(error).__name__)
        if told is None:
            self._trace.note(self.name, f"gives up {begun}")
            return None
        begun.key = self._keys.pop(task, (0, 0))
        self._history.end(begun, told)
        self._trace.note(self.name, f"#{begun.key[1]} {begun}")
        return told

    async def sync(self) -> bool:
        """Make all that was answered durable, whatever happens to master and client."""
        begun = self._history.begin_sync()
        losses = self._untold_losses
        try:
            await self._fs.sync()
        except DataLossError:
            self._trace.note(self.name, "is told of its losses")
            self._untold_losses = 0
            return False
        except WormError as error:
            self._trace.note(self.name, f"cannot sync: {type(error).__name__}")
            return False
        if losses and self._untold_losses:  # else a sync of another program has reported them
            self._problems.append(f"{self.alias} has lost changes, and its sync does not report it")
        self._history.end_sync(self.alias, begun)
        self._trace.note(self.name, "has synced")
        return True

    async def insist(self, do: Callable[[], Awaitable[bool]]) -> None:
        """Do it until it is done, from outside of this mount's own tasks."""
        while True:
            await self._mounted.wait()
            with owned_by(self.process):
                if await do():
                    return
            await trio.sleep(AGAIN_S)


async def first(*events: trio.Event) -> None:
    """Return when one of them has happened."""
    async with trio.open_nursery() as nursery:

        async def wait(event: trio.Event) -> None:
            await event.wait()
            nursery.cancel_scope.cancel()

        for event in events:
            nursery.start_soon(wait, event)
