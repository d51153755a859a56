"""One run: a world made from a seed, what happens in it, and what the checkers say of it.

    programs --> real client.FileSystem --sockets.py, network.py--> real run_node --etcd.py--> fake etcd
                                                                      |
                                                       disk.py: real files on tmpfs, faked syncs, space, power

Faults happen while the programs work. Then all faults are undone. The programs must finish within PROGRESS_S,
all replicas must have the same sequence and digest, and every result must be explained.
"""

import logging
import os
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, chdir, closing, contextmanager
from dataclasses import replace
from pathlib import Path
from random import Random
from stat import S_IFDIR
from typing import Any, NamedTuple, TypeVar

import trio

from wormfs.client.content.server_parity import ServerParity
from wormfs.client.filesystem import FileSystem, open_filesystem
from wormfs.core.errors import ExistsError, NoSpaceError, UnavailableError
from wormfs.core.limits import HOLE_BLOCK_BYTES, ROOT_INODE
from wormfs.master.held_extents import ExtentFetcher
from wormfs.metadata.replica import Replica
from wormfs.metadata.state import checks
from wormfs.rpc.methods import SPACE_SET_SETTINGS
from wormfs.rpc.v1 import space_pb2
from wormfs.sim import content_model, shares, small_files
from wormfs.sim.checks import LogWatcher
from wormfs.sim.clocks import MachineClock, Timeline
from wormfs.sim.content_model import Block
from wormfs.sim.delegate import DelegateMount, eager_owners
from wormfs.sim.determinism import deterministic
from wormfs.sim.disk import SimDisk, faked_disks
from wormfs.sim.etcd import SimEtcd
from wormfs.sim.faults import Faults, plan
from wormfs.sim.files import BLOCKS, REPEATING_KINDS, SCATTERED_KINDS, FilesMount, original_bytes
from wormfs.sim.history import CallHistory, SimulatedCall
from wormfs.sim.linearizable import CheckResult, linearizable
from wormfs.sim.locks import Holders, LocksMount
from wormfs.sim.mount import SimMount, observed_filesystems
from wormfs.sim.names import NamesMount
from wormfs.sim.names_model import initial
from wormfs.sim.network import Network
from wormfs.sim.node import SEGMENT_BYTES, SimNode, faked_surroundings
from wormfs.sim.processes import SimulatedProcess, owned_by, stoppable
from wormfs.sim.promises import broken_promises
from wormfs.sim.reader import ReaderMount
from wormfs.sim.runs import RunReport, Size
from wormfs.sim.seams import replaced
from wormfs.sim.snapshots import SnapshotAdmin
from wormfs.sim.sockets import SimSockets, faked_sockets
from wormfs.sim.trace import RunTrace
from wormfs.system.worker import Worker

RATE_SPREAD = 0.03
"""How much faster or slower than true a clock runs at most; the code allows for 10 % between two."""
PROGRESS_S = 60.0
RESTART_S = 1.0
CATCH_UP_S = 30.0
LOOK_S = 0.25
_PACKING_EVENTS = ("files_packed", "inline_moved", "packs_merged")
HERE = Path("/proc/self/cwd")
"""The current folder. The metadata has the paths of disks, which must be the same in each run of a seed."""


M = TypeVar("M", bound=SimMount)


class _Mounts(NamedTuple):
    """All mounts of a world, by what their programs do."""

    names: list[NamesMount]
    locks: list[LocksMount]
    files: list[FilesMount]
    reader: ReaderMount

    def owners(self) -> list[DelegateMount]:
        return [mount for mount in self.names if isinstance(mount, DelegateMount)]

    def all(self) -> list[SimMount]:
        return [*self.names, *self.locks, *self.files, self.reader]


