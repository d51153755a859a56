"""Builds the machines of the year on the simulator's network, and lets the story happen."""

from functools import partial
from random import Random
from typing import TypeVar

import trio

from wormfs.sim.clocks import MachineClock, Timeline
from wormfs.sim.disk import SimDisk
from wormfs.sim.etcd import SimEtcd
from wormfs.sim.network import Network, Weather
from wormfs.sim.node import SimNode, faked_surroundings
from wormfs.sim.processes import SimulatedProcess, owned_by
from wormfs.sim.sockets import SimSockets, faked_sockets
from wormfs.sim.trace import RunTrace
from wormfs.sim.world import HERE, simulation
from wormfs.sim.year.machines import HOUR_S, SERVERS, Host, Server
from wormfs.sim.year.story import OWNERS, Story, YearOutcome

NODES_OF_EACH_OWNER = 2
N = TypeVar("N", bound=SimNode)


def simulate_year(seed: int, days: int = 365) -> YearOutcome:
    """`days`: as for Story."""
    with simulation(seed) as (disks, time):
        return trio.run(partial(_run, seed, days, disks, time), clock=time.clock)


async def _run(seed: int, days: int, disks: list[SimDisk], time: Timeline) -> YearOutcome:
    trace, ended = RunTrace(trio.current_time, keep=False), list[str]()
    network = Network(Random(f"{seed} network"), trace, time.later)
    network.weather = Weather(slow_share=0, stuck_share=0)  # a stuck packet would take a day and a half
    etcd, sockets = SimEtcd(network, Random(f"{seed} etcd"), trace, 1.0), SimSockets(network)
    clock = MachineClock(trio.current_time, 1.0)

    def failed(node: SimNode, error: Exception) -> None:
        ended.append(f"{node.name} ended: {type(error).__name__}: {error}")

    with faked_sockets(sockets), faked_surroundings(etcd, lambda *_: None):
        async with trio.open_nursery() as nursery:

            def make(kind: type[N]) -> N:
                number = len(disks) + 1
                disks.append(SimDisk(HERE / f"node-{number}", Random(f"{seed} disk {number}")))
                return kind(number, etcd, sockets, disks[-1], clock, nursery=nursery, failed=failed)

            servers = [make(Server) for _ in SERVERS]
            hosts = [make(Host) for _ in range(NODES_OF_EACH_OWNER * len(OWNERS))]
            for host, owner in zip(hosts, NODES_OF_EACH_OWNER * list(OWNERS), strict=True):
                host.owner = owner
                sockets.hosted[host.name] = host.identity
            nursery.start_soon(etcd.run)
            for node in (*servers, *hosts):
                await node.start()
            story = Story(servers, hosts, days, Random(f"{seed} story"))
            with (
                trio.move_on_after(2 * days * 24 * HOUR_S) as limit,
                owned_by(SimulatedProcess("user", clock)),
            ):
                await story.run()
            story.outcome.problems += [*ended, *["the year does not end"] * limit.cancelled_caught]
            nursery.cancel_scope.cancel()
    return story.outcome
