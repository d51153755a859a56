"""Runs a pattern on a server with six disks and no faults, and counts at its sockets and disks.

Three servers give the same counts, and take twice as long.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from random import Random
from traceback import format_exception
from typing import Any

import trio

from wormfs.client.filesystem import open_filesystem
from wormfs.client.options import ClientOptions
from wormfs.etcd.types import EtcdEvents
from wormfs.settings.node import NodeConfig, PolicyConfig
from wormfs.sim.clocks import MachineClock, Timeline
from wormfs.sim.costs import bounds
from wormfs.sim.costs.bounds import AskedWork, Cost, K, M
from wormfs.sim.costs.clients import WRITE_BACK_S, CountedClient, Files
from wormfs.sim.costs.patterns import DEFAULT_STRIPE_BYTES, Pattern, StepKind, interleaved
from wormfs.sim.disk import SimDisk
from wormfs.sim.etcd import SimEtcd
from wormfs.sim.network import Network, Weather
from wormfs.sim.node import SimNode, faked_surroundings
from wormfs.sim.processes import SimulatedProcess
from wormfs.sim.seams import replaced
from wormfs.sim.sockets import SimSockets, faked_sockets
from wormfs.sim.trace import RunTrace
from wormfs.sim.world import HERE, simulation
from wormfs.store import chunk_reader
from wormfs.store.chunk_writer import ChunkWriter, Put

START_S = 4.0
COLD_S = 4.0
"""`compact_after`. Some programs pause for longer, so that their files are compacted again and again."""
QUIET_S = 3 * COLD_S
"""Compaction has ended when the disks have not changed for so long."""
PATIENCE_S = 70.0
"""So long it may take to begin, if the files take too much space."""
REFRESH_S = 2.5
LIMIT_S = 1200.0
_SCALED_OPTIONS = ("cache_bytes", "block_cache_bytes", "dirty_bytes", "pack_cache_bytes", "ahead_bytes")


@dataclass
class CostReport:
    """What came of a pattern."""

    costs: list[Cost] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)  # wrong bytes, failed calls, and nodes that ended

    @property
    def problems(self) -> list[str]:
        """Empty if every byte was right, and every bound has held."""
        return [*self.errors, *(str(cost) for cost in self.costs if not cost.holds)]


@dataclass
class _DiskTraffic:
    written_bytes: int = 0
    read_bytes: int = 0
    logged_bytes: int = 0

    def note_entries(self, _: object, events: EtcdEvents) -> None:
        self.logged_bytes += sum(len(event.kv.value) for event in events.events)

    @contextmanager
    def counting(self) -> Iterator[None]:
        write, verify = ChunkWriter._write, chunk_reader._verified

        def counted_write(writer: ChunkWriter, put: Put) -> None:
            write(writer, put)
            self.written_bytes += put.header.header_bytes + put.length_bytes

        def counted_verify(chunk: Any, data: memoryview, *rest: Any) -> Any:
            self.read_bytes += len(data)
            return verify(chunk, data, *rest)

        with (
            replaced(ChunkWriter, "_write", counted_write),
            replaced(chunk_reader, "_verified", counted_verify),
        ):
            yield


class _Server(SimNode):
    stripe_bytes = DEFAULT_STRIPE_BYTES

    def _config(self) -> NodeConfig:
        config = super()._config()
        return replace(
            config,
            disks=tuple(self.disk.folder / f"disk-{number}" for number in range(K + M)),
            policy=PolicyConfig(k=K, m=M, chunk_size_bytes=self.stripe_bytes // K),
            inline_buffer_bytes=config.inline_buffer_bytes * self.stripe_bytes // DEFAULT_STRIPE_BYTES,
            fold_after_s=COLD_S,
            pack_inline_after_s=COLD_S,
        )

    def stored_bytes(self) -> int:
        paths = self.disk.folder.glob("disk-*/chunks/**/*")
        return sum(path.stat().st_size for path in paths if path.is_file())


def _options(stripe_bytes: int) -> ClientOptions:
    """The defaults, with memory for as many stripes as a real client has."""
    usual = ClientOptions(write_back_s=WRITE_BACK_S)
    scaled = {name: getattr(usual, name) * stripe_bytes // DEFAULT_STRIPE_BYTES for name in _SCALED_OPTIONS}
    return replace(usual, **scaled)


class _Run:
    """The clients `a` and `b` run the pattern. The client `check` reads all files when they are at rest."""

    def __init__(
        self,
        server: _Server,
        sockets: SimSockets,
        clients: dict[str, CountedClient],
        disks: _DiskTraffic,
    ) -> None:
        self._server = server
        self._sockets = sockets
        self._clients = clients
        self._disks = disks
        self._works = defaultdict[str, list[AskedWork]](list)  # by account
        self._link_bytes = Counter[str]()  # by account
        self._booked_s = trio.current_time()

    async def run(self, pattern: Pattern, random: Random) -> list[Cost]:
        files, check = Files(self._clients, random), self._clients["check"]
        for name in "ab":
            self._clients[name].is_mount = pattern.by_mounts
            await self._clients[name].mount()
        for number, phase in enumerate(pattern.phases, 1):
            for step in interleaved(phase, random):
                await files.do(step)
            await trio.sleep(1.0)  # for what the clients do in the background
            # What a client saves on its writes must not pay for its reads, so these have their own account.
            readers = {program.client for program in phase if program.action is StepKind.READ}
            self._book({name: f"link of {name}{f', reads in {number}' * (name in readers)}" for name in "ab"})
        for name in "ab":
            await self._clients[name].unmount()
        self._book({name: f"link of {name}" for name in "ab"})
        space = await self._at_rest(files)
        await check.mount()
        if files.snapshots:
            for snapshot in files.snapshots:
                await files.read_all(check, snapshot)
            await files.delete_snapshots(check)
            await check.unmount()
            self._book({"check": "link, reading snapshots"})
            space = await self._at_rest(files)
            await check.mount()
        await files.read_all(check)
        self._book({"check": "link, reading at rest"})
        works = {account: AskedWork.total(parts) for account, parts in self._works.items()}
        total, disks = AskedWork.total(works.values()), self._disks
        # The number of copies of the log is the operator's choice. Here it weighs as much as data.
        written_bytes = disks.written_bytes + round(bounds.PARITY * disks.logged_bytes)
        return [
            *(bounds.link_cost(account, self._link_bytes[account], work) for account, work in works.items()),
            bounds.disk_write_cost(written_bytes, total),
            bounds.disk_read_cost(disks.read_bytes, total),
            space,
        ]

    def _book(self, accounts: dict[str, str]) -> None:
        """Move the work and the traffic of clients to these accounts."""
        now_s = trio.current_time()
        # An account that is open only for a moment may still meet one refresh of the map.
        seconds = max(now_s - self._booked_s, REFRESH_S)
        for name, account in accounts.items():
            client = self._clients[name]
            self._works[account].append(replace(client.work, seconds=seconds))
            self._link_bytes[account] += self._sockets.link_bytes.pop(name, 0)
            client.work = AskedWork()
        self._booked_s = now_s

    async def _at_rest(self, files: Files) -> Cost:
        """Wait until compaction has ended, and count the space. It does not matter while snapshots exist."""
        live = [size for model in files.models.values() if (size := model.live_bytes)]
        last, changed_s = None, trio.current_time()
        while True:
            await trio.sleep(COLD_S)
            space = bounds.space_cost(self._server.stored_bytes(), sum(live), len(live))
            now = space.counted_bytes, self._disks.written_bytes
            if now != last:
                last, changed_s = now, trio.current_time()
            if trio.current_time() - changed_s >= (QUIET_S if space.holds or files.snapshots else PATIENCE_S):
                self._booked_s = trio.current_time()
                return space


def simulate_costs(pattern: Pattern, seed: int = 0) -> CostReport:
    """Run a pattern. The seed decides its offsets, its bytes, and the order of tasks and packets."""
    outcome, traffic = CostReport(), _DiskTraffic()
    try:
        with simulation(seed) as (disks, time), traffic.counting():
            outcome.costs = trio.run(_run, pattern, seed, disks, time, traffic, clock=time.clock)
    except Exception as error:  # whatever it is, it is the finding
        while isinstance(error, ExceptionGroup):
            error = error.exceptions[0]
        outcome.errors.append("".join(format_exception(error, limit=-4)).strip())
    return outcome


async def _run(
    pattern: Pattern, seed: int, disks: list[SimDisk], time: Timeline, traffic: _DiskTraffic
) -> list[Cost]:
    trace = RunTrace(trio.current_time, keep=False)
    network = Network(Random(f"{seed} network"), trace, time.later)
    network.weather = Weather(delay_s=0.0005, slow_share=0, doubled_share=0, stuck_share=0)
    etcd, sockets = SimEtcd(network, Random(f"{seed} etcd"), trace, 1.0), SimSockets(network)
    etcd.observers.append(traffic.note_entries)
    clock = MachineClock(trio.current_time, 1.0)

    def failed(_: SimNode, error: Exception) -> None:
        raise error

    with faked_sockets(sockets), faked_surroundings(etcd, lambda *_: None):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(etcd.run)
            disks.append(SimDisk(HERE / "node-1", Random(f"{seed} disk")))
            server = _Server(1, etcd, sockets, disks[0], clock, nursery=nursery, failed=failed)
            server.stripe_bytes = pattern.stripe_bytes
            await server.start()
            await trio.sleep(START_S)
            traffic.logged_bytes = 0
            mounter = partial(open_filesystem, [server.address], options=_options(pattern.stripe_bytes))
            clients = {
                name: CountedClient(SimulatedProcess(name, clock), partial(mounter, label=name), nursery)
                for name in ("a", "b", "check")
            }
            with trio.fail_after(LIMIT_S):
                costs = await _Run(server, sockets, clients, traffic).run(pattern, Random(f"{seed} steps"))
            nursery.cancel_scope.cancel()
    return costs