class World:
    """Everything of one run."""

    def __init__(self, seed: int, size: Size, trace: RunTrace, disks: list[SimDisk], time: Timeline) -> None:
        self.size = size
        self.report = RunReport(seed)
        self._seed = seed
        self._trace = trace
        self._disks = disks
        self._time = time
        self._watcher = LogWatcher(self.report.problems)
        self._names = CallHistory()
        self._contents = CallHistory()
        self._small = small_files.SmallFiles(keeps_closed=size.keeps_closed_files)
        self._holders = Holders(self.report.problems)
        self._snapshots_done = trio.Event()
        self._rates = self._random("clocks")
        mounts = size.owners + size.names + size.locks + size.files + 1
        self._faults = sorted(size.script, key=lambda fault: fault.at_s) or plan(
            self._random("faults"),
            nodes=size.nodes,
            clients=mounts,
            length_s=size.length_s,
            only=size.faults,
            mean=size.fault_mean,
        )

    def _random(self, what: str) -> Random:
        """Random numbers for one part of the run. More use of one part does not change the others."""
        return Random(f"{self._seed} {what}")

    def _rate(self) -> float:
        return 1 + self._rates.uniform(-RATE_SPREAD, RATE_SPREAD)

    def _clock(self) -> MachineClock:
        return MachineClock(trio.current_time, self._rate())

    async def run(self) -> None:
        """Run the world. Raises no error that a fault may cause."""
        async with trio.open_nursery() as nursery:
            network = Network(self._random("network"), self._trace, self._time.later)
            etcd = SimEtcd(network, self._random("etcd"), self._trace, self._rate())
            etcd.observers.append(self._watcher.revision)
            sockets = SimSockets(network)
            nursery.start_soon(etcd.run)

            def answered(node: str, epoch: int, durable: int) -> None:
                self._watcher.answered(etcd.store, node, epoch, durable)

            with faked_sockets(sockets), faked_surroundings(etcd, answered), shares.masters_with_keys():
                nodes = self._make_nodes(etcd, sockets, nursery)
                mounts = self._make_mounts(sockets, [node.address for node in nodes])
                for node in nodes:
                    await node.start()
                try:
                    await self._happen(etcd, network, nodes, mounts)
                finally:
                    for node in nodes:
                        node.process.go_on()  # a stopped one would not even end
                self.report.simulated_s = trio.current_time()
                self.report.packets = network.packet_count
            if not self.report.problems:
                self._reopen(nodes)
            nursery.cancel_scope.cancel()
        self.report.delegated = sum(mount.delegated_count for mount in mounts.owners())
        self.report.delegated_commits = sum(mount.delegated_commit_count for mount in mounts.owners())
        self.report.delegated_long = sum(mount.delegated_long_count for mount in mounts.owners())
        self.report.held = sum(mount.held_count for mount in mounts.owners())
        self.report.cached = mounts.reader.hit_count
        self._judge(mounts.reader.directories)

    def _make_nodes(self, etcd: SimEtcd, sockets: SimSockets, nursery: trio.Nursery) -> list[SimNode]:
        def failed(node: SimNode, error: Exception) -> None:
            # On a full disk a node may refuse to start; it is started again until it can live.
            if node.replica is not None or not (node.disk.was_full and isinstance(error, UnavailableError)):
                self.report.problems.append(f"{node.name} ended: {type(error).__name__}: {error}")
            nursery.start_soon(self._restart, node)

        nodes = []
        for number in range(1, self.size.nodes + 1):
            disk = SimDisk(HERE / f"node-{number}", self._random(f"node {number}"))
            self._disks.append(disk)
            nodes.append(SimNode(number, etcd, sockets, disk, self._clock(), nursery=nursery, failed=failed))
            if self.size.trash:
                nodes[-1].trash_s = 5.0
            if self.size.overlays:
                nodes[-1].fold_after_s = 0.3
            if self.size.saving:
                nodes[-1].pack_after_s = nodes[-1].dedup_after_s = 0.3
                nodes[-1].inline_buffer_bytes = 32 << 10
        return nodes

    def _make_mounts(self, sockets: SimSockets, addresses: list[str]) -> _Mounts:
        def make(kind: type[M], count: int, history: CallHistory) -> list[M]:
            return [
                kind(
                    f"{kind.__name__.removesuffix('Mount').lower()}-{number}",
                    addresses,
                    sockets,
                    self._clock(),
                    self._random(f"{kind.__name__} {number}"),
                    history=history,
                    trace=self._trace,
                    problems=self.report.problems,
                )
                for number in range(count)
            ]

        size = self.size
        mounts = _Mounts(
            [*make(DelegateMount, size.owners, self._names), *make(NamesMount, size.names, self._names)],
            make(LocksMount, size.locks, self._names),
            make(FilesMount, size.files, self._contents),
            *make(ReaderMount, 1, self._names),
        )
        for files in (
            mounts.files[1:] if size.overlays else ()
        ):  # the first one lays inline ranges over patches
            files.kinds = SCATTERED_KINDS
            files.options = replace(files.options, overlay_min_bytes=1)
        for mount in (*mounts.names, *mounts.files) if size.server_parity else ():
            mount.options = replace(mount.options, server_parity="always")
        if size.long_files:
            self._small.sizes_bytes = small_files.LONG_SIZES_BYTES
        if size.saving:
            self._small.sizes_bytes = small_files.PACKED_SIZES_BYTES
            for files in mounts.files:
                files.kinds = REPEATING_KINDS
        for names in mounts.names if size.in_share else ():
            names.identity = shares.IDENTITY
        for owner in mounts.owners():
            owner.small = self._small
        for mount in mounts.locks:
            mount.holders = self._holders
        self._holders.lockers = mounts.locks
        self._names.answered = mounts.reader.look_again
        return mounts

    async def _restart(self, node: SimNode) -> None:
        await trio.sleep(RESTART_S)
        await node.start()

    async def _prepare(self, addresses: list[str], mounts: _Mounts) -> None:
        """Make the directories and the file that the mounts share."""
        while True:
            try:
                async with open_filesystem(addresses, label="maker") as fs:
                    if self.size.compression:
                        await _set_for_all(fs, compression="zstd")
                    if self.size.saving:
                        await _set_for_all(fs, dedup="on")
                    top = ROOT_INODE
                    if self.size.in_share:
                        top = await _made_directory(fs, top, shares.NAME.encode())
                        await shares.make_share(fs)
                    directories = [await _made_directory(fs, top, name) for name in (b"x", b"y")]
                    content = await _made_file(fs, b"content", bytes(BLOCKS * HOLE_BLOCK_BYTES))
                    if mounts.files:
                        originals = await _made_file(fs, b"originals", original_bytes())
                    if mounts.owners():
                        self._small.directory = await _made_directory(fs, top, b"small")
                    break
            except UnavailableError, NoSpaceError:  # the nodes are not all there yet
                await trio.sleep(RESTART_S)
        for mount in (*mounts.names, mounts.reader):
            mount.directories = directories
        for files in mounts.files:
            files.inode, files.originals = content, originals

    async def _happen(self, etcd: SimEtcd, network: Network, nodes: list[SimNode], mounts: _Mounts) -> None:
        with trio.move_on_after(PROGRESS_S) as patience, owned_by(SimulatedProcess("maker", self._clock())):
            await self._prepare([node.address for node in nodes], mounts)
        if patience.cancelled_caught:
            self.report.problems.append("no progress: nothing was done before the first fault")
            return
        size = self.size
        async with trio.open_nursery() as nursery:
            with (
                observed_filesystems(),
                self._counted_forwarding(),
                self._counted_fetches(),
                eager_owners(mounts.owners(), size),
            ):
                for mount in (*mounts.names, *mounts.locks):
                    is_busy = size.owners and mount is mounts.names[0]
                    operations = size.delegated_operations if is_busy else size.operations
                    nursery.start_soon(mount.run, size.programs, operations, size.length_s)
                for files in mounts.files:
                    nursery.start_soon(files.run, 1, size.changes, size.length_s)
                nursery.start_soon(mounts.reader.run, 1, size.reads, size.length_s)
                if size.snapshots:
                    nursery.start_soon(self._keep_snapshots, [node.address for node in nodes])
                nursery.start_soon(self._look, nursery.cancel_scope)
                await Faults(etcd, network, nodes, mounts.all()).run(self._faults)
                self._trace.note("world", "all is mended")
                with trio.move_on_after(PROGRESS_S) as patience:
                    await self._finish(mounts)
            if patience.cancelled_caught:
                self._look_for_lost_states(nodes)
                await self._holders.look_for_unowned()
                self.report.problems.append(
                    f"no progress: mounts are not done {PROGRESS_S:g} s after the last fault"
                )
            nursery.cancel_scope.cancel()
        if not self.report.problems:
            await self._compare(nodes)
            for node in nodes:
                await node.stop()

    async def _keep_snapshots(self, addresses: list[str]) -> None:
        admin = SnapshotAdmin(addresses, self._random("snapshots"), self.report.problems)
        with owned_by(SimulatedProcess("admin", self._clock())):
            await admin.run(self.size.length_s)
            await admin.compare_all()
        self.report.snapshots = admin.compared_count
        self._snapshots_done.set()

    async def _look(self, run: trio.CancelScope) -> None:
        """Check often that no rule is broken. End the run when there is a problem."""
        while not self.report.problems:
            self._holders.look()
            await trio.sleep(LOOK_S)
        run.cancel()

    async def _finish(self, mounts: _Mounts) -> None:
        for mount in mounts.all():
            mount.hurry.set()
        for mount in mounts.all():
            await mount.done.wait()
        if self.size.snapshots:
            await self._snapshots_done.wait()
        for locks in mounts.locks:
            await locks.insist(locks.lock_all)
        for mount in mounts.all():
            await mount.insist(mount.sync)
        await mounts.names[-1 if self.size.owners else 0].look_at_all()
        for files in mounts.files[:1]:
            await files.read_all()

    def _look_for_lost_states(self, nodes: list[SimNode]) -> None:
        for node in nodes:
            if node.replica is not None and node.replica.keeper.is_lost:
                self.report.problems.append(f"{node.name} has lost its state, and does not make it again")

    async def _compare(self, nodes: list[SimNode]) -> None:
        """Wait until all replicas hold the whole log, then compare their digests."""
        last = len(self._watcher.entries)
        with trio.move_on_after(CATCH_UP_S):
            while any(_differs(node, last) for node in nodes):
                await trio.sleep(0.1)
                last = len(self._watcher.entries)
        self._look_for_lost_states(nodes)
        found = {}
        for node in nodes:
            if node.replica is None:
                self.report.problems.append(f"no progress: {node.name} does not start")
                continue
            if node.replica.keeper.is_lost:
                continue
            state = node.replica.keeper.state
            if state.head.applied < last:
                self.report.problems.append(f"{node.name} is at entry {state.head.applied} of {last} only")
            state.begin()
            found[node.name] = (state.head.applied, checks.digest(state))
            self._trace.note(node.name, f"ends at {found[node.name]}")
            for problem in checks.check_namespace(state):
                self.report.problems.append(f"{node.name}: {problem}")
        if len(set(found.values())) > 1:
            self.report.problems.append(f"replicas differ: {found}")
        self._digests = found

    def _reopen(self, nodes: list[SimNode]) -> None:
        """Check that the files on the disks give the same state again."""
        for node in nodes:
            replica = Replica.open([node.disk.folder], segment_bytes=SEGMENT_BYTES)
            state = replica.keeper.state
            state.begin()
            again = (state.head.applied, checks.digest(state))
            before = self._digests.get(node.name)
            if before is not None and again[0] == before[0] and again != before:
                self.report.problems.append(f"{node.name} holds {again} on its disk, not {before}")
            replica.close()

    def _counted_forwarding(self) -> AbstractContextManager[object]:
        real = ServerParity.put

        async def put(*arguments: Any, **more: Any) -> dict[int, int]:
            tickets = await real(*arguments, **more)
            self.report.forwarded += 1
            return tickets

        return replaced(ServerParity, "put", put)

    def _counted_fetches(self) -> AbstractContextManager[object]:
        real = ExtentFetcher.fetch

        async def fetch(*arguments: Any) -> None:
            await real(*arguments)
            self.report.fetched += 1

        return replaced(ExtentFetcher, "fetch", fetch)

    def _judge(self, directories: Sequence[int]) -> None:
        report, names, contents = self.report, self._names, self._contents
        self._watcher.finish()
        report.commands = len(names.calls) + len(contents.calls)
        report.faults = len(self._faults)
        report.entries = len(self._watcher.entries)
        report.locks = self._holders.granted_count
        report.epochs = self._watcher.epoch_count
        report.adopted = self._watcher.adopted_count
        self.report.overlays = 0 if self.size.saving else self._watcher.overlay_count
        self.report.compactions = self._watcher.kinds["patches_folded"]
        self.report.compressed = self._watcher.compressed_count
        self.report.packs = sum([self._watcher.kinds[kind] for kind in _PACKING_EVENTS])
        self.report.merges = self._watcher.kinds["stripes_merged"]
        self.report.drops = self._watcher.kinds["trash_dropped"]
        report.losses = names.losses + contents.losses
        report.problems.extend(broken_promises(names.calls, self._watcher.done))
        of_names = [call for call in names.calls if call.operation.kind not in small_files.KINDS]
        self._decide(of_names, linearizable(of_names, initial(tuple(directories))))
        of_small = [call for call in names.calls if call.operation.kind in small_files.KINDS]
        self._judge_blocks(of_small, len(self._small.files))
        self._judge_blocks(contents.calls, BLOCKS)

    def _judge_blocks(self, of_all: list[SimulatedCall], count: int) -> None:
        for block in range(count):
            calls = [call for call in of_all if call.operation.arguments[0] == block]
            self._decide(calls, linearizable(calls, Block(), content_model.step, lost_in_order=False))

    def _decide(self, calls: list[SimulatedCall], verdict: CheckResult) -> None:
        self.report.undecided = self.report.undecided or verdict.undecided
        if not verdict.holds and not verdict.undecided:
            explained = f"{verdict.reached} of {len(calls)} calls explained"
            stuck = "; ".join(map(str, verdict.stuck[:4]))
            self.report.problems.append(f"not linearizable: {explained}, not {stuck}")


async def _made_file(fs: FileSystem, name: bytes, content: bytes) -> int:
    """Make and write a file, if an earlier attempt has not."""
    entry, handle = await fs.create(ROOT_INODE, name, 0o644, 0, 0, os.O_RDWR)
    await fs.write(handle, 0, content)
    await fs.flush(handle)
    await fs.release(handle)
    return entry.attributes.inode


async def _set_for_all(fs: FileSystem, **settings: str) -> None:
    request = space_pb2.SetSettingsRequest(path=b"/", **settings)
    with closing(await fs.peers.reach_master()) as master:
        await master.call(SPACE_SET_SETTINGS, request, timeout_s=PROGRESS_S)


async def _made_directory(fs: FileSystem, parent: int, name: bytes) -> int:
    """Make a directory, if an earlier attempt has not."""
    try:
        entry = await fs.make_node(parent, name, S_IFDIR | 0o755, 0, 0)
    except ExistsError:
        entry = await fs.lookup(parent, name)
    return entry.attributes.inode


def _differs(node: SimNode, sequence: int) -> bool:
    """Whether its state is not at that entry; a master's may be ahead, with a session it has just ended."""
    replica = node.replica
    if replica is None or replica.keeper.is_lost or replica.sequence < sequence:
        return True
    return replica.keeper.state.head.applied != sequence


@contextmanager
def _scratch() -> Iterator[None]:
    """Be in a new folder."""
    shared = Path("/dev/shm")
    folder = Path(tempfile.mkdtemp(prefix="wormfs-sim-", dir=shared if shared.is_dir() else None))
    try:
        with chdir(folder):
            yield
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@contextmanager
def simulation(seed: int) -> Iterator[tuple[list[SimDisk], Timeline]]:
    """The surroundings of one run: a list for its disks, and its time. Nothing is logged."""
    disks: list[SimDisk] = []
    logging_was = logging.root.manager.disable
    logging.disable(logging.CRITICAL)
    contained, Worker.contains_bugs = Worker.contains_bugs, False
    try:
        with _scratch(), stoppable(), deterministic(seed), faked_disks(disks):
            yield disks, Timeline()
    finally:
        logging.disable(logging_was)
        Worker.contains_bugs = contained


def simulate(seed: int, size: Size | None = None, *, keep_trace: bool = False) -> RunReport:
    """Run one seed. The same seed and size give the same trace, given PYTHONHASHSEED=0."""
    with simulation(seed) as (disks, time):
        trace = RunTrace(trio.current_time, keep=keep_trace)
        world = World(seed, size or Size.of(seed), trace, disks, time)
        trio.run(world.run, clock=time.clock)
        world.report.trace_digest = trace.digest
        world.report.trace = trace.lines
        return world.report
